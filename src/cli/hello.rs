//! `vltava dev --hello`: creates a topic, produces three records to it, and consumes them.

use std::time::Duration;

use super::{say, tool};
use vltava_client::partition::Target;
use vltava_client::{ClientError, Cluster, fetch, produce};
use vltava_protocol::wire::messages::fetch::FetchRequest;
use vltava_protocol::wire::records::{self, BatchBuilder};

const TOPIC: &str = "hello";
const PARTITION: Target<'_> = Target::new(TOPIC, 0);
const WORDS: [&str; 3] = ["from", "the", "Vltava"];
/// The timeout for the whole round trip.
pub(super) const TIME_LIMIT: Duration = Duration::from_secs(20);

/// Produces to `cluster` and consumes from it, and prints each step.
pub(super) async fn greet(mut cluster: Cluster) -> Result<(), ClientError> {
    // The topic may already exist, if the directory is not new.
    cluster.ask(&tool::small_topic(TOPIC)).await?;
    cluster.metadata(Some(&[TOPIC.to_owned()]), false).await?;

    let first = produce(&mut cluster).await?;
    say(&format!("produced {} records to '{TOPIC}', from offset {first}\n", WORDS.len()));
    for value in fetch(&mut cluster, first).await? {
        say(&format!("consumed {value}\n"));
    }
    Ok(())
}

/// Produces [`WORDS`] in one batch, and returns the offset of the first record.
async fn produce(cluster: &mut Cluster) -> Result<i64, ClientError> {
    let mut batch = BatchBuilder::new();
    let now = vltava_protocol::clock::Clock::System.now();
    for word in WORDS {
        batch.append(now, None, Some(word.as_bytes()));
    }
    produce::send(&*cluster.any().await?, PARTITION, batch.build(), 10_000).await
}

/// Fetches once from the offset `from`, and returns the values of the records.
async fn fetch(cluster: &mut Cluster, from: i64) -> Result<Vec<String>, ClientError> {
    let request = fetch::request([PARTITION.read_from(from, 1 << 20)]);
    let request = FetchRequest { max_wait_ms: 1_000, min_bytes: 1, max_bytes: 1 << 20, ..request };

    let mut values = Vec::new();
    for partition in fetch::send(&*cluster.any().await?, &request).await? {
        ClientError::check(partition.error_code, None)?;
        for batch in records::split(&partition.records.unwrap_or_default()).flatten() {
            let Ok(payload) = batch.payload(1 << 20) else { continue };
            let records = payload.records().flatten();
            values.extend(records.map(|record| {
                String::from_utf8_lossy(record.value.unwrap_or_default()).into_owned()
            }));
        }
    }
    Ok(values)
}
