//! The keys of `server.properties` for remote storage.

use crate::keys::Validator::*;
use crate::keys::{Key, keys};

pub(super) const REMOTE: &[Key] = keys! {
    "follower.fetch.last.tiered.offset.enable": Boolean = "false", Any, Medium, ClusterWide,
        "Whether a new follower starts after the last offset in remote storage.";
    "remote.fetch.max.wait.ms": Int = "500", AtLeast(1), Medium, ClusterWide,
        "Longest wait of a fetch for remote storage.";
    "remote.list.offsets.request.timeout.ms": Long = "30000", AtLeast(1), Medium, ClusterWide,
        "Longest wait for an offset that only remote storage knows.";
    "remote.log.index.file.cache.total.size.bytes": Long = "1073741824", AtLeast(1), Low, ClusterWide,
        "Disk space for indexes fetched from remote storage.";
    "remote.log.index.file.cache.ttl.ms": Long = "900000", AtLeast(-1), Internal, ReadOnly,
        "How long an index fetched from remote storage is kept unread. -1 means no limit.";
    "remote.log.manager.copier.thread.pool.size": Int = "10", AtLeast(1), Medium, ClusterWide,
        "Threads that copy segments to remote storage.";
    "remote.log.manager.copy.max.bytes.per.second": Long = "9223372036854775807", AtLeast(1), Medium, ClusterWide,
        "Most bytes per second that are copied to remote storage.";
    "remote.log.manager.copy.quota.window.num": Int = "11", AtLeast(1), Medium, ReadOnly,
        "Samples kept to measure uploads to remote storage.";
    "remote.log.manager.copy.quota.window.size.seconds": Int = "1", AtLeast(1), Medium, ReadOnly,
        "Length of each sample that measures uploads to remote storage.";
    "remote.log.manager.expiration.thread.pool.size": Int = "10", AtLeast(1), Medium, ClusterWide,
        "Threads that delete old segments from remote storage.";
    "remote.log.manager.fetch.max.bytes.per.second": Long = "9223372036854775807", AtLeast(1), Medium, ClusterWide,
        "Most bytes per second that are fetched from remote storage.";
    "remote.log.manager.fetch.quota.window.num": Int = "11", AtLeast(1), Medium, ReadOnly,
        "Samples kept to measure fetches from remote storage.";
    "remote.log.manager.fetch.quota.window.size.seconds": Int = "1", AtLeast(1), Medium, ReadOnly,
        "Length of each sample that measures fetches from remote storage.";
    "remote.log.manager.follower.thread.pool.size": Int = "2", AtLeast(1), Medium, ClusterWide,
        "Threads for the remote storage tasks of followed partitions.";
    "remote.log.manager.task.interval.ms": Long = "30000", AtLeast(1), Low, ReadOnly,
        "How often the remote storage tasks of a partition run.";
    "remote.log.manager.task.retry.backoff.max.ms": Long = "30000", AtLeast(1), Internal, ReadOnly,
        "Maximum backoff before a remote storage task is retried.";
    "remote.log.manager.task.retry.backoff.ms": Long = "500", AtLeast(1), Internal, ReadOnly,
        "Initial backoff before a remote storage task is retried.";
    "remote.log.manager.task.retry.jitter": Double = "0.2", BetweenFloats(0.0, 0.5), Internal, ReadOnly,
        "Fraction by which the backoff of remote storage tasks varies at random.";
    "remote.log.manager.thread.pool.size": Int = "2", AtLeast(1), Medium, ReadOnly,
        "Older name of remote.log.manager.follower.thread.pool.size.";
    "remote.log.metadata.custom.metadata.max.bytes": Int = "128", AtLeast(0), Low, ReadOnly,
        "Most bytes that a storage plug-in may note about a segment.";
    "remote.log.metadata.manager.class.name": String = "org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager", NonEmpty, Medium, ReadOnly,
        "Plug-in that keeps the remote log metadata.";
    "remote.log.metadata.manager.class.path": String = null, Any, Medium, ReadOnly,
        "Class path of the plug-in.";
    "remote.log.metadata.manager.impl.prefix": String = "rlmm.config.", NonEmpty, Medium, ReadOnly,
        "Prefix of the plug-in's own settings.";
    "remote.log.metadata.manager.listener.name": String = null, NonEmpty, Medium, ReadOnly,
        "Listener through which the remote log metadata plug-in reaches brokers.";
    "remote.log.reader.max.pending.tasks": Int = "100", AtLeast(1), Medium, ReadOnly,
        "Most reads of remote storage that may wait.";
    "remote.log.reader.threads": Int = "10", AtLeast(1), Medium, ClusterWide,
        "Threads that read remote storage.";
    "remote.log.storage.manager.class.name": String = null, NonEmpty, Medium, ReadOnly,
        "Plug-in that stores segments remotely.";
    "remote.log.storage.manager.class.path": String = null, Any, Medium, ReadOnly,
        "Class path of the plug-in.";
    "remote.log.storage.manager.impl.prefix": String = "rsm.config.", NonEmpty, Medium, ReadOnly,
        "Prefix of the plug-in's own settings.";
    "remote.log.storage.system.enable": Boolean = "false", Any, Medium, ReadOnly,
        "Whether segments may go to remote storage at all.";
};
