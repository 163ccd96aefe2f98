//! The settings of a share consumer, checked as Kafka's client does.

use vltava_protocol::error::ErrorCode;
use vltava_tools::clients::client_config::{Client, ClientConfig, config_exception, invalid};
use vltava_tools::options::Exception;
use vltava_tools::tool::{Properties, exception_class, property};

/// The consumer's settings that have no meaning in a share group, or belong to the group's own configuration.
const UNSUPPORTED: [&str; 10] = [
    "auto.offset.reset",
    "enable.auto.commit",
    "group.instance.id",
    "isolation.level",
    "partition.assignment.strategy",
    "interceptor.classes",
    "session.timeout.ms",
    "heartbeat.interval.ms",
    "group.protocol",
    "group.remote.assignor",
];

const MODE: &str = "share.acquire.mode";

/// The checked settings of a share consumer.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// The settings of connections and fetches.
    pub(super) config: ClientConfig,
    pub(crate) client_id: String,
    pub(crate) group: String,
    pub(super) topic: String,
}

impl Settings {
    /// Reads and checks the settings in `properties`. Missing settings get the consumer's defaults.
    pub(crate) fn new(topic: &str, properties: &Properties) -> Result<Self, Exception> {
        let unsupported: Vec<_> =
            UNSUPPORTED.into_iter().filter(|name| property(properties, name).is_some()).collect();
        if !unsupported.is_empty() {
            let names = unsupported.join(", ");
            return Err(config_exception(format!(
                "A member of a share group does not take {names}."
            )));
        }

        let modes = ["batch_optimized", "record_limit"];
        if let Some(mode) = property(properties, MODE).map(str::trim)
            && !modes.iter().any(|name| name.eq_ignore_ascii_case(mode))
        {
            let why = format!("{MODE} takes batch_optimized or record_limit, not `{mode}`.");
            return Err(invalid(MODE, mode, &why));
        }

        let config = ClientConfig::new(Client::ShareConsumer, properties)?;
        let group = config.group_id().unwrap_or_default().to_owned();
        if group.is_empty() {
            let class = exception_class(ErrorCode::InvalidGroupId);
            let why = "A share consumer needs a group.id.";
            return Err(Exception::new(&class, why));
        }
        Ok(Self {
            client_id: config.client_id("consumer-1").to_owned(),
            group,
            topic: topic.to_owned(),
            config,
        })
    }

    /// The number for `share.acquire.mode` in a fetch: 1 if no more records than asked for may be acquired.
    pub(super) fn acquire_mode(&self) -> i8 {
        let mode = self.config.share_acquire_mode().unwrap_or_default();
        i8::from(mode.eq_ignore_ascii_case("record_limit"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(text: &str) -> Result<Settings, Exception> {
        let pairs = text
            .split_whitespace()
            .chain(["bootstrap.servers=127.0.0.1:1"])
            .filter_map(|pair| pair.split_once('='))
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        Settings::new("t", &pairs.collect())
    }

    #[test]
    fn settings_of_other_group_types_are_refused() {
        let why =
            settings("group.id=g isolation.level=x auto.offset.reset=latest").expect_err("no");
        let says = "A member of a share group does not take auto.offset.reset, isolation.level.";
        assert_eq!(why.message, says);
        let why = settings("").expect_err("there is no group");
        assert_eq!(why.message, "A share consumer needs a group.id.");
        let modes = ["", "share.acquire.mode=Record_Limit"].map(|mode| {
            settings(&format!("group.id=g {mode}")).expect("it makes sense").acquire_mode()
        });
        assert_eq!(modes, [0, 1]);
    }
}
