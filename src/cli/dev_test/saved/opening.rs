//! Makes the copy of a saved cluster ready for a test once its nodes run, or refuses it.
//!
//! Master keys and object stores are not saved, so only a read shows that the copy was given the
//! right ones.

use std::time::Duration;

use tokio::time::Instant;

use crate::cli::dev_test::process::Node;
use crate::cli::dev_test::{failed, refuse, topics, until};
use vltava_client::admin::settings;
use vltava_client::{ClientError, Cluster, fetch, offsets};
use vltava_config::{DISKLESS_ENABLE, is_true, master_key};
use vltava_protocol::error::Error;
use vltava_protocol::types::TopicPartition;

/// How long the first read of a partition may fail.
const READ_MAX: Duration = Duration::from_secs(15);
const KEY: &str = "encryption.key";

/// Waits until all partitions serve, and ends the sessions and transactions of the original's clients.
pub(in crate::cli::dev_test) async fn open(nodes: &mut [Node]) -> Result<(), Error> {
    check_reads(&mut topics::first_running(nodes)?.client()).await?;
    for node in nodes {
        until(async || {
            let topics = node.client().metadata(None, false).await.map_err(failed)?.topics;
            let are_led = topics
                .iter()
                .flat_map(|topic| &topic.partitions)
                .all(|partition| partition.leader_id >= 0);
            Ok((are_led && node.ask(&["clients"]).await?).then_some(()))
        })
        .await?;
    }
    Ok(())
}

/// Reads the first record of each partition that is encrypted, diskless or tiered, and fails if a
/// read does not succeed within [`READ_MAX`].
async fn check_reads(client: &mut Cluster) -> Result<(), Error> {
    let allows_creation = false;
    let topics = client.metadata(None, allows_creation).await.map_err(failed)?.topics;
    let names = topics.iter().filter_map(|topic| topic.name.as_deref());
    let keys = [KEY, DISKLESS_ENABLE, "remote.storage.enable"];
    let topic_settings = settings::topic_values(client, names, &keys).await.map_err(failed)?;

    for topic in &topics {
        let name = topic.name.as_deref().unwrap_or_default();
        // The setting, if any, by which the topic depends on something that was not saved.
        let mut values = topic_settings.get(name).into_iter().flatten();
        let dependency = values.find(|(key, value)| {
            let is_encryption_key = *key == KEY;
            if is_encryption_key { master_key(value).is_some() } else { is_true(value) }
        });
        let Some((key, value)) = dependency else { continue };

        for partition in &topic.partitions {
            let topic_partition = TopicPartition::new(name, partition.partition_index);
            let began = Instant::now();
            // Retry a failed read: keys and stores may take a moment after the start. `until`
            // repeats the closure as long as it returns `Ok(None)`.
            until(async || match read_first(client, &topic_partition).await {
                Err(error) if began.elapsed() > READ_MAX => refuse(format!(
                    "the saved {topic_partition} has {key}={value}, and cannot be read. Give the copy the settings, master keys \
                     and objects of the original. The read ends with: {error}"
                )),
                read => Ok(read.ok()),
            })
            .await?;
        }
    }
    Ok(())
}

/// Fetches from the first offset of a partition, and drops the result.
async fn read_first(client: &mut Cluster, place: &TopicPartition) -> Result<(), ClientError> {
    client.forget_leader(place);
    let leader = client.find_leader(place).await?;
    let start = offsets::list_offset(client, place, offsets::EARLIEST, 0).await?;
    let mut request = fetch::request([client.target(place).read_from(start, 1)]);
    if start < offsets::list_offset(client, place, offsets::LATEST, 0).await? {
        // Remote records come only to a fetch that waits.
        request.min_bytes = 1;
        request.max_wait_ms = 2_000;
    }
    for read in fetch::send(&*client.node(leader).await?, &request).await? {
        ClientError::check(read.error_code, None)?;
    }
    Ok(())
}
