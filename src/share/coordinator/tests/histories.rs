//! Random histories: whatever leaders and groups ask for, a simple model knows what they read, and a successor that
//! replays the log knows the same.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::super::machine::ShareMachine;
use super::super::memory::{Topics, create};
use super::super::request::{Operation, ShareReply, ShareRequest};
use super::super::settings::ShareStateSettings;
use super::super::state::SharePartition;
use vltava_coordinator::testing::Shard;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::random::Random;
use vltava_protocol::types::{Offset, Uuid};
use vltava_protocol::wire::messages::{
    delete_share_group_state as delete, initialize_share_group_state as initialize,
    read_share_group_state as read, write_share_group_state as write,
};
use vltava_testing::for_seeds;

const TOPIC: Uuid = Uuid::from_bytes([7; 16]);

/// The state of one partition, record by record: the number of deliveries and the state.
#[derive(Debug, Default)]
struct Model {
    state_epoch: i32,
    leader_epoch: i32,
    start: Offset,
    records: BTreeMap<Offset, (i16, i8)>,
}

struct History {
    shard: Shard<Topics>,
    models: BTreeMap<SharePartition, Model>,
    dice: Random,
}

impl History {
    fn ask(
        &mut self,
        partition: SharePartition,
        operation: Operation,
    ) -> Result<ShareReply, ErrorCode> {
        let replies = self.shard.ask(ShareRequest { partition, operation });
        match replies.into_iter().next().expect("an answer").1 {
            ShareReply::Refused(why) => Err(why.code),
            reply => Ok(reply),
        }
    }

    fn initialize(&mut self, of: SharePartition) {
        let known = self.models.get(&of).map_or(0, |model| model.state_epoch);
        let state_epoch = (known + self.dice.below(3) as i32 - 1).max(0);
        let start_offset = self.dice.below(20) as Offset;
        let wanted = initialize::PartitionData { state_epoch, start_offset, ..Default::default() };
        let answer = self.ask(of.clone(), Operation::Initialize(wanted));
        if state_epoch < known {
            return assert_eq!(answer, Err(ErrorCode::FencedStateEpoch));
        }
        answer.expect("a new state");
        let model = self.models.entry(of).or_default();
        model.state_epoch = state_epoch;
        model.start = start_offset;
        model.records.clear();
    }

    fn read(&mut self, of: SharePartition) {
        let known = self.models.get(&of).map(|model| model.leader_epoch);
        let leader_epoch = (known.unwrap_or(0) + self.dice.below(3) as i32 - 1).max(0);
        let wanted = read::PartitionData { leader_epoch, ..Default::default() };
        let answer = self.ask(of.clone(), Operation::Read(wanted));
        let Some(model) = self.models.get_mut(&of) else {
            return assert_eq!(answer, Err(ErrorCode::InvalidRequest));
        };
        if leader_epoch < model.leader_epoch {
            return assert_eq!(answer, Err(ErrorCode::FencedLeaderEpoch));
        }
        model.leader_epoch = leader_epoch;
        let Ok(ShareReply::Read(told)) = answer else { panic!("no state: {answer:?}") };
        assert_eq!((told.state_epoch, told.start_offset), (model.state_epoch, model.start));
        let records = told.state_batches.iter().flat_map(|one| {
            let what = (one.delivery_count, one.delivery_state);
            (one.first_offset..=one.last_offset).map(move |offset| (offset, what))
        });
        assert_eq!(records.collect::<BTreeMap<_, _>>(), model.records, "{of}");
    }

    fn write(&mut self, of: SharePartition) {
        let dice = &mut self.dice;
        let (state_epoch, leader_epoch, start) = self
            .models
            .get(&of)
            .map_or((0, 0, 0), |model| (model.state_epoch, model.leader_epoch, model.start));
        let mut near = |epoch: i32| (epoch - i32::from(dice.below(8) == 0)).max(0);
        let state_epoch = near(state_epoch);
        let leader_epoch = near(leader_epoch);
        let start_offset = start + dice.below(4) as Offset - 1;
        let mut batch = || {
            let first_offset = start + dice.below(20) as Offset;
            write::StateBatch {
                first_offset,
                last_offset: first_offset + dice.below(5) as Offset,
                delivery_state: *dice.choose(&[0, 2, 4]),
                delivery_count: dice.below(4) as i16,
                ..Default::default()
            }
        };
        let state_batches = vec![batch(), batch()];
        let change = write::PartitionData {
            state_epoch,
            leader_epoch,
            start_offset,
            state_batches: state_batches.clone(),
            ..Default::default()
        };
        let answer = self.ask(of.clone(), Operation::Write(change));
        let Some(model) = self.models.get_mut(&of) else {
            return assert_eq!(answer, Err(ErrorCode::InvalidRequest));
        };
        if leader_epoch < model.leader_epoch {
            return assert_eq!(answer, Err(ErrorCode::FencedLeaderEpoch));
        }
        if state_epoch < model.state_epoch {
            return assert_eq!(answer, Err(ErrorCode::FencedStateEpoch));
        }
        answer.expect("a change of its leader");
        model.start = model.start.max(start_offset);
        for batch in state_batches {
            for offset in batch.first_offset..=batch.last_offset {
                let what = (batch.delivery_count, batch.delivery_state);
                let known = model.records.entry(offset).or_insert(what);
                *known = (*known).max(what);
            }
        }
        model.records = model.records.split_off(&model.start);
    }

    fn step(&mut self) {
        let group_id: Arc<str> = (*self.dice.choose(&["g", "h"])).into();
        let partition = self.dice.below(3) as i32;
        let of = SharePartition { topic_id: TOPIC, partition, group_id };
        match self.dice.below(40) {
            0 => self.initialize(of),
            1 => {
                let answer =
                    self.ask(of.clone(), Operation::Delete(delete::PartitionData::default()));
                answer.expect("an end");
                self.models.remove(&of);
            }
            2 => drop(self.shard.advance(100_000)),
            3 => self.check_successor(),
            4..12 => self.read(of),
            _ => self.write(of),
        }
    }

    /// Checks that a shard loaded from the pruned log has the same states.
    fn check_successor(&self) {
        let states = |machine: &ShareMachine| {
            let states = machine.states.iter();
            states.map(|(of, one)| (of.clone(), one.now.clone())).collect::<Vec<_>>()
        };
        assert_eq!(states(&self.shard.machine), states(&self.shard.successor()));
    }
}

#[test]
fn leaders_read_the_written_state_in_random_histories() {
    for_seeds("", 60, |seed| {
        let settings = ShareStateSettings { updates_max: 5, ..Default::default() };
        let mut shard = Shard::begin(Topics::none(settings));
        create(&mut shard, TOPIC, 3);
        let mut history = History { shard, models: BTreeMap::new(), dice: Random::new(seed) };
        for _ in 0..600 {
            history.step();
        }
        history.check_successor();
    });
}
