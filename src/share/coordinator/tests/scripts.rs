//! Golden scripts: one for each part of the protocol, in `scripts/`. `UPDATE_GOLDENFILES=1` rewrites them.
//!
//! Lines that begin with `>` are records. A range of records is `first-last@state/count`.

use std::fmt::Write as _;
use std::sync::Arc;

use goldenscript::{ArgumentConsumer, Command, Runner};

use super::super::batches::Batch;
use super::super::memory::{Topics, change, create};
use super::super::records::{self, Entry};
use super::super::request::{Operation, ShareReply, ShareRequest};
use super::super::settings::ShareStateSettings;
use super::super::state::SharePartition;
use vltava_coordinator::testing::{BEGIN, Shard};
use vltava_metadata::Image;
use vltava_protocol::types::{Offset, TopicId, Uuid};
use vltava_protocol::wire::messages::{
    delete_share_group_state as delete, initialize_share_group_state as initialize,
    read_share_group_state as read, read_share_group_state_summary as summary,
    write_share_group_state as write,
};
use vltava_testing::{Outcome, number, scripts, word};

struct Script {
    shard: Shard<Topics>,
    shown: usize,
}

/// The id of a test topic, whose name is a single letter.
fn topic(name: &str) -> TopicId {
    let mut bytes = [0; 16];
    bytes[15] = name.bytes().next().unwrap_or(0);
    Uuid::from_bytes(bytes)
}

fn topic_name(id: TopicId) -> char {
    char::from(id.as_bytes()[15])
}

/// Parses a share partition from script arguments such as `group a-0`.
fn partition(args: &mut ArgumentConsumer<'_>) -> Outcome<SharePartition> {
    let group = word(args)?;
    let name = word(args)?;
    let (name, partition) = name.split_once('-').ok_or("a partition is topic-number")?;
    Ok(SharePartition {
        topic_id: topic(name),
        partition: partition.parse()?,
        group_id: group.into(),
    })
}

/// Parses a record range such as `5-9@2/1` (first-last@state/count).
fn batch(text: &str) -> Outcome<Batch> {
    let (range, state) = text.split_once('@').ok_or("a range is first-last@state/count")?;
    let (first, last) = range.split_once('-').ok_or("a range is first-last")?;
    let (state, count) = state.split_once('/').ok_or("a state is state/count")?;
    let first = first.parse()?;
    let last = last.parse()?;
    Ok(Batch { first, last, state: state.parse()?, count: count.parse()? })
}

fn shown(batches: &[Batch]) -> String {
    let one = |one: &Batch| format!("{}-{}@{}/{}", one.first, one.last, one.state, one.count);
    batches.iter().map(one).collect::<Vec<_>>().join(" ")
}

fn name(of: &SharePartition) -> String {
    format!("{} {}-{}", of.group_id, topic_name(of.topic_id), of.partition)
}

fn record(entry: Entry) -> String {
    match entry {
        Entry::Snapshot(of, None) => format!("> {} ended", name(&of)),
        Entry::Snapshot(of, Some(one)) => format!(
            "> {} snapshot {} state={} leader={} start={} done={} created={} written={} [{}]",
            name(&of),
            one.snapshot_epoch,
            one.state_epoch,
            one.leader_epoch,
            one.start_offset,
            one.complete_count,
            one.created_ms - BEGIN,
            one.written_ms - BEGIN,
            shown(&one.batches)
        ),
        Entry::Update(of, one) => format!(
            "> {} update {} leader={} start={} done={} [{}]",
            name(&of),
            one.snapshot_epoch,
            one.leader_epoch,
            one.start_offset,
            one.complete_count,
            shown(&one.batches)
        ),
        Entry::Unknown => "> unknown".to_owned(),
    }
}

fn reply(reply: &ShareReply) -> String {
    match reply {
        ShareReply::Initialize(_) | ShareReply::Write(_) | ShareReply::Delete(_) => "done".into(),
        ShareReply::Read(one) => {
            let batch = |one: &read::StateBatch| Batch {
                first: one.first_offset,
                last: one.last_offset,
                state: one.delivery_state,
                count: one.delivery_count,
            };
            let batches: Vec<Batch> = one.state_batches.iter().map(batch).collect();
            format!("state={} start={} [{}]", one.state_epoch, one.start_offset, shown(&batches))
        }
        ShareReply::Summary(one) => format!(
            "state={} leader={} start={} done={}",
            one.state_epoch, one.leader_epoch, one.start_offset, one.delivery_complete_count
        ),
        ShareReply::Refused(why) => why.code.name().into(),
    }
}

impl Script {
    fn new() -> Self {
        let settings = ShareStateSettings { updates_max: 3, ..Default::default() };
        Self { shard: Shard::begin(Topics::none(settings)), shown: 0 }
    }

    fn ask(&mut self, partition: SharePartition, operation: Operation) -> String {
        let replies = self.shard.ask(ShareRequest { partition, operation });
        let mut out = self.written();
        for (_, answer) in &replies {
            writeln!(out, "{}", reply(answer)).expect("a string takes all");
        }
        out
    }

    fn written(&mut self) -> String {
        let mut out = String::new();
        for (_, one) in &self.shard.log[self.shown..] {
            let entry = records::parse(one).expect("a record of our own");
            writeln!(out, "{}", record(entry)).expect("a string takes all");
        }
        self.shown = self.shard.log.len();
        out
    }

    fn operation(name: &str, args: &mut ArgumentConsumer<'_>) -> Outcome<Operation> {
        Ok(match name {
            "initialize" => Operation::Initialize(initialize::PartitionData {
                state_epoch: number(args, "state", 0)?,
                start_offset: number(args, "start", -1)?,
                ..Default::default()
            }),
            "read" => Operation::Read(read::PartitionData {
                leader_epoch: number(args, "leader", 0)?,
                ..Default::default()
            }),
            "write" => {
                let leader_epoch = number(args, "leader", 0)?;
                let state_epoch = number(args, "state", 0)?;
                let start_offset: Offset = number(args, "start", -1)?;
                let delivery_complete_count = number(args, "done", -1)?;
                let stored = |one: Batch| write::StateBatch {
                    first_offset: one.first,
                    last_offset: one.last,
                    delivery_state: one.state,
                    delivery_count: one.count,
                    ..Default::default()
                };
                let batches: Outcome<Vec<_>> =
                    args.rest_pos().iter().map(|one| batch(&one.value).map(stored)).collect();
                Operation::Write(write::PartitionData {
                    leader_epoch,
                    state_epoch,
                    start_offset,
                    delivery_complete_count,
                    state_batches: batches?,
                    ..Default::default()
                })
            }
            "delete" => Operation::Delete(delete::PartitionData::default()),
            "summary" => Operation::Summary(summary::PartitionData::default()),
            name => return Err(format!("no command {name}").into()),
        })
    }
}

impl Runner for Script {
    fn run(&mut self, command: &Command) -> Outcome<String> {
        let mut args = command.consume_args();
        let out = match command.name.as_str() {
            "topic" => {
                create(&mut self.shard, topic(&word(&mut args)?), word(&mut args)?.parse()?);
                self.written()
            }
            "delete-topic" => {
                let mut image = Image::clone(&self.shard.ground.image);
                image.topics.remove(topic(&word(&mut args)?));
                change(&mut self.shard, Arc::new(image));
                self.written()
            }
            "advance" => {
                self.shard.advance(word(&mut args)?.parse()?);
                self.written()
            }
            "start" => format!("{}\n", self.shard.start),
            "reload" => {
                self.shard.reload();
                self.written()
            }
            name => {
                let partition = partition(&mut args)?;
                let operation = Self::operation(name, &mut args)?;
                self.ask(partition, operation)
            }
        };
        args.reject_rest()?;
        Ok(out)
    }
}

scripts! {
    "coordinator/tests/scripts", Script::new();
    life fencing snapshots batches deleted_topics upkeep wrong history
}
