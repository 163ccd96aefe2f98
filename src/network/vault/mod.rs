//! A client of HashiCorp Vault: secrets of KV version 2 for settings, and the transit engine for master keys.
//!
//! `session` logs in and sends requests; `secret_id` warns of an id's end. The address is only ever that of the
//! settings or of `VAULT_ADDR`, and no redirection is followed. No error has a token, a secret or a key.

mod secret_id;
mod session;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::http::Url;
use session::{Answer, Session};
use vltava_config::vault::{Failure, Settings};
use vltava_protocol::backoff::Backoff;
use vltava_protocol::collect::CollectMap;

/// The pauses between attempts to read a secret.
const BACKOFF: Backoff = Backoff::new(200, 2_000);

type Map = BTreeMap<String, String>;

/// Settings and master keys share one login: a secret id may be good for a single use.
static LAST: Mutex<Option<Arc<Vault>>> = Mutex::new(None);

/// Whether Vault has refused this process's last login by AppRole.
pub fn refuses_secret_id() -> bool {
    LAST.lock().as_ref().is_some_and(|vault| vault.session.is_role_refused())
}

/// Warns if this process's secret id will expire soon, and its file or setting has no other.
pub async fn watch_secret_id() {
    let last = LAST.lock().clone();
    if let Some(vault) = last {
        vault.session.watch_secret_id().await;
    }
}

/// Fails if others on the network could read the token and the secrets, or forge a master key.
pub fn check_is_private(settings: &Settings) -> Result<(), String> {
    match Url::parse(&settings.address) {
        Some(url) if url.is_exposed() && !settings.allows_plaintext => Err(format!(
            "the login to Vault would go to {} in clear text. Use https://, or set \
             vault.plaintext.passwords=true to allow it",
            url.host_name()
        )),
        _ => Ok(()),
    }
}

/// One Vault, with the token of this process.
pub struct Vault {
    session: Session,
    /// Whether the retries for a secret have run out. Checks go on after an error, and must not wait at each reference.
    has_given_up: AtomicBool,
}

impl Vault {
    /// Returns the Vault that a node's settings and the variables of this process name. The last one is
    /// reused if its settings are the same. Sends no request.
    pub fn shared(settings: &Map) -> Result<Arc<Self>, String> {
        let settings = Settings::read(settings, &|name| std::env::var(name).ok())?;
        let mut last = LAST.lock();
        if let Some(last) = last.as_ref().filter(|last| last.session.settings == settings) {
            return Ok(last.clone());
        }
        let vault = Self { session: Session::new(settings)?, has_given_up: false.into() };
        Ok(last.insert(Arc::new(vault)).clone())
    }

    /// Renews the token if half of its time has passed, and replaces it before its end.
    pub async fn renew_token(&self) {
        self.session.renew().await;
    }

    /// Wraps a key with the newest version of the transit key.
    pub async fn wrap_key(&self, key: &[u8]) -> Result<String, Failure> {
        let answer = self.transit("encrypt", json!({"plaintext": STANDARD.encode(key)})).await?;
        let text = answer.text("/data/ciphertext")?;
        Ok(text.to_owned())
    }

    async fn transit(&self, verb: &str, body: Value) -> Result<Answer, Failure> {
        let Settings { transit_path, transit_key, .. } = &self.session.settings;
        let path = format!("{}/{verb}/{transit_key}", transit_path.trim_matches('/'));
        self.session.call(&path, Some(&body)).await
    }

    /// The values of a secret. `path` is that of Vault's command line, or that of its API, with `/data/`.
    async fn secret(&self, path: &str) -> Result<Map, Failure> {
        let path = path.trim_matches('/');
        let (path, answer) = self.find(path).await?;
        if answer.status == 404 {
            return Err(Failure::Refused(format!("Vault has no secret at {path}")));
        }
        let values = answer
            .body()?
            .pointer("/data/data")
            .and_then(Value::as_object)
            .ok_or_else(|| not_kv(&path))?;

        // A value that is no string is given as its JSON.
        Ok(values
            .iter()
            .filter(|(_, value)| !value.is_null())
            .map(|(key, value)| {
                (key.clone(), value.as_str().map_or_else(|| value.to_string(), str::to_owned))
            })
            .collect_map())
    }

    /// Requests the secret at `path`. Returns the path of the API that was used, and the answer there.
    async fn find(&self, path: &str) -> Result<(String, Answer), Failure> {
        let ask =
            async |path: String| self.session.call(&path, None).await.map(|answer| (path, answer));
        let (engine, rest) = match self.engine_of(path).await {
            // A proxy may pass on only the secret's own path.
            Err(_) if path.contains("/data/") => return ask(path.to_owned()).await,
            outcome => outcome?,
        };
        let api_path = format!("{engine}data/{rest}");
        if !rest.starts_with("data/") {
            return ask(api_path).await;
        }

        // The path is probably that of the API already, but `data` may also be the name of a folder.
        let (given_path, given_answer) = ask(path.to_owned()).await?;
        if !matches!(given_answer.status, 403 | 404) {
            return Ok((given_path, given_answer));
        }
        let (folder_path, folder_answer) = ask(api_path).await?;
        if matches!(folder_answer.status, 403 | 404) {
            return Ok((given_path, given_answer));
        }
        Ok((folder_path, folder_answer))
    }

    /// Splits `path` into the path of its KV engine, which may have several parts, and the rest.
    async fn engine_of<'a>(&self, path: &'a str) -> Result<(String, &'a str), Failure> {
        // Vault answers this for every token with any right in the engine.
        let answer = self.session.call(&format!("sys/internal/ui/mounts/{path}"), None).await?;
        if answer.status == 403 {
            return Err(Failure::Refused(format!(
                "Vault has no engine at {path}, or the token may not use it"
            )));
        }

        let engine = answer.text("/data/path")?;
        let is_kv = answer.text("/data/options/version").is_ok_and(|version| version == "2");
        match path.strip_prefix(engine) {
            Some(rest) if is_kv => Ok((engine.to_owned(), rest)),
            _ => Err(not_kv(path)),
        }
    }
}

fn not_kv(path: &str) -> Failure {
    Failure::Refused(format!("{path} is not a secret of the engine KV, version 2"))
}

/// Reads the secret of a reference `${vault:PATH:KEY}`, and retries for a while if Vault is away. Blocks the thread.
pub fn read_secret(settings: &Map, path: &str) -> Result<Map, String> {
    let vault = Vault::shared(settings)?;
    wait_for(async {
        let deadline = Instant::now() + vault.session.settings.retry_time;
        let mut backoff = BACKOFF;
        loop {
            let why = match vault.secret(path).await {
                Err(Failure::Unknown(why)) => why,
                decided => return decided.map_err(|refusal| refusal.to_string()),
            };

            let pause = backoff.next_delay();
            if Instant::now() + pause > deadline || vault.has_given_up.load(Ordering::Relaxed) {
                vault.has_given_up.store(true, Ordering::Relaxed);
                return Err(why);
            }
            sleep(pause).await;
        }
    })
}

/// Has the transit engine of the Vault in `settings` decrypt each of `texts`, which are encrypted keys
/// such as `vault:v1:…`. Returns a key or a failure for each, in the same order, without retries.
pub async fn unwrap_keys(settings: &Map, texts: &[String]) -> Vec<Result<Vec<u8>, Failure>> {
    let vault = match Vault::shared(settings) {
        Ok(vault) => vault,
        Err(why) => return vec![Err(Failure::Unknown(why)); texts.len()],
    };

    let mut keys = Vec::with_capacity(texts.len());
    for text in texts {
        match vault.transit("decrypt", json!({"ciphertext": text})).await {
            Ok(answer) => keys.push(answer.text("/data/plaintext").and_then(|key| {
                STANDARD
                    .decode(key)
                    .map_err(|_| Failure::Unknown("Vault's answer has no key".to_owned()))
            })),
            // The connection or the login has failed, so the other keys would only wait for the same.
            // Neither is a decision about a key.
            Err(failure) => {
                keys.resize(texts.len(), Err(Failure::Unknown(failure.to_string())));
                break;
            }
        }
    }
    keys
}

/// Runs requests to their end, and blocks the thread meanwhile. It is for the start of a program.
pub fn wait_for<T: Send>(work: impl Future<Output = T> + Send) -> T {
    // The caller may be inside a runtime already, so the work gets a thread of its own.
    let run = || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a single-threaded runtime can always be built");
        let done = runtime.block_on(work);
        // The look-up of a name may still hang.
        runtime.shutdown_background();
        done
    };
    let done = std::thread::scope(|scope| scope.spawn(run).join());
    done.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_login_leaves_the_machine_in_clear_text_only_with_consent() {
        let refusal = |address: &str, consent: &str| {
            let given = [("vault.address", address), ("vault.plaintext.passwords", consent)];
            let given = given.map(|(key, value)| (key.to_owned(), value.to_owned()));
            let token = |name: &str| (name == "VAULT_TOKEN").then(|| "token".to_owned());
            Session::new(Settings::read(&Map::from(given), &token).expect("settings")).err()
        };
        let why = refusal("http://vault.test:8200", "").expect("it is refused");
        assert!(why.contains("vault.plaintext.passwords=true"), "{why}");
        assert_eq!(refusal("http://vault.test:8200", "true"), None);
        assert_eq!(refusal("http://127.0.0.1:8200", ""), None);
        assert_eq!(refusal("https://vault.test:8200", ""), None);
    }
}
