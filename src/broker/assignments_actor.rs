//! Reports to the controller which log directory holds each replica (KIP-858). It collects the replicas whose directory
//! the metadata does not show yet, and sends them until the controller accepts them. It never chooses a directory.
//!
//! One request is under way at a time, so reports take effect in their order. A replica move waits for its report
//! ([`Announce`]). Other reports may come late, or be lost with this actor: `partition::reports` repeats them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use actix::fut::{ActorFutureExt, wrap_future};
use actix::{Actor, AsyncContext, Context, Handler};
use arc_swap::ArcSwap;
use tokio::sync::{oneshot, watch};

use crate::lifecycle::State;
use vltava_controller::client::ControllerClient;
use vltava_metadata::Image;
use vltava_metadata::topics::DIRECTORY_LOST;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NodeId, TopicIdPartition, Uuid};
use vltava_protocol::wire::messages::assign_replicas_to_dirs::{
    AssignReplicasToDirsRequest, AssignReplicasToDirsResponse, DirectoryData, PartitionData,
    TopicData,
};
use vltava_replicas::partition::reports::{Announce, Placed};
use vltava_runtime::supervision::DeathWatch;

/// The time to collect replicas for one request.
const GATHER: Duration = Duration::from_millis(100);
/// The backoff after a failed request.
const BACKOFF: Duration = Duration::from_secs(2);
/// The most replicas in one request, as in Kafka.
const REQUEST_MAX: usize = 2_000;

/// The actor's configuration and its links to other parts.
#[derive(Clone)]
pub struct AssignmentsSpec {
    pub node_id: NodeId,
    /// The broker's state and epoch.
    pub state_and_epoch: Arc<watch::Sender<(State, i64)>>,
    /// The current metadata.
    pub image: Arc<ArcSwap<Image>>,
    /// The active controller.
    pub controller: ControllerClient,
}

/// The replicas to report.
#[derive(Debug, Default)]
struct Pending {
    /// The lost replicas. They are reported first: each must leave the in-sync set, even if it has a directory again.
    lost: BTreeSet<TopicIdPartition>,
    /// The latest log directory to report for each replica that is not lost.
    placed: BTreeMap<TopicIdPartition, Uuid>,
    /// The moves that wait until the controller has the directory in `placed`.
    waiting: BTreeMap<TopicIdPartition, Vec<oneshot::Sender<()>>>,
}

impl Pending {
    /// Replaces the pending report of a replica. A move that waits for another directory is
    /// dropped.
    fn add(&mut self, Placed { id, directory }: Placed) {
        if self.placed.get(&id) != Some(&directory) {
            self.waiting.remove(&id);
        }
        if directory == DIRECTORY_LOST {
            self.placed.remove(&id);
            self.lost.insert(id);
        } else {
            self.placed.insert(id, directory);
        }
    }

    /// Adds the report of a move, which waits for the controller's answer.
    fn announce(&mut self, Announce { placed, stored }: Announce) {
        self.add(placed);
        let waiting = self.waiting.entry(placed.id).or_default();
        waiting.retain(|earlier| !earlier.is_closed());
        waiting.push(stored);
    }

    /// The replicas for the next request.
    fn next(&self) -> Vec<(TopicIdPartition, Uuid)> {
        let lost = self.lost.iter().map(|id| (*id, DIRECTORY_LOST));
        let placed = self.placed.iter().filter(|(id, _)| !self.lost.contains(id));
        lost.chain(placed.map(|(id, directory)| (*id, *directory))).take(REQUEST_MAX).collect()
    }

    /// Removes the replicas of a request that was answered, and confirms the moves that waited for
    /// those that the controller has not `refused`. A replica with a newer report stays.
    fn answered(
        &mut self,
        sent: &[(TopicIdPartition, Uuid)],
        refused: &BTreeSet<TopicIdPartition>,
    ) {
        for (id, directory) in sent {
            if *directory == DIRECTORY_LOST {
                self.lost.remove(id);
            } else if self.placed.get(id) == Some(directory) {
                self.placed.remove(id);
                if let Some(waiting) = self.waiting.remove(id)
                    && !refused.contains(id)
                {
                    waiting.into_iter().for_each(confirm);
                }
            }
        }
    }

    fn retain(&mut self, is_news: impl Fn(&TopicIdPartition, Uuid) -> bool) {
        self.lost.retain(|id| is_news(id, DIRECTORY_LOST));
        // Keep reports that a move waits for: the local metadata may lag behind a report that was accepted.
        self.placed
            .retain(|id, directory| self.waiting.contains_key(id) || is_news(id, *directory));
    }

    fn count(&self) -> usize {
        self.lost.len() + self.placed.len()
    }
}

fn confirm(stored: oneshot::Sender<()>) {
    // The move may have stopped waiting. Then it asks again.
    let _ = stored.send(());
}

/// The actor that reports the log directories of replicas to the controller.
pub struct Assignments {
    spec: AssignmentsSpec,
    pending: Pending,
    /// Whether a request is under way or scheduled.
    is_sending_or_scheduled: bool,
    /// Whether the last request has got no answer, which is logged once.
    is_unanswered: bool,
    watch: DeathWatch,
}

impl Assignments {
    /// An actor with nothing to report.
    pub fn new(spec: AssignmentsSpec, watch: DeathWatch) -> Self {
        Self {
            spec,
            pending: Pending::default(),
            is_sending_or_scheduled: false,
            is_unanswered: false,
            watch,
        }
    }

    fn send_later(&mut self, wait: Duration, ctx: &mut Context<Self>) {
        if !self.is_sending_or_scheduled && self.pending.count() > 0 {
            self.is_sending_or_scheduled = true;
            ctx.run_later(wait, Self::send);
        }
    }

    /// Drops the reports of replicas that have left this node, and those whose directory the
    /// metadata shows.
    fn forget_known(&mut self) {
        let image = self.spec.image.load_full();
        let node = self.spec.node_id;
        self.pending.retain(|id, directory| {
            // A partition that the metadata lacks may be about to appear.
            let Some(partition) = image.topics.partition_by_id(id.topic_id, id.partition) else {
                return true;
            };
            let ends_eligibility =
                directory == DIRECTORY_LOST && partition.is_eligible_beside_leader(node);
            let differs =
                partition.is_replica(node) && partition.directory(node) != Some(directory);
            differs || ends_eligibility
        });
    }

    /// Sends the pending reports to the controller, once the broker is running, and schedules the
    /// next request when the answer has come.
    fn send(&mut self, ctx: &mut Context<Self>) {
        // This is the scheduled call, and no request is under way yet.
        self.is_sending_or_scheduled = false;
        // Drop the reports that the metadata already shows, and those of replicas that have left.
        self.forget_known();
        self.watch.detail(format!("{} replicas to report", self.pending.count()));

        let (state, broker_epoch) = *self.spec.state_and_epoch.borrow();
        let metadata_version = self.spec.image.load().features.metadata_version();
        if !metadata_version.is_directory_assignment_supported() {
            // This metadata version stores no log directories, so nothing is reported. The replica
            // moves that wait for their report go on at once.
            let waiting = std::mem::take(&mut self.pending).waiting;
            for waiting_move in waiting.into_values().flatten() {
                confirm(waiting_move);
            }
            return;
        }
        if state != State::Running {
            return self.send_later(BACKOFF, ctx);
        }

        let reports = self.pending.next();
        if reports.is_empty() {
            return;
        }
        self.is_sending_or_scheduled = true;
        let sending =
            self.spec.controller.send(build_request(self.spec.node_id, broker_epoch, &reports));
        ctx.spawn(wrap_future::<_, Self>(sending).map(move |answer, actor, ctx| {
            actor.is_sending_or_scheduled = false;
            let was_unanswered = std::mem::replace(&mut actor.is_unanswered, answer.is_err());
            let wait = match answer {
                Ok(response) if response.error_code == 0 => {
                    actor.answered(&reports, &response);
                    // A short wait, in which further reports gather for the next request.
                    GATHER
                }
                Ok(response) => {
                    let code = ErrorCode::name_of(response.error_code);
                    tracing::warn!(
                        %code,
                        "cannot report the replicas' log directories to the controller"
                    );
                    BACKOFF
                }
                // The reports stay pending.
                Err(code) if !was_unanswered => {
                    tracing::warn!(%code, replicas = reports.len(),
                        "no controller takes the report on replicas' log directories; will retry");
                    BACKOFF
                }
                Err(_) => BACKOFF,
            };
            actor.send_later(wait, ctx);
        }));
    }

    /// Handles the controller's response. Refused replicas are dropped: the next metadata will explain why.
    fn answered(
        &mut self,
        sent: &[(TopicIdPartition, Uuid)],
        response: &AssignReplicasToDirsResponse,
    ) {
        let mut refused = BTreeSet::new();
        for topic in response.directories.iter().flat_map(|directory| &directory.topics) {
            let partitions = topic.partitions.iter().filter(|partition| partition.error_code != 0);
            refused.extend(partitions.map(|partition| TopicIdPartition {
                topic_id: topic.topic_id,
                partition: partition.partition_index,
            }));
        }
        if !refused.is_empty() {
            tracing::warn!(
                refused = refused.len(),
                "the controller refused some replicas' directories"
            );
        }
        self.pending.answered(sent, &refused);
    }
}

/// Builds the request for these replicas, grouped by directory and then by topic.
fn build_request(
    broker_id: NodeId,
    broker_epoch: i64,
    reports: &[(TopicIdPartition, Uuid)],
) -> AssignReplicasToDirsRequest {
    let mut directories: BTreeMap<Uuid, BTreeMap<Uuid, Vec<PartitionData>>> = BTreeMap::new();
    for (id, directory) in reports {
        let partition = PartitionData { partition_index: id.partition, ..Default::default() };
        let topics = directories.entry(*directory).or_default();
        topics.entry(id.topic_id).or_default().push(partition);
    }

    let directories = directories
        .into_iter()
        .map(|(id, topics)| {
            let topics = topics
                .into_iter()
                .map(|(topic_id, partitions)| TopicData {
                    topic_id,
                    partitions,
                    ..Default::default()
                })
                .collect();
            DirectoryData { id, topics, ..Default::default() }
        })
        .collect();
    AssignReplicasToDirsRequest { broker_id, broker_epoch, directories, ..Default::default() }
}

impl Actor for Assignments {
    type Context = Context<Self>;
}

impl Handler<Placed> for Assignments {
    type Result = ();

    fn handle(&mut self, placed: Placed, ctx: &mut Self::Context) {
        self.pending.add(placed);
        self.send_later(GATHER, ctx);
    }
}

impl Handler<Announce> for Assignments {
    type Result = ();

    fn handle(&mut self, announce: Announce, ctx: &mut Self::Context) {
        self.pending.announce(announce);
        self.send_later(GATHER, ctx);
    }
}

vltava_runtime::stops_at_once!(Assignments);

#[cfg(test)]
mod tests {
    use super::*;

    fn id(topic: u8, partition: i32) -> TopicIdPartition {
        TopicIdPartition { topic_id: Uuid::from_bytes([topic; 16]), partition }
    }

    #[test]
    fn a_lost_replica_leaves_the_in_sync_set_though_it_has_moved_since() {
        let id = id(1, 0);
        let directory = Uuid::from_bytes([9; 16]);
        let mut pending = Pending::default();
        pending.add(Placed { id, directory: DIRECTORY_LOST });
        pending.add(Placed { id, directory });
        for expected in [DIRECTORY_LOST, directory] {
            let sent = pending.next();
            assert_eq!(sent, [(id, expected)]);
            pending.answered(&sent, &BTreeSet::new());
        }
        assert_eq!(pending.count(), 0);
    }

    #[test]
    fn a_move_continues_only_when_its_directory_is_the_last_one_the_controller_stored() {
        let id = id(1, 0);
        let [old, new] = [8, 9].map(|byte| Uuid::from_bytes([byte; 16]));
        let announce = |pending: &mut Pending| {
            let (stored, answer) = oneshot::channel();
            pending.announce(Announce { placed: Placed { id, directory: new }, stored });
            answer
        };
        let mut pending = Pending::default();
        let none = BTreeSet::new();
        pending.add(Placed { id, directory: old });
        let under_way = pending.next();
        let mut answer = announce(&mut pending);
        // The metadata here has the new directory, from an earlier process.
        pending.retain(|_, directory| directory != new);
        pending.answered(&under_way, &none);
        assert_eq!(answer.try_recv(), Err(oneshot::error::TryRecvError::Empty));
        pending.answered(&pending.next(), &none);
        assert_eq!(answer.try_recv(), Ok(()));

        let mut refused = announce(&mut pending);
        pending.answered(&pending.next(), &BTreeSet::from([id]));
        let mut replaced = announce(&mut pending);
        let under_way = pending.next();
        pending.add(Placed { id, directory: old });
        pending.answered(&under_way, &none);
        assert!(refused.try_recv().is_err() && replaced.try_recv().is_err());
        assert_eq!(pending.next(), [(id, old)]);
    }

    #[test]
    fn one_request_holds_all_directories() {
        let one = Uuid::from_bytes([1; 16]);
        let two = Uuid::from_bytes([2; 16]);
        let sent = [(id(1, 0), one), (id(1, 1), two), (id(1, 2), one), (id(2, 0), one)];
        let build_request = build_request(7, 9, &sent);
        let shape = |data: &DirectoryData| {
            data.topics.iter().map(|topic| topic.partitions.len()).collect::<Vec<_>>()
        };
        assert_eq!((build_request.broker_id, build_request.broker_epoch), (7, 9));
        assert_eq!(
            build_request.directories.iter().map(shape).collect::<Vec<_>>(),
            [vec![2, 1], vec![1]]
        );
    }
}
