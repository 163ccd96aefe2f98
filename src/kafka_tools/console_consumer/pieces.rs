//! Formats fetched records as pieces of text that are written one by one. Only written records count as consumed.

use std::ops::ControlFlow;

use super::formatter::{Formatter, Message};
use crate::clients::share_consumer::Acquired;
use vltava_client::ClientError;
use vltava_client::consumer::Chunk;
use vltava_protocol::types::{Offset, TopicPartition};
use vltava_protocol::wire::records::{BatchHeader, Record};
use vltava_tools::options::Exception;

/// The size at which a piece is complete, in bytes.
const PIECE_BYTES_MAX: usize = 64 << 10;
/// The factor by which each piece grows. The first has one record, so that a reader such as `head -1` leaves most of
/// the others unconsumed.
const GROWTH: usize = 4;

/// The text of consecutive records that is written in one call.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Piece {
    pub(super) text: Vec<u8>,
    /// The offsets of the records in this piece of output.
    pub(super) records: Vec<Offset>,
    /// The offsets of the records that could not be deserialised, and were skipped.
    pub(super) skipped: Vec<Offset>,
    /// The offset after the last record in this piece of output.
    pub(super) next: Offset,
}

/// Records of one partition that arrived together.
pub(super) trait Source {
    /// The partition of the records.
    fn place(&self) -> &TopicPartition;

    /// Calls `visit` with each record, its batch header and, in a share group, its delivery count,
    /// until `visit` breaks. Returns the offset after the last record that `visit` accepted.
    fn for_each_record(
        &self,
        visit: impl FnMut(&BatchHeader, &Record<'_>, Option<i16>) -> ControlFlow<()>,
    ) -> Result<Offset, ClientError>;
}

impl Source for Chunk {
    fn place(&self) -> &TopicPartition {
        &self.partition
    }

    fn for_each_record(
        &self,
        mut visit: impl FnMut(&BatchHeader, &Record<'_>, Option<i16>) -> ControlFlow<()>,
    ) -> Result<Offset, ClientError> {
        self.records(|header, record| visit(header, record, None))
    }
}

impl Source for Acquired {
    fn place(&self) -> &TopicPartition {
        &self.place
    }

    fn for_each_record(
        &self,
        mut visit: impl FnMut(&BatchHeader, &Record<'_>, Option<i16>) -> ControlFlow<()>,
    ) -> Result<Offset, ClientError> {
        self.records(|header, record, deliveries| visit(header, record, Some(deliveries)))
    }
}

/// The error that ends the formatting of a chunk of fetched records.
#[derive(Debug)]
pub(super) enum Failure {
    /// The chunk itself is damaged.
    Chunk(ClientError),
    /// A record cannot be deserialised.
    Record(Exception),
}

/// Formats at most `max` of the fetched records in `chunk`, and cuts the text into pieces. Each
/// piece has the offsets of its records, and the offset at which to go on once it is written.
///
/// The first piece has one record, and the later ones grow. So a reader such as `head -1` leaves
/// most records unconsumed, and a long run still needs few writes.
///
/// `skip` gets the error of a record that cannot be deserialised, and returns whether to go on.
/// After any other error, the pieces up to that record are returned together with the error.
pub(super) fn cut(
    chunk: &impl Source,
    formatter: &Formatter,
    max: u64,
    skip: impl Fn(&Exception) -> bool,
) -> (Vec<Piece>, Result<(), Failure>) {
    let mut pieces = Vec::new();
    let mut piece = Piece::default();
    let mut count = 0;
    let mut format_error = None;
    // A piece ends once it has this many bytes, so the first ends after one record.
    let mut piece_bytes_limit = 1;
    let outcome = chunk.for_each_record(|header, record, deliveries| {
        let topic = chunk.place().topic.as_str();
        let partition = chunk.place().partition;
        let timestamp_type = header.timestamp_type();
        let message = Message { topic, partition, timestamp_type, deliveries, record: *record };
        // Pass over a record that does not match the user's search.
        if !formatter.wants(&message) {
            return ControlFlow::Continue(());
        }

        if let Err(thrown) = formatter.format(&message, &mut piece.text) {
            if !skip(&thrown) {
                format_error = Some(thrown);
                return ControlFlow::Break(());
            }
            piece.skipped.push(record.offset);
        }

        piece.records.push(record.offset);
        piece.next = record.offset + 1;
        if piece.text.len() >= piece_bytes_limit {
            pieces.push(std::mem::take(&mut piece));
            piece_bytes_limit = (piece_bytes_limit * GROWTH).min(PIECE_BYTES_MAX);
        }
        count += 1;
        if count < max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });

    let outcome = match (outcome, format_error) {
        (_, Some(thrown)) => Err(Failure::Record(thrown)),
        (Err(error), None) => Err(Failure::Chunk(error)),
        (Ok(next), None) => Ok(next),
    };
    // Add the last piece. After a success it is added even if it is empty, because its `next` moves
    // the position past records at the chunk's end that are not printed, such as control records.
    match outcome {
        Ok(next) => pieces.push(Piece { next, ..piece }),
        Err(_) if !piece.records.is_empty() => pieces.push(piece),
        Err(_) => {}
    }
    (pieces, outcome.map(|_| ()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::wire::records::BatchBuilder;

    #[test]
    fn pieces_know_their_records_and_next_offset() {
        let mut builder = BatchBuilder::new().base_offset(5);
        let value = [b'v'; 99];
        (0..10).for_each(|_| builder.append(1, None, Some(&value)));
        let chunk = Chunk::new(TopicPartition::new("t", 0), 5, builder.build());
        let formatter = Formatter::new("DefaultMessageFormatter", &Vec::new());
        let cut = |max| {
            let (pieces, outcome) = cut(&chunk, &formatter, max, |_| false);
            outcome.expect("they are records");
            pieces.iter().map(|piece| (piece.records.len(), piece.next)).collect::<Vec<_>>()
        };
        // Each record is its own piece until the growing size limit reaches 256 bytes.
        assert_eq!(cut(99), [(1, 6), (1, 7), (1, 8), (1, 9), (3, 12), (3, 15)]);
        assert_eq!(cut(6), [(1, 6), (1, 7), (1, 8), (1, 9), (2, 11)]);
    }

    #[test]
    fn a_record_that_cannot_be_deserialised_ends_the_pieces_or_is_skipped() {
        let mut builder = BatchBuilder::new();
        for value in [&[0, 7][..], b"abc", &[0, 8]] {
            builder.append(1, None, Some(value));
        }
        let chunk = Chunk::new(TopicPartition::new("t", 0), 0, builder.build());
        let class = "org.apache.kafka.common.serialization.ShortDeserializer".to_owned();
        let properties = vec![("value.deserializer".to_owned(), class)];
        let formatter = Formatter::new("DefaultMessageFormatter", &properties);
        let text = |skips: bool| {
            let (pieces, outcome) = cut(&chunk, &formatter, 9, |_| skips);
            let next = pieces.last().map(|piece| piece.next);
            let text = pieces.into_iter().flat_map(|piece| piece.text).collect();
            (String::from_utf8(text).expect("text"), next, outcome.is_ok())
        };
        assert_eq!(text(false), ("7\n".to_owned(), Some(1), false));
        assert_eq!(text(true), ("7\n8\n".to_owned(), Some(3), true));
    }
}
