//! Decides about this cluster's part in a *switch*, which moves producers and consumers from one
//! cluster to another (`protocol::mirrors::switch`). Also decides about the *fences* that keep a
//! topic from taking writes meanwhile. Pure.
//!
//! The destination goes through the stages `Awaiting`, `Opening` and `Serving`, and the source
//! through `Leaving` and `Left`. A switch that is taken back ends in `Cancelled` and `Staying`.
//! A *failover* is the unplanned case: the destination stops its mirrors without the source.
//!
//! Each change of a topic names its switch, and counts only in the stage for which it was meant.

use super::{
    Decided, entry_record, invalid, link_not_found, mirror_record, parse_entry,
    partition_state_record, policy_violation, raise_epoch,
};
use crate::machine::Machine;
use vltava_metadata::switches::{self, MOVED_KEY, fence_key, switch_key};
use vltava_metadata::topics::TopicImage;
use vltava_metadata::unreadable::is_unreadable;
use vltava_metadata::{Image, mirrors, support, undo};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::json::{Private, decode, encode};
use vltava_protocol::mirrors::entry_of;
use vltava_protocol::mirrors::state::{Handover, Mirror, Phase, Point, Stop, Stored};
use vltava_protocol::mirrors::switch::{SWITCH, Stage, Switch, SwitchId};
use vltava_protocol::types::{Offset, TRANSACTION_TOPIC, TopicId, is_topic_of_nodes};
use vltava_protocol::wire::messages::incremental_alter_configs::AlterConfigsResource;
use vltava_raft::events::VersionedRecord;

/// The longest id of a cluster, and the longest state in a request.
const TEXT_BYTES_MAX: usize = 4_000;

fn wrong_stage() -> ApiError {
    policy_violation("The switch is in another stage by now.".to_owned())
}

/// Decodes the JSON in the entry `name` of a request's resource.
fn decode_entry<T: Private>(resource: &AlterConfigsResource, name: &str) -> Result<T, ApiError> {
    let text = entry_of(resource, name).filter(|text| text.len() <= TEXT_BYTES_MAX);
    let value = text.and_then(|text| decode(text).ok());
    value.ok_or_else(|| invalid(format!("The request lacks a valid '{name}'.")))
}

fn switch_record(peer: &str, switch: &Switch) -> VersionedRecord {
    entry_record(switch_key(peer), Some(encode(switch)))
}

/// The records that remove the fences whose switch `should_lift` accepts.
fn lift_fences(image: &Image, should_lift: impl Fn(&SwitchId) -> bool) -> Vec<VersionedRecord> {
    switches::stored_fences(image)
        .filter(|(_, fence)| should_lift(fence))
        .map(|(id, _)| entry_record(fence_key(id), None))
        .collect()
}

/// The record that ends a switch without the other cluster, `peer`. A switch that can still be
/// taken back is taken back; otherwise this cluster serves.
pub(super) fn abandon_switch(peer: &str, switch: Switch) -> VersionedRecord {
    let stage = match switch.stage {
        Stage::Awaiting => Stage::Cancelled,
        Stage::Leaving => Stage::Staying,
        _ => Stage::Serving,
    };
    switch_record(peer, &Switch { stage, ..switch })
}

/// Returns the record that stops redirecting clients to the source cluster of `link`.
///
/// Returns `None` if clients are not redirected there, or while a topic is still mirrored from it.
pub(crate) fn end_redirection(image: &Image, link: &str) -> Option<VersionedRecord> {
    let switch = switches::moved(image)?;
    if switch.link != link {
        return None;
    }

    let is_still_mirroring = mirrors::mirrors(image).any(|(_, mirror)| {
        mirror.link == link && !matches!(mirror.phase, Phase::Sealing | Phase::Stopped)
    });
    if is_still_mirroring {
        return None;
    }

    Some(entry_record(MOVED_KEY.to_owned(), None))
}

/// The records for a broker's report on the fencing of a stopped mirror's source. `result` is
/// `fenced` or `unfenced`. A repeated report changes nothing.
pub(super) fn note_fencing(id: TopicId, mirror: Mirror, result: &str) -> Vec<VersionedRecord> {
    let noted = match mirror.handover {
        Some(Handover::FenceDue) => Mirror { handover: Handover::from_name(result), ..mirror },
        // The topic stays one that has been switched, because its producers have come with it.
        Some(Handover::Switched) if !mirror.is_fenced_again => {
            Mirror { is_fenced_again: true, ..mirror }
        }
        _ => return Vec::new(),
    };
    vec![mirror_record(id, &noted)]
}

/// Refuses a new topic while the clients are moving to another cluster, which would not have it.
pub(crate) fn check_new_topic(image: &Image, name: &str) -> Result<(), ApiError> {
    let is_leaving = switches::leaving(image).is_some_and(|switch| switch.terms.moves_clients);
    if is_leaving && !is_topic_of_nodes(name) {
        Err(ApiError::new(
            ErrorCode::LeaderNotAvailable,
            "The cluster is switching to another one. Try again.",
        ))
    } else {
        Ok(())
    }
}

/// Lets the topic `id` become a mirror, which takes no writes anyway: returns the record that removes
/// its fence, if it has one. A fence names the switch that has blocked the topic's writes.
pub(super) fn unfence_for_mirror(
    image: &Image,
    id: TopicId,
    resource: &AlterConfigsResource,
) -> Decided {
    let fencing_switch = switches::fence_of(image, id);
    // That switch can still be taken back, and then this topic takes writes again.
    let is_still_leaving = fencing_switch
        .as_ref()
        .is_some_and(|switch| switches::in_stage(image, switch, &[Stage::Leaving]).is_some());
    if is_still_leaving {
        return Err(wrong_stage());
    }
    // A switch may start only the mirrors of the topics that it has fenced itself.
    let is_by_switch = entry_of(resource, SWITCH).is_some();
    if is_by_switch && fencing_switch != Some(decode_entry(resource, SWITCH)?) {
        return Err(wrong_stage());
    }

    Ok(Vec::from_iter(fencing_switch.map(|_| entry_record(fence_key(id), None))))
}

/// Whether a topic is still the one that the cluster `peer` has failed over from, as `request`
/// describes it. It may meanwhile have been mirrored back from there, or been created again.
fn is_former_source(
    image: &Image,
    name: &str,
    topic_id: TopicId,
    peer: &str,
    request: &AlterConfigsResource,
) -> Result<bool, ApiError> {
    // The generation counts the starts of mirrors in both directions.
    let generation = parse_entry(request, "generation")?;
    let is_mirrored_back = mirrors::mirror_of(image, topic_id)
        .is_some_and(|mirror| mirror.source_cluster == peer && mirror.generation > generation);

    // A topic that `vltava undo` has brought back is the same topic under a new id.
    let source_id = parse_entry(request, "topic.id")?;
    let is_same_topic =
        topic_id == source_id || undo::former_ids(image, name, topic_id).contains(&source_id);
    Ok(is_same_topic && !is_mirrored_back && !mirrors::is_mirrored(image, name))
}

/// Ends the mirroring of `topic` for the switch `id`, so that it takes writes after the end offsets
/// in the request. The topic keeps the state of its producers.
fn open_for_writes(
    image: &Image,
    topic: &TopicImage,
    id: &SwitchId,
    resource: &AlterConfigsResource,
) -> Decided {
    let switch =
        switches::in_stage(image, id, &[Stage::Opening, Stage::Serving]).ok_or_else(wrong_stage)?;
    let mirror = mirrors::mirror_of(image, topic.id)
        .filter(|mirror| mirror.link == switch.link)
        .ok_or_else(wrong_stage)?;
    // The mirror is stopping or has stopped already, as after a repeated request.
    if matches!(mirror.phase, Phase::Sealing | Phase::Stopped) {
        return Ok(Vec::new());
    }

    // The request has one entry `end` for each partition, in the order of the partitions.
    let ends: Vec<Offset> = resource
        .configs
        .iter()
        .filter(|config| config.name == "end")
        .filter_map(|config| config.value.as_ref()?.parse().ok())
        .collect();
    if ends.len() != topic.partitions.len() {
        return Err(invalid("The request lacks the end of a partition."));
    }

    let mut records = Vec::new();
    for ((index, partition), offset) in topic.partitions.iter().zip(ends) {
        // The mirrored records end at `offset`, and batches from the current leader epoch on are
        // this cluster's own. No transaction is aborted, because the producers continue here.
        let stop = Some(Stop {
            at: Point { offset, epoch: partition.leader_epoch - 1 },
            own_epoch: partition.leader_epoch,
            source_end: Some(offset),
            aborted: Vec::new(),
            aborted_count: 0,
            is_sealed: true,
        });
        records.push(partition_state_record(
            topic.id,
            index,
            &Stored { stop, ..mirrors::stored(image, topic.id, index) },
        ));
    }

    // Mark the mirror as stopped gracefully (`is_in_order`), and note that the topic has taken over
    // from its source by a switch.
    let handover = Some(Handover::Switched);
    records.push(mirror_record(
        topic.id,
        &Mirror { phase: Phase::Stopped, is_in_order: true, handover, ..mirror },
    ));
    Ok(records)
}

impl Machine {
    /// Checks that all nodes support switches.
    fn check_nodes(&self) -> Result<(), ApiError> {
        match support::SWITCH.node_without(self.image(), &self.config) {
            Some(node) => {
                Err(policy_violation(format!("The {node} runs {}.", support::SWITCH.lacked_by)))
            }
            None => Ok(()),
        }
    }

    /// Stores the new state of the switch with the cluster that `resource` names, if its stage may
    /// follow the stored one. A repeated request changes nothing.
    pub(super) fn decide_switch(&self, resource: &AlterConfigsResource) -> Decided {
        let image = self.image();
        let peer = resource.resource_name.as_str();
        let next: Switch = decode_entry(resource, "state")?;
        let current = switches::with(image, peer);
        if peer.len() > TEXT_BYTES_MAX {
            return Err(invalid(format!(
                "The id of the other cluster is too long: it may have {TEXT_BYTES_MAX} bytes."
            )));
        }
        if is_unreadable(image, &switch_key(peer)) {
            return Err(invalid(format!(
                "The state of the switch with cluster '{peer}' was written by a later release of \
                 Vltava. Upgrade the controllers, then try again."
            )));
        }

        if current.as_ref() == Some(&next) {
            return Ok(Vec::new());
        }
        if !next.may_follow(current.as_ref()) {
            return Err(wrong_stage());
        }

        let mut records = vec![switch_record(peer, &next)];
        match next.stage {
            // The switch begins, on either side.
            Stage::Awaiting | Stage::Leaving => self.check_switch_may_begin(&next)?,
            // The switch is taken back, so its topics take writes again.
            Stage::Staying => records.extend(lift_fences(image, |fence| {
                fence.peer == peer && fence.serial == next.serial
            })),
            // While the entry `MOVED_KEY` exists, this cluster redirects its clients to the other
            // one. It is set when they have left, and removed when this cluster serves them.
            Stage::Left if next.terms.moves_clients => {
                records.push(entry_record(MOVED_KEY.to_owned(), Some(encode(&next))));
            }
            Stage::Serving if next.terms.moves_clients => {
                records.push(entry_record(MOVED_KEY.to_owned(), None));
            }
            _ => {}
        }
        Ok(records)
    }

    /// Raises the epochs of the transaction coordinators to at least `epoch.min`. Otherwise
    /// partitions would refuse their markers as older than the mirrored ones.
    pub(super) fn raise_coordinators(&self, resource: &AlterConfigsResource) -> Decided {
        let epoch_min = parse_entry(resource, "epoch.min")?;
        let topic = self.topic(TRANSACTION_TOPIC).ok_or(ErrorCode::CoordinatorNotAvailable)?;
        topic
            .partitions
            .iter()
            .filter(|(_, partition)| partition.leader_epoch < epoch_min)
            .map(|(index, partition)| {
                raise_epoch(self.image(), topic.id, index, partition, epoch_min)
            })
            .collect()
    }

    /// Removes all fences, abandons a switch, and stops redirecting clients, at the operator's
    /// request.
    pub(super) fn unfence_cluster(&self) -> Vec<VersionedRecord> {
        let image = self.image();
        let mut records = lift_fences(image, |_| true);
        if let Some((peer, switch)) = switches::under_way(image) {
            records.push(abandon_switch(peer, switch));
        }
        if switches::moved(image).is_some() {
            records.push(entry_record(MOVED_KEY.to_owned(), None));
        }
        records
    }

    /// Checks that all nodes support switches, that clients can move over the link of `switch`, and
    /// that no other switch is unfinished.
    fn check_switch_may_begin(&self, switch: &Switch) -> Result<(), ApiError> {
        let image = self.image();
        self.check_nodes()?;

        // Clients cannot move over a link that renames topics, nor over an "offer": the source's
        // end of a link, which only opens connections.
        let link =
            mirrors::link(image, &switch.link).ok_or_else(|| link_not_found(&switch.link))?;
        if link.prefix().is_some() || link.is_offer() {
            return Err(policy_violation(format!(
                "No client can move over the cluster mirror '{}'.",
                link.name
            )));
        }

        // Each fence names its switch by a serial number, so a fence that is left shows an
        // unfinished switch. Serial 0 marks the fence of a failover, which does not count.
        if switches::under_way(image).is_some()
            || switches::fences(image).any(|(_, fence)| !fence.is_failover())
        {
            return Err(policy_violation(
                "Another switch is not finished. Finish it, or take it back.".to_owned(),
            ));
        }
        Ok(())
    }

    /// Fences a topic against writes, because its clients move to the other cluster. With the
    /// action `open` it does the opposite, for the destination: it lets a mirrored topic take
    /// writes.
    pub(super) fn decide_writes(&self, resource: &AlterConfigsResource, action: &str) -> Decided {
        let image = self.image();
        let name = resource.resource_name.as_str();
        let topic = self.topic(name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let id: SwitchId = decode_entry(resource, SWITCH)?;
        if action == "open" {
            return open_for_writes(image, topic, &id, resource);
        }

        let existing_fence = switches::fence_of(image, topic.id);
        // A repeated request changes nothing.
        if existing_fence.as_ref() == Some(&id) {
            return Ok(Vec::new());
        }
        if id.is_failover() {
            // The other cluster has failed over, and now fences its former source, this topic. All
            // nodes must support fences. A request that comes too late does nothing.
            self.check_nodes()?;
            if !is_former_source(image, name, topic.id, &id.peer, resource)? {
                return Ok(Vec::new());
            }
        } else {
            // A switch fences topics only in this stage.
            switches::in_stage(image, &id, &[Stage::Leaving]).ok_or_else(wrong_stage)?;
            // Such a topic is read-only in the other cluster, so it would take writes nowhere.
            if existing_fence.is_some() || mirrors::is_mirrored(image, name) {
                return Err(policy_violation(format!(
                    "Topic '{name}' takes no writes in this cluster either."
                )));
            }
        }
        Ok(vec![entry_record(fence_key(topic.id), Some(encode(&id)))])
    }
}
