//! The settings of a consumer, checked against each other as Kafka's client does, and the topics that it reads.

use std::time::Duration;

use super::assignors::Assignor;
use crate::cli::clients::client_config::{Client, ClientConfig, config_exception, invalid};
use crate::cli::options::Exception;
use crate::cli::tool::Properties;
use crate::client::offsets::{EARLIEST, LATEST};
use crate::config::parse_duration;
use crate::types::{Millis, Offset, PartitionId};

/// The topics or partitions to read.
#[derive(Clone, Debug)]
pub(in crate::cli) enum Subject {
    /// A topic.
    Topic(String),
    /// The topics whose names match a pattern.
    Include(String),
    /// One partition, without a group.
    Partition(String, PartitionId, Start),
    /// All partitions of a topic, without a group.
    Whole(String, Start),
}

/// Where to begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cli) enum Start {
    At(Offset),
    Time(Millis),
}

/// `auto.offset.reset`: where to begin without a committed offset, or when it is out of range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cli) enum Reset {
    Earliest,
    Latest,
    /// At the first record that is younger than this (KIP-1106).
    Younger(Millis),
}

impl Reset {
    /// The setting's value; none means that a missing offset is an error.
    pub(in crate::cli) fn parse(text: &str) -> Result<Option<Self>, Exception> {
        match text {
            "earliest" => return Ok(Some(Self::Earliest)),
            "latest" => return Ok(Some(Self::Latest)),
            "none" => return Ok(None),
            _ => {}
        }
        let age = text.strip_prefix("by_duration:").and_then(parse_duration);
        age.map(|age| Some(Self::Younger(age))).ok_or_else(|| {
            let why = format!(
                "Invalid value `{text}` for configuration auto.offset.reset. The value must be either 'earliest', \
                 'latest', 'none' or of the format 'by_duration:<PnDTnHnMn.nS.>'."
            );
            invalid("auto.offset.reset", text, &why)
        })
    }

    /// The time to look the offset up by.
    pub(super) fn time(self, now: Millis) -> Millis {
        match self {
            Self::Earliest => EARLIEST,
            Self::Latest => LATEST,
            // Times below zero have a meaning of their own.
            Self::Younger(age) => now.saturating_sub(age).max(0),
        }
    }
}

/// The rebalance protocol of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cli) enum Protocol {
    /// One of the members assigns the partitions.
    Classic,
    /// The coordinator assigns them (KIP-848).
    Consumer,
}

/// See the module. The names are those of the settings.
#[derive(Clone, Debug)]
pub(in crate::cli) struct Settings {
    /// The settings of connections.
    pub(super) config: ClientConfig,
    pub(in crate::cli) client_id: String,
    pub(in crate::cli) subject: Subject,
    pub(in crate::cli) group: Option<String>,
    pub(in crate::cli) instance: Option<String>,
    pub(in crate::cli) protocol: Protocol,
    /// The strategies of a classic group, the most wanted first.
    pub(super) assignors: Vec<Assignor>,
    /// The coordinator's strategy.
    pub(super) remote_assignor: Option<String>,
    pub(super) session_timeout_ms: i32,
    /// The interval between the heartbeats of a classic group's member.
    pub(super) heartbeat_interval: Duration,
    /// The time in which all members must join again after a change.
    pub(super) rebalance_timeout_ms: i32,
    pub(in crate::cli) reset: Option<Reset>,
    /// Whether records of transactions are read only once they are committed.
    pub(super) committed_only: bool,
    pub(in crate::cli) auto_commit: bool,
    pub(super) commit_interval: Duration,
    /// The age at which metadata is asked for again although nothing was wrong with it.
    pub(super) metadata_max_age: Duration,
    pub(super) allow_auto_create_topics: bool,
    pub(super) exclude_internal_topics: bool,
    pub(in crate::cli) partition_bytes: i32,
    pub(super) fetch_bytes: i32,
    pub(super) max_wait_ms: i32,
    pub(super) min_bytes: i32,
}

impl Settings {
    /// The settings in `properties`, and the consumer's defaults for all others.
    pub(in crate::cli) fn new(
        subject: Subject,
        properties: &Properties,
    ) -> Result<Self, Exception> {
        let config = ClientConfig::new(Client::Consumer, properties)?;
        let reset = Reset::parse(config.auto_offset_reset().unwrap_or_default())?;
        let protocol = protocol(&config)?;
        let group = config.group_id().map(str::to_owned);
        check_group(&config, group.as_deref(), protocol)?;
        Ok(Self {
            client_id: config.client_id("consumer-1").to_owned(),
            subject,
            group,
            instance: config.group_instance_id().map(str::to_owned),
            protocol,
            assignors: assignors(&config)?,
            remote_assignor: config.group_remote_assignor().map(str::to_owned),
            session_timeout_ms: config.session_timeout_ms(),
            heartbeat_interval: config.heartbeat_interval(),
            rebalance_timeout_ms: config.max_poll_interval_ms(),
            reset,
            committed_only: config.isolation_level() == Some("read_committed"),
            auto_commit: config.enable_auto_commit(),
            commit_interval: config.auto_commit_interval(),
            metadata_max_age: config.metadata_max_age(),
            allow_auto_create_topics: config.allow_auto_create_topics(),
            exclude_internal_topics: config.exclude_internal_topics(),
            partition_bytes: config.max_partition_fetch_bytes(),
            fetch_bytes: config.fetch_max_bytes(),
            max_wait_ms: config.fetch_max_wait_ms(),
            min_bytes: config.fetch_min_bytes(),
            config,
        })
    }
}

/// The protocol that `group.protocol` names. Settings of the other protocol must not be given.
fn protocol(config: &ClientConfig) -> Result<Protocol, Exception> {
    const OF_CLASSIC: [&str; 3] =
        ["partition.assignment.strategy", "heartbeat.interval.ms", "session.timeout.ms"];
    let name = config.group_protocol().unwrap_or_default().to_ascii_uppercase();
    let (protocol, unwanted): (_, &[&str]) = match name.as_str() {
        "CONSUMER" => (Protocol::Consumer, &OF_CLASSIC),
        _ => (Protocol::Classic, &["group.remote.assignor"]),
    };
    match unwanted.iter().find(|unwanted| config.is_given(unwanted)) {
        Some(unwanted) => {
            Err(config_exception(format!("{unwanted} cannot be set when group.protocol={name}")))
        }
        None => Ok(protocol),
    }
}

fn check_group(
    config: &ClientConfig,
    group: Option<&str>,
    protocol: Protocol,
) -> Result<(), Exception> {
    let class = "org.apache.kafka.common.errors.";
    match group {
        None if config.is_given("enable.auto.commit") && config.enable_auto_commit() => {
            let why =
                "enable.auto.commit cannot be set to true when default group id (null) is used.";
            Err(Exception::new(&format!("{class}InvalidConfigurationException"), why))
        }
        Some("") => {
            let why = "The configured group.id should not be an empty string or whitespace.";
            let class = format!("{class}InvalidGroupIdException");
            Err(config.not_constructed(&Exception::new(&class, why)))
        }
        Some(_) if protocol == Protocol::Classic => {
            let session = u64::try_from(config.session_timeout_ms()).unwrap_or(0);
            if config.heartbeat_interval() < Duration::from_millis(session) {
                return Ok(());
            }
            let why = "Heartbeat must be set lower than the session timeout";
            Err(config.not_constructed(&Exception::illegal_argument(why)))
        }
        _ => Ok(()),
    }
}

/// The strategies of `partition.assignment.strategy`, in order.
fn assignors(config: &ClientConfig) -> Result<Vec<Assignor>, Exception> {
    const NAME: &str = "partition.assignment.strategy";
    if !config.is_given(NAME) {
        return Ok(vec![Assignor::Range]);
    }
    Assignor::list(config.partition_assignment_strategy())
        .map_err(|thrown| config.not_constructed(&thrown))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(text: &str) -> Result<Settings, Exception> {
        let pairs = text.split_whitespace().chain(["bootstrap.servers=127.0.0.1:1"]);
        let pairs = pairs.filter_map(|pair| pair.split_once('='));
        let pairs = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
        Settings::new(Subject::Topic("t".to_owned()), &pairs.collect())
    }

    #[test]
    fn settings_of_the_other_protocol_are_refused() {
        let of = |text| settings(text).map(|settings| settings.protocol);
        assert_eq!(of(""), Ok(Protocol::Classic));
        assert_eq!(
            of("group.protocol=Consumer group.remote.assignor=range"),
            Ok(Protocol::Consumer)
        );
        let why = of("group.protocol=consumer session.timeout.ms=1").expect_err("it is refused");
        assert_eq!(why.message, "session.timeout.ms cannot be set when group.protocol=CONSUMER");
        assert!(of("group.remote.assignor=range").is_err() && of("group.protocol=new").is_err());
    }

    #[test]
    fn offset_resets() {
        let reset = |text: &str| settings(&format!("auto.offset.reset={text}")).map(|it| it.reset);
        assert_eq!(reset("none"), Ok(None));
        assert_eq!(reset("by_duration:P1D"), Ok(Some(Reset::Younger(86_400_000))));
        for text in ["Earliest", "by_duration:1d", "by_duration:-PT1S", "smallest", ""] {
            let why = reset(text).expect_err("it is refused").message;
            let says = format!("Invalid value {text} for configuration auto.offset.reset: ");
            assert!(why.starts_with(&says), "{why}");
        }
        assert_eq!(Reset::Younger(7).time(10), 3);
        assert_eq!(Reset::Younger(7).time(1), 0);
    }

    #[test]
    fn settings_of_groups_fit_together() {
        for (text, why) in [
            ("enable.auto.commit=true", "enable.auto.commit cannot be set to true"),
            ("group.id=", "Failed to construct kafka consumer"),
            ("group.id=g session.timeout.ms=5", "Failed to construct kafka consumer"),
        ] {
            let says = settings(text).expect_err("it is refused").message;
            assert!(says.starts_with(why), "{text}: {says}");
        }
        assert!(settings("session.timeout.ms=5").is_ok());
        let found = settings("group.id=g enable.auto.commit=False").expect("it makes sense");
        assert!(!found.auto_commit);
    }
}
