//! Rules for topics (`topic.rule.NAME`): conditions on a topic's name, size and settings, in the language of
//! `record_filter`. Says which rule a topic breaks; the controller decides when that is asked.
//!
//! ```text
//! topic.rule.safe = name NOT LIKE 'prod.%' OR (replicas >= 3 AND min.insync.replicas >= 2)
//! ```

use std::collections::{BTreeMap, BTreeSet};

use crate::dynamic::Settings;
use crate::keys::{self, Kind, TOPIC, Validator};
use crate::log_config;
use crate::record_filter::{Comparison, Literal, RecordFilter};
use crate::server::Config;
use crate::value::{self, Value};

/// The prefix of the settings that are rules.
pub const PREFIX: &str = "topic.rule.";

/// The settings in which a negative number means no limit, and so is larger than every number.
const LIMITS: [&str; 4] =
    ["retention.ms", "retention.bytes", "local.retention.ms", "local.retention.bytes"];

/// Whether a setting of brokers is a rule.
pub fn is_rule(setting: &str) -> bool {
    setting.starts_with(PREFIX)
}

/// Checks a setting that may be a rule. `per_broker` says that it is set for one broker, while that runs.
///
/// # Errors
/// The reason why it is no valid rule.
pub fn validate(setting: &str, text: &str, per_broker: bool) -> Result<(), String> {
    match setting.strip_prefix(PREFIX) {
        None => Ok(()),
        Some("") => Err(format!("A rule needs a name: {PREFIX}NAME")),
        Some(_) if per_broker => {
            Err(format!("Cannot update {setting} for one broker, use --entity-default"))
        }
        Some(_) => parse(text)
            .and_then(|condition| condition.iter().try_for_each(check_texts))
            .map_err(|why| format!("Invalid value {text} for configuration {setting}: {why}")),
    }
}

/// Parses a rule; none if the text is blank.
fn parse(text: &str) -> Result<Option<RecordFilter>, String> {
    let mut condition = RecordFilter::parse(text).map_err(|error| error.to_string())?;
    condition.iter_mut().try_for_each(adapt_to_settings)?;
    Ok(condition)
}

/// Refuses a text that a setting cannot have: `!= 'GZIP'` would forbid nothing. A stored rule with one stays in force.
fn check_texts(condition: &RecordFilter) -> Result<(), String> {
    match condition {
        RecordFilter::And(left, right) | RecordFilter::Or(left, right) => {
            check_texts(left).and_then(|()| check_texts(right))
        }
        RecordFilter::Not(inner) => check_texts(inner),
        RecordFilter::Compare(name, _, literal) => check_text(name, literal),
        RecordFilter::In(name, literals) => {
            literals.iter().try_for_each(|literal| check_text(name, literal))
        }
        RecordFilter::Has(_) | RecordFilter::Like(..) => Ok(()),
    }
}

/// Refuses `literal` if the topic's setting `name` has a fixed list of values, and it is not among them.
fn check_text(name: &str, literal: &Literal) -> Result<(), String> {
    let (Some(key), Literal::Text(text)) = (keys::find(TOPIC, name), literal) else {
        return Ok(());
    };
    let (Validator::OneOf(allowed) | Validator::ListOf(allowed)) = key.validator else {
        return Ok(());
    };
    if value::parse_list(text).iter().any(|entry| !allowed.contains(&entry.as_str())) {
        return Err(format!("{name} is never '{text}': its values are {}", allowed.join(", ")));
    }
    Ok(())
}

/// One text for all spellings of a value, so that none is a way round a rule.
fn canonical(name: &str, text: &str) -> String {
    match name {
        "encryption.key" if text == "none" => String::new(),
        "cleanup.policy" => Vec::from_iter(BTreeSet::from_iter(value::parse_list(text))).join(","),
        _ => text.to_owned(),
    }
}

fn kind_of(name: &str) -> Result<Kind, String> {
    match name {
        "name" => Ok(Kind::String),
        "partitions" | "replicas" => Ok(Kind::Int),
        _ => keys::find(TOPIC, name).map(|key| key.kind).ok_or_else(|| {
            format!("{name} is neither name, partitions, replicas nor a setting of topics")
        }),
    }
}

const fn is_number(kind: Kind) -> bool {
    matches!(kind, Kind::Int | Kind::Short | Kind::Long | Kind::Double)
}

/// Prepares a parsed condition, in place, for being applied to the settings of topics instead of
/// the headers of records.
///
/// A bare name becomes a test that the setting is true or not empty, and literals get their
/// canonical form. A comparison of a setting with a literal of another type is refused: it would
/// have the same result for every topic, which can only be a mistake.
fn adapt_to_settings(condition: &mut RecordFilter) -> Result<(), String> {
    match condition {
        RecordFilter::And(left, right) | RecordFilter::Or(left, right) => {
            adapt_to_settings(left).and_then(|()| adapt_to_settings(right))
        }
        RecordFilter::Not(inner) => adapt_to_settings(inner),

        // A name alone becomes `name = 'true'` for a boolean, and `name != ''` for any other text.
        RecordFilter::Has(name) => {
            let (comparison, text) = match kind_of(name)? {
                kind if is_number(kind) => return Err(format!("compare {name} with a number")),
                Kind::Boolean => (Comparison::Equal, "true"),
                _ => (Comparison::Different, ""),
            };
            let name = std::mem::take(name);
            *condition = RecordFilter::Compare(name, comparison, Literal::Text(text.to_owned()));
            Ok(())
        }

        RecordFilter::Like(name, _) if is_number(kind_of(name)?) => {
            Err(format!("compare {name} with a number"))
        }
        RecordFilter::Like(..) => Ok(()),
        RecordFilter::Compare(name, comparison, literal) => {
            adapt_literal(name, *comparison, literal)
        }
        RecordFilter::In(name, literals) => literals
            .iter_mut()
            .try_for_each(|literal| adapt_literal(name, Comparison::Equal, literal)),
    }
}

/// Checks that `literal` has the type of the setting `name`, and gives it its canonical form. For a
/// limit of retention, -1 becomes infinity.
fn adapt_literal(name: &str, comparison: Comparison, literal: &mut Literal) -> Result<(), String> {
    let kind = kind_of(name)?;
    match literal {
        Literal::Text(_) if is_number(kind) => Err(format!("compare {name} with a number")),
        Literal::Text(text) if kind == Kind::Boolean && text != "true" && text != "false" => {
            Err(format!("compare {name} with 'true' or 'false'"))
        }
        Literal::Text(text) => {
            *text = canonical(name, text);
            Ok(())
        }
        Literal::Number(_) if !is_number(kind) => {
            Err(format!("compare {name} with a text in single quotes"))
        }
        // In these settings -1 means "no limit". A topic's -1 is compared as infinity, so that it
        // satisfies `retention.ms >= 1000`. The rule's own -1 must become the same value. With `<`
        // or `>` it would not mean what it seems to, so only `=` and `!=` are allowed.
        Literal::Number(number) if *number < 0.0 && LIMITS.contains(&name) => {
            if *number != -1.0 || !matches!(comparison, Comparison::Equal | Comparison::Different) {
                return Err(format!(
                    "-1 in {name} counts as larger than every number: use = -1 or != -1"
                ));
            }
            *number = f64::INFINITY;
            Ok(())
        }
        _ => Ok(()),
    }
}

/// A topic as rules see it.
#[derive(Clone, Copy)]
pub struct Topic<'a> {
    pub name: &'a str,
    /// The number of its partitions.
    pub partitions: usize,
    /// The number of replicas of a partition.
    pub replicas: usize,
    /// Its own settings.
    pub settings: &'a Settings,
}

/// One rule.
#[derive(PartialEq)]
pub struct Rule {
    setting: String,
    text: String,
    /// An error if a node of Kafka has stored an invalid rule. No topic meets such a rule.
    condition: Result<RecordFilter, String>,
}

impl std::fmt::Display for Rule {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.condition {
            Ok(_) => write!(f, "{}: {}", self.setting, self.text.trim()),
            Err(why) => {
                write!(f, "{}, which is invalid and must be corrected: {why}", self.setting)
            }
        }
    }
}

/// How a condition stands after a change of a topic, from good to bad.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Met,
    /// It is broken, and no part of it more than before.
    StillBroken,
    Worse,
}

/// Looks up a value of a topic by the name that rules use.
type Values<'a> = &'a dyn Fn(&str) -> Option<Vec<u8>>;

/// The values of a topic before and after a change.
struct Change<'a> {
    before: Values<'a>,
    after: Values<'a>,
}

impl Change<'_> {
    /// Judges each part of `condition` by itself, so that a part that was broken before is no excuse
    /// for another. `wanted` is the result that the condition must have, which `NOT` reverses.
    fn judge(&self, condition: &RecordFilter, wanted: bool) -> Outcome {
        if condition.matches(self.after) == wanted {
            return Outcome::Met;
        }
        match condition {
            RecordFilter::And(left, right) | RecordFilter::Or(left, right) => {
                self.judge(left, wanted).max(self.judge(right, wanted))
            }
            RecordFilter::Not(inner) => self.judge(inner, !wanted),
            _ if condition.matches(self.before) == wanted => Outcome::Worse,
            RecordFilter::Compare(name, _, Literal::Number(limit))
                if distance(self.after, name, *limit) > distance(self.before, name, *limit) =>
            {
                Outcome::Worse
            }
            _ => Outcome::StillBroken,
        }
    }
}

/// How far the number `name` is from `limit`.
fn distance(values: Values<'_>, name: &str, limit: f64) -> Option<f64> {
    let number: f64 = String::from_utf8(values(name)?).ok()?.parse().ok()?;
    Some((number - limit).abs())
}

/// The rules of a configuration, with the values that topics inherit from it.
pub struct TopicRules {
    rules: Vec<Rule>,
    inherited: BTreeMap<&'static str, Value>,
}

impl TopicRules {
    /// The rules in the node's file and for all brokers; none if there are none. A blank rule switches off that of the
    /// file.
    pub fn from_config(config: &Config) -> Option<Self> {
        let levels = [config.originals(), &config.overlay_given().default];
        let texts: BTreeMap<_, _> =
            levels.into_iter().flatten().filter(|(setting, _)| is_rule(setting)).collect();

        let mut rules = Vec::new();
        for (setting, text) in texts {
            if let Some(condition) = parse(text).transpose() {
                rules.push(Rule { setting: setting.clone(), text: text.clone(), condition });
            }
        }
        if rules.is_empty() {
            return None;
        }
        Some(Self { rules, inherited: log_config::resolve(config, &Settings::new()) })
    }

    /// The first rule that a new topic breaks.
    pub fn broken_by(&self, topic: Topic<'_>) -> Option<&Rule> {
        self.rules.iter().find(|rule| !self.holds(rule, topic))
    }

    /// The first rule that a topic breaks `after` a change in a way in which it did not before, as
    /// `topic` under `former`.
    pub fn newly_broken(&self, former: &Self, topic: Topic<'_>, after: Topic<'_>) -> Option<&Rule> {
        let change = Change {
            before: &|name: &str| former.value(topic, name).map(String::into_bytes),
            after: &|name: &str| self.value(after, name).map(String::into_bytes),
        };
        self.rules.iter().filter(|rule| former.rules.contains(rule)).find(|rule| {
            let judge = |condition| change.judge(condition, true);
            rule.condition.as_ref().map(judge).is_ok_and(|outcome| outcome == Outcome::Worse)
        })
    }

    /// The words of all rules, among which are the names of the settings that they test.
    pub(crate) fn words(&self) -> impl Iterator<Item = &str> {
        let is_separator = |letter: char| !letter.is_ascii_alphanumeric() && letter != '.';
        self.rules.iter().flat_map(move |rule| rule.text.split(is_separator))
    }

    /// Whether topics inherit the same values under both.
    pub fn inherits_like(&self, other: &Self) -> bool {
        self.inherited == other.inherited
    }

    fn holds(&self, rule: &Rule, topic: Topic<'_>) -> bool {
        let value = |name: &str| self.value(topic, name).map(String::into_bytes);
        rule.condition.as_ref().is_ok_and(|condition| condition.matches(&value))
    }

    /// The value of `name` for `topic`, as the text that rules compare. A retention without a limit is
    /// infinity.
    fn value(&self, topic: Topic<'_>, name: &str) -> Option<String> {
        let key = match name {
            "name" => return Some(topic.name.to_owned()),
            "partitions" => return Some(topic.partitions.to_string()),
            "replicas" => return Some(topic.replicas.to_string()),
            _ => keys::find(TOPIC, name)?,
        };

        let overridden = topic.settings.get(name).and_then(|text| value::parse(key, text).ok());
        let value = overridden.as_ref().or_else(|| self.inherited.get(name))?;
        let limit = if LIMITS.contains(&name) { value.as_i64() } else { None };
        match (limit, name.strip_prefix("local.")) {
            // A local retention of -2 means the same as the total one.
            (Some(-2), Some(total)) => self.value(topic, total),
            (Some(..0), _) => Some(f64::INFINITY.to_string()),
            // Without a cleanup policy, no limit of retention applies.
            (Some(_), None) if self.value(topic, "cleanup.policy")?.is_empty() => {
                Some(f64::INFINITY.to_string())
            }
            _ => Some(canonical(name, &value.to_string())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn holds(rule: &str, settings: &[(&str, &str)]) -> bool {
        let config = Config::combined([("topic.rule.r", rule), ("log.retention.hours", "1")]);
        let settings = settings.iter().map(|(name, text)| (name.to_string(), text.to_string()));
        let settings = &settings.collect();
        let topic = Topic { name: "prod.orders", partitions: 6, replicas: 3, settings };
        TopicRules::from_config(&config).unwrap().broken_by(topic).is_none()
    }

    #[test]
    fn rules_see_own_and_inherited_values() {
        let for_ever = [("retention.ms", "-1")];
        assert!(holds("name LIKE 'prod.%' AND partitions = 6 AND replicas >= 3", &[]));
        assert!(holds("retention.ms = 3600000 AND local.retention.ms = 3600000", &[]));
        assert!(holds("retention.ms = -1 AND retention.ms > 1e15", &for_ever));
        assert!(!holds("retention.ms <= 3600000 OR local.retention.ms <= 3600000", &for_ever));
        assert!(!holds("unclean.leader.election.enable OR encryption.key", &[]));
        assert!(holds(
            "preallocate AND cleanup.policy = 'compact,delete'",
            &[("preallocate", " TRUE"), ("cleanup.policy", "compact, delete")]
        ));
    }

    #[test]
    fn a_broken_condition_is_no_excuse_for_another() {
        // A topic with two replicas, whose `min.insync.replicas` changes.
        let refuses = |rule: &str, values: [&str; 2]| {
            let rules =
                TopicRules::from_config(&Config::combined([("topic.rule.r", rule)])).unwrap();
            let settings =
                values.map(|it| Settings::from([("min.insync.replicas".into(), it.into())]));
            let [before, after] = settings.each_ref().map(|settings| Topic {
                name: "prod.orders",
                partitions: 1,
                replicas: 2,
                settings,
            });
            rules.newly_broken(&rules, before, after).is_some()
        };
        for rule in [
            "replicas >= 3 AND min.insync.replicas >= 2",
            "name NOT LIKE 'prod.%' OR (replicas >= 3 AND min.insync.replicas >= 2)",
            "NOT (replicas < 3 OR min.insync.replicas < 2)",
            "min.insync.replicas >= 3",
        ] {
            assert!(refuses(rule, ["2", "1"]), "{rule}");
            assert!(!refuses(rule, ["1", "2"]) && !refuses(rule, ["1", "1"]), "{rule}");
        }
        assert!(!refuses("name LIKE 'prod.%' OR min.insync.replicas >= 2", ["2", "1"]));
    }

    #[test]
    fn another_spelling_is_no_way_round_a_rule() {
        for (rule, setting) in [
            ("encryption.key", ("encryption.key", "none")),
            ("encryption.key != 'none'", ("encryption.key", "")),
            ("cleanup.policy != 'compact, delete'", ("cleanup.policy", "delete,compact")),
            ("retention.ms <= 3600000", ("cleanup.policy", "")),
        ] {
            assert!(!holds(rule, &[setting]), "{rule}");
        }
    }

    #[test]
    fn a_rule_that_cannot_be_meant_is_refused() {
        for (rule, why) in [
            ("replica >= 3", "replica is neither"),
            ("replicas", "with a number"),
            ("replicas >= '3'", "with a number"),
            ("partitions LIKE '1%'", "with a number"),
            ("name IN ('a', 1)", "single quotes"),
            ("preallocate = 'yes'", "'true' or 'false'"),
            ("retention.ms > -1", "larger than every number"),
            ("compression.type != 'GZIP'", "is never 'GZIP'"),
            ("replicas >=", "at character 12"),
        ] {
            let error = validate("topic.rule.r", rule, false).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
        assert!(validate("topic.rule.r", "replicas = 3", true).is_err());
        assert_eq!(validate("topic.rule.r", " ", false), Ok(()));
    }
}
