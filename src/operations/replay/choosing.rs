//! Reads the source, and keeps the records that meet the conditions.

use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};

use super::Replay;
use crate::records::reading::{Isolation, fetch};
use crate::records::{Content, invalid};
use crate::search::{Findings, Verdict};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::types::{Millis, Offset, PartitionId, TopicPartition};
use vltava_schemas::catalog::Source;

/// The reading ends once it has kept this many bytes, or has made this many fetches. Each record
/// counts as `RECORD_BYTES` more.
const KEPT_BYTES_MAX: usize = 4 << 20;
const RECORD_BYTES: usize = 128;
const FETCHES_MAX: usize = 16;

/// A record that meets the conditions.
pub(super) struct Match {
    pub(super) offset: Offset,
    pub(super) timestamp: Millis,
    pub(super) content: Content,
    pub(super) is_aborted: bool,
}

impl Match {
    /// A copy of an aborted record would count as committed, and one of a masked record as whole.
    pub(super) const fn can_be_copied(&self) -> bool {
        !self.is_aborted && !self.content.is_masked
    }
}

impl<S: Source> Replay<'_, S> {
    /// Returns the first matches in `range`, and the offset up to which there are no others.
    pub(super) async fn choose(
        &mut self,
        cluster: &mut Cluster,
        partition: PartitionId,
        mut range: Range<Offset>,
        findings: &mut Findings,
    ) -> Result<(Vec<Match>, Offset), ClientError> {
        let place = TopicPartition::new(&self.order.source, partition);
        let mut matches = Vec::new();
        let mut kept_bytes = 0;
        for _ in 0..FETCHES_MAX {
            if range.is_empty() || kept_bytes >= KEPT_BYTES_MAX / 2 {
                break;
            }
            let fetched = fetch(cluster, &place, range.clone(), Isolation::Committed).await?;

            // The first pass finds the offsets, so that only the matches are copied into memory.
            let mut offsets = BTreeSet::new();
            let mut undecided = Vec::new();
            let mut bytes = kept_bytes;
            range.start = fetched.visit(self.unpacked_max, |record, _| {
                match self.search.screen(&place.topic, record, findings) {
                    Verdict::Miss => return ControlFlow::Continue(()),
                    Verdict::Match => drop(offsets.insert(record.offset)),
                    Verdict::Open(open) => undecided.push((record.offset, open.into_owned())),
                }
                bytes += record.size_in_bytes + RECORD_BYTES;
                if bytes >= KEPT_BYTES_MAX {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            })?;
            if let Some(decoder) = &mut self.decoder {
                let decided = decoder.matches(&self.search, undecided, findings).await;
                // To go on without the registry would copy later records before earlier ones.
                match (decided, decoder.outage.take()) {
                    (Ok(decided), None) => offsets.extend(decided),
                    (Err(why), _) | (_, Some(why)) => {
                        return Err(invalid(format!("The records cannot be decoded: {why}")));
                    }
                }
            }

            let Some(&last) = offsets.last() else { continue };
            fetched.visit(self.unpacked_max, |record, is_aborted| {
                if offsets.contains(&record.offset) {
                    kept_bytes += record.size_in_bytes + RECORD_BYTES;
                    matches.push(Match {
                        offset: record.offset,
                        timestamp: record.timestamp,
                        content: Content::from_record(record),
                        is_aborted,
                    });
                }
                if record.offset >= last {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            })?;
        }
        Ok((matches, range.start))
    }
}
