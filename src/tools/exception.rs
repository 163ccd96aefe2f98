//! The error of a tool. An error from a broker carries the name of the Java exception that Kafka's
//! tools print for it, because scripts look for that name.

use std::fmt;

use crate::output::{complain, may_remark, note_failure, note_soft_failure};
use vltava_client::ClientError;
use vltava_client::producer::ProducerError;
use vltava_protocol::error::ErrorCode;

/// The reason why a tool fails.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Exception {
    /// The Java class of a broker's error, package included; empty for others.
    pub class: String,
    /// The cause, for people.
    pub message: String,
}

impl Exception {
    /// The error for a topic whose name is not allowed.
    pub fn invalid_topic(topic: &str) -> Self {
        let class = exception_class(ErrorCode::InvalidTopicException);
        Self::new(&class, format!("Invalid topics: [{topic}]"))
    }

    /// An error of the tool itself.
    pub fn plain(message: impl Into<String>) -> Self {
        Self::new("", message)
    }

    /// An error that has a class in Kafka's clients.
    pub fn new(class: &str, message: impl Into<String>) -> Self {
        Self { class: class.to_owned(), message: message.into() }
    }

    /// The error for a text that should be a number.
    pub fn not_a_number(text: &str) -> Self {
        Self::plain(format!("'{text}' is not a whole number."))
    }

    /// Prints the error and the next step on standard error. Returns the exit code, which the tool gets even if it goes
    /// on.
    pub fn report(&self) -> i32 {
        self.print();
        note_failure();
        1
    }

    /// As [`Exception::report`], for an error after which Kafka's tool ends with 0.
    pub fn report_soft(&self) -> i32 {
        self.print();
        note_soft_failure()
    }

    /// Under Kafka's conventions, begins the report of an error on both streams, as its tool for `subject` does.
    pub fn copy_for_kafka(&self, subject: &str) {
        if crate::convention::is_kafkas() {
            crate::say(&format!("Error while executing {subject} command : {}\n", self.message));
            complain("ERROR ");
        }
    }

    fn print(&self) {
        // Kafka's tools give no advice, and a script may take the last line for the error.
        if !may_remark() {
            return complain(&format!("{self}\n"));
        }

        let advice = ADVICE
            .iter()
            .find(|(code, _)| exception_class(*code) == self.class)
            .map(|(_, advice)| format!("{advice}\n"))
            .unwrap_or_default();
        complain(&format!("{self}\n{advice}"));
    }
}

impl fmt::Display for Exception {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let joint = if self.class.is_empty() || self.message.is_empty() { "" } else { ": " };
        write!(f, "{}{joint}{}", self.class, self.message)
    }
}

const WHY_ACL: &str =
    "An administrator can find the missing ACL with 'vltava why acl PRINCIPAL OPERATION RESOURCE'.";

/// The next step after the errors that people meet most.
const ADVICE: [(ErrorCode, &str); 11] = [
    (ErrorCode::TopicAuthorizationFailed, WHY_ACL),
    (ErrorCode::GroupAuthorizationFailed, WHY_ACL),
    (ErrorCode::ClusterAuthorizationFailed, WHY_ACL),
    (ErrorCode::UnknownTopicOrPartition, "'vltava topics --list' shows the topics."),
    (ErrorCode::GroupIdNotFound, "'vltava groups --list' shows the groups."),
    (ErrorCode::TopicAlreadyExists, "With --if-not-exists, 'vltava topics --create' accepts that."),
    (
        ErrorCode::InvalidReplicationFactor,
        "Each replica needs its own broker, and 'vltava cluster status' counts them. Start or name the missing ones: \
         fewer replicas survive fewer failures.",
    ),
    (
        ErrorCode::MessageTooLarge,
        "The limits are max.request.size of the producer, and max.message.bytes of the topic.",
    ),
    (
        ErrorCode::NotEnoughReplicas,
        "Fewer replicas are in sync than min.insync.replicas. 'vltava why isr TOPIC' tells why.",
    ),
    (
        ErrorCode::KafkaStorageError,
        "'vltava why isr TOPIC' tells which disk or limit is the cause.",
    ),
    (
        ErrorCode::SecurityDisabled,
        "ACLs need authorizer.class.name on all nodes. 'vltava dev --secure' starts a node that has it.",
    ),
];

/// Returns the full name of the Java exception that Kafka's clients throw for an error code. It is
/// usually the code's name with `Exception` appended. The arms list the codes for which it is not.
pub fn exception_class(code: ErrorCode) -> String {
    let name = match code {
        ErrorCode::UnknownServerError => "UnknownServer",
        ErrorCode::CorruptMessage => "CorruptRecord",
        ErrorCode::RequestTimedOut => "Timeout",
        ErrorCode::MessageTooLarge => "RecordTooLarge",
        ErrorCode::StaleControllerEpoch => "ControllerMoved",
        ErrorCode::NetworkException => "Network",
        ErrorCode::InvalidTopicException => "InvalidTopic",
        ErrorCode::RecordListTooLarge => "RecordBatchTooLarge",
        ErrorCode::TopicAuthorizationFailed => "TopicAuthorization",
        ErrorCode::GroupAuthorizationFailed => "GroupAuthorization",
        ErrorCode::ClusterAuthorizationFailed => "ClusterAuthorization",
        ErrorCode::TopicAlreadyExists => "TopicExists",
        ErrorCode::InvalidConfig => "InvalidConfiguration",
        ErrorCode::OutOfOrderSequenceNumber => "OutOfOrderSequence",
        ErrorCode::DuplicateSequenceNumber => "DuplicateSequence",
        ErrorCode::InvalidProducerIdMapping => "InvalidPidMapping",
        ErrorCode::InvalidTransactionTimeout => "InvalidTxnTimeout",
        ErrorCode::TransactionalIdAuthorizationFailed => "TransactionalIdAuthorization",
        ErrorCode::KafkaStorageError => "KafkaStorage",
        ErrorCode::SaslAuthenticationFailed => "SaslAuthentication",
        ErrorCode::DelegationTokenAuthDisabled => "DelegationTokenDisabled",
        ErrorCode::DelegationTokenRequestNotAllowed => "UnsupportedByAuthentication",
        ErrorCode::DelegationTokenAuthorizationFailed => "DelegationTokenAuthorization",
        ErrorCode::NonEmptyGroup => "GroupNotEmpty",
        ErrorCode::PrincipalDeserializationFailure => "PrincipalDeserialization",
        ErrorCode::FetchSessionTopicIdError => "FetchSessionTopicId",
        // These three are not of the form `org.apache.kafka.common.errors.…Exception`.
        ErrorCode::InvalidRecord => return "org.apache.kafka.common.InvalidRecordException".into(),
        ErrorCode::InvalidRegularExpression => {
            return "org.apache.kafka.common.errors.InvalidRegularExpression".into();
        }
        ErrorCode::OffsetMetadataTooLarge => {
            return "org.apache.kafka.common.errors.OffsetMetadataTooLarge".into();
        }
        other => return format!("org.apache.kafka.common.errors.{other:?}Exception"),
    };
    format!("org.apache.kafka.common.errors.{name}Exception")
}

impl From<ClientError> for Exception {
    fn from(error: ClientError) -> Self {
        let class = match &error {
            ClientError::Api(error) => exception_class(error.code),
            ClientError::Timeout(_) => exception_class(ErrorCode::RequestTimedOut),
            ClientError::Disconnected(_) => {
                "org.apache.kafka.common.errors.DisconnectException".to_owned()
            }
            ClientError::Unsupported(_) => exception_class(ErrorCode::UnsupportedVersion),
            ClientError::Login(_) => exception_class(ErrorCode::SaslAuthenticationFailed),
            ClientError::Tls(_) => {
                "org.apache.kafka.common.errors.SslAuthenticationException".to_owned()
            }
            ClientError::Protocol(_) => {
                "org.apache.kafka.common.protocol.types.SchemaException".to_owned()
            }
        };
        Self::new(&class, error.to_string())
    }
}

impl From<ProducerError> for Exception {
    fn from(error: ProducerError) -> Self {
        match error {
            ProducerError::Client(error) => error.into(),
            ProducerError::BufferFull(why) => {
                Self::new("org.apache.kafka.clients.producer.BufferExhaustedException", why)
            }
            ProducerError::InvalidTopic { topic, .. } => Self::invalid_topic(&topic),
            ProducerError::TransactionTimeout(error) => {
                Self::plain(format!("Unexpected error in InitProducerIdResponse; {error}"))
            }
            ProducerError::Uninitialised(why) => Self::plain(why),
        }
    }
}
