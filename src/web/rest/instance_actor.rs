//! One consumer instance: a task that owns a consumer, and carries out the commands of its user one after the other.
//!
//! Between commands it sends heartbeats and takes part in rebalances, but fetches nothing. Records count as consumed
//! when the last byte of their answer is sent. Otherwise the next answer has them again.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout};

use super::body_limits::BODY_MAX;
use super::call::Answer;
use super::clients::CLIENT_ID;
use super::failure::Failure;
use super::handout;
use super::payload::Embedded;
use crate::local_registry::{Local, Schemas};
use vltava_client::consumer::{Chunk, Consumer, ConsumerError, Settings, Start, Subject};
use vltava_client::offsets::{Committer, commit_with_metadata, committed};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Offset, TopicPartition};

/// How long a command waits for the consumer to join its group.
const JOIN_MAX: Duration = Duration::from_secs(20);
/// How often a wait for records checks whether its caller is still there.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The backoff after an error between commands. The next command meets the error again, and reports it.
const ERROR_PAUSE: Duration = Duration::from_secs(3);

/// The commands of an instance.
pub(super) enum Command {
    /// Subscribes to these topics or assigns these partitions; none unsubscribes.
    Choose(Option<Subject>),
    Subscription,
    Assignment,
    /// Waits for records until `end`.
    Read {
        end: Instant,
        bytes_max: usize,
    },
    /// Commits these offsets with their metadata, or those after all records that were handed out.
    Commit(Option<Vec<(TopicPartition, Offset, String)>>),
    Committed(Vec<TopicPartition>),
    Seek(Vec<(TopicPartition, Start)>),
    SeekAll(Start),
    Close,
}

pub(super) type Reply = oneshot::Sender<Result<Answer, Failure>>;
pub(super) type Mailbox = mpsc::Receiver<(Command, Reply)>;

/// A consumer instance.
pub(super) struct Instance {
    pub(super) group: String,
    pub(super) form: Embedded,
    /// The settings for creating a consumer. Their subject is the current subscription or assignment.
    pub(super) settings: Settings,
    pub(super) schemas: Schemas,
    /// Creates a client of the cluster that acts for the user.
    pub(super) connect: Box<dyn Fn() -> Cluster>,
    /// The client for commits of explicit offsets. It connects at the first of them.
    pub(super) cluster: Cluster,
    pub(super) consumer: Option<Consumer>,
}

fn illegal(why: &str) -> Failure {
    Failure::new(40903, why)
}

fn idle() -> Failure {
    illegal("The instance has neither a subscription nor an assignment.")
}

/// The answer without records.
pub(super) fn no_records(form: Embedded) -> Answer {
    let mut answer = Answer::from(json!([]));
    answer.media_type = Some(form.media_type());
    answer
}

impl Instance {
    /// Executes commands until the instance is closed, or has had no command for `lifetime`. Then
    /// leaves the group and releases `slot`, its place among the broker's instances.
    pub(super) async fn run(
        mut self,
        mut mailbox: Mailbox,
        lifetime: Duration,
        slot: OwnedSemaphorePermit,
    ) {
        let mut expiry = Instant::now() + lifetime;
        let close_reply = loop {
            // Send a heartbeat and take part in a rebalance if due. Wake up when that is due again,
            // or when the instance expires.
            let wake = self.maintain().await.map_or(expiry, |wake| wake.min(expiry));
            tokio::select! {
                            biased;
                            message = mailbox.recv() => match message {
                                Some((Command::Close, reply)) => break Some(reply),
                                Some((order, reply)) => Box::pin(self.execute(order, reply, &mailbox)).await,
                                None => break None,
                            },
            () = sleep_until(wake) => {
                if wake < expiry {
                    continue;
                }
                break None;
            }
                        }
            // Only a command extends the lifetime.
            expiry = Instant::now() + lifetime;
        };

        drop(mailbox);
        self.leave().await;
        drop(slot);
        if let Some(reply) = close_reply {
            let _ = reply.send(Ok(Answer::done()));
        }
    }

    /// Sends heartbeats and takes part in rebalances. Returns the time when that is due again.
    async fn maintain(&mut self) -> Option<Instant> {
        let consumer = self.consumer.as_mut()?;
        Some(maintain(consumer).await.unwrap_or_else(|error| {
            tracing::debug!(group = self.group, %error, "a consumer instance has failed");
            Instant::now() + ERROR_PAUSE
        }))
    }

    async fn leave(&mut self) {
        if let Some(mut consumer) = self.consumer.take() {
            consumer.close().await;
        }
    }

    async fn execute(&mut self, order: Command, reply: Reply, mailbox: &Mailbox) {
        let outcome = match order {
            Command::Choose(subject) => self.choose(subject).await,
            // Skip the command: its caller has already been told that it failed.
            _ if reply.is_closed() => return,
            Command::Read { end, bytes_max } => {
                return self.read(end, bytes_max, reply, mailbox).await;
            }
            Command::Subscription => Ok(self.subscription().into()),
            Command::Assignment => self.assignment().await,
            Command::Commit(offsets) => self.commit(offsets).await,
            Command::Committed(places) => self.committed(&places).await,
            Command::Seek(starts) => self.seek(|_| starts).await,
            Command::SeekAll(start) => {
                self.seek(|assigned| assigned.iter().map(|place| (place.clone(), start)).collect())
                    .await
            }
            Command::Close => Ok(Answer::done()),
        };
        let _ = reply.send(outcome);
    }

    /// Replaces the subscription or the assignment by starting a new consumer. `subject` is what to
    /// read: topics, or manually assigned partitions. It is no subject of the schema registry.
    /// `None` only closes the old consumer. A new manual assignment keeps the positions of the
    /// partitions that it retains.
    async fn choose(&mut self, subject: Option<Subject>) -> Result<Answer, Failure> {
        let is_manual = |subject: &Subject| matches!(subject, Subject::Partitions(_));
        let mut positions = BTreeMap::new();
        if let (Some(consumer), Some(subject)) = (&self.consumer, &subject) {
            if *subject == self.settings.subject {
                return Ok(Answer::done());
            }
            if is_manual(subject) != is_manual(&self.settings.subject) {
                return Err(illegal(
                    "An instance has a subscription or an assignment. Delete the subscription first.",
                ));
            }
            if is_manual(subject) {
                positions = consumer.consumed().clone();
            }
        }

        self.leave().await;
        let Some(subject) = subject else { return Ok(Answer::done()) };
        self.settings.subject = subject;
        let consumer = self.consumer.insert(Consumer::new(self.settings.clone(), (self.connect)()));
        // Find the partitions now, so that this call fails if they cannot be had.
        if let Err(failure) = assigned(consumer).await {
            self.leave().await;
            return Err(failure);
        }
        for (place, (offset, _)) in positions {
            consumer.seek_to(&place, Start::At(offset));
        }
        Ok(Answer::done())
    }

    fn subscription(&self) -> Value {
        let mut topics: Vec<_> = match (&self.consumer, &self.settings.subject) {
            (Some(_), Subject::Topics(topics)) => topics.clone(),
            (Some(consumer), Subject::Include(_)) => consumer.topics().to_vec(),
            _ => Vec::new(),
        };
        topics.sort_unstable();
        json!({"topics": topics})
    }

    async fn assignment(&mut self) -> Result<Answer, Failure> {
        let places = match &mut self.consumer {
            Some(consumer) => assigned(consumer).await?.unwrap_or_default(),
            None => Vec::new(),
        };
        let partitions =
            places.iter().map(|place| json!({"topic": place.topic, "partition": place.partition}));
        Ok(json!({"partitions": partitions.collect::<Vec<_>>()}).into())
    }

    /// Moves the consumer's positions. `starts` gets the assigned partitions, and returns the new
    /// positions. Nothing moves if any of these is in a partition that is not assigned.
    async fn seek(
        &mut self,
        starts: impl FnOnce(&[TopicPartition]) -> Vec<(TopicPartition, Start)>,
    ) -> Result<Answer, Failure> {
        let consumer = self.consumer.as_mut().ok_or_else(idle)?;
        let places = assigned(consumer)
            .await?
            .ok_or_else(|| Failure::transient("The instance has not joined yet."))?;
        let starts = starts(&places);
        if let Some((place, _)) =
            starts.iter().find(|(place, _)| places.binary_search(place).is_err())
        {
            return Err(illegal(&format!(
                "The partition {place} is not assigned to this instance."
            )));
        }

        for (place, start) in starts {
            consumer.seek_to(&place, start);
        }
        // Resolve the position now, so that "end" means the current end and not that at the next read.
        assigned(consumer).await?;
        Ok(Answer::done())
    }

    /// Commits `offsets`, each with its metadata, or with `None` the consumer's own positions. An
    /// instance without a consumer commits as a client outside the group.
    async fn commit(
        &mut self,
        offsets: Option<Vec<(TopicPartition, Offset, String)>>,
    ) -> Result<Answer, Failure> {
        // The member id and the generation with which to commit. The default is that of no member.
        let committer = self
            .consumer
            .as_ref()
            .map_or(Some(Committer::default()), Consumer::committer)
            .ok_or_else(|| illegal("The instance is not a member of its group at the moment."))?;

        match (offsets, &mut self.consumer) {
            (Some(offsets), _) => {
                let positions = offsets
                    .iter()
                    // The leader epoch is unknown.
                    .map(|(place, offset, _)| (place.clone(), (*offset, -1)))
                    .collect_map();
                let metadata =
                    offsets.into_iter().map(|(place, _, metadata)| (place, metadata)).collect_map();
                commit_with_metadata(
                    &mut self.cluster,
                    &self.group,
                    &committer,
                    &positions,
                    &metadata,
                )
                .await?;
            }
            (None, Some(consumer)) => consumer.commit().await?,
            (None, None) => {}
        }
        Ok(json!([]).into())
    }

    async fn committed(&mut self, places: &[TopicPartition]) -> Result<Answer, Failure> {
        let committed = committed(&mut self.cluster, &self.group, Some(places)).await?;
        let offsets = committed.into_iter().map(|(place, commit)| {
    json!({"topic": place.topic, "partition": place.partition, "offset": commit.offset, "metadata": commit.metadata})
});
        Ok(json!({"offsets": offsets.collect::<Vec<_>>()}).into())
    }

    /// Answers with the first records that arrive before `end`, or else with an empty list. The
    /// next command ends the wait, since the user may have given up on this one.
    async fn read(&mut self, end: Instant, bytes_max: usize, reply: Reply, mailbox: &Mailbox) {
        let Some(consumer) = &mut self.consumer else { return drop(reply.send(Err(idle()))) };
        loop {
            // Even the shortest wait starts a fetch, and collects the response to an earlier one.
            let poll_end =
                end.clamp(Instant::now() + POLL_INTERVAL / 10, Instant::now() + POLL_INTERVAL);
            let polled = consumer.poll(Some(poll_end)).await;
            // Discard the rebalance events, so that their queue does not grow.
            while consumer.event().is_some() {}
            let mut chunks = match polled {
                Ok(chunk) => Vec::from_iter(chunk),
                Err(error) => return drop(reply.send(Err(error.into()))),
            };
            chunks.extend(consumer.take_buffered());

            // Check the user's rights to the topics again: some chunks were fetched for an earlier
            // call.
            if let Err(failure) = check_readable(&self.schemas.source, &chunks).await {
                // Nothing was handed out, so these records are read again next time.
                advance_or_rewind(consumer, chunks, &[]);
                return drop(reply.send(Err(failure)));
            }

            if !chunks.is_empty() {
                // Turn the chunks into JSON. `handout.ends` tells up to which offset each is
                // included. `advance_or_rewind` marks that much as consumed, and puts the rest
                // back.
                let making = handout::make(&self.schemas, chunks.clone(), self.form, bytes_max);
                let handout =
                    consumer.run_while_heartbeating(making).await.unwrap_or_else(|failure| {
                        handout::Handout { stop: Some(failure), ..Default::default() }
                    });
                if !handout.records.is_empty() {
                    let was_sent = consumer
                        .run_while_heartbeating(deliver(handout.records, self.form, reply))
                        .await;
                    // The records count as consumed only if the whole answer was sent.
                    return advance_or_rewind(
                        consumer,
                        chunks,
                        if was_sent { &handout.ends } else { &[] },
                    );
                }
                // Nothing to send, but the chunks may have had control records that are now passed.
                advance_or_rewind(consumer, chunks, &handout.ends);
                if let Some(failure) = handout.stop {
                    return drop(reply.send(Err(failure)));
                }
            }

            if Instant::now() >= end || reply.is_closed() || !mailbox.is_empty() {
                return drop(reply.send(Ok(no_records(self.form))));
            }
        }
    }
}

async fn maintain(consumer: &mut Consumer) -> Result<Instant, ConsumerError> {
    let outcome = Box::pin(consumer.maintain()).await;
    while consumer.event().is_some() {}
    outcome
}

/// Waits until the consumer has its partitions and their positions, at most for `JOIN_MAX`. Returns
/// the partitions in order, or `None` if it has not joined its group by then.
async fn assigned(consumer: &mut Consumer) -> Result<Option<Vec<TopicPartition>>, Failure> {
    let end = Instant::now() + JOIN_MAX;
    loop {
        match maintain(consumer).await {
            // A missing offset is no error here: the user can still seek to one.
            Ok(_) | Err(ConsumerError::NoOffset(_)) => {}
            Err(error) => return Err(error.into()),
        }
        let places = consumer.assignment();
        if (places.is_some() && consumer.has_positions()) || Instant::now() >= end {
            return Ok(places);
        }
        sleep_until(Instant::now() + POLL_INTERVAL).await;
    }
}

/// Answers with records. Returns whether the whole answer was sent.
async fn deliver(mut records: Vec<u8>, form: Embedded, reply: Reply) -> bool {
    let (sent, was_sent) = oneshot::channel();
    records.insert(0, b'[');
    records.push(b']');
    let mut answer = Answer::new(200, records);
    answer.media_type = Some(form.media_type());
    answer.sent = Some(sent);
    drop(reply.send(Ok(answer)));
    matches!(timeout(2 * BODY_MAX, was_sent).await, Ok(Ok(())))
}

/// Fails unless the user may read the topics of `chunks` now.
async fn check_readable(
    Local { registry, caller }: &Local,
    chunks: &[Chunk],
) -> Result<(), Failure> {
    for chunk in chunks {
        match registry.may_read(caller, CLIENT_ID, &chunk.partition.topic).await {
            Some(true) => {}
            Some(false) => {
                return Err(ClientError::Api(ErrorCode::TopicAuthorizationFailed.into()).into());
            }
            None => {
                return Err(Failure::transient(
                    "Open Policy Agent gives no decision right now: try again.",
                ));
            }
        }
    }
    Ok(())
}

/// Marks each leading chunk as consumed up to its offset in `ends`, and puts unsent records back into the consumer.
fn advance_or_rewind(consumer: &mut Consumer, mut chunks: Vec<Chunk>, ends: &[Offset]) {
    for (chunk, &end) in chunks.iter_mut().zip(ends) {
        if end > chunk.position {
            consumer.mark_consumed(chunk, end);
            chunk.position = end;
        }
    }
    for chunk in chunks.into_iter().rev() {
        let is_exhausted = chunk.end().is_ok_and(|end| end <= chunk.position);
        if !is_exhausted {
            consumer.put_back(chunk);
        }
    }
}
