//! Runs the node's health checks, and reports when a condition begins and when it ends.
//!
//! A condition is a problem ([`vltava_protocol::problems`]) that the node finds without anybody
//! asking. Several checks run side by side, each at its own pace: `disks`, `security`, `groups`,
//! `tenants`, `threads`, `quorum` and `walk`. Warnings of coming trouble are published in `api::outlook`, from
//! which requests are answered. All findings go to `machine::ledger`, and from there to the log,
//! the event history and the metric `vltava_conditions`.
//!
//! Invariants:
//! * Work that grows with the number of partitions or offsets runs on the blocking pool, and the
//!   more rarely the more there are.
//! * A node whose files are in memory reads nothing of its machine or its process, so that a
//!   simulation is repeatable.

mod disks;
mod groups;
mod machine;
mod quorum;
mod security;
mod tenants;
mod threads;
mod walk;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::parts::NodeParts;
use crate::wiring::child;
use machine::ledger::{Change, Ledger};
use vltava_metrics::{Family, Sample};
use vltava_protocol::events::Kind;
use vltava_protocol::problems::{Code, Problem, Severity};
use vltava_requests::api::{problems, refusals};
use vltava_runtime::supervision::{Child, Handle, Task};

/// The interval between two checks of the disks. The ledger is updated after each of them.
const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The shortest pause between two runs of the other checks.
const PAUSE: Duration = Duration::from_secs(10);
/// The age from which a request makes a cheap check run again.
const STALE_AFTER: Duration = Duration::from_millis(200);

/// The state that outlives the actor.
#[derive(Default)]
pub(crate) struct Parts {
    ledger: Mutex<Ledger>,
    /// The present problems that `walk` found last. They are not published for requests, which find
    /// them by themselves.
    present_problems: Mutex<Vec<Problem>>,
}

pub(crate) fn actor(parts: &Arc<NodeParts>, name: &str) -> Child {
    child(name, 16, &Handle::default(), parts.clone(), |parts, watch| Task::new(run(parts), watch))
}

async fn run(parts: Arc<NodeParts>) {
    let mut disks = disks::Disks::new(&parts);
    let disk_checks =
        parts.context.health_checks.run_repeatedly("disks", STALE_AFTER, async || {
            let (present, upcoming) = disks.check(&parts).await;
            update_ledger(&parts, present);
            (upcoming, DISK_CHECK_INTERVAL)
        });
    tokio::join!(
        disk_checks,
        security::watch(&parts),
        quorum::watch(&parts),
        groups::watch(&parts),
        walk::watch(&parts),
        // `walk` sees the dead letters that wait only in share partitions that were opened.
        parts.context.share_partitions.resume_dead_letters(),
        refusals::report_counts(&parts.context),
        tenants::watch(&parts),
        threads::watch(&parts)
    );
}

/// Whether the node runs on a real machine, and not with files in memory.
fn is_real(parts: &NodeParts) -> bool {
    parts.logs.files().is_disk()
}

/// Enters `disk_problems` and the latest findings of all other checks in the ledger, and reports
/// the conditions that begin or end.
fn update_ledger(parts: &NodeParts, disk_problems: Vec<Problem>) {
    let conditions = &parts.features.conditions;
    let mut findings = disk_problems;
    findings.extend(parts.context.health_checks.problems());
    findings.extend(conditions.present_problems.lock().iter().cloned());
    findings.extend(problems::quorum_problems(&parts.context));
    if is_real(parts) {
        findings.extend(vltava_client::problems::service_problems());
    }

    let changes = conditions.ledger.lock().step(findings, parts.clock.monotonic());
    for change in changes {
        report_change(parts, &change);
    }
}

/// Writes the beginning or the end of a condition to the log and to the event history.
fn report_change(parts: &NodeParts, change: &Change) {
    let Change { problem, lasted_ms } = change;
    let id = parts.config.node_id();
    let code = problem.code.name();
    let topic = problem.topic.as_ref().map(|(topic, _)| topic.as_str());
    // Only a condition that has ended has a duration.
    // The event has the group and the topic in fields of their own, so the text leaves their names
    // out (`nameless`). The `headline` is that text up to its first colon.
    let text = match lasted_ms.map(machine::span) {
        None => format!("node {id} reports: {}", problem.nameless()),
        Some(span) => format!("node {id} no longer reports, after {span}: {}", problem.headline()),
    };

    match (lasted_ms, problem.severity) {
        (Some(_), _) => tracing::info!(code, group = problem.group, topic, "{text}"),
        // Notices are findings about clocks, differing settings and paused deletions. The module
        // `survey`, which finds them, has logged them already.
        _ if parts.context.notices.lock().contains(&problem.text) => {}
        (None, Severity::Failing) => tracing::error!(code, "{}", problem.text),
        (None, _) => tracing::warn!(code, "{}", problem.text),
    }

    let mut event = Kind::Condition.event(text).with_node(id);
    if let Some(group) = &problem.group {
        event = event.with_group(group);
    }
    if let Some(topic) = topic {
        event = event.with_topic(topic);
    }
    parts.context.history.recorder.record(event);
}

/// The metrics of raised conditions, and of the tenants' use of the disks.
pub(crate) fn families(parts: &NodeParts) -> Vec<Family> {
    let ledger = parts.features.conditions.ledger.lock();
    let samples =
        Code::ALL.map(|code| Sample::labelled("code", code.name(), ledger.count(code) as f64));
    let mut families = vec![Family::gauges(
        "vltava_conditions",
        "The conditions that this node has raised.",
        samples,
    )];
    families.extend(tenants::families(parts));
    families
}
