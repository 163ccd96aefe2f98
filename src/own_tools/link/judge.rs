//! Compares the source of a cluster mirror with its destination. Pure.
//!
//! An obstacle is something that works at the source and would not after a switch. A difference is something that would
//! work differently.

use std::collections::{BTreeMap, BTreeSet};

use super::look::{Acl, Asked, Groups, Names, Schemas, Side, Topic, VALIDATIONS};
use crate::mirrors::is_private;
use crate::mirrors::report::{LAGGING_MS, problem};
use crate::takeover::check::report::Level::{Difference, Obstacle, Unchecked};
use crate::takeover::check::report::{Findings, Level, some};
use crate::units;
use vltava_config::master_key;
use vltava_metadata::masks::{strategies, tags_in};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::mirrors::link::{Filter, remote_kind};
use vltava_protocol::mirrors::link_sync::{Part, SyncStatus};
use vltava_protocol::mirrors::state::{Described, Phase, State};
use vltava_protocol::types::Millis;

/// A larger clock skew is reported.
const SKEW_MAX_MS: Millis = 5_000;
const DESCRIBE: &str = "vltava cluster-mirrors --describe shows each partition";
const CONFIGURE: &str = "change the setting at the destination: vltava configs --alter";
const SETTING: &str = "see the sync status in vltava cluster-mirrors --describe; a setting in mirror.topic.properties.exclude is \
     changed with vltava configs --alter";
const UNNEEDED: &str = "nothing, unless clients use them too";
const COPY: &str =
    "see the sync status in vltava cluster-mirrors --describe, and mirror.groups.include";

/// The differences that a person has accepted.
pub(super) struct Accepted {
    /// The topics that may be in object storage at the source.
    pub(super) remote_topics: Filter,
    /// The names of the users that only the source cluster needs, such as the user that the link logs in as.
    pub(super) source_users: Names,
    /// Whether records may lack the fields that the source has masked.
    pub(super) masked_records: bool,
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
    fn add(
        &mut self,
        (level, kind): (Level, &'static str),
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

    /// The answers of the source and the destination, if both have given one.
    fn both<'a, T>(
        &mut self,
        kind: &'static str,
        theirs: &'a Asked<T>,
        ours: &'a Asked<T>,
    ) -> Option<(&'a T, &'a T)> {
        for (side, answer) in [("source", theirs), ("destination", ours)] {
            if let Err(why) = answer {
                let next = "ask as a user who may describe them, or compare them by hand";
                self.add((Unchecked, kind), format!("{kind} of the {side}"), why, next);
            }
        }
        theirs.as_ref().ok().zip(ours.as_ref().ok())
    }
}

/// Finds everything that would go wrong after a switch. `mirrors` are the topics of the link.
pub(super) fn judge(
    source: &Side,
    destination: &Side,
    mirrors: &[Described],
    accepted: &Accepted,
) -> Findings {
    let mut notes = Notes::default();
    let running: Vec<_> = mirrors.iter().filter(|it| it.mirror.phase != Phase::Stopped).collect();
    let mut names: BTreeSet<_> = running.iter().map(|one| one.topic.as_str()).collect();
    // A group that moves needs its offsets in the destination's own topics too.
    names.extend(
        source.mirrored_back.iter().flatten().filter(|_| !running.is_empty()).map(String::as_str),
    );
    coverage(&mut notes, source, destination, &names);
    for one in running {
        progress(&mut notes, one);
        let name = &one.topic;
        if one.partitions.iter().any(|status| status.stored.masked_from.is_some()) {
            let cause =
                "records have arrived without their masked fields, and a failover loses them";
            let next = "give the link's user Read on /tags/TAG/TOPIC and mirror the topic again, or set \
                        mirror.accept.masked.records=true";
            notes.add(
                (if accepted.masked_records { Difference } else { Obstacle }, "masks"),
                name,
                cause,
                next,
            );
        }
        match source.topics.get(name).zip(destination.topics.get(name)) {
            Some((theirs, ours)) if !theirs.settings.is_empty() && !ours.settings.is_empty() => {
                replicas(&mut notes, name, theirs, ours);
                settings(&mut notes, name, theirs, ours);
                features(&mut notes, name, (theirs, ours), accepted);
                masks(&mut notes, name, theirs, ours);
            }
            _ => {
                let cause = "a cluster does not show the topic or its settings";
                notes.add((Unchecked, "settings"), name, cause, "ask as a user who may see them");
            }
        }
    }
    if let Some((theirs, ours)) = notes.both("groups", &source.groups, &destination.groups) {
        groups(&mut notes, theirs, ours, &names);
    }
    rights(&mut notes, source, destination, accepted);
    registries(&mut notes, source, destination);
    clocks(&mut notes, source.clock_ms.zip(destination.clock_ms));
    let mut findings = Findings::default();
    for ((level, kind, cause, next), places) in notes.0 {
        findings.add(level, kind, some(places), cause, next);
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
    findings.of(Unchecked).any(|finding| match finding.kind {
        "clocks" | "quotas" => false,
        "schemas" => has_registries,
        _ => true,
    })
}

fn coverage(notes: &mut Notes, source: &Side, destination: &Side, mirrored: &BTreeSet<&str>) {
    let next = "vltava cluster-mirrors --start, if clients need them";
    if mirrored.is_empty() {
        notes.add((Obstacle, "topics"), "the cluster mirror", "it mirrors no topic", next);
    }
    if source.mirrored_back.is_none() {
        let cause = "it runs Apache Kafka, or Vltava up to 0.3.0, so it cannot be fenced and sends no client on";
        notes.add(
            (Difference, "fence"),
            "the source",
            cause,
            "stop its producers yourself, before --stop or after a failover",
        );
    }
    let names = source.topics.keys().filter(|name| !is_private(name));
    for name in names.filter(|name| !mirrored.contains(name.as_str())) {
        let cause = if destination.topics.contains_key(name) {
            "in both clusters, but not mirrored by this link"
        } else {
            "not mirrored: missing after a fail-over"
        };
        notes.add((Difference, "topics"), name, cause, next);
    }
}

fn progress(notes: &mut Notes, Described { topic, mirror, partitions }: &Described) {
    for status in partitions {
        let place = format!("{topic}-{}", status.partition);
        let is_late = status.lag_ms.is_some_and(|ms| ms >= LAGGING_MS);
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
        notes.add((level, kind), place, cause, DESCRIBE);
    }
    let lag: i64 = partitions.iter().filter_map(|status| status.lag()).sum();
    if lag > 0 {
        let cause = "this many records have not arrived yet, and a fail-over would lose them";
        notes.add((Difference, "lag"), format!("{topic} ({lag})"), cause, DESCRIBE);
    }
}

/// A numeric setting; an unlimited one counts as the largest value.
fn limit(topic: &Topic, key: &str) -> Option<u64> {
    let number: i64 = topic.settings.get(key)?.parse().ok()?;
    Some(u64::try_from(number).unwrap_or(u64::MAX))
}

/// The replicas that a write with acks=all needs. A partition with fewer needs them all.
fn needed(topic: &Topic) -> usize {
    let set = topic.settings.get("min.insync.replicas");
    set.and_then(|value| value.parse::<usize>().ok()).unwrap_or(1).min(topic.replicas)
}

fn replicas(notes: &mut Notes, name: &str, theirs: &Topic, ours: &Topic) {
    let kind = "min.insync.replicas";
    if ours.partitions < theirs.partitions {
        let cause = "the source has more partitions, whose records would be lost";
        notes.add((Obstacle, "partitions"), name, cause, DESCRIBE);
    }
    if ours.in_sync < needed(ours) {
        let cause = "fewer replicas are in sync than min.insync.replicas: a stop would not finish";
        notes.add((Obstacle, kind), name, cause, "vltava cluster status names the brokers");
    } else if needed(ours) < needed(theirs) {
        let here = needed(ours);
        let there = needed(theirs);
        let cause = format!("acks=all waits for {here} of the replicas, at the source for {there}");
        notes.add((Difference, kind), name, cause, "raise min.insync.replicas, or add replicas");
    } else if ours.replicas == needed(ours) && theirs.replicas > needed(theirs) {
        let cause = "writes stop when one broker is away, unlike at the source";
        notes.add((Difference, kind), name, cause, "add replicas: vltava reassign-partitions");
    }
}

fn settings(notes: &mut Notes, name: &str, theirs: &Topic, ours: &Topic) {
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
    let is_compacted = ours.settings.get("cleanup.policy").is_some_and(|it| it.contains("compact"));
    for (kind, key, harm) in limits.into_iter().filter(|it| is_compacted || it.0 != "compaction") {
        if limit(ours, key).zip(limit(theirs, key)).is_some_and(|(here, there)| here < there) {
            let cause = format!("{key} is lower than at the source: {harm}");
            notes.add((Obstacle, kind), name, cause, SETTING);
        }
    }
    for (level, key) in [(Obstacle, "cleanup.policy"), (Difference, "message.timestamp.type")] {
        let words = |topic: &Topic| -> Names {
            let words = topic
                .settings
                .get(key)
                .into_iter()
                .flat_map(|value| vltava_protocol::types::list_items(value));
            words.map(|word| word.trim().to_owned()).collect()
        };
        let here = words(ours);
        let there = words(theirs);
        if here != there {
            let cause = format!("{key} is {}, at the source {}", some(here), some(there));
            notes.add((level, "settings"), name, cause, SETTING);
        }
    }
}

/// Compares the topic settings that the mirror does not sync from source to destination.
fn features(notes: &mut Notes, name: &str, (theirs, ours): (&Topic, &Topic), accepted: &Accepted) {
    if theirs.id != ours.id && !theirs.id.is_zero() {
        let cause = "the topic has another id here: running clients of franz-go, and share consumers, need a restart";
        let next = "restart them after the move; or delete a mirror that 0.3.0 or you have created, and start it again";
        notes.add((Difference, "clients"), name, cause, next);
    }
    if let Some(kind) = remote_kind(|key| theirs.settings.get(key).map(String::as_str)) {
        let cause = format!(
            "{kind} at the source: all records are on the disks here, and there is no way back into the source's topic"
        );
        let (level, next) = if accepted.remote_topics.matches(name) {
            (Difference, "watch the free disk space")
        } else {
            (Obstacle, "stop the mirror, or accept that in mirror.remote.topics.include")
        };
        notes.add((level, "remote-storage"), name, cause, next);
    }
    let is_encrypted = |topic: &Topic| {
        topic.settings.get("encryption.key").is_some_and(|key| master_key(key).is_some())
    };
    if is_encrypted(theirs) && !is_encrypted(ours) {
        let cause = "only the source has an encryption.key: the records may be unencrypted here";
        notes.add((Difference, "encryption"), name, cause, CONFIGURE);
    }
    let is_validated = |topic: &Topic| {
        VALIDATIONS.iter().any(|key| topic.settings.get(*key).is_some_and(|it| it == "true"))
    };
    if is_validated(theirs) && !is_validated(ours) {
        let cause = "only the source validates schema ids: any record would be accepted";
        notes.add((Difference, "validation"), name, cause, CONFIGURE);
    }
}

fn masks(notes: &mut Notes, name: &str, theirs: &Topic, ours: &Topic) {
    if tags_in(&theirs.settings).next().is_none() {
        return;
    }
    let cause = "the source masks fields: unless the link's user has the right to them, they are blank here, and a \
                 failover loses them";
    let next = "ask the source: vltava why acl User:LINK Read tag:TAG/TOPIC";
    notes.add((Difference, "masks"), name, cause, next);
    if strategies(&theirs.settings) != strategies(&ours.settings)
        && tags_in(&ours.settings).next().is_some()
    {
        let cause = "the strategies for subjects differ: readers without the right to the tags get no values";
        notes.add((Obstacle, "masks"), name, cause, CONFIGURE);
    }
    if tags_in(&theirs.settings).any(|tag| tags_in(&ours.settings).all(|it| it != tag)) {
        let cause =
            "masked.tags lacks tags of the source: every reader sees those fields if they arrive";
        notes.add((Difference, "masks"), name, cause, SETTING);
    }
}

fn groups(notes: &mut Notes, theirs: &Groups, ours: &Groups, mirrored: &BTreeSet<&str>) {
    for (group, offsets) in theirs {
        let mut is_missing = false;
        let mut again = 0_i64;
        for (at, offset) in offsets.iter().filter(|(at, _)| mirrored.contains(at.topic.as_str())) {
            match ours.get(group).and_then(|offsets| offsets.get(at)) {
                Some(copied) => again = again.saturating_add(offset.saturating_sub(*copied).max(0)),
                None => is_missing = true,
            }
        }
        if is_missing {
            let cause = "offsets are missing at the destination: auto.offset.reset would decide";
            notes.add((Obstacle, "groups"), group, cause, COPY);
        } else if again > 0 {
            let cause = "these groups would read this many records again";
            let next = "lower mirror.sync.interval.ms; a graceful stop copies the last offsets";
            notes.add((Difference, "groups"), format!("{group} ({again})"), cause, next);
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
    notes.add((level, "acls"), &acl.text, cause, next);
}

fn rights(notes: &mut Notes, source: &Side, destination: &Side, accepted: &Accepted) {
    match notes.both("acls", &source.acls, &destination.acls) {
        Some((_, None)) if destination.has_policy => {
            let cause = "Open Policy Agent decides there, and its policy cannot be compared";
            let next = "make sure that it allows the same as the source";
            notes.add((Difference, "acls"), "the destination", cause, next);
        }
        Some((_, _)) if source.has_policy => {
            let cause =
                "Open Policy Agent decides in the source, and not there: its policy would not hold";
            let next = "set authorizer.class.name and opa.authorizer.url as in the source";
            let level = if matches!(destination.acls, Ok(None)) { Obstacle } else { Difference };
            notes.add((level, "acls"), "the destination", cause, next);
        }
        Some((Some(theirs), Some(ours))) => {
            for acl in theirs.difference(ours) {
                missing_acl(notes, acl, accepted);
            }
            for acl in ours.difference(theirs) {
                let next = "remove those that deny or allow too much: vltava acls --remove";
                notes.add(
                    (Difference, "acls"),
                    &acl.text,
                    "ACLs that only the destination has",
                    next,
                );
            }
        }
        Some((Some(_), None)) => {
            let cause = "it has no authorizer, unlike the source: every client may do everything";
            notes.add((Obstacle, "acls"), "the destination", cause, "set authorizer.class.name");
        }
        Some((None, Some(_))) => {
            let cause = "it has an authorizer, unlike the source: clients need ACLs";
            notes.add((Difference, "acls"), "the destination", cause, "vltava acls --add");
        }
        _ => {}
    }
    if let Some((theirs, ours)) = notes.both("quotas", &source.quotas, &destination.quotas) {
        for quota in theirs.difference(ours) {
            let next = "set mirror.quotas.enable=true, or add them: vltava configs --alter";
            notes.add((Difference, "quotas"), quota, "quotas that the destination lacks", next);
        }
        for quota in ours.difference(theirs) {
            let cause = "quotas that only the destination has";
            notes.add((Difference, "quotas"), quota, cause, CONFIGURE);
        }
    }
    if let Some((theirs, ours)) = notes.both("users", &source.users, &destination.users) {
        for user in theirs.difference(ours) {
            if user.rsplit_once(" (").is_some_and(|(name, _)| accepted.has_user(name)) {
                notes.add(
                    (Difference, "users"),
                    user,
                    "users that only the source needs",
                    UNNEEDED,
                );
                continue;
            }
            let next =
                "add them with vltava configs --alter: passwords cannot be read from a cluster";
            notes.add(
                (Obstacle, "users"),
                user,
                "users who cannot log in at the destination",
                next,
            );
        }
    }
}

fn registries(notes: &mut Notes, source: &Side, destination: &Side) {
    match source.schemas.as_ref().zip(destination.schemas.as_ref()) {
        Some((theirs, ours)) => {
            if let Some((theirs, ours)) = notes.both("schemas", theirs, ours) {
                schemas(notes, theirs, ours);
            }
        }
        None if source.topics.contains_key("_schemas") => {
            let next = "give --source-registry and --registry to link check, or use two profiles with registries";
            notes.add((Unchecked, "schemas"), "schemas", "the source has a registry", next);
        }
        None => {}
    }
}

/// Compares the schemas. Records name their schema by id, so an id must mean the same on both sides.
fn schemas(notes: &mut Notes, theirs: &Schemas, ours: &Schemas) {
    let texts: BTreeMap<_, _> =
        ours.iter().map(|((subject, _), (id, text))| ((context(subject), *id), text)).collect_map();
    for (key, (id, text)) in theirs {
        let (subject, version) = key;
        let cause = match (texts.get(&(context(subject), *id)), ours.get(key)) {
            (Some(other), _) if *other != text => {
                "the id means another schema at the destination: records would be misread"
            }
            (_, Some((other, _))) if other != id => "the version has another id at the destination",
            (_, None) => "the destination lacks the version",
            _ => continue,
        };
        let next = "set mirror.schemas.enable=true, and register schemas at the source alone";
        notes.add((Obstacle, "schemas"), format!("{subject} {version} (id {id})"), cause, next);
    }
}

/// The context of a subject such as `:.name:subject`, which has ids of its own.
fn context(subject: &str) -> &str {
    subject.strip_prefix(":.").and_then(|rest| rest.split(':').next()).unwrap_or_default()
}

fn clocks(notes: &mut Notes, both: Option<(Millis, Millis)>) {
    let next = "keep the clocks of all nodes right, with NTP";
    match both.map(|(theirs, ours)| ours - theirs) {
        Some(skew) if skew.abs() > SKEW_MAX_MS => {
            let span = units::span(skew.abs());
            let side = if skew > 0 { "ahead" } else { "behind" };
            let cause =
                format!("the destination's is {span} {side}: retention and timestamps shift");
            notes.add((Difference, "clocks"), "clocks", cause, next);
        }
        Some(_) => {}
        None => {
            notes.add((Unchecked, "clocks"), "clocks", "a cluster does not report its time", next)
        }
    }
}
