//! The actor of a broker's schema registry. It follows the schemas topic, and passes each change to the writer: the
//! local one, or the one on the topic's leader.
//!
//! The registry keeps its schemas in a topic with one partition. A [`Place`] is that partition with its
//! current leader and epoch. The result of a change is its HTTP answer, and the offset up to which the
//! topic must be read to see it.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::effort::evaluate;
use crate::reader;
use crate::topic::{self, Place};
use crate::writer::{Step, Writer};
use vltava_client::{Connection, Pool, identity};
use vltava_network::transport::Admission;
use vltava_protocol::backoff::Backoff;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_requests::api::context::Context;
use vltava_requests::api::schemas::change::{Asked, Failure, Job, Written};
use vltava_requests::api::schemas::{CATCH_UP_MAX, JOBS_MAX, envelope};

/// How long a change may take. This is longer than the controller needs to replace a leader that has died.
const CHANGE_MAX: Duration = Duration::from_secs(15);
/// The backoff before a change is retried.
const BACKOFF: Backoff = Backoff::new(25, 250);
/// How often the leader looks for records that another registry has deleted with differently encoded keys, which
/// compaction would keep.
const REPAIR_EVERY: Duration = Duration::from_secs(1);

/// Runs the registry actor for ever: it reads the schemas topic, repairs it, and carries out changes.
///
/// Reading begins only when somebody uses the registry, and when `admission` says that the broker
/// serves, because until then its metadata may be too old to have the schemas topic.
pub async fn run(context: Arc<Context>, mut admission: watch::Receiver<Admission>) {
    let store = &context.schemas;
    let has_listener = context.config.load().schema_registry_listener().is_some();
    if has_listener {
        // The first request to catch up starts the reading below.
        store.request_catch_up();
    }

    let reading = async {
        // Wait for the first request to catch up, which shows that somebody uses the registry.
        let is_wanted =
            store.catch_up_requests.subscribe().wait_for(|count| *count > 0).await.is_ok();
        if is_wanted && admission.wait_for(|state| *state == Admission::Serve).await.is_ok() {
            tokio::join!(reader::follow(&context), reader::serve_catch_up_requests(&context));
        }
    };

    let pool = topic::pool(&context);
    let changes = Rc::new(Changes {
        context: context.clone(),
        writer: Mutex::default(),
        pool,
        checked_leader: Cell::new(None),
    });
    // A broker without a registry listener repairs nothing: another registry may be writing the schemas topic.
    let repairing = async {
        if has_listener {
            changes.repair().await;
        }
    };
    tokio::join!(reading, repairing, changes.clone().take_jobs());
}

/// The state that all pending registry changes share.
struct Changes {
    context: Arc<Context>,
    writer: Mutex<Writer>,
    pool: Pool,
    /// The last leader whose software was checked, and whether it runs Vltava.
    checked_leader: Cell<Option<(Place, bool)>>,
}

impl Changes {
    /// Runs each queued change in a task of its own, at most [`JOBS_MAX`] at a time. A change is
    /// dropped once nobody waits for its answer.
    async fn take_jobs(self: Rc<Self>) {
        let mut queue = self.context.schemas.queue.lock().await;
        let mut running = JoinSet::new();
        while let Some(Job { call, may_forward, mut reply }) = queue.recv().await {
            while running.try_join_next().is_some() {}
            if running.len() >= JOBS_MAX {
                running.join_next().await;
            }

            let changes = self.clone();
            running.spawn_local(async move {
                let written = tokio::select! {
                    biased;
                    () = reply.closed() => return,
                    written = changes.change(&call, may_forward) => written,
                };
                drop(reply.send(written));
            });
        }
    }

    /// Retries a registry change until it has a result, and waits until this broker's registry state
    /// includes it. `may_forward` allows sending the change to the leader of the schemas topic.
    /// Without it, this makes only one attempt, and only at this broker.
    async fn change(&self, call: &Arc<Asked>, may_forward: bool) -> Written {
        let store = &self.context.schemas;
        let deadline = Instant::now() + CHANGE_MAX;
        // A DELETE with an unknown outcome is not retried: deleting the latest version twice would delete two.
        let may_repeat = call.request.method != "DELETE";
        let mut was_uncertain = false;
        let mut backoff = BACKOFF;
        loop {
            let attempt = timeout_at(deadline, self.attempt(call, may_forward))
                .await
                .unwrap_or_else(|_| Err(Failure::uncertain(ErrorCode::RequestTimedOut)));
            let failure = match attempt {
                Ok((answer, end_offset)) => {
                    let topic = Place::find(&self.context).map(|place| place.id.topic_id);
                    // The change is committed, even if this broker is too slow to read it back.
                    let _ = timeout(CATCH_UP_MAX, store.reach(topic, end_offset)).await;
                    return Ok((answer, end_offset));
                }
                Err(failure) => failure,
            };

            // A failure is uncertain if the change may have been written all the same.
            was_uncertain |= failure.is_uncertain;
            let may_retry = failure.error.code.is_retriable() && (may_repeat || !was_uncertain);
            // Also give up if the deadline leaves too little time for the pause and another
            // attempt.
            if !may_forward || !may_retry || Instant::now() + 2 * backoff.delay() >= deadline {
                return Err(Failure { is_uncertain: was_uncertain, ..failure });
            }
            sleep(backoff.next_delay()).await;
        }
    }

    /// Makes one attempt at a change. It is written here if this broker leads the schemas topic, and
    /// otherwise sent to the leader if `may_forward` allows that.
    async fn attempt(&self, call: &Arc<Asked>, may_forward: bool) -> Written {
        let context = &self.context;
        let store = &self.context.schemas;
        if !store.is_ready() && !store.catch_up().await {
            let why = "this broker cannot read the schemas topic";
            return Err(ApiError::new(ErrorCode::LeaderNotAvailable, why).into());
        }

        if may_forward && Place::find(context).is_none() {
            // The schemas topic does not exist. Create it only for a change that writes records,
            // because a restore from a backup needs the name free.
            let empty_registry = Arc::default();
            // A change that writes nothing has no offset to wait for.
            let end_offset = 0;
            match evaluate(call, context, empty_registry).await {
                Ok(outcome) if outcome.records.is_empty() => {
                    return Ok((outcome.answer, end_offset));
                }
                Err(answer) => return Ok((answer, end_offset)),
                Ok(_) => topic::create(context).await?,
            }
        }

        match Place::find(context) {
            Some(place) if place.leader == context.node_id => self.write(place, call).await,
            Some(place) if may_forward => {
                // Fail if the leader is an Apache Kafka broker, which does not know this request.
                self.check_software(place).await?;
                // A heavy change, one that takes long to decide, gets its own connection: the leader
                // responds in order, so it would delay others on the shared one.
                let private_pool = if call.is_heavy.load(Ordering::Relaxed) {
                    Some(topic::pool(context))
                } else {
                    None
                };
                let pool = private_pool.as_ref().unwrap_or(&self.pool);

                // The change travels to the leader inside an Envelope request.
                let change = envelope::change(call);
                let version = 0;
                let response = place
                    .ask(context, pool, async |leader: &Connection| {
                        leader.send(&change, version).await
                    })
                    .await;
                envelope::written(response)
            }
            _ => Err(ErrorCode::NotLeaderOrFollower.into()),
        }
    }

    /// Has the writer commit a change. A heavy change is decided without holding the writer, and decided again if
    /// others have written meanwhile.
    async fn write(&self, place: Place, call: &Arc<Asked>) -> Written {
        let context = &self.context;
        let mut decided = None;
        loop {
            let step = self.writer.lock().await.write(context, place, call, decided).await?;
            let loaded = match step {
                Step::Done(answer, end) => return Ok((answer, end)),
                Step::Heavy(loaded) => loaded,
            };
            decided = match evaluate(call, context, loaded.clone()).await {
                Ok(outcome) => Some((loaded, outcome)),
                Err(answer) => return Ok((answer, loaded.next)),
            };
        }
    }

    /// Refuses to forward a change to an Apache Kafka broker, which would close the connection and log an error.
    async fn check_software(&self, place: Place) -> Result<(), ApiError> {
        let is_vltava = match self.checked_leader.get() {
            Some((checked, is_vltava)) if checked == place => is_vltava,
            _ => {
                place
                    .ask(&self.context, &self.pool, async |leader: &Connection| {
                        identity::is_vltava(leader).await
                    })
                    .await?
            }
        };
        self.checked_leader.set(Some((place, is_vltava)));
        if is_vltava {
            return Ok(());
        }
        let why = format!(
            "broker {} leads the schemas topic and runs Apache Kafka, so schemas are read-only",
            place.leader
        );
        Err(ApiError::new(ErrorCode::UnsupportedVersion, why))
    }

    /// Periodically has the writer repair the schemas topic, even if no change is requested.
    async fn repair(&self) {
        let context = &self.context;
        loop {
            sleep(REPAIR_EVERY).await;
            let is_due =
                context.schemas.is_ready() && context.schemas.loaded().state.needs_repairs();
            if let Some(place) = Place::find(context)
                && is_due
                && place.leader == context.node_id
            {
                let repairing = async { self.writer.lock().await.prepare(context, place).await };
                // A repair that fails or times out is retried in the next iteration.
                let _ = timeout(CHANGE_MAX, repairing).await;
            }
        }
    }
}
