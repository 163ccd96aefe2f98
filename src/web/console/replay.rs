//! Copies the records of a search to another topic, as `vltava replay` does.
//!
//! A topic may have more records than one call could handle. So each call works for a short time,
//! and returns the rest of the plan and the report so far, which the page sends back with the next.

use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::decoded_search::SEARCHED_BYTES_MAX;
use super::fault::Fault;
use crate::local_registry::Schemas;
use vltava_client::Cluster;
use vltava_operations::replay::{self, Limits, Order, Plan, Progress, Replay, Report};
use vltava_protocol::clock::Clock;

const LIMITS: Limits = Limits { searched_bytes: SEARCHED_BYTES_MAX, unpacked_bytes: 16 << 20 };
/// A call begins no further step after this time.
const WORK_MAX: Duration = Duration::from_secs(2);
/// The most partitions of a plan, which must fit into a call.
const PARTITIONS_MAX: usize = 1_000;

#[derive(Deserialize)]
pub(super) struct Steps {
    order: Order,
    plan: Plan,
    #[serde(default)]
    report: Report,
}

/// Checks an order, and returns the offsets that it has to go through now.
pub(super) async fn plan(cluster: &mut Cluster, order: &Order) -> Result<Value, Fault> {
    let plan = replay::plan(cluster, order).await?;
    if plan.partitions_left() > PARTITIONS_MAX {
        return Err(Fault::too_large(format!(
            "The console replays at most {PARTITIONS_MAX} partitions at once. Choose some, or use \
             vltava replay."
        )));
    }
    Ok(json!({"plan": plan, "left": plan.offsets_left()}))
}

/// Previews or copies the next records of a plan. A `failure` is part of the answer, so that the page
/// also learns what was copied before it.
pub(super) async fn steps(
    cluster: &mut Cluster,
    asked: Steps,
    schemas: Option<&Schemas>,
    clock: &Clock,
) -> Result<Value, Fault> {
    let Steps { order, mut plan, mut report } = asked;
    let mut replay = Replay::new(cluster, &order, &plan, schemas, LIMITS, clock).await?;

    let ends = Instant::now() + WORK_MAX;
    let mut outcome = Ok(Progress::Advanced);
    while !plan.is_done() && matches!(outcome, Ok(Progress::Advanced)) && Instant::now() < ends {
        outcome = Box::pin(replay.step(cluster, &mut plan, &mut report)).await;
    }
    Ok(json!({
        "plan": plan,
        "left": plan.offsets_left(),
        "report": report,
        "copiedBefore": report.copied_before(),
        "notes": report.notes(),
        "isWaiting": matches!(outcome, Ok(Progress::Waiting)),
        "failure": outcome.err().map(|error| Fault::from(error).message),
    }))
}
