//! One rule of the command `fail`, with which a test makes `vltava dev --test` fail some requests
//! on purpose: which requests the rule matches, and what happens to them. This file only parses.

use std::time::Duration;

use super::errors;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{PartitionId, TopicPartition};
use vltava_protocol::wire::api_key::{ApiKey, ListenerKind};

const USAGE: &str = "write: fail API error=NAME|lose|delay=TIME|drop [topic=NAME [partition=N]] [client=ID] [times=N]";

/// The fate of a request that a rule matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// It is answered with this error, and has no effect.
    Error(ErrorCode),
    /// It has its effect, and the connection is closed instead of the answer.
    Lose,
    /// It is started after this time.
    Delay(Duration),
    /// It has no effect, and gets no answer.
    Drop,
}

/// A fault for some requests of clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    pub(super) api: ApiKey,
    pub(super) action: Action,
    pub(super) topic: Option<String>,
    pub(super) partition: Option<PartitionId>,
    pub(super) client: Option<String>,
    /// The most hits in the whole cluster.
    pub(super) times: Option<u64>,
    /// The words that the rule was parsed from.
    pub(super) words: Vec<String>,
}

impl Rule {
    /// Parses the words after `fail`, such as `Produce error=NOT_ENOUGH_REPLICAS topic=orders
    /// times=3`. The error tells the user how to write the rule.
    pub fn parse(words: &[String]) -> Result<Self, String> {
        let (api, rest) = words.split_first().ok_or(USAGE)?;
        let api = parse_api(api)?;
        let mut action = None;
        let mut topic = None;
        let mut client = None;
        let mut times = None;
        let mut partition = None;

        for word in rest {
            // Each arm sets one option, and tells whether it was set before.
            let is_repeated = match word.split_once('=') {
                None if word == "lose" => action.replace(Action::Lose).is_some(),
                None if word == "drop" => action.replace(Action::Drop).is_some(),
                Some(("error", name)) => {
                    action.replace(Action::Error(parse_error_code(name)?)).is_some()
                }
                Some(("delay", time)) => {
                    action.replace(Action::Delay(parse_period(time)?)).is_some()
                }
                Some(("topic", name)) if !name.is_empty() => {
                    topic.replace(parse_topic(name)?).is_some()
                }
                Some(("partition", index)) => {
                    let index = index.parse::<PartitionId>().ok().filter(|index| *index >= 0);
                    partition
                        .replace(index.ok_or("partition must be a number from 0 on")?)
                        .is_some()
                }
                Some(("client", id)) => client.replace(id.to_owned()).is_some(),
                Some(("times", count)) => {
                    let count = count.parse::<u64>().ok().filter(|count| *count > 0);
                    times.replace(count.ok_or("times must be a number from 1 on")?).is_some()
                }
                _ => return Err(format!("'{word}' is not part of a rule; {USAGE}")),
            };
            if is_repeated {
                return Err(format!("'{word}' is one too many; {USAGE}"));
            }
        }

        let action = action.ok_or_else(|| format!("the rule has no action; {USAGE}"))?;
        // Only some APIs can answer with an error, and only some of those name topics.
        if matches!(action, Action::Error(_)) {
            let must_name_topics = false;
            check_api(api, "error=", errors::apis(must_name_topics).collect())?;
        }
        if topic.is_some() {
            let must_name_topics = true;
            check_api(api, "topic=", errors::apis(must_name_topics).collect())?;
        }
        if partition.is_some() && (topic.is_none() || api == ApiKey::CreateTopics) {
            return Err("partition= needs topic=, and an API that names partitions".to_owned());
        }
        if action == Action::Delay(Duration::ZERO) {
            return Err("a delay must be at least 1ms".to_owned());
        }
        Ok(Self { api, action, topic, partition, client, times, words: words.to_vec() })
    }

    /// The partition that the rule is for, if it names one.
    pub fn place(&self) -> Option<TopicPartition> {
        Some(TopicPartition::new(self.topic.as_deref()?, self.partition?))
    }

    /// Whether the rule depends on the topics and partitions that a request names.
    pub(super) const fn needs_partitions(&self) -> bool {
        self.topic.is_some() || matches!(self.action, Action::Error(_))
    }

    /// Whether this rule takes all requests of a `later` rule for ever, and gives them another
    /// fault.
    pub(super) fn hides(&self, later: &Self) -> bool {
        self.api == later.api
            && self.times.is_none()
            && self.action != later.action
            && !matches!(self.action, Action::Delay(_))
            && (self.client.is_none() || self.client == later.client)
            && (self.topic.is_none() || self.topic == later.topic)
            && (self.partition.is_none() || self.partition == later.partition)
    }
}

fn check_api(api: ApiKey, option: &str, supported: Vec<ApiKey>) -> Result<(), String> {
    if supported.contains(&api) {
        return Ok(());
    }
    let names: Vec<_> = supported.into_iter().map(ApiKey::name).collect();
    Err(format!("{option} does not work with {}, only with {}", api.name(), names.join(", ")))
}

fn parse_api(name: &str) -> Result<ApiKey, String> {
    let mut served = ApiKey::all().filter(|key| key.is_served_by(ListenerKind::Broker));
    served.find(|key| key.name().eq_ignore_ascii_case(name)).ok_or_else(|| {
        format!(
            "'{name}' is no API of a broker; use Kafka's name, such as Produce, Fetch, OffsetCommit or EndTxn"
        )
    })
}

/// Validates a topic's name. A rule for a name that no topic can have would never apply, and its
/// test would pass without the fault.
fn parse_topic(name: &str) -> Result<String, String> {
    if vltava_controller::names::validate(name).is_ok() {
        return Ok(name.to_owned());
    }
    Err(format!("'{name}' is not a topic; write one name, without quotes or wildcards"))
}

fn parse_error_code(name: &str) -> Result<ErrorCode, String> {
    let mut errors = ErrorCode::ALL.iter().copied().filter(|code| code.is_error());
    errors.find(|code| code.name().eq_ignore_ascii_case(name)).ok_or_else(|| {
        format!("'{name}' is no error of Kafka's protocol; use a name such as NOT_ENOUGH_REPLICAS")
    })
}

/// Parses a whole number with a unit, such as `500ms` or `8d`. The longest period is a hundred years.
pub fn parse_period(text: &str) -> Result<Duration, String> {
    const DAY_MS: u64 = 86_400_000;
    const UNITS: [(&str, u64); 5] =
        [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("d", DAY_MS)];
    let in_unit =
        |(unit, ms): (&str, u64)| text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(ms);
    let ms = UNITS.into_iter().find_map(in_unit).filter(|ms| *ms <= 36_500 * DAY_MS);
    ms.map(Duration::from_millis).ok_or_else(|| {
        format!("'{text}' is not a time; write a whole number with ms, s, m, h or d, up to 36500d")
    })
}
