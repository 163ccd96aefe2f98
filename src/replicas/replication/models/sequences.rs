//! One transactional producer, and a log that loses its end. The real [`Producers`] judges each batch.

use std::fmt;

use vltava_log::producers::{Candidate, Marker, Origin, Producers, Staged, VerificationGuard};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, Offset};
use vltava_protocol::wire::records::{BatchBuilder, BatchHeader, NO_SEQUENCE};
use vltava_testing::search::{Model, finds, holds};

const NOW: Millis = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Batch {
    /// The producer's epoch, and the sequence number.
    Data(i16, i32),
    Commit(i16),
    Abort(i16),
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Send,
    /// The producer sends a batch of its transaction again, because it has missed the answer.
    Retry(i32),
    /// The transaction ends with this marker. Only some clients and coordinators raise the epoch.
    End(Batch),
    /// A crash or an unclean election leaves this many batches.
    Crash(usize),
}

#[derive(Clone, Default, Hash)]
struct World {
    /// How many more batches, markers and crashes there may be.
    batches_left: u8,
    markers_left: u8,
    crashes_left: u8,
    /// What an undo has left in the topic's settings.
    gaps_until: Option<Millis>,
    restored_end: Offset,
    /// A planted mistake: the log takes the batch where it should tell the producer to abort.
    takes_gaps: bool,
    log: Vec<Batch>,
    epoch: i16,
    /// The sequence numbers of the open transaction.
    sent: std::ops::Range<i32>,
    is_refused: bool,
    /// Whether the log has lost a batch in this epoch.
    has_lost: bool,
    /// Whether it has lost all batches in this transaction. Kafka too lets an unknown producer begin anywhere.
    was_emptied: bool,
}

impl World {
    fn new(batches_left: u8, markers_left: u8, crashes_left: u8) -> Self {
        Self { batches_left, markers_left, crashes_left, ..Self::default() }
    }

    fn header(&self, batch: Batch, place: usize) -> (BatchHeader, Option<Marker>) {
        let marker = |aborted| Some(Marker { coordinator_epoch: 0, aborted });
        let (epoch, sequence, marker) = match batch {
            Batch::Data(epoch, sequence) => (epoch, sequence, None),
            Batch::Commit(epoch) => (epoch, NO_SEQUENCE, marker(false)),
            Batch::Abort(epoch) => (epoch, NO_SEQUENCE, marker(true)),
        };
        let builder = BatchBuilder::new().producer(1, epoch, sequence).transactional(true);
        let mut builder = builder.control(marker.is_some());
        builder.append(NOW, None, None);
        let header = BatchHeader::parse(&builder.build()).ok().flatten().expect("a whole batch");
        (BatchHeader { base_offset: self.restored_end + place as Offset, ..header }, marker)
    }

    fn send(&mut self, sequence: i32) {
        let mut producers = Producers::default();
        for (place, batch) in self.log.iter().enumerate() {
            let (header, marker) = self.header(*batch, place);
            producers.replay(&header, marker);
        }
        let batch = Batch::Data(self.epoch, sequence);
        let verdict = producers.stage(&Candidate {
            header: &self.header(batch, self.log.len()).0,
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
            Err(error) if self.takes_gaps && error.code == ErrorCode::UnknownProducerId => {
                self.log.push(batch);
            }
            Err(_) => self.is_refused = true,
        }
    }

    fn end(&mut self, marker: Batch) {
        if matches!(marker, Batch::Commit(_)) && !self.was_emptied {
            // Only a later batch can show a loss, so the end of a transaction may be missing, as in Kafka.
            let is_lost = |sequence| !self.log.contains(&Batch::Data(self.epoch, sequence));
            assert!(self.sent.clone().map(is_lost).is_sorted(), "a transaction commits with a gap");
        }
        self.markers_left -= 1;
        self.log.push(marker);
        self.sent.start = self.sent.end;
        self.was_emptied = false;
        if matches!(marker, Batch::Commit(epoch) | Batch::Abort(epoch) if epoch > self.epoch) {
            self.epoch += 1;
            self.sent = 0..0;
            self.is_refused = false;
            self.has_lost = false;
        }
    }
}

impl Model for World {
    type Step = Step;

    fn steps(&self) -> Vec<Step> {
        let mut steps = Vec::new();
        if !self.is_refused {
            steps.extend((self.batches_left > 0).then_some(Step::Send));
            steps.extend(self.sent.clone().rev().take(5).map(Step::Retry));
        }
        if self.markers_left > 0 {
            let next = self.epoch + 1;
            let others = [Batch::Abort(self.epoch), Batch::Commit(self.epoch), Batch::Commit(next)];
            steps.extend(others.into_iter().filter(|_| !self.is_refused).map(Step::End));
            steps.push(Step::End(Batch::Abort(next)));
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
            Step::End(marker) => self.end(marker),
            Step::Crash(kept) => {
                self.crashes_left -= 1;
                self.log.truncate(kept);
                self.has_lost = true;
                self.was_emptied |= kept == 0;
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
    let namesake = World { gaps_until: Some(NOW), ..World::new(3, 2, 1) };
    holds("sequences after a deletion", &namesake);
    holds("sequences after an undo", &World { restored_end: 1, ..namesake });
}

#[test]
fn the_search_finds_a_gap_that_any_abort_allows() {
    let planted = World { gaps_until: Some(NOW), takes_gaps: true, ..World::new(3, 2, 1) };
    assert_eq!(finds("commits with a gap", &planted), 5);
}

#[test]
#[ignore = "scripts/drill search"]
fn the_long_search_finds_nothing() {
    holds("sequences", &World::new(4, 3, 2));
}
