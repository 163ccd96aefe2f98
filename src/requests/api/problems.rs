//! The reasons why a node does not serve as it should, which the metadata does not show. `/readyz` lists them, and
//! tools get them with DescribeLogDirs and DescribeQuorum ([`vltava_protocol::problems`]).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::context::{Call, Context};
use super::permissions;
use vltava_groups::request::GroupRequest;
use vltava_log::kept::Kind;
use vltava_log::log_dir::LogDir;
use vltava_metadata::{Image, support, switches};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::extensions::tag;
use vltava_protocol::problems::{Code, Problem};
use vltava_protocol::types::{NONE, OFFSETS_TOPIC, SHARE_TOPIC, TRANSACTION_TOPIC};
use vltava_protocol::wire::codec::UnknownTags;
use vltava_replicas::partition::replica::Replica;
use vltava_replicas::partition::status::{Cause, Status};
use vltava_replicas::partition::undo::unreadable;
use vltava_replicas::remote_log::SYSTEM_IS_OFF;
use vltava_runtime::device::Health;
use vltava_runtime::together::together;

/// The most partitions that one problem lists by name.
const NAMED_MAX: usize = 3;

/// The timeout for reading a disk's free space.
const LOOK_MAX: Duration = Duration::from_millis(500);

/// Checks which log directories are full. Called before the problems are collected.
pub async fn check_free_space(context: &Context) {
    let Some(logs) = &context.logs else { return };
    let working = logs.dirs().iter().enumerate().filter(|(_, dir)| !dir.is_offline());
    let looks = working.map(|(at, dir)| {
        let logs = logs.clone();
        tokio::time::timeout(
            LOOK_MAX,
            dir.device().run(move || logs.dirs()[at].room().look_whether_full()),
        )
    });
    together(looks).await;
}

/// The problems that keep the node from being ready.
pub fn unready(context: &Context) -> Vec<Problem> {
    find(context, |_| true)
}

/// What the node finds by looking ahead, if a tool has `asked` for problems. A group is named only to those who may
/// describe it.
pub(super) async fn ahead(call: &Call, asked: &UnknownTags) -> Vec<Problem> {
    if asked.get(tag::REPORT).is_none() {
        return Vec::new();
    }
    call.context.outlook.refresh().await;
    let mut found = call.context.outlook.problems();
    for problem in &mut found {
        if let Some(group) = &problem.group
            && !call.may(&permissions::LIST_GROUPS, group).await
        {
            *problem = problem.code.problem(problem.headline());
        }
    }
    found
}

/// The problems that a controller sees in its quorum.
pub fn of_quorum(context: &Context) -> impl Iterator<Item = Problem> {
    let stranger = context.quorum.stranger().map(|text| Code::OtherHistory.problem(text));
    stranger.into_iter().chain(context.quorum.rivals().map(|text| Code::SecondQuorum.problem(text)))
}

/// The problems that DescribeLogDirs has no field for. Those of tiered storage and of keys are listed only here: a
/// service that is away must not take all brokers out of service at once.
pub fn beside_log_dirs(context: &Context) -> Vec<Problem> {
    let listed = context.config.load().log_dirs();
    let mut problems = find(context, |dir| listed.iter().all(|path| path != dir.path()));
    problems.extend(of_tiered_storage(context).into_iter().map(|it| Code::ObjectStore.problem(it)));
    problems.extend(of_master_keys(context));
    problems.extend(losses(context));
    problems.extend(of_unreadable(context));
    problems.extend(context.schemas.waits.lasting().into_iter().take(NAMED_MAX).map(
        |(at, wait)| {
            let place = if wait.offset < 0 {
                at.to_string()
            } else {
                format!("{at} at offset {}", wait.offset)
            };
            let why = wait.why;
            Code::SchemaAwaited
                .problem(format!(
                    "readers of masked fields wait in {place} (docs/masked-fields.md): {why}"
                ))
                .of_topic(&at.topic, "readers of masked fields wait for a schema")
        },
    ));
    let mut of_tables = super::tables::problems(context);
    // The list is cut, and its worst problem sets the verdict. `vltava tables` has all of them.
    of_tables.sort_by_key(|problem| problem.code == Code::TableRejects);
    problems.extend(of_tables.into_iter().take(NAMED_MAX));
    problems.extend(notices(context));
    problems
}

/// The records of this node that may have been acknowledged, and that consumers may not get.
fn losses(context: &Context) -> Vec<Problem> {
    let cut = "records that may have been acknowledged are set aside";
    let mut found = Vec::from_iter(of_kept(context, Kind::Aside, cut));
    let files = context.logs.as_ref().map(|logs| logs.journal_losses()).unwrap_or_default();
    if !files.is_empty() {
        found.push(Code::JournalIncomplete.problem(format!(
            "the journal could not be replayed completely, so acknowledged records may be lost, and their offsets used again (docs/recovery.md): {}",
            some(files.iter().map(|path| path.display().to_string()).collect())
        )));
    }
    let findings = context.comparer.as_ref().map(|it| it.findings()).unwrap_or_default();
    found.extend(findings.iter().take(NAMED_MAX).map(|finding| {
        Code::ReplicasDiffer
            .problem(format!(
                "the replicas of {} differ (docs/recovery.md): {}",
                finding.name, finding.difference
            ))
            .of_topic(&finding.name.topic, "replicas differ")
    }));
    if findings.len() > NAMED_MAX {
        let more = findings.len() - NAMED_MAX;
        found.push(Code::ReplicasDiffer.problem(format!(
            "the replicas of {more} more partitions differ: `vltava replica-verification --compare` lists them"
        )));
    }
    found
}

fn of_unreadable(context: &Context) -> Option<Problem> {
    let since = context.clock.now().saturating_sub(context.config.load().undo_window_ms());
    let all = unreadable(&context.partitions, context.logs.as_ref()?, since);
    let count = all.len();
    let text = format!(
        "{count} notes for undo or entries of the metadata cannot be read, and are kept (docs/undo.md): {}",
        some(all)
    );
    (count > 0).then(|| Code::Unreadable.problem(text))
}

/// The things that an operator should know, although the node works.
fn notices(context: &Context) -> Vec<Problem> {
    let mut safeguards = context.notices.lock().clone();
    safeguards.extend(support::warnings(&context.image(), &context.config.load()));
    safeguards.extend(of_switches(&context.image()));
    let mut found = Vec::from_iter(safeguards.into_iter().map(|it| Code::Safeguard.problem(it)));
    found.extend(of_kept(context, Kind::Stray, "stray logs are set aside"));
    found.extend(of_kept(context, Kind::Damaged, "records behind a damaged batch are set aside"));
    let mut yielding: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for replica in
        context.partitions.all().into_iter().filter(|one| one.status() == Status::Yielding)
    {
        if let Some(cause) =
            context.logs.as_ref().and_then(|logs| replica.obstacle(&context.partitions, logs))
        {
            yielding.entry(cause).or_default().push(replica.name.to_string());
        }
    }
    for (cause, names) in yielding {
        found.push(Code::NotLeading.problem(format!(
            "{} replicas do not lead, because {}: {}",
            names.len(),
            cause.text(),
            some(names)
        )));
    }
    for (broker, partitions) in context.partitions.awaited_by_compaction() {
        found.push(Code::CompactionWaits.problem(format!(
            "compaction keeps the tombstones and transaction markers of {} partitions until broker {broker} is in sync: {}",
            partitions.len(),
            some(partitions.iter().map(ToString::to_string).collect())
        )));
    }
    found
}

/// Says why the cluster refuses writes that it has taken before.
pub fn of_switches(image: &Image) -> Option<String> {
    if let Some((peer, switch)) = switches::under_way(image) {
        let what = switch.stage.words();
        return Some(format!(
            "the cluster {what} the cluster {peer}: finish the switch, or take it back (docs/switching.md)"
        ));
    }
    let (_, fence) = switches::fences(image).next()?;
    let topics = vltava_protocol::text::counted(switches::fences(image).count(), "topic");
    Some(format!(
        "the cluster {} has taken over {topics}: writes are refused here, and the records are kept (docs/switching.md)",
        fence.peer
    ))
}

fn of_kept(context: &Context, kind: Kind, subject: &str) -> Option<Problem> {
    let mut kept = context.logs.as_ref()?.kept();
    kept.retain(|one| one.kind == kind);
    let count = kept.len();
    let bytes = kept.iter().map(|one| one.bytes).sum::<u64>();
    let paths = some(kept.iter().map(|one| one.path.display().to_string()).collect());
    let code = if kind == Kind::Aside { Code::RecordsSetAside } else { Code::LogsKept };
    let text = format!("{subject}, {bytes} bytes in {count} folders (docs/recovery.md): {paths}");
    (count > 0).then(|| code.problem(text))
}

/// The first few of these names.
fn some(mut names: Vec<String>) -> String {
    let more = if names.len() > NAMED_MAX { ", …" } else { "" };
    names.sort_unstable();
    names.truncate(NAMED_MAX);
    names.join(", ") + more
}

fn of_master_keys(context: &Context) -> Vec<Problem> {
    let Some(logs) = &context.logs else { return Vec::new() };
    let lacking = |name: &str| {
        Code::MasterKeyMissing.problem(format!(
            "the master key {name} is missing, so its topics are offline: encryption.keys.location lacks it"
        ))
    };
    let missing = context.partitions.all().into_iter().filter_map(|one| one.missing_key(logs));
    let mut by_name: BTreeMap<_, _> =
        missing.map(|name| (name.to_string(), Some(lacking(&name)))).collect_map();
    for key in logs.master_keys().wrapped() {
        let code = if key.is_held { Code::MasterKeyUnconfirmed } else { Code::MasterKeyMissing };
        by_name.insert(key.name.clone(), key.problem_line().map(|line| code.problem(line)));
    }
    let mut found = Vec::from_iter(by_name.into_values().flatten());
    // The list is cut, and its worst problem sets the verdict.
    found.sort_by_key(|problem| problem.code != Code::MasterKeyMissing);
    found.truncate(NAMED_MAX);
    found
}

fn of_tiered_storage(context: &Context) -> Vec<String> {
    if let Some(tier) = context.partitions.tier() {
        return tier.problems();
    }
    let replicas = context.partitions.all();
    let tiered = replicas.iter().filter(|replica| replica.is_tiered() || replica.is_diskless());
    let topics: BTreeSet<_> = tiered.map(|replica| replica.name.topic.as_str()).collect();
    let problem =
        format!("{SYSTEM_IS_OFF}: {}", some(topics.iter().map(ToString::to_string).collect()));
    (!topics.is_empty()).then_some(problem).into_iter().collect()
}

fn find(context: &Context, is_wanted: impl Fn(&LogDir) -> bool) -> Vec<Problem> {
    let dirs = context.logs.iter().flat_map(|logs| logs.dirs()).filter(|dir| is_wanted(dir));
    let mut problems: Vec<_> = dirs.filter_map(of_directory).collect();
    problems.extend(context.quorum.objection().map(|text| Code::OtherHistory.problem(text)));
    let working = context.logs.iter().flat_map(|logs| logs.dirs()).filter(|dir| !dir.is_offline());
    let hung = working.filter(|dir| dir.device().health() != Health::Healthy);
    problems.extend(hung.map(|dir| Problem::hangs(&dir.path().display().to_string())));
    problems.extend(of_offline_logs(context).into_iter().map(|it| Code::LogsOffline.problem(it)));
    let unloaded = of_coordinators(context).into_iter();
    problems.extend(unloaded.map(|text| Code::CoordinatorFailed.problem(text)));
    problems
}

fn of_directory(dir: &LogDir) -> Option<Problem> {
    let path = dir.path().display().to_string();
    if dir.is_offline() {
        Some(Problem::has_failed(&path))
    } else {
        dir.room().was_full().then(|| Problem::no_room(&path))
    }
}

/// The problems of offline logs that do not end by themselves.
fn of_offline_logs(context: &Context) -> Vec<String> {
    let mut offline = context.partitions.all();
    offline.retain(|one| one.is_offline());
    let line = |is_meant: &dyn Fn(&Replica) -> bool, state: &str, remedy: &str| {
        let names: Vec<_> =
            offline.iter().filter(|one| is_meant(one)).map(|one| one.name.to_string()).collect();
        let count = names.len();
        (count > 0)
            .then(|| format!("the logs of {count} partitions {state}: {}{remedy}", some(names)))
    };
    let lines = [
        // A partition without other replicas keeps its leader when its log fails.
        line(&|one| one.leader() == context.node_id, "that this node leads are offline", ""),
        line(
            &|one| one.status().lacks_log() && [NONE, context.node_id].contains(&one.leader()),
            "are missing, and no other replica leads",
            ". Bring back the disk, or the brokers of the other replicas; docs/recovery.md says how to give the records up",
        ),
        line(
            &|one| one.status() == Status::Offline(Cause::NewerThanMetadata),
            "are newer than the metadata, and stay offline",
            ". The controllers run on an old copy: see docs/recovery.md",
        ),
        line(
            &|one| one.status() == Status::Offline(Cause::NameTaken),
            "stay offline, because the volume ignores case, and another topic has the same name in other letters",
            ". Delete one of the topics, or move it to other brokers",
        ),
    ];
    lines.into_iter().flatten().collect()
}

fn of_coordinators(context: &Context) -> Vec<String> {
    let failed = [
        (OFFSETS_TOPIC, context.groups.metrics().failed()),
        (TRANSACTION_TOPIC, context.transactions.metrics().failed()),
        (SHARE_TOPIC, context.share_coordinator.shards.metrics().failed()),
    ];
    if failed[0].1 > 0 {
        // Triggers a reload: a shard reloads only on its next request, which no client may send, although the cause may
        // be gone.
        for partition in context.groups.led().into_keys() {
            drop(context.groups.send(partition, GroupRequest::Survey));
        }
    }
    let problem = |(topic, count): (&str, usize)| {
        (count > 0).then(|| format!("the coordinator cannot load {count} partitions of {topic}"))
    };
    failed.into_iter().filter_map(problem).collect()
}
