//! Runs the requests whose work grows with the cluster or with the request, on threads that carry no records.
//!
//! The client that has had the least time of these threads is next, however many connections each has. The responses
//! that wait to be sent share a limit. Above half of it, only clients without such a response get a turn, so that one
//! that reads slowly holds up only itself.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::task::Poll;

use actix_rt::ArbiterHandle;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::answer::{Answer, Outgoing, Part, Pending};
use super::clients::Usage;
use super::context::Call;
use super::injected;
use super::table::Row;
use vltava_protocol::wire::api_key::ApiKey;
use vltava_protocol::wire::codec::Reader;
use vltava_runtime::blocking::DropAside;
use vltava_runtime::task;

/// A request of this size names hundreds of topics, groups or ACLs.
const LARGE_REQUEST_BYTES: usize = 16 << 10;
/// Commits and heartbeats should not wait behind descriptions of the cluster, so only those of this size do.
const HUGE_REQUEST_BYTES: usize = 64 << 10;
/// Smaller responses do not count towards the limit: each connection has one at most.
const FREE_BYTES: usize = 64 << 10;

/// Whether the work for a request with this `body` may take more than a time slice.
pub(super) fn is_long(api: ApiKey, version: i16, body: &Reader) -> bool {
    use ApiKey::*;
    let is_large = body.remaining() > LARGE_REQUEST_BYTES;
    match api {
        // These carry records or wait for others, and run in slices.
        Produce | Fetch | JoinGroup | SyncGroup | ShareFetch | Envelope => false,
        // Replication must not wait behind clients.
        OffsetForLeaderEpoch => false,
        Metadata => is_large || super::handlers::metadata_of_all::is_asked(version, body),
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
        | ElectLeaders
        | ListConfigResources
        | ListGroups
        | ListPartitionReassignments
        | ListTransactions => true,
        DescribeProducers | DescribeTransactions | FindCoordinator | ListOffsets | OffsetFetch => {
            is_large
        }
        _ if api.is_forwardable() => is_large,
        _ => body.remaining() > HUGE_REQUEST_BYTES && !api.is_cluster_action(),
    }
}

/// Begins the work for a request, on the thread that calls it.
type Job = Box<dyn FnOnce() + Send>;

/// The long requests of a node. A connection has one at most, which bounds the queue.
#[derive(Default)]
pub struct LongRequests {
    is_on: AtomicBool,
    /// The clients that wait, in the order of their turns, each with its requests.
    waiting: Mutex<VecDeque<(Arc<Usage>, VecDeque<Job>)>>,
    changed: Notify,
    /// The time that the latest client to get a turn had had. A client that was away is credited with no less.
    level_ns: AtomicU64,
    unsent: AtomicUsize,
    unsent_max: AtomicUsize,
}

impl LongRequests {
    /// Lets `thread` take requests. Without any such thread, as in a simulation, they run where they arrive.
    pub fn serve_on(self: &Arc<Self>, thread: &ArbiterHandle, unsent_max: usize) {
        self.unsent_max.store(unsent_max, Relaxed);
        self.is_on.store(true, Relaxed);
        let this = self.clone();
        thread.spawn(async move {
            loop {
                let changed = this.changed.notified();
                match this.next() {
                    Some(job) => {
                        job();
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

    fn push(&self, client: &Arc<Usage>, job: Job) {
        let mut waiting = self.waiting.lock();
        match waiting.iter_mut().find(|(known, _)| Arc::ptr_eq(known, client)) {
            Some((_, jobs)) => jobs.push_back(job),
            None => {
                client.long_ns.fetch_max(self.level_ns.load(Relaxed), Relaxed);
                waiting.push_back((client.clone(), [job].into()));
            }
        }
        self.changed.notify_waiters();
    }

    fn next(&self) -> Option<Job> {
        let (unsent, max) = (self.unsent.load(Relaxed), self.unsent_max.load(Relaxed));
        let may =
            |client: &Usage| unsent < max / 2 || unsent < max && client.unsent.load(Relaxed) == 0;
        let mut waiting = self.waiting.lock();
        let able = waiting.iter().enumerate().filter(|(_, (client, _))| may(client));
        let (had_ns, at) =
            able.map(|(at, (client, _))| (client.long_ns.load(Relaxed), at)).min()?;
        self.level_ns.fetch_max(had_ns, Relaxed);
        let (client, mut jobs) = waiting.remove(at)?;
        let job = jobs.pop_front();
        if !jobs.is_empty() {
            waiting.push_back((client, jobs));
        }
        job
    }

    /// Queues a request of `client`.
    pub(super) fn start(
        self: &Arc<Self>,
        client: Arc<Usage>,
        row: &'static Row,
        call: Call,
        body: Reader,
    ) -> Pending {
        let (mut reply, answer) = oneshot::channel();
        let (this, usage) = (self.clone(), client.clone());
        let work = move || async move {
            let mut answer = tokio::select! {
                biased;
                () = reply.closed() => return,
                answer = run(&usage, row, call, body) => answer,
            };
            if let Answer::Frame(outgoing) = &mut answer {
                Unsent::charge(this, usage, outgoing);
            }
            drop(reply.send(answer));
        };
        self.push(&client, Box::new(move || drop(task::spawn(work()))));
        Box::pin(async move { answer.await.unwrap_or(Answer::Close) })
    }
}

/// Decodes and answers a request. The time of the thread counts for the client and its quota.
async fn run(usage: &Usage, row: &'static Row, call: Call, body: Reader) -> Answer {
    let (meter, is_undecided) = (call.meter.clone(), call.is_undecided.clone());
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
        match polled.is_pending() && is_undecided.as_ref().is_some_and(|it| it.load(Relaxed)) {
            true => Poll::Ready(Answer::Close),
            false => polled,
        }
    })
    .await
}

/// The last piece of a response. The whole response counts as unsent until it is dropped.
struct Unsent {
    /// Freeing a hundred megabytes takes ten milliseconds.
    piece: DropAside<Bytes>,
    bytes: usize,
    all: Arc<LongRequests>,
    client: Arc<Usage>,
}

impl Unsent {
    fn charge(all: Arc<LongRequests>, client: Arc<Usage>, outgoing: &mut Outgoing) {
        let bytes = outgoing.head.len() + outgoing.tail.iter().map(Part::len).sum::<usize>();
        if bytes <= FREE_BYTES {
            return;
        }
        let piece = match outgoing.tail.pop() {
            None => std::mem::take(&mut outgoing.head).freeze(),
            Some(Part::Bytes(piece)) => piece.freeze(),
            Some(Part::Shared(piece)) => piece,
            Some(file) => return outgoing.tail.push(file),
        };
        all.unsent.fetch_add(bytes, Relaxed);
        client.unsent.fetch_add(bytes, Relaxed);
        let piece = DropAside::new(piece);
        outgoing.tail.push(Part::Shared(Bytes::from_owner(Self { piece, bytes, all, client })));
    }
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.piece
    }
}

impl Drop for Unsent {
    fn drop(&mut self) {
        self.client.unsent.fetch_sub(self.bytes, Relaxed);
        self.all.unsent.fetch_sub(self.bytes, Relaxed);
        self.all.changed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;

    #[tokio::test]
    async fn a_serving_thread_does_not_free_a_large_response() {
        /// Tells whether a serving thread has dropped it.
        struct Body(std::sync::mpsc::SyncSender<bool>);
        impl AsRef<[u8]> for Body {
            fn as_ref(&self) -> &[u8] {
                &[0; FREE_BYTES + 1]
            }
        }
        impl Drop for Body {
            fn drop(&mut self) {
                self.0.send(vltava_runtime::blocking::is_serving()).unwrap();
            }
        }
        let (tell, told) = std::sync::mpsc::sync_channel(1);
        let mut response = Outgoing::from(BytesMut::new());
        response.tail.push(Part::Shared(Bytes::from_owner(Body(tell))));
        Unsent::charge(Arc::default(), Arc::default(), &mut response);
        vltava_runtime::blocking::set_serving(true);
        drop(response);
        assert_eq!(told.recv(), Ok(false));
    }

    #[test]
    fn clients_take_turns_and_a_slow_reader_holds_up_only_itself() {
        let all = Arc::new(LongRequests { unsent_max: (2 << 20).into(), ..Default::default() });
        let (loud, quiet, order) =
            (Arc::default(), Arc::default(), Arc::new(Mutex::new(Vec::new())));
        let ask = |client, name: &'static str| {
            let order = order.clone();
            all.push(client, Box::new(move || order.lock().push(name)));
        };
        let serve = || {
            std::iter::from_fn(|| all.next()).for_each(|job| job());
            std::mem::take(&mut *order.lock())
        };
        (0..3).for_each(|_| ask(&loud, "loud"));
        ask(&quiet, "quiet");
        assert_eq!(serve(), ["loud", "quiet", "loud", "loud"]);

        let mut unread = Outgoing::from(BytesMut::zeroed(1 << 20));
        Unsent::charge(all.clone(), loud.clone(), &mut unread);
        ask(&loud, "loud");
        ask(&quiet, "quiet");
        assert_eq!(serve(), ["quiet"]);
        drop(unread);
        assert_eq!(serve(), ["loud"]);

        loud.long_ns.store(1_000, Relaxed);
        ask(&loud, "loud");
        (0..2).for_each(|_| ask(&quiet, "quiet"));
        assert_eq!(serve(), ["quiet", "quiet", "loud"]);
    }
}
