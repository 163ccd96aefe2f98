//! One broker of the world: the real machine of a leader, and a log that is a list of epochs.

use std::cell::OnceCell;
use std::hash::{Hash, Hasher};
use std::rc::Rc;

use super::controller::{Answer, Controller};
use vltava_protocol::log_ends::{Inherited, LogEnd};
use vltava_protocol::types::{LeaderEpoch, Millis, NONE, NodeId, Offset};
use vltava_replicas::partition::machine::testing::{to_report, without_overruled};
use vltava_replicas::partition::machine::{LeadershipCheck, Machine, Proposal};
use vltava_replicas::replication::testing::{Epochs, truncated};
use vltava_testing::search::Mixer;

/// The epoch and the incarnation of the leader that wrote a record. With the offset they make it unique.
pub(super) type Record = (LeaderEpoch, i64);

/// A proposal on its way. A broker has one at a time.
#[derive(Clone)]
pub(super) struct Request {
    pub(super) incarnation: i64,
    pub(super) proposal: Proposal,
    pub(super) answer: Option<Answer>,
}

#[derive(Clone, Default)]
pub(super) struct Broker {
    pub(super) id: NodeId,
    pub(super) incarnation: i64,
    /// The metadata that the broker has applied; none while it is down.
    pub(super) view: Option<Rc<Controller>>,
    /// Metadata that it has received, and not applied yet.
    pub(super) received: Option<Rc<Controller>>,
    pub(super) has_crashed: bool,
    pub(super) machine: Machine,
    pub(super) request: Option<Request>,
    pub(super) log: Vec<Record>,
    pub(super) high_watermark: Offset,
    /// The last epoch in which it has begun to lead.
    pub(super) led_in: LeaderEpoch,
    /// A running check of its leadership, and whether it had no successor when that began.
    pub(super) check: Option<(LeadershipCheck, bool)>,
    /// See [`Broker::digest`].
    pub(super) digest: OnceCell<(u64, Vec<i32>)>,
}

impl Broker {
    pub(super) fn end(&self) -> Offset {
        self.log.len() as Offset
    }

    /// The leader and its epoch as this broker knows them, if it runs and has a replica.
    pub(super) fn leadership(&self) -> Option<(NodeId, LeaderEpoch)> {
        let known = &self.view.as_ref()?.partition;
        known.is_replica(self.id).then_some((known.leader, known.leader_epoch))
    }

    /// The broker's metadata, if it leads by that.
    pub(super) fn leading(&self) -> Option<&Controller> {
        self.view.as_deref().filter(|view| view.partition.leader == self.id)
    }

    pub(super) fn apply(&mut self, view: Rc<Controller>, now: Millis) {
        let known = &view.partition;
        let epoch = known.leader_epoch;
        self.machine.update(self.id, now, known);
        if !known.is_replica(self.id) {
            self.cut(0);
        }
        if known.leader == self.id {
            self.led_in = epoch;
        }
        if known.replicas.len() > 1 && self.machine.needs_begin(epoch) {
            let start = self.log.partition_point(|record| record.0 < epoch) as Offset;
            let epochs = epochs_of(&self.log);
            let report = to_report(&epochs, epoch, self.high_watermark, start, known.inherited);
            self.machine.begin(self.high_watermark, start, report);
        }
        self.view = Some(view);
    }

    pub(super) fn cut(&mut self, end: Offset) {
        self.log.truncate(end as usize);
        self.high_watermark = self.high_watermark.min(end);
    }

    /// The offset at which this follower cuts its log, if the `leader` finds that the two differ.
    pub(super) fn divergence(&self, leader: &Self) -> Option<Offset> {
        if leader.log.starts_with(&self.log) {
            return None;
        }
        let last = self.log.last()?.0;
        let mut theirs = epochs_of(&leader.log);
        theirs.assign(leader.led_in, leader.end());
        let (epoch, end) = theirs.end_offset_for(last, leader.end()).expect("no epoch is later");
        let offset = truncated(&epochs_of(&self.log), self.end(), (epoch, end));
        assert!(epoch >= last && end >= self.end() || offset < self.end(), "a cut removes nothing");
        (offset < self.end()).then_some(offset)
    }

    /// The hash of the broker without its partition epochs, and those. Checks of the leadership are left out: they
    /// count fetches without end, so only random histories have them.
    pub(super) fn digest(&self) -> &(u64, Vec<i32>) {
        self.digest.get_or_init(|| {
            let hasher = &mut Mixer::default();
            let mut epochs = Vec::new();
            (self.incarnation, self.has_crashed, &self.log, self.high_watermark).hash(hasher);
            (self.view.is_some(), self.leadership()).hash(hasher);
            if let Some(view) = self.leading() {
                (view.isr_min, &view.active, &view.partition.replicas).hash(hasher);
                epochs.push(self.machine.hash_untimed(hasher));
            }
            self.received.as_ref().map(|it| it.hash).hash(hasher);
            epochs.extend(self.received.as_ref().map(|it| it.partition.partition_epoch));
            if let Some(Request { incarnation, proposal, answer }) = &self.request {
                (incarnation, proposal.leader_epoch, &proposal.isr, proposal.inherited)
                    .hash(hasher);
                epochs.push(proposal.partition_epoch);
                if let Some(answer) = answer {
                    answer.as_ref().map(|it| (it.leader_epoch, &it.isr)).hash(hasher);
                    epochs.extend(answer.as_ref().map(|it| it.partition_epoch));
                }
            }
            (hasher.finish(), epochs)
        })
    }
}

fn epochs_of(log: &[Record]) -> Epochs {
    let mut epochs = Epochs::default();
    for (offset, (epoch, _)) in (0..).zip(log) {
        epochs.assign(*epoch, offset);
    }
    epochs
}

/// The end that a broker reports for this log.
pub(super) fn reported_end(log: &[Record], known: Option<Inherited>) -> LogEnd {
    let end = LogEnd { epoch: log.last().map_or(NONE, |last| last.0), offset: log.len() as Offset };
    without_overruled(&epochs_of(log), end, known)
}

/// The number of records with which both logs begin.
pub(super) fn common(one: &[Record], other: &[Record]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}

/// A log for people: the epochs of its records.
pub(super) fn shown(log: &[Record]) -> String {
    format!("{:?}", log.iter().map(|record| record.0).collect::<Vec<_>>())
}
