//! Keeps the messages of another history from the Raft state machine: no epoch, leader, vote or record is taken from a
//! node whose lineage conflicts with this one's. So neither side can harm the other, and a node follows again as soon
//! as a leader of its own history answers. Until then it has an *objection*, which it stores and reports.
//!
//! A copy of a volume has the right history, and the addresses of its original's voters. A node whose settings lead to
//! none of those is *displaced*: it talks only to its configured controllers, until one that is not displaced answers,
//! or its own stored address turns out to lead to itself.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use actix::{AsyncContext, Context, Handler, WrapFuture};
use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::Lineage;
use crate::Quorum;
use crate::actor::QuorumActor;
use crate::machine::step::Fetched;
use crate::peers::Address;
use crate::store::Store;
use vltava_protocol::error::{Error, ErrorCode};
use vltava_protocol::extensions::tag;
use vltava_protocol::types::{LeaderEpoch, Millis, NodeId, Offset, host_port};
use vltava_protocol::wire::codec::UnknownTags;
use vltava_protocol::wire::messages::fetch::FetchRequest;
use vltava_protocol::wire::stored::metadata::MetadataRecord;

const REMEDY: &str = "`vltava storage recover` (docs/recovery.md)";
/// How long a refused node is reported after its last fetch.
const STRANGER_MEMORY: Duration = Duration::from_secs(10);
/// After how many fetch timeouts a leader of an earlier epoch would have resigned, were it only cut off.
const STALE_TIMEOUTS: Millis = 3;

/// The state that handlers of requests share with the actor.
#[derive(Default)]
pub(crate) struct Guard {
    /// None until the log is open.
    lineage: ArcSwapOption<Lineage>,
    objection: Mutex<Option<Objection>>,
    displaced: Mutex<Option<Displaced>>,
    /// The last node of another history that has fetched here, and when.
    stranger: Mutex<Option<(NodeId, Instant)>>,
    /// The problem of a leader that has found another quorum of its cluster.
    rivals: Mutex<Option<String>>,
}

#[derive(Clone)]
struct Displaced {
    /// The stored addresses of the voters.
    voters: String,
    /// This node's own stored address, and the bytes by which it knows its probe.
    probe: Option<(Address, [u8; 8])>,
}

/// A candidate or a leader of another history has sent a request. The histories differ at this offset.
struct Met(Offset);

vltava_runtime::without_reply!(Met);

/// The reason why a node does not follow its controllers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Objection {
    /// The node has more than the copy of a recovery, which ends at this offset.
    Recovered(Offset),
    /// The node is a controller after `--rejoin`.
    Rejoining,
    /// The controllers have another history, as the text explains.
    #[serde(untagged)]
    Differs(String),
}

impl fmt::Display for Objection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Recovered(end) => write!(f, "the controllers were recovered from a copy of the metadata that ends at offset {end}, and lack later changes"),
            Self::Rejoining => f.write_str("this node has given up its metadata, and votes only after an active controller has answered"),
            Self::Differs(how) => f.write_str(how),
        }
    }
}

fn differs_at(offset: Offset) -> Objection {
    Objection::Differs(format!(
        "the controllers have another history of the metadata, which differs at offset {offset}"
    ))
}

impl Quorum {
    /// The reason why this node does not follow its controllers, with the remedy.
    pub fn objection(&self) -> Option<String> {
        let guard = &self.0.guard;
        if let Some(why) = &*guard.objection.lock() {
            if *why == Objection::Rejoining {
                return Some(why.to_string());
            }
            return Some(format!(
                "{why}. This node keeps its copy, and does not follow them. Bring their right disks back, or use {REMEDY}"
            ));
        }
        let voters = guard.displaced.lock().as_ref()?.voters.clone();
        Some(format!(
            "the metadata on this disk has its voters at {voters}, and the settings name none of these addresses. If the \
             volumes were moved or copied, use {REMEDY}"
        ))
    }

    /// The problem of a controller at which a node of another history fetches.
    pub fn stranger(&self) -> Option<String> {
        let (id, at) = (*self.0.guard.stranger.lock())?;
        (at.elapsed() < STRANGER_MEMORY).then(|| {
            format!("node {id} has another history of the metadata, and does not follow this controller: see {REMEDY}")
        })
    }

    /// The problem of a leader that has found another quorum of its cluster.
    pub fn rivals(&self) -> Option<String> {
        self.0.guard.rivals.lock().clone()
    }

    /// Sets [`Quorum::rivals`].
    pub fn set_rivals(&self, problem: Option<String>) {
        *self.0.guard.rivals.lock() = problem;
    }

    /// Notes a fetch by a node of another cluster, if it has metadata, and no leader of its own.
    pub fn note_other_cluster(&self, tags: &UnknownTags, id: NodeId) {
        let has_metadata = Lineage::of_tags(tags).is_some_and(|its| its.committed > 0);
        if has_metadata && tags.get(tag::OBJECTION).is_some() {
            self.note_stranger(id);
        }
    }

    fn note_stranger(&self, id: NodeId) {
        *self.0.guard.stranger.lock() = Some((id, Instant::now()));
    }

    pub(crate) fn is_displaced(&self) -> bool {
        self.0.guard.displaced.lock().is_some()
    }

    /// Whether this node keeps out of elections. Voters that a recovery has left behind could form a second quorum.
    /// One that has given up its log would vote for any candidate.
    pub(crate) fn abstains(&self) -> bool {
        let is_left_behind = |why: &Objection| !matches!(why, Objection::Differs(_));
        self.is_displaced() || self.0.guard.objection.lock().as_ref().is_some_and(is_left_behind)
    }

    /// Checks the tagged fields of a fetch by `fetcher`, or else of an election's request.
    ///
    /// Errors: `INCONSISTENT_CLUSTER_ID` for another history; `BROKER_NOT_AVAILABLE` if this node cannot take part.
    pub fn admit(&self, tags: &UnknownTags, fetcher: Option<NodeId>) -> Result<(), ErrorCode> {
        let guard = &self.0.guard;
        let is_own = |(_, bytes): &(Address, [u8; 8])| tags.get(tag::PROBE) == Some(bytes);
        guard.displaced.lock().take_if(|displaced| displaced.probe.as_ref().is_some_and(is_own));
        let (own, its) = (guard.lineage.load(), Lineage::of_tags(tags));
        if self.abstains() || (own.is_none() && its.is_some()) {
            return Err(ErrorCode::BrokerNotAvailable);
        }
        if let Some(id) = fetcher
            && tags.get(tag::OBJECTION).is_some()
        {
            self.note_stranger(id);
        } else {
            guard.stranger.lock().take_if(|(id, _)| Some(*id) == fetcher);
        }
        let Some(offset) = own.as_ref().zip(its).and_then(|(own, its)| own.conflict(&its)) else {
            return Ok(());
        };
        match fetcher {
            Some(id) => self.note_stranger(id),
            // If the message is lost, the next request causes another.
            None => drop(self.0.actor.try_send(Met(offset))),
        }
        Err(ErrorCode::InconsistentClusterId)
    }

    /// The tagged fields of the response to a fetch with the fields `asked`. A refusal and a snapshot need the whole
    /// lineage.
    pub fn lineage_for(&self, asked: &UnknownTags, is_whole: bool) -> UnknownTags {
        asked.get(tag::LINEAGE).map(|_| self.lineage_tags(is_whole)).unwrap_or_default()
    }

    pub(crate) fn lineage_tags(&self, is_whole: bool) -> UnknownTags {
        let tags = |own: &Lineage| if is_whole { own.to_tags() } else { own.brief().to_tags() };
        self.0.guard.lineage.load().as_deref().map(tags).unwrap_or_default()
    }

    /// The tagged fields of this node's fetches.
    pub(crate) fn fetch_tags(&self) -> UnknownTags {
        let mut tags = self.lineage_tags(false);
        if self.0.guard.objection.lock().as_ref().is_some_and(|why| *why != Objection::Rejoining) {
            tags.push(tag::OBJECTION, &[]);
        }
        tags
    }

    pub(crate) fn publish_lineage(&self, lineage: &Lineage) {
        let shared = &self.0.guard.lineage;
        if shared.load().as_deref() != Some(lineage) {
            shared.store(Some(Arc::new(lineage.clone())));
        }
    }
}

impl Handler<Met> for QuorumActor {
    type Result = ();

    fn handle(&mut self, Met(offset): Met, _: &mut Context<Self>) {
        if !self.quorum.hears_leader() {
            self.object(differs_at(offset));
        }
    }
}

impl QuorumActor {
    /// The addresses of controllers in this node's settings.
    pub(crate) fn configured(&self) -> Vec<Address> {
        let fixed = self
            .spec
            .fixed_voters
            .iter()
            .flat_map(|voters| voters.iter())
            .flat_map(|voter| &voter.endpoints)
            .map(|at| (at.host.clone(), at.port));
        fixed.chain(self.spec.bootstrap_servers.iter().cloned()).collect()
    }

    /// Takes up the stored objection, and finds out whether this node is displaced. Called when the log is opened.
    pub(crate) fn begin_guarding(&self, ctx: &mut Context<Self>) {
        let (Some(core), guard) = (&self.core, &self.quorum.0.guard) else { return };
        let ledger = core.store.ledger();
        guard.objection.lock().clone_from(&ledger.stored.objection);
        *guard.displaced.lock() = self.displacement();
        self.quorum.publish_lineage(&ledger.lineage);
        if self.quorum.objection().is_some() {
            // The first answer of a controller may settle it.
            let wait = Duration::from_millis(self.spec.fetch_timeout_ms.unsigned_abs());
            ctx.run_later(wait, |actor, _| actor.log_objection());
        }
    }

    fn displacement(&self) -> Option<Displaced> {
        let core = self.core.as_ref()?;
        let configured = self.configured();
        let voters = core.machine.voters();
        let me = self.spec.me;
        let mut stored = voters.iter().flat_map(|voter| &voter.endpoints);
        let is_named = stored.any(|at| configured.contains(&(at.host.clone(), at.port)));
        if is_named || configured.is_empty() || voters.is_empty() || voters.is_only(me) {
            return None;
        }
        let listener = self.quorum.listener();
        let own =
            voters.get(me.id).filter(|_| voters.contains(me)).and_then(|own| own.at(listener));
        let earlier = &core.store.ledger().stored.servers;
        let has_moved = match own {
            Some(own) => {
                let now = core.machine.settings.voter();
                !now.endpoints.contains(own)
                    && voters.is_outdated_by(&now, self.spec.is_host_guessed)
            }
            // Unchanged settings may name an alias, or controllers that have all been replaced since.
            None => !earlier.is_empty() && !earlier.iter().any(|one| configured.contains(one)),
        };
        let all: Vec<_> = voters
            .iter()
            .filter_map(|voter| voter.at(listener))
            .map(|at| host_port(&at.host, at.port))
            .collect();
        let probe = own.map(|at| ((at.host.clone(), at.port), self.spec.seed.to_be_bytes()));
        has_moved.then(|| Displaced { voters: all.join(", "), probe })
    }

    /// Sends a displaced voter's probe to its stored address, one at a time. It asks for nothing, so another node only
    /// refuses it.
    pub(crate) fn probe(&mut self, ctx: &mut Context<Self>) {
        let displaced = self.quorum.0.guard.displaced.lock().clone();
        let Some((to, bytes)) = displaced.and_then(|displaced| displaced.probe) else { return };
        let now = self.spec.clock.monotonic();
        if self.following.probe_at.is_some_and(|at| now < at) {
            return;
        }
        self.following.probe_at = Some(now + self.spec.request_timeout_ms);
        let mut request = FetchRequest::default();
        request.unknown_tags.push(tag::PROBE, &bytes);
        let answer = self.spec.peers.fetch(&to, request);
        ctx.spawn(async move { drop(answer.await) }.into_actor(self));
    }

    /// The objection to a node with the lineage `its`, if there is one.
    pub(crate) fn judge_lineage(&self, its: &Lineage) -> Result<Option<Objection>, Error> {
        let Some(core) = &self.core else { return Ok(None) };
        let own = &core.store.ledger().lineage;
        if let Some(offset) = own.conflict(its) {
            return Ok(Some(differs_at(offset)));
        }
        let Some((end, epoch)) = its.recovery_after(own) else { return Ok(None) };
        Ok(has_changes(&core.store, end, epoch)?.then_some(Objection::Recovered(end)))
    }

    /// The objection to a response by its numbers alone, which Kafka's controllers send too.
    pub(crate) fn judge_answer(&mut self, fetched: &Fetched) -> Option<Objection> {
        if vltava_runtime::faults::is_planted("disaster-any-history-followed") {
            return None;
        }
        let core = self.core.as_ref()?;
        let epoch = fetched.leader.epoch;
        let own = core.machine.shape().last_epoch();
        if fetched.leader.leader_id.is_some() && epoch < own {
            let now = self.spec.clock.monotonic();
            let since = *self.following.stale_since.get_or_insert(now);
            return (now - since > STALE_TIMEOUTS * self.spec.fetch_timeout_ms).then(|| {
                Objection::Differs(format!("the controllers have older metadata: their epoch is {epoch}, and this node's is {own}"))
            });
        }
        let kept = core.machine.kept_by(fetched)?;
        let committed = core.machine.high_watermark().unwrap_or(0);
        (kept < committed.max(core.store.ledger().lineage.committed)).then(|| differs_at(kept))
    }

    /// Notes a response without an objection. A controller that has never known a leader vouches for nothing.
    pub(crate) fn accept_answer(&mut self, fetched: &Fetched) {
        if fetched.leader.epoch > 0 {
            self.quorum.0.guard.displaced.lock().take();
        }
        if fetched.code.is_none() && fetched.leader == self.quorum.leader_and_epoch() {
            self.withdraw_objection();
        }
    }

    /// Stores and reports an objection, unless it is known.
    pub(crate) fn object(&mut self, why: Objection) {
        // No other objection may let a voter that was left behind stand again.
        let is_final = self.quorum.abstains() && !self.quorum.is_displaced();
        let Some(core) = self.core.as_mut().filter(|_| !is_final) else { return };
        if self.following.is_new_complaint(&why.to_string())
            || core.store.ledger().stored.objection.is_none()
        {
            core.store.change_history(|stored| stored.objection = Some(why.clone()));
            *self.quorum.0.guard.objection.lock() = Some(why);
            self.log_objection();
        }
    }

    fn log_objection(&self) {
        if let Some(objection) = self.quorum.objection() {
            tracing::error!("{objection}");
        }
    }

    /// This node leads, or a leader of its own history has answered.
    pub(crate) fn withdraw_objection(&mut self) {
        let servers = self.configured();
        let Some(core) = self.core.as_mut() else { return };
        self.following.stale_since = None;
        let had_objection = self.quorum.0.guard.objection.lock().take().is_some();
        if had_objection {
            tracing::info!("the active controller has this node's history of the metadata");
        }
        let can_be_displaced = core.machine.history().kraft_version() > 0
            && !core.machine.voters().is_only(self.spec.me);
        if had_objection || (can_be_displaced && core.store.ledger().stored.servers != servers) {
            core.store
                .change_history(|stored| (stored.objection, stored.servers) = (None, servers));
        }
    }
}

/// Whether the log has changes that a recovery lacks, whose copy ended at `from` in `epoch`. Records of earlier epochs
/// after that were never committed.
fn has_changes(store: &Store, mut from: Offset, epoch: LeaderEpoch) -> Result<bool, Error> {
    if from < store.log().log_start_offset() {
        return Ok(true);
    }
    let end = store.log().log_end_offset();
    while from < end {
        let batches = store.read(from, end)?;
        let later = batches.iter().filter(|one| one.batch.epoch >= epoch);
        if !later.flat_map(|one| &one.batch.records).all(is_superseded) {
            return Ok(true);
        }
        from = batches.last().map_or(end, |one| one.batch.last + 1);
    }
    Ok(false)
}

/// Whether a recovery loses nothing with this record: it skips the numbers, fences all brokers, and elects anew.
fn is_superseded(record: &MetadataRecord) -> bool {
    match record {
        MetadataRecord::PartitionChange(change) => change.replicas.is_none(),
        MetadataRecord::NoOp(_)
        | MetadataRecord::ProducerIds(_)
        | MetadataRecord::RegisterBroker(_)
        | MetadataRecord::RegisterController(_)
        | MetadataRecord::BrokerRegistrationChange(_)
        | MetadataRecord::FenceBroker(_)
        | MetadataRecord::UnfenceBroker(_) => true,
        _ => false,
    }
}
