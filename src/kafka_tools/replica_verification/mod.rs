//! `kafka-replica-verification`: checks that all replicas of partitions have the same records, until it is stopped,
//! with Kafka's options, output and exit codes.
//!
//! Like Kafka's tool it fetches with the replica id of a debugging consumer, so that followers answer too.

mod compare;
mod digests;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use compare::{CompareError, Copy, compare};
use vltava_client::offsets::list_offsets;
use vltava_client::{ClientError, Cluster, fetch};
use vltava_protocol::clock::Clock;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::types::{Millis, NodeId, Offset, TopicPartition};
use vltava_protocol::wire::messages::fetch::{FetchRequest, FetchResponse, ReplicaState};
use vltava_tools::help::commands::replicas::REPLICA_VERIFICATION;
use vltava_tools::options::{Exception, Stop, Usage};
use vltava_tools::tool::{self, IncludeList};
use vltava_tools::{say, time};

const USAGE: Usage = Usage::new(&REPLICA_VERIFICATION);
/// The replica id of a debugging consumer, which may fetch from followers.
const DEBUGGING_REPLICA: NodeId = -2;
/// The last version of Fetch that has the replica id as a top-level field.
const PLAIN_REPLICA_VERSION_MAX: i16 = 14;

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    let outcome = options(args).and_then(|options| Ok(tool::run(verify(&options))?));
    outcome.unwrap_or_else(|stop| tool::stopped(stop, &USAGE))
}

struct Options {
    brokers: String,
    properties: tool::Properties,
    topics: IncludeList,
    fetch_bytes: i32,
    max_wait_ms: i32,
    /// The timestamp from which to verify; −1 for the latest offsets and −2 for the earliest.
    time: Millis,
    report_interval: Duration,
    /// Whether to compare the replicas once, by digests that the brokers compute.
    compares: bool,
}

fn options(args: &[String]) -> Result<Options, Stop> {
    let given = USAGE.parse_some(args)?;
    given.require(&["broker-list"])?;
    let interval: i64 = given.number("report-interval-ms")?.unwrap_or(30_000);
    Ok(Options {
        brokers: given.value("broker-list")?.unwrap_or_default().to_owned(),
        properties: tool::properties_given(&given, &["command-config"], &[])?,
        topics: IncludeList::new(given.value("topics-include")?.unwrap_or(".*"))?,
        fetch_bytes: given.number("fetch-size")?.unwrap_or(1_048_576),
        max_wait_ms: given.number("max-wait-ms")?.unwrap_or(1_000),
        time: given.number("time")?.unwrap_or(-1),
        compares: given.has("compare"),
        report_interval: Duration::from_millis(u64::try_from(interval).unwrap_or(0)),
    })
}

/// The current time, with which the tool's lines begin.
fn now() -> String {
    time::iso(Clock::System.now()).replace('T', " ")
}

/// The partitions to verify, by the brokers with their replicas.
type Replicas = BTreeMap<NodeId, Vec<TopicPartition>>;

/// Verifies the replicas, and returns the exit code. With `--compare`, the brokers compare them
/// once.
///
/// Otherwise this runs until an error occurs. Each round fetches from every replica at the
/// partition's position, compares the batches, and advances the position. From time to time it
/// prints the largest lag. An error that was already printed is returned as an exception without a
/// message.
async fn verify(options: &Options) -> Result<i32, Exception> {
    let mut cluster = tool::cluster(&options.brokers, &options.properties, "replica-verification")?;
    if options.compares {
        return digests::compare(&mut cluster, &options.topics).await;
    }

    // `replicas` has the partitions of each broker. Each partition starts at its offset for
    // `--time`.
    let replicas = list_replicas(&mut cluster, options).await?;
    let partitions = replicas.values().flatten();
    let times = partitions.map(|partition| (partition.clone(), options.time)).collect_map();
    let mut positions = BTreeMap::new();
    let read_uncommitted = 0;
    for (partition, offset) in list_offsets(&mut cluster, &times, read_uncommitted).await? {
        positions.insert(partition, offset?);
    }

    say(&format!("{}: verification process is started\n", now()));
    let mut last_report = Instant::now();
    loop {
        let mut copies = fetch(&mut cluster, &replicas, &positions, options).await;
        // The greatest lag behind a high watermark, with its partition and position.
        let mut max_lag = -1;
        let mut max_lag_partition = None;
        let mut max_lag_offset = -1;
        for (partition, position) in &mut positions {
            let copies = copies.remove(partition).unwrap_or_default();
            *position = compare(partition, *position, &copies, |line| {
                say(&format!("{}: {line}\n", now()));
            })
            .map_err(to_exception)?;
            let high_watermark_max =
                copies.values().map(|copy| copy.high_watermark).max().unwrap_or(-1);
            let lag = high_watermark_max - *position;
            if lag > max_lag {
                max_lag = lag;
                max_lag_partition = Some(partition.clone());
                max_lag_offset = *position;
            }
        }

        if last_report.elapsed() > options.report_interval {
            let partition =
                max_lag_partition.map_or("null".to_owned(), |partition| partition.to_string());
            say(&format!(
                "{}: max lag is {max_lag} for partition {partition} at offset {max_lag_offset} among {} partitions\n",
                now(),
                positions.len()
            ));
            last_report = Instant::now();
        }
    }
}

fn to_exception(error: CompareError) -> Exception {
    match error {
        CompareError::Reported => Exception::plain(""),
        CompareError::Unreadable(why) => Exception::plain(why),
    }
}

/// Lists the partitions of the included topics, by the brokers that have their replicas.
async fn list_replicas(cluster: &mut Cluster, options: &Options) -> Result<Replicas, Exception> {
    let answer = cluster.metadata(None, false).await?;
    let mut replicas = Replicas::new();
    for topic in answer.topics {
        let name = topic.name.unwrap_or_default();
        if !options.topics.includes(&name)? {
            continue;
        }
        for partition in topic.partitions {
            for node in partition.replica_nodes {
                let topic_partition = TopicPartition::new(name.clone(), partition.partition_index);
                replicas.entry(node).or_default().push(topic_partition);
            }
        }
    }
    if replicas.is_empty() {
        let why = "No topic matches --topics-include.";
        return Err(Exception::plain(why));
    }
    Ok(replicas)
}

/// What each broker has returned for each partition.
type Copies = BTreeMap<TopicPartition, BTreeMap<NodeId, Copy>>;

/// Fetches from every broker the batches of its replicas at `positions`. Returns each replica's
/// high watermark and batches (a `Copy`), by partition and broker.
async fn fetch(
    cluster: &mut Cluster,
    replicas: &Replicas,
    positions: &BTreeMap<TopicPartition, Offset>,
    options: &Options,
) -> Copies {
    // Send all requests before waiting for any, so that the brokers answer in parallel.
    let mut answers = Vec::new();
    for (&node, partitions) in replicas {
        let started = match cluster.node(node).await {
            Ok(connection) => {
                connection.version_of::<FetchRequest>().and_then(|version| {
                    let request = request(cluster, partitions, positions, version, options);
                    // The connection stays open while its response is awaited.
                    Ok((connection.start(&request, version)?, connection))
                })
            }
            Err(error) => Err(error),
        };
        answers.push((node, partitions, started));
    }

    let mut copies = Copies::new();
    let mut has_failed = false;
    for (node, partitions, started) in answers {
        let outcome: Result<FetchResponse, ClientError> = match started {
            Ok((answer, _connection)) => answer.wait().await,
            Err(error) => Err(error),
        };
        let mut fetched = match outcome {
            Ok(answer) => {
                BTreeMap::from_iter(fetch::named_partitions(cluster, partitions.iter(), answer))
            }
            Err(error) => {
                tracing::warn!(node, %error, "a broker did not answer");
                has_failed = true;
                BTreeMap::new()
            }
        };
        for partition in partitions {
            // A replica without an answer gets no batches, so the comparison of its partition
            // cannot advance in this round.
            let copy = fetched.remove(partition).map_or_else(Copy::default, |data| Copy {
                high_watermark: data.high_watermark,
                bytes: data.records.unwrap_or_default(),
            });
            copies.entry(partition.clone()).or_default().insert(node, copy);
        }
    }

    // A broker that is down fails at once. Wait as a fetch would, so that the loop does not spin.
    if has_failed {
        let wait = u64::try_from(options.max_wait_ms).unwrap_or(0);
        tokio::time::sleep(Duration::from_millis(wait)).await;
    }
    copies
}

fn request(
    cluster: &Cluster,
    topic_partitions: &[TopicPartition],
    positions: &BTreeMap<TopicPartition, Offset>,
    version: i16,
    options: &Options,
) -> FetchRequest {
    let wanted = topic_partitions.iter().map(|place| {
        let position = positions.get(place).copied().unwrap_or(0);
        cluster.target(place).read_from(position, options.fetch_bytes)
    });
    let mut request =
        FetchRequest { max_wait_ms: options.max_wait_ms, min_bytes: 1, ..fetch::request(wanted) };
    if version <= PLAIN_REPLICA_VERSION_MAX {
        request.replica_id = DEBUGGING_REPLICA;
    } else {
        request.replica_state =
            ReplicaState { replica_id: DEBUGGING_REPLICA, ..Default::default() };
    }
    request
}
