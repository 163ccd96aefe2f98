//! The settings of one group.
//!
//! Those with the mark `Own` are for share group features beyond Kafka's. `docs/develop/queues.md` describes them.
//!
//! A table and nothing else: `name: type = default, allowed values, importance, how it may change, [marks],
//! documentation`.

use super::Validator::*;
use super::{Key, keys};

/// The settings of one group, sorted by name.
pub static GROUP: &[Key] = keys! {
    "consumer.assignment.interval.ms": Int = "1000", AtLeast(0), Medium, ClusterWide,
        "Least time between two assignments of this consumer group.";
    "consumer.assignor.offload.enable": Boolean = "true", Any, Internal, ClusterWide,
        "Whether this consumer group is assigned in a thread of its own.";
    "consumer.heartbeat.interval.ms": Int = "5000", AtLeast(1), Medium, ClusterWide,
        "How often members of this consumer group are told to send heartbeats.";
    "consumer.session.timeout.ms": Int = "45000", AtLeast(1), Medium, ClusterWide,
        "Without a heartbeat for this long a member leaves this consumer group.";
    "errors.deadletterqueue.copy.record.enable": Boolean = "false", Any, Medium, ClusterWide,
        "Whether a dead letter includes the key and value of the original record, or only identifies it.";
    "errors.deadletterqueue.topic.name": String = "", Any, Medium, ClusterWide,
        "The dead-letter topic for records that this share group fails to process. Empty means none.";
    "share.assignment.interval.ms": Int = "1000", AtLeast(0), Medium, ClusterWide,
        "Least time between two assignments of this share group.";
    "share.assignor.offload.enable": Boolean = "true", Any, Internal, ClusterWide,
        "Whether this share group is assigned in a thread of its own.";
    "share.auto.offset.reset": String = "latest", OffsetReset, Medium, ClusterWide,
        "Start position of this share group: latest, earliest, or by_duration:P… before now.";
    "share.delivery.count.limit": Int = "5", AtLeast(2), Medium, ClusterWide,
        "Most delivery attempts of a record to this share group.";
    "share.delivery.delay.ms": Long = "0", AtLeast(0), Internal, ClusterWide, [Own],
        "How long after its timestamp a record is delivered to this share group for the first time.";
    "share.filter": String = "", RecordFilter, Internal, ClusterWide, [Own],
        "A filter on record headers. This share group receives only matching records.";
    "share.heartbeat.interval.ms": Int = "5000", AtLeast(1), Medium, ClusterWide,
        "How often members of this share group are told to send heartbeats.";
    "share.isolation.level": String = "read_uncommitted", OneOf(&["read_committed", "read_uncommitted"]), Medium, ClusterWide,
        "Whether this share group sees records of transactions before they are committed.";
    "share.key.order": Boolean = "false", Any, Internal, ClusterWide, [Own],
        "Whether this share group gets records with the same key in order, one at a time.";
    "share.partition.max.record.locks": Int = "2000", AtLeast(100), Medium, ClusterWide,
        "Most records of a partition that this share group may hold at once.";
    "share.priority.header": String = "", Any, Internal, ClusterWide, [Own],
        "The header with the priority of a record. This share group gets records with a higher one first.";
    "share.record.lock.duration.ms": Int = "30000", AtLeast(1_000), Medium, ClusterWide,
        "How long a member of this share group may hold a record.";
    "share.renew.acknowledge.enable": Boolean = "true", Any, Medium, ClusterWide,
        "Whether members of this share group may ask to hold a record for longer.";
    "share.retry.backoff.max.ms": Long = "60000", AtLeast(0), Internal, ClusterWide, [Own],
        "Maximum backoff before a released record is redelivered to this share group.";
    "share.retry.backoff.ms": Long = "0", AtLeast(0), Internal, ClusterWide, [Own],
        "Initial backoff before a released record is redelivered to this share group. It doubles with each delivery.";
    "share.session.timeout.ms": Int = "45000", AtLeast(1), Medium, ClusterWide,
        "Without a heartbeat for this long a member leaves this share group.";
    "streams.acceptable.recovery.lag": Long = "10000", AtLeast(0), Internal, ClusterWide,
        "Largest lag, in offsets, at which a replica of a task may become active in this streams group.";
    "streams.assignment.interval.ms": Int = "1000", AtLeast(0), Medium, ClusterWide,
        "Least time between two assignments of this streams group.";
    "streams.assignor.name": String = null, Any, Medium, ClusterWide,
        "The assignor of this streams group. Unset means the first of group.streams.assignors.";
    "streams.assignor.offload.enable": Boolean = "true", Any, Internal, ClusterWide,
        "Whether this streams group is assigned in a thread of its own.";
    "streams.heartbeat.interval.ms": Int = "5000", AtLeast(1), Medium, ClusterWide,
        "How often members of this streams group are told to send heartbeats.";
    "streams.initial.rebalance.delay.ms": Int = "3000", AtLeast(0), Medium, ClusterWide,
        "How long this streams group waits for more members before it first rebalances.";
    "streams.num.standby.replicas": Int = "0", AtLeast(0), Medium, ClusterWide,
        "Standby replicas of each task of this streams group.";
    "streams.num.warmup.replicas": Int = "2", AtLeast(0), Internal, ClusterWide,
        "Most tasks of this streams group that warm up at once.";
    "streams.rack.aware.assignment.tags": List = "", List, Low, ClusterWide,
        "Client tags over which standby replicas of this streams group are spread.";
    "streams.session.timeout.ms": Int = "45000", AtLeast(1), Medium, ClusterWide,
        "Without a heartbeat for this long a member leaves this streams group.";
    "streams.task.offset.interval.ms": Int = "60000", AtLeast(1), Internal, ClusterWide,
        "How often members of this streams group report the offsets of their tasks.";
};

/// The broker key that a group's key falls back to; none where only the table's default holds.
pub(crate) fn group_synonym(name: &str) -> Option<&'static str> {
    Some(match name {
        "consumer.assignment.interval.ms" => "group.consumer.assignment.interval.ms",
        "consumer.assignor.offload.enable" => "group.consumer.assignor.offload.enable",
        "consumer.heartbeat.interval.ms" => "group.consumer.heartbeat.interval.ms",
        "consumer.session.timeout.ms" => "group.consumer.session.timeout.ms",
        "share.assignment.interval.ms" => "group.share.assignment.interval.ms",
        "share.assignor.offload.enable" => "group.share.assignor.offload.enable",
        "share.delivery.count.limit" => "group.share.delivery.count.limit",
        "share.heartbeat.interval.ms" => "group.share.heartbeat.interval.ms",
        "share.partition.max.record.locks" => "group.share.partition.max.record.locks",
        "share.record.lock.duration.ms" => "group.share.record.lock.duration.ms",
        "share.session.timeout.ms" => "group.share.session.timeout.ms",
        "streams.acceptable.recovery.lag" => "group.streams.acceptable.recovery.lag",
        "streams.assignment.interval.ms" => "group.streams.assignment.interval.ms",
        "streams.assignor.name" => "group.streams.assignors",
        "streams.assignor.offload.enable" => "group.streams.assignor.offload.enable",
        "streams.heartbeat.interval.ms" => "group.streams.heartbeat.interval.ms",
        "streams.initial.rebalance.delay.ms" => "group.streams.initial.rebalance.delay.ms",
        "streams.num.standby.replicas" => "group.streams.num.standby.replicas",
        "streams.num.warmup.replicas" => "group.streams.num.warmup.replicas",
        "streams.rack.aware.assignment.tags" => "group.streams.rack.aware.assignment.tags",
        "streams.session.timeout.ms" => "group.streams.session.timeout.ms",
        "streams.task.offset.interval.ms" => "group.streams.task.offset.interval.ms",
        _ => return None,
    })
}
