//! Random histories of one partition on three brokers: appends, elections of any replica, deletions, lost responses.
//! The logs are real, on memory. When the faults stop, all logs must be equal.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::follower_log::{carry_out, position};
use super::machine::{Assignment, Machine};
use super::position::{Failure, Followed, LeaderRange};
use super::session::Asked;
use vltava_log::append::pending;
use vltava_log::files::Files as _;
use vltava_log::files::memory::MemoryFiles;
use vltava_log::producers::Origin;
use vltava_log::settings::LogSettings;
use vltava_log::view::PartitionView;
use vltava_log::{Log, OpenOptions};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::random::Random;
use vltava_protocol::types::{
    LeaderEpoch, Millis, NONE, Offset, TopicIdPartition, TopicPartition, Uuid,
};
use vltava_protocol::wire::messages::fetch::{
    EpochEndOffset, FetchResponse, FetchableTopicResponse, PartitionData,
};
use vltava_protocol::wire::records::{BatchBuilder, split};

const ID: TopicIdPartition = TopicIdPartition { topic_id: Uuid::ONE, partition: 0 };

/// One broker with its replica, and the answer that is on its way to it.
struct Broker {
    files: MemoryFiles,
    log: Log,
    machine: Machine,
    answer: Option<FetchResponse>,
}

fn open(files: &MemoryFiles) -> Log {
    let settings = LogSettings { segment_bytes: 1_000, ..LogSettings::default() };
    let name = TopicPartition::new("t", 0);
    let options = OpenOptions::default();
    let files = Arc::new(files.clone());
    Log::open(files, Path::new("/t-0"), name, Arc::new(settings), &options).unwrap()
}

impl Broker {
    fn new() -> Self {
        let files = MemoryFiles::new();
        Self { log: open(&files), files, machine: Machine::new(1_000), answer: None }
    }
}

/// The leader's answer for one partition, as `api::handlers::fetch_read` gives it.
fn answer(view: &PartitionView, asked: &Asked) -> Result<PartitionData, ErrorCode> {
    match view.leader_epoch() {
        epoch if asked.leader_epoch < epoch => return Err(ErrorCode::FencedLeaderEpoch),
        epoch if asked.leader_epoch > epoch => return Err(ErrorCode::UnknownLeaderEpoch),
        _ => {}
    }
    let mut data = PartitionData {
        high_watermark: view.high_watermark(),
        log_start_offset: view.log_start_offset(),
        ..Default::default()
    };
    if asked.last_fetched_epoch >= 0 {
        let found = view.end_offset_for_epoch(asked.last_fetched_epoch);
        let (epoch, end_offset) = found.ok_or(ErrorCode::OffsetOutOfRange)?;
        if epoch < asked.last_fetched_epoch || end_offset < asked.fetch_offset {
            data.diverging_epoch = EpochEndOffset { epoch, end_offset, ..Default::default() };
            return Ok(data);
        }
    }
    let read = view.read(asked.fetch_offset, 700, true, view.log_end_offset());
    data.records = Some(read.map_err(|error| error.code())?.to_vec().unwrap().into());
    Ok(data)
}

struct Cluster {
    brokers: Vec<Broker>,
    leader: usize,
    epoch: LeaderEpoch,
    now: Millis,
    written: usize,
}

impl Cluster {
    fn new() -> Self {
        let brokers = (0..3).map(|_| Broker::new()).collect();
        let mut cluster = Self { brokers, leader: 0, epoch: 0, now: 0, written: 0 };
        cluster.elect(0);
        cluster
    }

    /// Any replica may lead, whatever it lacks.
    fn elect(&mut self, leader: usize) {
        self.leader = leader;
        self.epoch += 1;
        for (at, broker) in self.brokers.iter_mut().enumerate() {
            let leads = at == leader;
            broker.log.view().set_leader(leads, self.epoch);
            let followed = Followed { topic: "t".into(), leader_epoch: self.epoch };
            let assignment = (!leads).then_some((ID, followed));
            broker.machine.assign(&Assignment::from_iter(assignment), self.now);
        }
    }

    fn append(&mut self) {
        self.written += 1;
        let mut batch = BatchBuilder::new();
        batch.append(self.now, None, Some(format!("{:>60}", self.written).as_bytes()));
        let mut appends = pending([batch.build()], Origin::Client);
        let log = &mut self.brokers[self.leader].log;
        log.append_as_leader(&mut appends, self.epoch, self.now).unwrap();
        log.set_high_watermark(log.log_end_offset());
    }

    fn delete(&mut self, random: &mut Random) {
        let log = &mut self.brokers[self.leader].log;
        let start = log.log_start_offset();
        let end = log.view().high_watermark();
        if end > start {
            log.delete_records(start + random.below((end - start) as usize) as Offset).unwrap();
            log.retention(self.now).unwrap();
        }
    }

    /// The jobs of a follower, then its next request or the answer to the last one.
    fn follow(&mut self, at: usize, loses: bool) {
        let view = self.brokers[self.leader].log.view().clone();
        let now = self.now;
        let epoch = self.epoch;
        let Broker { log, machine, answer: coming, .. } = &mut self.brokers[at];
        machine.wake(now);
        for job in machine.take_jobs() {
            let result = if job.leader_epoch == epoch && !log.view().is_leader() {
                carry_out(log, job.task, epoch, Default::default(), now)
                    .map_err(|error| Failure::Refused(error.code()))
            } else {
                Err(Failure::Outdated(epoch))
            };
            machine.done(job.id, job.leader_epoch, result, 0, now);
        }
        for (id, followed) in machine.take_out_of_range() {
            let range = LeaderRange {
                start: view.log_start_offset(),
                end: view.log_end_offset(),
                removals: None,
            };
            machine.ranged(id, followed.leader_epoch, Ok(range), now);
        }
        match coming.take() {
            Some(_) if loses => machine.unanswered(),
            Some(response) => drop(machine.answered(response, now)),
            None if machine.may_fetch(now) => {
                let asked = machine.request().asked.into_iter().map(|(id, asked)| {
                    let data = answer(&view, &asked).unwrap_or_else(|code| PartitionData {
                        error_code: code.code(),
                        ..Default::default()
                    });
                    let topic_id = id.topic_id;
                    let partitions = vec![data];
                    FetchableTopicResponse { topic_id, partitions, ..Default::default() }
                });
                let responses = asked.collect();
                *coming = Some(FetchResponse { responses, ..Default::default() });
            }
            None => {}
        }
    }

    /// The process of a follower dies: its memory is gone, and the log is opened again.
    fn restart(&mut self, at: usize) {
        let broker = &mut self.brokers[at];
        broker.log = open(&broker.files);
        broker.log.view().set_leader(false, self.epoch);
        broker.machine = Machine::new(1_000);
        broker.answer = None;
        let followed = Followed { topic: "t".into(), leader_epoch: self.epoch };
        broker.machine.assign(&Assignment::unit(ID, followed), self.now);
    }

    fn step(&mut self, random: &mut Random) {
        self.now += random.below(30) as Millis;
        match random.below(20) {
            0 => self.elect(random.below(3)),
            1 => self.delete(random),
            2 => self.restart((self.leader + 1) % 3),
            3..8 => self.append(),
            _ => {
                let at = (self.leader + 1 + random.below(2)) % 3;
                self.follow(at, random.below(10) == 0);
            }
        }
    }

    /// Runs only fetches, until all logs end where the leader's does. The ends may match by chance before the logs are
    /// compared, so they must keep matching for longer than any backoff.
    fn settle(&mut self) {
        let leader = self.leader;
        let end = self.brokers[self.leader].log.log_end_offset();
        let mut equal_rounds = 0;
        for _ in 0..10_000 {
            self.now += 10;
            for at in (0..3).filter(|at| *at != leader) {
                self.follow(at, false);
            }
            let is_equal = self.brokers.iter().all(|broker| {
                let position = position(&broker.log);
                (position.end, position.high_watermark) == (end, end)
            });
            equal_rounds = if is_equal { equal_rounds + 1 } else { 0 };
            if equal_rounds > 150 {
                return;
            }
        }
        let positions: Vec<_> = self.brokers.iter().map(|one| position(&one.log)).collect();
        panic!("leader {} of epoch {}: {positions:?}", self.leader, self.epoch);
    }

    /// The offset and the epoch of each batch of a log, for a failure message.
    fn describe(&self, at: usize) -> String {
        let log = &self.brokers[at].log;
        let end = log.log_end_offset();
        let read = log.view().read(log.log_start_offset(), 1 << 20, true, end).unwrap();
        let bytes: Bytes = read.to_vec().unwrap().into();
        let batches = split(&bytes)
            .map(|batch| *batch.unwrap().header())
            .map(|one| (one.base_offset, one.partition_leader_epoch));
        format!("{:?} {:?} {:?}", position(log), log.view().epochs(), batches.collect::<Vec<_>>())
    }

    /// The records that all logs have, with offsets and epochs.
    fn records(&self, at: usize) -> Vec<u8> {
        let starts = self.brokers.iter().map(|one| one.log.log_start_offset());
        let mut from = starts.max().unwrap();
        let mut all = Vec::new();
        let view = self.brokers[at].log.view();
        while from < view.log_end_offset() {
            let read = view.read(from, 1 << 20, true, view.log_end_offset()).unwrap();
            all.extend(read.to_vec().unwrap());
            from = read.next_offset;
        }
        all
    }
}

#[test]
fn logs_become_equal_after_any_history() {
    for seed in 0..300 {
        let mut random = Random::new(seed);
        let mut cluster = Cluster::new();
        for _ in 0..200 {
            cluster.step(&mut random);
        }
        // The last leader may lack an epoch that followers have records of.
        cluster.elect(random.below(3));
        cluster.append();
        cluster.settle();
        let [one, two, three] = [0, 1, 2].map(|at| cluster.records(at));
        let logs = || [0, 1, 2].map(|at| cluster.describe(at)).join("\n");
        assert!(!one.is_empty() && one == two && two == three, "seed {seed}:\n{}", logs());
    }
}

#[test]
fn an_epoch_that_never_existed_is_truncated() {
    let mut cluster = Cluster::new();
    cluster.append();
    cluster.settle();
    // A disk changes the epoch in a batch. The checksum does not cover it.
    let log = &mut cluster.brokers[1].log;
    let mut batch = BatchBuilder::new();
    batch.append(0, None, Some(b"damaged"));
    let mut bytes = batch.build().to_vec();
    bytes[..8].copy_from_slice(&log.log_end_offset().to_be_bytes());
    bytes[12..16].copy_from_slice(&40_i32.to_be_bytes());
    log.append_as_follower(&bytes.into(), NONE, 0).unwrap();
    (0..3).for_each(|_| cluster.append());
    cluster.restart(1);
    cluster.settle();
    assert!(cluster.records(0) == cluster.records(1), "{}", cluster.describe(1));
}

/// The leader has copied a compacted log, so its epoch 2 seems to begin at offset 4 and not at 2.
#[test]
fn uncommitted_records_do_not_stay_in_a_gap_that_compaction_has_left() {
    // The follower's log ends within the compaction gap, at the gap's end, and after it.
    for end in 3..6 {
        let mut cluster = Cluster::new();
        let tail = (0..end).map(|offset| (offset, 1)).collect();
        for (at, batches) in [vec![(0, 1), (1, 1), (4, 2), (5, 2)], tail].into_iter().enumerate() {
            let log = &mut cluster.brokers[at].log;
            log.update_config(Arc::new(LogSettings { compact: true, ..LogSettings::default() }));
            for (offset, epoch) in batches {
                let mut batch =
                    BatchBuilder::new().base_offset(offset).partition_leader_epoch(epoch);
                batch.append(0, Some(b"key"), None);
                log.append_as_follower(&batch.build(), NONE, 0).unwrap();
            }
            log.set_high_watermark([6, 2][at]);
        }
        cluster.epoch = 2;
        cluster.elect(0);
        cluster.settle();
        assert!(cluster.records(0) == cluster.records(1), "{}", cluster.describe(1));
    }
}

#[test]
fn records_lost_in_a_power_loss_are_fetched_again() {
    let mut cluster = Cluster::new();
    (0..40).for_each(|_| cluster.append());
    cluster.settle();
    // The name of a closed segment is on the disk, and its bytes are not.
    let path = Path::new("/t-0/00000000000000000000.log");
    cluster.brokers[1].files.open(path).unwrap().truncate(0).unwrap();
    cluster.restart(1);
    assert_eq!(cluster.brokers[1].log.gap(), Some(0));
    cluster.settle();
    assert!(cluster.records(0) == cluster.records(1), "{}", cluster.describe(1));
}

#[test]
fn damaged_records_are_repaired_and_no_others_are_cut() {
    let mut cluster = Cluster::new();
    (0..40).for_each(|_| cluster.append());
    cluster.settle();
    let now = cluster.now;
    let Broker { files, log, machine, .. } = &mut cluster.brokers[1];
    let truncations = log.truncations();
    let segments = log.view().segments();
    // A closed segment, and the one that is written to.
    let damaged = [1, segments.len() - 1].map(|at| segments[at].base_offset());
    for base_offset in damaged {
        let path = format!("/t-0/{base_offset:020}.log");
        files.open(Path::new(&path)).unwrap().write_at(&[0xff; 4], 80).unwrap();
    }
    assert!(log.repair(damaged, 0, now).unwrap());
    assert_eq!(position(log).end, damaged[0], "the leader must not count on later records");
    machine.locate_all(now);
    cluster.settle();
    assert_eq!(cluster.brokers[1].log.truncations(), truncations);
    assert!(cluster.records(0) == cluster.records(1), "{}", cluster.describe(1));
}
