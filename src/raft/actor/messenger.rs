//! The quorum's actor as a client in elections: it asks voters for their votes, and tells them that this node leads or
//! no longer does. Sends the requests that the machine asks for, and passes the responses on to it.
//!
//! Each request carries this log's whole *lineage*, the summary of its history, in a tagged field.
//! So a node with another history can refuse it.

use actix::{ActorContext, ActorFutureExt, AsyncContext, Context, WrapFuture};

use crate::actor::QuorumActor;
use crate::machine::LeaderAndEpoch;
use crate::machine::shape::OffsetAndEpoch;
use crate::machine::step::{Event, Voted};
use crate::peers::{Address, Answer};
use crate::voters::{Endpoint, ReplicaKey};
use vltava_client::ClientError;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::text::in_brackets;
use vltava_protocol::types::{LeaderEpoch, METADATA_TOPIC, NONE, NodeId, Uuid};
use vltava_protocol::wire::messages::{begin_quorum_epoch, end_quorum_epoch, vote};

/// The leader and epoch that a response names; no leader and epoch 0 if the whole request was refused.
macro_rules! named_leader {
    ($response:expr) => {
        $response
            .topics
            .first()
            .and_then(|topic| topic.partitions.first())
            .map_or(LeaderAndEpoch::default(), |partition| {
                leader_from_wire(partition.leader_id, partition.leader_epoch)
            })
    };
}

/// The leader as a response names it, with −1 for none.
pub(crate) fn leader_from_wire(leader_id: NodeId, epoch: LeaderEpoch) -> LeaderAndEpoch {
    LeaderAndEpoch { leader_id: (leader_id != NONE).then_some(leader_id), epoch: epoch.max(0) }
}

impl QuorumActor {
    /// The key and address of voter `id`, for a request of the election protocol. `None` if the
    /// voter is unknown, or this node keeps out of elections. A zero directory id means unknown.
    fn voter(&self, id: NodeId) -> Option<(ReplicaKey, Address)> {
        let voter = self.core.as_ref()?.machine.voters().get(id)?;
        if self.quorum.abstains() {
            return None;
        }
        let endpoint = voter.endpoint_for(self.quorum.listener())?;
        Some((voter.key, (endpoint.host.clone(), endpoint.port)))
    }

    /// Waits for an election response in the background, and passes it to the Raft state machine, however late.
    fn forward_response<T: 'static>(
        &self,
        answer: Answer<T>,
        ctx: &mut Context<Self>,
        event: impl FnOnce(Result<T, ClientError>) -> Option<Event> + 'static,
    ) {
        ctx.spawn(answer.into_actor(self).map(move |answered, actor: &mut Self, ctx| {
            if let Some(event) = event(answered) {
                actor.step(event, ctx);
            }
        }));
    }

    /// Asks the voters `to` for their votes or pre-votes. `last` is the end of this node's log. The
    /// machine gets one event for each voter, also if the request fails.
    pub(crate) fn request_votes(
        &mut self,
        epoch: LeaderEpoch,
        last: OffsetAndEpoch,
        pre_vote: bool,
        to: &[NodeId],
        ctx: &mut Context<Self>,
    ) {
        tracing::info!(epoch, pre_vote, voters = %in_brackets(to), "standing for election in the metadata quorum");
        for &id in to {
            let answer: Answer<vote::VoteResponse> = match self.voter(id) {
                Some((key, address)) => {
                    let request = self.vote_request(key, epoch, last, pre_vote);
                    self.spec.peers.vote(&address, request)
                }
                None => Box::pin(async { Err(ClientError::Protocol("unknown address".into())) }),
            };

            self.forward_response(answer, ctx, move |answered| {
                let vote = match answered {
                    Ok(response) => Some(read_vote(&response)),
                    // A voter from before KIP-996 does not support pre-votes, so it counts as granting.
                    Err(ClientError::Unsupported(_)) if pre_vote => {
                        Some(Voted { granted: true, ..Voted::default() })
                    }
                    Err(error) => {
                        tracing::debug!(voter = id, %error, "the vote request has failed");
                        None
                    }
                };
                Some(Event::Voted { voter: id, epoch, pre_vote, vote })
            });
        }
    }

    /// Builds the Vote request for `voter`.
    fn vote_request(
        &self,
        voter: ReplicaKey,
        epoch: LeaderEpoch,
        last: OffsetAndEpoch,
        pre_vote: bool,
    ) -> vote::VoteRequest {
        let me = self.spec.me;
        let partition = vote::PartitionData {
            replica_epoch: epoch,
            replica_id: me.id,
            replica_directory_id: me.directory_id,
            voter_directory_id: voter.directory_id,
            last_offset_epoch: last.epoch,
            last_offset: last.offset,
            pre_vote,
            ..Default::default()
        };

        vote::VoteRequest {
            cluster_id: Some(self.spec.cluster_id.clone()),
            voter_id: voter.id,
            topics: vec![vote::TopicData {
                topic_name: METADATA_TOPIC.to_owned(),
                partitions: vec![partition],
                ..Default::default()
            }],
            unknown_tags: self.quorum.whole_lineage_tags(),
        }
    }

    /// This node's endpoints: those in the voter set, and its configured ones for the other listeners.
    fn own_endpoints(&self) -> Vec<Endpoint> {
        let voters = self.core.as_ref().map(|core| core.machine.voters());
        let own_entry = voters.and_then(|voters| voters.get(self.spec.me.id));
        let mut endpoints = own_entry.map_or(Vec::new(), |voter| voter.endpoints.clone());
        for configured in &self.spec.endpoints {
            if !endpoints.iter().any(|endpoint| endpoint.name == configured.name) {
                endpoints.push(configured.clone());
            }
        }
        endpoints
    }

    /// Tells the voters `to` that this node leads in `epoch` (BeginQuorumEpoch). A response may
    /// name a later leader, and a refused connection shows that the voter is gone.
    pub(crate) fn begin_epoch(
        &mut self,
        epoch: LeaderEpoch,
        to: &[NodeId],
        ctx: &mut Context<Self>,
    ) {
        for &id in to {
            let Some((key, address)) = self.voter(id) else { continue };
            let partition = begin_quorum_epoch::PartitionData {
                voter_directory_id: key.directory_id,
                leader_id: self.spec.me.id,
                leader_epoch: epoch,
                ..Default::default()
            };
            let endpoints = self.own_endpoints().into_iter().map(|endpoint| {
                begin_quorum_epoch::LeaderEndpoint {
                    name: endpoint.name,
                    host: endpoint.host,
                    port: endpoint.port,
                    ..Default::default()
                }
            });
            let request = begin_quorum_epoch::BeginQuorumEpochRequest {
                cluster_id: Some(self.spec.cluster_id.clone()),
                voter_id: id,
                topics: vec![begin_quorum_epoch::TopicData {
                    topic_name: METADATA_TOPIC.to_owned(),
                    partitions: vec![partition],
                    ..Default::default()
                }],
                leader_endpoints: endpoints.collect(),
                unknown_tags: self.quorum.whole_lineage_tags(),
            };

            let answer = self.spec.peers.begin_epoch(&address, request);
            let quorum = self.quorum.clone();
            self.forward_response(answer, ctx, move |answered| match answered {
                Ok(response) => Some(Event::LeaderNamed(named_leader!(response))),
                Err(error) => {
                    if error.is_refused_connection() {
                        quorum.presence().refused(id);
                    }
                    tracing::debug!(voter = id, %error, "cannot announce the new leader to a voter");
                    None
                }
            });
        }
    }

    /// The directory id of voter `id`; zero if it is unknown.
    fn voter_directory(&self, id: NodeId) -> Uuid {
        let voter = self.core.as_ref().and_then(|core| core.machine.voters().get(id));
        voter.map_or(Uuid::ZERO, |voter| voter.key.directory_id)
    }

    /// Tells the voters `to` that this node has resigned (EndQuorumEpoch). Their order is that of
    /// the preferred successors. The request is sent once: a voter that misses it notices when its
    /// fetches fail.
    pub(crate) fn end_epoch(&mut self, epoch: LeaderEpoch, to: &[NodeId], ctx: &mut Context<Self>) {
        let candidates = to.iter().map(|&id| end_quorum_epoch::ReplicaInfo {
            candidate_id: id,
            candidate_directory_id: self.voter_directory(id),
            ..Default::default()
        });
        let partition = end_quorum_epoch::PartitionData {
            leader_id: self.spec.me.id,
            leader_epoch: epoch,
            // Version 0 of the request names the successors by id, and later ones with directories.
            preferred_successors: to.to_vec(),
            preferred_candidates: candidates.collect(),
            ..Default::default()
        };

        let endpoints =
            self.own_endpoints().into_iter().map(|endpoint| end_quorum_epoch::LeaderEndpoint {
                name: endpoint.name,
                host: endpoint.host,
                port: endpoint.port,
                ..Default::default()
            });
        let request = end_quorum_epoch::EndQuorumEpochRequest {
            cluster_id: Some(self.spec.cluster_id.clone()),
            topics: vec![end_quorum_epoch::TopicData {
                topic_name: METADATA_TOPIC.to_owned(),
                partitions: vec![partition],
                ..Default::default()
            }],
            leader_endpoints: endpoints.collect(),
            unknown_tags: self.quorum.whole_lineage_tags(),
        };

        for &id in to {
            let Some((_, address)) = self.voter(id) else { continue };
            let answer = self.spec.peers.end_epoch(&address, request.clone());
            self.unacknowledged_resignations += 1;
            ctx.spawn(answer.into_actor(self).map(|answered, actor: &mut Self, ctx| {
                actor.unacknowledged_resignations -= 1;
                // A stopping actor lives on only to wait for these responses.
                if actor.is_stopping && actor.unacknowledged_resignations == 0 {
                    return ctx.stop();
                }
                if let Ok(response) = answered {
                    actor.step(Event::LeaderNamed(named_leader!(response)), ctx);
                }
            }));
        }
    }
}

fn read_vote(response: &vote::VoteResponse) -> Voted {
    let partition = response.topics.first().and_then(|topic| topic.partitions.first());
    let granted = partition.is_some_and(|partition| partition.vote_granted);
    if let Some(code) = ErrorCode::from_code(response.error_code)
        && response.error_code != 0
    {
        tracing::warn!(error = code.message(), "a voter of the metadata quorum refuses to answer");
    }
    Voted { leader: named_leader!(response), granted }
}
