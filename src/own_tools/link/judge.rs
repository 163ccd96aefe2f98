//! Compares the source of a cluster mirror with its destination. Pure.
//!
//! An obstacle is something that works at the source and would not after a switch. A difference is something that would
//! work differently.
//!
//! A cluster mirror, or *link*, copies topics from a source cluster to a destination, and its *sync*
//! copies settings, offsets and ACLs. In a switch or a failover the clients move to the destination,
//! which is called "here". Each note has a level, a kind, a subject, a cause, and advice (`next`).

use std::collections::{BTreeMap, BTreeSet};

use super::look::{Acl, Asked, Groups, Names, Schemas, Side, Topic, VALIDATIONS};
use crate::mirrors::report::{LAGGING_MS, problem};
use crate::takeover::check::report::Level::{Difference, Obstacle, Unchecked};
use crate::takeover::check::report::{Findings, Level, list_some};
use crate::units;
use vltava_config::master_key;
use vltava_metadata::masks::{self, strategies, tags_in};
use vltava_protocol::mirrors::link::{Filter, remote_kind};
use vltava_protocol::mirrors::link_sync::{Part, SyncStatus};
use vltava_protocol::mirrors::state::{Described, Phase, State};
use vltava_protocol::types::{APPLIED_TOPIC, Millis, is_topic_of_nodes};

/// A larger clock skew is reported.
const SKEW_MAX_MS: Millis = 5_000;
const DESCRIBE: &str = "vltava cluster-mirrors --describe shows each partition";
const CONFIGURE_ADVICE: &str = "change the setting at the destination: vltava configs --alter";
const SETTING_ADVICE: &str = "see the sync status in vltava cluster-mirrors --describe; a setting in mirror.topic.properties.exclude is \
     changed with vltava configs --alter";
const UNNEEDED: &str = "nothing, unless clients use them too";
const COPY_ADVICE: &str =
    "see the sync status in vltava cluster-mirrors --describe, and mirror.groups.include";

/// The differences that a person has accepted.
pub(super) struct Accepted {
    /// The topics that may be in object storage at the source.
    pub(super) remote_topics: Filter,
    /// The names of the users that only the source cluster needs, such as the user that the link logs in as.
    pub(super) source_users: Names,
    /// Whether records may lack the fields that the source has masked.
    pub(super) masked_records: bool,
    /// The source's topics that this link need not mirror.
    pub(super) left_out: Names,
    /// The groups that may be ahead at the destination.
    pub(super) groups_ahead: Names,
}

impl Accepted {
    fn has_user(&self, name: &str) -> bool {
        self.source_users.contains(name.strip_prefix("User:").unwrap_or(name))
    }
}

/// The common part of equal findings: their level, kind, cause and next step.
type Rule = (Level, &'static str, String, &'static str);

/// The findings, each with the names that it affects, so that a thousand topics with one fault make one line.
#[derive(Default)]
struct Notes(Vec<(Rule, Vec<String>)>);

impl Notes {
    /// Notes a finding about `place`, such as a topic. `next` is the advice.
    fn add(
        &mut self,
        level: Level,
        kind: &'static str,
        place: impl ToString,
        cause: impl ToString,
        next: &'static str,
    ) {
        let rule = (level, kind, cause.to_string(), next);
        match self.0.iter_mut().find(|(known, _)| *known == rule) {
            Some((_, places)) => places.push(place.to_string()),
            None => self.0.push((rule, vec![place.to_string()])),
        }
    }

    /// Returns the answers of the source and the destination, if both have given one. Otherwise notes
    /// that this `kind` of thing is unchecked.
    fn both<'a, T>(
        &mut self,
        kind: &'static str,
        in_source: &'a Asked<T>,
        in_destination: &'a Asked<T>,
    ) -> Option<(&'a T, &'a T)> {
        for (side, answer) in [("source", in_source), ("destination", in_destination)] {
            if let Err(why) = answer {
                let next = "ask while all brokers answer, as a user who may describe them; or compare them by hand";
                self.add(Unchecked, kind, format!("{kind} of the {side}"), why, next);
            }
        }
        in_source.as_ref().ok().zip(in_destination.as_ref().ok())
    }
}

/// Finds everything that would go wrong if clients moved from the source to the destination.
/// `mirrors` are the topics of the link, and `accepted` turns some obstacles into mere differences.
///
/// Checks which topics are mirrored, then the progress and the settings of each, and then what
/// belongs to a whole cluster: the offsets of groups, permissions, schemas and clocks.
pub(super) fn judge(
    source: &Side,
    destination: &Side,
    mirrors: &[Described],
    accepted: &Accepted,
) -> Findings {
    let mut notes = Notes::default();
    let running: Vec<_> =
        mirrors.iter().filter(|described| described.mirror.phase != Phase::Stopped).collect();
    let running_topics: BTreeSet<_> =
        running.iter().map(|described| described.topic.as_str()).collect();
    let mut shared_topics = running_topics.clone();
    // The topics that the source mirrors from the destination are in both clusters too, and a
    // consumer group that moves needs its offsets in them.
    if !running.is_empty() {
        shared_topics.extend(source.mirrored_back.iter().flatten().map(String::as_str));
    }
    check_coverage(&mut notes, source, destination, &shared_topics, accepted);

    for described in running {
        check_progress(&mut notes, described);
        let name = &described.topic;
        check_masked_records(&mut notes, described, accepted);

        match source.topics.get(name).zip(destination.topics.get(name)) {
            // The settings are empty if the user may not read them.
            Some((in_source, in_destination))
                if !in_source.settings.is_empty() && !in_destination.settings.is_empty() =>
            {
                compare_replicas(&mut notes, name, in_source, in_destination);
                compare_settings(&mut notes, name, in_source, in_destination);
                compare_features(&mut notes, name, in_source, in_destination, accepted);
                compare_masks(&mut notes, name, in_source, in_destination);
            }
            _ => {
                let cause = "a cluster does not show the topic or its settings";
                notes.add(Unchecked, "settings", name, cause, "ask as a user who may see them");
            }
        }
    }

    // `both` returns `None`, and notes the groups as unchecked, if a cluster has not answered.
    if let Some((in_source, in_destination)) =
        notes.both("groups", &source.groups, &destination.groups)
    {
        compare_groups(&mut notes, in_source, in_destination, &shared_topics);
        check_groups_ahead(&mut notes, in_source, in_destination, &running_topics, accepted);
    }
    compare_rights(&mut notes, source, destination, accepted);
    compare_registries(&mut notes, source, destination);
    compare_clocks(&mut notes, source.clock_ms.zip(destination.clock_ms));

    // Equal notes on different subjects make one finding, which names some of those subjects.
    let mut findings = Findings::default();
    let Notes(grouped) = notes;
    for ((level, kind, cause, next), places) in grouped {
        findings.add(level, kind, list_some(places), cause, next);
    }
    findings
}

/// Adds the work that the link's sync has not done.
pub(super) fn sync(findings: &mut Findings, status: &SyncStatus) {
    for (part, outcome) in status.parts.iter().filter(|(part, _)| **part != Part::Fence) {
        if let Some(why) = &outcome.problem {
            findings.obstacle(
                "sync",
                format!("the sync of {}", part.name()),
                why,
                "remove the cause: the next round tries again",
            );
        }
    }
}

/// Whether a cluster has withheld information that could hide an obstacle.
pub(super) fn may_hide_obstacles(findings: &Findings, has_registries: bool) -> bool {
    findings.with_level(Unchecked).any(|finding| match finding.kind {
        "clocks" | "quotas" => false,
        "schemas" => has_registries,
        _ => true,
    })
}

/// Notes a mirror whose records have arrived without some fields. The source hides (masks) those
/// from users who lack a permission, such as the link's user.
fn check_masked_records(notes: &mut Notes, described: &Described, accepted: &Accepted) {
    if described.partitions.iter().any(|status| status.stored.masked_from.is_some()) {
        let cause = "records have arrived without their masked fields, and a failover loses them";
        let next = "give the link's user Read on /tags/TAG/TOPIC and mirror the topic again, or set \
                    mirror.accept.masked.records=true";
        let level = if accepted.masked_records { Difference } else { Obstacle };
        notes.add(level, "masks", &described.topic, cause, next);
    }
}

/// Notes the source's topics that are not among the `mirrored` ones, and a source that cannot be
/// fenced, which means made to refuse writes.
fn check_coverage(
    notes: &mut Notes,
    source: &Side,
    destination: &Side,
    mirrored: &BTreeSet<&str>,
    accepted: &Accepted,
) {
    let next = "vltava cluster-mirrors --start, if clients need them";
    if mirrored.is_empty() {
        notes.add(Obstacle, "topics", "the cluster mirror", "it mirrors no topic", next);
    }

    // `mirrored_back` lists the topics that the source mirrors from the destination. A source that
    // cannot answer this question does not support fencing either.
    let supports_fencing = source.mirrored_back.is_some();
    if !supports_fencing {
        let cause = "it runs Apache Kafka, or Vltava up to 0.3.0, so it cannot be fenced and sends no client on";
        notes.add(
            Difference,
            "fence",
            "the source",
            cause,
            "stop its producers yourself, before --stop or after a failover",
        );
    }

    // A cluster's private topics hold its own state, and are not meant to be mirrored.
    let is_private =
        |name: &str| is_topic_of_nodes(name) || ["_schemas", APPLIED_TOPIC].contains(&name);
    let names = source.topics.keys().filter(|name| !is_private(name));
    for name in names.filter(|name| !mirrored.contains(name.as_str())) {
        let cause = if destination.topics.contains_key(name) {
            "in both clusters, but not mirrored by this link"
        } else {
            "not mirrored: missing after a fail-over"
        };
        if accepted.left_out.contains(name) {
            notes.add(Difference, "topics", name, cause, next);
        } else {
            let next = "mirror them with --start, and later ones with mirror.topics.include; or name them in \
                        mirror.topics.exclude";
            notes.add(Obstacle, "topics", name, cause, next);
        }
    }
}

/// Notes the partitions of a mirrored topic that are not being copied or lag by too long, and the
/// number of records that have not arrived yet.
fn check_progress(notes: &mut Notes, Described { topic, mirror, partitions }: &Described) {
    for status in partitions {
        let partition = format!("{topic}-{}", status.partition);
        let is_late = status.lag_ms.is_some_and(|ms| ms >= LAGGING_MS);
        // The first problem that applies is noted. Most are obstacles, since records would be lost.
        let (level, kind, cause) = match (status.state(mirror.phase), problem(status)) {
            (State::Failed, why) => (Obstacle, "state", format!("failed: {}", why.unwrap_or(""))),
            (State::Paused, _) => (Obstacle, "state", "paused: new records would be lost".into()),
            _ if status.leader.is_none() => (Obstacle, "state", "no leader answers".into()),
            (State::Stopping, _) => (Difference, "state", "a stop has begun".into()),
            (_, Some(why)) => (Obstacle, "state", format!("not copied now: {why}")),
            _ if status.lag().is_none() => {
                (Obstacle, "state", "the source has not answered yet".into())
            }
            _ if is_late => {
                let limit = units::span(LAGGING_MS);
                (Obstacle, "lag", format!("more than {limit} of records would be lost"))
            }
            _ => continue,
        };
        notes.add(level, kind, partition, cause, DESCRIBE);
    }

    let lag: i64 = partitions.iter().filter_map(|status| status.lag()).sum();
    if lag > 0 {
        let cause = "this many records have not arrived yet, and a fail-over would lose them";
        notes.add(Difference, "lag", format!("{topic} ({lag})"), cause, DESCRIBE);
    }
}

/// A numeric setting; an unlimited one counts as the largest value.
fn limit(topic: &Topic, key: &str) -> Option<u64> {
    let number: i64 = topic.settings.get(key)?.parse().ok()?;
    Some(u64::try_from(number).unwrap_or(u64::MAX))
}

/// The replicas that a write with acks=all needs. A partition with fewer needs them all.
fn replicas_needed(topic: &Topic) -> usize {
    let set = topic.settings.get("min.insync.replicas");
    set.and_then(|value| value.parse::<usize>().ok()).unwrap_or(1).min(topic.replicas)
}

/// Notes where a topic has fewer partitions at the destination, or less redundancy.
fn compare_replicas(notes: &mut Notes, name: &str, in_source: &Topic, in_destination: &Topic) {
    let kind = "min.insync.replicas";
    if in_destination.partitions < in_source.partitions {
        let cause = "the source has more partitions, whose records would be lost";
        notes.add(Obstacle, "partitions", name, cause, DESCRIBE);
    }
    if in_destination.in_sync < replicas_needed(in_destination) {
        let cause = "fewer replicas are in sync than min.insync.replicas: a stop would not finish";
        notes.add(Obstacle, kind, name, cause, "vltava cluster status names the brokers");
    } else if replicas_needed(in_destination) < replicas_needed(in_source) {
        let here = replicas_needed(in_destination);
        let there = replicas_needed(in_source);
        let cause = format!("acks=all waits for {here} of the replicas, at the source for {there}");
        notes.add(Difference, kind, name, cause, "raise min.insync.replicas, or add replicas");
    } else if in_destination.replicas == replicas_needed(in_destination)
        && in_source.replicas > replicas_needed(in_source)
    {
        let cause = "writes stop when one broker is away, unlike at the source";
        notes.add(Difference, kind, name, cause, "add replicas: vltava reassign-partitions");
    }
}

/// Notes the limits of a topic that are stricter at the destination, and policies that differ.
fn compare_settings(notes: &mut Notes, name: &str, in_source: &Topic, in_destination: &Topic) {
    // The kind of finding, the setting, and the harm if it is lower at the destination.
    let limits = [
        ("retention", "retention.ms", "records are deleted earlier"),
        ("retention", "retention.bytes", "records are deleted earlier"),
        ("compaction", "delete.retention.ms", "tombstones are deleted earlier"),
        ("compaction", "min.compaction.lag.ms", "superseded values are deleted earlier"),
        ("message-size", "max.message.bytes", "large records would be refused"),
        ("message-size", "max.decompressed.message.bytes", "large records would be refused"),
        (
            "timestamps",
            "message.timestamp.after.max.ms",
            "records with future timestamps would be refused",
        ),
        (
            "timestamps",
            "message.timestamp.before.max.ms",
            "records with old timestamps would be refused",
        ),
    ];

    let is_compacted = in_destination
        .settings
        .get("cleanup.policy")
        .is_some_and(|policy| policy.contains("compact"));
    for (kind, key, harm) in limits {
        if kind == "compaction" && !is_compacted {
            continue;
        }
        // `limit` reads a setting as a number, with "unlimited" as the largest.
        if let (Some(here), Some(there)) = (limit(in_destination, key), limit(in_source, key))
            && here < there
        {
            let cause = format!("{key} is lower than at the source: {harm}");
            notes.add(Obstacle, kind, name, cause, SETTING_ADVICE);
        }
    }

    for (level, key) in [(Obstacle, "cleanup.policy"), (Difference, "message.timestamp.type")] {
        let here = list_setting(in_destination, key);
        let there = list_setting(in_source, key);
        if here != there {
            let cause = format!("{key} is {}, at the source {}", list_some(here), list_some(there));
            notes.add(level, "settings", name, cause, SETTING_ADVICE);
        }
    }
}

/// The elements of a setting that is a list, whatever their order.
fn list_setting(topic: &Topic, key: &str) -> Names {
    let Some(value) = topic.settings.get(key) else { return Names::new() };
    vltava_protocol::types::list_items(value).map(|word| word.trim().to_owned()).collect()
}

fn is_encrypted(topic: &Topic) -> bool {
    topic.settings.get("encryption.key").is_some_and(|key| master_key(key).is_some())
}

/// Whether the topic refuses records without a registered schema.
fn is_validated(topic: &Topic) -> bool {
    VALIDATIONS.iter().any(|key| topic.settings.get(*key).is_some_and(|value| value == "true"))
}

/// Compares what a mirror does not take over from its source topic: the topic id, storage in an
/// object store, encryption, and the validation of schemas. `accepted` names the topics that may
/// leave their object store.
fn compare_features(
    notes: &mut Notes,
    name: &str,
    in_source: &Topic,
    in_destination: &Topic,
    accepted: &Accepted,
) {
    // A zero id means that the source has no topic ids.
    if in_source.id != in_destination.id && !in_source.id.is_zero() {
        let cause = "the topic has another id here: running clients of franz-go, and share consumers, need a restart";
        let next = "restart them after the move; or delete a mirror that 0.3.0 or you have created, and start it \
                    again. For a tiered topic, the clusters need different bucket names or prefixes";
        notes.add(Difference, "clients", name, cause, next);
    }

    // A topic whose records are in an object store only at the source is mirrored onto local disks.
    let storage = |topic: &Topic| remote_kind(|key| topic.settings.get(key).map(String::as_str));
    if let Some(kind) = storage(in_source)
        && storage(in_destination) != Some(kind)
    {
        let cause = format!(
            "{kind} at the source: all records are on the disks here, and after a failover there may be no way \
             back into the source's topic"
        );
        let (level, next) = if accepted.remote_topics.matches(name) {
            (Difference, "watch the free disk space")
        } else {
            (Obstacle, "stop the mirror, or accept that in mirror.remote.topics.include")
        };
        notes.add(level, "remote-storage", name, cause, next);
    }

    if is_encrypted(in_source) && !is_encrypted(in_destination) {
        let cause = "only the source has an encryption.key: the records may be unencrypted here";
        let has_chosen =
            in_destination.settings.get("encryption.key").is_some_and(|key| key == "none");
        let level = if has_chosen { Difference } else { Obstacle };
        notes.add(level, "encryption", name, cause, CONFIGURE_ADVICE);
    }

    if is_validated(in_source) && !is_validated(in_destination) {
        let cause = "only the source validates schema ids: any record would be accepted";
        notes.add(Difference, "validation", name, cause, CONFIGURE_ADVICE);
    }
}

/// For a topic with masked fields at the source, notes what readers would lose or see here.
fn compare_masks(notes: &mut Notes, name: &str, in_source: &Topic, in_destination: &Topic) {
    if tags_in(&in_source.settings).next().is_none() {
        return;
    }
    let cause = "the source masks fields: unless the link's user has the right to them, they are blank here, and a \
                 failover loses them";
    let next = "ask the source: vltava why acl User:LINK Read tag:TAG/TOPIC";
    notes.add(Difference, "masks", name, cause, next);

    if strategies(&in_source.settings) != strategies(&in_destination.settings)
        && tags_in(&in_destination.settings).next().is_some()
    {
        let cause = "the strategies for subjects differ: readers without the right to the tags get no values";
        notes.add(Obstacle, "masks", name, cause, CONFIGURE_ADVICE);
    }
    if tags_in(&in_source.settings)
        .any(|tag| tags_in(&in_destination.settings).all(|other| other != tag))
    {
        let cause =
            "masked.tags lacks tags of the source: every reader sees those fields if they arrive";
        notes.add(Difference, "masks", name, cause, SETTING_ADVICE);
    }
    if tags_in(&in_destination.settings).next().is_some() {
        compare_mask_details(notes, name, in_source, in_destination);
    }
}

/// Notes the settings of a topic's masks that the sync leaves to the operator, and that readers
/// without the right to the tags would miss here.
fn compare_mask_details(notes: &mut Notes, name: &str, in_source: &Topic, in_destination: &Topic) {
    let has_secret = |topic: &Topic| !masks::listed(&topic.settings, masks::SECRET).is_empty();
    if has_secret(in_source) && !has_secret(in_destination) {
        let cause =
            "only the source has a pseudonym.secret: readers of pseudonyms would get no records";
        notes.add(Obstacle, "masks", name, cause, CONFIGURE_ADVICE);
    }

    // The sync only ever takes approvals away. After a switch it would do that at the source too.
    // Without a list, everything that has no masked tag is approved.
    let approved_there = masks::listed(&in_source.settings, masks::EXCEPT);
    let approved_here = masks::listed(&in_destination.settings, masks::EXCEPT);
    let lacks_approval = !approved_here.is_empty()
        && (approved_there.is_empty()
            || approved_there.iter().any(|item| *item != "none" && !approved_here.contains(item)));
    if lacks_approval {
        let cause =
            "masked.except approves less than at the source: readers would get these fields blank";
        notes.add(Obstacle, "masks", name, cause, CONFIGURE_ADVICE);
    }
}

/// Notes the consumer groups whose committed offsets in `mirrored` topics are missing at the
/// destination, or older there, so that they would read records again.
fn compare_groups(
    notes: &mut Notes,
    in_source: &Groups,
    in_destination: &Groups,
    mirrored: &BTreeSet<&str>,
) {
    for (group, offsets) in in_source {
        let mut is_missing = false;
        let mut read_again = 0_i64;
        for (partition, offset) in
            offsets.iter().filter(|(partition, _)| mirrored.contains(partition.topic.as_str()))
        {
            match in_destination.get(group).and_then(|offsets| offsets.get(partition)) {
                Some(copied) => {
                    let behind = offset.saturating_sub(*copied).max(0);
                    read_again = read_again.saturating_add(behind);
                }
                None => is_missing = true,
            }
        }
        if is_missing {
            let cause = "offsets are missing at the destination: auto.offset.reset would decide";
            notes.add(Obstacle, "groups", group, cause, COPY_ADVICE);
        } else if read_again > 0 {
            let cause = "these groups would read this many records again";
            let next = "lower mirror.sync.interval.ms; a graceful stop copies the last offsets";
            notes.add(Difference, "groups", format!("{group} ({read_again})"), cause, next);
        }
    }
}

/// Notes the consumer groups that are further in `mirrored` topics at the destination than at the
/// source, so that consumers that move would skip records.
fn check_groups_ahead(
    notes: &mut Notes,
    in_source: &Groups,
    in_destination: &Groups,
    mirrored: &BTreeSet<&str>,
    accepted: &Accepted,
) {
    for (group, offsets) in in_destination {
        let mut is_only_here = false;
        let mut skipped = 0_i64;
        for (partition, offset) in offsets {
            if *offset < 0 || !mirrored.contains(partition.topic.as_str()) {
                continue;
            }
            match in_source.get(group).and_then(|offsets| offsets.get(partition)) {
                Some(original) => {
                    skipped = skipped.saturating_add(offset.saturating_sub(*original).max(0));
                }
                None => is_only_here = true,
            }
        }

        if skipped > 0 {
            let cause =
                "these groups are ahead here by this many records, which a failover would skip";
            let next = "a switch gives them the source's offsets, unless they have members here or are in \
                        mirror.groups.exclude. For a failover, delete them here, or exclude them";
            let level = if accepted.groups_ahead.contains(group) { Difference } else { Obstacle };
            notes.add(level, "offsets", format!("{group} ({skipped})"), cause, next);
        }
        if is_only_here {
            let cause = "these groups have offsets here that the source does not have";
            let next = "a switch removes those that are copies; delete the others if they are left from a trial";
            notes.add(Difference, "offsets", group, cause, next);
        }
    }
}

fn missing_acl(notes: &mut Notes, acl: &Acl, accepted: &Accepted) {
    let (level, cause, next) = if acl.is_of_nodes || accepted.has_user(&acl.principal) {
        (Difference, "ACLs that only the source needs: of the link's user, or of nodes", UNNEEDED)
    } else if acl.is_portable {
        let next = "set mirror.acls.include, or add them: vltava acls --add; see --ignore-user";
        (Obstacle, "ACLs that the destination lacks", next)
    } else {
        let next = "add them: vltava acls --add; see --ignore-user";
        (Obstacle, "ACLs that the destination lacks, and that the sync never copies", next)
    };
    notes.add(level, "acls", &acl.text, cause, next);
}

/// Compares the authorizers and their ACLs, the quotas, and the SCRAM users.
fn compare_rights(notes: &mut Notes, source: &Side, destination: &Side, accepted: &Accepted) {
    compare_acls(notes, source, destination, accepted);
    compare_quotas(notes, source, destination);
    compare_users(notes, source, destination, accepted);
}

/// Notes where the two clusters authorize differently. A cluster decides by ACLs, by a policy of Open
/// Policy Agent, or not at all.
fn compare_acls(notes: &mut Notes, source: &Side, destination: &Side, accepted: &Accepted) {
    // The pair has the ACLs of the source and of the destination, each `None` if it uses none.
    match notes.both("acls", &source.acls, &destination.acls) {
        // The destination has a policy instead of ACLs. In the texts, "there" is the destination.
        Some((_, None)) if destination.has_policy => {
            let cause = "Open Policy Agent decides there, and its policy cannot be compared";
            let next = "make sure that it allows the same as the source";
            notes.add(Difference, "acls", "the destination", cause, next);
        }
        // Only the source has a policy. That is an obstacle if the destination checks nothing at all.
        Some((_, _)) if source.has_policy => {
            let cause =
                "Open Policy Agent decides in the source, and not there: its policy would not hold";
            let next = "set authorizer.class.name and opa.authorizer.url as in the source";
            let level = if matches!(destination.acls, Ok(None)) { Obstacle } else { Difference };
            notes.add(level, "acls", "the destination", cause, next);
        }
        Some((Some(in_source), Some(in_destination))) => {
            for acl in in_source.difference(in_destination) {
                missing_acl(notes, acl, accepted);
            }
            for acl in in_destination.difference(in_source) {
                let next = "remove those that deny or allow too much: vltava acls --remove";
                notes.add(
                    Difference,
                    "acls",
                    &acl.text,
                    "ACLs that only the destination has",
                    next,
                );
            }
        }
        Some((Some(_), None)) => {
            let cause = "it has no authorizer, unlike the source: every client may do everything";
            notes.add(Obstacle, "acls", "the destination", cause, "set authorizer.class.name");
        }
        Some((None, Some(_))) => {
            let cause = "it has an authorizer, unlike the source: clients need ACLs";
            notes.add(Difference, "acls", "the destination", cause, "vltava acls --add");
        }
        // Neither has an authorizer, or `both` has noted that one cannot be asked.
        _ => {}
    }
}

fn compare_quotas(notes: &mut Notes, source: &Side, destination: &Side) {
    if let Some((in_source, in_destination)) =
        notes.both("quotas", &source.quotas, &destination.quotas)
    {
        for quota in in_source.difference(in_destination) {
            let next = "set mirror.quotas.enable=true, or add them: vltava configs --alter";
            notes.add(Difference, "quotas", quota, "quotas that the destination lacks", next);
        }
        for quota in in_destination.difference(in_source) {
            let cause = "quotas that only the destination has";
            notes.add(Difference, "quotas", quota, cause, CONFIGURE_ADVICE);
        }
    }
}

fn compare_users(notes: &mut Notes, source: &Side, destination: &Side, accepted: &Accepted) {
    if let Some((in_source, in_destination)) =
        notes.both("users", &source.users, &destination.users)
    {
        for user in in_source.difference(in_destination) {
            // A user has the form `NAME (MECHANISM)`.
            if user.rsplit_once(" (").is_some_and(|(name, _)| accepted.has_user(name)) {
                notes.add(Difference, "users", user, "users that only the source needs", UNNEEDED);
                continue;
            }
            let next =
                "add them with vltava configs --alter: passwords cannot be read from a cluster";
            notes.add(Obstacle, "users", user, "users who cannot log in at the destination", next);
        }
        for user in in_destination.difference(in_source) {
            check_leftover_user(notes, user, source, accepted);
        }
    }
}

/// Notes a `user` that only the destination has, if the source has ACLs for it. It may have been deleted
/// at the source to end its access, and no link copies that.
fn check_leftover_user(notes: &mut Notes, user: &str, source: &Side, accepted: &Accepted) {
    let Some((name, _)) = user.rsplit_once(" (") else { return };
    let principal = format!("User:{name}");
    let has_acls = source.acls.iter().flatten().flatten().any(|acl| acl.principal == principal);
    let has_other_mechanism =
        source.users.iter().flatten().any(|other| other.starts_with(&format!("{name} (")));
    if has_acls && !has_other_mechanism && !accepted.has_user(name) {
        let cause = "users of the source's ACLs who have a password only at the destination";
        let next = "delete them here too if they were deleted at the source; see --ignore-user";
        notes.add(Obstacle, "users", user, cause, next);
    }
}

fn compare_registries(notes: &mut Notes, source: &Side, destination: &Side) {
    match source.schemas.as_ref().zip(destination.schemas.as_ref()) {
        Some((in_source, in_destination)) => {
            if let Some((in_source, in_destination)) =
                notes.both("schemas", in_source, in_destination)
            {
                compare_schemas(notes, in_source, in_destination);
            }
        }
        None if source.topics.contains_key("_schemas") => {
            let next = "give --source-registry and --registry to link check, or use two profiles with registries";
            notes.add(Unchecked, "schemas", "schemas", "the source has a registry", next);
        }
        None => {}
    }
}

/// Compares the schemas. Records name their schema by id, so an id must mean the same on both sides.
fn compare_schemas(notes: &mut Notes, in_source: &Schemas, in_destination: &Schemas) {
    let mut texts = BTreeMap::new();
    for ((subject, _), (id, text)) in in_destination {
        texts.insert((context(subject), *id), text);
    }

    for (key, (id, text)) in in_source {
        let (subject, version) = key;
        let cause = match (texts.get(&(context(subject), *id)), in_destination.get(key)) {
            (Some(other), _) if *other != text => {
                "the id means another schema at the destination: records would be misread"
            }
            (_, Some((other, _))) if other != id => "the version has another id at the destination",
            (_, None) => "the destination lacks the version",
            _ => continue,
        };
        let next = "set mirror.schemas.enable=true, and register schemas at the source alone";
        notes.add(Obstacle, "schemas", format!("{subject} {version} (id {id})"), cause, next);
    }
}

/// The context of a subject such as `:.name:subject`, which has ids of its own.
fn context(subject: &str) -> &str {
    subject.strip_prefix(":.").and_then(|rest| rest.split(':').next()).unwrap_or_default()
}

/// `both` has how far the clocks of the source and of the destination are ahead of this machine's.
fn compare_clocks(notes: &mut Notes, both: Option<(Millis, Millis)>) {
    let next = "keep the clocks of all nodes right, with NTP";
    match both.map(|(in_source, in_destination)| in_destination - in_source) {
        Some(skew) if skew.abs() > SKEW_MAX_MS => {
            let span = units::span(skew.abs());
            let side = if skew > 0 { "ahead" } else { "behind" };
            let cause =
                format!("the destination's is {span} {side}: retention and timestamps shift");
            notes.add(Difference, "clocks", "clocks", cause, next);
        }
        Some(_) => {}
        None => {
            notes.add(Unchecked, "clocks", "clocks", "a cluster does not report its time", next)
        }
    }
}
