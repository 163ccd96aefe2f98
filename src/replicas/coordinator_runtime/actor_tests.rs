//! Tests of a shard with its partition: failures, timers, and the loss of the leadership.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::super::loading::DAMAGE_PAUSE;
use super::*;
use vltava_coordinator::Transaction;
use vltava_log::append::pending;
use vltava_log::producers::Origin;
use vltava_protocol::wire::records::BatchBuilder;

/// A test machine that produces another write after each write.
struct Restless(Arc<AtomicUsize>);

impl Machine for Restless {
    type Request = ();
    type Reply = ();
    type Timer = ();

    fn decide(&mut self, _: Ticket, (): (), _: Millis) -> Decision<Self> {
        Decision::default()
    }

    fn fire(&mut self, (): (), now: Millis) -> Decision<Self> {
        let count = self.0.fetch_add(1, Ordering::Relaxed);
        let record = StoredRecord { key: "key".into(), value: None };
        let again = (count < 10).then_some(now);
        Decision { records: vec![record], timers: vec![((), again)], ..Decision::default() }
    }

    fn apply(&mut self, _: Offset, _: Millis, _: &StoredRecord) {}

    fn loaded(&mut self, _: &Image, _: Millis) -> Decision<Self> {
        Decision::default()
    }

    fn image_changed(&mut self, _: &Arc<Image>, _: Millis) -> Decision<Self> {
        Decision::default()
    }

    fn refused((): &(), _: ErrorCode) {}
}

#[test]
fn a_shard_that_has_failed_does_nothing_more() {
    let fired = Arc::new(AtomicUsize::new(0));
    let machine = Restless(fired.clone());
    actix_rt::System::new().block_on(async {
        let spec = ShardSpec {
            leader_epoch: -1,
            // No actor writes this partition, so it accepts no append.
            replica: crate::partition::testing::replica(),
            machine: Arc::new(|_| Restless(Arc::default())),
            image: Arc::default(),
            clock: Clock::manual(0),
            deletions: Arc::default(),
            metrics: Arc::default(),
        };
        Shard::create(|ctx| {
            let mut shard = Shard::new(spec, DeathWatch::nobody());
            shard.phase = ShardPhase::Ready(machine);
            shard.timers.set((), Some(0));
            shard.on_alarm(ctx);
            shard
        });
    });
    assert_eq!(fired.load(Ordering::Relaxed), 1);
}

/// A machine with a timer every 50 ms. The wall clock is set back while that fires.
struct SetBack(Clock);

impl Machine for SetBack {
    type Request = ();
    type Reply = ();
    type Timer = ();

    fn decide(&mut self, _: Ticket, (): (), _: Millis) -> Decision<Self> {
        Decision::default()
    }

    fn fire(&mut self, (): (), now: Millis) -> Decision<Self> {
        self.0.set_by(-60_000);
        Decision { timers: vec![((), Some(now + 50))], ..Decision::default() }
    }

    fn apply(&mut self, _: Offset, _: Millis, _: &StoredRecord) {}

    fn loaded(&mut self, _: &Image, _: Millis) -> Decision<Self> {
        Decision::default()
    }

    fn image_changed(&mut self, _: &Arc<Image>, _: Millis) -> Decision<Self> {
        Decision::default()
    }

    fn refused((): &(), _: ErrorCode) {}
}

#[test]
fn a_jump_of_the_clock_during_a_decision_moves_no_timer() {
    let clock = Clock::manual(0);
    actix_rt::System::new().block_on(async {
        let spec = ShardSpec {
            leader_epoch: -1,
            replica: crate::partition::testing::replica(),
            machine: Arc::new(|_| SetBack(Clock::System)),
            image: Arc::default(),
            clock: clock.clone(),
            deletions: Arc::default(),
            metrics: Arc::default(),
        };
        Shard::create(|ctx| {
            let mut shard = Shard::new(spec, DeathWatch::nobody());
            shard.phase = ShardPhase::Ready(SetBack(clock));
            shard.timers.set((), Some(0));
            shard.on_alarm(ctx);
            assert_eq!(shard.timers.earliest(), Some(50));
            shard
        });
    });
}

/// A machine that writes in transactions and has a timer that is due at once, which writes too.
struct Hasty;

impl Machine for Hasty {
    type Request = ();
    type Reply = Result<(), ErrorCode>;
    type Timer = ();

    fn decide(&mut self, ticket: Ticket, (): (), now: Millis) -> Decision<Self> {
        let verification_guard = vltava_log::producers::VerificationGuard::Waived;
        Decision {
            records: vec![StoredRecord { key: "key".into(), value: None }],
            replies: vec![(ticket, Ok(()))],
            timers: vec![((), Some(now))],
            transaction: Some(Transaction {
                producer_id: 7,
                producer_epoch: 0,
                verification_guard,
            }),
            redundant_before: None,
        }
    }

    fn fire(&mut self, (): (), _: Millis) -> Decision<Self> {
        let record = StoredRecord { key: "timer".into(), value: None };
        Decision { records: vec![record], ..Decision::default() }
    }

    fn apply(&mut self, _: Offset, _: Millis, _: &StoredRecord) {}

    fn append_refused(reply: &mut Self::Reply, code: ErrorCode) {
        *reply = Err(code);
    }

    fn loaded(&mut self, _: &Image, _: Millis) -> Decision<Self> {
        Decision::default()
    }

    fn image_changed(&mut self, _: &Arc<Image>, _: Millis) -> Decision<Self> {
        Decision::default()
    }

    fn refused((): &(), code: ErrorCode) -> Self::Reply {
        Err(code)
    }
}

#[test]
fn a_timer_writes_nothing_while_an_append_is_waited_for() {
    actix_rt::System::new().block_on(async {
        let (replica, _partition) = crate::partition::testing::running().await;
        let metrics: Arc<ShardMetrics> = Arc::default();
        let spec = ShardSpec {
            replica,
            leader_epoch: 0,
            machine: Arc::new(|_| Hasty),
            image: Arc::default(),
            clock: Clock::System,
            deletions: Arc::default(),
            metrics: metrics.clone(),
        };
        let shard = Shard::new(spec, DeathWatch::nobody()).start();
        let ask = |_| {
            let (reply, answer) = oneshot::channel();
            shard.do_send(Ask { request: (), reply, queued: metrics.queue() });
            answer
        };
        let answers: Vec<_> = (0..500).map(ask).collect();
        for answer in answers {
            assert_eq!(answer.await, Ok(Ok(())));
        }
    });
}

/// Counts its records, and replies to each write with the count. Holds the reply to a member back for ever.
#[derive(Default)]
struct Counter(usize);

enum Request {
    Write,
    /// A write, but the leadership moves away and back before the partition gets the record.
    WriteLate(Arc<Replica>),
    /// A write in the transaction of this producer.
    WriteIn(i64),
    Join,
    /// A request to delete all records but the last, which supersedes them.
    Prune,
}

impl Counter {
    fn write(&self, ticket: Ticket) -> Decision<Self> {
        Decision {
            records: vec![StoredRecord { key: "key".into(), value: None }],
            ..Decision::reply(ticket, Ok(self.0 + 1))
        }
    }
}

impl Machine for Counter {
    type Request = Request;
    type Reply = Result<usize, ErrorCode>;
    type Timer = ();

    fn decide(&mut self, ticket: Ticket, request: Request, _: Millis) -> Decision<Self> {
        match request {
            Request::Join => Decision::default(),
            Request::Prune => Decision {
                redundant_before: Some(self.0 as Offset - 1),
                ..Decision::reply(ticket, Ok(self.0))
            },
            Request::Write => self.write(ticket),
            Request::WriteIn(producer_id) => {
                let verification_guard = vltava_log::producers::VerificationGuard::Waived;
                let transaction =
                    Transaction { producer_id, producer_epoch: 0, verification_guard };
                Decision { transaction: Some(transaction), ..self.write(ticket) }
            }
            Request::WriteLate(replica) => {
                crate::partition::testing::elect(&replica, 2, 1);
                crate::partition::testing::elect(&replica, 1, 2);
                self.write(ticket)
            }
        }
    }

    fn fire(&mut self, (): (), _: Millis) -> Decision<Self> {
        Decision::default()
    }

    fn apply(&mut self, _: Offset, _: Millis, _: &StoredRecord) {
        self.0 += 1;
    }

    fn loaded(&mut self, _: &Image, _: Millis) -> Decision<Self> {
        Decision::default()
    }

    fn image_changed(&mut self, _: &Arc<Image>, _: Millis) -> Decision<Self> {
        Decision::default()
    }

    fn refused(_: &Request, code: ErrorCode) -> Self::Reply {
        Err(code)
    }
}

/// A test shard that runs the `Counter` machine for one leader epoch.
struct Counting(actix::Addr<Shard<Counter>>);

impl Counting {
    fn start(replica: &Arc<Replica>, leader_epoch: LeaderEpoch) -> Self {
        let spec = ShardSpec {
            replica: replica.clone(),
            leader_epoch,
            machine: Arc::new(|_| Counter::default()),
            image: Arc::default(),
            clock: Clock::System,
            deletions: Arc::default(),
            metrics: Arc::default(),
        };
        Self(Shard::new(spec, DeathWatch::nobody()).start())
    }

    /// Sends a request. A dropped sender means NOT_COORDINATOR, as for all callers.
    fn ask(&self, request: Request) -> impl Future<Output = Result<usize, ErrorCode>> + use<> {
        let (reply, answer) = oneshot::channel();
        let metrics: Arc<ShardMetrics> = Arc::default();
        self.0.do_send(Ask { request, reply, queued: metrics.queue() });
        async move { answer.await.unwrap_or(Err(ErrorCode::NotCoordinator)) }
    }
}

#[test]
fn a_shard_ends_with_the_leadership_and_its_successor_continues() {
    actix_rt::System::new().block_on(async {
        let (replica, _partition) = crate::partition::testing::running().await;
        let first = Counting::start(&replica, 0);
        assert_eq!(first.ask(Request::Write).await, Ok(1));
        let member = first.ask(Request::Join);
        crate::partition::testing::elect(&replica, 2, 1);
        assert_eq!(first.ask(Request::Write).await, Err(ErrorCode::NotCoordinator));
        assert_eq!(member.await, Err(ErrorCode::NotCoordinator));
        // Another coordinator may have written since the first one resigned, even though this node leads again.
        crate::partition::testing::elect(&replica, 1, 2);
        assert_eq!(first.ask(Request::Write).await, Err(ErrorCode::NotCoordinator));
        assert!(first.0.connected(), "a supervisor would start it again");
        let second = Counting::start(&replica, 2);
        assert_eq!(second.ask(Request::Write).await, Ok(2));
    });
}

#[test]
fn a_late_append_of_a_former_coordinator_is_refused() {
    actix_rt::System::new().block_on(async {
        let (replica, _partition) = crate::partition::testing::running().await;
        let shard = Counting::start(&replica, 0);
        assert_eq!(shard.ask(Request::Write).await, Ok(1));
        let late = shard.ask(Request::WriteLate(replica.clone())).await;
        assert_eq!(late, Err(ErrorCode::NotCoordinator));
        assert_eq!(replica.view().await.expect("it is open").log_end_offset(), 1);
    });
}

/// The high watermark passes the offset of the write, but another coordinator's record is there.
#[test]
fn a_write_is_not_confirmed_by_the_record_that_has_taken_its_place() {
    actix_rt::System::new().block_on(async {
        let (replica, _partition) = crate::partition::testing::running().await;
        crate::partition::testing::lead_with_follower(&replica, 1);
        let shard = Counting::start(&replica, 1);
        let write = shard.ask(Request::Write);
        while replica.view().await.expect("it is open").log_end_offset() < 1 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        // The follower is elected without the record, and writes another one, which this node copies.
        crate::partition::testing::elect(&replica, 2, 2);
        let copied = replica.with_log(|log| {
            log.truncate_to(0, 0).expect("the log can be cut");
            let mut batch = BatchBuilder::new().partition_leader_epoch(2);
            batch.append(0, Some(b"other"), None);
            log.append_as_follower(&batch.build(), 2, 0).expect("the log takes it");
            log.set_high_watermark(1);
        });
        copied.await.expect("the partition is up");
        crate::partition::testing::lead_with_follower(&replica, 3);
        crate::partition::testing::follower_has(&replica, 1);
        assert_eq!(write.await, Err(ErrorCode::NotCoordinator));
    });
}

#[test]
fn a_shard_that_waits_for_replicas_reports_load_in_progress() {
    actix_rt::System::new().block_on(async {
        let (replica, _partition) = crate::partition::testing::running().await;
        assert_eq!(Counting::start(&replica, 0).ask(Request::Write).await, Ok(1));
        // The followers of a new leader have not fetched its last record yet.
        replica.with_log(|log| log.set_high_watermark(0)).await.expect("the partition is up");
        let shard = Counting::start(&replica, 0);
        assert_eq!(shard.ask(Request::Write).await, Err(ErrorCode::CoordinatorLoadInProgress));
        replica.with_log(|log| log.set_high_watermark(1)).await.expect("the partition is up");
        let mut answer = shard.ask(Request::Write).await;
        while answer == Err(ErrorCode::CoordinatorLoadInProgress) {
            tokio::time::sleep(Duration::from_millis(1)).await;
            answer = shard.ask(Request::Write).await;
        }
        assert_eq!(answer, Ok(2));
    });
}

#[test]
fn the_error_of_an_unreadable_log_is_not_passed_to_clients() {
    actix_rt::System::new().block_on(async {
        let (replica, _partition) = crate::partition::testing::running().await;
        let written = replica.with_log(|log| {
            let mut batch = BatchBuilder::new().control(true);
            batch.append(0, Some(b"bad"), None);
            let mut appends = pending([batch.build()], Origin::Coordinator);
            log.append_as_leader(&mut appends, 0, 0).expect("the log takes it");
            log.set_high_watermark(1);
        });
        written.await.expect("the partition is up");
        let began = tokio::time::Instant::now();
        let answer = Counting::start(&replica, 0).ask(Request::Write).await;
        assert_eq!(answer, Err(ErrorCode::NotCoordinator));
        assert!(began.elapsed() >= DAMAGE_PAUSE, "the log would be read all the time");
    });
}

/// A transactional write must be accepted before the next request, but not committed.
#[test]
fn requests_do_not_wait_for_the_followers_of_earlier_ones() {
    actix_rt::System::new().block_on(async {
        let (replica, _partition) = crate::partition::testing::running().await;
        crate::partition::testing::lead_with_follower(&replica, 1);
        let shard = Counting::start(&replica, 1);
        let first = shard.ask(Request::WriteIn(7));
        let second = shard.ask(Request::WriteIn(8));
        let third = shard.ask(Request::Write);
        while replica.view().await.expect("it is open").log_end_offset() < 3 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let mut third = std::pin::pin!(third);
        let early = tokio::time::timeout(Duration::from_millis(50), &mut third).await;
        assert!(early.is_err(), "a reply before the follower has the record");
        crate::partition::testing::follower_has(&replica, 3);
        assert_eq!((first.await, second.await, third.await), (Ok(1), Ok(2), Ok(3)));
    });
}

/// The next leader may not have the record that supersedes the redundant ones.
#[test]
fn redundant_records_stay_until_their_successor_is_committed() {
    actix_rt::System::new().block_on(async {
        let (replica, _partition) = crate::partition::testing::running().await;
        crate::partition::testing::lead_with_follower(&replica, 1);
        let shard = Counting::start(&replica, 1);
        let until = async |condition: &dyn Fn(Offset, Offset) -> bool| loop {
            let view = replica.view().await.expect("it is open");
            if condition(view.log_start_offset(), view.log_end_offset()) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        };
        let first = shard.ask(Request::Write);
        until(&|_, end| end == 1).await;
        crate::partition::testing::follower_has(&replica, 1);
        assert_eq!(first.await, Ok(1));
        let second = shard.ask(Request::Write);
        let pruned = shard.ask(Request::Prune);
        until(&|_, end| end == 2).await;
        let early = tokio::time::timeout(Duration::from_millis(50), until(&|start, _| start > 0));
        assert!(early.await.is_err(), "the only committed record is deleted");
        crate::partition::testing::follower_has(&replica, 2);
        assert_eq!((second.await, pruned.await), (Ok(2), Ok(2)));
        until(&|start, _| start == 1).await;
    });
}

#[test]
fn a_partition_that_ends_in_a_gap_is_loaded_and_committed() {
    actix_rt::System::new().block_on(async {
        let (replica, _partition) = crate::partition::testing::running().await;
        assert_eq!(Counting::start(&replica, 0).ask(Request::Write).await, Ok(1));
        let skipped = replica.with_log(|log| log.skip_to(50, 0)).await;
        skipped.expect("the partition is up").expect("the log takes it");
        crate::partition::testing::lead_with_follower(&replica, 1);
        let view = replica.view().await.expect("it is open");
        // The follower has all records, and no batch tells it of the skipped offsets.
        vltava_testing::until(|| {
            crate::partition::testing::follower_has(&replica, 1);
            view.high_watermark() == 50
        })
        .await;
        let shard = Counting::start(&replica, 1);
        let write = shard.ask(Request::Write);
        vltava_testing::until(|| view.log_end_offset() == 51).await;
        crate::partition::testing::follower_has(&replica, 51);
        assert_eq!(write.await, Ok(2));
    });
}
