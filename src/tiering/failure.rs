//! Why work on remote segments has failed, and whether a retry can help.

use vltava_objects::archive::Error as StoreError;

/// The reason why a remote segment was not uploaded, encrypted or deleted.
#[derive(Debug)]
pub(super) enum Failure {
    /// A transient failure: the next attempt may succeed.
    Passing(String),
    /// The store refuses a request until an operator acts.
    Refused(String),
    /// The segment, its shared objects or the settings are at fault.
    Lasting(String),
}

impl Failure {
    /// The reason as an operator reads it, who must decide whether to wait or to act.
    pub(super) fn explain(self) -> String {
        match self {
            Self::Passing(why) => why,
            Self::Refused(why) | Self::Lasting(why) => format!("{why} (retries alone do not help)"),
        }
    }
}

/// A failure of no known kind may pass.
impl From<String> for Failure {
    fn from(why: String) -> Self {
        Self::Passing(why)
    }
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Unavailable(why) => Self::Passing(why),
            StoreError::Refused(why) | StoreError::Unsupported(why) | StoreError::Exists(why) => {
                Self::Refused(why)
            }
            StoreError::NotFound(why) | StoreError::Damaged(why) => Self::Lasting(why),
        }
    }
}
