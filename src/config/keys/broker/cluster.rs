//! The keys of `server.properties` for the node, the controllers and the metadata log.

use crate::keys::Validator::*;
use crate::keys::{Key, keys};

pub(super) const CLUSTER: &[Key] = keys! {
    "alter.config.policy.class.name": Class = null, Any, Low, ReadOnly,
        "Plug-in that may refuse changes of settings.";
    "broker.heartbeat.interval.ms": Int = "2000", Any, Medium, ReadOnly,
        "How often a broker tells the controller that it is alive.";
    "broker.id": Int = "-1", Any, High, ReadOnly,
        "Older name of node.id.";
    "broker.rack": String = null, Any, Medium, ReadOnly,
        "Rack or zone of this broker. Replicas of a partition are spread over racks.";
    "broker.session.timeout.ms": Int = "9000", Any, Medium, ReadOnly,
        "Without a heartbeat for this long a broker counts as dead.";
    "config.providers": List = "", List, Low, ClusterWide,
        "Names of the providers that ${provider:path:key} in values may refer to.";
    "controlled.shutdown.enable": Boolean = "true", Any, Medium, ReadOnly,
        "Whether a stopping broker first hands over the partitions it leads.";
    "controller.listener.names": List = required, FullList, High, ReadOnly,
        "Names of the listeners that controllers use. A broker uses the first to reach them.";
    "controller.performance.always.log.threshold.ms": Long = "2000", AtLeast(0), Internal, ReadOnly,
        "Events that take the controller longer than this are always logged.";
    "controller.performance.sample.period.ms": Long = "60000", AtLeast(100), Internal, ReadOnly,
        "Length of the period over which the controller's events are summed up in the log.";
    "controller.quorum.append.linger.ms": Int = "25", AtLeast(0), Medium, ReadOnly,
        "How long the quorum's leader gathers records before it writes them.";
    "controller.quorum.auto.join.enable": Boolean = "false", Any, Low, ReadOnly,
        "Whether a controller joins the voters of a dynamic quorum by itself.";
    "controller.quorum.bootstrap.servers": List = "", Servers, High, ReadOnly,
        "host:port of controllers at which the quorum can be found.";
    "controller.quorum.election.backoff.max.ms": Int = "1000", AtLeast(0), High, ReadOnly,
        "Longest random backoff before a candidate starts another election.";
    "controller.quorum.election.timeout.ms": Int = "1000", AtLeast(0), High, ReadOnly,
        "How long a candidate waits for votes before it gives up.";
    "controller.quorum.fetch.max.bytes": Int = "1048576", AtLeast(1), Low, ReadOnly,
        "Most bytes of the metadata log that are sent at once.";
    "controller.quorum.fetch.snapshot.max.bytes": Int = "1048576", AtLeast(1), Low, ReadOnly,
        "Most bytes of a metadata snapshot that are sent at once.";
    "controller.quorum.fetch.timeout.ms": Int = "2000", AtLeast(0), High, ReadOnly,
        "How long a voter may go without a response from the leader before a new leader is elected.";
    "controller.quorum.request.timeout.ms": Int = "2000", AtLeast(0), Medium, ReadOnly,
        "How long members of the quorum wait for an answer.";
    "controller.quorum.retry.backoff.ms": Int = "20", AtLeast(0), Low, ReadOnly,
        "Backoff before a member of the quorum retries a request.";
    "controller.quorum.voters": List = "", Voters, High, ReadOnly,
        "id@host:port of each controller, for a quorum whose members never change.";
    "controller.quota.window.num": Int = "11", AtLeast(1), Low, ReadOnly,
        "Samples kept for the quota on topic and partition changes.";
    "controller.quota.window.size.seconds": Int = "1", AtLeast(1), Low, ReadOnly,
        "Length of each sample for the quota on topic and partition changes.";
    "controller.socket.timeout.ms": Int = "30000", Any, Medium, ReadOnly,
        "How long a broker waits for the controller's answer.";
    "initial.broker.registration.timeout.ms": Int = "60000", Any, Medium, ReadOnly,
        "A starting broker that cannot register within this time gives up.";
    "internal.metadata.delete.delay.millis": Long = "60000", Any, Internal, ReadOnly,
        "How long deleted files of the metadata log stay. For tests.";
    "internal.metadata.log.segment.bytes": Int = null, Any, Internal, ReadOnly,
        "Size of metadata segments below the usual minimum. For tests.";
    "internal.metadata.max.batch.size.in.bytes": Int = "8388608", Any, Internal, ReadOnly,
        "Largest batch of the metadata log. For tests.";
    "metadata.log.dir": String = null, Any, High, ReadOnly,
        "Directory of the metadata log. Unset means the first of log.dirs.";
    "metadata.log.max.record.bytes.between.snapshots": Long = "20971520", AtLeast(1), High, ReadOnly,
        "A snapshot of the metadata is taken after so many bytes of log.";
    "metadata.log.max.snapshot.interval.ms": Long = "3600000", AtLeast(0), High, ReadOnly,
        "A snapshot of the metadata is taken after so long, if anything has changed. 0 means never.";
    "metadata.log.segment.bytes": Int = "1073741824", AtLeast(8_388_608), High, ReadOnly,
        "Size at which a segment of the metadata log is closed.";
    "metadata.log.segment.ms": Long = "604800000", Any, High, ReadOnly,
        "Age at which a segment of the metadata log is closed.";
    "metadata.max.idle.interval.ms": Int = "500", AtLeast(0), Low, ReadOnly,
        "How often the idle controller writes a no-op record. 0 means never.";
    "metadata.max.retention.bytes": Long = "104857600", Any, High, ReadOnly,
        "Bytes of metadata log and snapshots that are kept.";
    "metadata.max.retention.ms": Long = "604800000", Any, High, ReadOnly,
        "How long metadata log and snapshots are kept.";
    "node.id": Int = required, AtLeast(0), High, ReadOnly,
        "Id of this node, unique in the cluster.";
    "process.roles": List = required, FullListOf(&["broker", "controller"]), High, ReadOnly,
        "Roles of this node: broker, controller, or both.";
    "server.max.startup.time.ms": Long = "9223372036854775807", AtLeast(0), Internal, ReadOnly,
        "A node that has not started within this time gives up.";
    "unstable.api.versions.enable": Boolean = "false", Any, Internal, ReadOnly,
        "Whether unfinished versions of requests are served.";
    "unstable.feature.versions.enable": Boolean = "false", Any, Internal, ReadOnly,
        "Whether unfinished levels of features are allowed.";
};
