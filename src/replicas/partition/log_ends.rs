//! Finds out where this node's logs end, for the partitions without a leader. The controller elects the best copy by
//! these reports ([`vltava_protocol::log_ends`]).

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::home::has_failed_directory;
use super::inherited::without_overruled;
use super::replica::Replica;
use super::status::{Cause, Status};
use super::table::PartitionTable;
use vltava_log::Log;
use vltava_log::manager::LogManager;
use vltava_protocol::log_ends::{Holding, Inherited, LogEnd, Report};
use vltava_protocol::types::{LeaderEpoch, NONE};
use vltava_runtime::together::together;

/// How many logs are asked at a time.
const CHUNK: usize = 64;
/// After this long a survey returns the ends that it has. After a crash each log must be checked first, and the
/// elections of the first should not wait for the last.
const SURVEY_MAX: Duration = Duration::from_millis(500);

/// The replicas of a node, and their log directories.
#[derive(Clone)]
pub struct Surveyor {
    /// The replicas.
    pub table: Arc<PartitionTable>,
    /// The log directories.
    pub logs: Arc<LogManager>,
}

impl Surveyor {
    /// The replicas that need a report. The only replica of a partition is its best.
    pub fn leaderless(&self) -> Vec<Arc<Replica>> {
        let mut replicas =
            self.table.filtered(|replica| replica.leader() == NONE && !replica.is_alone());
        replicas.sort_unstable_by_key(|replica| replica.id);
        replicas
    }

    /// Returns the report on `replicas`, and whether it covers all of them. Logs that are unchanged
    /// since the report `before` are not asked again.
    pub async fn survey(&self, replicas: &[Arc<Replica>], before: &Report) -> (Report, bool) {
        let mut report = Report::new();
        let mut to_ask = Vec::new();
        for replica in replicas {
            // An earlier entry of the same leader epoch stands until a new answer replaces it.
            let earlier =
                before.get(&replica.id).filter(|(epoch, _)| *epoch == replica.leader_epoch());
            report.extend(earlier.map(|entry| (replica.id, *entry)));
            let end = replica.open_view().map(|view| view.log_end_offset());
            let is_same = matches!(earlier, Some((_, Holding::Log(reported))) if Some(reported.offset) == end);
            // A replica that cannot serve all its records is no longer a plain `Holding::Log`.
            if !is_same || !self.serves_all(replica) {
                to_ask.push((earlier.is_some(), replica));
            }
        }

        // Ask first the replicas that have no entry yet, since the time may not suffice for all.
        to_ask.sort_by_key(|(has_entry, _)| *has_entry);
        let began = Instant::now();
        for chunk in to_ask.chunks(CHUNK) {
            if began.elapsed() >= SURVEY_MAX {
                break;
            }
            let asked = chunk
                .iter()
                .map(async |(_, replica)| (replica.id, self.election_offer(replica).await));
            report.extend(together(asked).await);
        }
        let is_whole = report.len() == replicas.len();
        (report, is_whole)
    }

    /// Whether a replica could serve all records before its end. That decides between copies with the same end.
    fn serves_all(&self, replica: &Replica) -> bool {
        replica.obstacle(&self.table, &self.logs).is_none()
            && !replica.has_damage()
            && replica.shared_view().missing_start().is_none()
    }

    /// Returns the replica's leader epoch, and what it can offer in an election:
    ///
    /// - `Log`: a log with a known end.
    /// - `Unserved`: the same, but it has damage or cannot serve now. It loses a tie.
    /// - `Nothing`: certainly no usable records.
    /// - `Unknown`: its log may have records, but cannot be read now.
    async fn election_offer(&self, replica: &Replica) -> (LeaderEpoch, Holding) {
        let epoch = replica.leader_epoch();
        // An earlier leader may have told the controller which records it has committed. Other
        // records at the same offsets do not count towards this log's end.
        let inherited = replica.history().comparable_inherited();
        // Ask inside the partition's actor, so that any append of an earlier epoch is written
        // first. There is no answer if the disk is stuck or the log does not open.
        let asking = replica.with_log(move |log| reliable_end(log, epoch, inherited));
        let log_end = replica.device().unless_stuck(asking).await.ok().and_then(Result::ok);

        let status = replica.status();
        // A log counts as missing only if all disks work. Otherwise it may be on the failed one.
        let is_missing = status.lacks_log() && !has_failed_directory(&self.logs);
        // An unusable log counts as empty only if the replica is neither in sync nor an eligible
        // leader. Otherwise it may be the best log, and only an operator may give it up.
        let is_useless = status == Status::Offline(Cause::Unusable) && !replica.may_be_elected();
        let holding = match log_end {
            Some(end) if !replica.is_offline() => {
                if self.serves_all(replica) {
                    Holding::Log(end)
                } else {
                    Holding::Unserved(end)
                }
            }
            _ if is_missing || is_useless || replica.history().lacks_restored_records => {
                Holding::Nothing
            }
            _ => Holding::Unknown,
        };
        (epoch, holding)
    }
}

/// The end of the records that can be trusted in an election. They end before a gap that a crash
/// has left, and before a leader epoch that never was: no checksum covers a batch's epoch, and a
/// flipped bit must not win the election.
fn reliable_end(log: &Log, leader_epoch: LeaderEpoch, inherited: Option<Inherited>) -> LogEnd {
    let epochs = log.view().epochs();
    let invented = epochs.entries().iter().find(|entry| entry.epoch > leader_epoch);
    let doubts = log.gap().into_iter().chain(invented.map(|entry| entry.start_offset));
    let offset = doubts.fold(log.log_end_offset(), i64::min);

    // Retention may have emptied the log. Its first epoch is then that of its last record.
    let emptied = epochs
        .earliest()
        .map(|entry| entry.epoch)
        .filter(|epoch| offset > 0 && *epoch <= leader_epoch);
    let epoch = epochs.epoch_for_offset(offset - 1).or(emptied).unwrap_or(NONE);
    without_overruled(&epochs, LogEnd { epoch, offset }, inherited)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::testing::{log_manager, running};
    use vltava_log::files::memory::MemoryFiles;
    use vltava_protocol::error::Error;

    /// What a replica reports that was whole at the survey before, until `harm` came.
    fn holding_after(harm: impl AsyncFnOnce(&Replica)) -> Holding {
        actix_rt::System::new().block_on(async {
            let (replica, _top) = running().await;
            replica.set_leadership(NONE, false, 1);
            let start = |log: &mut Log| log.truncate_fully_and_start_at(5, 0);
            replica.with_log(start).await.unwrap().unwrap();
            let logs = Arc::new(log_manager(MemoryFiles::new()));
            let surveyor = Surveyor { table: Arc::default(), logs };
            let replicas = std::slice::from_ref(&replica);
            let before = surveyor.survey(replicas, &Report::new()).await.0;
            assert!(matches!(before[&replica.id].1, Holding::Log(_)), "{before:?}");
            harm(&replica).await;
            surveyor.survey(replicas, &before).await.0[&replica.id].1
        })
    }

    #[test]
    fn a_copy_without_its_oldest_records_yields_to_an_equal_one() {
        let holding = holding_after(async |replica| {
            replica.with_log(|log| log.explain_start(0)).await.unwrap().unwrap();
        });
        assert_eq!(holding, Holding::Unserved(LogEnd { epoch: NONE, offset: 5 }));
    }

    #[test]
    fn a_damaged_copy_yields_to_an_equal_one() {
        let holding = holding_after(async |replica| {
            replica.report_damage(5, &Error::Corrupt("a bit has flipped".to_owned()));
        });
        assert_eq!(holding, Holding::Unserved(LogEnd { epoch: NONE, offset: 5 }));
    }
}
