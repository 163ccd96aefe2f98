//! Members that behave like real instances of an application.

use super::super::builders::context_of;
use super::super::shard::Shard;
use super::scripting::topology;
use crate::request::{GroupReply, GroupRequest};
use crate::streams::heartbeat::{StreamsAnswer, StreamsHeartbeat};
use crate::streams::tasks::{TaskId, TaskSet, Tasks, subtopology_tasks};
use vltava_protocol::types::Millis;
use vltava_protocol::wire::messages::streams_group_heartbeat::{
    StreamsGroupHeartbeatRequest, TaskIds,
};

/// The test topology: a stream with a join, and a stateful table.
pub(super) const TOPOLOGY: &str = "a >r | b <r b&r +s | c +t";

#[derive(Clone, Debug, Default)]
pub(super) struct Instance {
    pub(super) id: String,
    pub(super) epoch: i32,
    pub(super) instance_id: Option<String>,
    pub(super) process_id: String,
    /// The instance's active, standby and warm-up tasks.
    pub(super) tasks: [Vec<TaskIds>; 3],
    /// The tasks that the instance last reported; none after a failed heartbeat.
    pub(super) reported: Option<[Vec<TaskIds>; 3]>,
    pub(super) interval_ms: Millis,
}

impl Instance {
    pub(super) fn new(id: &str, process_id: &str) -> Self {
        Self { id: id.into(), process_id: process_id.into(), ..Self::default() }
    }

    /// The next heartbeat. It reports the tasks only if they have changed, or after a failure.
    pub(super) fn heartbeat(&mut self) -> StreamsGroupHeartbeatRequest {
        let is_new = self.epoch == 0;
        let is_said = is_new || self.reported.as_ref() != Some(&self.tasks);
        self.reported = Some(self.tasks.clone());
        let said = |tasks: &Vec<TaskIds>| is_said.then(|| tasks.clone());
        let [active, standby, warmup] = self.tasks.each_ref().map(said);
        StreamsGroupHeartbeatRequest {
            group_id: "g".into(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            instance_id: self.instance_id.clone(),
            rebalance_timeout_ms: if is_new { 30_000 } else { -1 },
            topology: is_new.then(|| topology(0, TOPOLOGY)),
            process_id: is_new.then(|| self.process_id.clone()),
            active_tasks: active,
            standby_tasks: standby,
            warmup_tasks: warmup,
            ..StreamsGroupHeartbeatRequest::default()
        }
    }

    /// Sends a heartbeat whose response gets lost.
    pub(super) fn lose(&mut self, shard: &mut Shard) {
        ask(shard, self.heartbeat());
        self.reported = None;
    }

    /// The tasks that the instance believes it has.
    pub(super) fn known(&self) -> Tasks {
        let set = |tasks: &Vec<TaskIds>| -> TaskSet {
            let of =
                |ids: &TaskIds| subtopology_tasks(&ids.subtopology_id, &ids.partitions).collect();
            tasks.iter().flat_map(|ids| -> Vec<TaskId> { of(ids) }).collect()
        };
        let [active, standby, warmup] = self.tasks.each_ref().map(set);
        Tasks { active, standby, warmup }
    }

    /// Sends a heartbeat, and follows the response. Returns whether it succeeded.
    pub(super) fn beat(&mut self, shard: &mut Shard) -> bool {
        if self.epoch == 0 {
            self.tasks = Default::default();
        }
        let Some(answer) = ask(shard, self.heartbeat()) else { return false };
        let response = answer.response;
        if response.error_code != 0 {
            // The member is fenced: it gives up its tasks and rejoins.
            self.epoch = 0;
            self.tasks = Default::default();
            self.reported = None;
            return false;
        }
        self.epoch = response.member_epoch;
        self.interval_ms = response.heartbeat_interval_ms.into();
        if let (Some(active), Some(standby), Some(warmup)) =
            (response.active_tasks, response.standby_tasks, response.warmup_tasks)
        {
            self.tasks = [active, standby, warmup];
        }
        true
    }
}

pub(super) fn ask(
    shard: &mut Shard,
    request: StreamsGroupHeartbeatRequest,
) -> Option<StreamsAnswer> {
    let context = context_of(1);
    let asked = GroupRequest::StreamsHeartbeat(Box::new(StreamsHeartbeat { request, context }));
    shard.ask(asked).into_iter().find_map(|(_, reply)| match reply {
        GroupReply::StreamsHeartbeat(answer) => Some(*answer),
        _ => None,
    })
}
