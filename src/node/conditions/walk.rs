//! The looks whose cost grows with the node: at all its partitions, open files and actors.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Resource, getrlimit};
use tokio::time::sleep;

use super::PAUSE;
use crate::gauges::LATE_MS;
use crate::parts::NodeParts;
use vltava_broker::lifecycle::State;
use vltava_protocol::healer::Kind;
use vltava_protocol::problems::{Code, Problem};
use vltava_protocol::types::Millis;
use vltava_requests::api::problems;
use vltava_runtime::blocking::spawn_blocking;
use vltava_runtime::system::system;

/// More restarts of actors than these within this time are a condition.
const RESTARTS_MAX: u64 = 3;
const RESTARTS_MS: Millis = 15 * 60_000;

pub(super) async fn watch(parts: &Arc<NodeParts>) {
    let mut counts = VecDeque::from([(parts.clock.monotonic(), 0_u64)]);
    loop {
        sleep(PAUSE + Duration::from_millis(2 * parts.table.len() as u64)).await;
        let node = parts.clone();
        let walking = spawn_blocking(move || {
            *node.features.conditions.walked.lock() = present(&node);
            let mut found = of_limits(&node);
            found.extend(of_transactions(&node).into_iter().chain(of_healer(&node)));
            (found, node.status.restarts().iter().map(|(_, count)| count).sum::<u64>())
        });
        let Ok((mut found, restarts)) = walking.await else { continue };
        let now = parts.clock.monotonic();
        counts.retain(|(at, _)| now - at < RESTARTS_MS);
        if counts.front().is_some_and(|(_, before)| restarts > before + RESTARTS_MAX) {
            let text = "parts of the node keep failing: `vltava status --actors` shows which, and the log why";
            found.push(Code::ActorsFail.problem(text));
        }
        counts.push_back((now, restarts));
        parts.context.outlook.post("walk", found);
    }
}

fn present(parts: &NodeParts) -> Vec<Problem> {
    let state = parts.standing.borrow().0;
    let mut found = match state {
        // Logs that a stop closes are no condition, and it ends none.
        State::PendingControlledShutdown | State::ShuttingDown => {
            return parts.features.conditions.walked.lock().clone();
        }
        State::Running if parts.config.is_broker() => problems::beside_log_dirs(&parts.context),
        _ => problems::unready(&parts.context),
    };
    // `disks` has newer findings.
    found.retain(|one| !matches!(one.code, Code::DiskFull | Code::DiskFailed | Code::DiskHangs));
    found
}

fn of_limits(parts: &NodeParts) -> Vec<Problem> {
    let mut all = Vec::new();
    for (listener, used, max) in parts.features.listeners.limits.use_of_limits() {
        let what = listener.map(|name| format!("connections of the listener {name}"));
        all.push((
            what.unwrap_or_else(|| "connections".to_owned()),
            used as u64,
            max as u64,
            "max.connections",
        ));
    }
    if super::is_real(parts)
        && let Some((used, max)) =
            system().usage().open_files.zip(getrlimit(Resource::Nofile).current)
    {
        all.push(("open files".to_owned(), used as u64, max, "LimitNOFILE or `ulimit -Hn`"));
    }
    all.retain(|(_, used, max, _)| *used > 0 && *used >= max - max / 10);
    all.sort();
    let problem = |(what, used, max, setting)| {
        Code::LimitNear.problem(format!(
            "the {what} are near their limit: {used} of {max}. See `vltava clients`, or raise {setting}"
        ))
    };
    all.into_iter().map(problem).collect()
}

fn of_transactions(parts: &NodeParts) -> Option<Problem> {
    let late =
        parts.clock.now() - Millis::from(parts.config.transaction_max_timeout_ms()) - LATE_MS;
    let led = parts.table.all().into_iter().filter(|one| one.leads());
    let open =
        led.filter_map(|one| Some((one.open_view()?.oldest_transaction()?, one.name.clone())));
    let (_, place) = open.min().filter(|(since, _)| *since < late)?;
    let headline = "a transaction is open beyond every timeout";
    let text = format!("{headline}: see `vltava why lso {place}`");
    Some(Code::TransactionHangs.problem(text).of_topic(&place.topic, headline))
}

fn of_healer(parts: &NodeParts) -> Option<Problem> {
    let status = parts.context.healer.status.lock();
    let is_stuck = status.as_ref()?.lines.iter().any(|line| line.kind == Kind::Stuck);
    is_stuck.then(|| {
        Code::HealerStuck.problem("the healer cannot repair something: see `vltava why healer`")
    })
}
