//! ALL OF VLTAVA'S EXTENSIONS OF KAFKA'S PROTOCOL. A new one gets its number or name here.
//!
//! None of them is a new API or a new metadata record. Kafka's nodes skip, keep or refuse each without harm, so that
//! both kinds of nodes can share a cluster, and other clients get the same bytes as from Kafka.
//!
//! The settings that Kafka does not have are in `config::keys`: the table `OWN`, and the keys with the mark `Own`.

/// Tagged fields. Kafka counts its own up from 0, and skips those that it does not know.
/// Releases up to 0.5.0 also send 30,303, 30,330 and 30,351, so these numbers are taken.
pub mod tag {
    /// In DescribeLogDirs and DescribeQuorum: asks for a node's problems, and returns them ([`crate::problems`]).
    pub const REPORT: u32 = 30_352;
    /// In DescribeQuorum, beside `REPORT`: asks for the problems of the other controllers too. The response has the
    /// tagged fields of each in its entry among the voters.
    pub const STANDBYS: u32 = 30_402;
    /// Empty, in DescribeQuorum between controllers: asks only for the receiver's problems. In
    /// ListPartitionReassignments: asks for what the receiver knows, also without a controller.
    pub const OWN_REPORT: u32 = 30_403;
    /// In DescribeLogDirs between brokers: asks what groups have not read, and returns that ([`crate::unread`]).
    pub const UNREAD: u32 = 30_404;
    /// Empty, in ApiVersions responses: the node runs Vltava (`client::identity`). Releases up to 0.5.0 have it in
    /// their registrations too.
    pub const VLTAVA: u32 = 30_304;
    /// Empty, in ApiVersions responses: the broker can serve diskless topics.
    pub const SERVES_DISKLESS: u32 = 30_305;
    /// Empty, in ApiVersions responses: as a leader, the broker takes writes while a reassignment adds replicas,
    /// because these do not count for the cap of `min.insync.replicas`.
    pub const WRITES_WHILE_ADDING: u32 = 30_349;
    /// In ApiVersions: asks for a node's time and a controller's safety settings, and returns them (`client::survey`).
    pub const SURVEY: u32 = 30_350;
    /// In the principal of an Envelope: the groups of the client's login (`principal`).
    pub const GROUPS: u32 = 30_320;
    /// Beside `GROUPS`: the only further groups that the login may be in. A node that skips it assumes any.
    pub const POSSIBLE_GROUPS: u32 = 30_371;
    /// In responses to DescribeLogDirs and DescribeQuorum: the state of other services (`client::problems`).
    pub const SERVICES: u32 = 30_370;
    /// In ApiVersions, between a node and the active controller: refused credentials (`network::dependency`).
    pub const REFUSALS: u32 = 30_372;
    /// In the quorum's fetches, their responses, and requests of elections: the sender's history (`raft::lineage`).
    pub const LINEAGE: u32 = 30_340;
    /// Empty, in the quorum's fetches: the sender does not follow its controllers.
    pub const OBJECTION: u32 = 30_341;
    /// In a fetch without topics: bytes by which a voter finds out whether an address leads to itself.
    pub const PROBE: u32 = 30_342;
    /// In DescribeQuorum: asks for the state of the healer, and returns it ([`crate::healer`]).
    pub const HEALER_STATE: u32 = 30_305;
    /// In BrokerHeartbeat requests: the broker's disks and traffic (`healer::load`).
    pub const LOAD: u32 = 30_306;
    /// In BrokerHeartbeat requests: the ends of logs without a leader ([`crate::log_ends`]). In DescribeLogDirs: asks
    /// for them, and returns them.
    pub const LOG_ENDS: u32 = 30_329;
    /// In Fetch: asks why a partition has no records, and returns the end of the gap (`client::consumer::gap`).
    pub const GAP: u32 = 30_307;
    /// In DescribeCluster: asks whether a node is empty, joining or stopping, and returns that (`client::membership`).
    pub const MEMBERSHIP: u32 = 30_308;
    /// In DescribeLogDirs: asks what can be undone, and returns that ([`crate::undo::Holdings`]). In OffsetCommit: the
    /// offsets are those of a topic that is being restored ([`crate::undo::Restoring`]).
    pub const UNDO: u32 = 30_380;
    /// In IncrementalAlterConfigs and OffsetCommit: the id of the act that the request takes back.
    pub const UNDOES: u32 = 30_381;
    /// In the topics of WriteTxnMarkers, and of a broker's AddPartitionsToTxn: the id that the sender knows under that
    /// name. A receiver that knows another one refuses for now (`transactions::deleted_topics`).
    pub const TOPIC_ID: u32 = 30_382;
    /// In a follower's Fetch, and in the partitions of its response: the leader sends ahead ([`crate::stream`]).
    pub const STREAM: u32 = 30_390;
    /// In the partitions of a response to a follower that lags: the offset from which on the leader has all tombstones
    /// and markers. It removes none until the follower is in sync (`replicas::tombstones`).
    pub const COMPLETE_FROM: u32 = 30_391;
    /// In the partitions of Fetch and ListOffsets responses to a follower: the reasons for the leader's log start, and
    /// how far it is compacted (`log::removals`).
    pub const REMOVALS: u32 = 30_400;
    /// In DescribeConfigs: asks for the release of the node. The response has it as text, if the user may see the
    /// node's settings.
    pub const RELEASE: u32 = 30_406;
    /// In DescribeLogDirs: a question for the comparison of replicas, and its answer ([`crate::comparison`]).
    pub const COMPARISON: u32 = 30_392;
    /// Empty, in Metadata for all topics: asks for those too that the user may not describe, each with its error. The
    /// response has the field if it names them, which needs `Describe` on the cluster, as DescribeLogDirs does.
    pub const HIDDEN_TOPICS: u32 = 30_393;
    /// Empty, in OffsetCommit and InitProducerId: an administrator has given the order, and no client of the data.
    pub const BY_ADMIN: u32 = 30_463;
    /// In DescribeLogDirs: asks which topics have encrypted files on the broker. The response has their names, with
    /// commas between them.
    pub const ENCRYPTED: u32 = 30_487;
    /// In DescribeLogDirs: asks for the broker's clients, and returns them ([`crate::usage`]).
    pub const CLIENTS: u32 = 30_394;
    /// In DescribeLogDirs: asks when topics were last used, and returns that ([`crate::topic_usage`]).
    pub const TOPIC_USAGE: u32 = 30_530;
    /// In DescribeLogDirs between brokers: what the sender knows of the use of topics. Empty in the response.
    pub const SHARED_USES: u32 = 30_531;
    /// Empty, in ApiVersions: a person or a check looks at records through this connection, which is no use of a topic.
    pub const ONLY_LOOKS: u32 = 30_532;
    /// In DescribeLogDirs: asks for the Iceberg tables, and returns them ([`crate::tables`]).
    pub const TABLES: u32 = 30_395;
    /// In the partitions of AlterPartition, and in the metadata records of partitions: the records of earlier epochs
    /// that a leader commits ([`crate::log_ends::Inherited`]).
    pub const INHERITED: u32 = 30_396;
    /// Where `INHERITED` may be: how far a command has deleted the records ([`crate::ordered_start`]).
    pub const ORDERED_START: u32 = 30_419;
    /// In the partitions of a metadata snapshot: since when all elections were clean (`metadata::topics::CleanSince`).
    pub const CLEAN_SINCE: u32 = 30_423;
    /// In DescribeLogDirs: asks for the cluster's history, and returns it. In ApiVersions, between a node and the
    /// active controller: the events that the other lacks ([`crate::events`]).
    pub const EVENTS: u32 = 30_401;
    /// In DescribeConfigs: a question of a switch or a link, and its answer ([`crate::mirrors::questions`]).
    pub const SWITCH: u32 = 30_405;
    /// In a mirror's Fetch: the reader stores records unencrypted, except those of the topics whose ids follow. So the
    /// other encrypted topics get POLICY_VIOLATION.
    pub const CLEAR_COPY: u32 = 30_461;
    /// In OffsetCommit, and in the stored offsets: four bytes that tell from where a link has copied them. In the
    /// groups of OffsetFetch: the offsets with that origin are left out.
    pub const ORIGIN: u32 = 30_407;
    /// In the snapshots of share partitions, and in the partitions of ReadShareGroupState responses: the leader epoch
    /// in which the start offset was set, as four bytes. Absent once the group has made progress from there.
    pub const SET_IN_EPOCH: u32 = 30_447;
    /// DescribeLogDirs: asks what the tenants use, and has the answer ([`crate::tenants`]).
    pub const TENANTS: u32 = 30_408;
    /// In the controller's response to a broker's reports on mirrors: the last offset of the metadata
    /// log on which it has decided, as eight bytes.
    pub const DECIDED_AT: u32 = 30_409;
    /// In DescribeLogDirs: asks for the captures, and returns them. In IncrementalAlterConfigs: the change of a
    /// capture, and what its examination has found ([`crate::captures`]).
    pub const CAPTURES: u32 = 30_410;
    /// In a broker's CreateDelegationToken, and in the token's record: a byte each for the places that have the owner
    /// and the requester (`metadata::access::UserSource`).
    pub const USER_SOURCES: u32 = 30_488;
}

/// Supported features in the registrations of nodes. They are never finalized. A controller of Kafka stores them too,
/// so the metadata tells what each node can do, also one that is down (`metadata::support`).
pub mod feature {
    /// The node runs Vltava.
    pub const NODE: &str = "vltava.node";
    /// The node reports and compares log ends (`controller::best_copy`), and keeps the records that it cuts.
    pub const RECOVERY: &str = "vltava.recovery";
    /// The node records destructive acts, and keeps what they destroy (`metadata::undo`).
    pub const UNDO: &str = "vltava.undo";
    /// The broker sends records to followers before they ask ([`crate::stream`]).
    pub const STREAM: &str = "vltava.stream";
    /// The broker keeps tombstones for replicas that lag, and compares replicas ([`crate::comparison`]).
    pub const COMPARISON: &str = "vltava.comparison";
    /// The node applies ACLs for groups and roles (`security::groups`).
    pub const GROUPS: &str = "vltava.authorizer.groups";
    /// The node has an authorizer, and applies `masked.tags` (`api::masks`).
    pub const MASKS: &str = "vltava.masks";
    /// The broker has `iceberg.location`, and writes tables.
    pub const TABLES: &str = "vltava.tables";
    /// The node fences topics, and takes part in switches ([`crate::mirrors::switch`]).
    pub const SWITCH: &str = "vltava.switch";
    /// The node knows links that rename or that the source opens, pseudonyms, `masked.except`, and tenants' limits.
    pub const PLATFORMS: &str = "vltava.platforms";
    /// The controller keeps leaders in the racks of `leader.racks` (`metadata::leader_racks`).
    pub const LEADER_RACKS: &str = "vltava.leader.racks";
    /// The node knows captures ([`crate::captures`]).
    pub const CAPTURES: &str = "vltava.captures";
    /// The broker notes when topics are used ([`crate::topic_usage`]).
    pub const TOPIC_USAGE: &str = "vltava.topic.usage";
}

/// Headers of records.
pub mod header {
    /// The reader has got the record with masked `fields`, or with an emptied `value` (`api::masks`).
    pub const MASKED: &str = "vltava.masked";
    /// A capture has written the record's row again, in a repair (`crate::captures`).
    pub const REPAIR: &str = "vltava.repair";
    /// The record's row lacks a large value, but its capture knows that a later record deletes it.
    pub const OUTDATED: &str = "vltava.outdated";

    /// Whether a record has the header [`MASKED`].
    pub fn is_masked(record: &crate::wire::records::Record<'_>) -> bool {
        let mut headers = record.headers;
        headers.any(|header| header.key == MASKED.as_bytes())
    }
}

/// Resource types of DescribeConfigs and IncrementalAlterConfigs, for [`crate::mirrors`]. Kafka refuses them.
pub mod mirror_resource {
    /// A link, by name.
    pub const LINK: i8 = 100;
    /// A mirrored topic, by name.
    pub const TOPIC: i8 = 101;
    /// A broker's report on a mirrored topic (by id) or partition (by `id:number`). With a link's name, it returns the
    /// result of that link's last metadata sync.
    pub const REPORT: i8 = 102;
    /// A preview of the records that a start (`link:topic`) or a recovery (`:topic`) would remove.
    pub const PREVIEW: i8 = 103;
    /// The switch with another cluster, by that cluster's id.
    pub const SWITCH: i8 = 104;
}

/// The resource type of IncrementalAlterConfigs for the entry of a table ([`crate::tables`]). Kafka refuses it.
pub const TABLE_RESOURCE: i8 = 110;

/// The resource type of IncrementalAlterConfigs for a capture ([`crate::captures`]). Kafka refuses it.
pub const CAPTURE_RESOURCE: i8 = 111;

/// Contents of an Envelope on the listener between brokers (`api::schemas::envelope`). They begin with a number that is
/// no API. Kafka closes the connection.
pub mod envelope {
    /// All further requests of this connection are those of the envelope's client.
    pub const ACT: &[u8] = b"\xff\xff\x00";
    /// A change for the registry's writer: a line of JSON and the body follow. The response is offset, status, body.
    pub const CHANGE: &[u8] = b"\xff\xff\x01";
}

/// Texts in the dynamic settings of all brokers, which Kafka's nodes keep and ignore.
pub mod setting {
    /// The prefix of the duplicates of topics' own settings (`metadata::own_settings`).
    pub const TOPIC: &str = "vltava.topic:";
    /// The prefix of the duplicates of groups' own settings.
    pub const GROUP: &str = "vltava.group:";
    /// The prefix of the links and states of mirrors (`metadata::mirrors`).
    pub const MIRROR: &str = "vltava.mirror:";
    /// The prefix of the destructive acts that can be undone (`metadata::undo`).
    pub const UNDO: &str = "vltava.undo:";
    /// The prefix of the entries of Iceberg tables (`metadata::tables`).
    pub const TABLE: &str = "vltava.table:";
    /// The prefix of captures (`metadata::captures`).
    pub const CAPTURE: &str = "vltava.capture:";
    /// Only in CreateTopics, where Kafka refuses it: the new topic begins with kept records ([`crate::undo::Source`]).
    pub const UNDO_SOURCE: &str = "vltava.undo.source";
    /// The healer's moves in progress (`healer::journal`).
    pub const HEALER_JOURNAL: &str = "healer.journal";
}

/// A topic's id in a request that otherwise has only its name, which a later topic may have too.
pub mod topic_id {
    use super::tag;
    use crate::types::TopicId;
    use crate::wire::codec::UnknownTags;

    /// Returns tagged fields with a topic's id.
    pub fn naming(id: TopicId) -> UnknownTags {
        let mut tags = UnknownTags::default();
        tags.push(tag::TOPIC_ID, id.as_bytes());
        tags
    }

    /// Whether a request with these tagged fields may be meant for the topic `id`: they have this id,
    /// or none.
    pub fn may_mean(tags: &UnknownTags, id: TopicId) -> bool {
        tags.get(tag::TOPIC_ID).is_none_or(|named| named == id.as_bytes())
    }
}
