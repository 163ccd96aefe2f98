//! Runs the requests whose work grows with the cluster or with the request, on threads that carry no records.
//!
//! The client that has used the least time on these threads goes next, however many connections it
//! has.
//!
//! The responses share a limit of memory (`response_memory`), but their size is known only
//! afterwards. So a request that only reads always runs. If its response is large and finds no
//! room, the response is dropped, and the request runs again when there is room. A change cannot be
//! repeated, so it waits for room first.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::task::Poll;

use actix_rt::ArbiterHandle;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::answer::{Answer, Pending};
use super::clients::Usage;
use super::context::Call;
use super::handlers::metadata_of_all::asks_for_all_topics;
use super::injected;
use super::response_memory::{Charge, Need, ResponseMemory};
use super::table::Row;
use vltava_protocol::wire::api_key::ApiKey;
use vltava_protocol::wire::codec::Reader;
use vltava_runtime::task;

/// A request of this size names hundreds of topics, groups or ACLs.
const LARGE_REQUEST_BYTES: usize = 16 << 10;
/// The size from which commits and heartbeats count as long. It is higher, so that they rarely wait
/// behind descriptions of the cluster.
const HUGE_REQUEST_BYTES: usize = 64 << 10;

/// What a long request does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    /// Running it twice does no harm.
    Reading,
    /// It may run only once.
    Change,
}

/// Classifies a request with this `body`. Returns `None` if it stays on its connection's thread.
/// If it may occupy a thread for long, returns whether it only reads, and so may run twice, or may
/// change something.
pub(super) fn classify(api: ApiKey, version: i16, body: &Reader) -> Option<Work> {
    use ApiKey::*;
    let is_large = body.remaining() > LARGE_REQUEST_BYTES;
    match api {
        // These carry records or wait for others, and run in slices.
        Produce | Fetch | JoinGroup | SyncGroup | ShareFetch | Envelope => None,
        // Replication must not wait behind clients.
        OffsetForLeaderEpoch => None,
        Metadata => (is_large || asks_for_all_topics(version, body)).then_some(Work::Reading),
        DescribeAcls
        | DescribeClientQuotas
        | DescribeConfigs
        | DescribeDelegationToken
        | DescribeGroups
        | DescribeLogDirs
        | DescribeShareGroupOffsets
        | DescribeTopicPartitions
        | DescribeUserScramCredentials
        | ConsumerGroupDescribe
        | ShareGroupDescribe
        | StreamsGroupDescribe
        | ListConfigResources
        | ListGroups
        | ListPartitionReassignments
        | ListTransactions => Some(Work::Reading),
        DescribeProducers | DescribeTransactions | FindCoordinator | ListOffsets | OffsetFetch => {
            is_large.then_some(Work::Reading)
        }
        ElectLeaders => Some(Work::Change),
        // Other requests for the controller move if they are large. Those between nodes never do.
        // All the rest move only if they are huge, and count as changes.
        _ if api.is_forwardable() => is_large.then_some(Work::Change),
        _ if api.is_cluster_action() => None,
        _ => (body.remaining() > HUGE_REQUEST_BYTES).then_some(Work::Change),
    }
}

/// A request in the queue.
struct Job {
    /// The response memory that must be free before the job starts, if any.
    need: Option<Need>,
    /// Starts the work on the calling thread. It gets the memory that was reserved for `need`.
    begin: Box<dyn FnOnce(Option<Charge>) + Send>,
}

/// A long request, with the channel for its answer.
struct LongRequest {
    client: Arc<Usage>,
    row: &'static Row,
    call: Call,
    body: Reader,
    reply: oneshot::Sender<Answer>,
}

/// The long requests of a node. A connection has one at most, which bounds the queue.
#[derive(Default)]
pub struct LongRequests {
    is_on: AtomicBool,
    /// The clients that wait, in the order of their turns, each with its requests.
    waiting: Mutex<VecDeque<(Arc<Usage>, VecDeque<Job>)>>,
    /// The highest `long_ns` with which a client has got a turn. A client that joins the queue
    /// starts with at least this value, so that a long absence does not give it many turns in a
    /// row.
    level_ns: AtomicU64,
    memory: Arc<ResponseMemory>,
}

impl LongRequests {
    /// Lets `thread` take requests. Without any such thread, as in a simulation, they run where they arrive.
    pub fn serve_on(self: &Arc<Self>, thread: &ArbiterHandle, unsent_max: usize) {
        self.memory.max.store(unsent_max, Relaxed);
        self.is_on.store(true, Relaxed);
        let this = self.clone();
        thread.spawn(async move {
            loop {
                let changed = this.memory.changed.notified();
                match this.next() {
                    Some((job, room)) => {
                        (job.begin)(room);
                        // The request's task runs until it has to wait.
                        tokio::task::yield_now().await;
                    }
                    None => changed.await,
                }
            }
        });
    }

    pub(super) fn is_on(&self) -> bool {
        self.is_on.load(Relaxed)
    }

    /// The memory of the responses that are not sent yet.
    pub fn unsent_bytes(&self) -> usize {
        self.memory.held.load(Relaxed)
    }

    /// The limit for [`Self::unsent_bytes`].
    pub fn unsent_bytes_max(&self) -> usize {
        self.memory.max.load(Relaxed)
    }

    /// The number of requests that wait for room for their responses.
    pub fn without_room(&self) -> usize {
        let waiting = self.waiting.lock();
        waiting
            .iter()
            .map(|(client, jobs)| jobs.iter().filter(|job| !self.may_run(client, job)).count())
            .sum()
    }

    fn may_run(&self, client: &Usage, job: &Job) -> bool {
        job.need.is_none_or(|need| self.memory.has_room(client, need))
    }

    fn push(&self, client: &Arc<Usage>, job: Job) {
        let mut waiting = self.waiting.lock();
        match waiting.iter_mut().find(|(queued, _)| Arc::ptr_eq(queued, client)) {
            Some((_, jobs)) => jobs.push_back(job),
            None => {
                client.long_ns.fetch_max(self.level_ns.load(Relaxed), Relaxed);
                waiting.push_back((client.clone(), [job].into()));
            }
        }
        self.memory.changed.notify_waiters();
    }

    /// Takes the next job from the queue, and reserves the memory that it has waited for.
    fn next(&self) -> Option<(Job, Option<Charge>)> {
        let mut waiting = self.waiting.lock();
        let runnable = waiting.iter().enumerate().filter_map(|(client_index, (client, jobs))| {
            let job_index = jobs.iter().position(|job| self.may_run(client, job))?;
            Some((client.long_ns.load(Relaxed), client_index, job_index))
        });
        let (used_ns, client_index, job_index) = runnable.min()?;
        self.level_ns.fetch_max(used_ns, Relaxed);

        let (client, mut jobs) = waiting.remove(client_index)?;
        let job = jobs.remove(job_index)?;
        // Reserved at once: while this handler waits for something, the next job must not be given the same room.
        let room = job.need.map(|need| self.memory.charge(Some(&client), need.bytes));
        if !jobs.is_empty() {
            waiting.push_back((client, jobs));
        }
        Some((job, room))
    }

    /// Queues a request of `client`.
    pub(super) fn start(
        self: &Arc<Self>,
        client: Arc<Usage>,
        work: Work,
        row: &'static Row,
        call: Call,
        body: Reader,
    ) -> Pending {
        let (reply, answer) = oneshot::channel();
        let need = (work == Work::Change).then_some(Need { bytes: 0, may_exceed_limit: true });
        self.queue(LongRequest { client, row, call, body, reply }, need);
        Box::pin(async move { answer.await.unwrap_or(Answer::Close) })
    }

    fn queue(self: &Arc<Self>, request: LongRequest, need: Option<Need>) {
        let this = self.clone();
        let client = request.client.clone();
        let begin = Box::new(move |room| drop(task::spawn(this.answer(request, room))));
        self.push(&client, Job { need, begin });
    }

    /// Runs `request` and sends its answer, or queues it again if the response finds no memory.
    /// `room` is the memory that was reserved for it.
    async fn answer(self: Arc<Self>, mut request: LongRequest, room: Option<Charge>) {
        // The copy has no meter, so a second run does not count for the client's quota.
        let copy = request.call.copy();
        let call = std::mem::replace(&mut request.call, copy);
        let mut answer = tokio::select! {
            biased;
            () = request.reply.closed() => return,
            answer = run(&request.client, request.row, call, request.body.clone()) => answer,
        };

        let connection = &request.call.session.long_response;
        if let Answer::Frame(outgoing) = &mut answer
            && let Err(need) = self.memory.admit(&request.client, connection, room, outgoing)
        {
            return self.queue(request, Some(need));
        }
        drop(request.reply.send(answer));
    }
}

/// Decodes and answers a request on a thread for long requests. The time spent in polling it is
/// added to the client's `usage`, which decides who goes next, and to its quota on request time
/// (`meter`).
async fn run(usage: &Usage, row: &'static Row, call: Call, body: Reader) -> Answer {
    let meter = call.meter.clone();
    let is_undecided = call.is_undecided.clone();
    let mut answer: Pending = Box::pin(async move {
        let peer = call.session.peer;
        // This calls the API's handler, unless a test has injected a fault.
        match injected::serve(row, call, body) {
            Ok(answer) => answer.await,
            Err(why) => {
                tracing::info!(%peer, %why, "connection closed on a bad request");
                Answer::Close
            }
        }
    });

    poll_fn(|cx| {
        let began = Instant::now();
        if let Some(meter) = &meter {
            meter.enter();
        }
        let polled = answer.as_mut().poll(cx);
        if let Some(meter) = &meter {
            meter.leave();
        }

        let took = began.elapsed();
        usage.add_busy_time(took);
        usage.long_ns.fetch_add(took.as_nanos().try_into().unwrap_or(0), Relaxed);

        // A permission check that has got no answer from the policy server never returns. It sets
        // this flag instead, so that the connection is closed.
        if polled.is_pending() && is_undecided.as_ref().is_some_and(|flag| flag.load(Relaxed)) {
            Poll::Ready(Answer::Close)
        } else {
            polled
        }
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_take_turns_and_a_slow_reader_holds_up_only_itself() {
        let all = Arc::new(LongRequests::default());
        all.memory.max.store(2 << 20, Relaxed);
        let loud = Arc::default();
        let quiet = Arc::default();
        let order = Arc::new(Mutex::new(Vec::new()));
        let ask = |client, name: &'static str| {
            let order = order.clone();
            let need =
                (name != "small").then_some(Need { bytes: 1 << 20, may_exceed_limit: false });
            all.push(client, Job { need, begin: Box::new(move |_| order.lock().push(name)) });
        };
        let serve = || {
            std::iter::from_fn(|| all.next()).for_each(|(job, room)| (job.begin)(room));
            std::mem::take(&mut *order.lock())
        };
        (0..3).for_each(|_| ask(&loud, "loud"));
        ask(&quiet, "quiet");
        assert_eq!(serve(), ["loud", "quiet", "loud", "loud"]);

        let unread = all.memory.charge(Some(&loud), 1 << 20);
        ask(&loud, "loud");
        ask(&quiet, "quiet");
        assert_eq!(serve(), ["quiet"]);
        ask(&loud, "small");
        assert_eq!((serve(), all.without_room()), (vec!["small"], 1));
        drop(unread);
        assert_eq!(serve(), ["loud"]);

        loud.long_ns.store(1_000, Relaxed);
        ask(&loud, "loud");
        (0..2).for_each(|_| ask(&quiet, "quiet"));
        assert_eq!(serve(), ["quiet", "quiet", "loud"]);
    }
}
