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
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// The backoff after an error between commands. The next command meets the error again, and reports it.
const ERROR_PAUSE: Duration = Duration::from_secs(3);

/// The commands of an instance.
pub(super) enum Order {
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
pub(super) type Mailbox = mpsc::Receiver<(Order, Reply)>;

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
    answer.media_type = Some(form.names().1);
    answer
}

impl Instance {
    /// Serves until the instance is closed, or has had no command for `lifetime`. Then releases its slot, `place`.
    pub(super) async fn run(
        mut self,
        mut mailbox: Mailbox,
        lifetime: Duration,
        place: OwnedSemaphorePermit,
    ) {
        let mut expiry = Instant::now() + lifetime;
        let closer = loop {
            let wake = self.maintain().await.map_or(expiry, |wake| wake.min(expiry));
            tokio::select! {
                biased;
                message = mailbox.recv() => match message {
                    Some((Order::Close, reply)) => break Some(reply),
                    Some((order, reply)) => Box::pin(self.obey(order, reply, &mailbox)).await,
                    None => break None,
                },
                () = sleep_until(wake) => match wake < expiry {
                    true => continue,
                    false => break None,
                },
            }
            expiry = Instant::now() + lifetime;
        };
        drop(mailbox);
        self.leave().await;
        drop(place);
        if let Some(reply) = closer {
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

    async fn obey(&mut self, order: Order, reply: Reply, mailbox: &Mailbox) {
        let outcome = match order {
            Order::Choose(subject) => self.choose(subject).await,
            // Skip the command: its caller has already been told that it failed.
            _ if reply.is_closed() => return,
            Order::Read { end, bytes_max } => {
                return self.read(end, bytes_max, reply, mailbox).await;
            }
            Order::Subscription => Ok(self.subscription().into()),
            Order::Assignment => self.assignment().await,
            Order::Commit(offsets) => self.commit(offsets).await,
            Order::Committed(places) => self.committed(&places).await,
            Order::Seek(starts) => self.seek(|_| starts).await,
            Order::SeekAll(start) => {
                self.seek(|all| all.iter().map(|place| (place.clone(), start)).collect()).await
            }
            Order::Close => Ok(Answer::done()),
        };
        let _ = reply.send(outcome);
    }

    async fn choose(&mut self, subject: Option<Subject>) -> Result<Answer, Failure> {
        let is_manual = |subject: &Subject| matches!(subject, Subject::Partitions(_));
        let mut kept = BTreeMap::new();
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
                kept = consumer.consumed().clone();
            }
        }
        self.leave().await;
        let Some(subject) = subject else { return Ok(Answer::done()) };
        self.settings.subject = subject;
        let consumer = self.consumer.insert(Consumer::new(self.settings.clone(), (self.connect)()));
        if let Err(failure) = assigned(consumer).await {
            self.leave().await;
            return Err(failure);
        }
        for (place, (offset, _)) in kept {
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
        let places =
            places.iter().map(|place| json!({"topic": place.topic, "partition": place.partition}));
        Ok(json!({"partitions": places.collect::<Vec<_>>()}).into())
    }

    async fn seek(
        &mut self,
        starts: impl FnOnce(&[TopicPartition]) -> Vec<(TopicPartition, Start)>,
    ) -> Result<Answer, Failure> {
        let consumer = self.consumer.as_mut().ok_or_else(idle)?;
        let places = assigned(consumer)
            .await?
            .ok_or_else(|| Failure::passing("The instance has not joined yet."))?;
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

    async fn commit(
        &mut self,
        offsets: Option<Vec<(TopicPartition, Offset, String)>>,
    ) -> Result<Answer, Failure> {
        let committer = self
            .consumer
            .as_ref()
            .map_or(Some(Committer::default()), Consumer::committer)
            .ok_or_else(|| illegal("The instance is not a member of its group at the moment."))?;
        match (offsets, &mut self.consumer) {
            (Some(offsets), _) => {
                let positions = offsets
                    .iter()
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
        let offsets = committed(&mut self.cluster, &self.group, Some(places)).await?.into_iter().map(|(place, one)| {
            json!({"topic": place.topic, "partition": place.partition, "offset": one.offset, "metadata": one.metadata})
        });
        Ok(json!({"offsets": offsets.collect::<Vec<_>>()}).into())
    }

    /// Answers with the first records that arrive. The next command ends the wait, since the user may have given it up.
    async fn read(&mut self, end: Instant, bytes_max: usize, reply: Reply, mailbox: &Mailbox) {
        let Some(consumer) = &mut self.consumer else { return drop(reply.send(Err(idle()))) };
        loop {
            // Even the shortest wait starts a fetch, and collects the response to an earlier one.
            let look = end.clamp(Instant::now() + LOOK_EVERY / 10, Instant::now() + LOOK_EVERY);
            let polled = consumer.poll(Some(look)).await;
            while consumer.event().is_some() {}
            let mut chunks = match polled {
                Ok(chunk) => Vec::from_iter(chunk),
                Err(error) => return drop(reply.send(Err(error.into()))),
            };
            chunks.extend(consumer.take_buffered());
            // Check the rights again: some chunks were fetched for an earlier call.
            if let Err(failure) = check_readable(&self.schemas.source, &chunks).await {
                settle(consumer, chunks, &[]);
                return drop(reply.send(Err(failure)));
            }
            if !chunks.is_empty() {
                let making = handout::make(&self.schemas, chunks.clone(), self.form, bytes_max);
                let made =
                    consumer.run_while_heartbeating(making).await.unwrap_or_else(|failure| {
                        handout::Handout { stop: Some(failure), ..Default::default() }
                    });
                if !made.records.is_empty() {
                    let has_left = consumer
                        .run_while_heartbeating(deliver(made.records, self.form, reply))
                        .await;
                    return settle(consumer, chunks, if has_left { &made.ends } else { &[] });
                }
                settle(consumer, chunks, &made.ends);
                if let Some(failure) = made.stop {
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

/// The partitions of a consumer, in order; none if it does not get to join its group in time.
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
        sleep_until(Instant::now() + LOOK_EVERY).await;
    }
}

/// Answers with records. Returns whether the whole answer was sent.
async fn deliver(mut records: Vec<u8>, form: Embedded, reply: Reply) -> bool {
    let (sent, has_left) = oneshot::channel();
    records.insert(0, b'[');
    records.push(b']');
    let mut answer = Answer::new(200, records);
    answer.media_type = Some(form.names().1);
    answer.sent = Some(sent);
    drop(reply.send(Ok(answer)));
    matches!(timeout(2 * BODY_MAX, has_left).await, Ok(Ok(())))
}

/// Fails unless the user may read the topics of `chunks` now.
async fn check_readable(
    Local { registry, caller }: &Local,
    chunks: &[Chunk],
) -> Result<(), Failure> {
    for chunk in chunks {
        match registry.may_read(caller, CLIENT_ID, &chunk.place.topic).await {
            Some(true) => {}
            Some(false) => {
                return Err(ClientError::Api(ErrorCode::TopicAuthorizationFailed.into()).into());
            }
            None => {
                return Err(Failure::passing(
                    "Open Policy Agent gives no decision right now: try again.",
                ));
            }
        }
    }
    Ok(())
}

/// Marks each leading chunk as consumed up to its offset in `ends`, and puts unsent records back into the consumer.
fn settle(consumer: &mut Consumer, mut chunks: Vec<Chunk>, ends: &[Offset]) {
    for (chunk, &end) in chunks.iter_mut().zip(ends).filter(|(chunk, end)| **end > chunk.position) {
        consumer.mark_consumed(chunk, end);
        chunk.position = end;
    }
    for chunk in
        chunks.into_iter().rev().filter(|chunk| !chunk.end().is_ok_and(|end| end <= chunk.position))
    {
        consumer.put_back(chunk);
    }
}
