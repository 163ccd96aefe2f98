//! The reasons why a node does not serve as it should, which the metadata does not show. `/readyz` lists them, and
//! tools get them with DescribeLogDirs and DescribeQuorum ([`vltava_client::problems`]).

use std::collections::BTreeSet;
use std::time::Duration;

use super::context::Context;
use vltava_client::problems::{does_not_answer, has_failed, no_room};
use vltava_groups::request::GroupRequest;
use vltava_log::log_dir::LogDir;
use vltava_protocol::types::{OFFSETS_TOPIC, SHARE_TOPIC, TRANSACTION_TOPIC};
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

/// All problems of the node.
pub fn all(context: &Context) -> Vec<String> {
    find(context, |_| true)
}

/// The problems that DescribeLogDirs has no field for. Those of tiered storage and of Vault are listed only here: a
/// service that is away must not take all brokers out of service at once.
pub(super) fn beside_log_dirs(context: &Context) -> Vec<String> {
    let listed = context.config.load().log_dirs();
    let mut problems = find(context, |dir| listed.iter().all(|path| path != dir.path()));
    problems.extend(of_tiered_storage(context));
    let wrapped = context.logs.iter().flat_map(|logs| logs.master_keys().wrapped());
    problems.extend(wrapped.filter_map(|key| key.problem_line()).take(NAMED_MAX));
    problems
}

fn of_tiered_storage(context: &Context) -> Vec<String> {
    if let Some(tier) = context.partitions.tier() {
        return tier.problems();
    }
    let replicas = context.partitions.all();
    let tiered = replicas.iter().filter(|replica| replica.is_tiered() || replica.is_diskless());
    let topics: BTreeSet<_> = tiered.map(|replica| replica.name.topic.as_str()).collect();
    let named: Vec<_> = topics.iter().copied().take(NAMED_MAX).collect();
    let more = if topics.len() > NAMED_MAX { ", …" } else { "" };
    let problem = format!("{SYSTEM_IS_OFF}: {}{more}", named.join(", "));
    (!topics.is_empty()).then_some(problem).into_iter().collect()
}

fn find(context: &Context, is_wanted: impl Fn(&LogDir) -> bool) -> Vec<String> {
    let dirs = context.logs.iter().flat_map(|logs| logs.dirs()).filter(|dir| is_wanted(dir));
    let mut problems: Vec<_> = dirs.filter_map(of_directory).collect();
    problems.extend(context.quorum.objection());
    let working = context.logs.iter().flat_map(|logs| logs.dirs()).filter(|dir| !dir.is_offline());
    let hung = working.filter(|dir| dir.device().health() != Health::Healthy);
    problems.extend(hung.map(|dir| does_not_answer(&dir.path().display().to_string())));
    problems.extend(of_leaders(context));
    problems.extend(of_coordinators(context));
    problems
}

fn of_directory(dir: &LogDir) -> Option<String> {
    let path = dir.path().display().to_string();
    match dir.is_offline() {
        true => Some(has_failed(&path)),
        false => dir.room().was_full().then(|| no_room(&path)),
    }
}

/// The problem of offline logs that this node still leads: a partition without other replicas keeps its leader when its
/// log fails.
fn of_leaders(context: &Context) -> Option<String> {
    let replicas = context.partitions.all();
    let failed = replicas.iter().filter(|one| one.is_offline() && one.leader() == context.node_id);
    let mut names: Vec<_> = failed.map(|replica| replica.name.to_string()).collect();
    names.sort_unstable();
    let (count, more) = (names.len(), if names.len() > NAMED_MAX { ", …" } else { "" });
    names.truncate(NAMED_MAX);
    (count > 0).then(|| {
        format!(
            "the logs of {count} partitions that this node leads are offline: {}{more}",
            names.join(", ")
        )
    })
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
