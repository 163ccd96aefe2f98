//! A model of one transactional producer that writes to a log which may lose its newest batches.
//!
//! The search (see the parent module) tries every order of sends, retries, ends of transactions
//! and crashes. The real [`Producers`] accepts or refuses each batch by its sequence number. These
//! rules must always hold:
//!
//! * No batch is stored twice, and none is acknowledged as a duplicate unless it is in the log.
//! * A transaction never commits with a batch missing before another of its batches.
//! * A batch is refused only if the log has lost something.
//!
//! The search also runs for a topic that was deleted and created again, and for one that was
//! restored by `vltava undo`. Such a log may lack a producer's earlier batches without any crash.

use std::fmt;

use vltava_log::producers::{Candidate, Marker, Origin, Producers, Staged, VerificationGuard};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, Offset};
use vltava_protocol::wire::records::{BatchBuilder, BatchHeader, NO_SEQUENCE};
use vltava_testing::search::{Model, finds, holds};

/// The time in the model, which never passes.
const NOW: Millis = 1_000;
const PRODUCER_ID: i64 = 1;
/// A producer has at most this many requests in flight, so it repeats only its newest batches.
const IN_FLIGHT_MAX: usize = 5;

/// A batch in the log: one record of the producer, or a transaction marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Batch {
    /// The producer's epoch, and the sequence number.
    Data(i16, i32),
    /// A commit marker with this producer epoch.
    Commit(i16),
    /// An abort marker with this producer epoch.
    Abort(i16),
}

/// One event in a history.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// The producer sends a batch with its next sequence number.
    Send,
    /// The producer sends the batch with this sequence number again, because it has missed the
    /// answer.
    Retry(i32),
    /// The transaction ends with this marker. Only some clients and coordinators raise the epoch.
    End(Batch),
    /// A crash or an unclean election leaves this many batches.
    Crash(usize),
}

/// The state of the log and of the producer.
#[derive(Clone, Default, Hash)]
struct World {
    /// How many more batches, markers and crashes there may be.
    batches_left: u8,
    markers_left: u8,
    crashes_left: u8,
    /// Set if a topic with the same name was deleted. See [`Candidate::gaps_until`].
    gaps_until: Option<Millis>,
    /// The end of the records that an undo has restored, or 0. `log` begins at this offset.
    restored_end: Offset,
    /// A deliberate bug: the log stores a batch that it should refuse with UNKNOWN_PRODUCER_ID,
    /// which tells the producer to abort.
    takes_gaps: bool,
    log: Vec<Batch>,
    /// The producer's current epoch.
    epoch: i16,
    /// The sequence numbers that the producer has sent in the open transaction.
    sent: std::ops::Range<i32>,
    /// Whether a batch was refused in this epoch. The producer can then only abort with a new
    /// epoch.
    is_refused: bool,
    /// Whether the log has lost a batch in this epoch.
    has_lost: bool,
    /// Whether the log has lost all its batches during the open transaction. No loss can be noticed
    /// then: as in Kafka, an unknown producer may begin with any sequence number.
    was_emptied: bool,
}

impl World {
    fn new(batches_left: u8, markers_left: u8, crashes_left: u8) -> Self {
        Self { batches_left, markers_left, crashes_left, ..Self::default() }
    }

    /// Builds the real header of `batch`, as the batch with this index in `self.log`. Also returns
    /// the content of the marker, if the batch is one.
    fn header(&self, batch: Batch, index: usize) -> (BatchHeader, Option<Marker>) {
        let commit = Marker { coordinator_epoch: 0, aborted: false };
        let abort = Marker { coordinator_epoch: 0, aborted: true };
        let (epoch, sequence, marker) = match batch {
            Batch::Data(epoch, sequence) => (epoch, sequence, None),
            Batch::Commit(epoch) => (epoch, NO_SEQUENCE, Some(commit)),
            Batch::Abort(epoch) => (epoch, NO_SEQUENCE, Some(abort)),
        };

        let mut builder = BatchBuilder::new()
            .producer(PRODUCER_ID, epoch, sequence)
            .transactional(true)
            .control(marker.is_some());
        builder.append(NOW, None, None);
        let header = BatchHeader::parse(&builder.build()).ok().flatten().expect("a whole batch");
        (BatchHeader { base_offset: self.restored_end + index as Offset, ..header }, marker)
    }

    /// Rebuilds the real producer state from the log, as a broker does when it opens the log.
    fn replay_log(&self) -> Producers {
        let mut producers = Producers::default();
        for (index, batch) in self.log.iter().enumerate() {
            let (header, marker) = self.header(*batch, index);
            producers.replay(&header, marker);
        }
        producers
    }

    /// Offers the batch with this sequence number to the log, which stores it, recognizes it as a
    /// duplicate, or refuses it. Panics if the log is wrong about whether it has the batch.
    fn send(&mut self, sequence: i32) {
        let mut producers = self.replay_log();
        let batch = Batch::Data(self.epoch, sequence);
        let (header, _) = self.header(batch, self.log.len());
        let verdict = producers.stage(&Candidate {
            header: &header,
            marker: None,
            transaction_version: 0,
            verification_guard: VerificationGuard::Waived,
            origin: Origin::Client,
            may_overtake: false,
            restored_end: self.restored_end,
            gaps_until: self.gaps_until,
        });

        match verdict {
            Ok(Staged::Fresh) => {
                assert!(!self.log.contains(&batch), "a batch is stored twice");
                self.log.push(batch);
            }
            Ok(Staged::Duplicate(_)) => assert!(self.log.contains(&batch), "a batch is dropped"),
            // The deliberate bug, which the search must find.
            Err(error) if self.takes_gaps && error.code == ErrorCode::UnknownProducerId => {
                self.log.push(batch);
            }
            Err(_) => self.is_refused = true,
        }
    }

    /// Ends the open transaction with `marker`. Panics if it commits with a gap among its batches.
    fn end_transaction(&mut self, marker: Batch) {
        // If the log has lost all its batches, the producer is unknown to it, and may begin with
        // any sequence number. No gap can be noticed then.
        if matches!(marker, Batch::Commit(_)) && !self.was_emptied {
            // Only a later batch can reveal a loss, so the last batches of a transaction may be
            // missing, as in Kafka. But no stored batch may follow a lost one.
            let has_gap = self
                .sent
                .clone()
                .skip_while(|sequence| self.has_stored(*sequence))
                .any(|sequence| self.has_stored(sequence));
            assert!(!has_gap, "a transaction commits with a gap");
        }

        self.markers_left -= 1;
        self.log.push(marker);
        // `sent` has the sequence numbers of the open transaction, and the next one has none yet.
        self.sent.start = self.sent.end;
        self.was_emptied = false;

        // In a new epoch the sequence numbers begin again, so earlier losses no longer matter.
        if matches!(marker, Batch::Commit(epoch) | Batch::Abort(epoch) if epoch > self.epoch) {
            self.epoch += 1;
            self.sent = 0..0;
            self.is_refused = false;
            self.has_lost = false;
        }
    }

    /// Whether the log has the batch with this sequence number from the current epoch.
    fn has_stored(&self, sequence: i32) -> bool {
        self.log.contains(&Batch::Data(self.epoch, sequence))
    }
}

impl Model for World {
    type Step = Step;

    /// Lists the steps that can happen in this state: the producer sends a new batch or retries a
    /// recent one, the transaction ends, or a crash leaves only the first batches of the log.
    fn steps(&self) -> Vec<Step> {
        let mut steps = Vec::new();
        if !self.is_refused {
            if self.batches_left > 0 {
                steps.push(Step::Send);
            }
            steps.extend(self.sent.clone().rev().take(IN_FLIGHT_MAX).map(Step::Retry));
        }

        if self.markers_left > 0 {
            // Only some clients and coordinators raise the producer's epoch with a marker.
            let next_epoch = self.epoch + 1;
            // After a refusal, the only way on is an abort that raises the epoch.
            if !self.is_refused {
                steps.push(Step::End(Batch::Abort(self.epoch)));
                steps.push(Step::End(Batch::Commit(self.epoch)));
                steps.push(Step::End(Batch::Commit(next_epoch)));
            }
            steps.push(Step::End(Batch::Abort(next_epoch)));
        }

        if self.crashes_left > 0 {
            steps.extend((0..self.log.len()).map(Step::Crash));
        }
        steps
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Send => {
                self.batches_left -= 1;
                self.send(self.sent.end);
                self.sent.end += 1;
            }
            Step::Retry(sequence) => self.send(sequence),
            Step::End(marker) => self.end_transaction(marker),
            Step::Crash(surviving_batches) => {
                self.crashes_left -= 1;
                self.log.truncate(surviving_batches);
                self.has_lost = true;
                self.was_emptied |= surviving_batches == 0;
            }
        }
    }

    fn check(&self) {
        assert!(self.has_lost || !self.is_refused, "a batch is refused, and nothing was lost");
    }
}

impl fmt::Display for World {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:?}", self.log)
    }
}

#[test]
fn the_search_finds_nothing() {
    holds("sequences", &World::new(3, 2, 1));
    let recreated = World { gaps_until: Some(NOW), ..World::new(3, 2, 1) };
    holds("sequences after a deletion", &recreated);
    holds("sequences in a restored topic", &World { restored_end: 1, ..recreated });
}

#[test]
fn the_search_finds_a_gap_that_any_abort_allows() {
    let with_bug = World { gaps_until: Some(NOW), takes_gaps: true, ..World::new(3, 2, 1) };
    assert_eq!(finds("commits with a gap", &with_bug), 5);
}

#[test]
#[ignore = "scripts/drill search"]
fn the_long_search_finds_nothing() {
    holds("sequences", &World::new(4, 3, 2));
}
