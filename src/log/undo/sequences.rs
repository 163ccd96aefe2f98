//! The error for a gap in a producer's sequence numbers that a deleted or restored topic may have left.
//!
//! The usual error would end librdkafka's producer. After `UNKNOWN_PRODUCER_ID` it aborts, and goes on in a new epoch.

use crate::producers::{Candidate, ProducerEntry};
use vltava_protocol::error::{ApiError, ErrorCode};

impl ProducerEntry {
    /// The answer for a batch that Kafka's rules refuse with `error`. `predates_restore` says that the
    /// producer's last batch here is from before the topic was restored.
    pub(crate) fn refusal(
        &self,
        error: ApiError,
        candidate: &Candidate<'_>,
        predates_restore: bool,
    ) -> ApiError {
        if error.code != ErrorCode::OutOfOrderSequenceNumber {
            return error;
        }
        if predates_restore {
            // The producer must retry in order, as one that the log does not know.
            return ErrorCode::UnknownProducerId.into();
        }
        if !self.may_have_written_to_namesake(candidate) {
            return error;
        }
        // The batch is still refused, since a crash that has lost the missing ones looks the same. The
        // Produce handler takes an error with a message for final, and has the producer retry one without.
        let message = if candidate.may_overtake { None } else { error.message };
        ApiError { code: ErrorCode::UnknownProducerId, message }
    }

    /// Whether the sequence numbers that the batch leaves out may all have gone to another topic of this name.
    fn may_have_written_to_namesake(&self, candidate: &Candidate<'_>) -> bool {
        let header = candidate.header;
        self.may_leave_gap
            && candidate.gaps_until.is_some_and(|until| self.last_timestamp <= until)
            && header.producer_epoch == self.epoch
            && header.base_sequence > self.last_sequence().saturating_add(1)
    }
}
