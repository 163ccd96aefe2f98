//! The health checks whose cost grows with the node, because they walk through all its partitions,
//! open files and actors.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::PAUSE;
use super::machine::leader_racks;
use super::machine::transactions::{OpenTransaction, Suspects};
use crate::gauges::LATE_MS;
use crate::parts::NodeParts;
use vltava_broker::lifecycle::State;
use vltava_protocol::advice::Command;
use vltava_protocol::healer::Kind;
use vltava_protocol::problems::{Code, Problem};
use vltava_protocol::text::OnOneLine;
use vltava_protocol::types::Millis;
use vltava_requests::api::problems;
use vltava_runtime::blocking::spawn_blocking;
use vltava_runtime::system::{DescriptorUser, system};

/// More than this many restarts of actors within [`RESTART_WINDOW_MS`] are a condition.
const RESTARTS_MAX: u64 = 3;
const RESTART_WINDOW_MS: Millis = 15 * 60_000;
/// The most pairs of a group and a topic whose dead letters are reported.
const WAITING_GROUPS_MAX: usize = 20;

/// Runs these checks in an endless loop, and publishes the findings: the node's present problems,
/// limits that are nearly reached, hanging transactions, dead letters that wait, a stuck healer (the
/// service that moves replicas by itself), chosen racks that cannot have the leaders, and frequent
/// restarts of actors.
/// Each partition adds 2 ms to the pause between two runs.
pub(super) async fn watch(parts: &Arc<NodeParts>) {
    // The time of each run within the window, and the total number of restarts at that time.
    let mut restart_counts = VecDeque::from([(parts.clock.monotonic(), 0_u64)]);
    let mut suspects = Suspects::default();
    loop {
        sleep(PAUSE + Duration::from_millis(2 * parts.table.len() as u64)).await;

        let node = parts.clone();
        let walking = spawn_blocking(move || {
            // Present problems are only stored, and not published with the warnings, because
            // requests find them by themselves.
            *node.features.conditions.present_problems.lock() = find_present_problems(&node);
            let mut warnings = check_limits(&node);
            warnings.extend(check_dead_letters(&node));
            warnings.extend(check_healer(&node));
            warnings.extend(check_leader_racks(&node));
            let restarts: u64 = node.status.restarts().iter().map(|(_, count)| count).sum();
            (warnings, old_transactions(&node), restarts)
        });
        let Ok((mut warnings, old, restarts)) = walking.await else { continue };
        warnings.extend(check_transactions(parts, &mut suspects, old));

        // Warn if there were too many restarts since the oldest run within the window.
        let now = parts.clock.monotonic();
        restart_counts.retain(|(time, _)| now - time < RESTART_WINDOW_MS);
        if restart_counts.front().is_some_and(|(_, before)| restarts > before + RESTARTS_MAX) {
            let text = "parts of the node keep failing: `vltava status --actors` shows which, and the log why";
            warnings.push(Code::ActorsFail.problem(text));
        }
        restart_counts.push_back((now, restarts));

        parts.context.health_checks.post("walk", warnings);
    }
}

/// Reports the share groups whose dead letters cannot be written, once for each topic.
fn check_dead_letters(parts: &NodeParts) -> Vec<Problem> {
    let mut reasons = BTreeMap::new();
    for (partition, why) in parts.context.share_partitions.with_waiting_letters() {
        reasons.insert((partition.group().to_owned(), partition.name().topic.clone()), why);
    }

    let problems = reasons.into_iter().take(WAITING_GROUPS_MAX).map(|((group, topic), why)| {
        let text = format!(
            "cannot write its dead letters, and will be held up (docs/develop/queues.md): {}",
            OnOneLine(&why)
        );
        Code::DeadLettersWait.problem(text).with_group(&group, &topic)
    });
    problems.collect()
}

/// Finds what is wrong with the node at present, apart from its disks.
fn find_present_problems(parts: &NodeParts) -> Vec<Problem> {
    let state = parts.standing.borrow().0;
    let mut present = match state {
        // The logs that a shutdown closes are not a condition, and a shutdown does not end a
        // condition either.
        State::PendingControlledShutdown | State::ShuttingDown => {
            return parts.features.conditions.present_problems.lock().clone();
        }
        State::Running if parts.config.is_broker() => problems::beside_log_dirs(&parts.context),
        _ => problems::unready(&parts.context),
    };
    // The check in `disks` has newer findings.
    present.retain(|problem| {
        !matches!(problem.code, Code::DiskFull | Code::DiskFailed | Code::DiskHangs)
    });
    present
}

/// Warns of each limit on connections or open files of which nine tenths are used.
fn check_limits(parts: &NodeParts) -> Vec<Problem> {
    // What is limited, the present use, the limit, and the setting that raises it.
    let mut limits = Vec::new();
    for (listener, used, max) in parts.features.listeners.limits.use_of_limits() {
        let what = match listener {
            Some(name) => format!("connections of the listener {name}"),
            None => "connections".to_owned(),
        };
        limits.push((what, used as u64, max as u64, "max.connections"));
    }
    // A simulated node must read nothing of its process.
    if super::is_real(parts)
        && let Some(used) = system().usage().open_files
    {
        // The descriptors above this limit are kept back for the node's own work.
        let max = DescriptorUser::Clients.ceiling();
        limits.push(("open files".to_owned(), used as u64, max, "LimitNOFILE or `ulimit -Hn`"));
    }

    limits.retain(|(_, used, max, _)| *used > 0 && *used >= max - max / 10);
    limits.sort();
    limits.into_iter().map(|(what, used, max, setting)| {
        Code::LimitNear.problem(format!(
            "the {what} are near their limit: {used} of {max}. See `vltava clients`, or raise {setting}"
        ))
    }).collect()
}

/// Lists the oldest open transaction of each partition that this broker leads, if it has outlasted
/// every timeout by its timestamp.
fn old_transactions(parts: &NodeParts) -> Vec<OpenTransaction> {
    let late_before =
        parts.clock.now() - Millis::from(parts.config.transaction_max_timeout_ms()) - LATE_MS;
    let mut old = Vec::new();
    for replica in parts.table.all() {
        if replica.leads()
            && let Some(view) = replica.open_view()
            && view.oldest_transaction().is_some_and(|timestamp| timestamp < late_before)
        {
            old.push((replica.name.clone(), view.last_stable_offset()));
        }
    }
    old
}

/// Returns a problem if one of the `old` transactions has also been watched for longer than any
/// timeout allows.
fn check_transactions(
    parts: &NodeParts,
    suspects: &mut Suspects,
    old: Vec<OpenTransaction>,
) -> Option<Problem> {
    let timeout_max_ms = Millis::from(parts.config.transaction_max_timeout_ms());
    let place = suspects.step(old, timeout_max_ms, parts.clock.monotonic())?;

    let headline = "a transaction is open beyond every timeout";
    let advice = Command::new("vltava why lso").operand(place);
    let text = format!("{headline}: see `{advice}`");
    Some(Code::TransactionHangs.problem(text).with_topic(&place.topic, headline))
}

/// Returns a problem if the healer reports something that it cannot repair.
fn check_healer(parts: &NodeParts) -> Option<Problem> {
    let status = parts.context.healer.status.lock();
    let is_stuck = status.as_ref()?.lines.iter().any(|line| line.kind == Kind::Stuck);
    is_stuck.then(|| {
        Code::HealerStuck.problem("the healer cannot repair something: see `vltava why healer`")
    })
}

/// Returns the problems of the racks that are chosen for leaders.
fn check_leader_racks(parts: &NodeParts) -> Vec<Problem> {
    let Some(active) = parts.quorum.leader_and_epoch().leader_id else { return Vec::new() };
    let config = parts.context.config.load();
    let image = parts.context.image();
    leader_racks::check(&image, config.default_leader_racks(), config.node_id(), active)
}
