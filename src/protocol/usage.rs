//! What a broker tells about its clients. The question and the answer are JSON in a tagged field of DescribeLogDirs.

use serde::{Deserialize, Serialize};

use crate::types::Millis;

/// Asks for all clients, or for those that have used a topic.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Question {
    /// The topic's name.
    pub topic: Option<String>,
}

/// The connections that count as one client.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Identity {
    /// The principal; empty for all clients that the broker had no room for.
    pub user: String,
    /// The client id of the connections' first requests.
    pub client_id: String,
    /// The name and the version of the library; empty if it does not tell.
    pub software: String,
    /// The IP address.
    pub address: String,
}

/// One client on one broker. The counts only grow.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Client {
    /// Who it is.
    pub identity: Identity,
    /// Its open connections.
    pub connections: u64,
    pub requests: u64,
    /// The bytes of its requests.
    pub bytes_in: u64,
    /// The bytes of its responses.
    pub bytes_out: u64,
    /// The time that threads have worked for it, in ns.
    pub busy_ns: u64,
    /// The time for which quotas have delayed it, in ms.
    pub throttled_ms: u64,
    /// When it has last written to the topic of the question.
    pub wrote: Option<Millis>,
    /// When it has last got records of the topic of the question.
    pub read: Option<Millis>,
    /// When the broker has last sent it on to another cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sent_on: Option<Millis>,
}

/// A broker's answer.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// The broker's monotonic time, for rates.
    pub taken_ms: Millis,
    /// The time since which the broker knows every use of every topic.
    pub since: Millis,
    pub clients: Vec<Client>,
}
