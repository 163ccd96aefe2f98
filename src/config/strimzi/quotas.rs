//! The settings of Strimzi's quota plug-in: limits that all clients of a broker share, and the free space below which
//! producers are stopped.

use std::str::FromStr;
use std::time::Duration;

use crate::server::Config;
use crate::value::invalid;

const PREFIX: &str = "client.quota.callback.static.";
const EXCLUDED: &str = "excluded.principal.name.list";
const INTERVAL: &str = "storage.check-interval";
const BYTES: &str = "storage.per.volume.limit.min.available.bytes";
const RATIO: &str = "storage.per.volume.limit.min.available.ratio";

/// Whether `name` is a known setting of the plug-in.
///
/// The `kafka.admin.…` settings are accepted but not needed: brokers ask each other through their
/// own connections.
pub(super) fn is_setting(name: &str) -> bool {
    name.strip_prefix(PREFIX).is_some_and(|key| {
        ["produce", "fetch", "request", EXCLUDED, INTERVAL, BYTES, RATIO].contains(&key)
            || key.starts_with("kafka.admin.")
    })
}

/// The quotas of Strimzi's `StaticQuotaCallback`.
#[derive(Clone, Debug, PartialEq)]
pub struct StaticQuotas {
    /// The bytes per second that all producers of a broker share.
    pub produce: Option<f64>,
    /// The bytes per second that all consumers of a broker share.
    pub fetch: Option<f64>,
    /// The thread time of all clients of a broker, in percent.
    pub request: Option<f64>,
    /// The names of the users without limits.
    pub excluded: Vec<String>,
    /// The free space that every volume of the cluster must have, and the time between two checks.
    pub storage: Option<(FreeSpace, Duration)>,
}

/// The free space of a volume at which producers are stopped.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum FreeSpace {
    /// A number of bytes.
    Bytes(u64),
    /// A share of the volume, from 0 to 1.
    Ratio(f64),
}

impl FreeSpace {
    /// Whether a volume has no more free space than this.
    pub fn is_reached(self, free_bytes: u64, total_bytes: u64) -> bool {
        match self {
            Self::Bytes(least) => free_bytes <= least,
            Self::Ratio(least) => free_bytes as f64 <= least * total_bytes as f64,
        }
    }
}

impl StaticQuotas {
    /// Reads the quotas from `config`. Returns `None` if the plug-in is not configured.
    pub(crate) fn parse(config: &Config) -> Result<Option<Self>, String> {
        if config.client_quota_callback_class() != Some(super::QUOTA_CALLBACK) {
            return Ok(None);
        }

        // The last argument of `number` tells which values are valid.
        let bytes = number(config, BYTES, |_: &u64| true)?;
        let ratio = number(config, RATIO, |ratio: &f64| (0.0..=1.0).contains(ratio))?;
        if bytes.is_some() && ratio.is_some() {
            return Err(format!("Only one of {PREFIX}{BYTES} and {PREFIX}{RATIO} may be set"));
        }

        // An interval of zero turns the check of the free space off.
        let interval_s = number(config, INTERVAL, |_: &u32| true)?.unwrap_or(60);
        let storage = match bytes.map(FreeSpace::Bytes).or(ratio.map(FreeSpace::Ratio)) {
            Some(limit) if interval_s > 0 => Some((limit, Duration::from_secs(interval_s.into()))),
            _ => None,
        };

        let rate = |key| number(config, key, |rate: &f64| *rate >= 0.0);
        Ok(Some(Self {
            produce: rate("produce")?,
            fetch: rate("fetch")?,
            request: rate("request")?,
            excluded: excluded_users(config)?,
            storage,
        }))
    }
}

/// Returns the names of the users without limits, from a list such as `User:alice;User:bob`.
fn excluded_users(config: &Config) -> Result<Vec<String>, String> {
    let name = format!("{PREFIX}{EXCLUDED}");
    let principals = config.originals().get(&name).map_or("", String::as_str);
    principals
        .split(';')
        .map(str::trim)
        .filter(|principal| !principal.is_empty())
        .map(|principal| match principal.strip_prefix("User:") {
            Some(user) => Ok(user.to_owned()),
            None => Err(invalid(&name, principal, "A principal must begin with User:")),
        })
        .collect()
}

/// Reads the plug-in's setting `key` as a number. Returns `None` if it is not set.
fn number<T: FromStr>(
    config: &Config,
    key: &str,
    is_valid: fn(&T) -> bool,
) -> Result<Option<T>, String> {
    let name = format!("{PREFIX}{key}");
    let Some(text) = config.originals().get(&name) else { return Ok(None) };
    let number = text.trim().parse().ok().filter(is_valid);
    number.map(Some).ok_or_else(|| invalid(&name, text, "Not a number in the allowed range"))
}

impl Config {
    /// The quotas of Strimzi's plug-in, if `client.quota.callback.class` names it.
    pub fn static_quotas(&self) -> Option<StaticQuotas> {
        // A configuration with invalid quotas was refused when it was checked.
        StaticQuotas::parse(self).ok().flatten()
    }
}
