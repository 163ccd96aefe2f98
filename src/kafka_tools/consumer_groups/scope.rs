//! The partitions given by the options, and their first and last offsets.

use std::collections::BTreeMap;

use super::Failure;
use super::reset::Offsets;
use vltava_client::Cluster;
use vltava_client::admin::partitions::known_offsets;
use vltava_client::admin::topics;
use vltava_client::offsets::{EARLIEST, LATEST, committed, list_offsets};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::java;
use vltava_protocol::text::counted;
use vltava_protocol::types::{Millis, PartitionId, TopicPartition};
use vltava_runtime::pause::Pause;
use vltava_tools::options::Exception;
use vltava_tools::output::remark;
use vltava_tools::tool::{call_timed_out, exception_class};

/// Parses `topic` or `topic:0,1`.
fn parse(text: &str) -> Result<(String, Option<Vec<PartitionId>>), Failure> {
    let Some((topic, partitions)) = text.split_once(':') else {
        return Ok((text.to_owned(), None));
    };
    if topic.is_empty() || partitions.is_empty() {
        let what = format!("'{text}' is neither TOPIC nor TOPIC:PARTITIONS");
        return Err(Failure::Usage(what));
    }
    let partitions: Result<Vec<_>, _> = java::split(partitions, ',')
        .into_iter()
        .map(|number| {
            let what = format!("Invalid partition '{number}' specified in topic arg '{text}''");
            java::parse_integer(number).ok_or(Failure::Usage(what))
        })
        .collect();
    Ok((topic.to_owned(), Some(partitions?)))
}

/// Returns the partitions that the values of `--topic` name, by topic. A topic that is named
/// without partitions gets all of its partitions, or `None` if it does not exist.
pub(crate) async fn partitions(
    cluster: &mut Cluster,
    topics: &[&str],
) -> Result<BTreeMap<String, Option<Vec<PartitionId>>>, Failure> {
    let mut by_topic = BTreeMap::new();
    for text in topics {
        let (topic, wanted) = parse(text)?;
        let answer = cluster.metadata(Some(std::slice::from_ref(&topic)), false).await?;
        let existing = answer.topics.into_iter().next().filter(|topic| topic.error_code == 0);
        let partitions = match (existing, wanted) {
            (_, Some(wanted)) => Some(wanted),
            (Some(existing), None) => {
                let mut indexes: Vec<_> =
                    existing.partitions.iter().map(|partition| partition.partition_index).collect();
                indexes.sort_unstable();
                Some(indexes)
            }
            (None, None) => None,
        };
        by_topic.insert(topic, partitions);
    }
    Ok(by_topic)
}

/// The partitions given by `--topic`. All of them must exist.
pub(crate) async fn existing_partitions(
    cluster: &mut Cluster,
    topics: &[&str],
) -> Result<Vec<TopicPartition>, Failure> {
    let class = exception_class(ErrorCode::UnknownTopicOrPartition);
    let mut topic_partitions = Vec::new();
    for (topic, partitions) in partitions(cluster, topics).await? {
        let partitions = partitions
            .ok_or_else(|| Exception::new(&class, ErrorCode::UnknownTopicOrPartition.message()))?;
        for index in partitions {
            topic_partitions.push(TopicPartition::new(topic.clone(), index));
        }
    }
    check_known(cluster, &topic_partitions)?;
    Ok(topic_partitions)
}

/// Refuses partitions that do not exist or have no leader.
pub(crate) async fn check_existing(
    cluster: &mut Cluster,
    partitions: &[TopicPartition],
) -> Result<(), Exception> {
    topics::refresh(cluster, partitions).await?;
    check_known(cluster, partitions)
}

fn check_known(cluster: &Cluster, partitions: &[TopicPartition]) -> Result<(), Exception> {
    let is_missing = |partition: &TopicPartition| !cluster.has(partition);
    refuse(partitions, is_missing, ErrorCode::UnknownTopicOrPartition, "do not exist")?;
    check_leaders(cluster, partitions)
}

/// The partitions for which a group has committed offsets.
pub(super) async fn committed_partitions(
    cluster: &mut Cluster,
    group: &str,
) -> Result<Vec<TopicPartition>, Failure> {
    let partitions: Vec<_> = committed(cluster, group, None).await?.into_keys().collect();
    topics::refresh(cluster, &partitions).await?;
    check_leaders(cluster, &partitions)?;
    Ok(partitions)
}

/// Refuses partitions without a leader: their offsets cannot be listed.
fn check_leaders(cluster: &Cluster, partitions: &[TopicPartition]) -> Result<(), Exception> {
    let lacks_leader = |partition: &TopicPartition| {
        cluster.has(partition) && cluster.leader(&partition.topic, partition.partition).is_none()
    };
    refuse(partitions, lacks_leader, ErrorCode::LeaderNotAvailable, "have no leader")
}

/// Fails with `code` if `is_wrong` holds for any partition. The message lists these partitions,
/// followed by `what`.
fn refuse(
    partitions: &[TopicPartition],
    is_wrong: impl Fn(&TopicPartition) -> bool,
    code: ErrorCode,
    what: &str,
) -> Result<(), Exception> {
    let wrong = partitions.iter().filter(|partition| is_wrong(partition));
    let names: Vec<_> =
        wrong.map(|partition| format!("{}-{}", partition.topic, partition.partition)).collect();
    if names.is_empty() {
        return Ok(());
    }
    let what = format!("The partitions \"{}\" {what}", names.join(","));
    Err(Exception::new(&exception_class(code), what))
}

/// Fails for the first partition whose topic does not exist, as Kafka's client does when it looks for leaders.
async fn check_topics(
    cluster: &mut Cluster,
    partitions: &[TopicPartition],
) -> Result<(), Exception> {
    for topic in topics::refresh(cluster, partitions).await? {
        let Some(code) = ErrorCode::from_code(topic.error_code) else { continue };
        let name = topic.name.unwrap_or_default();
        let Some(partition) = partitions.iter().find(|partition| partition.topic == name) else {
            continue;
        };
        let why = match code {
            ErrorCode::UnknownTopicOrPartition => "does not exist",
            ErrorCode::InvalidTopicException => "has a name that is not allowed",
            _ => continue,
        };
        return Err(Exception::new(
            &exception_class(code),
            format!("The topic of {partition} {why}."),
        ));
    }
    Ok(())
}

/// Looks up the offset of each partition at `time`. Partitions that fail with a retriable error
/// are tried again until the deadline.
pub(crate) async fn offsets_at(
    cluster: &mut Cluster,
    partitions: &[TopicPartition],
    time: Millis,
) -> Result<Offsets, Exception> {
    let mut pending: BTreeMap<_, _> =
        partitions.iter().map(|partition| (partition.clone(), time)).collect_map();
    let mut offsets = Offsets::new();
    let mut pause = Pause::until(cluster.deadline());

    while !pending.is_empty() {
        // A missing topic is a retriable error for ListOffsets, so fail for it here instead of
        // waiting.
        check_topics(cluster, partitions).await?;
        let read_uncommitted = 0;
        let listed = match list_offsets(cluster, &pending, read_uncommitted).await {
            Err(error) if error.is_retriable() => BTreeMap::new(),
            listed => listed?,
        };

        for (partition, offset) in listed {
            match offset {
                Ok(offset) => {
                    pending.remove(&partition);
                    offsets.insert(partition, offset);
                }
                Err(error) if error.is_retriable() => {}
                Err(error) => return Err(Exception::from(error)),
            }
        }

        // `again` waits before the next round, and returns false once the deadline has passed.
        if !pending.is_empty() && !pause.again().await {
            return Err(call_timed_out(cluster));
        }
    }
    Ok(offsets)
}

/// The end offsets of the partitions whose leaders answer the first request.
pub(super) async fn known_ends(
    cluster: &mut Cluster,
    partitions: &[TopicPartition],
) -> Result<Offsets, Exception> {
    if partitions.is_empty() {
        return Ok(Offsets::new());
    }
    check_topics(cluster, partitions).await?;
    let ends = known_offsets(cluster, partitions.iter().cloned(), LATEST, 0).await?;

    // A topic that has been deleted has no end to tell.
    let mut unknown = partitions.iter().filter(|it| !ends.contains_key(it) && cluster.has(it));
    if let Some(first) = unknown.next() {
        let count = counted(1 + unknown.count(), "partition");
        remark(&format!("The lag of {count} is unknown: no leader has answered for {first}."));
    }
    Ok(ends)
}

/// The end offsets of partitions.
pub(crate) async fn end_offsets(
    cluster: &mut Cluster,
    partitions: &[TopicPartition],
) -> Result<Offsets, Exception> {
    offsets_at(cluster, partitions, LATEST).await
}

/// The start offsets of partitions.
pub(crate) async fn begin_offsets(
    cluster: &mut Cluster,
    partitions: &[TopicPartition],
) -> Result<Offsets, Exception> {
    offsets_at(cluster, partitions, EARLIEST).await
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use vltava_client::{Settings, testing};
    use vltava_protocol::wire::api_key::ApiKey;
    use vltava_protocol::wire::messages::metadata::MetadataRequest;

    #[test]
    fn topics_with_partitions() {
        assert_eq!(parse("t").ok(), Some(("t".to_owned(), None)));
        assert_eq!(parse("t:0,2").ok(), Some(("t".to_owned(), Some(vec![0, 2]))));
        assert_eq!(parse("t:0,1,").ok(), Some(("t".to_owned(), Some(vec![0, 1]))));
        assert!(parse("t:x").is_err() && parse("t:").is_err() && parse("t:0,,1").is_err());
    }

    /// Lists the end offsets of two mock partitions. The request for the second fails the first `refusals` times.
    fn ends(mut refusals: u32, deadline: Duration) -> Result<Offsets, Exception> {
        let work = async {
            let versions = [(ApiKey::Metadata, 9), (ApiKey::ListOffsets, 5)];
            let node = testing::serve(&versions, move |asked| {
                if asked.key == ApiKey::Metadata {
                    let metadata = testing::metadata(&[(1, asked.port)], "t", &[1, 1]);
                    return asked.answer::<MetadataRequest>(&metadata);
                }
                asked.answer_offsets(|partition, _| {
                    let refuses = partition == 1 && refusals > 0;
                    refusals -= u32::from(refuses);
                    if refuses { Err(ErrorCode::LeaderNotAvailable) } else { Ok(7) }
                })
            });
            let node = node.await;
            let mut cluster = Cluster::new(&node, Settings::default(), deadline);
            let topic_partitions = [TopicPartition::new("t", 0), TopicPartition::new("t", 1)];
            end_offsets(&mut cluster, &topic_partitions).await
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime").block_on(work)
    }

    #[test]
    fn no_partition_is_left_out() {
        let found = ends(1, Duration::from_secs(20)).expect("the second try tells all");
        assert_eq!(found.into_values().collect::<Vec<_>>(), [7, 7]);
        let thrown = ends(u32::MAX, Duration::ZERO).expect_err("one does not tell");
        assert!(thrown.message.contains("have not answered in 0 s"), "{}", thrown.message);
    }
}
