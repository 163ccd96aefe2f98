//! Judges the cluster: the settings of topics and brokers, its disks, its health, and the cost of a node's stop.
//!
//! This is a part of the check before Vltava replaces Kafka on a node (`Way::In`), or the reverse.
//! A finding is an *obstacle* (something will not work), a *difference*, or *unchecked*. Its
//! arguments are a category, its subject, the cause, and the operator's next step.

use std::collections::{BTreeMap, BTreeSet};

use super::super::Way;
use super::super::look::cluster::Facts;
use super::super::look::disks::Dir;
use super::super::report::{Findings, Level, list_some};
use super::super::settings::{Settings, is_on};
use super::keys::{FINISH_MIGRATION, PlugIn, plug_ins};
use super::{back, disks, versions};
use crate::brokers::stopping::{Harm, known_harm};
use crate::command::{counted, list};
use vltava_config::dynamic::still_valid;
use vltava_config::keys::{self, Effect, Fallback, TOPIC};
use vltava_config::{Config, MetadataSettings, parse_value, validate_topic_values};
use vltava_objects::archive;
use vltava_planner::layout::Layout;
use vltava_protocol::types::NodeId;

/// The name of one broker, or "all brokers".
pub(super) fn brokers(id: Option<NodeId>) -> String {
    id.map_or("all brokers".to_owned(), |id| format!("broker {id}"))
}

/// Checks everything that does not depend on one node. `reported` are the settings of the node
/// under check, which have their findings already and are not reported again for other brokers.
pub(crate) fn judge(facts: &Facts, way: Way, reported: &Settings, findings: &mut Findings) {
    match way {
        Way::In => {
            if facts.is_migrating {
                findings.obstacle(
                    "migration",
                    "the cluster",
                    "its migration from ZooKeeper is not finished",
                    FINISH_MIGRATION,
                );
            }
            versions::way_in(facts, findings);
            check_tiered_topics(facts, findings);
            check_confluent_tiers(facts, findings);
            check_topic_settings(facts, findings);
            check_dynamic_settings(facts, findings);
            check_plug_ins_in_files(facts, reported, findings);
        }
        Way::Back(release) => {
            versions::way_back(facts, release, findings);
            back::check_cluster(facts, reported, findings);
        }
    }

    for (id, path) in &facts.offline_dirs {
        findings.obstacle(
            "disk",
            format!("broker {id}"),
            format!("its log directory {path} is offline"),
            "repair or replace the disk first",
        );
    }
    // The replicas that brokers are moving between their own log directories.
    for (id, replicas) in &facts.moves {
        disks::check_moves(*id, replicas, findings);
    }
    for (part, why) in &facts.unknown {
        let next = "make sure that the cluster runs, or name it by --bootstrap-server, with a user who may describe it";
        findings.unchecked("cluster", part, why, next);
    }
}

/// The topics for which a setting is true.
fn topics_with<'a>(facts: &'a Facts, key: &str) -> Vec<&'a String> {
    facts.topics.iter().filter(|(_, settings)| is_on(settings, key)).map(|(name, _)| name).collect()
}

/// Refuses the topics that keep segments in remote storage, until the operator has seen that a node reads them.
fn check_tiered_topics(facts: &Facts, findings: &mut Findings) {
    let topics = topics_with(facts, "remote.storage.enable");
    if !topics.is_empty() {
        let cause = "remote.storage.enable is true. Vltava reads the remote segments of Aiven's plug-in and of \
             LocalTieredStorage, but this check does not test whether it can read those in your store";
        let next = "take over one broker with --nodes and --accept-obstacles, and read the oldest records of a \
                    partition that it leads before you go on";
        findings.obstacle("tiered", format!("topic {}", list_some(topics)), cause, next);
    }
}

/// Refuses the topics in Confluent's own tiered storage, which is not Kafka's.
fn check_confluent_tiers(facts: &Facts, findings: &mut Findings) {
    const KEY: &str = "confluent.tier.enable";
    let topics = topics_with(facts, KEY);
    let mut places: Vec<_> = topics.iter().map(|name| format!("topic {name}")).collect();
    // A broker's value is the default for its topics.
    let files = facts.files.iter().map(|(id, settings)| (Some(*id), settings));
    let by_broker = files.chain(facts.dynamic.iter().map(|(id, settings)| (*id, settings)));
    places
        .extend(by_broker.filter(|(_, settings)| is_on(settings, KEY)).map(|(id, _)| brokers(id)));
    if !places.is_empty() {
        let cause = format!(
            "{KEY} is true: Vltava cannot read the records that are only in Confluent's store"
        );
        findings.obstacle("tiered", list_some(places), cause, "mirror these topics to new nodes");
    }
}

/// Refuses settings of a store or of its metadata that keep a broker from starting, even if no topic is tiered.
fn check_remote_storage(config: &Config, findings: &mut Findings) {
    if !config.is_broker() || !config.remote_log_storage_system_enable() {
        return;
    }
    let class = config.remote_log_storage_manager_class_name().unwrap_or_default();
    let prefix = config.remote_log_storage_manager_impl_prefix();
    if let Err(why) = archive::Settings::parse(class, prefix, &config.remote_storage_settings()) {
        let next = "correct it, or do without tiered storage under Kafka first: see docs/run/tiered-storage.md";
        findings.obstacle("tiered", "the remote storage", why, next);
    }
    if let Err(why) = MetadataSettings::from_config(config) {
        let next = "correct it, or the broker does not start: see docs/run/tiered-storage.md";
        findings.obstacle("tiered", "the remote log metadata", why, next);
    }
}

/// Reports the settings of topics that Vltava would not accept: an invalid value is an obstacle, and
/// an unknown name a difference.
fn check_topic_settings(facts: &Facts, findings: &mut Findings) {
    // The affected topics, by the unknown name and by the error.
    let mut unknown: BTreeMap<&String, Vec<&String>> = BTreeMap::new();
    let mut invalid: BTreeMap<String, Vec<&String>> = BTreeMap::new();
    for (topic, settings) in &facts.topics {
        for (name, value) in settings {
            // Validate each setting on its own, so that one error does not hide the next.
            let alone = Settings::from([(name.clone(), value.clone())]);
            let Err(why) = validate_topic_values(&alone) else { continue };
            if keys::find(TOPIC, name).is_some() {
                invalid.entry(why).or_default().push(topic);
            } else {
                unknown.entry(name).or_default().push(topic);
            }
        }
    }

    for (text, topics) in unknown {
        findings.difference(
            "topic-setting",
            format!("topic {}", list_some(topics)),
            format!("like Kafka 4.4, Vltava ignores {text}"),
            "nothing, if you can do without it",
        );
    }
    for (text, topics) in invalid {
        findings.obstacle(
            "topic-setting",
            format!("topic {}", list_some(topics)),
            format!("{text}; Vltava would use the default instead"),
            "correct it with `kafka-configs.sh --alter`",
        );
    }
}

/// Reports the dynamic settings of brokers that name Java classes, or that Vltava would ignore.
fn check_dynamic_settings(facts: &Facts, findings: &mut Findings) {
    for (id, settings) in &facts.dynamic {
        // Without a broker's id, these are the cluster-wide defaults.
        let is_per_broker = id.is_some();
        let valid = still_valid(settings.clone(), is_per_broker);
        for (name, value) in settings {
            let place = format!("{name} of {}", brokers(*id));
            let classes = plug_ins(name, value);
            for PlugIn { class, .. } in &classes {
                let cause = format!(
                    "this dynamic setting names the Java class {class}, and Vltava cannot run Java classes"
                );
                findings.obstacle(
                    "plug-in",
                    &place,
                    cause,
                    "delete it with `kafka-configs.sh --alter` when you can do without it",
                );
            }
            if classes.is_empty() && !valid.contains_key(name) {
                let cause = "Vltava would ignore this dynamic setting: its value is invalid, or it may not be set in this way";
                findings.obstacle(
                    "dynamic-setting",
                    place,
                    cause,
                    "correct or delete it with `kafka-configs.sh --alter`",
                );
            }
        }
    }
}

/// Reports the Java plug-ins in the configuration files of brokers. The plug-ins in `reported` have
/// their findings already.
fn check_plug_ins_in_files(facts: &Facts, reported: &Settings, findings: &mut Findings) {
    // The brokers that have each plug-in, by the setting that names it.
    let mut in_files: BTreeMap<(&String, PlugIn), Vec<NodeId>> = BTreeMap::new();
    for (id, settings) in &facts.files {
        for (name, value) in settings {
            let already = reported.get(name).map(|value| plug_ins(name, value)).unwrap_or_default();
            for plug_in in
                plug_ins(name, value).into_iter().filter(|plug_in| !already.contains(plug_in))
            {
                in_files.entry((name, plug_in)).or_default().push(*id);
            }
        }
    }
    for ((name, PlugIn { class, protects, next }), ids) in in_files {
        // The operator may give Vltava a file without the plug-in. That is an obstacle only if the
        // plug-in `protects`, which means that clients would gain or lose rights without it.
        let level = if protects { Level::Obstacle } else { Level::Difference };
        findings.add(
            level,
            "plug-in",
            format!("{name} of broker {}", list_some(ids)),
            format!("{class} is a Java class, and Vltava cannot run Java classes"),
            next,
        );
    }
}

/// Checks that the node fits its cluster: its ids, its connections and its defaults, and what its stop
/// would do to the cluster.
pub(crate) fn judge_node(
    facts: &Facts,
    config: &Config,
    dirs: &[Dir],
    way: Way,
    findings: &mut Findings,
) {
    let id = config.node_id();
    if way == Way::In {
        check_remote_storage(config, findings);
    }

    // The `meta.properties` of the node's directories must name the cluster that was asked.
    let formatted: Vec<_> = dirs.iter().filter_map(|dir| dir.properties.as_ref()).collect();
    if let Some(brokers_cluster_id) = &facts.cluster_id
        && let Some(dirs_cluster_id) =
            formatted.first().and_then(|properties| properties.cluster_id.as_ref())
        && brokers_cluster_id != dirs_cluster_id
    {
        let cause = format!(
            "the brokers belong to the cluster {brokers_cluster_id}, and the node's directories to {dirs_cluster_id}"
        );
        // Nothing else can be compared with another cluster.
        return findings.obstacle(
            "cluster-id",
            "the cluster",
            cause,
            "name the brokers and the directories of one cluster",
        );
    }

    // Each directory id with which the broker is registered must be among its directories. One that
    // could not be read may have the missing id, so judge this only if all could be read.
    let registered = if formatted.len() == dirs.len() { facts.directories.get(&id) } else { None };
    let missing = list(registered.into_iter().flatten().filter(|directory_id| {
        formatted.iter().all(|dir| dir.directory_id != Some(**directory_id))
    }));
    if !missing.is_empty() {
        let cause = format!(
            "broker {id} is registered with the directory.id {missing}, which none of these directories has"
        );
        findings.obstacle(
            "directory-id",
            "log.dirs",
            cause,
            "name all directories of the running node",
        );
    }

    // The nodes that have refused this node's own certificate or login.
    for (node, why) in &facts.refusals {
        findings.obstacle(
            "connection",
            node,
            format!("Vltava cannot connect to it with the node's settings: {why}"),
            "correct the node's certificate, trust store or login",
        );
    }
    // The settings that are not set, and whose default in the running Kafka differs from Vltava's.
    if let Some(defaults) = facts.defaults.get(&id)
        && way == Way::In
    {
        check_defaults(defaults, config, findings);
    }
    if let Some(layout) = &facts.layout {
        let were_all_answered = facts.unknown.is_empty();
        check_health(layout, were_all_answered, findings);
        check_stop(layout, id, findings);
    }
}

/// Reports the unset settings whose default differs in the running release.
fn check_defaults(running: &Settings, config: &Config, findings: &mut Findings) {
    // `running` has the defaults that the running node reports.
    let changed = |(name, text): (&String, &String)| {
        let key = keys::find_setting(name)
            .filter(|key| !key.is_internal() && keys::effect(name) == Effect::Full)?;
        let Fallback::Value(default) = key.default else { return None };
        let parsed = |text: &str| parse_value(key.name, key.kind, keys::Validator::Any, text).ok();
        let is_changed = parsed(text) != parsed(default) && !config.originals().contains_key(name);
        if is_changed { Some(format!("{name} from {text} to {default}")) } else { None }
    };
    let changes: Vec<_> = running.iter().filter_map(changed).collect();
    if !changes.is_empty() {
        findings.difference(
            "default",
            "defaults",
            format!("Vltava has the defaults of Kafka 4.4: {}", list(changes)),
            "write the old values into the file to keep them",
        );
    }
}

/// Reports a missing active controller, nodes that are away, and partitions that lack replicas.
/// Unless the other requests `were_all_answered`, the user may merely lack the permission to ask the
/// controller. Its absence then counts as unchecked, and not as an obstacle.
fn check_health(layout: &Layout, were_all_answered: bool, findings: &mut Findings) {
    const NEXT: &str = "wait, or fix it first: `vltava cluster status` shows more";
    // The layout has no voters if no active controller has described the quorum.
    if layout.voters.is_empty() {
        let level = if were_all_answered { Level::Obstacle } else { Level::Unchecked };
        findings.add(
            level,
            "health",
            "the controllers",
            "no active one answers, or this user may not ask it",
            NEXT,
        );
    }

    let silent = layout.voters.iter().filter(|(_, follows)| !**follows).map(|(id, _)| *id);
    let fenced = layout.brokers.iter().filter(|(_, broker)| !broker.serves).map(|(id, _)| *id);
    // Ignore fenced brokers without replicas: a broker that was removed for good stays registered.
    let away: BTreeSet<_> =
        silent.chain(fenced.filter(|id| layout.hosted(*id).next().is_some())).collect();
    if !away.is_empty() {
        findings.obstacle(
            "health",
            format!("node {}", list_some(away)),
            "it does not take part in the cluster",
            NEXT,
        );
    }

    let lacking: Vec<_> = layout
        .partitions
        .iter()
        .filter(|(_, partition)| {
            partition.leader.is_none() || partition.in_sync.len() < partition.replicas.len()
        })
        .map(|(name, _)| name)
        .collect();
    if !lacking.is_empty() {
        findings.obstacle(
            "health",
            counted(lacking.len(), "partition"),
            format!("not all replicas are in sync, or a reassignment runs: {}", list_some(lacking)),
            NEXT,
        );
    }
}

/// Reports what does not work while node `id` is away. That is an obstacle, unless the cluster is
/// too small to avoid it: with fewer than three voters, or with a single broker.
fn check_stop(layout: &Layout, id: NodeId, findings: &mut Findings) {
    let mut offline = Vec::new();
    let mut unwritable = Vec::new();
    for harm in known_harm(layout, id) {
        match harm {
            Harm::Offline(partition) => offline.push(partition),
            Harm::NoWrites { partition, .. } => unwritable.push(partition),
            // `known_harm` never returns these.
            Harm::Unknown(_) | Harm::NoReturn(..) => {}
            Harm::NoMajority { voters, .. } => {
                let level = if voters < 3 { Level::Difference } else { Level::Obstacle };
                findings.add(
                    level,
                    "replicas",
                    "the controllers",
                    harm,
                    "run three or five working controllers, or accept the outage",
                );
            }
        }
    }

    let level = if layout.brokers.len() > 1 { Level::Obstacle } else { Level::Difference };
    let next = "give them more replicas with `vltava reassign-partitions`, or accept the outage";
    for (partitions, cause) in [
        (offline, "offline while this node is away, as no other replica is in sync"),
        (unwritable, "below min.insync.replicas while this node is away"),
    ] {
        if !partitions.is_empty() {
            findings.add(
                level,
                "replicas",
                counted(partitions.len(), "partition"),
                format!("{cause}: {}", list_some(partitions)),
                next,
            );
        }
    }
}
