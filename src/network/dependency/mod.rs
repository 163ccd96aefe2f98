//! Tracks the state of the other services that a node depends on, such as LDAP or Vault. The client
//! of a service classifies each outcome, and tells its [`Dependency`]:
//!
//! | outcome | call | consequence |
//! |---|---|---|
//! | our credential is refused | `refused` | `admit` holds it back for a pause; another one passes at once |
//! | the service is away or busy | `unavailable` | the client retries, and goes on with earlier answers |
//! | this one request has failed | `failed` | none for other requests |
//! | our credential will end | `expires` | a warning |
//!
//! [`reports`] has the states for `cluster status` and the metrics. `machine` decides.
//!
//! Refusals belong to the process, so that a client that is built anew, as after a change of settings, does not send
//! the credential again. Only keyed hashes of credentials are kept. Where failures lock an account, `shared` also tells
//! the other nodes, and the node's next run.

mod ledger;
mod machine;
mod shared;

use std::sync::{Arc, LazyLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use ring::hmac;
use ring::rand::SystemRandom;

pub(crate) use machine::Refusals;
use machine::{Events, WARNING_MS};
pub use machine::{Fingerprint, State};
pub(crate) use shared::Attempt;
pub use shared::{
    Question, answer_node, exchange_refusals, questions_for_controller, remember_refusals,
};
use vltava_protocol::backoff::Backoff;
use vltava_protocol::clock::Clock;
use vltava_protocol::types::Millis;
use vltava_runtime::blocking::spawn_blocking;

/// The pause after a refusal by a service that locks an account after too many failures.
pub(crate) const LOCKING_PAUSE: Backoff = Backoff::new(ledger::PAUSE_MS, ledger::PAUSE_MS);
/// The pauses after refusals by a service that locks no account. They are shorter, because the
/// remedy is often at the service, and the credential stays the same.
pub const PAUSE: Backoff = Backoff::new(30_000, 300_000);
/// The shortest time between two readings of a refused secret's setting.
const REREAD_MS: Millis = 2_000;

/// Every dependency of this process, for [`reports`].
static DEPENDENCIES: Mutex<Vec<Weak<Dependency>>> = Mutex::new(Vec::new());
static REFUSALS: LazyLock<Mutex<Refusals>> = LazyLock::new(Mutex::default);

pub(crate) fn now() -> Millis {
    Clock::System.monotonic()
}

fn millis(duration: Duration) -> Millis {
    Millis::try_from(duration.as_millis()).unwrap_or(Millis::MAX)
}

impl Fingerprint {
    /// The fingerprint of a secret together with its account and its server.
    pub fn new(parts: &[impl AsRef<[u8]>]) -> Self {
        static KEY: LazyLock<hmac::Key> = LazyLock::new(|| {
            // Not from `random`: in a seeded run, the first caller would shift all later numbers.
            hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new())
                .expect("the system has entropy")
        });

        let mut hash = hmac::Context::with_key(&KEY);
        for part in parts.iter().map(AsRef::as_ref) {
            hash.update(&part.len().to_be_bytes());
            hash.update(part);
        }
        Self(hash.sign().as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }
}

/// A service that this process depends on. It is reported for as long as it is held.
pub struct Dependency {
    service: &'static str,
    events: Mutex<Events>,
}

impl Dependency {
    /// Registers a dependency on `service`, which is one word: its name in reports and metrics.
    pub fn on(service: &'static str) -> Arc<Self> {
        let dependency = Arc::new(Self { service, events: Mutex::default() });
        let mut registered = DEPENDENCIES.lock();
        registered.retain(|other| other.strong_count() > 0);
        registered.push(Arc::downgrade(&dependency));
        dependency
    }

    /// Fails with the earlier reason if the credential must not be sent now. Where failures lock an account, the
    /// caller must send one request at a time.
    pub fn admit(&self, credential: Fingerprint) -> Result<(), String> {
        let Some(why) = REFUSALS.lock().find(credential, now()).map(str::to_owned) else {
            return Ok(());
        };
        Err(self.note_held_back(why))
    }

    /// Notes that the node's credential is not sent, because of an earlier refusal. Returns the reason.
    pub(crate) fn note_held_back(&self, why: String) -> String {
        if self.events.lock().refused.replace((why.clone(), now())).is_none() {
            tracing::warn!(service = self.service, why, "refused credentials are held back");
        }
        why
    }

    /// Notes that the service has refused `credential`, which is then held back for `pause`. Here and
    /// in the methods below, `why` must contain no secret.
    pub fn refused(&self, credential: Fingerprint, pause: Backoff, why: &str) {
        REFUSALS.lock().add(credential, why, pause, now());
        self.answered();
        let mut events = self.events.lock();
        events.refused = Some((why.to_owned(), now()));
        if events.credential.replace(credential) != Some(credential) {
            tracing::warn!(service = self.service, why, "a service refuses the credentials");
        }
    }

    /// Notes that the service has accepted a credential. That resets its count of failures, so the last pause ends.
    pub fn accepted(&self) {
        self.answered();
        let mut events = self.events.lock();
        if let Some(credential) = events.credential.take() {
            REFUSALS.lock().forget(credential);
        }
        if events.refused.take().is_some() {
            tracing::info!(service = self.service, "a service accepts the credentials again");
        }
    }

    /// Notes that the service works, whatever it thinks of the credential.
    pub fn answered(&self) {
        let mut events = self.events.lock();
        events.has_answered = true;
        events.unavailable = None;
    }

    /// Notes that the service cannot be reached, or is busy.
    pub fn unavailable(&self, why: &str) {
        let mut events = self.events.lock();
        events.unavailable = Some((why.to_owned(), now()));
    }

    /// Notes a failure that says nothing about other requests.
    pub fn failed(&self, why: &str) {
        let mut events = self.events.lock();
        events.failed = Some((why.to_owned(), now()));
        events.failures += 1;
    }

    /// Sets the name and the remaining time of a credential that the node cannot replace by itself.
    /// `None` means that it does not expire. Warns once when the end comes near.
    pub fn expires(&self, end: Option<(&str, Duration)>) {
        let expiry = end.map(|(name, left)| {
            let ends_at = now().saturating_add(millis(left));
            (name.to_owned(), ends_at)
        });

        let mut events = self.events.lock();
        let has_warned = events.imminent_expiry(now()).is_some();
        events.expiry = expiry;
        if let Some((name, left)) = end
            && !has_warned
            && millis(left) < WARNING_MS
        {
            tracing::warn!(service = self.service, "{name} expires in {} s", left.as_secs());
        }
    }

    /// Whether the last credential was refused, and none was accepted since.
    pub(crate) fn is_refusing(&self) -> bool {
        self.events.lock().refused.is_some()
    }

    fn report(&self) -> Report {
        let events = self.events.lock();
        let now = now();
        let (state, why) = events.state(now);
        let why = why.replace(char::is_control, " ");
        let is_expiring = events.imminent_expiry(now).is_some();
        Report { service: self.service, state, why, failures: events.failures, is_expiring }
    }
}

/// A secret in a node's setting. While it is refused, the setting is read again, so a new one needs no restart.
pub struct Secret {
    setting: &'static str,
    /// The value, and when it may be read again.
    latest: Mutex<(String, Millis)>,
}

impl Secret {
    /// The secret in `setting`, which has this value at the start.
    pub const fn new(setting: &'static str, value: String) -> Self {
        Self { setting, latest: Mutex::new((value, Millis::MIN)) }
    }

    /// The value to send to the service of `dependency`.
    pub async fn value(&self, dependency: &Dependency) -> String {
        self.get(dependency.is_refusing()).await
    }

    /// Reads the setting again at once, and returns whether its value differs from `previous`.
    pub(crate) async fn has_replaced(&self, previous: &str) -> bool {
        self.latest.lock().1 = Millis::MIN;
        self.get(true).await != previous
    }

    /// Returns the value. If `is_suspect`, the setting is read again first, unless that was done a
    /// moment ago.
    pub(crate) async fn get(&self, is_suspect: bool) -> String {
        if is_suspect && self.latest.lock().1 <= now() {
            self.latest.lock().1 = now() + REREAD_MS;
            let setting = self.setting;
            if let Ok(Some(value)) = spawn_blocking(|| vltava_config::read_again(setting)).await {
                self.latest.lock().0 = value;
            }
        }
        self.latest.lock().0.clone()
    }
}

/// The state of one service.
pub struct Report {
    /// The service's name.
    pub service: &'static str,
    pub state: State,
    /// The reasons for the state, on one line.
    pub why: String,
    /// The number of single requests that have failed.
    pub failures: u64,
    /// Whether a credential will end soon, whatever the state is.
    pub is_expiring: bool,
}

/// A report for each service of this process, by name. Of several clients of a service, the worst state counts.
pub fn reports() -> Vec<Report> {
    let mut reports: Vec<_> = DEPENDENCIES
        .lock()
        .iter()
        .filter_map(Weak::upgrade)
        .map(|dependency| dependency.report())
        .collect();

    // Merge the reports on each service into the one with the worst state, which is sorted first.
    reports.sort_by_key(|report| (report.service, std::cmp::Reverse(report.state)));
    reports.dedup_by(|next, worst| {
        let is_same_service = next.service == worst.service;
        if is_same_service {
            worst.failures += next.failures;
            worst.is_expiring |= next.is_expiring;
        }
        is_same_service
    });
    reports
}
