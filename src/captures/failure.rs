//! The reasons why a capture cannot go on. Their texts are shown to operators, so none may have a
//! password or the value of a row.

use vltava_client::ClientError;

/// Why an attempt to run a capture has ended. Every failure leads to a new attempt, which begins at
/// the stored position.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// The database cannot be reached, or has gone away.
    #[error("the connection to the database has failed: {0}")]
    Connection(#[from] std::io::Error),
    /// The server has sent something that PostgreSQL would not.
    #[error("the database has sent {0}")]
    Protocol(String),
    /// The database has answered with an error.
    #[error("the database says: {message}")]
    Database {
        /// The SQLSTATE, such as `42P01`.
        code: String,
        /// The primary message.
        message: String,
    },
    /// A request to this cluster has failed.
    #[error("{0}")]
    Cluster(#[from] ClientError),
    /// A setting, a permission or a table must be changed first.
    #[error("{0}")]
    Refused(String),
    /// One table, or one of its rows, cannot be written. The other tables could go on.
    #[error("{0}")]
    Table(String),
    /// Going on would leave changes out. Only a repair, or the return of what is lost, helps.
    #[error("{0}")]
    Gap(String),
}

impl Failure {
    /// `what` completes the sentence "the database has sent".
    pub(crate) fn protocol(what: impl Into<String>) -> Self {
        Self::Protocol(what.into())
    }

    /// Whether the database has refused a query because a table is locked.
    pub(crate) fn is_lock(&self) -> bool {
        matches!(self, Self::Database { code, .. } if code == "55P03")
    }

    /// Whether the database will give the same error again. Those of connections, conflicts, resources,
    /// locks and shutdowns pass by themselves.
    pub(crate) fn is_lasting_refusal(&self) -> bool {
        const PASSING_CLASSES: [&str; 5] = ["08", "40", "53", "55", "57"];
        let Self::Database { code, .. } = self else { return false };
        !PASSING_CLASSES.iter().any(|class| code.starts_with(class))
    }
}

pub(crate) type Result<T, E = Failure> = std::result::Result<T, E>;
