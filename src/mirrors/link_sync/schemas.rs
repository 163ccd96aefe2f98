//! Reads the topic of the source's schema registry, and has this cluster's registry store the versions that it lacks.
//!
//! The *source* is the cluster from which this one mirrors, over a *link*. A link may give its
//! topics a *prefix*. Their schemas then go into a context of the registry that belongs to the link.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::{Ended, Round, RoundReason, at_source, owner};
use crate::starting::live_names;
use vltava_client::consumer::Chunk;
use vltava_client::mirrors::questions;
use vltava_client::offsets::{EARLIEST, list_offset};
use vltava_client::partition::{Target, no_leader};
use vltava_client::{ClientError, Cluster, fetch};
use vltava_metadata::{mirrors, switches};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::mirrors::link::{ACCEPT_CONFLICTS, Link, SCHEMAS, SCHEMAS_TOPIC, context_of};
use vltava_protocol::mirrors::link_sync::{Outcome, Part};
use vltava_protocol::mirrors::questions::{SchemasQuestion, fingerprint};
use vltava_protocol::types::{Offset, TopicId, TopicPartition};
use vltava_registry::{Misread, State};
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
pub(crate) struct Reading {
    topic: TopicId,
    next_offset: Offset,
    state: State,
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

    /// Finds the source's subjects whose ids mean other schemas in this cluster, unless the link
    /// accepts that. `new` has the topics that are about to be mirrored.
    pub(crate) async fn misread(
        &mut self,
        context: &Arc<Context>,
        link: &Link,
        source: &mut Cluster,
        new: Names,
    ) -> Result<Misread, String> {
        let registry = Registry::new(context.clone());
        if link.is_on(ACCEPT_CONFLICTS) || !registry.is_used() {
            return Ok(Misread::default());
        }
        let ours = registry.state().await.ok_or(UNREADABLE)?;
        if !ours.has_default_schemas() {
            return Ok(Misread::default());
        }

        let needs_all = false;
        let renamed_to = link.prefix().map(|_| context_of(&link.name));
        match self.read(context, link, source, new, needs_all).await {
            Ok(theirs) => Ok(theirs.misread_in(&ours, renamed_to.as_deref())),
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                Ok(Misread::default())
            }
            Err(error) => Err(format!("'{}': {}", topic_of(link), at_source(error))),
        }
    }

    /// Reads the source's schemas, and returns them under the names that they have here.
    ///
    /// A link with a prefix gets only the schemas of its topics: those that it mirrors already, and
    /// those in `new`. Unless the caller `needs_all`, those that the link's user may see are enough.
    async fn read(
        &mut self,
        context: &Context,
        link: &Link,
        source: &mut Cluster,
        new: Names,
        needs_all: bool,
    ) -> Result<State, ClientError> {
        let caught_up = self.catch_up(source, topic_of(link)).await;
        if needs_all {
            return caught_up.map(|()| self.state.clone());
        }

        let schemas = match caught_up {
            // The link's user may not read the schemas topic. A source that runs Vltava then lists
            // just the subjects that the user may read.
            Err(denial)
                if denial.code() == Some(ErrorCode::TopicAuthorizationFailed)
                    && link.get(SCHEMAS_TOPIC).is_none() =>
            {
                let answer = match Box::pin(questions::ask(source, &SchemasQuestion)).await {
                    Err(ClientError::Unsupported(_)) => return Err(denial),
                    answer => answer?,
                };
                self.cluster = answer.side.id;
                // The listing is subject to the same size limit as the keys of the topic's records.
                self.key_bytes = answer.schemas.len();
                self.check_size(Instant::now())?;
                State::from_listing(&answer.schemas).map_err(ClientError::Protocol)?
            }
            caught_up => caught_up.map(|()| self.state.clone())?,
        };
        if link.prefix().is_none() {
            return Ok(schemas);
        }

        let image = context.image();
        let filter = link.filter("schemas");
        // Another cluster may have taken the source's address, and its ids mean other schemas.
        let sources = mirrors::with_former_sources(&image, &link.name, &self.cluster);
        let from_other_cluster =
            mirrors::mirrors(&image).map(|(_, mirror)| mirror).find(|mirror| {
                mirror.link == link.name
                    && mirror.source_name.is_some()
                    && !sources.contains(&mirror.source_cluster)
            });
        if let Some(mirror) = from_other_cluster {
            let why = format!(
                "The link's schemas are those of the cluster {}: use a link with another name.",
                mirror.source_cluster
            );
            return Err(ClientError::Unsupported(why));
        }

        // A subject that belongs to none of these topics is copied only if the filter names it.
        let topics = live_names(&image, &link.name).into_iter().chain(new).collect();
        Ok(schemas.renamed(&context_of(&link.name), &topics, &|subject| filter.matches(subject)))
    }

    /// Applies the new records of the source's schemas topic `name`, up to its high watermark.
    /// Reading starts over if the topic was created again, or if the next offset is out of range.
    async fn catch_up(&mut self, source: &mut Cluster, name: &str) -> Result<(), ClientError> {
        let metadata = source.metadata(Some(&[name.to_owned()]), false).await?;
        for topic in &metadata.topics {
            ClientError::check(topic.error_code, None)?;
            if topic.topic_id != self.topic {
                *self = Self { topic: topic.topic_id, ..Self::default() };
            }
        }
        self.cluster = metadata.cluster_id.unwrap_or_default();

        // A schemas topic has only one partition.
        let leader = source.connect_to_leader(name, 0).await?;
        let partition = TopicPartition::new(name, 0);
        loop {
            // Fails once too much has been read: the whole registry is held in memory.
            self.check_size(Instant::now())?;
            let request =
                fetch::request([Target::from(&partition).read_from(self.next_offset, FETCH_BYTES)]);
            let data = fetch::send(&*leader, &request).await?.pop().ok_or_else(no_leader)?;
            if data.error_code == ErrorCode::OffsetOutOfRange.code() {
                // The error still ends this call. The next one reads from the new start.
                let next_offset = list_offset(source, &partition, EARLIEST, 0).await?;
                *self = Self { topic: self.topic, next_offset, ..Self::default() };
            }
            ClientError::check(data.error_code, None)?;

            let fetch_offset = self.next_offset;
            let chunk =
                Chunk::new(partition.clone(), fetch_offset, data.records.unwrap_or_default());
            chunk.records_within(BATCH_BYTES_MAX, |header, record| {
                if let Some(key) = record.key
                    && !header.is_control()
                {
                    let applied = self.state.apply(key, record.value, record.timestamp);
                    self.key_bytes += key.len();
                    self.unreadable += u64::from(applied.is_err());
                }
                ControlFlow::Continue(())
            })?;
            self.next_offset = chunk.end()?;

            let has_made_progress = self.next_offset != fetch_offset;
            if self.next_offset >= data.high_watermark || !has_made_progress {
                return Ok(());
            }
        }
    }
}

/// The names of topics here, by those at the source.
pub(crate) type Names = BTreeMap<String, String>;

/// The subjects of the source that this cluster lacks, also in part or in their references.
#[derive(Default)]
pub(crate) struct Lacking {
    pub(crate) incomplete: BTreeSet<String>,
    /// Those of them that cannot be copied.
    pub(crate) conflicts: BTreeSet<String>,
    /// See [`State::subjects_in_doubt`]. They have their names at the source.
    pub(crate) in_doubt: BTreeSet<String>,
}

/// Compares the two registries before topics start to be mirrored. A link with a prefix first
/// copies the schemas of the `new` topics.
pub(crate) async fn before_start(
    context: &Arc<Context>,
    link: &Link,
    source: &mut Cluster,
    new: Names,
) -> Result<Lacking, String> {
    let needs_all = link.prefix().is_none();
    let mut reading = Reading::default();
    let theirs = match reading.read(context, link, source, new, needs_all).await {
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
            return Ok(Lacking::default());
        }
        theirs => theirs.map_err(|error| format!("'{}': {}", topic_of(link), at_source(error)))?,
    };

    let ours = if link.prefix().is_some() && link.is_on(SCHEMAS) {
        store(context, link, &theirs, &context_of(&link.name), None, &mut Outcome::default())
            .await?
    } else {
        Registry::new(context.clone()).state().await.ok_or(UNREADABLE)?
    };
    Ok(Lacking {
        incomplete: theirs.incomplete_in(&ours),
        conflicts: theirs.conflicts_in(&ours),
        in_doubt: reading.state.subjects_in_doubt(),
    })
}

fn topic_of(link: &Link) -> &str {
    link.get(SCHEMAS_TOPIC).unwrap_or("_schemas").trim()
}

/// Copies the schemas that this cluster lacks. Returns the source's registry, and this cluster's as
/// it is afterwards.
pub(super) async fn copy(
    round: &mut Round<'_>,
    reading: &mut Reading,
) -> Result<[State; 2], String> {
    let context = round.context;
    let link = round.link;
    let needs_all = link.prefix().is_none();
    let theirs = reading
        .read(context, link, &mut round.source, Names::new(), needs_all)
        .await
        .map_err(|error| format!("'{}': {}", topic_of(link), at_source(error)))?;
    round.outcome.skipped = reading.unreadable;

    // This registry stores which of the source's versions it still lacks, under this name.
    let mut source_name = context_of(&link.name);
    // The fingerprints of the versions that may be copied, or `None` if all may.
    let mut allowed_fingerprints = None;
    // Without a prefix both clusters have the same subjects, so a schema must not return to its
    // origin.
    if link.prefix().is_none() {
        let ours = Registry::new(context.clone()).state().await.ok_or(UNREADABLE)?;
        let mut missing = BTreeSet::new();
        for (_, step) in theirs.copies_for(&ours) {
            // There is a request for each version that this cluster lacks and can register.
            if let Ok(Some(request)) = step {
                missing.insert(fingerprint(&request.body));
            }
        }
        if !missing.is_empty() {
            // Leaves out the schemas that come from this cluster, and stores the origins of the rest.
            [missing, _] = round.plan_copies(Part::Schemas, &missing, &BTreeSet::new()).await?;
        }
        source_name = reading.cluster.clone();
        allowed_fingerprints = Some(missing);
    }
    let ours =
        store(context, link, &theirs, &source_name, allowed_fingerprints, &mut round.outcome)
            .await?;
    Ok([theirs, ours])
}

/// Copies the schemas that this cluster lacks. While a switch moves the registry's clients here, it
/// also brings the source's settings, modes and deletions.
pub(super) async fn copy_and_hand_over(round: &mut Round<'_>, reading: &mut Reading) -> Ended {
    let [theirs, ours] = copy(round, reading).await?;
    let image = round.context.image();
    let switch = switches::arriving(&image, &round.link.name);
    if !switch.is_some_and(|(_, switch)| switch.terms.moves_schemas) {
        return Ok(());
    }

    let registry = Registry::new(round.context.clone());
    let owner = owner::caller(round.link);
    let is_last_round = round.occasion == RoundReason::GracefulStop;
    for (subject, request) in theirs.handover_for(&ours, is_last_round) {
        let answer = registry.call(&owner, request).await;
        match answer.status {
            200 => round.outcome.copied += 1,
            // The registry's writer runs an earlier release, which the plan of the switch has said.
            404 => {}
            _ => {
                let why = String::from_utf8_lossy(&answer.body);
                return Err(format!("'{subject}': In this cluster: {why}"));
            }
        }
    }
    Ok(())
}

/// Registers the versions of the source's registry, `theirs`, that this cluster lacks, or `only`
/// those with the given fingerprints. Then stores the comparison of the two registries under the
/// source's `name`. Returns this cluster's registry as it is afterwards.
async fn store(
    context: &Arc<Context>,
    link: &Link,
    theirs: &State,
    name: &str,
    only: Option<BTreeSet<String>>,
    outcome: &mut Outcome,
) -> Result<State, String> {
    let registry = Registry::new(context.clone());
    let owner = owner::caller(link);
    let ours = registry.state().await.ok_or(UNREADABLE)?;

    let may_copy = |body: &_| only.as_ref().is_none_or(|only| only.contains(&fingerprint(body)));

    // Each step is the request that would register one version here, or a conflict.
    for (subject, step) in theirs.copies_for(&ours) {
        outcome.seen += 1;
        match step {
            Ok(Some(request)) if !may_copy(&request.body) => outcome.skipped += 1,
            // This cluster has the version already.
            Ok(None) => {}
            Ok(Some(request)) => {
                let answer = registry.call(&owner, request).await;
                let why = || format!("In this cluster: {}", String::from_utf8_lossy(&answer.body));
                match answer.status {
                    200 => outcome.copied += 1,
                    // A failure of the registry ends the round, and a refusal concerns only this version.
                    500.. => return Err(why()),
                    _ => note_problem(outcome, subject, &why()),
                }
            }
            Err(conflict) => {
                outcome.skipped += 1;
                note_problem(outcome, subject, &conflict);
            }
        }
    }

    // The comparison lists the source's versions that this registry still lacks. There is no
    // request if the registry has stored the same list already.
    let ours = registry.state().await.ok_or(UNREADABLE)?;
    let Some(request) = theirs.comparison_for(&ours, name) else {
        return Ok(ours);
    };
    let answer = registry.call(&owner, request).await;
    // The registry of an earlier release stores no comparison. Readers then wait for the source's answer each time.
    if !matches!(answer.status, 200 | 404) {
        let why = format!("In this cluster: {}", String::from_utf8_lossy(&answer.body));
        note_problem(outcome, topic_of(link), &why);
    }
    Ok(ours)
}

/// Notes why the subject or topic `name` was not copied, unless there is an earlier problem.
fn note_problem(outcome: &mut Outcome, name: &str, why: &str) {
    outcome.problem.get_or_insert(format!("'{name}': {why}"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_that_was_too_large_is_read_again() {
        let now = Instant::now();
        let mut reading =
            Reading { next_offset: 7, key_bytes: STATE_BYTES_MAX, ..Reading::default() };
        assert!(reading.check_size(now).is_ok());
        reading.key_bytes += 1;
        assert!(reading.check_size(now).is_err() && reading.check_size(now + PAUSE / 2).is_err());
        assert!(reading.check_size(now + PAUSE).is_ok());
        assert_eq!((reading.next_offset, reading.key_bytes), (0, 0));
    }
}
