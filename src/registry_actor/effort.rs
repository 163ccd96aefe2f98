//! Limits the work of registry requests: each user's share of the node, the work per request, and its quota.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::by_policy::ask_policy;
use crate::{Asked, Caller, Loaded, broken, decide};
use vltava_network::http::{Job, Share};
use vltava_protocol::principal::Principal;
use vltava_quotas::{Client, Kind};
use vltava_registry::{Answer, Outcome};
use vltava_requests::api::context::Context;

/// The memory limit for one parsed schema with its references, on a node with 512 MiB. Any text within the size limit
/// fits.
pub(crate) const WEIGHT_MAX: usize = 80 << 20;
/// A change that parses more than this, or takes longer, is heavy: it is decided without holding the writer.
pub(crate) const LIGHT_WEIGHT_MAX: usize = 32 << 20;
pub(crate) const LIGHT_TIME_MAX: Duration = Duration::from_millis(250);
/// The client id of this work, for quotas and for a policy.
pub(crate) const CLIENT_ID: &str = "registry";

/// The work budget for evaluating one registry request.
#[derive(Clone, Copy)]
pub(crate) struct Effort<'a> {
    /// The worker job that runs the request; none for a quick request.
    pub(crate) job: Option<&'a Job>,
    /// The limit on the memory of all schemas that the decision may parse.
    pub(crate) weight_max: usize,
}

/// The caller's share of the node's resources. Unauthenticated clients are told apart by their addresses.
pub(crate) fn share(caller: &Caller, context: &Context) -> Share {
    if caller.principal == Principal::anonymous() {
        context.schemas.budget.share(&caller.address.to_string())
    } else {
        context.schemas.budget.share(caller.principal.as_str())
    }
}

/// Runs `work` on one of the worker threads that the caller may use, and charges its time to the
/// caller's quota `request_percentage`. Returns `None` if `work` has panicked.
pub(crate) async fn work<T: Send + 'static>(
    caller: &Caller,
    context: &Arc<Context>,
    work: impl FnOnce(&Job) -> T + Send + 'static,
) -> Option<T> {
    let client = Client::new(&caller.principal, Some(CLIENT_ID));
    let clock = &context.clock;

    // A caller that is over its quota first waits out its throttle time.
    let owed_ms = context.quotas.owed(Kind::Request, client, clock.monotonic());
    if owed_ms > 0 {
        context.quotas.throttled(Kind::Request, client, owed_ms, clock.monotonic());
        sleep(Duration::from_millis(owed_ms.unsigned_abs())).await;
    }

    let principal = caller.principal.clone();
    let node = context.clone();
    let metered = move |job: &Job| {
        let began = Instant::now();
        let result = work(job);
        // The quota counts in percent of one thread, so a second of work is 100.
        let percent = began.elapsed().as_secs_f64() * 100.0;
        let client = Client::new(&principal, Some(CLIENT_ID));
        node.quotas.record(Kind::Request, client, percent, node.clock.monotonic());
        result
    };
    // Each user has a share of the node's threads, so that one user cannot take them all.
    share(caller, context).work(metered).await
}

/// Evaluates the request against the given registry state, within the caller's share of the resources.
/// It is evaluated again as long as it has lacked decisions of the policy.
pub(crate) async fn evaluate(
    call: &Arc<Asked>,
    context: &Arc<Context>,
    loaded: Arc<Loaded>,
) -> Result<Outcome, Answer> {
    loop {
        let outcome = evaluate_once(call, context, loaded.clone()).await?;
        if !ask_policy(call, context).await? {
            return Ok(outcome);
        }
    }
}

async fn evaluate_once(
    call: &Arc<Asked>,
    context: &Arc<Context>,
    loaded: Arc<Loaded>,
) -> Result<Outcome, Answer> {
    if call.request.is_quick() {
        return Ok(decide(call, context, &loaded.state, Effort { job: None, weight_max: 0 }));
    }
    let asked = call.clone();
    let node = context.clone();
    let deciding = work(&call.caller, context, move |job: &Job| {
        decide(&asked, &node, &loaded.state, Effort { job: Some(job), weight_max: usize::MAX })
    });
    deciding.await.ok_or_else(broken)
}
