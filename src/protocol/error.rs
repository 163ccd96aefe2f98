//! The protocol's error codes, our own errors, and the conversions between them.
//!
//! Machines and handlers answer with an [`ErrorCode`], or an [`ApiError`] where the message matters. Code that uses
//! files and sockets returns [`Error`]. Errors are logged where they are handled, not on the way there.

use std::{fmt, io};

use rustix::io::Errno;

macro_rules! retriable {
    (retriable) => {
        true
    };
    (final) => {
        false
    };
}

macro_rules! error_codes {
    ($($name:ident = $code:literal, $kafka:literal, $kind:ident, $message:literal;)*) => {
        /// An error of the protocol, under Kafka's number.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
        #[repr(i16)]
        pub enum ErrorCode {
            $($name = $code,)*
        }

        impl ErrorCode {
            /// Every code, by number.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// The code of a number on the wire; none for a number that Kafka does not know.
            pub fn from_code(code: i16) -> Option<Self> {
                match code {
                    $($code => Some(Self::$name),)*
                    _ => None,
                }
            }

            /// Kafka's constant, such as `UNKNOWN_TOPIC_OR_PARTITION`.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$name => $kafka,)*
                }
            }

            /// The standard text. A few are Kafka's, because programs match them: see `docs/reference/messages.md`.
            pub const fn message(self) -> &'static str {
                match self {
                    $(Self::$name => $message,)*
                }
            }

            /// Whether a client may send the same request again.
            pub const fn is_retriable(self) -> bool {
                match self {
                    $(Self::$name => retriable!($kind),)*
                }
            }
        }
    };
}

error_codes! {
    UnknownServerError = -1, "UNKNOWN_SERVER_ERROR", final, "The node has failed in an unforeseen way. Its log says more.";
    None = 0, "NONE", final, "";
    OffsetOutOfRange = 1, "OFFSET_OUT_OF_RANGE", final, "The offset lies before the start of the log or after its end.";
    CorruptMessage = 2, "CORRUPT_MESSAGE", retriable, "The batch is corrupt: its checksum, a length or a record is wrong.";
    UnknownTopicOrPartition = 3, "UNKNOWN_TOPIC_OR_PARTITION", retriable, "This server does not host this topic-partition.";
    InvalidFetchSize = 4, "INVALID_FETCH_SIZE", final, "The fetch asks for an impossible number of bytes.";
    LeaderNotAvailable = 5, "LEADER_NOT_AVAILABLE", retriable, "The partition has no leader at the moment.";
    NotLeaderOrFollower = 6, "NOT_LEADER_OR_FOLLOWER", retriable, "This broker does not lead the partition, or has no replica of it.";
    RequestTimedOut = 7, "REQUEST_TIMED_OUT", retriable, "The work timed out before an answer was ready.";
    BrokerNotAvailable = 8, "BROKER_NOT_AVAILABLE", final, "That broker cannot be reached.";
    ReplicaNotAvailable = 9, "REPLICA_NOT_AVAILABLE", retriable, "A replica of the partition is offline, or is not on this broker.";
    MessageTooLarge = 10, "MESSAGE_TOO_LARGE", final, "The batch is larger than max.message.bytes allows.";
    StaleControllerEpoch = 11, "STALE_CONTROLLER_EPOCH", final, "A newer controller has taken over.";
    OffsetMetadataTooLarge = 12, "OFFSET_METADATA_TOO_LARGE", final, "The text beside the offset is longer than offset.metadata.max.bytes.";
    NetworkException = 13, "NETWORK_EXCEPTION", retriable, "The connection closed without an answer.";
    CoordinatorLoadInProgress = 14, "COORDINATOR_LOAD_IN_PROGRESS", retriable, "The coordinator is still reading its state from the log.";
    CoordinatorNotAvailable = 15, "COORDINATOR_NOT_AVAILABLE", retriable, "No coordinator serves this group or transactional id at the moment.";
    NotCoordinator = 16, "NOT_COORDINATOR", retriable, "Another broker coordinates this group or transactional id.";
    InvalidTopicException = 17, "INVALID_TOPIC_EXCEPTION", final, "The topic's name is invalid, or the topic does not allow this.";
    RecordListTooLarge = 18, "RECORD_LIST_TOO_LARGE", final, "The batch does not fit into one segment.";
    NotEnoughReplicas = 19, "NOT_ENOUGH_REPLICAS", retriable, "Nothing was written: fewer replicas are in sync than min.insync.replicas.";
    NotEnoughReplicasAfterAppend = 20, "NOT_ENOUGH_REPLICAS_AFTER_APPEND", retriable, "The leader has the records, but fewer replicas than min.insync.replicas have confirmed them.";
    InvalidRequiredAcks = 21, "INVALID_REQUIRED_ACKS", final, "acks must be 0, 1 or -1.";
    IllegalGeneration = 22, "ILLEGAL_GENERATION", final, "The group is in another generation.";
    InconsistentGroupProtocol = 23, "INCONSISTENT_GROUP_PROTOCOL", final, "The member names no protocol that the whole group has.";
    InvalidGroupId = 24, "INVALID_GROUP_ID", final, "A group cannot have this name.";
    UnknownMemberId = 25, "UNKNOWN_MEMBER_ID", final, "The group has no member with this id.";
    InvalidSessionTimeout = 26, "INVALID_SESSION_TIMEOUT", final, "session.timeout.ms must lie between group.min.session.timeout.ms and group.max.session.timeout.ms.";
    RebalanceInProgress = 27, "REBALANCE_IN_PROGRESS", final, "A rebalance has begun: join the group again.";
    InvalidCommitOffsetSize = 28, "INVALID_COMMIT_OFFSET_SIZE", final, "The commit is too large to be stored.";
    TopicAuthorizationFailed = 29, "TOPIC_AUTHORIZATION_FAILED", final, "Topic authorization failed.";
    GroupAuthorizationFailed = 30, "GROUP_AUTHORIZATION_FAILED", final, "Group authorization failed.";
    ClusterAuthorizationFailed = 31, "CLUSTER_AUTHORIZATION_FAILED", final, "Cluster authorization failed.";
    InvalidTimestamp = 32, "INVALID_TIMESTAMP", final, "A record's timestamp is further from the broker's clock than the topic allows.";
    UnsupportedSaslMechanism = 33, "UNSUPPORTED_SASL_MECHANISM", final, "This listener does not offer that SASL mechanism.";
    IllegalSaslState = 34, "ILLEGAL_SASL_STATE", final, "The request does not fit this step of the SASL login.";
    UnsupportedVersion = 35, "UNSUPPORTED_VERSION", final, "This request, or this version of it, is not supported.";
    TopicAlreadyExists = 36, "TOPIC_ALREADY_EXISTS", final, "The topic already exists.";
    InvalidPartitions = 37, "INVALID_PARTITIONS", final, "The topic cannot have this number of partitions.";
    InvalidReplicationFactor = 38, "INVALID_REPLICATION_FACTOR", final, "The replication factor must lie between 1 and the number of usable brokers.";
    InvalidReplicaAssignment = 39, "INVALID_REPLICA_ASSIGNMENT", final, "The replicas cannot be placed as listed.";
    InvalidConfig = 40, "INVALID_CONFIG", final, "A setting has an invalid name or value.";
    NotController = 41, "NOT_CONTROLLER", retriable, "This node is not the active controller.";
    InvalidRequest = 42, "INVALID_REQUEST", final, "The request breaks a rule of the protocol. The node's log may say which.";
    UnsupportedForMessageFormat = 43, "UNSUPPORTED_FOR_MESSAGE_FORMAT", final, "The format of the stored records does not allow this.";
    PolicyViolation = 44, "POLICY_VIOLATION", final, "A policy of the cluster forbids this.";
    OutOfOrderSequenceNumber = 45, "OUT_OF_ORDER_SEQUENCE_NUMBER", final, "The batch's sequence does not follow the producer's last one.";
    DuplicateSequenceNumber = 46, "DUPLICATE_SEQUENCE_NUMBER", final, "A batch with this sequence is stored already.";
    InvalidProducerEpoch = 47, "INVALID_PRODUCER_EPOCH", final, "The producer's epoch is out of date.";
    InvalidTxnState = 48, "INVALID_TXN_STATE", final, "The transaction's state does not allow this step.";
    InvalidProducerIdMapping = 49, "INVALID_PRODUCER_ID_MAPPING", final, "The producer id does not belong to this transactional id.";
    InvalidTransactionTimeout = 50, "INVALID_TRANSACTION_TIMEOUT", final, "transaction.timeout.ms must lie between 1 and the broker's transaction.max.timeout.ms.";
    ConcurrentTransactions = 51, "CONCURRENT_TRANSACTIONS", retriable, "The transaction's previous step is not finished yet.";
    TransactionCoordinatorFenced = 52, "TRANSACTION_COORDINATOR_FENCED", final, "The marker comes from a coordinator that has been replaced.";
    TransactionalIdAuthorizationFailed = 53, "TRANSACTIONAL_ID_AUTHORIZATION_FAILED", final, "Transactional Id authorization failed.";
    SecurityDisabled = 54, "SECURITY_DISABLED", final, "The cluster runs without an authorizer.";
    OperationNotAttempted = 55, "OPERATION_NOT_ATTEMPTED", final, "This part was skipped because another part of the request has failed.";
    KafkaStorageError = 56, "KAFKA_STORAGE_ERROR", retriable, "The broker cannot read or write the partition's files.";
    LogDirNotFound = 57, "LOG_DIR_NOT_FOUND", final, "The path is not in the broker's log.dirs.";
    SaslAuthenticationFailed = 58, "SASL_AUTHENTICATION_FAILED", final, "SASL Authentication failed.";
    UnknownProducerId = 59, "UNKNOWN_PRODUCER_ID", final, "The partition does not know this producer, or has forgotten it.";
    ReassignmentInProgress = 60, "REASSIGNMENT_IN_PROGRESS", final, "The partition's replicas are being moved.";
    DelegationTokenAuthDisabled = 61, "DELEGATION_TOKEN_AUTH_DISABLED", final, "Tokens are switched off: delegation.token.secret.key is not set.";
    DelegationTokenNotFound = 62, "DELEGATION_TOKEN_NOT_FOUND", final, "There is no such token.";
    DelegationTokenOwnerMismatch = 63, "DELEGATION_TOKEN_OWNER_MISMATCH", final, "Only the token's owner and its renewers may do this.";
    DelegationTokenRequestNotAllowed = 64, "DELEGATION_TOKEN_REQUEST_NOT_ALLOWED", final, "Managing tokens needs a login, and not one with a token.";
    DelegationTokenAuthorizationFailed = 65, "DELEGATION_TOKEN_AUTHORIZATION_FAILED", final, "Delegation Token authorization failed.";
    DelegationTokenExpired = 66, "DELEGATION_TOKEN_EXPIRED", final, "The token has expired.";
    InvalidPrincipalType = 67, "INVALID_PRINCIPAL_TYPE", final, "Principals of this type cannot be used here.";
    NonEmptyGroup = 68, "NON_EMPTY_GROUP", final, "The group is not empty.";
    GroupIdNotFound = 69, "GROUP_ID_NOT_FOUND", final, "The group id does not exist.";
    FetchSessionIdNotFound = 70, "FETCH_SESSION_ID_NOT_FOUND", retriable, "The broker has no such fetch session.";
    InvalidFetchSessionEpoch = 71, "INVALID_FETCH_SESSION_EPOCH", retriable, "The fetch is out of turn in its session.";
    ListenerNotFound = 72, "LISTENER_NOT_FOUND", retriable, "The partition's leader lacks the listener that this client uses.";
    TopicDeletionDisabled = 73, "TOPIC_DELETION_DISABLED", final, "Topics cannot be deleted: delete.topic.enable is false.";
    FencedLeaderEpoch = 74, "FENCED_LEADER_EPOCH", retriable, "The sender's leader epoch is out of date.";
    UnknownLeaderEpoch = 75, "UNKNOWN_LEADER_EPOCH", retriable, "This broker has not heard of that leader epoch yet.";
    UnsupportedCompressionType = 76, "UNSUPPORTED_COMPRESSION_TYPE", final, "This version of the request cannot carry the records' compression.";
    StaleBrokerEpoch = 77, "STALE_BROKER_EPOCH", final, "The broker has registered again since that epoch.";
    OffsetNotAvailable = 78, "OFFSET_NOT_AVAILABLE", retriable, "The new leader does not know its high watermark yet.";
    MemberIdRequired = 79, "MEMBER_ID_REQUIRED", final, "Join again with the member id from this answer.";
    PreferredLeaderNotAvailable = 80, "PREFERRED_LEADER_NOT_AVAILABLE", retriable, "The preferred leader was not available.";
    GroupMaxSizeReached = 81, "GROUP_MAX_SIZE_REACHED", final, "The group is full.";
    FencedInstanceId = 82, "FENCED_INSTANCE_ID", final, "Another consumer has taken this group.instance.id over.";
    EligibleLeadersNotAvailable = 83, "ELIGIBLE_LEADERS_NOT_AVAILABLE", retriable, "No running replica may lead the partition.";
    ElectionNotNeeded = 84, "ELECTION_NOT_NEEDED", retriable, "The partition already has the leader that this election would give it.";
    NoReassignmentInProgress = 85, "NO_REASSIGNMENT_IN_PROGRESS", final, "The partition's replicas are not being moved.";
    GroupSubscribedToTopic = 86, "GROUP_SUBSCRIBED_TO_TOPIC", final, "The group still subscribes to the topic, so its offsets stay.";
    InvalidRecord = 87, "INVALID_RECORD", final, "A record breaks a rule of the topic or of the format.";
    UnstableOffsetCommit = 88, "UNSTABLE_OFFSET_COMMIT", retriable, "An open transaction or a pending commit may still change these offsets.";
    ThrottlingQuotaExceeded = 89, "THROTTLING_QUOTA_EXCEEDED", retriable, "The quota is used up for now.";
    ProducerFenced = 90, "PRODUCER_FENCED", final, "This producer is fenced: another has taken its transactional.id over.";
    ResourceNotFound = 91, "RESOURCE_NOT_FOUND", final, "The request names something that does not exist.";
    DuplicateResource = 92, "DUPLICATE_RESOURCE", final, "The request names the same thing twice.";
    UnacceptableCredential = 93, "UNACCEPTABLE_CREDENTIAL", final, "The credential's name, password or iterations are not acceptable.";
    InconsistentVoterSet = 94, "INCONSISTENT_VOTER_SET", final, "The two nodes disagree about the voters.";
    InvalidUpdateVersion = 95, "INVALID_UPDATE_VERSION", final, "The feature cannot be set to this level.";
    FeatureUpdateFailed = 96, "FEATURE_UPDATE_FAILED", final, "The controller could not store the feature levels.";
    PrincipalDeserializationFailure = 97, "PRINCIPAL_DESERIALIZATION_FAILURE", final, "The controller cannot read the principal of a forwarded request.";
    SnapshotNotFound = 98, "SNAPSHOT_NOT_FOUND", final, "The leader has no such snapshot.";
    PositionOutOfRange = 99, "POSITION_OUT_OF_RANGE", final, "The position lies outside the snapshot.";
    UnknownTopicId = 100, "UNKNOWN_TOPIC_ID", retriable, "No topic with this id is known here.";
    DuplicateBrokerRegistration = 101, "DUPLICATE_BROKER_REGISTRATION", final, "Another running broker has this id.";
    BrokerIdNotRegistered = 102, "BROKER_ID_NOT_REGISTERED", final, "No broker with this id is registered.";
    InconsistentTopicId = 103, "INCONSISTENT_TOPIC_ID", retriable, "The partition here belongs to a topic with another id.";
    InconsistentClusterId = 104, "INCONSISTENT_CLUSTER_ID", final, "The request is meant for another cluster.";
    TransactionalIdNotFound = 105, "TRANSACTIONAL_ID_NOT_FOUND", final, "The coordinator knows no such transactional id.";
    FetchSessionTopicIdError = 106, "FETCH_SESSION_TOPIC_ID_ERROR", retriable, "The fetch session mixes names and ids of topics.";
    IneligibleReplica = 107, "INELIGIBLE_REPLICA", final, "One of the proposed replicas may not join the in-sync set.";
    NewLeaderElected = 108, "NEW_LEADER_ELECTED", final, "The change is stored, and has given the partition another leader.";
    OffsetMovedToTieredStorage = 109, "OFFSET_MOVED_TO_TIERED_STORAGE", final, "Only tiered storage still has this offset.";
    FencedMemberEpoch = 110, "FENCED_MEMBER_EPOCH", final, "The member's epoch is fenced. Give up the partitions, and join again.";
    UnreleasedInstanceId = 111, "UNRELEASED_INSTANCE_ID", final, "A member that has not left still holds this group.instance.id.";
    UnsupportedAssignor = 112, "UNSUPPORTED_ASSIGNOR", final, "The coordinator does not offer this assignor.";
    StaleMemberEpoch = 113, "STALE_MEMBER_EPOCH", final, "The member's epoch is out of date. Try again after the next heartbeat.";
    MismatchedEndpointType = 114, "MISMATCHED_ENDPOINT_TYPE", final, "A request for brokers has reached a controller, or the reverse.";
    UnsupportedEndpointType = 115, "UNSUPPORTED_ENDPOINT_TYPE", final, "The request asks for neither brokers nor controllers.";
    UnknownControllerId = 116, "UNKNOWN_CONTROLLER_ID", final, "There is no controller with this id.";
    UnknownSubscriptionId = 117, "UNKNOWN_SUBSCRIPTION_ID", final, "The subscription to metrics has changed: ask for it again.";
    TelemetryTooLarge = 118, "TELEMETRY_TOO_LARGE", final, "The metrics are larger than telemetry.max.bytes.";
    InvalidRegistration = 119, "INVALID_REGISTRATION", final, "The controller refuses this registration.";
    TransactionAbortable = 120, "TRANSACTION_ABORTABLE", final, "This transaction has failed. Abort it, and the producer can begin another.";
    InvalidRecordState = 121, "INVALID_RECORD_STATE", final, "The member does not hold the record that it acknowledges.";
    ShareSessionNotFound = 122, "SHARE_SESSION_NOT_FOUND", retriable, "The broker has no such share session.";
    InvalidShareSessionEpoch = 123, "INVALID_SHARE_SESSION_EPOCH", retriable, "The request is out of turn in its share session.";
    FencedStateEpoch = 124, "FENCED_STATE_EPOCH", final, "The share partition has a newer state epoch.";
    InvalidVoterKey = 125, "INVALID_VOTER_KEY", final, "The request is meant for a voter with another node id or directory id.";
    DuplicateVoter = 126, "DUPLICATE_VOTER", final, "This node is a voter already.";
    VoterNotFound = 127, "VOTER_NOT_FOUND", final, "This node is not a voter.";
    InvalidRegularExpression = 128, "INVALID_REGULAR_EXPRESSION", final, "The pattern is not a regular expression of RE2.";
    RebootstrapRequired = 129, "REBOOTSTRAP_REQUIRED", final, "Start again from bootstrap.servers: the known brokers are out of date.";
    StreamsInvalidTopology = 130, "STREAMS_INVALID_TOPOLOGY", final, "The application's topology cannot be used.";
    StreamsInvalidTopologyEpoch = 131, "STREAMS_INVALID_TOPOLOGY_EPOCH", final, "The topology does not fit its epoch.";
    StreamsTopologyFenced = 132, "STREAMS_TOPOLOGY_FENCED", final, "The group runs a newer topology.";
    ShareSessionLimitReached = 133, "SHARE_SESSION_LIMIT_REACHED", retriable, "The broker has no room for another share session.";
    GroupDeletionFailed = 134, "GROUP_DELETION_FAILED", final, "The group could not be deleted.";
    StreamsTopologyDescriptionUpdateFailed = 135, "STREAMS_TOPOLOGY_DESCRIPTION_UPDATE_FAILED", final, "The topology's description could not be stored.";
    ControllerIdNotRegistered = 136, "CONTROLLER_ID_NOT_REGISTERED", final, "No controller with this id is registered.";
}

impl ErrorCode {
    /// The number on the wire.
    pub const fn code(self) -> i16 {
        self as i16
    }

    /// Whether this code is an error rather than success.
    pub const fn is_error(self) -> bool {
        !matches!(self, Self::None)
    }
}

impl ErrorCode {
    /// The name of a code that a peer has sent, or its number if it has none.
    pub fn name_of(code: i16) -> String {
        Self::from_code(code).map_or_else(|| code.to_string(), |known| known.to_string())
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// An error of the protocol with its message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiError {
    /// The protocol's error code.
    pub code: ErrorCode,
    /// The message; none stands for the standard text of the code.
    pub message: Option<String>,
}

impl ApiError {
    /// The error `code`, saying `message`.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: Some(message.into()) }
    }

    /// The message, or the standard text.
    pub fn text(&self) -> &str {
        self.message.as_deref().unwrap_or_else(|| self.code.message())
    }
}

impl From<ErrorCode> for ApiError {
    fn from(code: ErrorCode) -> Self {
        Self { code, message: None }
    }
}

impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code, self.text())
    }
}

impl std::error::Error for ApiError {}

/// An error of files, of sockets, or of the bytes read from them.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A system call failed.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// Corrupt data; the text says which and where.
    #[error("{0}")]
    Corrupt(String),
    /// A configuration error; the text says what the operator must correct, and how.
    #[error("{0}")]
    Config(String),
    /// An error of the protocol, from this node or from a peer.
    #[error("{0}")]
    Api(#[from] ApiError),
}

impl Error {
    /// Adds a description of the failed action to an error of the system.
    pub fn io(what: impl fmt::Display) -> impl FnOnce(io::Error) -> Self {
        move |error| {
            let kind = error.kind();
            Self::Io(io::Error::new(kind, Refusal { what: what.to_string(), error }))
        }
    }

    /// Whether a resource has run out that may be free again in a moment: disk space, file descriptors, memory.
    pub fn is_shortage(&self) -> bool {
        matches!(self, Self::Io(error) if is_shortage(error))
    }

    /// Whether the disk is full. Nothing was written; the same write may succeed later.
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Self::Io(error) if is_disk_full(error))
    }

    /// Whether a file could not be opened because the process or the machine has no file descriptors left.
    pub fn is_out_of_file_descriptors(&self) -> bool {
        let Self::Io(error) = self else { return false };
        is_one_of(error, &[Errno::MFILE, Errno::NFILE])
    }

    /// The error code for the client.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Io(_) => ErrorCode::KafkaStorageError,
            Self::Corrupt(_) => ErrorCode::CorruptMessage,
            Self::Config(_) => ErrorCode::InvalidConfig,
            Self::Api(error) => error.code,
        }
    }
}

/// As [`Error::is_shortage`], for an error of the system.
pub fn is_shortage(error: &io::Error) -> bool {
    is_disk_full(error) || is_one_of(error, &[Errno::MFILE, Errno::NFILE, Errno::NOMEM])
}

/// As [`Error::is_disk_full`]. An exhausted disk quota counts too.
pub fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

fn is_one_of(error: &io::Error, codes: &[Errno]) -> bool {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<Refusal>());
    let code = inner.map_or(error, |refusal| &refusal.error).raw_os_error();
    code.is_some_and(|code| codes.iter().any(|one| one.raw_os_error() == code))
}

/// An OS error, with the action that failed.
#[derive(Debug)]
struct Refusal {
    what: String,
    error: io::Error,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.what, self.error)
    }
}

impl std::error::Error for Refusal {}

impl From<ErrorCode> for Error {
    fn from(code: ErrorCode) -> Self {
        Self::Api(code.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_and_numbers_agree() {
        for &code in ErrorCode::ALL {
            assert_eq!(ErrorCode::from_code(code.code()), Some(code));
        }
        assert_eq!(ErrorCode::from_code(9_999), None);
    }
}
