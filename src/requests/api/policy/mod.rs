//! Open Policy Agent as the authorizer: asks its server, and caches the answers.
//!
//! ```text
//! Call::may ─► calls ─► Policy::ask ─► the cache (machine) ─► known: decided from memory
//!                                                          └► else one task for all equal questions ─► server
//! ```
//!
//! `security::opa` has the messages. Answers that are in use are renewed in the background.
//!
//! # Invariants
//!
//! - An answer serves only the same user, groups, address, listener, client id, operation and resource.
//! - A missing answer is never a denial: the request ends without a response. An error of the policy for one input
//!   is an answer: it denies that resource alone, unless a permission is cached.
//! - `opa.authorizer.allow.on.error` applies only if the server cannot be reached. A client can cause an overload, or
//!   an error in the policy, so these let nobody in. It never reveals masked fields.

mod calls;
mod machine;
mod server;

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, Hasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

use super::decision::Decision;
use machine::{Cache, Found, Health};
use server::{Asked, Failure, Server};
use vltava_config::Config;
use vltava_metrics::{Family, Sample};
use vltava_network::dependency::Dependency;
use vltava_protocol::clock::Clock;
use vltava_protocol::principal::Principal;
use vltava_security::authorizer::Rule;
use vltava_security::opa::Question;

pub use machine::Key;

/// The most requests to the server at once, and the most questions that one request of a client waits for at once.
pub const AT_ONCE: usize = 16;
/// The memory of all questions that wait for their turn. Renewals in the background take at most half.
const WAITING_BYTES_MAX: usize = 16 << 20;
/// The least that a question counts towards that limit.
const QUESTION_BYTES_MIN: usize = 4 << 10;
/// The shortest time between two warnings about failed questions.
const WARN_EVERY_MS: i64 = 10_000;

/// The server's answer to a question: whether it allows, or why there is no answer.
type Outcome = Result<bool, Failure>;

/// The decision about a question; none if it is unknown.
pub type Verdict = Option<Rule<'static>>;

/// The client of Open Policy Agent, with its cache.
pub struct Policy {
    server: Server,
    dependency: Arc<Dependency>,
    allows_on_error: bool,
    clock: Clock,
    /// The secret of the digests, so that no client can make two questions collide.
    hasher: RandomState,
    state: Mutex<State>,
    /// Limits the requests to the server at once.
    turns: Semaphore,
    /// Limits the memory of the waiting questions: one permit for each byte.
    free_bytes: Arc<Semaphore>,
    counts: Counts,
}

struct State {
    cache: Cache,
    health: Health,
    /// The questions under way.
    open: HashMap<Key, watch::Receiver<Option<Outcome>>>,
    /// The earliest time for the next warning.
    warn_at: i64,
}

#[derive(Default)]
struct Counts {
    allowed: AtomicU64,
    denied: AtomicU64,
    allowed_on_error: AtomicU64,
    unknown: AtomicU64,
    answered: AtomicU64,
    failed: AtomicU64,
}

/// A question under way. Dropping it stores its outcome in the cache, and tells the callers who
/// wait for it.
struct OpenQuestion {
    policy: Arc<Policy>,
    key: Key,
    /// Whether it is sent to find out if a server that is down has returned.
    is_probe: bool,
    is_about_tag: bool,
    outcome: Outcome,
    sender: watch::Sender<Option<Outcome>>,
}

impl Drop for OpenQuestion {
    fn drop(&mut self) {
        let now = self.policy.clock.monotonic();
        let mut state = self.policy.state.lock();
        state.open.remove(&self.key);
        match self.outcome {
            Ok(is_allowed) => state.cache.store(self.key, is_allowed, now),
            // An overload says nothing about the server, so an old answer stays in doubt.
            Err(Failure::Overloaded) => {}
            Err(_) => state.cache.failed(self.key, now),
        }
        if self.is_probe {
            state.health.end_probe();
        }
        drop(state);
        self.sender.send_replace(Some(self.outcome));
    }
}

impl Policy {
    /// The policy that a node's configuration names, if any. Contacts nobody.
    ///
    /// # Errors
    /// The URL or the trust store cannot be used.
    pub fn from_config(config: &Config, clock: &Clock) -> Result<Option<Arc<Self>>, String> {
        if !config.has_opa() {
            return Ok(None);
        }
        let cache = Cache::new(
            usize::try_from(config.opa_authorizer_cache_maximum_size()).unwrap_or(0),
            i64::from(config.opa_authorizer_cache_expire_after_seconds()) * 1_000,
            config.opa_authorizer_cache_refresh_interval_ms().into(),
        );
        let state =
            State { cache, health: Health::default(), open: HashMap::new(), warn_at: i64::MIN };
        Ok(Some(Arc::new(Self {
            server: Server::from_config(config)?,
            dependency: Dependency::on("opa"),
            allows_on_error: config.opa_authorizer_allow_on_error(),
            clock: clock.clone(),
            hasher: RandomState::new(),
            state: Mutex::new(state),
            turns: Semaphore::new(AT_ONCE),
            free_bytes: Arc::new(Semaphore::new(WAITING_BYTES_MAX)),
            counts: Counts::default(),
        })))
    }

    /// A keyed hash of `value` with 128 bits.
    fn digest(&self, value: impl Hash) -> Key {
        let mut hasher = self.hasher.build_hasher();
        value.hash(&mut hasher);
        let high = hasher.finish();
        hasher.write_u8(1);
        (Key::from(high) << 64) | Key::from(hasher.finish())
    }

    /// The digest of a user with its groups.
    pub fn login_key(&self, login: &Principal) -> Key {
        self.digest((login.as_str(), login.groups()))
    }

    /// The key of a question from this login, host, listener and client id.
    pub fn key(&self, login: Key, origin: [&str; 3], question: &Question<'_>) -> Key {
        self.digest((login, origin, question.operation, question.resource_type, question.name))
    }

    /// The cached answer, unless it is due for renewal. Sends nothing, so any thread may call it.
    pub fn fresh(&self, key: Key) -> Verdict {
        match self.state.lock().cache.find(key, self.clock.monotonic()) {
            Found::Fresh(is_allowed) => Some(Rule::Policy(is_allowed)),
            _ => None,
        }
    }

    /// Decides from the cache, or asks the server with `input`. `key` identifies the caller and the
    /// question. A request to the server goes on even if the result is dropped.
    ///
    /// A cached answer that is due for renewal is returned at once, and renewed in the background.
    /// Equal questions share one request to the server. The verdict is the rule that allows or
    /// denies, or `None` if there is no answer.
    pub fn ask(
        self: &Arc<Self>,
        key: Key,
        question: &Question<'_>,
        input: impl FnOnce() -> String,
    ) -> Decision<Verdict> {
        let is_about_tag = question.masked_tag().is_some();
        // `on_error` is the verdict if the server cannot be reached and nothing is cached. A
        // question about a tag never gets one: an outage must not reveal masked fields.
        let on_error = (self.allows_on_error && !is_about_tag).then_some(Rule::AllowOnError);

        let now = self.clock.monotonic();
        let mut state = self.state.lock();
        let is_down = state.health.is_down();
        let cached = match state.cache.find(key, now) {
            Found::Fresh(is_allowed) => return Decision::Known(Some(Rule::Policy(is_allowed))),
            Found::Due(is_allowed) => Some(Rule::Policy(is_allowed)),
            // An expired answer is used only while the server is down.
            Found::Old(is_allowed) if is_down => Some(Rule::Policy(is_allowed)),
            Found::Old(_) | Found::Missing => None,
        };
        // The memory for waiting questions is limited. Renewals may use only half of it, so that
        // there is room for the questions that have no answer at all.
        if cached.is_some() && self.free_bytes.available_permits() < WAITING_BYTES_MAX / 2 {
            return Decision::Known(cached);
        }

        // Join an equal question that is under way, or else send this one.
        let mut receiver = match state.open.get(&key).cloned() {
            Some(receiver) => receiver,
            // A server that is down gets only an occasional probe, so that nobody waits for a
            // timeout.
            None if is_down && !state.health.begin_probe(now) => {
                return Decision::Known(cached.or(on_error));
            }
            None => {
                let (sender, receiver) = watch::channel(None);
                state.open.insert(key, receiver.clone());
                drop(state);
                let open = OpenQuestion {
                    policy: self.clone(),
                    key,
                    is_probe: is_down,
                    is_about_tag,
                    // This stays the outcome only if the server is never asked.
                    outcome: Err(Failure::Overloaded),
                    sender,
                };
                self.send(open, input());
                receiver
            }
        };

        if cached.is_some() {
            return Decision::Known(cached);
        }
        let policy = self.clone();
        Decision::Asked(Box::pin(async move {
            let outcome =
                receiver.wait_for(Option::is_some).await.ok().and_then(|outcome| *outcome);
            // After a failure, the last cached answer counts, and otherwise perhaps `on_error`.
            policy.conclude(key, outcome.unwrap_or(Err(Failure::Overloaded)), on_error)
        }))
    }

    /// Turns the outcome of a question into a verdict. After a failure the last cached answer
    /// counts. Without one, `on_error` counts, but only if the server could not be reached.
    fn conclude(&self, key: Key, outcome: Outcome, on_error: Verdict) -> Verdict {
        let failure = match outcome {
            Ok(is_allowed) => return Some(Rule::Policy(is_allowed)),
            Err(failure) => failure,
        };
        match self.state.lock().cache.find(key, self.clock.monotonic()) {
            Found::Fresh(last) | Found::Due(last) | Found::Old(last) => Some(Rule::Policy(last)),
            Found::Missing if failure == Failure::Unreachable => on_error,
            Found::Missing => None,
        }
    }

    /// Starts the task that sends a question, if there is room for it.
    fn send(&self, mut open: OpenQuestion, input: String) {
        let bytes = u32::try_from(input.len().max(QUESTION_BYTES_MIN)).unwrap_or(u32::MAX);
        let Ok(room) = self.free_bytes.clone().try_acquire_many_owned(bytes) else {
            return self.warn("too many permission checks are waiting for the policy server");
        };
        tokio::spawn(async move {
            let outcome = open.policy.exchange(&input, &open).await;
            open.outcome = outcome;
            drop((open, room));
        });
    }

    /// Asks the server, and reports its state to the node's list of external services.
    ///
    /// Two failures concern this question alone, and become a denial: the rule is `Undefined`, or
    /// the policy has an error for this input (`Broken`). They stay failures if a denial would end
    /// a cached permission.
    async fn decide(&self, input: &str, open: &OpenQuestion) -> Asked<bool> {
        let was_allowed = self.state.lock().cache.allows(open.key, self.clock.monotonic());
        let outcome = if open.is_about_tag {
            self.server.ask_about_tag(input, was_allowed).await
        } else {
            self.server.ask(input, was_allowed).await
        };

        match &outcome {
            Ok(_) | Err((Failure::Undefined, _)) => self.dependency.answered(),
            Err((Failure::Broken | Failure::Other, why)) => self.dependency.failed(why),
            Err((_, why)) => self.dependency.unavailable(why),
        }

        // After an undefined rule, a cached permission stays in force for one refresh interval.
        let is_spared = || self.state.lock().cache.spares(open.key, self.clock.monotonic());
        match outcome {
            Err((Failure::Undefined, _)) if !is_spared() => Ok(false),
            // An error about a tag stays a failure too, so that the reader waits. A denial would
            // blank its fields without any error.
            Err((Failure::Broken, why)) if !was_allowed && !open.is_about_tag => {
                self.warn(&why);
                Ok(false)
            }
            outcome => outcome,
        }
    }

    /// Asks the server the question `open` with `input`, and updates the server's health and the
    /// metrics. Only a limited number of questions is sent at a time.
    async fn exchange(&self, input: &str, open: &OpenQuestion) -> Outcome {
        let _turn = self.turns.acquire().await;
        // The server may have gone down during the wait. Then only a probe tries it.
        if !open.is_probe && self.state.lock().health.is_down() {
            return Err(Failure::Unreachable);
        }
        let outcome = self.decide(input, open).await;

        let mut state = self.state.lock();
        let was_down = state.health.is_down();
        match &outcome {
            Err((Failure::Unreachable, _)) => state.health.missed(self.clock.monotonic()),
            _ => state.health.reached(),
        }
        let is_back = was_down && !state.health.is_down();
        drop(state);
        if is_back {
            tracing::info!(server = self.server.origin(), "Open Policy Agent answers again");
        }

        let count = if outcome.is_ok() { &self.counts.answered } else { &self.counts.failed };
        count.fetch_add(1, Ordering::Relaxed);
        outcome.map_err(|(failure, why)| {
            self.warn(&why);
            failure
        })
    }

    /// Logs a failed question, at most once in [`WARN_EVERY_MS`].
    fn warn(&self, why: &str) {
        let now = self.clock.monotonic();
        let mut state = self.state.lock();
        if now >= state.warn_at {
            state.warn_at = now + WARN_EVERY_MS;
            drop(state);
            let server = self.server.origin();
            tracing::warn!(
                server,
                why,
                "no decision from Open Policy Agent; cached answers stay in use"
            );
        }
    }

    /// Counts a decision for the metrics.
    pub fn count(&self, verdict: Option<Rule<'_>>) {
        let count = match verdict {
            Some(Rule::Policy(true)) => &self.counts.allowed,
            Some(Rule::Policy(false)) => &self.counts.denied,
            Some(Rule::AllowOnError) => &self.counts.allowed_on_error,
            Some(_) => return,
            None => &self.counts.unknown,
        };
        count.fetch_add(1, Ordering::Relaxed);
    }

    /// The metrics of the decisions, the requests and the cache.
    pub fn families(&self) -> Vec<Family> {
        let counts = &self.counts;
        let state = self.state.lock();
        let sample = |(result, count): (&str, &AtomicU64)| {
            Sample::labelled("result", result, count.load(Ordering::Relaxed) as f64)
        };

        let decisions = [
            ("allowed", &counts.allowed),
            ("denied", &counts.denied),
            ("allowed_on_error", &counts.allowed_on_error),
            ("unknown", &counts.unknown),
        ];
        let requests = [("answered", &counts.answered), ("failed", &counts.failed)];
        let is_up = f64::from(u8::from(!state.health.is_down()));
        #[rustfmt::skip]
        let families = vec![
            Family::counters("vltava_opa_decisions_total", "Decisions by Open Policy Agent, cached ones included.", decisions.map(sample)),
            Family::counters("vltava_opa_requests_total", "Requests to Open Policy Agent.", requests.map(sample)),
            Family::gauge("vltava_opa_cached_answers", "Answers of Open Policy Agent in the cache.", state.cache.len() as f64),
            Family::gauge("vltava_opa_up", "0 if the last three requests have not reached Open Policy Agent, else 1.", is_up),
        ];
        families
    }
}
