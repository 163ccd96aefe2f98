//! Makes sure that a whole cluster sends a wrong secret only once, where failures lock an account.
//!
//! Each node has a *ledger*: the list of the secrets that a service has refused lately. Before a node
//! sends such a secret it makes an [`Attempt`], and asks the active controller for the account's
//! *turn*, which only one attempt in the cluster has at a time. Every question and answer carries
//! the sender's whole ledger, so the next node knows of a refusal before its turn. Each node keeps
//! its ledger in a file, which covers restarts. If no controller answers, it goes by that alone.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{LazyLock, Once, OnceLock};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use ring::digest;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

use super::ledger::{ALL, Ledger, MARK, TURN_MS, Turns};
use super::{Fingerprint, REFUSALS, Refusals, now};
use vltava_protocol::backoff::Backoff;
use vltava_protocol::clock::Clock;

/// The ledger's file, beside the metadata log. An operator who deletes it ends all pauses.
const FILE: &str = "refused-credentials";
/// The time for the controller's answer.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// The interval between two looks at the file, and between two exchanges of ledgers.
const INTERVAL: Duration = Duration::from_secs(2);
/// The pauses between two questions for a turn.
const WAITING: Backoff = Backoff::new(5, 100);
/// The most questions that wait to be sent.
const QUESTIONS_MAX: usize = 256;
const GRANTED: &str = "granted";

/// A text for the active controller's [`answer_node`], and the way back for its result.
pub type Question = (String, oneshot::Sender<String>);

static LEDGER: LazyLock<Mutex<Ledger>> = LazyLock::new(Mutex::default);
static CHANGED: Condvar = Condvar::new();
static TURNS: LazyLock<Mutex<Turns>> = LazyLock::new(Mutex::default);
static QUESTIONS: OnceLock<mpsc::Sender<Question>> = OnceLock::new();
/// Set while the controller does not answer, so that logins do not wait for it.
static IS_SILENT: AtomicBool = AtomicBool::new(false);
static PATH: OnceLock<PathBuf> = OnceLock::new();

fn hash(parts: &[&[u8]]) -> u64 {
    let mut hash = digest::Context::new(&digest::SHA256);
    for part in parts {
        hash.update(&(part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    u64::from_be_bytes(*hash.finish().as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
}

/// Changes the ledger, and returns its text. Wakes the thread that writes the ledger's file, which
/// is started with the first entry.
fn update(change: impl FnOnce(&mut Ledger)) -> String {
    static KEEPER: Once = Once::new();
    let mut ledger = LEDGER.lock();
    let end = ledger.end_of(ALL);
    change(&mut ledger);
    // An operator has ended all pauses, on this node or another one.
    if ledger.end_of(ALL) > end {
        *REFUSALS.lock() = Refusals::default();
    }

    let text = ledger.text();
    if let Some(path) = PATH.get()
        && !text.is_empty()
    {
        KEEPER.call_once(|| {
            let keeper = std::thread::Builder::new().name("refusals".to_owned());
            drop(keeper.spawn(|| keep_file(path)));
        });
        CHANGED.notify_one();
    }
    text
}

/// Merges the text of another ledger into this node's, and returns the result. With an empty text,
/// it only drops the entries that are over.
fn merge(text: &str) -> String {
    update(|ledger| ledger.merge(text, Clock::System.now()))
}

/// Keeps the file at `path` equal to the ledger. Runs for ever, on a thread of its own.
///
/// A secret in the ledger is not sent again for a while. An operator can end that pause for all
/// secrets by deleting the file, which this loop notices.
///
/// The file is not synced: a lost entry costs only one more failed login.
fn keep_file(path: &Path) {
    let mut written = String::new();
    let mut file_exists = false;
    loop {
        if file_exists && matches!(path.try_exists(), Ok(false)) {
            tracing::info!("{FILE} was deleted, so refused credentials may be sent again");
            // Adds an entry that voids the refusals of all accounts. Other nodes get it with the
            // ledger.
            update(|ledger| ledger.end(ALL, Clock::System.now()));
            written = String::new();
            file_exists = false;
        }

        // Merging an empty text drops the expired entries, and returns the ledger's text.
        let text = merge("");
        if text.is_empty() && file_exists {
            let is_removed = std::fs::remove_file(path).is_ok();
            file_exists = !is_removed;
        } else if text != written {
            let temporary = path.with_extension("tmp");
            let writing =
                std::fs::write(&temporary, &text).and_then(|()| std::fs::rename(&temporary, path));
            if writing.is_ok() {
                file_exists = true;
            }
        }
        written = text;

        // Sleep, unless the ledger has changed while the file was written.
        let mut ledger = LEDGER.lock();
        if ledger.text() == written {
            CHANGED.wait_for(&mut ledger, INTERVAL);
        }
    }
}

/// Reads the refusals of the node's earlier runs from its file, and keeps later ones there. Only the
/// first call counts. Blocks.
///
/// `settings` are not resolved or checked yet, because their references may need a login to Vault.
/// So a folder whose name has a reference cannot be used.
pub fn remember_refusals(settings: &BTreeMap<String, String>) {
    let given = ["metadata.log.dir", "log.dirs", "log.dir"].map(|name| settings.get(name));
    let folder = given.into_iter().flatten().find_map(|list| list.split(',').next());
    let Some(folder) = folder.filter(|folder| !folder.contains("${")) else { return };

    let path = Path::new(folder.trim()).join(FILE);
    if PATH.set(path.clone()).is_ok() {
        merge(&std::fs::read_to_string(path).unwrap_or_default());
    }
}

/// The questions that the node must bring to the active controller; none after the first call.
pub fn questions_for_controller() -> Option<mpsc::Receiver<Question>> {
    let (sender, receiver) = mpsc::channel(QUESTIONS_MAX);
    QUESTIONS.set(sender).ok().map(|()| receiver)
}

/// Answers a node's question on the active controller.
///
/// The first line of a question is `take ACCOUNT HOLDER`, `give ACCOUNT HOLDER` or empty. That of
/// the answer says whether the turn is granted. In both, the sender's ledger follows.
pub fn answer_node(question: &str) -> String {
    let (request, their_ledger) = question.split_once('\n').unwrap_or((question, ""));
    let mut words = request.split(' ');
    let verb = words.next();
    let account = words.next().and_then(|word| u64::from_str_radix(word, 16).ok());
    let holder = words.next().and_then(|word| u64::from_str_radix(word, 16).ok());

    // Held during the merge: a turn must not pass on before its refusal is known.
    let mut turns = TURNS.lock();
    let is_granted = match (verb, account.zip(holder)) {
        (Some("take"), Some((account, holder))) => turns.take(account, holder, now()),
        (Some("give"), Some((account, holder))) => {
            turns.give_back(account, holder);
            false
        }
        _ => false,
    };

    format!("{}\n{}", if is_granted { GRANTED } else { "" }, merge(their_ledger))
}

/// Queues `request` with this node's ledger for the controller. Returns `None` if the node cannot
/// send questions, or if too many wait.
fn send(request: &str) -> Option<oneshot::Receiver<String>> {
    let (reply, answer) = oneshot::channel();
    QUESTIONS.get()?.try_send((format!("{request}\n{}", merge("")), reply)).ok()?;
    Some(answer)
}

/// Sends `request` to the controller, and merges the ledger of its answer. Returns whether the turn
/// is granted, or `None` without an answer.
async fn ask(request: &str) -> Option<bool> {
    let answer = timeout(ANSWER_MAX, send(request)?).await;
    IS_SILENT.store(answer.is_err(), Ordering::Relaxed);
    let answer = answer.ok()?.ok()?;
    merge(&answer);
    Some(answer.starts_with(GRANTED))
}

/// Exchanges ledgers with the active controller for ever, if the node has a service that locks accounts. So a new
/// controller learns the refusals, and a node has them in its file before it restarts.
pub async fn exchange_refusals() {
    loop {
        if super::reports().iter().any(|report| ["ldap", "vault"].contains(&report.service)) {
            ask("").await;
        }
        sleep(INTERVAL).await;
    }
}

/// The intention to send a secret for an account. Its outcome becomes known when it is dropped.
pub(crate) struct Attempt {
    account: u64,
    mark: u16,
    /// The account with each version of its secret that the attempt has met.
    versions: Vec<u64>,
    /// Set once the turn was asked for.
    holder: Option<u64>,
    /// Whether the service has counted the attempt as a failure.
    pub(crate) is_refused: bool,
}

impl Attempt {
    /// `account` must be the same on all nodes. `version` changes with the account's true secret, if the service tells.
    pub(crate) fn new(account: &str, version: &str, secret: &[u8]) -> Self {
        let mark = hash(&[account.as_bytes(), secret]) as u16 & MARK;
        let account = hash(&[account.as_bytes()]);
        let mut attempt =
            Self { account, mark, versions: Vec::new(), holder: None, is_refused: false };
        attempt.add_version(version);
        attempt
    }

    /// Notes a later version of the account's secret, for which the outcome holds too.
    pub(crate) fn add_version(&mut self, version: &str) {
        self.versions.push(hash(&[&self.account.to_be_bytes(), version.as_bytes()]));
    }

    fn marks(&self) -> Vec<u16> {
        LEDGER.lock().marks(self.versions[0], Clock::System.now()).collect()
    }

    /// Whether any node has had this secret refused lately.
    pub(crate) fn is_held_back(&self) -> bool {
        self.marks().contains(&self.mark)
    }

    /// How many different secrets of the account were refused lately.
    pub(crate) fn failures(&self) -> usize {
        self.marks().len()
    }

    /// Waits until no other node tries the account, or the secret is known to be wrong. Waits no
    /// longer than a turn lasts, and not at all for a controller that does not answer.
    pub(crate) async fn wait_for_turn(&mut self) {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let end = Instant::now() + Duration::from_millis(TURN_MS.unsigned_abs());
        // The fingerprint has a random key, so no other attempt of any node gets the same id.
        let unique = Fingerprint::new(&[COUNT.fetch_add(1, Ordering::Relaxed).to_be_bytes()]);
        let holder = hash(&[&unique.0]);

        let mut pauses = WAITING;
        while !self.is_held_back() && !IS_SILENT.load(Ordering::Relaxed) && Instant::now() < end {
            self.holder = Some(holder);
            if ask(&format!("take {:x} {holder:x}", self.account)).await != Some(false) {
                return;
            }
            sleep(pauses.next_delay()).await;
        }
    }

    /// Ends the refusals of the account: a success resets the service's count of failures.
    pub(crate) fn accepted(self) {
        if self.failures() > 0 {
            update(|ledger| ledger.end(self.versions[0], Clock::System.now()));
        }
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        if self.is_refused {
            for version in &self.versions {
                update(|ledger| ledger.refuse(*version, self.mark, Clock::System.now()));
            }
        }
        if let Some(holder) = self.holder {
            drop(send(&format!("give {:x} {holder:x}", self.account)));
        }
    }
}
