//! `kafka-client-compatibility-test`: checks that a cluster supports exactly the features that its options name, with
//! Kafka's options, output and exit codes.
//!
//! It leaves the topic `newtopic` behind, as Kafka's tool does.

use std::collections::BTreeMap;
use std::future::Future;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use crate::clients::consumer::Consumer;
use crate::clients::consumer::settings::Settings as Consuming;
use crate::clients::producer::Settings as Producing;
use vltava_client::Cluster;
use vltava_client::admin::acls;
use vltava_client::admin::settings::{self, BROKER, Scope};
use vltava_client::consumer::{Start, Subject};
use vltava_client::offsets::{EARLIEST, LATEST, list_offsets};
use vltava_client::producer::{Producer, Record};
use vltava_protocol::clock::Clock;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, NodeId, TopicPartition};
use vltava_protocol::wire::messages::metadata::MetadataResponse;
use vltava_tools::argparse::{Parsed, Stop};
use vltava_tools::help::commands::verifying::CLIENT_COMPATIBILITY_TEST as TOOL;
use vltava_tools::options::Exception;
use vltava_tools::{say, tool};

const NEW_TOPIC: &str = "newtopic";
/// The time limit for the records, from the start of the test until they are consumed.
const TIME_LIMIT: Duration = Duration::from_millis(10_000);
const RETRY: Duration = Duration::from_millis(10);
/// The sizes of the two records in bytes. The second is larger than the fetch limit.
const SIZES: [usize; 2] = [8, 4096];
const FETCH_BYTES: i32 = 512;

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    if args.is_empty() {
        say(&TOOL.help().to_string());
        return 0;
    }
    let expected = match TOOL.parse(args).and_then(|parsed| Expected::parse(&parsed)) {
        Ok(expected) => expected,
        Err(stop) => return stop.report(1),
    };

    match tool::run(test(&expected)) {
        Ok(Outcome::AsExpected) => {
            say("SUCCESS.\n");
            0
        }
        Ok(Outcome::NotOurs) => 1,
        Err(thrown) => {
            say(&format!("FAILED: Caught exception {}\n\n", thrown.message));
            thrown.report();
            1
        }
    }
}

enum Outcome {
    AsExpected,
    /// The second record was not the one that the test sent; the error is already printed.
    NotOurs,
}

/// The features that the cluster should have.
struct Expected {
    bootstrap: String,
    /// The properties of the clients, with the address.
    properties: tool::Properties,
    topic: String,
    nodes: usize,
    offsets_for_times: bool,
    cluster_id: bool,
    record_too_large: bool,
    create_topics: bool,
    describe_acls: bool,
    describe_configs: bool,
    idempotence: bool,
}

impl Expected {
    fn parse(parsed: &Parsed) -> Result<Self, Stop> {
        // Java's `Boolean.parseBoolean`: all text but `true` is false.
        let is = |name| parsed.value(name).is_some_and(|text| text.eq_ignore_ascii_case("true"));
        let nodes = TOOL.number::<i32>(parsed, "num-cluster-nodes")?.unwrap_or(0);
        let text = |name| parsed.value(name).unwrap_or_default().to_owned();
        let file = parsed.value("command-config").map(tool::read_properties).transpose();
        let mut properties =
            file.map_err(|thrown| TOOL.wrong(thrown.to_string()))?.unwrap_or_default();
        properties.push(("bootstrap.servers".to_owned(), text("bootstrap-server")));
        Ok(Self {
            bootstrap: text("bootstrap-server"),
            properties,
            topic: text("topic"),
            nodes: usize::try_from(nodes).unwrap_or(0),
            offsets_for_times: is("offsets-for-times-supported"),
            cluster_id: is("cluster-id-supported"),
            record_too_large: is("expect-record-too-large-exception"),
            create_topics: is("create-topics-supported"),
            describe_acls: is("describe-acls-supported"),
            describe_configs: is("describe-configs-supported"),
            idempotence: is("idempotent-producer-supported"),
        })
    }
}

async fn test(expected: &Expected) -> Result<Outcome, Exception> {
    let deadline = Instant::now() + TIME_LIMIT;
    let start_ms = Clock::System.now();
    let records = SIZES.map(|size| payload(start_ms, size));
    administer(expected).await?;
    produce(expected, &records).await?;
    consume(expected, start_ms, deadline, &records).await
}

/// A payload of `size` bytes, made of unique numbers counted from the current time.
fn payload(now: Millis, size: usize) -> Vec<u8> {
    (0..)
        .step_by(8)
        .take(size / 8)
        .flat_map(|position: Millis| (now + position).to_be_bytes())
        .collect()
}

/// Runs `attempt`, and checks that the feature is supported exactly if it is expected.
async fn check_feature(
    name: &str,
    is_expected: bool,
    attempt: impl Future<Output = Result<(), Exception>>,
) -> Result<(), Exception> {
    let unsupported = tool::exception_class(ErrorCode::UnsupportedVersion);
    match attempt.await {
        Err(thrown) if thrown.class == unsupported && is_expected => Err(Exception::plain(
            format!("The cluster lacks {name}, against the expectation: {thrown}"),
        )),
        Err(thrown) if thrown.class == unsupported => Ok(()),
        Ok(()) if !is_expected => {
            Err(Exception::plain(format!("The cluster supports {name}, against the expectation.")))
        }
        other => other,
    }
}

/// Waits until the expected number of brokers is up, and checks the administrative features.
/// `check_feature` tries a request, and fails unless it is supported exactly if that is expected.
async fn administer(expected: &Expected) -> Result<(), Exception> {
    let mut cluster = tool::cluster(&expected.bootstrap, &expected.properties, "adminclient-1")?;

    // Wait for the brokers, and take the first one for the check of DescribeConfigs.
    let node = loop {
        let nodes = cluster.node_ids().await?;
        if nodes.len() > expected.nodes {
            let wanted = expected.nodes;
            let seen = nodes.len();
            let why = format!("Expected to see {wanted} nodes, but saw {seen}");
            return Err(Exception::plain(why));
        }
        if nodes.len() == expected.nodes {
            break nodes.first().copied().unwrap_or(-1);
        }
        tokio::time::sleep(RETRY).await;
    };

    let configs = describe_configs(&mut cluster, node);
    check_feature("describeConfigsSupported", expected.describe_configs, configs).await?;
    check_feature("createTopics", expected.create_topics, create_topic(&mut cluster)).await?;
    if expected.create_topics {
        wait_for_topic(&mut cluster).await?;
    }
    let acls = describe_acls(&mut cluster);
    check_feature("describeAclsSupported", expected.describe_acls, acls).await
}

async fn describe_configs(cluster: &mut Cluster, node: NodeId) -> Result<(), Exception> {
    if settings::describe(cluster, BROKER, &node.to_string(), Scope::All).await?.is_empty() {
        let why = "The broker has described no settings";
        return Err(Exception::plain(why));
    }
    Ok(())
}

async fn create_topic(cluster: &mut Cluster) -> Result<(), Exception> {
    Ok(cluster.call(&tool::small_topic(NEW_TOPIC)).await.map(drop)?)
}

/// Waits until the metadata lists the topic.
async fn wait_for_topic(cluster: &mut Cluster) -> Result<(), Exception> {
    loop {
        let answer = cluster.metadata(None, false).await?;
        let mut topics = answer.topics.iter();
        match topics.find(|topic| topic.name.as_deref() == Some(NEW_TOPIC)) {
            Some(topic) if topic.is_internal => {
                let why = format!("{NEW_TOPIC} is marked as internal.");
                return Err(Exception::plain(why));
            }
            Some(_) => return Ok(()),
            None => tokio::time::sleep(RETRY).await,
        }
    }
}

async fn describe_acls(cluster: &mut Cluster) -> Result<(), Exception> {
    // A cluster without an authorizer supports the API too.
    Ok(acls::all(cluster).await.map(drop)?)
}

/// Sends `records`, and waits until they are acknowledged.
async fn produce(expected: &Expected, records: &[Vec<u8>]) -> Result<(), Exception> {
    let mut properties = expected.properties.clone();
    if !expected.idempotence {
        properties.push(("enable.idempotence".to_owned(), "false".to_owned()));
    }
    let mut producer: Producer<()> = Producing::new(&properties)?.producer(&expected.topic);
    for value in records {
        let timestamp = Clock::System.now();
        let record = Record { timestamp, value: Some(value), ..Record::default() };
        producer.send(record, ()).await.map_err(Exception::from)?;
    }
    producer.flush().await;
    while let Some(done) = producer.done() {
        done.outcome.map_err(Exception::from)?;
    }
    Ok(())
}

/// Checks the features of consumers, and that the topic begins with the two `records` that this
/// tool has produced after `start_ms`. They must arrive by `deadline`.
async fn consume(
    expected: &Expected,
    start_ms: Millis,
    deadline: Instant,
    records: &[Vec<u8>],
) -> Result<Outcome, Exception> {
    let mut cluster = tool::cluster(&expected.bootstrap, &expected.properties, "consumer-1")?;
    let topics = [expected.topic.clone()];
    // The topic may be created automatically by this request.
    let metadata = cluster.metadata(Some(&topics), true).await?;
    check_cluster_id(expected, &metadata)?;

    let partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
    let topic_partitions: Vec<_> = partitions
        .map(|partition| TopicPartition::new(expected.topic.clone(), partition.partition_index))
        .collect();
    if topic_partitions.is_empty() {
        let topic = &expected.topic;
        return Err(Exception::plain(format!("Expected at least one partition for topic {topic}")));
    }

    // Look the offsets up by time, and then those of the start and the end. Only errors matter.
    let all_at = |time: Millis| {
        topic_partitions.iter().map(|topic_partition| (topic_partition.clone(), time)).collect_map()
    };
    let times = offsets(&mut cluster, all_at(start_ms));
    check_feature("offsetsForTimes", expected.offsets_for_times, times).await?;
    offsets(&mut cluster, all_at(EARLIEST)).await?;
    offsets(&mut cluster, all_at(LATEST)).await?;

    // Read the first two records, with a small limit on the size of a fetch.
    let seen = read(expected, deadline).await?;
    let [first, second] = seen.as_slice() else {
        return Err(Exception::plain(format!("Timed out after {} ms.", TIME_LIMIT.as_millis())));
    };
    if records.first() != Some(first) {
        return Err(Exception::plain(
            "The first record is from another writer. The trial needs an empty topic.",
        ));
    }
    // The command line may expect a record above that limit to fail, as it did with old brokers.
    // Since KIP-74 a fetch returns the first batch whatever its size, and both records have just
    // arrived.
    if expected.record_too_large {
        return Err(Exception::plain(
            "A record above max.partition.fetch.bytes was delivered, against the expectation",
        ));
    }
    if records.get(1) != Some(second) {
        say("The second record is from another writer. The trial needs an empty topic.\n");
        return Ok(Outcome::NotOurs);
    }
    Ok(Outcome::AsExpected)
}

fn check_cluster_id(expected: &Expected, metadata: &MetadataResponse) -> Result<(), Exception> {
    match (expected.cluster_id, &metadata.cluster_id) {
        (true, None) => Err(Exception::plain("The cluster has no id, against the expectation.")),
        (false, Some(_)) => {
            Err(Exception::plain("The cluster has an id, against the expectation."))
        }
        _ => Ok(()),
    }
}

async fn offsets(
    cluster: &mut Cluster,
    times: BTreeMap<TopicPartition, Millis>,
) -> Result<(), Exception> {
    for offset in list_offsets(cluster, &times, 0).await?.into_values() {
        offset?;
    }
    Ok(())
}

/// Reads the values of the topic's first two records, or of fewer if they do not come by `end`.
async fn read(expected: &Expected, end: Instant) -> Result<Vec<Vec<u8>>, Exception> {
    let subject = Subject::Whole(expected.topic.clone(), Start::Time(EARLIEST));
    let mut settings = Consuming::new(subject, &expected.properties)?;
    settings.partition_bytes = FETCH_BYTES;
    let mut consumer = Consumer::new(settings);

    let mut seen = Vec::new();
    while seen.len() < SIZES.len() && Instant::now() < end {
        let Some(chunk) = consumer.poll(Some(end)).await? else { continue };
        chunk.records(|_, record| {
            seen.push(record.value.unwrap_or_default().to_vec());
            if seen.len() < SIZES.len() {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
    }
    consumer.close().await;
    Ok(seen)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payloads_are_consecutive_numbers() {
        assert_eq!(payload(5, 8), [0, 0, 0, 0, 0, 0, 0, 5]);
        let long = payload(5, 4096);
        assert_eq!((long.len(), long.last()), (4096, Some(&0xfd)));
    }

    #[test]
    fn an_unexpected_outcome_of_a_feature_is_an_error() {
        let unsupported =
            || Exception::new(&tool::exception_class(ErrorCode::UnsupportedVersion), "no");
        let outcome = |is_expected, outcome: Result<(), Exception>| {
            tool::run(check_feature("x", is_expected, async { outcome }))
                .map_err(|thrown| thrown.message)
        };
        assert_eq!(outcome(true, Ok(())), Ok(()));
        assert_eq!(outcome(false, Err(unsupported())), Ok(()));
        assert_eq!(
            outcome(true, Err(unsupported())),
            Err(format!("The cluster lacks x, against the expectation: {}", unsupported()))
        );
        assert_eq!(
            outcome(false, Ok(())),
            Err("The cluster supports x, against the expectation.".to_owned())
        );
        assert_eq!(outcome(false, Err(Exception::plain("else"))), Err("else".to_owned()));
    }
}
