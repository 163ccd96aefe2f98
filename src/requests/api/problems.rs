//! The reasons why a node does not serve as it should, which the metadata does not show. `/readyz` lists them, and
//! tools get them with DescribeLogDirs and DescribeQuorum ([`vltava_protocol::problems`]).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::context::{Call, Context};
use super::{additions, permissions};
use vltava_groups::request::GroupRequest;
use vltava_log::kept::Kind;
use vltava_log::log_dir::LogDir;
use vltava_metadata::{Image, support, switches};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::extensions::tag;
use vltava_protocol::problems::{AffectedNodes, Code, Problem};
use vltava_protocol::types::{NONE, OFFSETS_TOPIC, SHARE_TOPIC, TRANSACTION_TOPIC};
use vltava_protocol::wire::codec::UnknownTags;
use vltava_replicas::partition::replica::Replica;
use vltava_replicas::partition::status::{Cause, Status};
use vltava_replicas::remote_log::SYSTEM_IS_OFF;
use vltava_runtime::device::Health;
use vltava_runtime::together::together;

/// The most partitions that one problem lists by name.
pub(super) const NAMED_MAX: usize = 3;

/// The timeout for reading a disk's free space.
const FREE_SPACE_TIMEOUT: Duration = Duration::from_millis(500);

/// Checks which log directories are full. Called before the problems are collected.
pub async fn check_free_space(context: &Context) {
    let Some(logs) = &context.logs else { return };
    let working = logs.dirs().iter().enumerate().filter(|(_, dir)| !dir.is_offline());
    let checks = working.map(|(index, dir)| {
        let logs = logs.clone();
        let check = dir.device().run(move || logs.dirs()[index].room().check_whether_full());
        tokio::time::timeout(FREE_SPACE_TIMEOUT, check)
    });
    together(checks).await;
}

/// The problems that keep the node from being ready.
pub fn unready(context: &Context) -> Vec<Problem> {
    readiness_problems(context, |_| true)
}

/// Returns fresh findings of the periodic health checks, if the request's `tags` ask for problems.
/// A group is named only to callers who may describe it.
pub(super) async fn health_check_findings(call: &Call, tags: &UnknownTags) -> Vec<Problem> {
    if tags.get(tag::REPORT).is_none() {
        return Vec::new();
    }

    call.context.health_checks.refresh().await;
    let mut problems = call.context.health_checks.problems();
    for problem in &mut problems {
        if let Some(group) = &problem.group
            && !call.may(&permissions::LIST_GROUPS, group).await
        {
            *problem = problem.code.problem(problem.headline());
        }
    }
    problems
}

/// The problems that a controller sees in its quorum.
pub fn quorum_problems(context: &Context) -> impl Iterator<Item = Problem> {
    let stranger =
        context.quorum.foreign_node_problem().map(|text| Code::OtherHistory.problem(text));
    stranger
        .into_iter()
        .chain(context.quorum.rival_quorum_problem().map(|text| Code::SecondQuorum.problem(text)))
}

/// Lists the node's problems that DescribeLogDirs has no field for: all but the failed or full
/// directories of `log.dirs`.
///
/// Problems with tiered storage and with keys are listed only here, and not by [`unready`]: an
/// external service that is down must not take all brokers out of service at once.
pub fn beside_log_dirs(context: &Context) -> Vec<Problem> {
    let log_dirs = context.config.load().log_dirs();
    let mut problems =
        readiness_problems(context, |dir| log_dirs.iter().all(|path| path != dir.path()));
    problems.extend(tiered_storage_problems(context));
    problems.extend(master_key_problems(context));
    problems.extend(losses(context));
    problems.extend(missing_records_problem(context));
    problems.extend(holes_problem(context));
    problems.extend(additions::problems(context));
    problems.extend(notices(context));
    problems
}

/// The problems that may have cost acknowledged records: records that were removed from a log and
/// saved beside it ("set aside"), a journal that could not be replayed, and replicas that differ.
fn losses(context: &Context) -> Vec<Problem> {
    let subject = "records that may have been acknowledged are set aside";
    let mut problems = Vec::from_iter(set_aside_problem(context, Kind::Aside, subject));

    let files = context.logs.as_ref().map(|logs| logs.journal_losses()).unwrap_or_default();
    if !files.is_empty() {
        problems.push(Code::JournalIncomplete.problem(format!(
            "the journal could not be replayed completely, so acknowledged records may be lost, and their offsets used again (docs/recovery.md): {}",
            list_names(files.iter().map(|path| path.display().to_string()).collect())
        )));
    }

    // The background comparison of replicas has found these. Only the first few are named.
    let findings =
        context.comparer.as_ref().map(|comparer| comparer.findings()).unwrap_or_default();
    problems.extend(findings.iter().take(NAMED_MAX).map(|finding| {
        Code::ReplicasDiffer
            .problem(format!(
                "the replicas of {} differ (docs/recovery.md): {}",
                finding.name, finding.difference
            ))
            .with_topic(&finding.name.topic, "replicas differ")
    }));
    if findings.len() > NAMED_MAX {
        let more = findings.len() - NAMED_MAX;
        problems.push(Code::ReplicasDiffer.problem(format!(
            "the replicas of {more} more partitions differ: `vltava replica-verification --compare` lists them"
        )));
    }
    problems
}

/// The problem that logs lack their oldest records, if any do. It names each log with its start,
/// which is the offset for the command that accepts the loss.
fn missing_records_problem(context: &Context) -> Option<Problem> {
    let mut logs = Vec::new();
    for replica in context.partitions.all() {
        if let Some(missing) = replica.shared_view().missing_start() {
            logs.push(format!("{} before offset {}", replica.name, missing.end));
        }
    }
    if logs.is_empty() {
        return None;
    }

    Some(Code::RecordsMissing.problem(format!(
        "the oldest records of {} logs are missing (docs/recovery.md): {}. To give them up, run \
         `vltava delete-records` with that offset. To copy them from another replica, make room on \
         the disk, and restart this broker while min.insync.replicas other replicas are in sync. \
         Add a replica first if the partition has too few",
        logs.len(),
        list_names(logs)
    )))
}

/// The problem that readers have met logs that lack records in their middle, if any have.
fn holes_problem(context: &Context) -> Option<Problem> {
    let mut logs = Vec::new();
    for replica in context.partitions.all() {
        if let Some(hole) = replica.hole() {
            logs.push(format!("{} from offset {} to {}", replica.name, hole.start, hole.end - 1));
        }
    }
    if logs.is_empty() {
        return None;
    }

    Some(Code::RecordsMissing.problem(format!(
        "records are missing in the middle of logs (docs/recovery.md): {}",
        list_names(logs)
    )))
}

/// Lists what an operator should know although the node works: warnings about safety, data that is
/// set aside on the disk, replicas that do not lead, and compaction that waits for a broker.
fn notices(context: &Context) -> Vec<Problem> {
    let mut safeguards = context.notices.lock().clone();
    safeguards.extend(support::warnings(&context.image(), &context.config.load()));
    safeguards.extend(switch_notice(&context.image()));
    let mut problems =
        Vec::from_iter(safeguards.into_iter().map(|text| Code::Safeguard.problem(text)));
    problems.extend(set_aside_problem(context, Kind::Stray, "stray logs are set aside"));
    problems.extend(set_aside_problem(
        context,
        Kind::Damaged,
        "records behind a damaged batch are set aside",
    ));

    // A yielding replica is online but cannot serve, and so gives up its leadership. Such replicas
    // are listed by their cause. Only the metadata shows whether another replica has taken over.
    let mut yielding: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for replica in context.partitions.all() {
        if replica.status() == Status::Yielding
            && let Some(logs) = &context.logs
            && let Some(cause) = replica.obstacle(&context.partitions, logs)
        {
            yielding.entry((cause, replica.leads())).or_default().push(replica.name.to_string());
        }
    }
    for ((cause, leads), names) in yielding {
        let state = if leads { "still lead, and wait to hand over" } else { "do not lead" };
        problems.push(Code::NotLeading.problem(format!(
            "{} replicas {state}, because {}: {}",
            names.len(),
            cause.text(),
            list_names(names)
        )));
    }

    let unencrypted = context.partitions.unencrypted.lock().clone();
    if let Some(why) = unencrypted.values().next() {
        let names = list_names(unencrypted.keys().cloned().collect());
        problems.push(Code::RecordsUnencrypted.problem(format!(
            "records from before their topic's key cannot be encrypted: {names}: {why}"
        )));
    }

    for (broker, partitions) in context.partitions.awaited_by_compaction() {
        problems.push(Code::CompactionWaits.problem(format!(
            "compaction keeps the tombstones and transaction markers of {} partitions until broker {broker} is in sync: {}",
            partitions.len(),
            list_names(partitions.iter().map(ToString::to_string).collect())
        )));
    }
    problems
}

/// Explains why the cluster refuses writes, if a switch to another cluster is the reason.
pub fn switch_notice(image: &Image) -> Option<String> {
    if let Some((peer, switch)) = switches::under_way(image) {
        let what = switch.stage.words();
        return Some(format!(
            "the cluster {what} the cluster {peer}: finish the switch, or take it back (docs/join/switching.md)"
        ));
    }

    let (_, fence) = switches::fences(image).next()?;
    let topics = vltava_protocol::text::counted(switches::fences(image).count(), "topic");
    Some(format!(
        "the cluster {} has taken over {topics}: writes are refused here, and the records are kept (docs/join/switching.md)",
        fence.peer
    ))
}

/// The problem that folders of `kind` are set aside, if there are any. Its text begins with
/// `subject`.
fn set_aside_problem(context: &Context, kind: Kind, subject: &str) -> Option<Problem> {
    let mut kept = context.logs.as_ref()?.kept();
    kept.retain(|folder| folder.kind == kind);
    let count = kept.len();
    let bytes = kept.iter().map(|folder| folder.bytes).sum::<u64>();
    let paths = list_names(kept.iter().map(|folder| folder.path.display().to_string()).collect());
    let code = if kind == Kind::Aside { Code::RecordsSetAside } else { Code::LogsKept };
    let text = format!("{subject}, {bytes} bytes in {count} folders (docs/recovery.md): {paths}");
    (count > 0).then(|| code.problem(text))
}

/// Joins the first [`NAMED_MAX`] of `names` in sorted order, with an ellipsis if there are more.
pub(super) fn list_names(mut names: Vec<String>) -> String {
    let more = if names.len() > NAMED_MAX { ", …" } else { "" };
    names.sort_unstable();
    names.truncate(NAMED_MAX);
    names.join(", ") + more
}

/// The problems with master keys: those that replicas need and that are missing, and those that the
/// key service has not confirmed. At most one for each key.
fn master_key_problems(context: &Context) -> Vec<Problem> {
    let Some(logs) = &context.logs else { return Vec::new() };
    let lacking = |name: &str| {
        Code::MasterKeyMissing.problem(format!(
            "the master key {name} is missing, so its topics are offline: encryption.keys.location lacks it"
        ))
    };

    let missing =
        context.partitions.all().into_iter().filter_map(|replica| replica.missing_key(logs));
    let mut by_name: BTreeMap<_, _> =
        missing.map(|name| (name.to_string(), Some(lacking(&name)))).collect_map();
    for key in logs.master_keys().wrapped() {
        let code = if key.is_held { Code::MasterKeyUnconfirmed } else { Code::MasterKeyMissing };
        let strands = key.is_held.then_some(AffectedNodes::Itself);
        by_name.insert(
            key.name.clone(),
            key.problem_line().map(|line| Problem { strands, ..code.problem(line) }),
        );
    }

    let mut problems = Vec::from_iter(by_name.into_values().flatten());
    // The worst problem sets the verdict, so missing keys must survive the cut.
    problems.sort_by_key(|problem| problem.code != Code::MasterKeyMissing);
    problems.truncate(NAMED_MAX);
    problems
}

/// The problems of tiered storage, or, if it is off on this node, the topics that need it.
fn tiered_storage_problems(context: &Context) -> Vec<Problem> {
    if let Some(tier) = context.partitions.tier() {
        return tier.problems();
    }
    let replicas = context.partitions.all();
    let tiered = replicas.iter().filter(|replica| replica.uses_object_store());
    let topics: BTreeSet<_> = tiered.map(|replica| replica.name.topic.as_str()).collect();
    if topics.is_empty() {
        return Vec::new();
    }
    let names = list_names(topics.iter().map(ToString::to_string).collect());
    vec![Code::ObjectStore.problem(format!("{SYSTEM_IS_OFF}: {names}"))]
}

/// The problems that keep the node from being ready. Of the directories that have failed or are
/// full, only those that `is_wanted` accepts are reported.
fn readiness_problems(context: &Context, is_wanted: impl Fn(&LogDir) -> bool) -> Vec<Problem> {
    let dirs = context.logs.iter().flat_map(|logs| logs.dirs()).filter(|dir| is_wanted(dir));
    let mut problems: Vec<_> = dirs.filter_map(directory_problem).collect();
    problems.extend(context.quorum.objection().map(|text| Code::OtherHistory.problem(text)));

    let working = context.logs.iter().flat_map(|logs| logs.dirs()).filter(|dir| !dir.is_offline());
    let hung = working.filter(|dir| dir.device().health() != Health::Healthy);
    problems.extend(hung.map(|dir| Problem::hangs(&dir.path().display().to_string())));

    problems.extend(
        offline_log_problems(context).into_iter().map(|text| Code::LogsOffline.problem(text)),
    );
    let unloaded = coordinator_problems(context).into_iter();
    problems.extend(unloaded.map(|text| Code::CoordinatorFailed.problem(text)));
    problems
}

fn directory_problem(dir: &LogDir) -> Option<Problem> {
    let path = dir.path().display().to_string();
    if dir.is_offline() {
        Some(Problem::has_failed(&path))
    } else {
        dir.room().was_full().then(|| Problem::no_room(&path))
    }
}

/// Describes the offline logs that need an operator, with one sentence for each cause.
fn offline_log_problems(context: &Context) -> Vec<String> {
    let mut offline = context.partitions.all();
    offline.retain(|replica| replica.is_offline());

    // Describes the replicas that `is_affected` accepts, if there are any.
    let describe = |is_affected: &dyn Fn(&Replica) -> bool, state: &str, remedy: &str| {
        let names: Vec<_> = offline
            .iter()
            .filter(|replica| is_affected(replica))
            .map(|replica| replica.name.to_string())
            .collect();
        let count = names.len();
        (count > 0).then(|| {
            format!("the logs of {count} partitions {state}: {}{remedy}", list_names(names))
        })
    };
    let lines = [
        // A partition without other replicas keeps its leader when its log fails.
        describe(
            &|replica| replica.leader() == context.node_id,
            "that this node leads are offline",
            "",
        ),
        describe(
            &|replica| {
                replica.status().lacks_log() && [NONE, context.node_id].contains(&replica.leader())
            },
            "are missing, and no other replica leads",
            ". Bring back the disk, or the brokers of the other replicas; docs/recovery.md says how to give the records up",
        ),
        describe(
            &|replica| replica.status() == Status::Offline(Cause::NewerThanMetadata),
            "are newer than the metadata, and stay offline",
            ". The controllers run on an old copy: see docs/recovery.md",
        ),
        describe(
            &|replica| replica.status() == Status::Offline(Cause::NameTaken),
            "stay offline, because the volume ignores case, and another topic has the same name in other letters",
            ". Delete one of the topics, or move it to other brokers",
        ),
    ];
    lines.into_iter().flatten().collect()
}

/// The problems of coordinators that have failed to load some of their partitions.
fn coordinator_problems(context: &Context) -> Vec<String> {
    let failed_group_shards = context.groups.metrics().failed();
    let failed = [
        (OFFSETS_TOPIC, failed_group_shards),
        (TRANSACTION_TOPIC, context.transactions.metrics().failed()),
        (SHARE_TOPIC, context.share_coordinator.shards.metrics().failed()),
    ];
    if failed_group_shards > 0 {
        // Triggers a reload: a shard reloads only on its next request, which no client may send, although the cause may
        // be gone.
        for partition in context.groups.led().into_keys() {
            drop(context.groups.send(partition, GroupRequest::Survey));
        }
    }

    failed
        .into_iter()
        .filter(|(_, count)| *count > 0)
        .map(|(topic, count)| format!("the coordinator cannot load {count} partitions of {topic}"))
        .collect()
}
