//! The keys of `server.properties` for groups of all kinds and the topics of their coordinators.

use crate::keys::Validator::*;
use crate::keys::{Key, keys};

pub(super) const GROUPS: &[Key] = keys! {
    "errors.deadletterqueue.auto.create.topics.enable": Boolean = "false", Any, Medium, ClusterWide,
        "Whether the topic for dead letters of a share group is created when it does not exist.";
    "errors.deadletterqueue.topic.name.prefix": String = "dlq.", Any, Medium, ClusterWide,
        "Required prefix of the names of dead-letter topics. Empty allows every name.";
    "group.consumer.assignment.interval.ms": Int = "1000", AtLeast(0), Medium, ClusterWide,
        "Least time between two assignments of a consumer group.";
    "group.consumer.assignor.offload.enable": Boolean = "true", Any, Internal, ClusterWide,
        "Whether consumer groups are assigned in a thread of their own.";
    "group.consumer.assignors": List = "uniform,range", FullList, Medium, ReadOnly,
        "Server-side assignors of consumer groups; the first is the default.";
    "group.consumer.heartbeat.interval.ms": Int = "5000", AtLeast(1), Medium, ReadOnly,
        "How often members of consumer groups are told to send heartbeats.";
    "group.consumer.max.assignment.interval.ms": Int = "15000", AtLeast(0), Medium, ReadOnly,
        "Upper bound of consumer.assignment.interval.ms.";
    "group.consumer.max.heartbeat.interval.ms": Int = "15000", AtLeast(1), Medium, ReadOnly,
        "Upper bound of consumer.heartbeat.interval.ms.";
    "group.consumer.max.session.timeout.ms": Int = "60000", AtLeast(1), Medium, ReadOnly,
        "Upper bound of consumer.session.timeout.ms.";
    "group.consumer.max.size": Int = "2147483647", AtLeast(1), Medium, ReadOnly,
        "Most members of a consumer group.";
    "group.consumer.migration.policy": String = "bidirectional", OneOfAnyCase(&["DISABLED", "DOWNGRADE", "UPGRADE", "BIDIRECTIONAL"]), Medium, ReadOnly,
        "Whether a running group may migrate from the classic to the consumer protocol, or back.";
    "group.consumer.min.assignment.interval.ms": Int = "0", AtLeast(0), Medium, ReadOnly,
        "Lower bound of consumer.assignment.interval.ms.";
    "group.consumer.min.heartbeat.interval.ms": Int = "5000", AtLeast(1), Medium, ReadOnly,
        "Lower bound of consumer.heartbeat.interval.ms.";
    "group.consumer.min.session.timeout.ms": Int = "45000", AtLeast(1), Medium, ReadOnly,
        "Lower bound of consumer.session.timeout.ms.";
    "group.consumer.regex.refresh.interval.ms": Int = "600000", AtLeast(10_000), Internal, ReadOnly,
        "How often topics are matched again with the patterns of subscriptions.";
    "group.consumer.session.timeout.ms": Int = "45000", AtLeast(1), Medium, ReadOnly,
        "Without a heartbeat for this long a member leaves its consumer group.";
    "group.coordinator.append.linger.ms": Int = "-1", AtLeast(-1), Medium, ReadOnly,
        "How long a group coordinator gathers records before it writes them. -1 adapts.";
    "group.coordinator.background.threads": Int = "2", AtLeast(1), High, ReadOnly,
        "Threads that compute assignments and match patterns.";
    "group.coordinator.cached.buffer.max.bytes": Int = "1048588", AtLeast(524_288), Medium, ClusterWide,
        "Largest write buffer that a group coordinator keeps for the next time.";
    "group.coordinator.rebalance.protocols": List = "classic,consumer,streams", FullListOf(&["consumer", "classic", "share", "streams"]), Medium, ReadOnly,
        "Protocols that groups may use.";
    "group.coordinator.threads": Int = "4", AtLeast(1), High, ReadOnly,
        "Threads of group coordinators.";
    "group.initial.rebalance.delay.ms": Int = "3000", Any, Medium, ReadOnly,
        "How long an empty classic group waits for more members before it first rebalances.";
    "group.max.session.timeout.ms": Int = "1800000", Any, Medium, ReadOnly,
        "Longest session that a member of a classic group may ask for.";
    "group.max.size": Int = "2147483647", AtLeast(1), Medium, ReadOnly,
        "Most members of a classic group.";
    "group.min.session.timeout.ms": Int = "6000", Any, Medium, ReadOnly,
        "Shortest session that a member of a classic group may ask for.";
    "group.share.assignment.interval.ms": Int = "1000", AtLeast(0), Medium, ClusterWide,
        "Least time between two assignments of a share group.";
    "group.share.assignor.offload.enable": Boolean = "true", Any, Internal, ClusterWide,
        "Whether share groups are assigned in a thread of their own.";
    "group.share.assignors": List = "simple", FullList, Medium, ReadOnly,
        "Server-side assignors of share groups.";
    "group.share.delivery.count.limit": Int = "5", Between(2, 10), Medium, ReadOnly,
        "Most delivery attempts of a record to a share group.";
    "group.share.dlq.manager.class.name": String = "org.apache.kafka.server.share.dlq.DefaultShareGroupDLQManager", Any, Internal, ReadOnly,
        "Plug-in that writes dead letters of share groups.";
    "group.share.heartbeat.interval.ms": Int = "5000", AtLeast(1), Medium, ReadOnly,
        "How often members of share groups are told to send heartbeats.";
    "group.share.initialize.retry.interval.ms": Int = "30000", AtLeast(1), Internal, ReadOnly,
        "Backoff before initialising a partition's share state is retried.";
    "group.share.max.assignment.interval.ms": Int = "15000", AtLeast(0), Medium, ReadOnly,
        "Upper bound of share.assignment.interval.ms.";
    "group.share.max.delivery.count.limit": Int = "10", Between(5, 25), Medium, ReadOnly,
        "Upper bound of share.delivery.count.limit.";
    "group.share.max.heartbeat.interval.ms": Int = "15000", AtLeast(1), Medium, ReadOnly,
        "Upper bound of share.heartbeat.interval.ms.";
    "group.share.max.partition.max.record.locks": Int = "4000", Between(2_000, 10_000), Medium, ReadOnly,
        "Upper bound of share.partition.max.record.locks.";
    "group.share.max.record.lock.duration.ms": Int = "60000", Between(30_000, 3_600_000), Medium, ReadOnly,
        "Upper bound of share.record.lock.duration.ms.";
    "group.share.max.session.timeout.ms": Int = "60000", AtLeast(1), Medium, ReadOnly,
        "Upper bound of share.session.timeout.ms.";
    "group.share.max.share.sessions": Int = "2000", AtLeast(1), Medium, ReadOnly,
        "Most share sessions of a broker.";
    "group.share.max.size": Int = "200", Between(1, 1_000), Medium, ReadOnly,
        "Most members of a share group.";
    "group.share.min.assignment.interval.ms": Int = "0", AtLeast(0), Medium, ReadOnly,
        "Lower bound of share.assignment.interval.ms.";
    "group.share.min.delivery.count.limit": Int = "2", Between(2, 5), Medium, ReadOnly,
        "Lower bound of share.delivery.count.limit.";
    "group.share.min.heartbeat.interval.ms": Int = "5000", AtLeast(1), Medium, ReadOnly,
        "Lower bound of share.heartbeat.interval.ms.";
    "group.share.min.partition.max.record.locks": Int = "100", Between(100, 2_000), Medium, ReadOnly,
        "Lower bound of share.partition.max.record.locks.";
    "group.share.min.record.lock.duration.ms": Int = "15000", Between(1_000, 30_000), Medium, ReadOnly,
        "Lower bound of share.record.lock.duration.ms.";
    "group.share.min.session.timeout.ms": Int = "45000", AtLeast(1), Medium, ReadOnly,
        "Lower bound of share.session.timeout.ms.";
    "group.share.partition.max.record.locks": Int = "2000", Between(100, 10_000), Medium, ReadOnly,
        "Most records of a partition that a share group may hold at once.";
    "group.share.persister.class.name": String = "org.apache.kafka.server.share.persister.DefaultStatePersister", Any, Internal, ReadOnly,
        "Plug-in that stores the state of share groups.";
    "group.share.record.lock.duration.ms": Int = "30000", Between(1_000, 3_600_000), Medium, ReadOnly,
        "How long a member of a share group may hold a record.";
    "group.share.session.timeout.ms": Int = "45000", AtLeast(1), Medium, ReadOnly,
        "Without a heartbeat for this long a member leaves its share group.";
    "group.streams.acceptable.recovery.lag": Long = "10000", AtLeast(0), Internal, ReadOnly,
        "Largest lag, in offsets, at which a replica of a task may become active.";
    "group.streams.assignment.interval.ms": Int = "1000", AtLeast(0), Medium, ClusterWide,
        "Least time between two assignments of a streams group.";
    "group.streams.assignor.offload.enable": Boolean = "true", Any, Internal, ClusterWide,
        "Whether streams groups are assigned in a thread of their own.";
    "group.streams.assignors": List = "sticky", FullList, Medium, ReadOnly,
        "Server-side assignors of streams groups; the first is the default.";
    "group.streams.heartbeat.interval.ms": Int = "5000", AtLeast(1), Medium, ReadOnly,
        "How often members of streams groups are told to send heartbeats.";
    "group.streams.initial.rebalance.delay.ms": Int = "3000", AtLeast(0), Medium, ReadOnly,
        "How long an empty streams group waits for more members before it first rebalances.";
    "group.streams.max.assignment.interval.ms": Int = "15000", AtLeast(0), Medium, ReadOnly,
        "Upper bound of streams.assignment.interval.ms.";
    "group.streams.max.heartbeat.interval.ms": Int = "15000", AtLeast(1), Medium, ReadOnly,
        "Upper bound of streams.heartbeat.interval.ms.";
    "group.streams.max.session.timeout.ms": Int = "60000", AtLeast(1), Medium, ReadOnly,
        "Upper bound of streams.session.timeout.ms.";
    "group.streams.max.size": Int = "2147483647", AtLeast(1), Medium, ReadOnly,
        "Most members of a streams group.";
    "group.streams.max.standby.replicas": Int = "2", AtLeast(0), Medium, ReadOnly,
        "Upper bound of streams.num.standby.replicas.";
    "group.streams.max.warmup.replicas": Int = "20", AtLeast(0), Internal, ReadOnly,
        "Upper bound of streams.num.warmup.replicas.";
    "group.streams.min.assignment.interval.ms": Int = "0", AtLeast(0), Medium, ReadOnly,
        "Lower bound of streams.assignment.interval.ms.";
    "group.streams.min.heartbeat.interval.ms": Int = "5000", AtLeast(1), Medium, ReadOnly,
        "Lower bound of streams.heartbeat.interval.ms.";
    "group.streams.min.session.timeout.ms": Int = "45000", AtLeast(1), Medium, ReadOnly,
        "Lower bound of streams.session.timeout.ms.";
    "group.streams.min.task.offset.interval.ms": Int = "15000", AtLeast(1), Internal, ReadOnly,
        "Lower bound of streams.task.offset.interval.ms.";
    "group.streams.num.standby.replicas": Int = "0", AtLeast(0), Medium, ReadOnly,
        "Standby replicas of each task of a streams group.";
    "group.streams.num.warmup.replicas": Int = "2", AtLeast(0), Internal, ReadOnly,
        "Most tasks of a streams group that warm up at once.";
    "group.streams.rack.aware.assignment.tags": List = "", List, Low, ReadOnly,
        "Client tags over which standby replicas are spread.";
    "group.streams.session.timeout.ms": Int = "45000", AtLeast(1), Medium, ReadOnly,
        "Without a heartbeat for this long a member leaves its streams group.";
    "group.streams.task.offset.interval.ms": Int = "60000", AtLeast(1), Internal, ReadOnly,
        "How often members of streams groups report the offsets of their tasks.";
    "group.streams.topology.description.plugin.class": Class = null, Any, Medium, ReadOnly,
        "Plug-in that stores descriptions of topologies.";
    "offset.metadata.max.bytes": Int = "4096", Any, High, ReadOnly,
        "Longest text that a consumer may store with an offset.";
    "offsets.commit.timeout.ms": Int = "5000", AtLeast(1), High, ReadOnly,
        "How long a commit of offsets waits until all replicas have it.";
    "offsets.load.buffer.size": Int = "5242880", AtLeast(1), High, ReadOnly,
        "Bytes read at once when offsets are loaded.";
    "offsets.retention.check.interval.ms": Long = "600000", AtLeast(1), High, ReadOnly,
        "How often expired offsets are looked for.";
    "offsets.retention.minutes": Int = "10080", AtLeast(1), High, ReadOnly,
        "How long the offsets of an empty group are kept.";
    "offsets.topic.compression.codec": Int = "0", Any, High, ReadOnly,
        "Codec for large batches of the offsets topic, by number: 0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd.";
    "offsets.topic.num.partitions": Int = "50", AtLeast(1), High, ReadOnly,
        "Partitions of the offsets topic. Never to be changed after it exists.";
    "offsets.topic.replication.factor": Short = "3", AtLeast(1), High, ReadOnly,
        "Replicas of each partition of the offsets topic.";
    "offsets.topic.segment.bytes": Int = "104857600", AtLeast(1), High, ReadOnly,
        "Size at which a segment of the offsets topic is closed.";
    "share.coordinator.append.linger.ms": Int = "-1", AtLeast(-1), Medium, ReadOnly,
        "How long a share coordinator gathers records before it writes them. -1 adapts.";
    "share.coordinator.cached.buffer.max.bytes": Int = "1048588", AtLeast(524_288), Medium, ClusterWide,
        "Largest write buffer that a share coordinator keeps for the next time.";
    "share.coordinator.cold.partition.snapshot.interval.ms": Int = "300000", AtLeast(1), Internal, ReadOnly,
        "How often the state of idle share partitions is snapshotted.";
    "share.coordinator.load.buffer.size": Int = "5242880", AtLeast(1), High, ReadOnly,
        "Bytes read at once when share state is loaded.";
    "share.coordinator.snapshot.update.records.per.snapshot": Int = "500", Between(0, 500), Medium, ReadOnly,
        "Updates of a share partition's state between two snapshots.";
    "share.coordinator.state.topic.compression.codec": Int = "0", Any, High, ReadOnly,
        "Codec of the share state topic, by number. 0 is none.";
    "share.coordinator.state.topic.min.isr": Short = "2", AtLeast(1), High, ReadOnly,
        "min.insync.replicas of the share state topic.";
    "share.coordinator.state.topic.num.partitions": Int = "50", AtLeast(1), High, ReadOnly,
        "Partitions of the share state topic. Never to be changed after it exists.";
    "share.coordinator.state.topic.prune.interval.ms": Int = "300000", AtLeast(1), Internal, ReadOnly,
        "How often obsolete records are pruned from the share state topic.";
    "share.coordinator.state.topic.replication.factor": Short = "3", AtLeast(1), High, ReadOnly,
        "Replicas of each partition of the share state topic.";
    "share.coordinator.state.topic.segment.bytes": Int = "104857600", AtLeast(1), High, ReadOnly,
        "Size at which a segment of the share state topic is closed.";
    "share.coordinator.threads": Int = "1", AtLeast(1), Medium, ReadOnly,
        "Threads of share coordinators.";
    "share.coordinator.write.timeout.ms": Int = "5000", AtLeast(1), High, ReadOnly,
        "How long a write of share state waits until all replicas have it.";
    "share.fetch.purgatory.purge.interval.requests": Int = "1000", Any, Medium, ReadOnly,
        "Number of requests between purges of the share fetch purgatory.";
};
