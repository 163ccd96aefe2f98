//! The keys of `server.properties` for topics and their logs.

use crate::keys::Validator::*;
use crate::keys::{Key, keys};

pub(super) const LOG: &[Key] = keys! {
    "auto.create.topics.enable": Boolean = "true", Any, High, ReadOnly,
        "Whether asking for a topic that does not exist creates it.";
    "compression.gzip.level": Int = "-1", GzipLevel, Medium, ClusterWide,
        "Level of gzip where the broker compresses. -1 is the codec's own choice.";
    "compression.lz4.level": Int = "9", Between(1, 17), Medium, ClusterWide,
        "Level of LZ4 where the broker compresses.";
    "compression.type": String = "producer", OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]), High, ClusterWide,
        "Codec in which batches are stored. \"producer\" keeps what the producer chose.";
    "compression.zstd.level": Int = "3", Between(-131_072, 22), Medium, ClusterWide,
        "Level of Zstandard where the broker compresses.";
    "cordoned.log.dirs": List = "", List, Medium, PerBroker,
        "Log directories that get no new partitions. * means all.";
    "create.topic.policy.class.name": Class = null, Any, Low, ReadOnly,
        "Plug-in that may refuse new topics.";
    "delete.records.purgatory.purge.interval.requests": Int = "1", Any, Medium, ReadOnly,
        "Number of requests between purges of the DeleteRecords purgatory.";
    "delete.topic.enable": Boolean = "true", Any, High, ReadOnly,
        "Whether topics can be deleted. \
         The controller's value counts.";
    "log.cleaner.backoff.ms": Long = "15000", AtLeast(0), Medium, ClusterWide,
        "How long the cleaner sleeps when there is nothing to clean.";
    "log.cleaner.dedupe.buffer.size": Long = "134217728", Any, Medium, ClusterWide,
        "Memory for the keys of the logs being compacted, all threads together.";
    "log.cleaner.delete.retention.ms": Long = "86400000", AtLeast(0), Medium, ClusterWide,
        "How long tombstones stay in a compacted topic.";
    "log.cleaner.enable": Boolean = "true", Any, Medium, ReadOnly,
        "Whether logs are compacted at all.";
    "log.cleaner.io.buffer.load.factor": Double = "0.9", Any, Medium, ClusterWide,
        "How full the cleaner's table of keys may get.";
    "log.cleaner.io.buffer.size": Int = "524288", AtLeast(0), Medium, ClusterWide,
        "Memory for the cleaner's reads and writes, all threads together.";
    "log.cleaner.io.max.bytes.per.second": Double = "1.7976931348623157E308", Any, Medium, ClusterWide,
        "Most bytes per second that the cleaner reads and writes.";
    "log.cleaner.max.compaction.lag.ms": Long = "9223372036854775807", AtLeast(1), Medium, ClusterWide,
        "How long a record may go uncompacted at most.";
    "log.cleaner.min.cleanable.ratio": Double = "0.5", BetweenFloats(0.0, 1.0), Medium, ClusterWide,
        "Share of a log that must be uncompacted before it is compacted.";
    "log.cleaner.min.compaction.lag.ms": Long = "0", AtLeast(0), Medium, ClusterWide,
        "How long a record stays uncompacted at least.";
    "log.cleaner.threads": Int = "1", AtLeast(0), Medium, ClusterWide,
        "Threads of the cleaner.";
    "log.cleanup.policy": List = "delete", ListOf(&["compact", "delete"]), Medium, ClusterWide,
        "What happens to old segments: delete, compact, both, or nothing at all.";
    "log.dir": List = "/tmp/kafka-logs", FullList, High, ReadOnly,
        "Directory of the logs where log.dirs is not set.";
    "log.dir.failure.timeout.ms": Long = "30000", AtLeast(1), Low, ReadOnly,
        "A broker that cannot tell the controller of a failed directory for this long stops.";
    "log.dirs": List = null, FullList, High, ReadOnly,
        "Directories of the logs.";
    "log.flush.interval.messages": Long = "9223372036854775807", AtLeast(1), High, ClusterWide,
        "Number of messages after which a log is synced to disk. Unsynced messages may be lost in a power failure.";
    "log.flush.interval.ms": Long = null, Any, High, ClusterWide,
        "Time after which a log is synced to disk. Unsynced messages may be lost in a power failure.";
    "log.flush.offset.checkpoint.interval.ms": Int = "60000", AtLeast(0), High, ReadOnly,
        "How often the recovery points of logs are checkpointed.";
    "log.flush.scheduler.interval.ms": Long = "9223372036854775807", Any, High, ReadOnly,
        "How often the broker checks which logs must be synced.";
    "log.flush.start.offset.checkpoint.interval.ms": Int = "60000", AtLeast(0), High, ReadOnly,
        "How often log start offsets are checkpointed.";
    "log.index.interval.bytes": Int = "4096", AtLeast(0), Medium, ClusterWide,
        "Bytes of a log between two entries of its index.";
    "log.index.size.max.bytes": Int = "10485760", AtLeast(4), Medium, ClusterWide,
        "Largest index of a segment.";
    "log.initial.task.delay.ms": Long = "30000", AtLeast(0), Internal, ReadOnly,
        "Delay after startup before background tasks on logs first run.";
    "log.local.retention.bytes": Long = "-2", AtLeast(-2), Medium, ClusterWide,
        "Bytes of a partition that stay local with remote storage. -2 means log.retention.bytes.";
    "log.local.retention.ms": Long = "-2", AtLeast(-2), Medium, ClusterWide,
        "How long records stay local with remote storage. -2 means log.retention.ms.";
    "log.message.timestamp.after.max.ms": Long = "3600000", AtLeast(0), Medium, ClusterWide,
        "How far a record's timestamp may lie in the future.";
    "log.message.timestamp.before.max.ms": Long = "9223372036854775807", AtLeast(0), Medium, ClusterWide,
        "How far a record's timestamp may lie in the past.";
    "log.message.timestamp.type": String = "CreateTime", OneOf(&["CreateTime", "LogAppendTime"]), Medium, ClusterWide,
        "Whose clock a record's timestamp is: the producer's or the broker's.";
    "log.preallocate": Boolean = "false", Any, Medium, ClusterWide,
        "Whether the file of a new segment gets its full size at once.";
    "log.remote.copy.lag.bytes": Long = "-1", AtLeast(-1), Medium, ClusterWide,
        "Bytes of newer data that a partition must have before a segment is uploaded to remote storage. -1 follows local retention.";
    "log.remote.copy.lag.ms": Long = "0", AtLeast(-1), Medium, ClusterWide,
        "Age at which a segment goes to remote storage. -1 follows local retention.";
    "log.retention.bytes": Long = "-1", Any, High, ClusterWide,
        "Bytes of a partition that are kept. -1 means all.";
    "log.retention.check.interval.ms": Long = "300000", AtLeast(1), Medium, ReadOnly,
        "How often retention checks for segments to delete.";
    "log.retention.hours": Int = "168", Any, High, ReadOnly,
        "How long records are kept, in hours. log.retention.minutes and log.retention.ms win.";
    "log.retention.minutes": Int = null, Any, High, ReadOnly,
        "How long records are kept, in minutes. log.retention.ms wins.";
    "log.retention.ms": Long = null, Any, High, ClusterWide,
        "How long records are kept. -1 means for ever.";
    "log.roll.hours": Int = "168", AtLeast(1), High, ReadOnly,
        "Age at which a segment is closed, in hours. log.roll.ms wins.";
    "log.roll.jitter.hours": Int = "0", AtLeast(0), High, ReadOnly,
        "By how much segments may be closed earlier, at random, in hours. log.roll.jitter.ms wins.";
    "log.roll.jitter.ms": Long = null, Any, High, ClusterWide,
        "By how much segments may be closed earlier, at random.";
    "log.roll.ms": Long = null, Any, High, ClusterWide,
        "Age at which a segment is closed.";
    "log.segment.bytes": Int = "1073741824", AtLeast(1_048_576), High, ClusterWide,
        "Size at which a segment is closed.";
    "log.segment.delete.delay.ms": Long = "60000", AtLeast(0), High, ClusterWide,
        "How long the file of a deleted segment is kept for reads in progress.";
    "max.decompressed.message.bytes": Int = "2147483639", Between(1, 2_147_483_639), Medium, ClusterWide,
        "Largest record after decompression. With the default it is 8 times the largest batch.";
    "message.max.bytes": Int = "1048588", AtLeast(0), High, ClusterWide,
        "Largest batch of records, after compression.";
    "num.partitions": Int = "1", AtLeast(1), Medium, ReadOnly,
        "Default number of partitions of a new topic. \
         The controller's value counts for CreateTopics, and a broker's, if it is set, for topics made on demand.";
    "num.recovery.threads.per.data.dir": Int = "2", AtLeast(1), High, ClusterWide,
        "Threads for each log directory that check logs after a crash.";
};
