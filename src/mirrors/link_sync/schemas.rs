//! Reads the topic of the source's schema registry, and has this cluster's registry store the versions that it lacks.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::{Round, at_source, owner};
use vltava_client::consumer::Chunk;
use vltava_client::offsets::{EARLIEST, list_offset};
use vltava_client::partition::{Target, no_leader};
use vltava_client::{ClientError, Cluster, fetch};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::mirrors::link::{Link, SCHEMAS_TOPIC};
use vltava_protocol::mirrors::link_sync::Part;
use vltava_protocol::mirrors::questions::fingerprint;
use vltava_protocol::types::{Offset, TopicId, TopicPartition};
use vltava_registry::State;
use vltava_registry_actor::Registry;
use vltava_requests::api::context::Context;

/// The most memory for the source's schemas, and for one unpacked batch of them.
const STATE_BYTES_MAX: usize = 256 << 20;
const BATCH_BYTES_MAX: usize = 64 << 20;
/// The backoff before a topic that was too large is read again. Compaction and deletions may have made it smaller.
const PAUSE: Duration = Duration::from_secs(600);
const FETCH_BYTES: i32 = 1 << 20;
const UNREADABLE: &str = "This broker cannot read its own schemas.";

/// The source's registry, as far as its topic has been read. Each round reads only the new records.
#[derive(Default)]
pub(super) struct Reading {
    topic: TopicId,
    next: Offset,
    pub(super) state: State,
    /// The id of the source's cluster.
    pub(super) cluster: String,
    unreadable: u64,
    /// The total size of all keys so far. The registry's state keeps some keys that its own size does not count.
    key_bytes: usize,
    paused_until: Option<Instant>,
}

impl Reading {
    /// Fails if too much has been read, and for a while after that. Then reading restarts from the beginning.
    fn check_size(&mut self, now: Instant) -> Result<(), ClientError> {
        if self.state.bytes().max(self.key_bytes) > STATE_BYTES_MAX {
            *self = Self { topic: self.topic, paused_until: Some(now + PAUSE), ..Self::default() };
        }
        if self.paused_until.is_some_and(|end| now < end) {
            let why = format!("The schemas take more than {STATE_BYTES_MAX} bytes.");
            return Err(ClientError::Protocol(why));
        }
        Ok(())
    }

    async fn catch_up(&mut self, source: &mut Cluster, name: &str) -> Result<(), ClientError> {
        let metadata = source.metadata(Some(&[name.to_owned()]), false).await?;
        for topic in &metadata.topics {
            ClientError::check(topic.error_code, None)?;
            if topic.topic_id != self.topic {
                *self = Self { topic: topic.topic_id, ..Self::default() };
            }
        }
        self.cluster = metadata.cluster_id.unwrap_or_default();
        let (leader, place) =
            (source.connect_to_leader(name, 0).await?, TopicPartition::new(name, 0));
        loop {
            self.check_size(Instant::now())?;
            let request = fetch::request([Target::from(&place).read_from(self.next, FETCH_BYTES)]);
            let data = fetch::send(&*leader, &request).await?.pop().ok_or_else(no_leader)?;
            if data.error_code == ErrorCode::OffsetOutOfRange.code() {
                let next = list_offset(source, &place, EARLIEST, 0).await?;
                *self = Self { topic: self.topic, next, ..Self::default() };
            }
            ClientError::check(data.error_code, None)?;
            let before = self.next;
            let chunk = Chunk::new(place.clone(), before, data.records.unwrap_or_default());
            chunk.records_within(BATCH_BYTES_MAX, |header, record| {
                if let Some(key) = record.key.filter(|_| !header.is_control()) {
                    let applied = self.state.apply(key, record.value, record.timestamp);
                    self.key_bytes += key.len();
                    self.unreadable += u64::from(applied.is_err());
                }
                ControlFlow::Continue(())
            })?;
            self.next = chunk.end()?;
            if self.next >= data.high_watermark || self.next == before {
                return Ok(());
            }
        }
    }
}

/// The subjects of the source that have not arrived completely, with all that they refer to.
pub(crate) async fn incomplete_subjects(
    context: &Arc<Context>,
    link: &Link,
    source: &mut Cluster,
) -> Result<BTreeSet<String>, String> {
    let (name, mut reading) = (topic_of(link), Reading::default());
    match reading.catch_up(source, name).await {
        Err(error) if error.code() != Some(ErrorCode::UnknownTopicOrPartition) => {
            return Err(format!("'{name}': {}", at_source(error)));
        }
        _ => {}
    }
    let ours = Registry::of(context.clone()).state().await.ok_or(UNREADABLE)?;
    Ok(reading.state.incomplete_in(&ours))
}

fn topic_of(link: &Link) -> &str {
    link.get(SCHEMAS_TOPIC).unwrap_or("_schemas").trim()
}

/// Returns this cluster's registry as it is afterwards.
pub(super) async fn copy(round: &mut Round<'_>, reading: &mut Reading) -> Result<State, String> {
    let name = topic_of(round.link);
    let caught_up = reading.catch_up(&mut round.source, name).await;
    caught_up.map_err(|error| format!("'{name}': {}", at_source(error)))?;
    let (registry, owner) = (Registry::of(round.context.clone()), owner::of(round.link));
    let ours = registry.state().await.ok_or(UNREADABLE)?;
    round.outcome.skipped = reading.unreadable;
    let steps = Vec::from_iter(reading.state.copies_for(&ours));
    let lacking = BTreeSet::from_iter(
        steps.iter().filter_map(|(_, step)| Some(fingerprint(&step.as_ref().ok()?.as_ref()?.body))),
    );
    let [missing, _] = match lacking.is_empty() {
        true => [lacking, BTreeSet::new()],
        false => round.trace(Part::Schemas, &lacking, &BTreeSet::new()).await?,
    };
    for (subject, step) in steps {
        round.outcome.seen += 1;
        match step {
            Ok(Some(request)) if !missing.contains(&fingerprint(&request.body)) => {
                round.outcome.skipped += 1
            }
            Ok(None) => {}
            Ok(Some(request)) => {
                let answer = registry.call(&owner, request).await;
                let why = || format!("In this cluster: {}", String::from_utf8_lossy(&answer.body));
                match answer.status {
                    200 => round.outcome.copied += 1,
                    500.. => return Err(why()),
                    _ => round.fail(subject, why()),
                }
            }
            Err(conflict) => {
                round.outcome.skipped += 1;
                round.fail(subject, conflict);
            }
        }
    }
    let ours = registry.state().await.ok_or(UNREADABLE)?;
    let Some(request) = reading.state.comparison_for(&ours, &reading.cluster) else {
        return Ok(ours);
    };
    let answer = registry.call(&owner, request).await;
    // The registry of an earlier release stores no comparison. Readers then wait for the source's answer each time.
    if !matches!(answer.status, 200 | 404) {
        round.fail(name, format!("In this cluster: {}", String::from_utf8_lossy(&answer.body)));
    }
    Ok(ours)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_that_was_too_large_is_read_again() {
        let now = Instant::now();
        let mut reading = Reading { next: 7, key_bytes: STATE_BYTES_MAX, ..Reading::default() };
        assert!(reading.check_size(now).is_ok());
        reading.key_bytes += 1;
        assert!(reading.check_size(now).is_err() && reading.check_size(now + PAUSE / 2).is_err());
        assert!(reading.check_size(now + PAUSE).is_ok());
        assert_eq!((reading.next, reading.key_bytes), (0, 0));
    }
}
