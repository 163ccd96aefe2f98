//! Decides about this cluster's part in a switch (`protocol::mirrors::switch`), and about the fences of topics. Pure.
//!
//! Each change of a topic names its switch, and counts only in the stage for which it was meant.

use crate::machine::Machine;
use crate::mirrors::{
    Decided, invalid, no_link, number, raise_epoch, refused, set, set_mirror, set_stored,
};
use vltava_metadata::switches::{self, MOVED_KEY, fence_key, switch_key};
use vltava_metadata::topics::TopicImage;
use vltava_metadata::unreadable::is_unreadable;
use vltava_metadata::{Image, mirrors, support};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::json::{Private, decode, encode};
use vltava_protocol::mirrors::entry_of;
use vltava_protocol::mirrors::state::{Handover, Mirror, Phase, Point, Stop, Stored};
use vltava_protocol::mirrors::switch::{SWITCH, Stage, Switch, SwitchId};
use vltava_protocol::types::{Offset, TRANSACTION_TOPIC, TopicId};
use vltava_protocol::wire::messages::incremental_alter_configs::AlterConfigsResource;
use vltava_raft::events::VersionedRecord;

/// The longest id of a cluster, and the longest state in a request.
const TEXT_BYTES_MAX: usize = 4_000;

fn outdated() -> ApiError {
    refused("The switch is in another stage by now.".to_owned())
}

fn entry<T: Private>(resource: &AlterConfigsResource, name: &str) -> Result<T, ApiError> {
    let text = entry_of(resource, name).filter(|text| text.len() <= TEXT_BYTES_MAX);
    let value = text.and_then(|text| decode(text).ok());
    value.ok_or_else(|| invalid(format!("The request lacks a valid '{name}'.")))
}

fn store(peer: &str, switch: &Switch) -> VersionedRecord {
    set(switch_key(peer), Some(encode(switch)))
}

fn lift(image: &Image, is_meant: impl Fn(&SwitchId) -> bool) -> Vec<VersionedRecord> {
    let meant = switches::fences(image).filter(|(_, fence)| is_meant(fence));
    meant.map(|(topic, _)| set(fence_key(topic.id), None)).collect()
}

/// Ends a switch without the other cluster.
pub(super) fn give_up((peer, switch): (&str, Switch)) -> VersionedRecord {
    let stage = match switch.stage {
        Stage::Awaiting => Stage::Cancelled,
        Stage::Leaving => Stage::Staying,
        _ => Stage::Serving,
    };
    store(peer, &Switch { stage, ..switch })
}

/// Makes the cluster serve its clients again, once it copies nothing more from the source to which it sends them.
pub(super) fn keep_clients(image: &Image, link: &str) -> Option<VersionedRecord> {
    switches::moved(image).filter(|switch| switch.link == link)?;
    let is_copied =
        |it: &Mirror| it.link == link && !matches!(it.phase, Phase::Sealing | Phase::Stopped);
    mirrors::mirrors(image).all(|(_, it)| !is_copied(&it)).then(|| set(MOVED_KEY.to_owned(), None))
}

/// Refuses a topic that the clients would leave behind.
pub(super) fn check_new_topic(image: &Image, name: &str) -> Result<(), ApiError> {
    let is_leaving = switches::leaving(image).is_some_and(|switch| switch.terms.moves_clients);
    if is_leaving && !name.starts_with("__") {
        Err(ApiError::new(
            ErrorCode::LeaderNotAvailable,
            "The cluster is switching to another one. Try again.",
        ))
    } else {
        Ok(())
    }
}

/// Removes the fence of a topic whose mirror starts. A start by a switch needs the fence of that switch.
pub(super) fn follow(image: &Image, id: TopicId, resource: &AlterConfigsResource) -> Decided {
    let fence = switches::fence_of(image, id);
    let is_early =
        fence.as_ref().is_some_and(|it| switches::in_stage(image, it, &[Stage::Leaving]).is_some());
    if is_early || (entry_of(resource, SWITCH).is_some() && fence != Some(entry(resource, SWITCH)?))
    {
        return Err(outdated());
    }
    Ok(Vec::from_iter(fence.map(|_| set(fence_key(id), None))))
}

/// Lets a mirror take writes behind the ends in the request. It keeps the state of its producers.
fn open(
    image: &Image,
    topic: &TopicImage,
    id: &SwitchId,
    resource: &AlterConfigsResource,
) -> Decided {
    let switch =
        switches::in_stage(image, id, &[Stage::Opening, Stage::Serving]).ok_or_else(outdated)?;
    let mirror = mirrors::mirror_of(image, topic.id)
        .filter(|it| it.link == switch.link)
        .ok_or_else(outdated)?;
    if matches!(mirror.phase, Phase::Sealing | Phase::Stopped) {
        return Ok(Vec::new());
    }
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
    for ((number, partition), offset) in topic.partitions.iter().zip(ends) {
        let stop = Some(Stop {
            at: Point { offset, epoch: partition.leader_epoch - 1 },
            own_epoch: partition.leader_epoch,
            source_end: Some(offset),
            aborted: Vec::new(),
            aborted_count: 0,
            is_sealed: true,
        });
        records.push(set_stored(
            topic.id,
            number,
            &Stored { stop, ..mirrors::stored(image, topic.id, number) },
        ));
    }
    let handover = Some(Handover::Switched);
    records.push(set_mirror(
        topic.id,
        &Mirror { phase: Phase::Stopped, is_in_order: true, handover, ..mirror },
    ));
    Ok(records)
}

impl Machine {
    fn check_nodes(&self) -> Result<(), ApiError> {
        match support::SWITCH.node_without(self.image(), &self.config) {
            Some(node) => Err(refused(format!("The {node} runs {}.", support::SWITCH.lacked_by))),
            None => Ok(()),
        }
    }

    /// Moves the switch with the cluster that `resource` names to its next stage.
    pub(super) fn decide_switch(&self, resource: &AlterConfigsResource) -> Decided {
        let image = self.image();
        let peer = resource.resource_name.as_str();
        let next: Switch = entry(resource, "state")?;
        let known = switches::with(image, peer);
        if peer.len() > TEXT_BYTES_MAX || is_unreadable(image, &switch_key(peer)) {
            return Err(invalid(
                "The other cluster's id is too long, or a later release has switched with it.",
            ));
        }
        if known.as_ref() == Some(&next) {
            return Ok(Vec::new());
        }
        if !next.may_follow(known.as_ref()) {
            return Err(outdated());
        }
        let mut records = vec![store(peer, &next)];
        match next.stage {
            Stage::Awaiting | Stage::Leaving => {
                self.check_nodes()?;
                let link = mirrors::link(image, &next.link).ok_or_else(|| no_link(&next.link))?;
                if link.prefix().is_some() || link.is_offer() {
                    return Err(refused(format!(
                        "No client can move over the cluster mirror '{}'.",
                        link.name
                    )));
                }
                if switches::under_way(image).is_some()
                    || switches::fences(image).any(|(_, it)| it.serial > 0)
                {
                    return Err(refused("Another switch is not finished.".to_owned()));
                }
            }
            Stage::Staying => {
                records.extend(lift(image, |it| it.peer == peer && it.serial == next.serial))
            }
            Stage::Left | Stage::Serving if next.terms.moves_clients => {
                records.push(set(
                    MOVED_KEY.to_owned(),
                    (next.stage == Stage::Left).then(|| encode(&next)),
                ));
            }
            _ => {}
        }
        Ok(records)
    }

    /// Raises the epochs of the transaction coordinators, whose markers must pass those that were mirrored.
    pub(super) fn raise_coordinators(&self, resource: &AlterConfigsResource) -> Decided {
        let epoch_min = number(resource, "epoch.min")?;
        let topic = self.topic(TRANSACTION_TOPIC).ok_or(ErrorCode::CoordinatorNotAvailable)?;
        let lower = topic.partitions.iter().filter(|(_, it)| it.leader_epoch < epoch_min);
        lower
            .map(|(number, it)| raise_epoch(self.image(), (topic.id, number), it, epoch_min))
            .collect()
    }

    /// Makes the cluster independent of all others, on the operator's word.
    pub(super) fn stand_alone(&self) -> Vec<VersionedRecord> {
        let image = self.image();
        let mut records = lift(image, |_| true);
        records.extend(switches::under_way(image).map(give_up));
        records.extend(switches::moved(image).map(|_| set(MOVED_KEY.to_owned(), None)));
        records
    }

    /// Fences a topic, or opens its mirror.
    pub(super) fn decide_writes(&self, resource: &AlterConfigsResource, action: &str) -> Decided {
        let image = self.image();
        let name = resource.resource_name.as_str();
        let topic = self.topic(name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let id: SwitchId = entry(resource, SWITCH)?;
        if action == "open" {
            return open(image, topic, &id, resource);
        }
        let fence = switches::fence_of(image, topic.id);
        if fence.as_ref() == Some(&id) {
            return Ok(Vec::new());
        }
        if id.serial > 0 {
            switches::in_stage(image, &id, &[Stage::Leaving]).ok_or_else(outdated)?;
            if fence.is_some() || mirrors::is_mirrored(image, name) {
                return Err(refused(format!(
                    "Topic '{name}' takes no writes in this cluster either."
                )));
            }
        } else {
            self.check_nodes()?;
            let generation = number(resource, "generation")?;
            // The request of a failover may arrive after the way back.
            let own = mirrors::mirror_of(image, topic.id);
            let is_back =
                own.is_some_and(|own| own.source_cluster == id.peer && own.generation > generation);
            if is_back
                || mirrors::is_mirrored(image, name)
                || topic.id != number(resource, "topic.id")?
            {
                return Ok(Vec::new());
            }
        }
        Ok(vec![set(fence_key(topic.id), Some(encode(&id)))])
    }
}
