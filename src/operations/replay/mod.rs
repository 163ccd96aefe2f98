//! Copies the records that a search finds to another topic, each of them once, for `vltava replay`
//! and the console.
//!
//! A caller makes a [`plan`], and then takes steps until the plan is done. A step needs bounded
//! memory and time. It finds the next matches of a partition (`choosing`), leaves out those that the
//! receipts in the topic `DESTINATION.replayed` show as copied (`ledger`), and copies the others in
//! batches (`copying`):
//!
//! 1. It claims the batch in a receipt, with a new producer id and the destination's end offset.
//! 2. It writes the batch with that id.
//! 3. It notes in a receipt that the batch is written.
//!
//! A run that meets an open claim looks for that producer id in the destination. If the batch is not
//! there, it writes the same batch with the same id. The destination takes it only once, whether the
//! claim's owner is dead or only slow. So no record is doubled or left out, not even for consumers
//! that read uncommitted records, who would see each aborted attempt of a transaction.
//!
//! # Invariants
//!
//! * Receipts name records, not conditions. Searches that overlap copy their common records once.
//! * A source partition has at most one open claim, so the copies of a run keep their order.
//! * A run writes only records that meet its own conditions. It waits for any other open claim until
//!   that has expired, which is the only rule that relies on clocks.

mod choosing;
mod copying;
mod ledger;
mod planning;
mod report;

use serde::Deserialize;

pub use planning::{Plan, plan};
pub use report::{Report, Sample};

use crate::records::receipts::ReceiptTopic;
use crate::records::{invalid, shorten};
use crate::search::{Conditions, Decoder, Means, Search};
use choosing::Match;
use ledger::{Ledger, Route};
use planning::Span;
use vltava_client::{ClientError, Cluster};
use vltava_protocol::clock::Clock;
use vltava_protocol::types::Offset;
use vltava_schemas::catalog::{Catalog, Part, Source};

pub use crate::records::Mode;

/// The topic of a destination's receipts has the destination's name with this ending.
const RECEIPTS_SUFFIX: &str = ".replayed";
/// How many records a preview shows.
const SAMPLES_MAX: usize = 10;
/// The longest name of a repetition.
const AGAIN_BYTES_MAX: usize = 200;

/// What to do with a batch of which the destination can no longer tell whether it was written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Uncertain {
    /// Fail.
    #[default]
    Stop,
    /// Count its records as copied.
    Skip,
    /// Count them as not copied.
    Copy,
}

/// Which records to copy, and how.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Order {
    /// The topic that has the records.
    pub source: String,
    /// The topic that gets the copies.
    pub destination: String,
    /// Chooses the records.
    pub conditions: Conditions,
    /// The first offset to look at.
    pub offset: Option<Offset>,
    /// The offset at which to stop.
    pub before_offset: Option<Offset>,
    /// Only the copies of runs with the same name count as made.
    pub again: String,
    /// Whether a copy has its record's timestamp instead of the present time.
    pub keep_timestamps: bool,
    /// Whether several partitions may go to one, if the destination has fewer.
    pub fold_partitions: bool,
    /// Whether the records of an encrypted topic may go to one that is not.
    pub allow_unencrypted: bool,
    /// Whether the records of a masked topic may leave its masks behind.
    pub allow_unmasked: bool,
    /// What to do with a batch that may have been written.
    pub uncertain: Uncertain,
    /// Whether to copy.
    pub mode: Mode,
}

/// How much memory the caller has for one record and for one batch.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The largest key or value whose fields are searched.
    pub searched_bytes: usize,
    /// The most that a batch may decompress to.
    pub unpacked_bytes: usize,
}

/// How a step has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// It has handled its records.
    Advanced,
    /// A run with other records has an open claim. That lasts at most two minutes.
    Waiting,
}

/// One run of an order. `S` is the connection to the schema registry.
pub struct Replay<'a, S> {
    order: &'a Order,
    clock: &'a Clock,
    search: Search,
    decoder: Option<Decoder<'a, S>>,
    unpacked_max: usize,
    /// The most bytes of records in a batch with several.
    batch_bytes_max: usize,
    receipts: ReceiptTopic,
    has_prepared_receipts: bool,
    ledger: Ledger,
}

impl<'a, S: Source> Replay<'a, S> {
    /// Begins to carry `plan` out, or goes on with it. The checks of the plan are made again, because
    /// the console gets it from a browser.
    pub async fn new(
        cluster: &mut Cluster,
        order: &'a Order,
        plan: &Plan,
        catalog: Option<&'a Catalog<S>>,
        limits: Limits,
        clock: &'a Clock,
    ) -> Result<Self, ClientError> {
        if order.again.len() > AGAIN_BYTES_MAX {
            let why = format!("The name of a repetition has at most {AGAIN_BYTES_MAX} bytes.");
            return Err(invalid(why));
        }
        let means = Means { has_registry: catalog.is_some(), bytes_max: limits.searched_bytes };
        let route = Route {
            source_id: plan.source_id.clone(),
            destination_id: plan.destination_id.clone(),
            again: order.again.clone(),
        };
        Ok(Self {
            order,
            clock,
            search: Search::new(&order.conditions, means).map_err(invalid)?,
            decoder: catalog.map(|catalog| Decoder::new(catalog, &order.source)),
            unpacked_max: limits.unpacked_bytes,
            batch_bytes_max: planning::check_destination(cluster, order).await?,
            receipts: ReceiptTopic::new(format!("{}{RECEIPTS_SUFFIX}", order.destination)),
            has_prepared_receipts: false,
            ledger: Ledger::new(route),
        })
    }

    /// Handles the next records of `plan`, advances the plan, and adds their outcomes to `report`.
    ///
    /// After an error, `report` still has all records that are known to have been copied.
    pub async fn step(
        &mut self,
        cluster: &mut Cluster,
        plan: &mut Plan,
        report: &mut Report,
    ) -> Result<Progress, ClientError> {
        let Some(&span) = plan.spans.front() else { return Ok(Progress::Advanced) };
        let (matches, mut next) =
            self.choose(cluster, span.partition, span.next..span.end, &mut report.findings).await?;
        // This follows the reading, so that it proves from which topic the records are.
        plan.check_topics(cluster, self.order).await?;

        let mut outcome = Ok(Progress::Advanced);
        if !matches.is_empty() {
            self.ledger.focus(span.partition, &(span.next..next));
            // A preview reads the receipts once, since it only pretends to write its own.
            if self.order.mode == Mode::Send || self.ledger.next == 0 {
                self.catch_up(cluster).await?;
            }
            outcome = Box::pin(self.copy(cluster, &span, &matches, report)).await;
        }

        let pending = self.pending(&span, &matches);
        if self.order.mode == Mode::Preview && outcome.is_ok() {
            self.preview(&span, &pending, report).await;
        } else if let Some(first) = pending.first() {
            next = first.offset;
        }
        for one in matches.iter().take_while(|one| one.offset < next) {
            let count = match one {
                Match { is_aborted: true, .. } => &mut report.aborted,
                _ if one.content.is_masked => &mut report.masked,
                _ => &mut report.chosen,
            };
            *count = count.saturating_add(1);
            if one.can_be_copied() && one.content.value.is_none() {
                report.tombstones = report.tombstones.saturating_add(1);
            }
        }

        plan.spans[0].next = next;
        if next >= span.end {
            plan.spans.pop_front();
        }
        outcome
    }

    /// Counts the records that would be copied, and keeps the first ones as examples.
    async fn preview(&mut self, span: &Span, pending: &[&Match], report: &mut Report) {
        report.ready = report.ready.saturating_add(pending.len() as u64);
        for one in pending.iter().take(SAMPLES_MAX.saturating_sub(report.samples.len())) {
            let mut sample = Sample {
                partition: span.partition,
                offset: one.offset,
                timestamp: one.timestamp,
                key: one.content.key.as_deref().map(shorten),
                value: one.content.value.as_deref().map(shorten),
            };
            if let Some(decoder) = &mut self.decoder {
                sample.key = decoder.show(&one.content, Part::Key).await.or(sample.key);
                sample.value = decoder.show(&one.content, Part::Value).await.or(sample.value);
            }
            report.samples.push(sample);
        }
    }
}
