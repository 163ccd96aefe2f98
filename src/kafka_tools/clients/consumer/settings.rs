//! The settings of a tool's consumer, from its properties and checked against each other as Kafka's client does.

use std::ops::{Deref, DerefMut};
use std::time::Duration;

use vltava_client::connection::Purpose;
use vltava_client::consumer::{self, Assignor, Protocol, Reset, Subject};
use vltava_config::parse_duration;
use vltava_tools::clients::client_config::{Client, ClientConfig, config_exception, invalid};
use vltava_tools::options::Exception;
use vltava_tools::tool::{IncludeList, Properties};

/// The Java package of Kafka's assignors.
const PACKAGE: &str = "org.apache.kafka.clients.consumer.";

/// The checked settings of a tool's consumer.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// The client configuration, for connections.
    pub(super) config: ClientConfig,
    pub(super) reading: consumer::Settings,
    /// Whether the consumer counts as a reader of its topics.
    pub(crate) purpose: Purpose,
}

impl Deref for Settings {
    type Target = consumer::Settings;

    fn deref(&self) -> &Self::Target {
        &self.reading
    }
}

impl DerefMut for Settings {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.reading
    }
}

impl Settings {
    /// A client for single requests with the consumer's login.
    pub(crate) fn cluster(&self) -> vltava_client::Cluster {
        self.config.cluster(self.config.connection("consumer-1"), self.config.default_api_timeout())
    }

    /// Reads and checks the consumer's settings in `properties`. Missing settings get the defaults.
    /// `subject` says which topics or partitions are read.
    ///
    /// The result has two forms: `config` with all of Kafka's settings, and `reading` with those
    /// for the consumer of the client library.
    pub(crate) fn new(subject: Subject, properties: &Properties) -> Result<Self, Exception> {
        let config = ClientConfig::new(Client::Consumer, properties)?;
        let reset = reset(config.auto_offset_reset().unwrap_or_default())?;
        let protocol = protocol(&config)?;
        let group = config.group_id().map(str::to_owned);
        check_group(&config, group.as_deref(), protocol)?;
        // `--include` may be a list of patterns. Join them into one regular expression.
        let subject = match subject {
            Subject::Include(list) => Subject::Include(IncludeList::expression(&list)),
            other => other,
        };

        let reading = consumer::Settings {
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
            commit_timeout: config.default_api_timeout(),
            metadata_max_age: config.metadata_max_age(),
            allow_auto_create_topics: config.allow_auto_create_topics(),
            exclude_internal_topics: config.exclude_internal_topics(),
            partition_bytes: config.max_partition_fetch_bytes(),
            fetch_bytes: config.fetch_max_bytes(),
            max_wait_ms: config.fetch_max_wait_ms(),
            min_bytes: config.fetch_min_bytes(),
            ..consumer::Settings::new(subject)
        };
        let purpose = if reading.group.is_some() { Purpose::Work } else { Purpose::Look };
        Ok(Self { config, reading, purpose })
    }
}

/// Parses a value of `auto.offset.reset`. `None` means that a missing offset is an error.
pub(crate) fn reset(text: &str) -> Result<Option<Reset>, Exception> {
    match text {
        "earliest" => return Ok(Some(Reset::Earliest)),
        "latest" => return Ok(Some(Reset::Latest)),
        "none" => return Ok(None),
        _ => {}
    }
    let age = text.strip_prefix("by_duration:").and_then(parse_duration);
    age.map(|age| Some(Reset::Younger(age))).ok_or_else(|| {
        let why = format!(
            "auto.offset.reset takes earliest, latest, none or an age such as by_duration:PT1H, not `{text}`."
        );
        invalid("auto.offset.reset", text, &why)
    })
}

/// The protocol that `group.protocol` names. Settings of the other protocol must not be given.
fn protocol(config: &ClientConfig) -> Result<Protocol, Exception> {
    const CLASSIC_ONLY: [&str; 3] =
        ["partition.assignment.strategy", "heartbeat.interval.ms", "session.timeout.ms"];
    let name = config.group_protocol().unwrap_or_default().to_ascii_uppercase();
    let (protocol, unwanted): (_, &[&str]) = match name.as_str() {
        "CONSUMER" => (Protocol::Consumer, &CLASSIC_ONLY),
        _ => (Protocol::Classic, &["group.remote.assignor"]),
    };
    match unwanted.iter().find(|unwanted| config.is_given(unwanted)) {
        Some(unwanted) => {
            Err(config_exception(format!("{unwanted} cannot be set when group.protocol={name}")))
        }
        None => Ok(protocol),
    }
}

/// Checks the group id, and the settings that depend on having a group.
fn check_group(
    config: &ClientConfig,
    group: Option<&str>,
    protocol: Protocol,
) -> Result<(), Exception> {
    let package = "org.apache.kafka.common.errors.";
    match group {
        // Automatic commits are on by default, so only an explicit setting needs a group.
        None if config.is_given("enable.auto.commit") && config.enable_auto_commit() => {
            let why = "enable.auto.commit=true needs a group.id.";
            Err(Exception::new(&format!("{package}InvalidConfigurationException"), why))
        }
        Some("") => {
            let why = "group.id is blank.";
            Err(Exception::new(&format!("{package}InvalidGroupIdException"), why))
        }
        // Only with the classic protocol does the client choose these two times.
        Some(_) if protocol == Protocol::Classic => {
            let session_timeout_ms = u64::try_from(config.session_timeout_ms()).unwrap_or(0);
            if config.heartbeat_interval() < Duration::from_millis(session_timeout_ms) {
                return Ok(());
            }
            let why = "heartbeat.interval.ms must be below session.timeout.ms";
            Err(Exception::plain(why))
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
    parse_assignors(config.partition_assignment_strategy())
}

/// Returns the assignors that the Java `classes` stand for, in order.
fn parse_assignors(classes: &[String]) -> Result<Vec<Assignor>, Exception> {
    let mut assignors = Vec::new();
    for class in classes {
        match class.strip_prefix(PACKAGE) {
            Some("RangeAssignor") => assignors.push(Assignor::Range),
            Some("RoundRobinAssignor") => assignors.push(Assignor::RoundRobin),
            Some("StickyAssignor") => assignors.push(Assignor::Sticky),
            Some("CooperativeStickyAssignor") => assignors.push(Assignor::CooperativeSticky),
            _ => {
                return Err(Exception::plain(format!("There is no assignor {class}.")));
            }
        }
    }
    if assignors.is_empty() {
        return Err(config_exception(
            "partition.assignment.strategy must name an assignor.".to_owned(),
        ));
    }
    Ok(assignors)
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
    }

    #[test]
    fn assignors_are_named_by_their_classes() {
        let list = |names: &[&str]| {
            let classes = names.iter().map(|name| format!("{PACKAGE}{name}"));
            parse_assignors(&classes.collect::<Vec<_>>())
        };
        let all = ["RoundRobinAssignor", "CooperativeStickyAssignor", "RangeAssignor"];
        assert_eq!(
            list(&all),
            Ok(vec![Assignor::RoundRobin, Assignor::CooperativeSticky, Assignor::Range])
        );
        assert_eq!(list(&["StickyAssignor"]), Ok(vec![Assignor::Sticky]));
        assert!(list(&[]).is_err());
        assert!(parse_assignors(&["mine".to_owned()]).is_err());
    }

    #[test]
    fn group_settings_must_be_consistent() {
        for (text, why) in [
            ("enable.auto.commit=true", "enable.auto.commit=true needs a group.id"),
            ("group.id=", "group.id is blank."),
            ("group.id=g session.timeout.ms=5", "heartbeat.interval.ms must be below"),
        ] {
            let says = settings(text).expect_err("it is refused").message;
            assert!(says.starts_with(why), "{text}: {says}");
        }
        assert!(settings("session.timeout.ms=5").is_ok());
        let found = settings("group.id=g enable.auto.commit=False").expect("it makes sense");
        assert!(!found.auto_commit);
    }
}
