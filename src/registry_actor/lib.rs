//! The schema registry in a broker: its state in memory, and the path by which changes reach its topic.
//!
//! ```text
//! Registry::call ─► a read ──────────────────────────────────► state ◄─ reader ◄─ the topic, here or by Fetch
//!                └► a change ─► actor ─► writer, if this broker leads the topic ─► append ─┘
//!                                     └► envelope to the leader ─► its actor ─► its writer
//! Produce ─► validation ─► state
//! ```
//!
//! A request comes from `web::gateway`, with its user. A change is answered when the in-sync replicas have its records.
//! The crate `src/registry` makes the decisions; this crate does the I/O and the waiting. Read this file, then
//! [`actor`] with `reader` and `writer`. `rights` maps subjects to ACLs, `effort` bounds the work, and `topic` finds
//! and creates the topic. The state, its use by Produce and the envelopes are in [`vltava_requests::api::schemas`].
//!
//! # Invariants
//!
//! - The in-memory registry state has only committed records. No request is answered from it before it has reached the
//!   end of the schemas topic, also when that is read again.
//! - Only the leader of the schemas topic writes, in its leader epoch, one change at a time, based on a registry state
//!   that includes its whole log.
//! - A broker that has acknowledged a change includes it in later reads. Every broker catches up before it reports that
//!   something is missing.
//! - Schemas are parsed within their user's share of threads, and only while somebody waits for the answer. The writer
//!   is held only for light changes, and by one change of a user at a time.
//! - A broker whose registry nobody uses reads nothing.

pub mod actor;
mod by_policy;
mod effort;
mod reader;
mod rights;
mod topic;
mod writer;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use effort::{Effort, evaluate};
use rights::Acls;
use vltava_client::{Cluster, Settings};
use vltava_metadata::switches;
use vltava_metrics::Family;
use vltava_network::http::{self, Budget, Share};
use vltava_protocol::events::Kind;
use vltava_protocol::principal::Principal;
use vltava_registry::{Answer, Outcome, Request, Setup, State};
use vltava_requests::api::context::Context;
use vltava_requests::api::schemas::change::Asked;
use vltava_requests::api::schemas::{Caller, Loaded, envelope};
use vltava_security::vocabulary::Operation;

/// The memory limit of the registry's state, or an eighth of the node's memory if that is less. Above it, changes that
/// add to the state are refused.
const STATE_BYTES_MAX: usize = 512 << 20;
/// How long the requests of a [`Registry::cluster`] are retried.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(8);

/// Evaluates the request against the registry `state`. Must run on a worker thread, unless the request is quick.
fn decide(call: &Asked, context: &Context, state: &State, effort: Effort<'_>) -> Outcome {
    let config = context.config.load_full();
    let level = config.schema_registry_compatibility_level();
    let bytes_max = STATE_BYTES_MAX.min(context.schemas.budget.memory() / 8);
    let notice = departure_notice(context, &call.request);
    let departure = notice.as_deref();
    let setup = Setup { cluster_id: &context.cluster_id, level, bytes_max, departure };
    let rights = Acls::new(context, call, effort);
    let outcome = vltava_registry::answer(state, setup, &rights, &call.request);
    if rights.is_incomplete() {
        let answer = by_policy::undecided();
        return Outcome { answer, records: Vec::new(), is_cut_short: true, ..outcome };
    }
    outcome
}

/// The notice for a `request` that would change the registry, if a switch moves its clients to
/// another cluster, or has moved them.
fn departure_notice(context: &Context, request: &Request) -> Option<String> {
    if !request.is_change() {
        return None;
    }
    let (switch, notice) = switches::notice_of_departure(&context.image())?;
    switch.terms.moves_schemas.then_some(notice)
}

/// The answer of a broker that has not read the schemas topic to its end.
fn behind() -> Answer {
    let why = "This broker cannot catch up with the schemas topic right now: try again, or ask another broker";
    Answer::error(50002, why)
}

fn broken() -> Answer {
    Answer::error(50001, "The registry failed to process this request: see the broker's log")
}

/// The schema registry as the listener and the console use it.
#[derive(Clone)]
pub struct Registry(Arc<Context>);

impl Registry {
    /// The registry of a broker.
    pub const fn new(context: Arc<Context>) -> Self {
        Self(context)
    }

    /// The context of the registry's broker.
    pub fn context(&self) -> &Context {
        &self.0
    }

    pub fn cluster_id(&self) -> &str {
        &self.0.cluster_id
    }

    /// Whether this broker has a registry listener, or the cluster has the schemas topic.
    pub fn is_used(&self) -> bool {
        let has_listener = self.0.config.load().schema_registry_listener().is_some();
        has_listener || topic::Place::find(&self.0).is_some()
    }

    /// The registry's state with all changes committed so far. None if catching up takes too long.
    pub async fn state(&self) -> Option<State> {
        self.0.schemas.latest().await.map(|loaded| loaded.state.clone())
    }

    /// The memory and the threads for all requests over HTTP.
    pub fn budget(&self) -> &Budget {
        &self.0.schemas.budget
    }

    /// The share of `caller` in the memory and the threads for HTTP requests.
    pub fn share(&self, caller: &Caller) -> Share {
        effort::share(caller, &self.0)
    }

    /// The memory that one schema with its references may take when it is parsed.
    pub fn weight_max(&self) -> usize {
        self.budget().scaled(effort::WEIGHT_MAX)
    }

    /// Runs `work` within the share and the quota of `caller`. None if it has panicked.
    pub async fn work<T: Send + 'static>(
        &self,
        caller: &Caller,
        work: impl FnOnce(&http::Job) -> T + Send + 'static,
    ) -> Option<T> {
        effort::work(caller, &self.0, work).await
    }

    /// Whether `caller` may read the records of a topic now. For records that were fetched a while ago. None if
    /// Open Policy Agent gives no decision.
    pub async fn may_read(&self, caller: &Caller, client_id: &str, topic: &str) -> Option<bool> {
        rights::may_use_topic(&self.0, caller, client_id, Operation::Read, topic).await
    }

    /// Like [`Self::may_read`], for records that the broker is going to write for `caller`.
    pub async fn may_write(&self, caller: &Caller, client_id: &str, topic: &str) -> Option<bool> {
        rights::may_use_topic(&self.0, caller, client_id, Operation::Write, topic).await
    }

    /// Answers a request with the rights of `caller`.
    pub async fn call(&self, caller: &Caller, request: Request) -> Answer {
        let call = Arc::new(Asked::new(caller.clone(), request));
        let result =
            if call.request.is_change() { self.change(call).await } else { self.read(&call).await };
        let answer = result.unwrap_or_else(|failure| failure);
        let counts = &self.0.schemas.counts;
        let count = if answer.status < 400 { &counts.succeeded } else { &counts.failed };
        count.fetch_add(1, Ordering::Relaxed);
        answer
    }

    /// Answers a request that changes nothing, from this broker's state. The error is an answer too.
    async fn read(&self, call: &Arc<Asked>) -> Result<Answer, Answer> {
        let store = &self.0.schemas;
        let before = match store.whole() {
            Some(loaded) if !call.request.needs_latest() => loaded,
            _ => store.latest().await.ok_or_else(behind)?,
        };
        let outcome = evaluate(call, &self.0, before.clone()).await?;
        if !outcome.is_miss {
            return Ok(outcome.answer);
        }

        // Catches up first, because clients treat "not found" as final.
        let latest = store.latest().await.ok_or_else(behind)?;
        if Arc::ptr_eq(&latest, &before) {
            return Ok(outcome.answer);
        }
        Ok(evaluate(call, &self.0, latest).await?.answer)
    }

    /// Answers a request that may change the registry, by handing it to the actor. A successful
    /// change is recorded in the cluster's history. The error is an answer too.
    async fn change(&self, call: Arc<Asked>) -> Result<Answer, Answer> {
        let store = &self.0.schemas;
        // Each producer registers its schema when it starts. If the registry has it already, that
        // needs no writer, and works without a leader.
        if call.request.method == "POST" {
            let is_current = store.catch_up().await;
            // `whole` is the state, once it has been read to the end of the topic.
            if let Some(loaded) = store.whole() {
                // Evaluate the request without writing: `records` are those that it would write.
                let Outcome { answer, records, .. } = evaluate(&call, &self.0, loaded).await?;
                // A state that may be stale is trusted only for a success.
                if records.is_empty() && (is_current || answer.status == 200) {
                    return Ok(answer);
                }
            }
        }

        // A user may have only one change with the writer at a time. So claim the user's single
        // slot in `changes`, and hold it until this function returns.
        let mut slot = store.changes.empty(&effort::share(&call.caller, &self.0).user);
        slot.wait_for(1).await;

        let may_forward = true;
        let Some(reply) = store.submit(call.clone(), may_forward) else {
            return Err(Answer::error(
                50002,
                "Too many changes are waiting for the registry: try again",
            ));
        };
        let written = reply.await.map_err(|_| broken())?;
        let (answer, _) = written.map_err(|failure| failure.answer())?;

        if answer.status < 300 {
            let Request { method, target, .. } = &call.request;
            let path = target.split('?').next().unwrap_or_default();
            let event =
                Kind::Setting.event(format!("changed the schema registry with {method} {path}"));
            self.0.history.recorder.record(event.by(&call.caller.principal));
        }
        Ok(answer)
    }

    /// Creates a Kafka client that acts with the permissions of the HTTP client `caller`. Each of
    /// its connections goes to a broker's inter-broker listener, and then takes on the identity of
    /// the caller (`acts_for`).
    pub fn cluster(&self, caller: &Caller, client_id: String) -> Cluster {
        let config = self.0.config.load();
        let protocol = config.security_protocol(&config.inter_broker_listener_name());
        // An anonymous caller on an open cluster needs no change of identity. That keeps the client
        // working with Kafka nodes, which do not support such a change.
        let has_same_identity = caller.principal == Principal::anonymous()
            && self.0.authorizer.is_none()
            && self.0.audit.is_none()
            && protocol.is_some_and(|protocol| !protocol.has_sasl() && !protocol.has_tls());

        let settings = Settings {
            client_id,
            connect_timeout_ms: 4_000,
            request_timeout_ms: 40_000,
            route: self.0.schemas.route.clone(),
            acts_for: if has_same_identity {
                None
            } else {
                Some(Arc::new(envelope::acting_for(caller)))
            },
            ..Settings::default()
        };
        let address = topic::address_of(&self.0, self.0.node_id).unwrap_or_default();
        Cluster::new(&address, settings, CLUSTER_TIMEOUT)
    }

    /// The metrics, under the names that the usual exporter uses for Confluent's registry. The list is
    /// empty while the registry is not used.
    pub fn families(&self) -> Vec<Family> {
        let store = &self.0.schemas;
        let counts = &self.0.schemas.counts;
        // The first use of the registry asks it to catch up with its topic.
        if *store.catch_up_requests.borrow() == 0 {
            return Vec::new();
        }

        let leads = topic::Place::find(&self.0).is_some_and(|place| place.leader == self.0.node_id);
        let role = if leads { 1.0 } else { 0.0 };
        let loaded = store.loaded();
        let subjects = loaded.state.subject_count();
        let schemas = loaded.state.schema_count();

        #[rustfmt::skip]
        let gauges = [
            ("kafka_schema_registry_master_slave_role", "1 on the broker that writes the schemas, else 0.", role),
            ("kafka_schema_registry_node_count", "1 on each broker that reads the schemas.", 1.0),
            ("vltava_schema_registry_offset", "The offset up to which this broker has read the schemas topic.", loaded.next as f64),
            ("vltava_schema_registry_schemas", "Distinct schemas that this broker knows.", schemas as f64),
            ("vltava_schema_registry_subjects", "Subjects that this broker knows.", subjects as f64),
        ];
        #[rustfmt::skip]
        let counters = [
            ("kafka_schema_registry_api_failure_count", "Requests that got an error.", &counts.failed),
            ("kafka_schema_registry_api_success_count", "Requests that succeeded.", &counts.succeeded),
            ("kafka_schema_registry_deleted_count", "Versions that this broker has soft-deleted.", &counts.deleted),
            ("kafka_schema_registry_registered_count", "Versions that this broker has written.", &counts.registered),
            ("vltava_schema_registry_refused_batches_total", "Batches refused for their schema ids.", &counts.refused_batches),
            ("vltava_schema_registry_unreadable_records_total", "Unreadable records of the schemas topic that were skipped.", &counts.unreadable),
        ];

        let gauges = gauges.map(|(name, help, value)| Family::gauge(name, help, value));
        let counters = counters.map(|(name, help, count)| {
            Family::counter(name, help, count.load(Ordering::Relaxed) as f64)
        });
        gauges.into_iter().chain(counters).collect()
    }
}
