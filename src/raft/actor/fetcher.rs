//! The quorum's actor as a client of the leader: a node that does not lead fetches the log and its snapshots. Sends the
//! requests that the machine asks for, and passes the responses on to it.
//!
//! One fetch is always under way, to the leader or, while none is known, to the voters and the bootstrap servers in
//! turn: every node names the leader in its response (KIP-595). A snapshot is fetched piece by piece into a `.part`
//! file (KIP-630), and renamed when it is complete and synced; the log then restarts at its end.
//!
//! A response carries the sender's *lineage*, a summary of its log's history. If that conflicts
//! with this node's, the node has an *objection*, and does not follow. See `lineage::guard`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use actix::{ActorFutureExt, AsyncContext, Context, SpawnHandle, WrapFuture};
use bytes::Bytes;

use crate::actor::QuorumActor;
use crate::actor::messenger::leader_from_wire;
use crate::batch;
use crate::lineage::Lineage;
use crate::lineage::guard::Objection;
use crate::machine::shape::OffsetAndEpoch;
use crate::machine::step::{Event, FetchTarget, Fetched};
use crate::peers::{Address, Answer};
use crate::voters::VoterSet;
use vltava_client::ClientError;
use vltava_log::files::File;
use vltava_metadata::snapshot::SnapshotId;
use vltava_protocol::error::{Error, ErrorCode};
use vltava_protocol::types::{LeaderEpoch, METADATA_TOPIC, Millis, NodeId, Offset, Uuid};
use vltava_protocol::wire::messages::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, ReplicaState,
};
use vltava_protocol::wire::messages::fetch_snapshot::{
    FetchSnapshotRequest, FetchSnapshotResponse, PartitionSnapshot, SnapshotId as WireSnapshotId,
    TopicSnapshot,
};

/// How long a leader may wait for something new before it answers, in milliseconds.
const MAX_WAIT_MS: i32 = 500;
/// `controller.quorum.fetch.max.bytes` and `controller.quorum.fetch.snapshot.max.bytes`.
const MAX_BYTES: i32 = 1 << 20;

/// The most distinct failure reasons that are logged until a fetch succeeds.
const LOGGED_FAILURES_MAX: usize = 16;

/// The pause before each fetch of a node that refuses to follow its controllers, which may go on
/// for days. See [`Objection`].
const OBJECTING_PAUSE: Duration = Duration::from_millis(100);

/// The Raft event for an unusable fetch response.
const FETCH_FAILED: Event = Event::FetchFailed { disconnected: false };

/// The state of this node's fetches from the leader.
#[derive(Default)]
pub(crate) struct Following {
    /// The task of the only fetch request in flight.
    task: Option<SpawnHandle>,
    /// The sequence number of the request under way.
    number: u64,
    /// The round-robin index of the next node to ask for the leader.
    round: usize,
    /// The records of the last fetch.
    fetched: Bytes,
    /// The snapshot that is being fetched, kept across failures of single pieces.
    part: Option<PartialSnapshot>,
    /// The reasons why fetches have failed since the last success: each is logged once.
    logged_failures: BTreeSet<String>,
    /// The lineage of the leader that has offered a snapshot.
    offered: Lineage,
    /// Since when responses name a leader whose epoch is older than the last epoch of this log.
    pub(crate) stale_since: Option<Millis>,
    /// Since when fetches fail, without an answer of a leader in between.
    failing_since: Option<Millis>,
    /// The earliest time of the next probe, while this node is displaced.
    pub(crate) probe_at: Option<Millis>,
}

impl Following {
    /// Notes the reason of a failure. Returns `true` if the reason is new, and should be logged.
    pub(crate) fn note_failure(&mut self, why: &str) -> bool {
        self.logged_failures.len() < LOGGED_FAILURES_MAX
            && self.logged_failures.insert(why.to_owned())
    }
}

/// A snapshot that is being downloaded.
struct PartialSnapshot {
    id: SnapshotId,
    file: Arc<dyn File>,
    /// The number of bytes received so far.
    position: u64,
}

/// Reads a position from a response, where a negative number means that there is none.
fn position_from_wire(offset: Offset, epoch: LeaderEpoch) -> Option<OffsetAndEpoch> {
    (offset >= 0 && epoch >= 0).then_some(OffsetAndEpoch::new(offset, epoch))
}

/// Reads the error code of a response; `None` for success.
fn error_from_wire(code: i16) -> Option<ErrorCode> {
    match code {
        0 => None,
        code => Some(ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError)),
    }
}

/// The address of voter `id` for `listener`.
fn voter_address(voters: &VoterSet, id: NodeId, listener: &str) -> Option<Address> {
    let endpoint = voters.get(id)?.endpoint_for(listener)?;
    Some((endpoint.host.clone(), endpoint.port))
}

impl QuorumActor {
    /// Returns the address for the next request: the leader's if `target` names a leader that can
    /// be used, and otherwise that of each known controller in turn. `None` if none is known.
    pub(crate) fn address(&mut self, target: FetchTarget) -> Option<Address> {
        let voters = Arc::clone(self.core.as_ref()?.machine.voters());
        let listener = self.quorum.listener().to_owned();

        // Skip the leader's known address, and ask all controllers in turn, in two cases. A node
        // with an objection must find a leader of its own history. And if the leader has been
        // unreachable for a fetch timeout, and the voters are in the log (`kraft.version` 1), the
        // address may be outdated: `vltava storage recover` may have given the quorum other voters.
        let cutoff = self.spec.clock.monotonic() - self.spec.fetch_timeout_ms;
        let is_unreachable = self.following.failing_since.is_some_and(|since| since < cutoff);
        if let FetchTarget::Leader(id) = target
            && self.quorum.objection().is_none()
            && !(is_unreachable && self.quorum.kraft_version() > 0)
        {
            // An address that another node has reported takes precedence over the voter set's.
            let reported = self.quorum.0.addresses.lock().get(&id).cloned();
            if let Some(address) = reported.or_else(|| voter_address(&voters, id, &listener)) {
                return Some(address);
            }
            // The leader's address is unknown: fall through, because any node's response names it.
        }

        let mut candidates = self.spec.bootstrap_servers.clone();
        candidates.extend(
            voters.iter().filter_map(|voter| voter_address(&voters, voter.key.id, &listener)),
        );
        candidates.extend(self.quorum.0.addresses.lock().values().cloned());
        if self.quorum.is_displaced() {
            // This node runs on a copied volume, whose stored addresses lead to the original
            // cluster. So it uses only the controllers in its configuration.
            candidates = self.configured_controllers();
        }
        candidates.sort_unstable();
        candidates.dedup();
        let own_addresses: Vec<_> =
            self.spec.endpoints.iter().map(|endpoint| (&*endpoint.host, endpoint.port)).collect();
        candidates.retain(|(host, port)| !own_addresses.contains(&(&**host, *port)));

        // Take the candidates in turn. `checked_rem` gives `None` if there are no candidates.
        self.following.round = self.following.round.wrapping_add(1);
        let index = self.following.round.checked_rem(candidates.len())?;
        candidates.get(index).cloned()
    }

    /// Builds the request that fetches the metadata log from `position` on.
    fn fetch_request(&self, epoch: LeaderEpoch, position: OffsetAndEpoch) -> FetchRequest {
        let me = self.spec.me;
        let partition = FetchPartition {
            partition: 0,
            current_leader_epoch: epoch,
            fetch_offset: position.offset,
            last_fetched_epoch: position.epoch,
            partition_max_bytes: MAX_BYTES,
            high_watermark: self.quorum.high_watermark(),
            replica_directory_id: me.directory_id,
            ..Default::default()
        };

        FetchRequest {
            cluster_id: Some(self.spec.cluster_id.clone()),
            // Every supported controller accepts version 15 or later, where this field replaces `replica_id`.
            replica_state: ReplicaState { replica_id: me.id, ..Default::default() },
            max_wait_ms: MAX_WAIT_MS,
            min_bytes: 0,
            max_bytes: MAX_BYTES,
            topics: vec![FetchTopic {
                topic: METADATA_TOPIC.to_owned(),
                // The fixed id of the metadata topic.
                topic_id: Uuid::ONE,
                partitions: vec![partition],
                ..Default::default()
            }],
            // Vltava's own tagged fields tell the leader this log's lineage. Kafka ignores them.
            unknown_tags: self.quorum.fetch_tags(),
            ..Default::default()
        }
    }

    /// Sends a fetch of the log, and handles the response in the background.
    pub(crate) fn fetch(
        &mut self,
        from: FetchTarget,
        epoch: LeaderEpoch,
        position: OffsetAndEpoch,
        ctx: &mut Context<Self>,
    ) {
        let request = self.fetch_request(epoch, position);
        self.probe(ctx);
        let answer = match self.address(from) {
            Some(to) if self.quorum.objection().is_some() => {
                let answer = self.spec.peers.fetch(&to, request);
                Box::pin(async {
                    tokio::time::sleep(OBJECTING_PAUSE).await;
                    answer.await
                })
            }
            Some(to) => self.spec.peers.fetch(&to, request),
            None => unknown_leader_failure(),
        };
        self.await_answer(answer, ctx, |actor, response, ctx| actor.fetch_answered(response, ctx));
    }

    /// Waits for a response in the background, and passes it to `on_response`. A failed request is
    /// reported to the machine. A new request cancels the previous one, so only one is under way.
    fn await_answer<T: 'static>(
        &mut self,
        answer: Answer<T>,
        ctx: &mut Context<Self>,
        on_response: impl FnOnce(&mut Self, T, &mut Context<Self>) + 'static,
    ) {
        if let Some(task) = self.following.task.take() {
            ctx.cancel_future(task);
        }

        self.following.number += 1;
        let number = self.following.number;
        let task =
            ctx.spawn(answer.into_actor(self).map(move |answered, actor: &mut Self, ctx| {
                // Actix may still run a cancelled future whose response has come. Ignore it: two fetch loops would run
                // side by side, and one's snapshot would replace the other's records.
                if actor.following.number != number {
                    return;
                }
                actor.following.task = None;
                match answered {
                    Ok(response) => on_response(actor, response, ctx),
                    Err(error) => {
                        actor.log_fetch_failure(error.to_string());
                        actor.following.failing_since.get_or_insert(actor.spec.clock.monotonic());
                        let disconnected = matches!(error, ClientError::Disconnected(_));
                        actor.step(Event::FetchFailed { disconnected }, ctx);
                    }
                }
            }));
        self.following.task = Some(task);
    }

    fn log_fetch_failure(&mut self, why: String) {
        if self.following.note_failure(&why) {
            tracing::warn!(why, "cannot fetch metadata from the controllers");
        }
    }

    fn refuse_answer(&mut self, objection: Objection, ctx: &mut Context<Self>) {
        self.raise_objection(objection);
        self.step(FETCH_FAILED, ctx);
    }

    /// Handles the response to a fetch: checks that it belongs to this node's cluster and history,
    /// and that its batches are intact, then passes it to the machine.
    fn fetch_answered(&mut self, response: FetchResponse, ctx: &mut Context<Self>) {
        let lineage = Lineage::from_tags(&response.unknown_tags).unwrap_or_default();
        match self.check_lineage(&lineage) {
            Ok(None) => {}
            Ok(Some(objection)) => return self.refuse_answer(objection, ctx),
            Err(error) => return self.fail(&error, ctx),
        }

        for node in response.node_endpoints {
            if let Ok(port) = u16::try_from(node.port) {
                self.quorum.cache_address(node.node_id, (node.host, port));
            }
        }
        let partition = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
        let partition = match partition {
            Some(partition) if response.error_code == 0 => partition,
            _ => return self.handle_refused_fetch(response.error_code, ctx),
        };

        // The machine needs only each batch's epoch and offsets, and the control records.
        let bytes = partition.records.unwrap_or_default();
        let read =
            batch::outline(&bytes).and_then(|batches| Ok((batches, batch::control(&bytes)?)));
        let (batches, control) = match read {
            Ok(read) => read,
            Err(error) => {
                self.log_fetch_failure(format!("the leader has sent damaged batches: {error}"));
                return self.step(FETCH_FAILED, ctx);
            }
        };

        let leader = partition.current_leader;
        let diverging = partition.diverging_epoch;
        let snapshot = partition.snapshot_id;
        let fetched = Fetched {
            code: error_from_wire(partition.error_code),
            leader: leader_from_wire(leader.leader_id, leader.leader_epoch),
            high_watermark: (partition.high_watermark >= 0).then_some(partition.high_watermark),
            diverging: position_from_wire(diverging.end_offset, diverging.epoch),
            snapshot: position_from_wire(snapshot.end_offset, snapshot.epoch),
            batches,
            control,
        };

        // Epochs and offsets can reveal another history even without a lineage, which Kafka's
        // controllers do not send. A response of the current leader that passes ends an objection.
        if let Some(objection) = self.check_response(&fetched) {
            return self.refuse_answer(objection, ctx);
        }
        self.accept_answer(&fetched);
        if fetched.code.is_none() {
            self.following.failing_since = None;
        }
        // Each reason for a failure is logged only once. After a success, log them again. An answer
        // with an error is no success: without a quorum, the surviving voters send one at each try.
        if fetched.code.is_none() && self.quorum.objection().is_none() {
            self.following.logged_failures.clear();
        }

        // The leader's lineage is stored with its snapshot, once that is downloaded.
        if fetched.snapshot.is_some() {
            self.following.offered = lineage;
        }
        // The machine sees only offsets, so the bytes are put aside for the duration of this step.
        // If the machine accepts the batches, `append_fetched` takes the bytes from there.
        self.following.fetched = bytes;
        self.step(Event::Fetched(fetched), ctx);
        self.following.fetched = Bytes::new();
    }

    /// Handles a fetch response that has a top-level error, or no partition.
    fn handle_refused_fetch(&mut self, error_code: i16, ctx: &mut Context<Self>) {
        match error_from_wire(error_code) {
            Some(ErrorCode::InconsistentClusterId) => {
                self.raise_objection(Objection::Differs(format!(
                    "the controllers do not belong to this node's cluster, {}",
                    self.spec.cluster_id
                )))
            }
            code => {
                let why = code.map_or("the response is empty", ErrorCode::message);
                self.log_fetch_failure(why.to_owned());
            }
        }
        self.step(FETCH_FAILED, ctx);
    }

    /// Appends the batches of the current fetch response to the log, and starts their sync.
    pub(crate) fn append_fetched(
        &mut self,
        now: Millis,
        ctx: &mut Context<Self>,
    ) -> Result<(), Error> {
        let bytes = std::mem::take(&mut self.following.fetched);
        let Some(core) = self.core.as_mut() else { return Ok(()) };
        match core.append_whole(&bytes, now).1 {
            Ok(()) => self.write_and_sync(ctx),
            Err(error) => self.handle_write_error(error, ctx),
        }
    }

    /// Handles a failed append. Batches that hit a full disk are fetched again; any other error is fatal.
    fn handle_write_error(&mut self, error: Error, ctx: &mut Context<Self>) -> Result<(), Error> {
        let Some(core) = &self.core else { return Err(error) };
        if !error.is_shortage() {
            return Err(error);
        }

        tracing::warn!(%error, "cannot append the fetched metadata: out of disk space, file descriptors or memory; retrying");
        let end = core.store.log().log_end_offset();
        self.step(Event::Unwritten { end }, ctx);
        // Earlier batches of this fetch may have been written. The next fetch waits for their sync.
        self.write_and_sync(ctx)
    }

    /// Requests the next part of the snapshot `id` from the leader `from`. Starts a new file unless
    /// this snapshot is already being downloaded.
    pub(crate) fn fetch_snapshot(
        &mut self,
        from: NodeId,
        epoch: LeaderEpoch,
        id: SnapshotId,
        ctx: &mut Context<Self>,
    ) -> Result<(), Error> {
        if self.following.part.as_ref().is_none_or(|part| part.id != id) {
            let Some(core) = &self.core else { return Ok(()) };
            match core.store.begin_snapshot(id) {
                Ok(file) => self.following.part = Some(PartialSnapshot { id, file, position: 0 }),
                Err(error) => return self.handle_write_error(error, ctx),
            }
        }

        let position = self.following.part.as_ref().map_or(0, |part| part.position);
        let request = self.snapshot_request(epoch, id, position);
        let answer = match self.address(FetchTarget::Leader(from)) {
            Some(to) => self.spec.peers.fetch_snapshot(&to, request),
            None => unknown_leader_failure(),
        };
        self.await_answer(answer, ctx, move |actor, response, ctx| {
            if let Err(error) = actor.snapshot_answered(from, epoch, response, ctx) {
                actor.fail(&error, ctx);
            }
        });
        Ok(())
    }

    /// Builds the request for the part of the snapshot `id` that starts at byte `position`.
    fn snapshot_request(
        &self,
        epoch: LeaderEpoch,
        id: SnapshotId,
        position: u64,
    ) -> FetchSnapshotRequest {
        let me = self.spec.me;
        let partition = PartitionSnapshot {
            partition: 0,
            current_leader_epoch: epoch,
            snapshot_id: WireSnapshotId {
                end_offset: id.offset,
                epoch: id.epoch,
                ..Default::default()
            },
            position: i64::try_from(position).unwrap_or(i64::MAX),
            replica_directory_id: me.directory_id,
            ..Default::default()
        };

        FetchSnapshotRequest {
            cluster_id: Some(self.spec.cluster_id.clone()),
            replica_id: me.id,
            max_bytes: MAX_BYTES,
            topics: vec![TopicSnapshot {
                name: METADATA_TOPIC.to_owned(),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    /// Writes a received part of the snapshot to its file. Then asks for the next part, or installs
    /// the snapshot if it is complete.
    fn snapshot_answered(
        &mut self,
        from: NodeId,
        epoch: LeaderEpoch,
        response: FetchSnapshotResponse,
        ctx: &mut Context<Self>,
    ) -> Result<(), Error> {
        // The snapshot that the machine waits for must be the one whose file is being written.
        let awaited =
            self.core.as_ref().and_then(|core| core.machine.role().known_leader()?.snapshot);
        let downloading = self
            .following
            .part
            .as_ref()
            .map(|part| OffsetAndEpoch::new(part.id.offset, part.id.epoch));
        if awaited != downloading {
            // The leader has changed during the snapshot fetch. A late response must not replace the log.
            self.following.part = None;
            return Ok(());
        }

        let partition = response.topics.into_iter().flat_map(|topic| topic.partitions).next();
        let (Some(partition), Some(part)) = (partition, &mut self.following.part) else {
            self.step(FETCH_FAILED, ctx);
            return Ok(());
        };

        if let Some(code) =
            error_from_wire(response.error_code).or(error_from_wire(partition.error_code))
        {
            // Pass the error on like that of a fetch: the machine then gives the snapshot up, and
            // may learn of a new leader.
            self.following.part = None;
            let leader = leader_from_wire(
                partition.current_leader.leader_id,
                partition.current_leader.leader_epoch,
            );
            self.step(
                Event::Fetched(Fetched { code: Some(code), leader, ..Default::default() }),
                ctx,
            );
            return Ok(());
        }

        let id = part.id;
        if let Err(error) = part.file.write_at(&partition.unaligned_records, part.position) {
            return self.handle_write_error(error.into(), ctx);
        }
        part.position += partition.unaligned_records.len() as u64;

        let is_complete = u64::try_from(partition.size).is_ok_and(|size| part.position >= size);
        // An empty part makes no progress. Asking again at once could loop for ever.
        if !is_complete && partition.unaligned_records.is_empty() {
            self.step(FETCH_FAILED, ctx);
            return Ok(());
        }

        // Each part shows that the leader is alive, and so restarts the fetch timeout.
        self.step(Event::SnapshotProgress, ctx);
        if !is_complete {
            return self.fetch_snapshot(from, epoch, id, ctx);
        }
        self.following.part = None;
        self.install_snapshot(id, ctx)
    }

    /// Replaces the log with the completely downloaded snapshot `id`.
    fn install_snapshot(&mut self, id: SnapshotId, ctx: &mut Context<Self>) -> Result<(), Error> {
        let now = self.now();
        let Some(core) = self.core.as_mut() else { return Ok(()) };
        let control = match core.store.finish_snapshot(id, self.following.offered.clone(), now) {
            // A corrupt snapshot is fetched again. The leader may have a newer one by then.
            Err(Error::Corrupt(why)) => {
                let end = core.store.log().log_end_offset();
                self.log_fetch_failure(format!("the leader has sent a damaged snapshot: {why}"));
                self.step(Event::Unwritten { end }, ctx);
                return Ok(());
            }
            finished => finished?,
        };

        core.forget_log();
        self.restart_subscribers();
        let id = OffsetAndEpoch::new(id.offset, id.epoch);
        self.step(Event::SnapshotFetched(id, control), ctx);
        Ok(())
    }
}

fn unknown_leader_failure<T>() -> Answer<T> {
    Box::pin(async {
        Err(ClientError::Protocol("the address of the metadata quorum's leader is unknown".into()))
    })
}

#[cfg(test)]
mod tests {
    use actix::{Actor, Handler, Message};
    use tokio::sync::{mpsc, oneshot};

    use super::*;
    use crate::Quorum;
    use crate::actor_tests::spec;
    use vltava_log::files::memory::MemoryFiles;
    use vltava_runtime::supervision::DeathWatch;

    /// A test message: answers the first request, and sends a second one in the same step.
    struct Replace(oneshot::Sender<()>, mpsc::Sender<u8>);

    impl Message for Replace {
        type Result = ();
    }

    impl Handler<Replace> for QuorumActor {
        type Result = ();

        fn handle(&mut self, Replace(first, taken): Replace, ctx: &mut Context<Self>) {
            first.send(()).unwrap();
            let second: Answer<u8> = Box::pin(async { Ok(2) });
            self.await_answer(second, ctx, move |_, number, _| taken.try_send(number).unwrap());
        }
    }

    #[test]
    fn the_response_to_a_replaced_request_is_ignored() {
        actix_rt::System::new().block_on(async {
            let (answer, answered) = oneshot::channel();
            let (taken, mut all) = mpsc::channel(2);
            let replace = Replace(answer, taken.clone());
            let address = QuorumActor::create(move |ctx| {
                let spec = spec(&MemoryFiles::new());
                let mut actor = QuorumActor::new(spec, Quorum::default(), DeathWatch::nobody());
                let first: Answer<u8> = Box::pin(async move {
                    answered.await.unwrap();
                    Ok(1)
                });
                actor.await_answer(first, ctx, move |_, number, _| taken.try_send(number).unwrap());
                actor
            });
            address.send(replace).await.unwrap();
            assert_eq!(all.recv().await, Some(2));
        });
    }
}
