//! All that can happen to a partition, and when it can.

use super::broker::Broker;
use super::controller::TOPIC;
use super::world::World;
use vltava_protocol::types::{Millis, NONE, NodeId, Offset};

/// One event. Its first value is the broker.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    /// A leader appends a record.
    Write(NodeId),
    /// A follower tells its leader where its log ends, or cuts it if the logs differ.
    Fetch(NodeId),
    /// A follower gets the high watermark, and the next record if there is one.
    Append(NodeId),
    /// A follower fetches and appends until its leader knows that it has all records.
    CatchUp(NodeId),
    /// A leader looks for followers that lag.
    CheckLag(NodeId),
    /// A leader begins to check that it still leads, or looks at the result.
    CheckLeadership(NodeId),
    /// A leader sends its proposal.
    Propose(NodeId),
    /// The controller decides on a leader's proposal, which is sent now unless it is on its way.
    Decide(NodeId),
    /// The controller's answer arrives.
    Answer(NodeId),
    LoseAnswer(NodeId),
    /// A broker receives the present metadata, to apply it later.
    Receive(NodeId),
    /// A broker applies the metadata that it has received, or else the present one.
    Learn(NodeId),
    /// A heartbeat, with the end of the log if the broker knows no leader.
    Heartbeat(NodeId),
    /// A broker's session expires, whether it runs or not.
    Fence(NodeId),
    /// `Fence`, and then `Heartbeat`.
    Pause(NodeId),
    /// A replica in sync is elected, as if it were the preferred one.
    Elect(NodeId),
    ElectPreferred,
    /// A broker asks for a controlled shutdown.
    Leave(NodeId),
    Stop(NodeId),
    Crash(NodeId),
    /// A broker starts with this log end and this high watermark.
    Start(NodeId, Offset, Offset),
    /// The first three brokers crash, start with these log ends and no high watermark, and send their heartbeats.
    PowerFailure([Offset; 3]),
    /// Sets `min.insync.replicas` of the topic, or of the cluster if the name is empty.
    SetMinimum(&'static str, usize),
    /// Moves the partition to the brokers that are the digits of the number. 0 cancels a move.
    Reassign(NodeId),
    Wait(Millis),
}

impl World {
    /// The steps that are possible and within the bounds.
    pub(super) fn possible(&self) -> Vec<Step> {
        let mut steps = Vec::with_capacity(64);
        for broker in &self.brokers {
            self.add_controller_steps(broker, &mut steps);
            match broker.view {
                Some(_) => self.add_running_steps(broker, &mut steps),
                None => self.starts(broker, &mut steps),
            }
        }
        self.add_cluster_steps(&mut steps);
        steps.retain(self.shared.bounds.allows);
        steps
    }

    fn add_controller_steps(&self, broker: &Broker, steps: &mut Vec<Step>) {
        let id = broker.id;
        let partition = &self.controller.partition;
        let may_elect = partition.leader_epoch < self.shared.bounds.epochs;
        if self.controller.is_active(id) && (may_elect || partition.leader != id) {
            steps.push(Step::Fence(id));
            if partition.is_in_sync(id) {
                steps.extend(broker.view.is_some().then_some(Step::Pause(id)));
                steps.extend((may_elect && partition.leader != id).then_some(Step::Elect(id)));
            }
        }
        match &broker.request {
            Some(request) if request.answer.is_some() => {
                steps.extend([Step::Answer(id), Step::LoseAnswer(id)]);
            }
            Some(_) => steps.push(Step::Decide(id)),
            None if broker.machine.proposal().is_some() => {
                steps.extend([Step::Propose(id), Step::Decide(id)]);
            }
            None => {}
        }
    }

    fn add_running_steps(&self, broker: &Broker, steps: &mut Vec<Step>) {
        let id = broker.id;
        let bounds = &self.shared.bounds;
        if self.is_behind(broker) {
            steps.extend([Step::Receive(id), Step::Learn(id)]);
        }
        if !self.controller.is_active(id) || self.controller.partition.leader == NONE {
            steps.push(Step::Heartbeat(id));
        }
        if self.stops < bounds.stops {
            steps.extend([Step::Leave(id), Step::Stop(id), Step::Crash(id)]);
        }
        if broker.leading().is_some() {
            let has_written = broker.log.last().is_some_and(|last| last.0 == broker.led_in);
            let may_write = self.written < bounds.records && !(bounds.writes_once && has_written);
            steps.extend(may_write.then_some(Step::Write(id)));
            steps.extend([Step::CheckLag(id), Step::CheckLeadership(id)]);
        } else if let Some(leader) = self.leader_of(id) {
            steps.extend([Step::Fetch(id), Step::CatchUp(id)]);
            let lags = broker.end() < leader.end() || broker.high_watermark < leader.high_watermark;
            if lags && (bounds.allows)(&Step::Append(id)) && broker.divergence(leader).is_none() {
                steps.push(Step::Append(id));
            }
        }
    }

    fn starts(&self, broker: &Broker, steps: &mut Vec<Step>) {
        let bounds = &self.shared.bounds;
        let partition = &self.controller.partition;
        // Kafka's rules without eligible leader replicas cannot detect a loss of the last replica in sync.
        let is_trusted = !bounds.has_elr
            && partition.isr == [broker.id]
            && (!bounds.compares_logs || partition.replicas.len() == 1);
        let may_lose = broker.has_crashed && !is_trusted;
        for end in if may_lose { self.synced(broker) } else { broker.end() }..=broker.end() {
            let high_watermark = broker.high_watermark.min(end);
            steps.push(Step::Start(broker.id, end, high_watermark));
            if broker.has_crashed && high_watermark > 0 {
                steps.push(Step::Start(broker.id, end, 0));
            }
        }
    }

    fn add_cluster_steps(&self, steps: &mut Vec<Step>) {
        let bounds = &self.shared.bounds;
        // It takes an epoch without a leader, and one with the best copy.
        let has_room = self.controller.partition.leader_epoch + 2 <= bounds.epochs;
        if self.stops < bounds.stops && has_room && (bounds.allows)(&Step::PowerFailure([0; 3])) {
            let ends = |id| self.synced(self.broker(id))..=self.broker(id).end();
            for first in ends(1) {
                for second in ends(2) {
                    steps.extend(ends(3).map(|third| Step::PowerFailure([first, second, third])));
                }
            }
        }
        if bounds.lag_max_ms >= 0 {
            steps.extend([Step::Wait(bounds.lag_max_ms / 3), Step::Wait(bounds.lag_max_ms)]);
        }
        if (bounds.allows)(&Step::ElectPreferred) {
            steps.extend([Step::ElectPreferred, Step::Reassign(0)]);
            for name in [TOPIC, ""] {
                steps.extend((1..=3).map(|count| Step::SetMinimum(name, count)));
            }
            let targets = [1, 2, 3, 4, 12, 31, 14, 23, 42, 34, 123, 241, 413, 324, 4321];
            steps.extend(targets.map(Step::Reassign));
        }
    }

    /// The end of the records that no crash takes from a broker.
    pub(super) fn synced(&self, broker: &Broker) -> Offset {
        if self.shared.bounds.syncs { broker.end() } else { 0 }
    }
}
