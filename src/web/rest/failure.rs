//! The error of a call or of one record, with Confluent's codes. Pure.

use serde_json::{Value, json};

use crate::access::logins;
use vltava_client::ClientError;
use vltava_client::consumer::ConsumerError;
use vltava_protocol::error::ErrorCode;
use vltava_schemas::catalog::Refusal;

/// Longer messages are cut: they may quote the request.
const MESSAGE_BYTES_MAX: usize = 1_000;

/// An error with its code and message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Failure {
    /// An HTTP status, perhaps with two more digits.
    pub(super) code: u32,
    pub(super) message: String,
}

impl Failure {
    pub(super) const DENIED: u32 = 40301;
    pub(super) const NO_TOPIC: u32 = 40403;

    pub(super) fn new(code: u32, message: impl AsRef<str>) -> Self {
        let message = message.as_ref();
        let end = (0..=message.len().min(MESSAGE_BYTES_MAX))
            .rfind(|&index| message.is_char_boundary(index))
            .unwrap_or(0);
        let dots = if end < message.len() { "…" } else { "" };
        Self { code, message: format!("{}{dots}", &message[..end]) }
    }

    /// An error for an invalid request.
    pub(super) fn wrong(message: impl AsRef<str>) -> Self {
        Self::new(400, message)
    }

    /// An error for a resource that does not exist.
    pub(super) fn missing(thing: impl AsRef<str>) -> Self {
        Self::new(404, format!("{} cannot be found.", thing.as_ref()))
    }

    pub(super) fn no_route() -> Self {
        Self::new(404, "There is no route with this method and this path.")
    }

    /// A transient error: the same request may succeed later.
    pub(super) fn transient(message: impl AsRef<str>) -> Self {
        Self::new(50003, message)
    }

    /// An error for too many concurrent calls.
    pub(super) fn busy() -> Self {
        Self::new(429, "The broker has too many calls to answer. Try again.")
    }

    pub(super) fn status(&self) -> u16 {
        let status = if self.code < 1_000 { self.code } else { self.code / 100 };
        u16::try_from(status).unwrap_or(500)
    }

    pub(super) fn to_json(&self) -> Value {
        json!({"error_code": self.code, "message": self.message})
    }
}

impl From<logins::Refusal> for Failure {
    fn from(refusal: logins::Refusal) -> Self {
        match refusal {
            logins::Refusal::Wrong => {
                Self::new(40101, "The login is no longer valid. Log in again.")
            }
            logins::Refusal::Unavailable => Self::transient("The login cannot be checked now."),
        }
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        use ErrorCode as Code;
        let code = match error.code() {
            Some(
                Code::TopicAuthorizationFailed
                | Code::GroupAuthorizationFailed
                | Code::ClusterAuthorizationFailed,
            ) => Self::DENIED,
            Some(Code::UnknownTopicOrPartition) => Self::NO_TOPIC,
            Some(Code::GroupIdNotFound) => 404,
            Some(Code::MessageTooLarge | Code::RecordListTooLarge) => 413,
            Some(Code::ThrottlingQuotaExceeded) => 429,
            Some(Code::UnknownMemberId | Code::IllegalGeneration | Code::RebalanceInProgress) => {
                40903
            }
            Some(Code::UnknownServerError) => 50002,
            Some(code) if !code.is_retriable() => 40002,
            _ => 50003,
        };
        Self::new(code, crate::message_of(&error))
    }
}

impl From<ConsumerError> for Failure {
    fn from(error: ConsumerError) -> Self {
        match error {
            ConsumerError::Client(error) => error.into(),
            ConsumerError::InvalidTopic(_) | ConsumerError::Pattern(_) => {
                Self::new(40002, error.to_string())
            }
            _ => Self::new(40903, error.to_string()),
        }
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        match refusal.status {
            401 | 403 => Self::new(Self::DENIED, refusal.message),
            500.. => Self::transient(refusal.message),
            _ => Self::new(42207, format!("There is no schema to write with: {refusal}")),
        }
    }
}

/// Converts a Kafka error code in a response into a failure, unless it is 0.
pub(super) fn check(code: i16, message: Option<String>) -> Result<(), Failure> {
    Ok(ClientError::check(code, message)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_kafka_have_confluents_codes() {
        let of = |code: ErrorCode| {
            check(code.code(), None).map_err(|failure| (failure.status(), failure.code))
        };
        assert_eq!(of(ErrorCode::None), Ok(()));
        assert_eq!(of(ErrorCode::TopicAuthorizationFailed), Err((403, 40301)));
        assert_eq!(of(ErrorCode::TopicAlreadyExists), Err((400, 40002)));
        assert_eq!(of(ErrorCode::MessageTooLarge), Err((413, 413)));
        assert_eq!(of(ErrorCode::NotEnoughReplicas), Err((500, 50003)));
    }

    #[test]
    fn a_long_message_is_cut_between_characters() {
        let message = Failure::wrong(format!("a{}", "ž".repeat(MESSAGE_BYTES_MAX))).message;
        assert!(message.ends_with("ž…") && message.len() < MESSAGE_BYTES_MAX + 4);
    }
}
