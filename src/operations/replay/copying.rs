//! Writes each batch of a replay once: claims it, writes it, and finishes the batches that other
//! runs have left open.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::choosing::Match;
use super::ledger::{Claim, Entry, Receipt};
use super::planning::Span;
use super::{Mode, Progress, Replay, Report, Uncertain};
use crate::records::invalid;
use crate::records::reading::{Isolation, fetch, offset_at};
use crate::records::receipts::{random_key, runs_of};
use crate::records::writing::{self, Producer};
use crate::search::Findings;
use vltava_client::idempotence::Unwritten;
use vltava_client::offsets::LATEST;
use vltava_client::{ClientError, Cluster};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Offset, PartitionId, TopicPartition};
use vltava_protocol::wire::compression::Codec;
use vltava_protocol::wire::records::split;
use vltava_schemas::catalog::Source;

/// The most records of a batch. Their offsets must fit into one receipt.
const BATCH_RECORDS_MAX: usize = 5_000;
/// The owner of a claim is left alone for this long, since it most likely still runs.
const OWNERS_TURN_MS: u64 = 2_000;
/// A run begins to write only this soon after its claim. Its retries and its last request then take
/// at most a minute.
const WRITING_BEGINS_MS: u64 = 30_000;
/// After this time, nobody writes the batch of a claim any longer.
const CLAIM_EXPIRES_MS: u64 = 120_000;
/// The pause between two looks at another run's claim, and for how long one step keeps looking.
const PAUSE: Duration = Duration::from_millis(100);
const WAITING_MAX: Duration = Duration::from_secs(3);
/// A step begins no further batch after this time, so that its caller can stop soon.
const COPYING_MAX: Duration = Duration::from_secs(1);

/// What the destination shows of a claim's batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trace {
    Written,
    Absent,
    /// It is not there, but records have been deleted or compacted where it would be.
    Unknown,
}

impl<S: Source> Replay<'_, S> {
    /// The `matches` that are still to be copied.
    pub(super) fn pending<'m>(&self, span: &Span, matches: &'m [Match]) -> Vec<&'m Match> {
        let is_copied = |one: &Match| self.ledger.is_copied(span.partition, one.offset);
        matches.iter().filter(|one| one.can_be_copied() && !is_copied(one)).collect()
    }

    /// Reads the receipts that were written since the last call.
    pub(super) async fn catch_up(&mut self, cluster: &mut Cluster) -> Result<(), ClientError> {
        if self.ledger.next == 0 && !self.receipts.exists(cluster).await? {
            return Ok(());
        }
        let end = offset_at(cluster, &self.receipts.place, LATEST).await?;
        self.read_receipts(cluster, end).await
    }

    async fn read_receipts(
        &mut self,
        cluster: &mut Cluster,
        end: Offset,
    ) -> Result<(), ClientError> {
        if end < self.ledger.next {
            let topic = &self.receipts.place.topic;
            return Err(invalid(format!("The topic {topic} has lost receipts during this run.")));
        }
        let range = self.ledger.next..end;
        self.receipts.read(cluster, range, |_, _, value| self.ledger.take(value)).await?;
        self.ledger.next = end;
        Ok(())
    }

    /// Appends a receipt, and reads up to it. A preview only pretends that.
    async fn note(
        &mut self,
        cluster: &mut Cluster,
        partition: PartitionId,
        entry: Entry,
    ) -> Result<(), ClientError> {
        if self.order.mode == Mode::Preview {
            self.ledger.apply(partition, entry);
            return Ok(());
        }
        if !self.has_prepared_receipts {
            self.receipts.prepare(cluster).await?;
            self.has_prepared_receipts = true;
        }
        // Each attempt has a new key. Otherwise compaction would move a repeated receipt behind
        // later ones, and change which of them count.
        let receipt = Receipt { route: self.ledger.route.clone(), partition, entry };
        let offset = self.receipts.append(cluster, random_key, &receipt, self.clock.now()).await?;
        self.read_receipts(cluster, offset + 1).await
    }

    /// Copies the pending `matches` in their order, as far as the time allows. A preview only finds
    /// out what has become of an open claim.
    pub(super) async fn copy(
        &mut self,
        cluster: &mut Cluster,
        span: &Span,
        matches: &[Match],
        report: &mut Report,
    ) -> Result<Progress, ClientError> {
        let began = Instant::now();
        loop {
            let pending = self.pending(span, matches);
            if pending.is_empty() {
                return Ok(Progress::Advanced);
            }

            if let Some(open) = self.ledger.chain(span.partition).open {
                if self.finish(cluster, span, open, report).await? == Progress::Waiting {
                    if began.elapsed() >= WAITING_MAX {
                        return Ok(Progress::Waiting);
                    }
                    sleep(PAUSE).await;
                    self.catch_up(cluster).await?;
                }
                continue;
            }
            if self.order.mode == Mode::Preview {
                return Ok(Progress::Advanced);
            }

            let batch = &pending[..self.batch_len(&pending)];
            let place = TopicPartition::new(&self.order.destination, span.to);
            let claim = Claim {
                producer: Producer::new(cluster).await?,
                runs: runs_of(batch.iter().map(|one| one.offset)),
                to: span.to,
                from: offset_at(cluster, &place, LATEST).await?,
                time: self.clock.now(),
            };
            self.claim_and_write(cluster, span.partition, claim, batch, report).await?;
            if began.elapsed() >= COPYING_MAX {
                return Ok(Progress::Advanced);
            }
        }
    }

    /// How many of the first `records` go into one batch. That is at least one.
    fn batch_len(&self, records: &[&Match]) -> usize {
        let mut bytes = 0;
        for (index, one) in records.iter().enumerate() {
            bytes += one.content.bytes();
            if index > 0 && (bytes > self.batch_bytes_max || index == BATCH_RECORDS_MAX) {
                return index;
            }
        }
        records.len()
    }

    /// Makes `claim`, or takes it over if it is open, and writes its `records`. Does nothing more if
    /// another run was faster.
    async fn claim_and_write(
        &mut self,
        cluster: &mut Cluster,
        partition: PartitionId,
        claim: Claim,
        records: &[&Match],
        report: &mut Report,
    ) -> Result<(), ClientError> {
        let before = self.ledger.chain(partition);
        self.note(cluster, partition, Entry::Claim { number: before.number, claim: claim.clone() })
            .await?;
        if self.ledger.chain(partition).open.as_ref() != Some(&claim) {
            return Ok(());
        }
        if self.age_ms(&claim) > WRITING_BEGINS_MS {
            return Err(invalid("The receipts are written too slowly. Try again.".to_owned()));
        }

        // A large record may have fitted into its topic only because it was compressed.
        let is_large = records.iter().any(|one| one.content.bytes() > self.batch_bytes_max);
        let codec = if is_large { Codec::Gzip } else { Codec::None };
        let keeps_timestamps = self.order.keep_timestamps;
        let timestamp = |one: &Match| if keeps_timestamps { one.timestamp } else { claim.time };
        let timed = records.iter().map(|one| (timestamp(one), &one.content));
        let batch = claim.producer.batch(0, codec, timed);

        let place = TopicPartition::new(&self.order.destination, claim.to);
        let Err(Unwritten { error, may_be_written }) =
            writing::write(cluster, &place, &batch).await
        else {
            report.copied = report.copied.saturating_add(records.len() as u64);
            return self
                .note(cluster, partition, Entry::Written { producer: claim.producer })
                .await;
        };

        // Only a batch that no other run has claimed is certainly unwritten. If the drop fails, or
        // comes after a takeover, the claim stays open for the next run.
        if !may_be_written && before.open.is_none() {
            let _ =
                self.note(cluster, partition, Entry::Dropped { number: before.number + 1 }).await;
        }
        Err(error)
    }

    fn age_ms(&self, claim: &Claim) -> u64 {
        self.clock.now().abs_diff(claim.time)
    }

    /// Closes the claim of another run, which may be at work or dead.
    async fn finish(
        &mut self,
        cluster: &mut Cluster,
        span: &Span,
        open: Claim,
        report: &mut Report,
    ) -> Result<Progress, ClientError> {
        // The age is taken first, so that no batch of an expired claim can arrive after the look.
        let age_ms = self.age_ms(&open);
        let is_expired = age_ms > CLAIM_EXPIRES_MS;
        let trace = self.trace(cluster, &open).await?;

        let written = Entry::Written { producer: open.producer };
        let dropped = Entry::Dropped { number: self.ledger.chain(span.partition).number };
        let entry = match trace {
            Trace::Written => written,
            // After so long, the destination may have forgotten the producer too.
            Trace::Unknown if is_expired => match self.order.uncertain {
                Uncertain::Stop => return Err(self.uncertainty(span, &open)),
                Uncertain::Skip => written,
                Uncertain::Copy => dropped,
            },
            _ if self.order.mode == Mode::Preview => dropped,
            _ if age_ms < OWNERS_TURN_MS => return Ok(Progress::Waiting),
            _ => match self.read_claimed(cluster, span, &open).await? {
                Some(records) => {
                    let claim = Claim { time: self.clock.now(), ..open };
                    let records = Vec::from_iter(&records);
                    self.claim_and_write(cluster, span.partition, claim, &records, report).await?;
                    return Ok(Progress::Advanced);
                }
                None if is_expired => dropped,
                None => return Ok(Progress::Waiting),
            },
        };
        self.note(cluster, span.partition, entry).await?;
        Ok(Progress::Advanced)
    }

    /// Looks for the batch of `claim` in the destination.
    async fn trace(&self, cluster: &mut Cluster, claim: &Claim) -> Result<Trace, ClientError> {
        let place = TopicPartition::new(&self.order.destination, claim.to);
        let end = offset_at(cluster, &place, LATEST).await?;
        let mut trace = if end < claim.from { Trace::Unknown } else { Trace::Absent };
        let mut next = claim.from;
        while next < end {
            let chunk = fetch(cluster, &place, next..end, Isolation::Uncommitted).await?.chunk;
            let mut expected = next;
            for batch in split(chunk.batches()).map_while(Result::ok) {
                let header = batch.header();
                if header.producer_id == claim.producer.id {
                    return Ok(Trace::Written);
                }
                if header.base_offset > expected {
                    trace = Trace::Unknown;
                }
                expected = header.next_offset().max(expected);
            }
            if chunk.position > next {
                trace = Trace::Unknown;
            } else if expected == next {
                let why = format!("{place} has no whole batch at offset {next}");
                return Err(ClientError::api(ErrorCode::CorruptMessage.code(), Some(why)));
            }
            next = expected.max(chunk.position);
        }
        Ok(trace)
    }

    /// Reads the records of another run's claim. Returns `None` unless this run would copy all of
    /// them to the same partition: the other run may have been stopped for its wrong conditions, and
    /// whoever may write receipts can forge a claim.
    async fn read_claimed(
        &mut self,
        cluster: &mut Cluster,
        span: &Span,
        claim: &Claim,
    ) -> Result<Option<Vec<Match>>, ClientError> {
        let (Some(&(mut next, _)), Some(&(_, last))) = (claim.runs.first(), claim.runs.last())
        else {
            return Ok(None);
        };
        if next < span.next || last >= span.end || claim.to != span.to {
            return Ok(None);
        }

        let mut claimed = claim.runs.iter().flat_map(|&(first, last)| first..=last).peekable();
        let mut records = Vec::new();
        let mut bytes = 0;
        while next <= last {
            let mut findings = Findings::default();
            let (matches, after) =
                self.choose(cluster, span.partition, next..last + 1, &mut findings).await?;
            for one in matches {
                if one.can_be_copied() && claimed.next_if_eq(&one.offset).is_some() {
                    bytes += one.content.bytes();
                    records.push(one);
                }
            }
            let is_too_large = records.len() > 1 && bytes > self.batch_bytes_max;
            if is_too_large || claimed.peek().is_some_and(|missing| *missing < after) {
                return Ok(None);
            }
            next = after;
        }
        let is_whole = claimed.next().is_none() && !records.is_empty();
        Ok(is_whole.then_some(records))
    }

    /// The error for a batch of which nobody can tell whether it was written.
    fn uncertainty(&self, span: &Span, claim: &Claim) -> ClientError {
        let first = claim.runs.first().map_or(0, |run| run.0);
        let last = claim.runs.last().map_or(0, |run| run.1);
        invalid(format!(
            "An interrupted run may or may not have copied its records from offset {first} to {last} \
             of {}-{}. {} has been compacted or has lost records since then, so it cannot tell. Run \
             vltava replay with --uncertain skip, or with --uncertain copy, which may double them.",
            self.order.source, span.partition, self.order.destination
        ))
    }
}
