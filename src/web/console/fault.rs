//! The error of a page's call: its HTTP status, a code for the page, and a text for its reader.

use serde_json::{Value, json};

use crate::access::logins::Refusal;
use vltava_client::ClientError;
use vltava_protocol::error::ErrorCode;

/// The error of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Fault {
    pub(super) status: u16,
    pub(super) code: &'static str,
    pub(super) message: String,
}

impl Fault {
    /// The code of a call without a valid session.
    pub(super) const LOGIN: &'static str = "LOGIN";
    /// The code of a change that may or may not have been made.
    pub(super) const UNCERTAIN: &'static str = "UNCERTAIN";

    /// An error for an invalid call.
    pub(super) fn wrong(message: impl Into<String>) -> Self {
        Self { status: 400, code: "INVALID_REQUEST", message: message.into() }
    }

    /// An error for a user who has not logged in, or whose session has ended.
    pub(super) fn login(message: impl Into<String>) -> Self {
        Self { status: 401, code: Self::LOGIN, message: message.into() }
    }

    /// An error for a request that does not come from a page of this console.
    pub(super) fn foreign(message: impl Into<String>) -> Self {
        Self { status: 403, code: "FOREIGN", message: message.into() }
    }

    /// An error for a resource that does not exist.
    pub(super) fn unknown(message: impl Into<String>) -> Self {
        Self { status: 404, code: "NOT_FOUND", message: message.into() }
    }

    /// An error for a user who lacks the permission.
    pub(super) fn denied(message: impl Into<String>) -> Self {
        let code = ErrorCode::ClusterAuthorizationFailed.name();
        Self { status: 403, code, message: message.into() }
    }

    /// An error for too many concurrent calls.
    pub(super) fn busy() -> Self {
        let message = "The console is busy. Try again.".to_owned();
        Self { status: 503, code: "BUSY", message }
    }

    /// A transient error: the same call may succeed later.
    pub(super) fn unavailable(message: impl Into<String>) -> Self {
        Self { message: message.into(), ..Self::busy() }
    }

    /// An error for a call that exceeds a limit.
    pub(super) fn too_large(message: impl Into<String>) -> Self {
        Self { status: 413, ..Self::wrong(message) }
    }

    /// An error for a call that has not ended within its time limit.
    pub(super) fn late() -> Self {
        let message = "The brokers have not answered in time.".to_owned();
        Self { status: 504, code: "TIMEOUT", message }
    }

    /// The refusal of a change, because the state that its user has seen is no longer there.
    pub(super) fn changed(what: impl Into<String>) -> Self {
        Self { status: 409, code: "CHANGED", message: what.into() }
            .followed_by("Nothing is changed.")
    }

    /// Adds a sentence to the message.
    pub(super) fn followed_by(mut self, sentence: &str) -> Self {
        let stop = if self.message.ends_with('.') { "" } else { "." };
        self.message = format!("{}{stop} {sentence}", self.message);
        self
    }

    /// This error as the outcome of a change. A request whose answer is missing may have had its effect.
    pub(super) fn of_change(self) -> Self {
        let unanswered = [
            "TIMEOUT",
            "UNREACHABLE",
            ErrorCode::RequestTimedOut.name(),
            ErrorCode::NotEnoughReplicasAfterAppend.name(),
            ErrorCode::NetworkException.name(),
        ];
        if !unanswered.contains(&self.code) {
            return self;
        }
        let advice =
            "The change may have been made. Close this dialog, and check before you repeat it.";
        Self { code: Self::UNCERTAIN, ..self }.followed_by(advice)
    }

    pub(super) fn to_json(&self) -> Value {
        json!({"error": self.code, "message": self.message})
    }
}

impl From<Refusal> for Fault {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Wrong => {
                Self::login("Authentication failed: the user, the password or the token is wrong.")
            }
            Refusal::Unavailable => {
                Self::unavailable("The login cannot be checked now. Try again.")
            }
        }
    }
}

impl From<ClientError> for Fault {
    fn from(error: ClientError) -> Self {
        let message = crate::message_of(&error);
        match error {
            ClientError::Api(error) => {
                Self { status: http_status(error.code), code: error.code.name(), message }
            }
            ClientError::Timeout(_) => Self { status: 504, code: "TIMEOUT", message },
            _ => Self { status: 502, code: "UNREACHABLE", message },
        }
    }
}

fn http_status(code: ErrorCode) -> u16 {
    match code {
        ErrorCode::TopicAuthorizationFailed
        | ErrorCode::GroupAuthorizationFailed
        | ErrorCode::ClusterAuthorizationFailed
        | ErrorCode::TransactionalIdAuthorizationFailed => 403,
        ErrorCode::UnknownTopicOrPartition | ErrorCode::GroupIdNotFound => 404,
        _ => 422,
    }
}

/// Converts a Kafka error code in a response into an error, unless it is 0.
pub(super) fn check(code: i16, message: Option<String>) -> Result<(), Fault> {
    ClientError::check(code, message).map_err(Fault::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_codes_map_to_http_statuses() {
        let fault = |code: ErrorCode| check(code.code(), None).expect_err("it is an error");
        let denied = fault(ErrorCode::TopicAuthorizationFailed);
        assert_eq!((denied.status, denied.code), (403, "TOPIC_AUTHORIZATION_FAILED"));
        assert!(!denied.message.is_empty());
        assert_eq!(fault(ErrorCode::GroupIdNotFound).status, 404);
        assert_eq!(fault(ErrorCode::NonEmptyGroup).status, 422);
        assert_eq!(check(0, None), Ok(()));
        assert_eq!(Fault::from(ClientError::Login("no".into())).status, 502, "it is the broker's");
    }
}
