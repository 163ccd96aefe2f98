//! Reports refused requests and logins to the node's log and to the audit log, with repetitions
//! [folded into counts](vltava_observers::audit::folding). Never makes a request wait.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::authorize::AUDIT;
use super::context::Context;
use vltava_observers::audit::folding::Folding;
use vltava_observers::audit::{Event, Kind};
use vltava_protocol::json::encode;
use vltava_protocol::text::for_terminal;

/// For how long repetitions are counted before their count is reported.
const PERIOD: Duration = Duration::from_secs(10);

/// The node's refusals of the present period.
#[derive(Default)]
pub struct Refusals {
    folding: Mutex<Folding>,
    /// Begins a period. A node that refuses nobody needs no timer.
    has_refused: Notify,
}

/// What has become of a refusal.
#[derive(PartialEq, Eq)]
pub(super) enum Outcome {
    /// It is in the logs.
    Reported,
    /// It will be in a count at the end of the period.
    Counted,
}

/// Writes the refusal to the audit log and calls `log`, unless the refusal is only counted.
pub(super) fn report(context: &Context, refusal: Event, log: impl FnOnce()) -> Outcome {
    let first = context.refusals.folding.lock().add(refusal);
    context.refusals.has_refused.notify_one();
    let Some(first) = first else { return Outcome::Counted };
    log();
    record(context, first);
    Outcome::Reported
}

/// Reports the counts at the end of each period, for ever.
pub async fn report_counts(context: &Context) {
    loop {
        context.refusals.has_refused.notified().await;
        tokio::time::sleep(PERIOD).await;

        let ended = std::mem::take(&mut *context.refusals.folding.lock());
        for event in ended.into_counts() {
            let json = encode(&event);
            let json = for_terminal(&json);
            if event.event == Kind::Authorization {
                tracing::info!(target: AUDIT, "further requests were denied: {json}");
            } else {
                tracing::info!("a further login failed, or several: {json}");
            }
            record(context, event);
        }
    }
}

fn record(context: &Context, refusal: Event) {
    let is_allowed = false;
    if let Some(audit) = &context.audit
        && audit.wants(is_allowed, &refusal.resource)
        && refusal.event != Kind::Handshake
    {
        audit.record(refusal);
    }
}
