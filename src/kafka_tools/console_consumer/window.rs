//! Lets only the records of a range through, and says when all of them have passed.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use super::pieces::Source;
use crate::clients::consumer::Consumer;
use vltava_client::ClientError;
use vltava_client::consumer::{Chunk, Start};
use vltava_client::offsets::LATEST;
use vltava_protocol::types::{Millis, Offset, TopicPartition};
use vltava_protocol::wire::records::{BatchHeader, Record};
use vltava_tools::options::Exception;

/// The time between two checks of the positions, which can advance without a record.
const POSITION_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The partitions that are not finished yet, each with the offset at which it ends.
pub(super) type Ends = RefCell<BTreeMap<TopicPartition, Offset>>;

/// The limits of the printed records. The default has none.
#[derive(Default)]
pub(super) struct Window {
    pub(super) since: Option<Millis>,
    /// A record from this time on does not end its partition, because older ones may follow it.
    pub(super) until: Option<Millis>,
    /// `None` if the window never ends.
    pub(super) ends: Option<Ends>,
    /// Whether positions are committed, so that the position of a finished partition must not move.
    pub(super) is_in_group: bool,
}

impl Window {
    /// Whether every partition of the consumer has reached its end.
    pub(super) fn is_done(&self, consumer: &mut Consumer) -> bool {
        let Some(mut ends) = self.ends.as_ref().map(RefCell::borrow_mut) else { return false };
        ends.retain(|place, end| {
            let is_open = consumer.consumed().get(place).is_none_or(|(next, _)| *next < *end);
            if !is_open && !self.is_in_group {
                // Do not fetch the rest of a long partition while the others are read.
                consumer.seek_to(place, Start::Time(LATEST));
            }
            is_open
        });

        // A new member has no partitions until the others have given some up.
        let assigned = consumer.assignment().filter(|assigned| !assigned.is_empty());
        ends.is_empty()
            || assigned
                .is_some_and(|assigned| assigned.iter().all(|place| !ends.contains_key(place)))
    }

    /// Polls for the next chunk of an unfinished partition. Returns `None` if there is none by
    /// `end`, or within a short time if the window has an end.
    pub(super) async fn poll(
        &self,
        consumer: &mut Consumer,
        end: Option<Instant>,
    ) -> Result<Option<Chunk>, Exception> {
        let Some(ends) = &self.ends else { return consumer.poll(end).await };
        let soon = Instant::now() + POSITION_CHECK_INTERVAL;
        let poll_end = end.map_or(soon, |end| end.min(soon));
        let chunk = consumer.poll(Some(poll_end)).await?;
        Ok(chunk.filter(|chunk| ends.borrow().contains_key(&chunk.partition)))
    }

    /// Returns a view of `chunk` with only the records in this window.
    pub(super) fn part_of<'a>(&'a self, chunk: &'a Chunk) -> Part<'a> {
        let end = self.ends.as_ref().and_then(|ends| ends.borrow().get(&chunk.partition).copied());
        Part { window: self, chunk, end: end.unwrap_or(Offset::MAX) }
    }
}

/// The records of a chunk that are in the window.
pub(super) struct Part<'a> {
    window: &'a Window,
    chunk: &'a Chunk,
    end: Offset,
}

impl Source for Part<'_> {
    fn place(&self) -> &TopicPartition {
        &self.chunk.partition
    }

    fn for_each_record(
        &self,
        mut visit: impl FnMut(&BatchHeader, &Record<'_>, Option<i16>) -> ControlFlow<()>,
    ) -> Result<Offset, ClientError> {
        let Window { since, until, .. } = *self.window;
        let mut is_over = false;
        let next = self.chunk.records(|header, record| {
            let is_late = until.is_some_and(|until| record.timestamp >= until);
            is_over = record.offset >= self.end;
            if is_over {
                ControlFlow::Break(())
            } else if is_late || since.is_some_and(|since| record.timestamp < since) {
                ControlFlow::Continue(())
            } else {
                visit(header, record, None)
            }
        })?;
        // A group may be past the end already, and must not commit an earlier offset.
        Ok(if is_over { self.end.max(self.chunk.position) } else { next })
    }
}
