//! The limits of tenants, which are settings of all brokers, and a broker's report of their use. Values only.

use serde::{Deserialize, Serialize};

/// The beginning of the setting that limits the bytes of all topics with a prefix, on each broker.
pub const DISK: &str = "quota.disk.";
/// The beginning of the setting that limits their partitions.
pub const PARTITIONS: &str = "quota.partitions.";

/// The prefix of topics that a setting limits; none for other settings.
pub fn prefix_in(setting: &str) -> Option<&str> {
    setting.strip_prefix(DISK).or_else(|| setting.strip_prefix(PARTITIONS))
}

/// Checks the value `text` of `setting`, if that is a tenant's limit. `per_broker` says that it is
/// set for one broker, not for all.
pub fn validate(setting: &str, text: &str, per_broker: bool) -> Result<(), String> {
    let Some(prefix) = prefix_in(setting) else { return Ok(()) };

    let has_legal_letters =
        prefix.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-".contains(letter));
    if prefix.is_empty() || prefix.starts_with('_') || !has_legal_letters {
        return Err(format!(
            "{setting} must end with a prefix of topic names, which has no wildcard and no leading _"
        ));
    }
    if per_broker {
        return Err(format!("Cannot update {setting} for one broker, use --entity-default"));
    }
    if text.trim().parse::<u64>().is_err() {
        return Err(format!("{setting} must be a number of 0 or more"));
    }
    Ok(())
}

/// The topics with one prefix, as one broker sees them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Tenant {
    /// The beginning of the topics' names.
    pub prefix: String,
    /// The size of their replicas on the broker.
    pub bytes: u64,
    /// The limit of that size.
    pub bytes_max: Option<u64>,
    /// Their partitions in the whole cluster.
    pub partitions: u64,
    /// The limit of that number.
    pub partitions_max: Option<u64>,
}

impl Tenant {
    /// Whether the broker has no room left for these topics.
    pub fn is_full(&self) -> bool {
        self.bytes_max.is_some_and(|limit| self.bytes >= limit)
    }
}
