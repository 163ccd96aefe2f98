//! A change of the registry on its way to the writer, and its result.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::Caller;
use crate::api::policy::Verdict;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::Offset;
use vltava_registry::{Answer, Request};
use vltava_security::vocabulary::{Operation, ResourceType};

/// A request to the schema registry, with the client that sent it.
pub struct Asked {
    /// The sender.
    pub caller: Caller,
    /// The request as HTTP brought it.
    pub request: Request,
    /// Whether an earlier attempt has shown that the request is expensive to evaluate.
    pub is_heavy: AtomicBool,
    /// The decisions of Open Policy Agent that an earlier attempt has needed; none for those not asked yet.
    pub verdicts: Mutex<BTreeMap<(Operation, ResourceType, String), Verdict>>,
}

impl Asked {
    /// A request before its first attempt.
    pub fn new(caller: Caller, request: Request) -> Self {
        Self { caller, request, is_heavy: AtomicBool::new(false), verdicts: Mutex::default() }
    }
}

/// A pending change of the schema registry.
pub struct Job {
    /// The request for the change.
    pub call: Arc<Asked>,
    /// Whether the change may be forwarded to the leader; false if another broker has forwarded it already.
    pub may_forward: bool,
    /// Takes the result.
    pub reply: oneshot::Sender<Written>,
}

/// The response to a change, with the offset after its records.
pub type Written = Result<(Answer, Offset), Failure>;

/// The reason why a change of the schema registry has failed.
#[derive(Debug)]
pub struct Failure {
    /// The cause.
    pub error: ApiError,
    /// Whether its records may be committed all the same.
    pub is_uncertain: bool,
}

impl Failure {
    /// A failure after which the records may still be committed.
    pub fn uncertain(error: impl Into<ApiError>) -> Self {
        Self { error: error.into(), is_uncertain: true }
    }

    /// The response over HTTP.
    pub fn answer(&self) -> Answer {
        let code = match self.error.code {
            ErrorCode::RequestTimedOut => 50002,
            ErrorCode::NetworkException => 50003,
            ErrorCode::LeaderNotAvailable | ErrorCode::NotLeaderOrFollower => 50004,
            _ => 50001,
        };
        let outcome = if self.is_uncertain { "may or may not be stored" } else { "is not stored" };
        Answer::error(code, &format!("The change {outcome}: {}", self.error.text()))
    }
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        Self { error, is_uncertain: false }
    }
}

impl From<ErrorCode> for Failure {
    fn from(code: ErrorCode) -> Self {
        ApiError::from(code).into()
    }
}
