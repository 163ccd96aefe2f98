//! Finds a node's conditions ([`vltava_protocol::problems`]) without anybody asking, and tells when they begin and end.
//!
//! Several looks run side by side, each at its own pace: `disks`, `security`, `groups`, `tenants`, and `walk`.
//! What lies ahead goes to the board from which requests answer (`api::outlook`). All findings go to `machine::ledger`,
//! and from there to the log, the history and the metric.
//!
//! Invariants:
//! * Work that grows with partitions or offsets runs on the blocking pool, and the more rarely the more there are.
//! * A node whose files are in memory reads nothing of its machine or its process, so a simulation repeats.

mod disks;
mod groups;
mod machine;
mod security;
mod tenants;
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
use vltava_requests::api::problems;
use vltava_runtime::supervision::{Child, Handle, Task};

/// The interval between two looks at the disks, and two entries in the ledger.
const TICK: Duration = Duration::from_secs(2);
/// The shortest interval of the other looks.
const PAUSE: Duration = Duration::from_secs(10);
/// The age from which the findings of a cheap look are renewed for a request.
const STALE: Duration = Duration::from_millis(200);

/// The state that outlives the actor.
#[derive(Default)]
pub(crate) struct Parts {
    ledger: Mutex<Ledger>,
    /// The findings of the last walk that are not on the board, because requests find them by themselves.
    walked: Mutex<Vec<Problem>>,
}

pub(crate) fn actor(parts: &Arc<NodeParts>, name: &str) -> Child {
    child(name, 16, &Handle::default(), parts.clone(), |parts, watch| Task::new(run(parts), watch))
}

async fn run(parts: Arc<NodeParts>) {
    let mut disks = disks::Disks::new(&parts);
    let ticks = parts.context.outlook.keep("disks", STALE, async || {
        let (present, ahead) = disks.look(&parts).await;
        note(&parts, present);
        (ahead, TICK)
    });
    tokio::join!(
        ticks,
        security::watch(&parts),
        groups::watch(&parts),
        walk::watch(&parts),
        tenants::watch(&parts)
    );
}

/// Whether the node runs on a real machine.
fn is_real(parts: &NodeParts) -> bool {
    parts.logs.files().is_disk()
}

/// Enters these and all other findings in the ledger.
fn note(parts: &NodeParts, mut found: Vec<Problem>) {
    let own = &parts.features.conditions;
    found.extend(parts.context.outlook.problems());
    found.extend(own.walked.lock().iter().cloned());
    found.extend(problems::of_quorum(&parts.context));
    if is_real(parts) {
        found.extend(vltava_client::problems::of_services());
    }
    let changes = own.ledger.lock().step(found, parts.clock.monotonic());
    for change in changes {
        tell(parts, &change);
    }
}

fn tell(parts: &NodeParts, Change { problem, lasted_ms }: &Change) {
    let id = parts.config.node_id();
    let code = problem.code.name();
    let topic = problem.topic.as_ref().map(|(topic, _)| topic.as_str());
    let text = match lasted_ms.map(machine::span) {
        None => format!("node {id} reports: {}", problem.nameless()),
        Some(span) => format!("node {id} no longer reports, after {span}: {}", problem.headline()),
    };
    match (lasted_ms, problem.severity) {
        (Some(_), _) => tracing::info!(code, group = problem.group, topic, "{text}"),
        // `survey` has logged it.
        _ if parts.context.notices.lock().contains(&problem.text) => {}
        (None, Severity::Failing) => tracing::error!(code, "{}", problem.text),
        (None, _) => tracing::warn!(code, "{}", problem.text),
    }
    let mut event = Kind::Condition.event(text).of_node(id);
    if let Some(group) = &problem.group {
        event = event.of_group(group);
    }
    if let Some(topic) = topic {
        event = event.of_topic(topic);
    }
    parts.context.history.recorder.record(event);
}

/// The series of conditions.
pub(crate) fn families(parts: &NodeParts) -> Vec<Family> {
    let ledger = parts.features.conditions.ledger.lock();
    let samples = Code::ALL.map(|code| Sample::of("code", code.name(), ledger.count(code) as f64));
    let mut all = vec![Family::gauges(
        "vltava_conditions",
        "The conditions that this node has raised.",
        samples,
    )];
    all.extend(tenants::families(parts));
    all
}
