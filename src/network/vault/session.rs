//! Requests to Vault with a token: the login, the token's renewal, and the meaning of each status.
//!
//! Only Vault's own 400, and its 403 for a token that is fresh, are refusals. All else leaves its decision unknown.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::secret_id::Watch;
use crate::dependency::{Attempt, Dependency, Fingerprint, LOCKING_PAUSE, PAUSE, Secret};
use crate::http::{Endpoint, Message, Url};
use vltava_config::vault::{Credential, Failure, Login, Settings};
use vltava_protocol::encoding;
use vltava_runtime::blocking::spawn_blocking;

/// The timeouts for the connection and for the answer.
const TIMEOUTS: [Duration; 2] = [Duration::from_secs(3), Duration::from_secs(10)];
/// The size limit of an answer. A secret has at most 1 MiB, which JSON may enlarge.
const ANSWER_MAX: usize = 4 << 20;
/// The size limit of a file with a token or a secret id.
const CREDENTIAL_MAX: u64 = 64 << 10;
/// The most characters of Vault's own error that are passed on.
const ERROR_MAX: usize = 200;
/// The pause after a renewal that Vault has not answered, and between two attempts to replace a token.
const RENEWAL_PAUSE: Duration = Duration::from_secs(5);
/// A token with a longer life is renewed as if it had this one, in seconds.
const LIFE_MAX_S: u64 = 86_400;
/// After so many refused secret ids of a role, those that were used before are taken for dead too. Vault locks at 5.
const DEAD_IDS_MAX: usize = 3;
const IN_PATHS: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// An answer with any status.
pub(super) struct Answer {
    pub(super) status: u16,
    /// Null if the answer has no JSON.
    json: Value,
    /// The failure that a status other than 200 stands for.
    failure: Failure,
}

impl Answer {
    /// The JSON of a success.
    pub(super) fn body(&self) -> Result<&Value, Failure> {
        if self.status == 200 { Ok(&self.json) } else { Err(self.failure.clone()) }
    }

    /// The text at a JSON pointer in a success.
    pub(super) fn text(&self, pointer: &str) -> Result<&str, Failure> {
        let text = self.body()?.pointer(pointer).and_then(Value::as_str);
        text.ok_or_else(|| Failure::Unknown(format!("Vault's answer lacks {pointer}")))
    }

    /// A token's time at a JSON pointer; none if it is unknown or unlimited.
    fn time(&self, pointer: &str) -> Option<Duration> {
        let seconds = u32::try_from(self.json.pointer(pointer)?.as_u64()?).ok()?;
        (seconds > 0).then(|| Duration::from_secs(seconds.into()))
    }

    /// The time for the next renewal of the token in this answer; none if it can have no more.
    fn renew_at(&self) -> Option<Instant> {
        let life_s = self.json.pointer("/auth/lease_duration")?.as_u64()?.min(LIFE_MAX_S);
        let is_renewable = self.json.pointer("/auth/renewable")?.as_bool()?;
        (is_renewable && life_s > 1).then(|| Instant::now() + Duration::from_secs(life_s) / 2)
    }
}

#[derive(Default)]
struct State {
    /// None after a failed request, so that the next one reads the authorities again.
    endpoint: Option<Arc<Endpoint>>,
    token: Option<String>,
    renew_at: Option<Instant>,
    /// Since when Vault has answered, and has known no token from the file.
    dead_since: Option<Instant>,
    /// The token's end, unless it is renewed.
    ends_at: Option<Instant>,
    /// The longest time that the token had left.
    life: Duration,
    /// The last attempt to replace the token before its end.
    tried_at: Option<Instant>,
}

impl State {
    fn note_time_left(&mut self, left: Option<Duration>) {
        if let Some(left) = left {
            self.ends_at = Some(Instant::now() + left);
            self.life = self.life.max(left);
        }
    }

    /// Returns the token's remaining time, but only in the last third of its life. Renewals come
    /// earlier than that, so they have stopped extending it.
    fn time_left_if_near_end(&self) -> Option<Duration> {
        let left = self.ends_at? - Instant::now();
        (left < self.life / 3).then_some(left)
    }
}

/// The connection to one Vault.
pub(super) struct Session {
    pub(super) settings: Settings,
    url: Url,
    state: Mutex<State>,
    dependency: Arc<Dependency>,
    /// The secret id, if a setting has it.
    secret_id: Option<Secret>,
    watch: Watch,
    /// Locked during a login.
    logging_in: tokio::sync::Mutex<()>,
}

impl Session {
    pub(super) fn new(settings: Settings) -> Result<Self, String> {
        let url = Url::parse(&settings.address)
            .ok_or("the address of Vault must be a URL such as https://HOST:8200")?;
        super::check_is_private(&settings)?;
        let secret_id = match (&settings.login, &settings.credential) {
            (Login::AppRole(_), Credential::Text(id)) => {
                Some(Secret::new("vault.approle.secret.id", id.clone()))
            }
            _ => None,
        };
        Ok(Self {
            settings,
            url,
            state: Mutex::default(),
            dependency: Dependency::on("vault"),
            secret_id,
            watch: Watch::new(),
            logging_in: tokio::sync::Mutex::default(),
        })
    }

    pub(super) fn is_role_refused(&self) -> bool {
        matches!(self.settings.login, Login::AppRole(_)) && self.dependency.is_refusing()
    }

    /// Sends a GET, or a POST if there is a body, with the current token.
    ///
    /// Vault answers 403 both if the token has expired and if a policy denies the request. Only the
    /// latter is a decision. So after a 403 this gets a new token and repeats the request.
    ///
    /// An error is that of the connection or of the login. Any status of the request is an answer.
    pub(super) async fn call(&self, path: &str, body: Option<&Value>) -> Result<Answer, Failure> {
        let old_token = self.state.lock().token.clone();
        let mut denial = None;
        if let Some(old_token) = old_token.as_deref() {
            let answer = self.send(path, Some(old_token), body).await?;
            if answer.status != 403 {
                return Ok(answer);
            }
            denial = Some((old_token, answer));
        }

        // There is no token yet, or Vault has denied the request with it.
        let token = match (self.log_in().await, denial) {
            // The login has failed, but the old token is still valid, so its 403 came from a
            // policy. Return that denial: otherwise a policy could not take away the access of a
            // node that cannot log in again.
            (Err(_), Some((old_token, denial))) if self.look_up(old_token).await?.status == 200 => {
                return Ok(denial);
            }
            (token, _) => token?,
        };
        // With `Login::Token` the node does not log in, but is given a token, which is not its to
        // revoke.
        let is_token_given = self.settings.login == Login::Token;
        if let Some(old_token) = old_token
            && old_token != token
            && !is_token_given
        {
            // Revoke the replaced token, as far as possible. If a policy has caused the 403, that
            // token is still valid, and each attempt would leave another one behind.
            drop(self.send("auth/token/revoke-self", Some(&old_token), Some(&json!({}))).await);
        }

        let answer = self.send(path, Some(&token), body).await?;
        if answer.status == 403 && is_token_given {
            // A given token may be invalid even after it was read again. `check_token` fails if the
            // token has only run out or may soon be replaced, so that this 403 does not count as a
            // decision.
            self.check_token(&token).await?;
        }
        Ok(answer)
    }

    async fn look_up(&self, token: &str) -> Result<Answer, Failure> {
        self.send("auth/token/lookup-self", Some(token), None).await
    }

    /// Decides what a 403 means for a token that the node was given.
    ///
    /// Succeeds if the 403 is a decision: the token is valid, or it was revoked and not replaced in
    /// time. Fails if the token has only run out, or its file may still get a new one. A token runs
    /// out in any long outage, and the program that writes the file needs time to log in again.
    async fn check_token(&self, token: &str) -> Result<(), Failure> {
        let answer = self.look_up(token).await?;
        if answer.status != 403 {
            return answer.body().map(drop);
        }

        let (source, patience) = match &self.settings.credential {
            Credential::File(file) => (file.display().to_string(), self.settings.replacement_time),
            Credential::Text(_) => ("VAULT_TOKEN".to_owned(), Duration::ZERO),
        };
        let why = format!("the token in {source} is not valid");
        // A token locks nothing, and a valid one may only lack the right to look itself up. So it is never held back.
        self.dependency.refused(Fingerprint::new(&[token]), PAUSE, &why);

        let mut state = self.state.lock();
        let since = *state.dead_since.get_or_insert_with(Instant::now);
        // Vault rounds a token's time to seconds.
        let has_run_out = state.ends_at.is_some_and(|end| end <= since + Duration::from_secs(1));
        if has_run_out || since.elapsed() < patience { Err(Failure::Unknown(why)) } else { Ok(()) }
    }

    /// Extends the token's lease if that is due. If the token nears its end all the same, or Vault refuses
    /// the node, this logs in again. That happens early, so that a login that no longer works is reported
    /// while the old token is still valid.
    pub(super) async fn renew(&self) {
        let Some(token) = self.state.lock().token.clone() else { return };
        if self.state.lock().renew_at.is_some_and(|time| time <= Instant::now()) {
            // If Vault gives no answer, try again after a short pause.
            let next = self.extend(&token).await.unwrap_or(Some(Instant::now() + RENEWAL_PAUSE));
            self.state.lock().renew_at = next;
        }

        // The token is "near its end" in the last third of its life. Attempts to replace it are at
        // least `RENEWAL_PAUSE` apart.
        let is_login_due = {
            let state = self.state.lock();
            (state.time_left_if_near_end().is_some() || self.dependency.is_refusing())
                && state.tried_at.is_none_or(|time| time.elapsed() >= RENEWAL_PAUSE)
        };
        if is_login_due {
            self.state.lock().tried_at = Some(Instant::now());
            if !self.dependency.is_refusing() {
                // Another program may have renewed the token meanwhile. Schedule a renewal if none
                // is planned, because that also learns the token's remaining time.
                self.state.lock().renew_at.get_or_insert_with(Instant::now);
            }
            // A failure is reported through `dependency`.
            drop(self.log_in().await);
        }

        // Warn of the token's end only after a login has failed to replace it. Withdraw a warning at once.
        let left = self.state.lock().time_left_if_near_end();
        if is_login_due || left.is_none() {
            self.dependency.expires(left.map(|left| ("the token for Vault", left)));
        }
    }

    /// Renews the token, and returns the time for the next renewal.
    async fn extend(&self, token: &str) -> Result<Option<Instant>, Failure> {
        let answer = self.send("auth/token/renew-self", Some(token), Some(&json!({}))).await?;
        let left = match answer.status {
            200 => answer.time("/auth/lease_duration"),
            400 | 403 => self.look_up(token).await?.time("/data/ttl"),
            _ => return Err(answer.failure),
        };
        self.state.lock().note_time_left(left);
        Ok(answer.renew_at())
    }

    /// The secret for a login. A setting is read again once its value is refused, or near its end.
    async fn secret(&self) -> Result<String, Failure> {
        let is_suspect =
            self.dependency.is_refusing() || self.watch.time_left_if_near_end().is_some();
        match (&self.secret_id, self.settings.credential.clone()) {
            (Some(id), _) => Ok(id.get(is_suspect).await),
            (None, Credential::Text(text)) => Ok(text),
            (None, Credential::File(path)) => run_blocking(move || read_credential(&path)).await,
        }
    }

    /// Warns if the secret id is near its end, unless its file or setting already has another one.
    pub(super) async fn watch_secret_id(&self) {
        let left = self.watch.time_left_if_near_end();
        let is_replaced =
            left.is_some() && self.secret().await.is_ok_and(|id| !self.watch.has_used(&id));
        self.watch.warn(if is_replaced { None } else { left });
    }

    /// Waits for the role's turn among the nodes. Fails if the secret id would only add to the failures of the role.
    async fn attempt(&self, role: &str, id: &str) -> Result<Attempt, Failure> {
        let mut attempt = Attempt::new(&format!("vault {role}"), "", id.as_bytes());
        attempt.wait_for_turn().await;

        let why = if attempt.is_held_back() {
            "Vault has refused this secret id"
        } else if attempt.failures() >= DEAD_IDS_MAX && self.watch.has_used(id) {
            "Vault has refused the secret ids of other nodes, so this one waits for a new id too"
        } else {
            return Ok(attempt);
        };
        Err(Failure::Refused(self.dependency.note_held_back(why.to_owned())))
    }

    /// Asks for the end of a secret id that has just given the token in `login`.
    async fn look_up_secret_id(&self, id: &str, login: &Answer) {
        let role = login.text("/auth/metadata/role_name");
        let token = login.text("/auth/client_token");
        let mut lookup = Value::Null;
        // A token with counted uses has none to spare.
        if let (Ok(role), Ok(token), None) = (role, token, login.time("/auth/num_uses")) {
            let path = format!("auth/{}/role/{role}/secret-id/lookup", self.settings.login_path);
            let answer = self.send(&path, Some(token), Some(&json!({"secret_id": id}))).await;
            lookup = answer.map(|answer| answer.json).unwrap_or_default();
        }
        self.watch.note_accepted(id, &lookup);
    }

    /// Gets a token, and stores it. With an AppRole or Kubernetes that is a login, and a credential that
    /// Vault refuses is not sent again for a while. A token that the node is given is only read again.
    async fn log_in(&self) -> Result<String, Failure> {
        let _turn = self.logging_in.lock().await;
        let secret = self.secret().await?;

        // `pause` is how long the credential is held back if Vault refuses it. Failed logins lock
        // an AppRole, so its pause is long.
        let (body, pause) = match &self.settings.login {
            Login::Token => {
                // Its lease is unknown, so it is due for renewal at once.
                let renew_at = Some(Instant::now());
                return Ok(self.store_token(secret, renew_at, None));
            }
            Login::AppRole(role) => (json!({"role_id": role, "secret_id": secret}), LOCKING_PAUSE),
            Login::Kubernetes(role) => (json!({"role": role, "jwt": secret}), PAUSE),
        };

        let path = format!("auth/{}/login", self.settings.login_path);
        let fingerprint = Fingerprint::new(&[&self.settings.address, &path, &body.to_string()]);
        // Fails while this credential is held back after a refusal.
        self.dependency.admit(fingerprint).map_err(Failure::Refused)?;
        // So that they do not lock an AppRole together, the nodes log in one at a time and share
        // their refusals. Setting `is_refused` below makes a refusal known to the other nodes.
        let mut attempt = match &self.settings.login {
            Login::AppRole(role) => Some(self.attempt(role, &secret).await?),
            _ => None,
        };

        let answer = self.send(&path, None, Some(&body)).await?;
        if let Some(attempt) = &mut attempt {
            attempt.is_refused =
                answer.status == 400 && matches!(answer.failure, Failure::Refused(_));
        }
        let token = answer.text("/auth/client_token").inspect_err(|failure| {
            if let Failure::Refused(why) = failure {
                // Vault says 403 if it cannot reach Kubernetes, or has locked the role already.
                // Neither shows that the credential is wrong, so the short pause applies.
                let pause = if answer.status == 403 { PAUSE } else { pause };
                self.dependency.refused(fingerprint, pause, why);
            }
        })?;

        self.dependency.accepted();
        if let Some(attempt) = attempt {
            attempt.accepted();
            // The first time that a secret id is used, find out when it expires.
            if !self.watch.has_used(&secret) {
                self.look_up_secret_id(&secret, &answer).await;
            }
        }
        Ok(self.store_token(
            token.to_owned(),
            answer.renew_at(),
            answer.time("/auth/lease_duration"),
        ))
    }

    /// Makes `token` the current one, and returns it. The times are reset only if it is a new token.
    fn store_token(
        &self,
        token: String,
        renew_at: Option<Instant>,
        life: Option<Duration>,
    ) -> String {
        let mut state = self.state.lock();
        if state.token.replace(token.clone()).as_ref() != Some(&token) {
            state.renew_at = renew_at;
            state.tried_at = None;
            state.ends_at = None;
            state.life = Duration::ZERO;
            state.note_time_left(life);
        }
        token
    }

    /// Returns the endpoint. After a failed request it is built anew, which reads the authorities again.
    async fn endpoint(&self) -> Result<Arc<Endpoint>, Failure> {
        let cached = self.state.lock().endpoint.clone();
        if let Some(endpoint) = cached {
            return Ok(endpoint);
        }

        let url = self.url.clone();
        let mut trust = BTreeMap::new();
        if let Some(file) = &self.settings.authorities {
            trust.insert("ssl.truststore.type".to_owned(), "PEM".to_owned());
            trust.insert("ssl.truststore.location".to_owned(), file.clone());
        }
        let made = run_blocking(move || {
            // An error must name the setting that the operator has written.
            Endpoint::new(url, &trust)
                .map_err(|why| why.replace("ssl.truststore.location", "vault.ca.file"))
        })
        .await?;
        Ok(self.state.lock().endpoint.insert(Arc::new(made.for_logins())).clone())
    }

    /// Sends one request with `token`, and records in `dependency` what the outcome says about
    /// Vault's health. An error means that there is no answer.
    async fn send(
        &self,
        path: &str,
        token: Option<&str>,
        body: Option<&Value>,
    ) -> Result<Answer, Failure> {
        let endpoint = self.endpoint().await?;
        let mut headers = vec![("X-Vault-Request", "true")];
        headers.extend(token.map(|token| ("X-Vault-Token", token)));
        headers.extend(self.settings.namespace.as_deref().map(|name| ("X-Vault-Namespace", name)));
        if body.is_some() {
            headers.push(("Content-Type", "application/json"));
        }

        let base = self.url.path().trim_end_matches('/');
        let target = format!("{base}/v1/{}", utf8_percent_encode(path, IN_PATHS));
        let message = Message {
            method: if body.is_some() { "POST" } else { "GET" },
            path: &target,
            headers: &headers,
            body: body.map(|body| body.to_string().into()),
            answer_max: ANSWER_MAX,
        };

        let response = endpoint.call(&message, TIMEOUTS).await;
        // `dead_since` is the time since which Vault has rejected the node's given token. Any
        // outcome but a 403 interrupts that period, so that an outage does not count towards it.
        let is_rejected = response.as_ref().is_ok_and(|response| response.status == 403);
        if !is_rejected {
            self.state.lock().dead_since = None;
        }
        let response = response.map_err(|why| {
            // The next request builds the endpoint anew, which reads the CA file again.
            self.state.lock().endpoint = None;
            let why = format!("Vault at {} cannot be reached: {why}", self.url.host());
            self.dependency.unavailable(&why);
            Failure::Unknown(why)
        })?;

        let json = serde_json::from_slice(&response.body).unwrap_or_default();
        // Errors may quote the request, so collect its secrets to blank them out.
        let sent = ["secret_id", "jwt", "plaintext"].map(|name| body?.get(name)?.as_str());
        let secrets: Vec<_> = sent.into_iter().flatten().chain(token).collect();
        // `failure` is computed for every status. It counts only if the caller needed a success.
        let failure = failure(path, response.status, &json, &secrets);

        match (response.status, &failure) {
            // With a given token there is no login, so any success shows that the token is
            // accepted.
            (200, _) if self.settings.login == Login::Token => self.dependency.accepted(),
            // Vault works, whatever it has decided about this request.
            (200..300 | 404, _) | (_, Failure::Refused(_)) => self.dependency.answered(),
            // A 500 concerns only this request. Anything else means that Vault is unavailable.
            (500, Failure::Unknown(why)) => self.dependency.failed(why),
            (_, Failure::Unknown(why)) => self.dependency.unavailable(why),
        }
        Ok(Answer { status: response.status, json, failure })
    }
}

/// Returns the failure that a response stands for if the caller needed a success: `Refused` for
/// Vault's own 400 or 403, and `Unknown` for all else.
///
/// Vault's error text is shortened to one line. It may quote the request, so `secrets` are taken
/// out.
fn failure(path: &str, status: u16, json: &Value, secrets: &[&str]) -> Failure {
    // Vault's own errors have the field `errors`. A response without it may come from a proxy in
    // front of Vault, and so says nothing about Vault's decision.
    let Some(errors) = json.get("errors").and_then(Value::as_array) else {
        let hint = match status {
            300..400 => ": redirections are not followed, so name the active server",
            400 => ": does the address need https?",
            _ => "",
        };
        return Failure::Unknown(format!(
            "{path} has status {status}, and no answer of Vault{hint}"
        ));
    };

    let mut text = errors.iter().filter_map(Value::as_str).collect::<Vec<_>>().join("; ");
    for secret in secrets.iter().filter(|secret| !secret.is_empty()) {
        text = text.replace(*secret, "[hidden]");
    }
    let words: Vec<_> = text
        .split(|c: char| c.is_whitespace() || c.is_control())
        .filter(|word| !word.is_empty())
        .collect();
    let one_line: String = words.join(" ").chars().take(ERROR_MAX).collect();

    let why = format!("Vault answers {path} with status {status}: {one_line}");
    if matches!(status, 400 | 403) { Failure::Refused(why) } else { Failure::Unknown(why) }
}

/// Runs work that waits for a disk.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, Failure> {
    let done = spawn_blocking(work).await.unwrap_or_else(|error| Err(error.to_string()));
    done.map_err(Failure::Unknown)
}

/// Reads a token or a secret id from a file, which may have nothing else but white space around it.
fn read_credential(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(CREDENTIAL_MAX).read_to_end(&mut bytes));
    read.map_err(|error| {
        format!("cannot read {} for the login to Vault: {error}", path.display())
    })?;

    let decoded = encoding::decode(&bytes).unwrap_or_default();
    let text = decoded.trim();
    if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic()) {
        Ok(text.to_owned())
    } else {
        Err(format!("{} must have a token or a secret id, and no more", path.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_vault_itself_refuses_and_its_errors_lose_their_secrets() {
        let errors = json!({"errors": ["1 error:\n\t* invalid secret id \"s3cret\"\n"]});
        let why = "Vault answers p with status 400: 1 error: * invalid secret id \"[hidden]\"";
        assert_eq!(failure("p", 400, &errors, &["s3cret", ""]), Failure::Refused(why.to_owned()));
        let none = Value::Null;
        for (status, json) in [(400, &none), (403, &none), (404, &errors), (503, &errors)] {
            assert!(matches!(failure("p", status, json, &[]), Failure::Unknown(_)), "{status}");
        }
    }
}
