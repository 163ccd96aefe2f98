//! Keeps the messages of another history from the Raft state machine: no epoch, leader, vote or record is taken from a
//! node whose lineage conflicts with this one's. So neither side can harm the other, and a node follows again as soon
//! as a leader of its own history answers. Until then it has an *objection*, which it stores and reports.
//!
//! Controllers that were formatted again, or restored from a copy, have *another history*: the same
//! offsets and epochs with other records. A *lineage* summarizes a log's history, so that two nodes
//! can notice that. A node of another history is called a *stranger*.
//!
//! A copied volume has the right history, but stores the addresses of the original cluster's
//! voters. A node whose settings name none of these addresses is *displaced*. It talks only to its
//! configured controllers, until a controller that is not displaced answers, or a probe shows that
//! its own stored address still leads to itself.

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
/// How long a node of another history is reported as a problem after its last fetch.
const STRANGER_MEMORY: Duration = Duration::from_secs(10);
/// How many fetch timeouts a leader of an older epoch is tolerated. By then a leader that was
/// merely cut off from its quorum would have resigned.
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

/// What is known about a node that seems to run on a moved or copied volume.
#[derive(Clone)]
struct Displaced {
    /// The stored addresses of the voters, joined for the operator's message.
    voters: String,
    /// This node's own stored address, and the bytes by which it knows its probe.
    probe: Option<(Address, [u8; 8])>,
}

/// A candidate or a leader of another history has sent a request. The histories differ at this offset.
struct ConflictSeen(Offset);

vltava_runtime::without_reply!(ConflictSeen);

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

    /// The message for the operator, if a node of another history has lately fetched from this
    /// controller.
    pub fn foreign_node_problem(&self) -> Option<String> {
        let (id, fetched_at) = (*self.0.guard.stranger.lock())?;
        if fetched_at.elapsed() >= STRANGER_MEMORY {
            return None;
        }
        Some(format!(
            "node {id} has another history of the metadata, and does not follow this controller: see {REMEDY}"
        ))
    }

    /// The message for the operator, if this leader has found a second quorum of its cluster.
    pub fn rival_quorum_problem(&self) -> Option<String> {
        self.0.guard.rivals.lock().clone()
    }

    /// Sets [`Quorum::rival_quorum_problem`].
    pub fn set_rival_quorum_problem(&self, problem: Option<String>) {
        *self.0.guard.rivals.lock() = problem;
    }

    /// Notes a fetch by node `id`, which has another cluster id. It is reported as a problem only
    /// if it has committed metadata, and says that it finds no leader to follow.
    pub fn note_other_cluster(&self, tags: &UnknownTags, id: NodeId) {
        let has_metadata = Lineage::from_tags(tags).is_some_and(|lineage| lineage.committed > 0);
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

    /// Whether this node keeps out of elections. Voters that a recovery has left behind could form
    /// a second quorum, and a voter that has given up its log would vote for any candidate.
    pub(crate) fn abstains(&self) -> bool {
        let is_left_behind = |why: &Objection| !matches!(why, Objection::Differs(_));
        self.is_displaced() || self.0.guard.objection.lock().as_ref().is_some_and(is_left_behind)
    }

    /// Decides whether a request of another node may reach the Raft state machine, by comparing the
    /// lineage in its tagged fields with this node's. `fetcher` is the sender of a fetch, and
    /// `None` for a request of the election protocol.
    ///
    /// Errors: `INCONSISTENT_CLUSTER_ID` for another history; `BROKER_NOT_AVAILABLE` if this node cannot take part.
    pub fn admit(&self, tags: &UnknownTags, fetcher: Option<NodeId>) -> Result<(), ErrorCode> {
        let guard = &self.0.guard;

        // If this node's own probe arrives, its stored address leads here: it is not displaced.
        guard.displaced.lock().take_if(|displaced| {
            displaced.probe.as_ref().is_some_and(|(_, bytes)| tags.get(tag::PROBE) == Some(bytes))
        });

        let ours = guard.lineage.load();
        let theirs = Lineage::from_tags(tags);
        // This node cannot take part if it keeps out of elections, as a displaced node does, or one
        // that a recovery has left behind. Nor can it compare lineages before it has read its own.
        let cannot_compare = ours.is_none() && theirs.is_some();
        if self.abstains() || cannot_compare {
            return Err(ErrorCode::BrokerNotAvailable);
        }

        // This node reports a fetcher as a stranger for as long as that fetcher says that it has an
        // objection.
        if let Some(id) = fetcher
            && tags.get(tag::OBJECTION).is_some()
        {
            self.note_stranger(id);
        } else {
            guard.stranger.lock().take_if(|(id, _)| Some(*id) == fetcher);
        }

        let conflict = ours.as_ref().zip(theirs).and_then(|(ours, theirs)| ours.conflict(&theirs));
        let Some(offset) = conflict else { return Ok(()) };
        match fetcher {
            Some(id) => self.note_stranger(id),
            // A candidate or leader of another history makes this node raise an objection. If the
            // message to the actor is lost, the next request causes another.
            None => drop(self.0.actor.try_send(ConflictSeen(offset))),
        }
        Err(ErrorCode::InconsistentClusterId)
    }

    /// The tagged fields for the response to a fetch, whose own tagged fields are `request_tags`.
    /// Only a fetcher that has sent a lineage gets one. A refusal and a snapshot need the whole
    /// lineage; for other responses the brief form is enough.
    pub fn lineage_for(&self, request_tags: &UnknownTags, is_whole: bool) -> UnknownTags {
        if request_tags.get(tag::LINEAGE).is_none() {
            return UnknownTags::default();
        }
        self.lineage_tags(is_whole)
    }

    /// This node's whole lineage as tagged fields, as requests of the election protocol carry it.
    pub(crate) fn whole_lineage_tags(&self) -> UnknownTags {
        let is_whole = true;
        self.lineage_tags(is_whole)
    }

    /// This node's lineage as tagged fields, whole or brief. Empty until the log is open.
    pub(crate) fn lineage_tags(&self, is_whole: bool) -> UnknownTags {
        match self.0.guard.lineage.load().as_deref() {
            Some(lineage) if is_whole => lineage.to_tags(),
            Some(lineage) => lineage.brief().to_tags(),
            None => UnknownTags::default(),
        }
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

impl Handler<ConflictSeen> for QuorumActor {
    type Result = ();

    fn handle(&mut self, ConflictSeen(offset): ConflictSeen, _: &mut Context<Self>) {
        if !self.quorum.hears_leader() {
            self.raise_objection(differs_at(offset));
        }
    }
}

impl QuorumActor {
    /// The addresses of controllers in this node's settings.
    pub(crate) fn configured_controllers(&self) -> Vec<Address> {
        let fixed = self
            .spec
            .fixed_voters
            .iter()
            .flat_map(|voters| voters.iter())
            .flat_map(|voter| &voter.endpoints)
            .map(|endpoint| (endpoint.host.clone(), endpoint.port));
        fixed.chain(self.spec.bootstrap_servers.iter().cloned()).collect()
    }

    /// Loads the stored objection, and finds out whether this node is displaced. Called when the
    /// log is opened.
    pub(crate) fn begin_guarding(&self, ctx: &mut Context<Self>) {
        let Some(core) = &self.core else { return };
        let guard = &self.quorum.0.guard;
        let ledger = core.store.ledger();
        guard.objection.lock().clone_from(&ledger.stored.objection);
        *guard.displaced.lock() = self.displacement();
        self.quorum.publish_lineage(&ledger.lineage);
        if self.quorum.objection().is_some() {
            // Log it only after a while: the first answer of a controller may remove the objection.
            let wait = Duration::from_millis(self.spec.fetch_timeout_ms.unsigned_abs());
            ctx.run_later(wait, |actor, _| actor.log_objection());
        }
    }

    /// Returns `Some` if this node seems to run on a moved or copied volume: its settings name none
    /// of the stored voters' addresses, and have changed since the volume was last used.
    fn displacement(&self) -> Option<Displaced> {
        let core = self.core.as_ref()?;
        let configured = self.configured_controllers();
        let voters = core.machine.voters();
        let me = self.spec.me;
        let names_stored_voter = voters
            .iter()
            .flat_map(|voter| &voter.endpoints)
            .any(|endpoint| configured.contains(&(endpoint.host.clone(), endpoint.port)));
        let has_other_voters = !voters.is_empty() && !voters.is_only(me);
        if names_stored_voter || configured.is_empty() || !has_other_voters {
            return None;
        }

        let listener = self.quorum.listener();
        let stored_endpoint = match voters.get(me.id) {
            Some(voter) if voters.contains(me) => voter.endpoint_for(listener),
            _ => None,
        };
        // Compare the present settings with the stored state, to see whether the volume has moved.
        let has_moved = match stored_endpoint {
            // A voter has moved if its own address has changed. A host name that is only guessed
            // does not count against one that an operator has configured.
            Some(stored_endpoint) => {
                let current = core.machine.settings.voter();
                !current.endpoints.contains(stored_endpoint)
                    && voters.is_outdated_by(&current, self.spec.is_host_guessed)
            }
            // Any other node has moved only if all its configured controllers differ from those
            // with which it last followed a leader. Unchanged settings prove nothing: they may name
            // the voters by an alias, or name controllers that have all been replaced since.
            None => {
                let earlier = &core.store.ledger().stored.servers;
                !earlier.is_empty() && !earlier.iter().any(|server| configured.contains(server))
            }
        };
        if !has_moved {
            return None;
        }

        let addresses: Vec<_> = voters
            .iter()
            .filter_map(|voter| voter.endpoint_for(listener))
            .map(|endpoint| host_port(&endpoint.host, endpoint.port))
            .collect();
        // A voter will send a probe to its own stored address. The probe carries this node's random
        // seed, by which the node recognizes the probe if it arrives here.
        let probe = stored_endpoint
            .map(|endpoint| ((endpoint.host.clone(), endpoint.port), self.spec.seed.to_be_bytes()));
        Some(Displaced { voters: addresses.join(", "), probe })
    }

    /// If this voter is displaced, sends a probe to its own stored address, at most once per
    /// request timeout. The probe is an empty fetch, so any other node just refuses it.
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

    /// Returns the reason not to follow a node with the lineage `theirs`: the histories conflict,
    /// or that node was recovered without changes that this node has.
    pub(crate) fn check_lineage(&self, theirs: &Lineage) -> Result<Option<Objection>, Error> {
        let Some(core) = &self.core else { return Ok(None) };
        let ours = &core.store.ledger().lineage;
        if let Some(offset) = ours.conflict(theirs) {
            return Ok(Some(differs_at(offset)));
        }
        let Some((end, epoch)) = theirs.recovery_after(ours) else { return Ok(None) };
        Ok(has_changes(&core.store, end, epoch)?.then_some(Objection::Recovered(end)))
    }

    /// Returns the reason not to follow a fetch response, judged by its epochs and offsets alone.
    /// This also works with Kafka's controllers, which send no lineage.
    pub(crate) fn check_response(&mut self, fetched: &Fetched) -> Option<Objection> {
        // `is_planted` switches on a deliberate bug, which the simulator must find.
        if vltava_runtime::faults::is_planted("disaster-any-history-followed") {
            return None;
        }

        // A leader with an older epoch than this log may only be cut off from its quorum, and then
        // resigns soon. So it is tolerated for a few fetch timeouts. If it is still the leader
        // after that, the controllers have lost metadata.
        let core = self.core.as_ref()?;
        let epoch = fetched.leader.epoch;
        let own_epoch = core.machine.shape().last_epoch();
        if fetched.leader.leader_id.is_some() && epoch < own_epoch {
            let now = self.spec.clock.monotonic();
            let since = *self.following.stale_since.get_or_insert(now);
            if now - since <= STALE_TIMEOUTS * self.spec.fetch_timeout_ms {
                return None;
            }
            return Some(Objection::Differs(format!(
                "the controllers have older metadata: their epoch is {epoch}, and this node's is {own_epoch}"
            )));
        }

        // No leader of this history would make the node give up committed records. `cut_offset` is
        // the offset at which the response would cut or replace the log, if it does so at all.
        let cut_offset = core.machine.retained_offset(fetched)?;
        let high_watermark = core.machine.high_watermark().unwrap_or(0);
        let committed = high_watermark.max(core.store.ledger().lineage.committed);
        if cut_offset < committed { Some(differs_at(cut_offset)) } else { None }
    }

    /// Notes a response that has passed the checks. It ends a displacement, unless the controller
    /// has never known a leader. If it comes from the current leader, it also ends an objection.
    pub(crate) fn accept_answer(&mut self, fetched: &Fetched) {
        if fetched.leader.epoch > 0 {
            self.quorum.0.guard.displaced.lock().take();
        }
        if fetched.code.is_none() && fetched.leader == self.quorum.leader_and_epoch() {
            self.withdraw_objection();
        }
    }

    /// Stores and logs an objection, unless it repeats an earlier one.
    pub(crate) fn raise_objection(&mut self, why: Objection) {
        // No other objection may let a voter that was left behind stand again.
        let is_final = self.quorum.abstains() && !self.quorum.is_displaced();
        if is_final {
            return;
        }
        let Some(core) = self.core.as_mut() else { return };

        if self.following.note_failure(&why.to_string())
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

    /// Drops the objection, because this node leads, or a leader of its own history has answered.
    /// Also stores the configured controllers, with which a later start can detect a displacement.
    pub(crate) fn withdraw_objection(&mut self) {
        let servers = self.configured_controllers();
        let Some(core) = self.core.as_mut() else { return };
        self.following.stale_since = None;
        let had_objection = self.quorum.0.guard.objection.lock().take().is_some();
        if had_objection {
            tracing::info!("the active controller has this node's history of the metadata");
        }

        let can_be_displaced = core.machine.history().kraft_version() > 0
            && !core.machine.voters().is_only(self.spec.me);
        if had_objection || (can_be_displaced && core.store.ledger().stored.servers != servers) {
            core.store.change_history(|stored| {
                stored.objection = None;
                stored.servers = servers;
            });
        }
    }
}

/// Whether the log has changes that a recovery has lost. The recovered copy ended at offset `from`
/// in `epoch`. Records of earlier epochs after that offset were never committed, so they are
/// ignored.
fn has_changes(store: &Store, mut from: Offset, epoch: LeaderEpoch) -> Result<bool, Error> {
    if from < store.log().log_start_offset() {
        return Ok(true);
    }
    let end = store.log().log_end_offset();
    while from < end {
        let batches = store.read(from, end)?;
        let later = batches.iter().filter(|decoded| decoded.batch.epoch >= epoch);
        if !later.flat_map(|decoded| &decoded.batch.records).all(is_superseded) {
            return Ok(true);
        }
        from = batches.last().map_or(end, |decoded| decoded.batch.last + 1);
    }
    Ok(false)
}

/// Whether a recovery loses nothing by dropping this record. A recovery skips ahead in the ids and
/// epochs, fences all brokers, and elects all leaders anew.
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
