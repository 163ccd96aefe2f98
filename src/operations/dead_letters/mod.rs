//! Sends dead letters back to the topics that they came from, for `vltava dead-letters` and the
//! console.
//!
//! A *dead letter* is a record in a *queue*, the topic to which a share group writes what it has
//! given up (KIP-1191). The letter's headers name its *original*. A caller asks for the queue's
//! [`spans`], and then takes [`step`]s through each span. A step needs bounded memory and time, and
//! keeps no state but the span's next offset.
//!
//! A step that sends works in this order:
//!
//! 1. It reads some letters, and the originals of those that the filter chooses (`letter`, `originals`).
//! 2. It leaves out what the queue's receipts show as sent (`receipts`), and what may be
//!    forged (`trust`).
//! 3. It writes a receipt that claims the rest, and gives way to any earlier claim.
//! 4. It writes the records (`sending`), and replaces its claim by the result.
//!
//! So no record is sent twice unless the caller asks for that. If a step is interrupted, its claim
//! stays, and later steps report these letters as uncertain. A transaction would not be enough:
//! share groups read uncommitted records by default, so they would get those of an aborted attempt.
//!
//! Nothing is ever deleted from a queue.

mod letter;
mod originals;
mod receipts;
mod report;
mod sending;
#[cfg(test)]
mod tests;
mod trust;

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

pub use crate::records::Mode;
pub use letter::{Again, Filter};
pub use receipts::RECEIPTS_SUFFIX;
pub use report::{Outcome, Report, Sample, SampleRecord};

use crate::records::{Content, explained, invalid, reading};
use letter::{Chosen, Letter, Matcher};
use originals::Originals;
use receipts::Receipts;
use trust::Trust;
use vltava_client::admin::topics;
use vltava_client::offsets::{EARLIEST, LATEST};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::types::{Millis, Offset, PartitionId, TopicPartition};

/// The most letters that one step handles.
const STEP_LETTERS_MAX: usize = 2_000;
/// A step takes no further letters once it holds this many bytes of letters, or of originals.
const STEP_BYTES_MAX: usize = 2 << 20;
/// A step takes no further letters once it has looked for originals for this long.
const STEP_TIME_MAX: Duration = Duration::from_secs(10);

/// The letters of one partition of a queue that are still to be handled.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Span {
    /// The queue's topic id, which tells it from a later topic of the same name.
    queue_id: String,
    partition: PartitionId,
    /// The offset of the next letter.
    next: Offset,
    /// The end of the partition when the work began. Later letters are left alone, so a record
    /// that fails again does not go round for ever.
    end: Offset,
}

impl Span {
    /// Whether no letter is left.
    pub const fn is_done(&self) -> bool {
        self.next >= self.end
    }
}

/// What to do with which letters.
#[derive(Debug, Deserialize)]
pub struct Order {
    /// The dead-letter topic.
    pub queue: String,
    /// Chooses the letters.
    pub filter: Filter,
    /// Whether to send them.
    pub mode: Mode,
}

/// Returns a span with all present letters for each partition of `queue`.
pub async fn spans(cluster: &mut Cluster, queue: &str) -> Result<Vec<Span>, ClientError> {
    let topic = topics::find(cluster, queue)
        .await
        .map_err(|error| explained(error, &format!("The queue {queue} cannot be read")))?;

    let mut spans = Vec::new();
    for partition in &topic.partitions {
        let place = TopicPartition::new(queue, partition.partition_index);
        spans.push(Span {
            queue_id: topic.topic_id.to_string(),
            partition: place.partition,
            next: reading::offset_at(cluster, &place, EARLIEST).await?,
            end: reading::offset_at(cluster, &place, LATEST).await?,
        });
    }
    spans.sort_by_key(|span| span.partition);
    Ok(spans)
}

/// Handles the next letters of `span`, advances the span, and adds their outcomes to `report`.
///
/// After an error, `report` still has all records that are known to have been sent.
pub async fn step(
    cluster: &mut Cluster,
    order: &Order,
    span: &mut Span,
    report: &mut Report,
    now: Millis,
) -> Result<(), ClientError> {
    let matcher = Matcher::new(&order.filter)?;
    if topics::find(cluster, &order.queue).await?.topic_id.to_string() != span.queue_id {
        let queue = &order.queue;
        return Err(invalid(format!("The topic {queue} was created anew. Begin again.")));
    }

    let (letters, after_letters) = read_letters(cluster, order, span, &matcher, report).await?;
    let (mut chosen, first_left_out) = choose(cluster, order, letters, &matcher).await?;

    let mut outcome = Ok(());
    if !chosen.is_empty() {
        let mut receipts = Receipts::new(&order.queue, &chosen);
        receipts.catch_up(cluster).await?;
        hold_back_repetitions(&mut chosen, &receipts, order.filter.again);
        if order.mode == Mode::Send {
            outcome = send(cluster, &mut chosen, &mut receipts, order.filter.again, now).await;
        }
    }

    for one in &mut chosen {
        if order.mode == Mode::Preview && order.filter.again != Again::All {
            report.hold_back_counted(one);
        }
        report.add(one, span.partition);
    }
    span.next = first_left_out.unwrap_or(after_letters);
    outcome
}

/// Reads the next letters of `span` whose headers and time the filter accepts. Also returns the
/// offset after the last record that was looked at. Records that are no letters go to `report`.
async fn read_letters(
    cluster: &mut Cluster,
    order: &Order,
    span: &Span,
    matcher: &Matcher<'_>,
    report: &mut Report,
) -> Result<(Vec<Letter>, Offset), ClientError> {
    let place = TopicPartition::new(&order.queue, span.partition);
    let mut letters = Vec::new();
    let mut bytes = 0;
    let next = reading::read(cluster, &place, span.next..span.end, |record, _| {
        match Letter::parse(record) {
            Some(letter) if matcher.accepts_headers(&letter) => {
                bytes += record.size_in_bytes;
                letters.push(letter);
            }
            Some(_) => {}
            None => report.foreign += 1,
        }
        if letters.len() >= STEP_LETTERS_MAX || bytes >= STEP_BYTES_MAX {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    })
    .await?;
    Ok((letters, next))
}

/// Finds the record to send for each letter, and keeps the letters that have the filter's text.
/// If the step's time or memory ends first, also returns the offset of the first letter left out.
async fn choose(
    cluster: &mut Cluster,
    order: &Order,
    letters: Vec<Letter>,
    matcher: &Matcher<'_>,
) -> Result<(Vec<Chosen>, Option<Offset>), ClientError> {
    let deadline = Instant::now() + STEP_TIME_MAX;
    let mut originals = Originals::new(&letters);
    let mut trust = Trust::new(&order.queue);
    let mut chosen = Vec::new();
    for (index, letter) in letters.into_iter().enumerate() {
        // The first letter is always taken, so that every step advances.
        let is_exhausted = originals.bytes() >= STEP_BYTES_MAX || Instant::now() >= deadline;
        if index > 0 && is_exhausted && !originals.knows(&letter.origin) {
            return Ok((chosen, Some(letter.offset)));
        }

        let original = originals.find(cluster, &letter.origin).await?;
        let mut candidate = Chosen::new(letter, original);
        if !matcher.accepts_text(&candidate) {
            continue;
        }

        let needs_trust = candidate.outcome == Outcome::Ready && order.filter.topic.is_none();
        if needs_trust && !Box::pin(trust.covers(cluster, &candidate)).await? {
            candidate.outcome = Outcome::Unconfirmed;
        }
        chosen.push(candidate);
    }
    Ok((chosen, None))
}

/// Marks the letters whose records must not be sent once more: those that have a receipt, unless
/// `again` allows them, and all but the first letter of the same record.
fn hold_back_repetitions(chosen: &mut [Chosen], receipts: &Receipts, again: Again) {
    let mut records = BTreeSet::new();
    for one in chosen {
        // The origin alone is not enough, since a topic that was created anew reuses its offsets.
        let Content { key, value, .. } = one.content();
        let record = (one.letter.origin.clone(), key.clone(), value.clone());

        let earlier = receipts.outcome_for(&one.letter);
        if let Some(earlier) = earlier
            && !again.allows(earlier)
        {
            one.outcome = earlier;
        } else if one.outcome == Outcome::Ready && !records.insert(record) {
            one.outcome = Outcome::Duplicate;
        }
    }
}

/// Claims the letters that are ready, sends their records, and notes the result in the receipts.
async fn send(
    cluster: &mut Cluster,
    chosen: &mut [Chosen],
    receipts: &mut Receipts,
    again: Again,
    now: Millis,
) -> Result<(), ClientError> {
    if chosen.iter().all(|one| one.outcome != Outcome::Ready) {
        return Ok(());
    }
    let mut sender = sending::Sender::new(cluster).await?;

    // Somebody else may send the same letters at this moment. The earlier claim wins.
    receipts.claim(cluster, chosen, now).await?;
    if let Err(error) = receipts.catch_up(cluster).await {
        // Nothing is sent, so withdraw the claim. If that fails too, the letters are uncertain.
        let _ = receipts.settle(cluster, [], now).await;
        return Err(error);
    }
    hold_back_repetitions(chosen, receipts, again);

    let mut claimed = Vec::from_iter(chosen.iter_mut().filter(|one| one.outcome == Outcome::Ready));
    let written = sender.send(cluster, &mut claimed, now).await;
    let settled = receipts.settle(cluster, claimed.iter().map(|one| &**one), now).await;
    written.and(settled)
}
