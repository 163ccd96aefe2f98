//! `--create`, `--alter` and `--delete`.

use std::collections::BTreeMap;

use super::options::Options;
use super::topics;
use vltava_client::admin::{self, TIMEOUT_MS};
use vltava_client::{ClientError, Cluster};
use vltava_config::validate_topic_values;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::java;
use vltava_protocol::types::NodeId;
use vltava_protocol::wire::messages::create_topics::CreatableTopic;
use vltava_tools::options::Exception;
use vltava_tools::say;
use vltava_tools::tool::{duplicates, exception_class, joined};

const COLLISIONS: &str = "WARNING: Due to limitations in metric names, topics with a period ('.') or underscore ('_') could collide. \
     To avoid issues it is best to use either, but not both.\n";

/// The replicas of each partition; the first one is the preferred leader.
type Assignment = Vec<Vec<NodeId>>;

pub(super) async fn create(cluster: &mut Cluster, options: &Options) -> Result<(), Exception> {
    let topic = creatable(options)?;
    let name = topic.name.clone();
    if name.is_empty() {
        return Err(ClientError::api(
            ErrorCode::InvalidTopicException.code(),
            Some("A topic's name cannot be empty.".to_owned()),
        )
        .into());
    }

    let exists = Some(ErrorCode::TopicAlreadyExists);
    match cluster.call(&admin::topics::create_request(vec![topic], TIMEOUT_MS)).await {
        Err(error) if error.code() == exists && options.given.has("if-not-exists") => return Ok(()),
        created => created?,
    };
    say(&format!("Created topic {name}.\n"));
    Ok(())
}

/// Builds the topic to create from the options, and checks them.
fn creatable(options: &Options) -> Result<CreatableTopic, Exception> {
    let given = &options.given;
    let name = options.topic()?.unwrap_or_default().to_owned();
    let partitions: Option<i32> = given.number("partitions")?;
    let factor: Option<i32> = given.number("replication-factor")?;
    let assignment = assignment(options)?;
    let configs = topic_configs(&given.values("config"))?;

    // Kafka's warning: a dot and an underscore are the same in the names of metrics.
    if name.contains(['.', '_']) {
        say(COLLISIONS);
    }
    if factor.is_some_and(|factor| !(1..=i32::from(i16::MAX)).contains(&factor)) {
        return Err(Exception::plain("--replication-factor takes 1 to 32767"));
    }
    if partitions.is_some_and(|partitions| partitions < 1) {
        return Err(Exception::plain("The partitions must be greater than 0"));
    }

    // −1 leaves the number to the broker's default.
    let factor = factor.and_then(|factor| i16::try_from(factor).ok()).unwrap_or(-1);
    let mut topic = admin::topics::new(name, partitions.unwrap_or(-1), factor, configs);
    // `--replica-assignment` lists the partitions in order, so number them from 0.
    topic.assignments = admin::topics::assignments((0..).zip(assignment.unwrap_or_default()));
    Ok(topic)
}

fn topic_configs(given: &[&str]) -> Result<BTreeMap<String, String>, Exception> {
    let mut configs = BTreeMap::new();
    for text in given {
        let Some((name, value)) = text.split_once('=') else {
            return Err(Exception::plain("--config takes K=V, such as retention.ms=60000."));
        };
        let value = vltava_protocol::amounts::convert_setting(name.trim(), value.trim().to_owned());
        configs.insert(name.trim().to_owned(), value);
    }
    let class = exception_class(ErrorCode::InvalidConfig);
    validate_topic_values(&configs).map_err(|why| Exception::new(&class, why))?;
    Ok(configs)
}

/// The replicas given by `--replica-assignment`.
fn assignment(options: &Options) -> Result<Option<Assignment>, Exception> {
    let text = options.given.value("replica-assignment")?;
    text.filter(|text| !text.is_empty()).map(parse_assignment).transpose()
}

/// Parses `1:2,2:3`: commas separate partitions, colons separate replicas.
fn parse_assignment(text: &str) -> Result<Assignment, Exception> {
    let mut assignment = Assignment::new();
    for (partition, text) in java::split(text, ',').into_iter().enumerate() {
        let mut brokers = Vec::new();
        for broker in java::split(text, ':').into_iter().map(str::trim) {
            brokers.push(
                java::parse_integer::<NodeId>(broker)
                    .ok_or_else(|| Exception::not_a_number(broker))?,
            );
        }

        let twice = joined(duplicates(&brokers));
        if !twice.is_empty() {
            let why = format!("A partition has the same broker twice: {twice}");
            return Err(Exception::plain(why));
        }
        if assignment.first().is_some_and(|first| first.len() != brokers.len()) {
            return Err(Exception::plain(format!(
                "Partition {partition} has different replication factor: {brokers:?}"
            )));
        }
        assignment.push(brokers);
    }
    Ok(assignment)
}

/// `--alter`: adds partitions.
pub(super) async fn alter(cluster: &mut Cluster, options: &Options) -> Result<(), Exception> {
    let given = &options.given;
    let count: i32 = given.number("partitions")?.unwrap_or_default();
    let assignment = assignment(options)?;
    let names = topics(cluster, options).await?;
    if names.is_empty() {
        return Ok(());
    }
    let metadata = cluster.metadata(Some(&names), false).await?;
    let topics = metadata.topics.into_iter().map(|topic| {
        let existing = topic.partitions.len();
        let added = assignment
            .as_ref()
            .map(|partitions| partitions.iter().skip(existing).cloned().collect());
        (topic.name.unwrap_or_default(), added)
    });
    Ok(admin::topics::add_partitions(cluster, topics, count, TIMEOUT_MS).await?)
}

pub(super) async fn delete(cluster: &mut Cluster, options: &Options) -> Result<(), Exception> {
    let names = topics(cluster, options).await?;
    if names.is_empty() {
        return Ok(());
    }
    admin::topics::delete(cluster, names.clone(), TIMEOUT_MS).await?;
    let done = if names.len() == 1 { "Deleted the topic" } else { "Deleted the topics" };
    crate::destroyed::tell(cluster, done, &names).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replica_assignments_are_parsed() {
        assert_eq!(parse_assignment("1:2,2:3"), Ok(vec![vec![1, 2], vec![2, 3]]));
        assert_eq!(parse_assignment("1:2:,2:3,"), Ok(vec![vec![1, 2], vec![2, 3]]));
        let says = |text| parse_assignment(text).expect_err("it is wrong").message;
        assert_eq!(says("1:1"), "A partition has the same broker twice: 1");
        assert_eq!(says("1,1:2"), "Partition 1 has different replication factor: [1, 2]");
        assert_eq!(says("a"), "'a' is not a whole number.");
    }

    #[test]
    fn topic_configs_are_parsed() {
        let says = |text| topic_configs(&[text]).expect_err("it is wrong").to_string();
        assert_eq!(
            says("no.such=1"),
            "org.apache.kafka.common.errors.InvalidConfigurationException: Unknown topic config name: no.such"
        );
        assert!(says("retention.ms").contains("--config takes K=V"));
        assert!(topic_configs(&["retention.ms=5"]).is_ok());
    }
}
