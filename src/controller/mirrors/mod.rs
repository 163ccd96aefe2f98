//! Decides about cluster mirrors: the phases of their topics and the reports of brokers. Pure.
//!
//! A cluster mirror (KIP-1279) copies topics from another cluster, the *source*, over a *link*. A
//! mirrored topic takes no writes of clients until it is stopped. A graceful stop first *drains*:
//! it copies up to the source's end. Then it *seals*: each partition aborts the transactions that
//! are still open. A *switch* is a planned move of the clients between the clusters (`switches`).
//!
//! ```text
//!  start ─▶ mirroring ◀─▶ paused          stop: ─▶ draining ─▶ sealing ─▶ stopped ─▶ start
//!                ▲                                    │           ▲
//!                ╰──────────── resume ────────────────╯           ╰── stop at once
//! ```
//!
//! These requests arrive as IncrementalAlterConfigs with resource types of our own. The "settings"
//! of such a resource are its *entries*: an action, and that action's arguments.
//!
//! A partition's report counts only in the leader epoch that it names, and raises that epoch. So a write that the
//! leader began before the report cannot reach the log after it. A repeated request has no further effect.

pub(crate) mod history;
mod link_settings;
mod links;
mod producer_ids;
pub(crate) mod switches;

use std::collections::BTreeSet;
use std::str::FromStr;
use std::sync::Arc;

use crate::configs;
use crate::machine::Machine;
use crate::requests::{Decision, RequestContext, resource_response, take_records};
use crate::tenants::{self, TenantUsage};
use links::{decide_link, store_copy_origins, store_fingerprint};
use vltava_metadata::configs::ResourceType;
use vltava_metadata::features::ELR_VERSION;
use vltava_metadata::topics::{PartitionRegistration, TopicImage};
use vltava_metadata::unreadable::is_unreadable;
use vltava_metadata::{Image, mirrors, own_settings, records, support, undo};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::extensions::mirror_resource::{LINK, REPORT, SWITCH, TOPIC};
use vltava_protocol::extensions::{CAPTURE_RESOURCE, TABLE_RESOURCE};
use vltava_protocol::extensions::{setting, tag};
use vltava_protocol::mirrors::state::{Handover, Mirror, Phase, Point, Stored};
use vltava_protocol::mirrors::switch::{FENCE, FENCE_STOPPED};
use vltava_protocol::mirrors::{
    ACTION, SEND_ALONE, SUCCESSOR, TOPICS_MAX, TRUNCATE, entry_of, is_mirror_resource,
};
use vltava_protocol::types::{LeaderEpoch, Offset, PartitionId, TopicId, is_topic_of_nodes};
use vltava_protocol::wire::messages::create_partitions::CreatePartitionsTopic;
use vltava_protocol::wire::messages::create_topics::{CreatableTopic, CreatableTopicConfig};
use vltava_protocol::wire::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};
use vltava_protocol::wire::stored::metadata::MetadataRecord;
use vltava_quotas::Permits;
use vltava_raft::events::VersionedRecord;

/// The records of a decision, or the reason why it is refused.
pub(super) type Decided = Result<Vec<VersionedRecord>, ApiError>;

/// The most reports in one request.
const REPORTS_MAX: usize = 1_000;
/// Once a request has produced this many records, it changes no further topic.
const RECORDS_MAX: usize = 10_000;
/// The longest source cluster id, so that a topic's mirror state fits into one setting.
const CLUSTER_ID_BYTES_MAX: usize = 1_000;
/// The highest leader epoch that a mirror may set. Leaves room for later elections.
const EPOCH_MAX: LeaderEpoch = LeaderEpoch::MAX / 2;
/// The settings that no mirrored topic may switch on: they keep new records outside its replicas.
const EXCLUDED: [&str; 1] = ["diskless.enable"];

pub(super) fn invalid(text: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, text)
}

pub(super) fn policy_violation(text: String) -> ApiError {
    ApiError::new(ErrorCode::PolicyViolation, text)
}

pub(super) fn link_not_found(name: &str) -> ApiError {
    ApiError::new(ErrorCode::ResourceNotFound, format!("There is no cluster mirror '{name}'."))
}

fn changed_meanwhile(topic: &str) -> ApiError {
    invalid(format!("Topic '{topic}' has just changed. Try again."))
}

/// Parses the entry `name` of a request's resource.
pub(super) fn parse_entry<T: FromStr>(
    resource: &AlterConfigsResource,
    name: &str,
) -> Result<T, ApiError> {
    let value = entry_of(resource, name).and_then(|value| value.parse().ok());
    value.ok_or_else(|| invalid(format!("The request lacks a valid '{name}'.")))
}

/// The record that sets one of Vltava's own entries in the metadata, or removes it without a
/// `value`.
pub(super) fn entry_record(name: String, value: Option<String>) -> VersionedRecord {
    (MetadataRecord::Config(own_settings::record(name, value)), 0)
}

pub(super) fn mirror_record(id: TopicId, mirror: &Mirror) -> VersionedRecord {
    entry_record(mirrors::topic_key(id), Some(mirror.encode()))
}

/// The record that stores a mirrored partition's state. An empty state is removed.
pub(super) fn partition_state_record(
    id: TopicId,
    partition: PartitionId,
    stored: &Stored,
) -> VersionedRecord {
    let text = stored.encode();
    entry_record(
        mirrors::partition_key(id, partition),
        if text.is_empty() { None } else { Some(text) },
    )
}

/// Applies `change` to the stored state of each partition of `topic`, and returns the records for
/// the states that have changed.
fn change_partition_states(
    image: &Image,
    topic: &TopicImage,
    change: impl Fn(Stored) -> Stored,
) -> Vec<VersionedRecord> {
    let mut records = Vec::new();
    for (partition, before) in mirrors::all_stored(image, topic) {
        let after = change(before.clone());
        if after != before {
            records.push(partition_state_record(topic.id, partition, &after));
            records.extend(cut_record(image, topic.id, partition, &after));
        }
    }
    records
}

/// The record that has the groups' offsets moved back, if a partition's new state, `after`, begins to
/// replace records that the source has lost. A log that keeps nothing is only copied again.
fn cut_record(
    image: &Image,
    id: TopicId,
    partition: PartitionId,
    after: &Stored,
) -> Option<VersionedRecord> {
    let keep = after.keep?;
    if keep == Point::NOTHING || mirrors::stored(image, id, partition).keep == Some(keep) {
        return None;
    }
    let earlier = mirrors::cut(image, id, partition).unwrap_or(Offset::MAX);
    Some(entry_record(mirrors::cut_key(id, partition), Some(keep.offset.min(earlier).to_string())))
}

/// The records that remove the offsets at which the mirror has truncated the partitions.
fn forget_cuts(image: &Image, topic: &TopicImage) -> Vec<VersionedRecord> {
    let mut records = Vec::new();
    for (partition, _) in topic.partitions.iter() {
        if mirrors::cut(image, topic.id, partition).is_some() {
            records.push(entry_record(mirrors::cut_key(topic.id, partition), None));
        }
    }
    records
}

fn is_on(value: Option<&str>) -> bool {
    value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// The topic settings in the plan of a request that starts mirroring.
fn settings_in(resource: &AlterConfigsResource) -> impl Iterator<Item = AlterableConfig> {
    resource.configs.iter().filter_map(|config| {
        let name = config.name.strip_prefix("config.").filter(|name| !EXCLUDED.contains(name))?;
        Some(AlterableConfig { name: name.to_owned(), ..config.clone() })
    })
}

fn excluded_setting_error(topic: &str, key: &str) -> ApiError {
    let text = format!("Topic '{topic}' cannot be mirrored into and have {key}=true.");
    ApiError::new(ErrorCode::InvalidConfig, text)
}

/// Returns the records of a settings change unchanged, or an error if they conflict with a mirror.
pub(super) fn check_settings(image: &Image, records: Vec<VersionedRecord>) -> Decided {
    for (record, _) in &records {
        // Refuse mirror keys as settings: one could change a link's owner, whose permissions the sync uses.
        if matches!(record, MetadataRecord::Config(config) if config.name.starts_with(setting::MIRROR))
        {
            return Err(invalid("The state of cluster mirrors cannot be changed as a setting."));
        }
        if let MetadataRecord::Config(config) = record
            && config.resource_type == ResourceType::TOPIC.0
            && EXCLUDED.contains(&config.name.as_str())
            && is_on(config.value.as_deref())
            && mirrors::is_mirrored(image, &config.resource_name)
        {
            return Err(excluded_setting_error(&config.resource_name, &config.name));
        }
    }
    Ok(records)
}

/// Refuses to add partitions to a mirrored topic: its source determines the count.
pub(super) fn check_growth(image: &Image, topic: &str) -> Result<(), ApiError> {
    if mirrors::is_mirrored(image, topic) {
        return Err(policy_violation(format!(
            "Topic '{topic}' is mirrored: add partitions at its source."
        )));
    }
    if vltava_metadata::switches::is_fenced(image, topic) {
        return Err(policy_violation(format!("Topic '{topic}' is fenced.")));
    }
    Ok(())
}

/// Pauses, resumes, stops or recovers the mirroring of a topic, as `action` says. See the diagram
/// in this file's header.
fn decide_phase(image: &Image, resource: &AlterConfigsResource, action: &str) -> Decided {
    use Phase::{Draining, Mirroring, Paused, Sealing, Stopped};
    let name = resource.resource_name.as_str();
    let topic = image.topics.by_name(name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let before = mirrors::mirror_of(image, topic.id)
        .ok_or_else(|| invalid(format!("Topic '{name}' is not mirrored.")))?;

    let mut after = before.clone();
    let mut records = Vec::new();
    // The source does not know of a stop, and would go on taking writes. If asked for, note that its
    // topic is to be fenced afterwards. That makes no sense for a topic with another name, which
    // does not take the place of its source.
    let fences = is_on(entry_of(resource, FENCE)) && before.source_name.is_none();
    let fence_due = fences.then_some(Handover::FenceDue);
    // A switch that is bringing the clients to this cluster needs the mirror to keep running.
    let switch = vltava_metadata::switches::arriving(image, &before.link);
    match (action, before.phase) {
        ("pause" | "stop", Mirroring) if switch.is_some() => {
            return Err(policy_violation(
                "A switch is under way: finish it, or take it back.".to_owned(),
            ));
        }
        ("pause", Mirroring | Paused) => after.phase = Paused,
        ("resume", Mirroring | Paused | Draining) => {
            after.phase = Mirroring;
            after.handover = None;
            // During a drain, each partition stores the position at which it stops. The drain is
            // called off, so these positions no longer apply.
            records =
                change_partition_states(image, topic, |stored| Stored { stop: None, ..stored });
        }
        ("stop", Mirroring | Paused | Draining) => {
            after.phase = Draining;
            after.handover = fence_due;
        }
        // A failover: stop without waiting for the source, which may be unreachable.
        ("stop-now", Mirroring | Paused | Draining) => {
            after.phase = Sealing;
            after.handover = fence_due;
            // A failover also ends a switch that is under way, without the other cluster.
            if let Some((peer, switch)) = switch {
                records.push(switches::abandon_switch(peer, switch));
            }
        }
        // The operator asks afterwards for the fence that the stop has left out.
        ("stop-now", Sealing | Stopped) if is_on(entry_of(resource, FENCE_STOPPED)) => {
            if before.handover.is_none() && before.source_name.is_none() {
                after.handover = Some(Handover::FenceDue);
            }
        }
        // Otherwise a repeated stop changes nothing.
        ("stop" | "stop-now", Sealing | Stopped) => {}
        // Lets failed partitions try again. With `truncate` they may remove records that the source
        // lacks.
        ("recover", Mirroring | Paused | Draining) => {
            let truncate = is_on(entry_of(resource, TRUNCATE));
            after.may_cut |= truncate;
            records = change_partition_states(image, topic, |stored| stored.recovered(truncate));

            // The broker has found that the link now leads to a standby of the source. A switch
            // that is under way needs the source with which it has begun.
            if let Some(successor) = entry_of(resource, SUCCESSOR).and_then(Mirror::decode)
                && successor.generation > before.generation
                && successor.source_cluster.len() <= CLUSTER_ID_BYTES_MAX
                && switch.is_none()
            {
                after.follow(successor);
            }
        }
        ("pause" | "resume" | "recover", phase) => {
            let phase = phase.name();
            return Err(invalid(format!("Cannot {action} topic '{name}': it is {phase}.")));
        }
        _ => return Err(invalid("Unknown action for a mirrored topic.")),
    }

    if after != before {
        records.push(mirror_record(topic.id, &after));
    }
    Ok(records)
}

/// The record that gives a partition its next leader epoch, or `epoch_min` if that is higher.
pub(super) fn raise_epoch(
    image: &Image,
    id: TopicId,
    partition: PartitionId,
    current: &PartitionRegistration,
    epoch_min: LeaderEpoch,
) -> Result<VersionedRecord, ApiError> {
    if epoch_min > EPOCH_MAX {
        return Err(invalid(format!(
            "The leader epoch {epoch_min} is too high: a mirror may set at most {EPOCH_MAX}."
        )));
    }
    // A PartitionChangeRecord can raise the epoch only by one. A PartitionRecord can set any epoch.
    let mut raised = current.clone();
    raised.leader_epoch = current.leader_epoch.saturating_add(1).max(epoch_min);
    raised.partition_epoch = current.partition_epoch.wrapping_add(1);
    let version = image.features.metadata_version();
    let elr = image.features.level(ELR_VERSION) >= 1;
    let record = records::partition_record(&raised, id, partition, version, elr);
    Ok((MetadataRecord::Partition(record), version.partition_record_version()))
}

/// Stores the mirror state that a partition's leader reports, and raises the leader epoch. The
/// report must name the current leader epoch, and fit the phase of the topic's `mirror`.
fn decide_partition(
    image: &Image,
    id: TopicId,
    partition: PartitionId,
    mirror: Mirror,
    resource: &AlterConfigsResource,
) -> Decided {
    let phase = mirror.phase;
    let current =
        image.topics.partition_by_id(id, partition).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    if current.leader_epoch != parse_entry::<LeaderEpoch>(resource, "leader.epoch")? {
        return Err(ErrorCode::FencedLeaderEpoch.into());
    }

    let stored = Stored::decode(entry_of(resource, "state").unwrap_or_default());
    // A partition's `stop` says where its mirrored records end. It may have one only while the
    // topic is `Draining` or `Sealing`, and a sealed one only in `Sealing`. A stopped topic takes
    // no reports.
    let fits_phase = match &stored.stop {
        Some(stop) => phase == Phase::Sealing || (phase == Phase::Draining && !stop.is_sealed),
        None => phase != Phase::Stopped,
    };
    if !fits_phase {
        return Err(invalid("The mirror report does not match the topic's current state."));
    }

    // The new leader epoch is the next one, or the report's `epoch.min` if that is higher.
    let raised = raise_epoch(image, id, partition, current, parse_entry(resource, "epoch.min")?)?;
    let mut records = vec![partition_state_record(id, partition, &stored), raised];
    records.extend(cut_record(image, id, partition, &stored));
    // `is_in_order` marks a graceful stop, for which the source has confirmed the end offsets. If
    // this partition's end changes afterwards, the stop is not graceful. After an unclean election
    // or a power failure, the leader may lack confirmed records. If it has more, a producer is
    // still writing to the source.
    if mirror.is_in_order
        && stop_offset(&stored) != stop_offset(&mirrors::stored(image, id, partition))
    {
        records.push(mirror_record(id, &Mirror { is_in_order: false, ..mirror }));
    }
    Ok(records)
}

/// The offset at which the partition's mirrored records end, once it has stopped taking more.
fn stop_offset(stored: &Stored) -> Option<Offset> {
    stored.stop.as_ref().map(|stop| stop.at.offset)
}

/// Whether there are at most `max` resources, and all have the type `kind`.
fn are_all(resources: &[AlterConfigsResource], kind: i8, max: usize) -> bool {
    resources.len() <= max && resources.iter().all(|resource| resource.resource_type == kind)
}

impl Machine {
    /// Decides on IncrementalAlterConfigs, which also carries the changes of mirrors, tables and
    /// captures.
    pub(super) fn alter_settings(
        &mut self,
        request: &IncrementalAlterConfigsRequest,
        requester: &RequestContext,
        permits: Permits<'_>,
    ) -> Decision<IncrementalAlterConfigsResponse> {
        if let [resource @ AlterConfigsResource { resource_type: TABLE_RESOURCE, .. }] =
            &request.resources[..]
        {
            return crate::tables::swap(self.image(), resource, request.validate_only);
        }
        if let [resource @ AlterConfigsResource { resource_type: CAPTURE_RESOURCE, .. }] =
            &request.resources[..]
        {
            return crate::captures::alter(self.image(), &self.config, request, resource);
        }
        if request.resources.iter().any(|resource| is_mirror_resource(resource.resource_type)) {
            self.alter_mirrors(request, permits)
        } else {
            configs::incremental_alter(self.image(), &self.config, request, requester)
        }
    }

    /// Decides on a request with mirror resources. Each resource has its own result.
    fn alter_mirrors(
        &mut self,
        request: &IncrementalAlterConfigsRequest,
        permits: Permits<'_>,
    ) -> Decision<IncrementalAlterConfigsResponse> {
        // All resources are decided on the same state, so none may depend on another. So a request
        // may have several resources only if all are brokers' reports, or all are changes of
        // different topics. Their number is limited, and so is that of the topics' records.
        let resources = &request.resources;
        let are_reports = are_all(resources, REPORT, REPORTS_MAX);
        let are_topics = are_all(resources, TOPIC, TOPICS_MAX);

        let mut records = Vec::new();
        let mut responses = Vec::new();
        let mut seen = BTreeSet::new();
        let mut tenant_usage = TenantUsage::default();
        for resource in resources {
            let may_share_request =
                resources.len() == 1 || are_reports || (are_topics && records.len() < RECORDS_MAX);
            // Each name, and each id for a new topic, may appear once. Names that differ only in
            // `.` and `_` count as the same, because such topics would collide.
            let mut is_first = seen.insert(resource.resource_name.replace('.', "_"));
            if is_first && let Some(id) = entry_of(resource, "new.id") {
                is_first = seen.insert(format!("id {id}"));
            }

            let decided = if !may_share_request || !is_first {
                Err(invalid(SEND_ALONE))
            } else if entry_of(resource, ACTION) == Some("start") {
                // Starting a mirror may create a topic, which counts towards its tenant's limit.
                self.decide_mirror(resource, permits).and_then(|new| {
                    tenant_usage.admit(self.image(), &resource.resource_name, new, permits)
                })
            } else {
                self.decide_mirror(resource, permits)
            };

            responses.push(resource_response(resource, &take_records(decided, &mut records)));
        }

        if request.validate_only {
            records.clear();
        }
        let mut response = IncrementalAlterConfigsResponse { responses, ..Default::default() };
        if are_reports {
            response.unknown_tags.push(tag::DECIDED_AT, &(self.next_offset - 1).to_be_bytes());
        }
        Decision::atomic(records, response)
    }

    /// Passes a mirror resource to the handler of its type and action.
    fn decide_mirror(&mut self, resource: &AlterConfigsResource, permits: Permits<'_>) -> Decided {
        let action = entry_of(resource, ACTION).unwrap_or_default();
        match resource.resource_type {
            LINK => {
                let mut records = decide_link(self.image(), &self.config, resource, action)?;
                records.extend(self.claim_producer_id_range());
                Ok(records)
            }
            REPORT if action == "copies" => store_copy_origins(self.image(), resource),
            REPORT if action == "secret" => store_fingerprint(self.image(), resource),
            SWITCH if action == "unfence" => Ok(self.unfence_cluster()),
            SWITCH if action == "coordinators" => self.raise_coordinators(resource),
            SWITCH => self.decide_switch(resource),
            TOPIC if matches!(action, "fence" | "open") => self.decide_writes(resource, action),
            TOPIC if action == "start" => self.start_mirror(resource),
            TOPIC => decide_phase(self.image(), resource, action),
            REPORT => self.decide_report(resource, action, permits),
            _ => Err(invalid("This kind of resource cannot be changed.")),
        }
    }

    /// Starts mirroring into a topic, and creates the topic if it does not exist.
    ///
    /// The broker has queried the source, and added the resulting *plan* to the request. A plan
    /// that was made for another state of the link or the topic is refused, so that the client
    /// tries again.
    ///
    /// What happens depends on the topic of that name:
    ///
    /// - If there is none, it is created.
    /// - If it is already mirroring the same source topic over the same link, nothing changes.
    /// - If it has any other mirror that has not stopped, the request is refused.
    /// - Otherwise it keeps existing, and becomes a mirrored topic.
    fn start_mirror(&mut self, resource: &AlterConfigsResource) -> Decided {
        let name = resource.resource_name.as_str();
        let plan = entry_of(resource, "plan")
            .and_then(Mirror::decode)
            .ok_or_else(|| invalid("Only a broker can start a mirror."))?;
        // With `may_cut`, an existing topic may remove the records that its source does not have.
        let may_cut = is_on(entry_of(resource, TRUNCATE));
        let mirror =
            Mirror { phase: Phase::Mirroring, may_cut, is_in_order: false, handover: None, ..plan };

        let link = mirrors::link(self.image(), &mirror.link)
            .ok_or_else(|| link_not_found(&mirror.link))?;
        // A link with a prefix renames its topics, and the plan must agree with that.
        if link.prefix().is_some() != mirror.source_name.is_some() {
            return Err(changed_meanwhile(name));
        }
        if mirror.source_cluster.len() > CLUSTER_ID_BYTES_MAX {
            return Err(invalid(format!(
                "The source's cluster id is too long: it may have {CLUSTER_ID_BYTES_MAX} bytes."
            )));
        }
        // Internal topics are refused. They include the remote log metadata topic, which brokers
        // write as ordinary clients, and a mirrored topic takes no writes of clients.
        if is_topic_of_nodes(name) {
            return Err(invalid(format!("The internal topic '{name}' cannot be mirrored.")));
        }

        // The id of the local topic that the broker saw when it made the plan; zero if it saw none.
        let planned_for = entry_of(resource, "topic.id").and_then(|id| id.parse::<TopicId>().ok());
        let Some(topic) = self.topic(name).map(Arc::clone) else {
            // Refuse a request planned for a topic that was deleted since: it lacks the source's settings.
            return if planned_for.is_some_and(|id| !id.is_zero()) {
                Err(changed_meanwhile(name))
            } else {
                self.create_mirrored(resource, &mirror)
            };
        };

        let image = self.image();
        if is_unreadable(image, &mirrors::topic_key(topic.id)) {
            return Err(policy_violation(format!(
                "Topic '{name}' has a mirror whose state was written by a later release of \
                 Vltava. Upgrade the controllers, then try again."
            )));
        }
        let existing = mirrors::mirror_of(image, topic.id);
        match &existing {
            // A repeated request succeeds without records.
            Some(existing)
                if existing.phase == Phase::Mirroring && existing.link == mirror.link =>
            {
                let is_same = existing.source_cluster == mirror.source_cluster
                    // The id is zero if the source has no topic ids.
                    && (existing.source_topic.is_zero()
                        || existing.source_topic == mirror.source_topic);
                let text =
                    "is mirrored from another topic of that name: first stop it with --stop --now";
                return if is_same {
                    Ok(Vec::new())
                } else {
                    Err(policy_violation(format!("Topic '{name}' {text}.")))
                };
            }
            Some(existing) if existing.phase != Phase::Stopped => {
                let link = &existing.link;
                let phase = existing.phase.name();
                return Err(policy_violation(format!(
                    "Topic '{name}' already belongs to the cluster mirror '{link}': it is {phase}."
                )));
            }
            _ => {}
        }

        // The generation counts the starts of the topic's mirrors. A plan whose generation is not
        // above the stored one was made before the latest start.
        let is_outdated = existing.is_some_and(|existing| existing.generation >= mirror.generation);
        if is_outdated || planned_for != Some(topic.id) {
            return Err(changed_meanwhile(name));
        }
        // A mirrored topic must keep its records in its replicas, which rules out
        // `diskless.enable`.
        let excluded_key = EXCLUDED
            .into_iter()
            .find(|key| is_on(image.configs.value(ResourceType::TOPIC, name, key)));
        if let Some(key) = excluded_key {
            return Err(excluded_setting_error(name, key));
        }
        self.mirror_existing_topic(resource, &topic, &mirror)
    }

    /// The records that make a mirror of an existing topic. The plan has an entry for each
    /// partition, in order, with the offset up to which the partition keeps its own records.
    fn mirror_existing_topic(
        &self,
        resource: &AlterConfigsResource,
        topic: &TopicImage,
        mirror: &Mirror,
    ) -> Decided {
        let mut planned = resource.configs.iter().filter(|config| config.name == "partition");
        let mut records = self.planned_settings(resource)?;
        records.push(mirror_record(topic.id, mirror));
        records.extend(switches::unfence_for_mirror(self.image(), topic.id, resource)?);

        for (partition, _) in topic.partitions.iter() {
            let text = planned.next().and_then(|config| config.value.as_deref());
            let stored = Stored::decode(text.unwrap_or_default()).planned();
            if stored.keep.is_none() {
                return Err(changed_meanwhile(&topic.name));
            }
            records.push(partition_state_record(topic.id, partition, &stored));
            let cut = stored.keep.map(|keep| keep.offset.to_string());
            records.push(entry_record(mirrors::cut_key(topic.id, partition), cut));
        }
        Ok(records)
    }

    /// The records for the settings that an existing topic must have before the source's records
    /// arrive. The broker has put them into `resource`, the request that starts the mirror. They
    /// pass the same checks as a client's change of settings.
    fn planned_settings(&self, resource: &AlterConfigsResource) -> Decided {
        let resource = AlterConfigsResource {
            resource_type: ResourceType::TOPIC.0,
            resource_name: resource.resource_name.clone(),
            configs: settings_in(resource).collect(),
            ..Default::default()
        };
        if resource.configs.is_empty() {
            return Ok(Vec::new());
        }

        let request =
            IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
        let decision = configs::incremental_alter(
            self.image(),
            &self.config,
            &request,
            &RequestContext::default(),
        );
        match decision.reply.responses.into_iter().find(|response| response.error_code != 0) {
            Some(response) => {
                Err(ApiError { code: ErrorCode::InvalidConfig, message: response.error_message })
            }
            None => Ok(decision.records),
        }
    }

    /// Creates the topic together with its mirror state, so that it never accepts a write of a
    /// client.
    fn create_mirrored(&mut self, resource: &AlterConfigsResource, mirror: &Mirror) -> Decided {
        let configs = settings_in(resource).map(|AlterableConfig { name, value, .. }| {
            CreatableTopicConfig { name, value, ..Default::default() }
        });
        let topic = CreatableTopic {
            name: resource.resource_name.clone(),
            num_partitions: parse_entry(resource, "partitions")?,
            replication_factor: parse_entry(resource, "replication.factor")?,
            configs: configs.collect(),
            ..Default::default()
        };

        // Use the id that the plan asks for, because some clients fail when a topic changes its id.
        // But the topic gets a random id in these cases:
        // - The id is reserved (`ZERO`, `ONE`).
        // - A present, deleted or formerly mirrored ("retired") topic has had the id: a broker that
        //   was away may still have an old log with it.
        // - Some node does not support switches.
        let image = self.image();
        let id = parse_entry::<TopicId>(resource, "new.id").ok().filter(|id| {
            ![TopicId::ZERO, TopicId::ONE].contains(id)
                && image.topics.by_id(*id).is_none()
                && !image.removals.has(*id)
                && !undo::has_deletion(image, *id)
                && !image.configs.copies().contains_key(&mirrors::retired_key(*id))
                && support::SWITCH.node_without(image, &self.config).is_none()
        });

        let (id, mut records) = self.create_with_id(&topic, id)?;
        records.push(mirror_record(id, mirror));
        Ok(records)
    }

    /// Handles a broker's report about a mirrored topic. The resource's name is the topic's id, or
    /// `ID:PARTITION` for the state of one partition.
    ///
    /// | action | what the broker reports or asks for |
    /// |---|---|
    /// | `confirm` | is its view of the mirror's state current? |
    /// | `grow` | the source topic has more partitions |
    /// | `rewound` | the groups' offsets are moved back to where the logs were cut |
    /// | `reopen` | the partitions must forget where they were to stop |
    /// | `seal` | the source has confirmed the end offsets of all partitions |
    /// | `finish` | all partitions are sealed |
    /// | `fenced`, `unfenced` | whether the source topic was fenced after a stop, or again after a switch |
    fn decide_report(
        &mut self,
        resource: &AlterConfigsResource,
        action: &str,
        permits: Permits<'_>,
    ) -> Decided {
        let name = resource.resource_name.as_str();
        let (id, partition) = name.split_once(':').unwrap_or((name, ""));
        let topic = id
            .parse()
            .ok()
            .and_then(|id| self.topic_by_id(id))
            .map(Arc::clone)
            .ok_or(ErrorCode::UnknownTopicId)?;

        let image = self.image();
        let mirror = mirrors::mirror_of(image, topic.id).ok_or(ErrorCode::UnknownTopicId)?;
        if let Ok(partition) = partition.parse() {
            return decide_partition(image, topic.id, partition, mirror, resource);
        }

        if action == "confirm" {
            // The task that copies the source's settings has only its broker's metadata, which may
            // be stale. So before it writes, it asks whether the mirror state that it sees is
            // current.
            let believed = entry_of(resource, "state").and_then(Mirror::decode);
            return if believed == Some(mirror) {
                Ok(Vec::new())
            } else {
                Err(changed_meanwhile(&topic.name))
            };
        }

        let stored = mirrors::all_stored(image, &topic);
        // `Some` only if every partition has reported where it stops.
        let stops: Option<Vec<_>> = stored.into_iter().map(|(_, stored)| stored.stop).collect();
        match (action, mirror.phase, stops) {
            ("grow", Phase::Mirroring | Phase::Draining, _) => {
                let name = topic.name.to_string();
                let count = parse_entry(resource, "partitions")?;
                let grown =
                    CreatePartitionsTopic { name, count, assignments: None, ..Default::default() };
                if count <= 100_000 {
                    let records = self.grow(&grown)?;
                    permits.charge(tenants::count_new_partitions(&records))?;
                    Ok(records)
                } else {
                    Err(invalid(format!(
                        "The source has {count} partitions, and a mirrored topic may have 100000."
                    )))
                }
            }
            // The offsets at which the logs were cut are no longer needed. The generation counts
            // the mirror's starts, so comparing it rejects a late report about an earlier start.
            ("rewound", ..) if parse_entry::<i64>(resource, "generation")? == mirror.generation => {
                // A log may have been cut since. Brokers of earlier releases send no checksum.
                let checksum = parse_entry::<i64>(resource, "cuts").ok();
                if checksum.is_some() && checksum != mirrors::cuts_checksum(image, topic.id) {
                    return Ok(Vec::new());
                }
                Ok(forget_cuts(image, &topic))
            }
            ("reopen", Phase::Draining, _) => {
                Ok(change_partition_states(image, &topic, |stored| Stored { stop: None, ..stored }))
            }
            ("seal", Phase::Draining, Some(stops)) => {
                // The stored end offsets must be those that the source confirmed, not those of a later stop request.
                // The request has only their sum, as a checksum.
                let sum = stops.iter().fold(0, |sum: i64, stop| sum.wrapping_add(stop.at.offset));
                if sum != parse_entry::<i64>(resource, "ends")? {
                    return Err(invalid(
                        "The partitions' end offsets have changed since the source confirmed them.",
                    ));
                }
                let sealing = Mirror { phase: Phase::Sealing, is_in_order: true, ..mirror };
                Ok(vec![mirror_record(topic.id, &sealing)])
            }
            ("finish", Phase::Sealing, Some(stops)) if stops.iter().all(|stop| stop.is_sealed) => {
                // If clients were sent to the source, this cluster serves them again after its last
                // mirror.
                let mut records = Vec::from_iter(switches::end_redirection(image, &mirror.link));
                records.push(mirror_record(topic.id, &Mirror { phase: Phase::Stopped, ..mirror }));
                Ok(records)
            }
            ("fenced" | "unfenced", Phase::Stopped, _)
                if parse_entry::<i64>(resource, "generation")? == mirror.generation =>
            {
                Ok(switches::note_fencing(topic.id, mirror, action))
            }
            _ => Err(invalid("The mirror report does not match the topic's current state.")),
        }
    }
}
