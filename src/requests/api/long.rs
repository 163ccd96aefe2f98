//! Runs the requests whose work grows with the cluster or with the request, on threads that carry no records.
//!
//! The client that has had the least time of these threads is next, however many connections each has.
//!
//! The responses share a limit of memory (`response_memory`), but their size is known only afterwards. So a request
//! that only reads always runs. If its response is large and finds no room, that is dropped, and the request runs once
//! more when there is room. A change cannot be repeated, so it waits for room first.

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
use super::handlers::metadata_of_all::is_asked;
use super::injected;
use super::response_memory::{Charge, Need, ResponseMemory};
use super::table::Row;
use vltava_protocol::wire::api_key::ApiKey;
use vltava_protocol::wire::codec::Reader;
use vltava_runtime::task;

/// A request of this size names hundreds of topics, groups or ACLs.
const LARGE_REQUEST_BYTES: usize = 16 << 10;
/// Commits and heartbeats should not wait behind descriptions of the cluster, so only those of this size do.
const HUGE_REQUEST_BYTES: usize = 64 << 10;

/// What a long request does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    /// Running it twice does no harm.
    Reading,
    Change,
}

/// The work for a request with this `body`, if it may take more than a time slice.
pub(super) fn work(api: ApiKey, version: i16, body: &Reader) -> Option<Work> {
    use ApiKey::*;
    let is_large = body.remaining() > LARGE_REQUEST_BYTES;
    match api {
        // These carry records or wait for others, and run in slices.
        Produce | Fetch | JoinGroup | SyncGroup | ShareFetch | Envelope => None,
        // Replication must not wait behind clients.
        OffsetForLeaderEpoch => None,
        Metadata => (is_large || is_asked(version, body)).then_some(Work::Reading),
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
        _ if api.is_forwardable() => is_large.then_some(Work::Change),
        _ if api.is_cluster_action() => None,
        _ => (body.remaining() > HUGE_REQUEST_BYTES).then_some(Work::Change),
    }
}

/// A request in the queue.
struct Job {
    /// The room that it waits for.
    need: Option<Need>,
    /// Begins the work on the thread that calls it, with that room.
    begin: Box<dyn FnOnce(Option<Charge>) + Send>,
}

/// A long request.
struct Asked {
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
    /// The time that the latest client to get a turn had had. A client that was away is credited with no less.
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
        let all =
            waiting.iter().flat_map(|(client, jobs)| jobs.iter().map(move |job| (client, job)));
        all.filter(|(client, job)| !self.may_run(client, job)).count()
    }

    fn may_run(&self, client: &Usage, job: &Job) -> bool {
        job.need.is_none_or(|need| self.memory.has_room(client, need))
    }

    fn push(&self, client: &Arc<Usage>, job: Job) {
        let mut waiting = self.waiting.lock();
        match waiting.iter_mut().find(|(known, _)| Arc::ptr_eq(known, client)) {
            Some((_, jobs)) => jobs.push_back(job),
            None => {
                client.long_ns.fetch_max(self.level_ns.load(Relaxed), Relaxed);
                waiting.push_back((client.clone(), [job].into()));
            }
        }
        self.memory.changed.notify_waiters();
    }

    /// The next job, with the room that it has waited for.
    fn next(&self) -> Option<(Job, Option<Charge>)> {
        let mut waiting = self.waiting.lock();
        let able = waiting.iter().enumerate().filter_map(|(at, (client, jobs))| {
            let first = jobs.iter().position(|job| self.may_run(client, job))?;
            Some((client.long_ns.load(Relaxed), at, first))
        });
        let (had_ns, at, first) = able.min()?;
        self.level_ns.fetch_max(had_ns, Relaxed);
        let (client, mut jobs) = waiting.remove(at)?;
        let job = jobs.remove(first)?;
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
        let need = (work == Work::Change).then_some(Need { bytes: 0, is_urgent: true });
        self.queue(Asked { client, row, call, body, reply }, need);
        Box::pin(async move { answer.await.unwrap_or(Answer::Close) })
    }

    fn queue(self: &Arc<Self>, asked: Asked, need: Option<Need>) {
        let this = self.clone();
        let client = asked.client.clone();
        let begin = Box::new(move |room| drop(task::spawn(this.answer(asked, room))));
        self.push(&client, Job { need, begin });
    }

    async fn answer(self: Arc<Self>, mut asked: Asked, room: Option<Charge>) {
        // The copy has no meter, so a second run does not count for the client's quota.
        let copy = asked.call.copy();
        let call = std::mem::replace(&mut asked.call, copy);
        let mut answer = tokio::select! {
            biased;
            () = asked.reply.closed() => return,
            answer = run(&asked.client, asked.row, call, asked.body.clone()) => answer,
        };
        let connection = &asked.call.session.long_response;
        if let Answer::Frame(outgoing) = &mut answer
            && let Err(need) = self.memory.admit(&asked.client, connection, room, outgoing)
        {
            return self.queue(asked, Some(need));
        }
        drop(asked.reply.send(answer));
    }
}

/// Decodes and answers a request. The time of the thread counts for the client and its quota.
async fn run(usage: &Usage, row: &'static Row, call: Call, body: Reader) -> Answer {
    let meter = call.meter.clone();
    let is_undecided = call.is_undecided.clone();
    let mut answer: Pending = Box::pin(async move {
        let peer = call.session.peer;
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
        meter.iter().for_each(|meter| meter.enter());
        let polled = answer.as_mut().poll(cx);
        meter.iter().for_each(|meter| meter.leave());
        let took = began.elapsed();
        usage.worked(took);
        usage.long_ns.fetch_add(took.as_nanos().try_into().unwrap_or(0), Relaxed);
        if polled.is_pending() && is_undecided.as_ref().is_some_and(|it| it.load(Relaxed)) {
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
            let need = (name != "small").then_some(Need { bytes: 1 << 20, is_urgent: false });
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
