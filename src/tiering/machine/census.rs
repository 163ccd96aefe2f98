//! The reports in which brokers say which shared objects their replicas need, and the rules for trusting them.
//!
//! Within one leader epoch, references come only from the leader's log. A reference that another broker has made was
//! already there when the epoch began, and the leader's own ones are in its own fresh report. So reports that all
//! replicas have made in the present epoch name every reference that can still be committed, with one exception: a
//! follower has replicated it after its report, and the leader has dropped it before its own. A leader drops only
//! committed batches, so a second census settles that, if each replica has reported again after reaching the high
//! watermarks of the first.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut};

use vltava_log::reference::ObjectSet;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::types::{LeaderEpoch, NodeId, Offset, TopicIdPartition, Uuid};
use vltava_protocol::wire::records::checksum;

const VERSION: u8 = 0;
/// The size of a report before its replicas.
const HEAD_BYTES: usize = 45;
/// The size of one replica in a report.
const REPLICA_BYTES: usize = 32;

/// Identifies a report: the id of a broker's run (one process lifetime), and the report's number in that run.
pub(crate) type Stamp = (Uuid, u64);

/// The report of one broker.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Report {
    /// The incarnation of the reporting broker. A later incarnation may have other disks.
    pub(crate) incarnation: Uuid,
    pub(crate) stamp: Stamp,
    /// The replicas that were read, each with the leader epoch and its high watermark at that time.
    pub(crate) replicas: BTreeMap<TopicIdPartition, (LeaderEpoch, Offset)>,
    /// The shared objects that the reported replicas' logs refer to.
    pub(crate) needs: ObjectSet,
}

fn take_uuid(bytes: &mut &[u8]) -> Uuid {
    Uuid::from_bytes(bytes.get_u128().to_be_bytes())
}

impl Report {
    /// Encodes the version, incarnation, stamp, replica count, replicas and needed objects, followed by their CRC-32C.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![VERSION];
        bytes.put_slice(self.incarnation.as_bytes());
        bytes.put_slice(self.stamp.0.as_bytes());
        bytes.put_u64(self.stamp.1);
        bytes.put_u32(self.replicas.len() as u32);
        for (id, (epoch, committed)) in &self.replicas {
            bytes.put_slice(id.topic_id.as_bytes());
            bytes.put_i32(id.partition);
            bytes.put_i32(*epoch);
            bytes.put_i64(*committed);
        }
        self.needs.encode(&mut bytes);
        let crc = checksum(&bytes);
        bytes.put_u32(crc);
        bytes
    }

    /// Decodes a report; none if the bytes are damaged, or of another version.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (mut body, crc) = bytes.split_last_chunk::<4>()?;
        let is_valid = checksum(body) == u32::from_be_bytes(*crc) && body.len() >= HEAD_BYTES;
        if !is_valid || body.get_u8() != VERSION {
            return None;
        }

        let incarnation = take_uuid(&mut body);
        let stamp = (take_uuid(&mut body), body.get_u64());
        let len = (body.get_u32() as usize).checked_mul(REPLICA_BYTES)?;
        let (replicas, needs) = body.split_at_checked(len)?;
        let replicas = replicas.chunks(REPLICA_BYTES).map(|mut fields| {
            let id =
                TopicIdPartition { topic_id: take_uuid(&mut fields), partition: fields.get_i32() };
            (id, (fields.get_i32(), fields.get_i64()))
        });
        Some(Self {
            incarnation,
            stamp,
            replicas: replicas.collect_map(),
            needs: ObjectSet::decode(needs)?,
        })
    }
}

/// One replica of a diskless partition in the metadata, with the partition's leader epoch.
pub(crate) type Assigned = (NodeId, TopicIdPartition, LeaderEpoch);

/// The high watermarks that the brokers have reported for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Reach {
    epoch: LeaderEpoch,
    /// The lowest high watermark, and its broker.
    lowest: (Offset, NodeId),
    highest: Offset,
}

/// The combined reports on which shared objects the replicas of all brokers need.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Census {
    pub(crate) needs: ObjectSet,
    partitions: BTreeMap<TopicIdPartition, Reach>,
}

impl Census {
    /// Combines the reports. The error is a replica without a report from the present epoch, which may need any object.
    pub(crate) fn new(
        assigned: &[Assigned],
        reports: &BTreeMap<NodeId, Report>,
    ) -> Result<Self, Assigned> {
        let mut census = Self::default();
        for &(node, id, epoch) in assigned {
            let reported = reports.get(&node).and_then(|report| report.replicas.get(&id));
            let Some(&(_, committed)) =
                reported.filter(|(reported_epoch, _)| *reported_epoch == epoch)
            else {
                return Err((node, id, epoch));
            };
            let first = Reach { epoch, lowest: (committed, node), highest: committed };
            let reach = census.partitions.entry(id).or_insert(first);
            reach.lowest = reach.lowest.min(first.lowest);
            reach.highest = reach.highest.max(committed);
        }

        for report in reports.values() {
            census.needs.join(&report.needs);
        }
        Ok(census)
    }

    /// Whether objects that neither this census nor the one `before` needs may be deleted. `false`
    /// if a leader has changed, so that this census must count as the first. The error is a replica
    /// that has not yet reported the highest high watermark of the earlier census.
    pub(crate) fn confirms(&self, before: &Self) -> Result<bool, Assigned> {
        let mut in_both = self
            .partitions
            .iter()
            .filter_map(|(id, now)| Some((*id, now, before.partitions.get(id)?)));
        if in_both.clone().any(|(_, now, then)| now.epoch != then.epoch) {
            return Ok(false);
        }

        match in_both.find(|(_, now, then)| now.lowest.0 < then.highest) {
            Some((id, Reach { lowest: (_, node), epoch, .. }, _)) => Err((*node, id, *epoch)),
            None => Ok(true),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_log::reference::ObjectId;

    const ID: TopicIdPartition = TopicIdPartition { topic_id: Uuid::ONE, partition: 3 };

    const fn object(number: u64) -> ObjectId {
        ObjectId { node: 1, run: Uuid::ONE, number }
    }

    fn report(epoch: LeaderEpoch, committed: Offset, number: u64) -> Report {
        let mut report =
            Report { replicas: [(ID, (epoch, committed))].into(), ..Report::default() };
        report.stamp = (Uuid::ONE, number);
        report.needs.add(object(number));
        report
    }

    fn census(epoch: LeaderEpoch, reports: [Report; 2]) -> Result<Census, Assigned> {
        Census::new(&[(1, ID, epoch), (2, ID, epoch)], &(1..).zip(reports).collect())
    }

    #[test]
    fn a_report_is_read_back_unless_it_is_damaged() {
        let mut bytes = report(4, 9, 2_000).encode();
        assert_eq!(Report::decode(&bytes), Some(report(4, 9, 2_000)));
        assert!((0..bytes.len()).all(|len| Report::decode(&bytes[..len]).is_none()));
        bytes[40] ^= 1;
        assert_eq!(Report::decode(&bytes), None);
    }

    #[test]
    fn nothing_is_known_until_all_replicas_have_reported_in_the_present_epoch() {
        assert_eq!(census(4, [report(4, 9, 80), Report::default()]), Err((2, ID, 4)));
        assert_eq!(census(4, [report(4, 9, 80), report(3, 9, 8)]), Err((2, ID, 4)));
        let needs = census(4, [report(4, 9, 80), report(4, 9, 8)]).unwrap().needs;
        assert_eq!(
            [0, 8, 16, 80].map(|number| needs.has(object(number))),
            [false, true, false, true]
        );
    }

    #[test]
    fn a_follower_must_report_after_the_batches_that_its_leader_may_have_dropped() {
        let at = |epoch, leader, follower| {
            census(epoch, [report(epoch, leader, 0), report(epoch, follower, 0)]).unwrap()
        };
        let first = at(4, 20, 10);
        assert_eq!(at(4, 30, 19).confirms(&first), Err((2, ID, 4)));
        assert_eq!(at(4, 30, 20).confirms(&first), Ok(true));
        assert_eq!(at(5, 30, 30).confirms(&first), Ok(false));
    }
}
