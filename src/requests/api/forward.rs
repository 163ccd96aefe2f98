//! Forwards a request to the active controller: turns a [`Call`] into a request of the
//! [`ControllerClient`](vltava_controller::client::ControllerClient), which finds the controller.
//!
//! While this node is the active controller, its broker's clients get their response only when the broker's own
//! metadata shows the change: a client reads back from the same node what it has written. Apache Kafka responds at the
//! commit and its clients retry. They still have to where the active controller is another node.

use std::sync::Arc;
use std::time::Duration;

use super::context::Call;
use vltava_client::admin::quorum;
use vltava_controller::client::Origin;
use vltava_controller::handle::ControllerHandle;
use vltava_controller::requests::{Exchange, RequestContext, Rights};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::principal::Principal;
use vltava_protocol::types::{Millis, Offset};
use vltava_protocol::wire::api_key::ListenerKind;
use vltava_protocol::wire::message::Request;
use vltava_quotas::Mutations;
use vltava_runtime::pause::Pause;

/// The timeout for requests that have none of their own.
const TIMEOUT_MS: i32 = 30_000;
/// The longest wait for the metadata to show a committed change. The publisher may be restarting.
const SHOWN_WITHIN: Duration = Duration::from_millis(500);

/// Sends `request` to the active controller, and retries for `timeout_ms`, or by default for
/// [`TIMEOUT_MS`].
pub async fn ask<E>(
    call: &Call,
    request: E,
    timeout_ms: Option<i32>,
) -> Result<<E as Exchange>::Reply, ErrorCode>
where
    E: Exchange + Request<Response = <E as Exchange>::Reply> + Clone,
{
    ask_bounded(call, request, timeout_ms, None).await
}

/// Like `ask`, for a request that creates or deletes partitions, which a quota may limit.
pub(crate) async fn ask_bounded<E>(
    call: &Call,
    request: E,
    timeout_ms: Option<i32>,
    mutations: Option<Arc<Mutations>>,
) -> Result<<E as Exchange>::Reply, ErrorCode>
where
    E: Exchange + Request<Response = <E as Exchange>::Reply> + Clone,
{
    let timeout_ms = timeout_ms.unwrap_or(TIMEOUT_MS).max(0);
    let context = RequestContext { mutations, ..call.controller_context(Some(timeout_ms)) };
    ask_with_context(call, request, timeout_ms, context).await
}

/// Like `ask`, for a change of settings.
/// Only a controller on this node gets the caller's `rights`; a remote one finds them itself.
pub(super) async fn ask_for_settings<E>(
    call: &Call,
    request: E,
    rights: Rights,
) -> Result<<E as Exchange>::Reply, ErrorCode>
where
    E: Exchange + Request<Response = <E as Exchange>::Reply> + Clone,
{
    let context = RequestContext { rights, ..call.controller_context(Some(TIMEOUT_MS)) };
    ask_with_context(call, request, TIMEOUT_MS, context).await
}

/// Sends `request` to the active controller. `context` is for a controller on this node.
async fn ask_with_context<E>(
    call: &Call,
    request: E,
    timeout_ms: i32,
    context: RequestContext,
) -> Result<<E as Exchange>::Reply, ErrorCode>
where
    E: Exchange + Request<Response = <E as Exchange>::Reply> + Clone,
{
    let local = async |controller: &ControllerHandle| {
        let response = controller.exchange(request.clone(), context.clone()).await;
        if response.is_ok() {
            until_shown(call).await;
        }
        response
    };
    by_controller(call, &request, timeout_ms, local).await
}

/// Gets the response from the active controller's node. If that is this node, `local` produces it.
///
/// A broker's client knows nothing of controllers: its request waits while there is none. A client of a controller's
/// own listener gets `NOT_CONTROLLER` at once, and looks for the active one itself.
pub(crate) async fn by_controller<R: Request>(
    call: &Call,
    request: &R,
    timeout_ms: i32,
    local: impl AsyncFn(&ControllerHandle) -> Result<R::Response, ErrorCode>,
) -> Result<R::Response, ErrorCode> {
    let client = &call.context.controller;
    if call.session.kind == ListenerKind::Controller {
        return local(&client.local).await;
    }
    let deadline = call.context.clock.monotonic() + Millis::from(timeout_ms);
    let principal = call.session.authentication.with_groups();
    client.forward_until(deadline, request, origin(call, &principal, call.version), local).await
}

/// Asks the active controller once for something that a client's request needs. A controller on another node applies
/// the client's permissions, not this node's.
pub(crate) async fn ask_for_client<E>(
    call: &Call,
    request: E,
    context: RequestContext,
) -> Result<<E as Exchange>::Reply, ErrorCode>
where
    E: Exchange + Request<Response = <E as Exchange>::Reply> + Clone,
{
    let principal = call.session.authentication.with_groups();
    let origin = origin(call, &principal, context.version);
    let context = RequestContext {
        principal: call.session.principal().clone(),
        is_from_client: true,
        ..context
    };
    let local =
        async |controller: &ControllerHandle| controller.exchange(request.clone(), context).await;
    call.context.controller.forward(&request, origin, local).await
}

fn origin<'a>(call: &'a Call, principal: &'a Principal, version: i16) -> Origin<'a> {
    Origin {
        principal,
        address: call.session.peer.ip(),
        client_id: call.client_id.as_deref(),
        correlation_id: call.correlation_id,
        version,
    }
}

/// Waits until this node's metadata holds all that the active controller has committed by now. The
/// client needs Describe on the cluster. Without a positive `timeout_ms`, [`TIMEOUT_MS`] applies.
pub(crate) async fn catch_up(call: &Call, timeout_ms: i32) -> Result<(), ErrorCode> {
    let timeout_ms = if timeout_ms > 0 { timeout_ms } else { TIMEOUT_MS };
    let time = Duration::from_millis(timeout_ms.unsigned_abs().into());
    let catching_up = async {
        let mut pause = Pause::until(time);
        let end = loop {
            match committed_end(call, timeout_ms).await? {
                Some(end) => break end,
                None if pause.again().await => {}
                None => return Err(ErrorCode::RequestTimedOut),
            }
        };
        let mut shown = call.context.shown.subscribe();
        let caught_up = shown.wait_for(|offset| *offset >= end - 1).await;
        caught_up.map(drop).map_err(|_| ErrorCode::UnknownServerError)
    };
    tokio::time::timeout(time, catching_up).await.unwrap_or(Err(ErrorCode::RequestTimedOut))
}

/// The high watermark of the metadata log, as its leader reports it. `None` means that the caller
/// should ask again: a new leader does not know it yet.
async fn committed_end(call: &Call, timeout_ms: i32) -> Result<Option<Offset>, ErrorCode> {
    let own = &call.context.quorum;
    if call.session.kind == ListenerKind::Controller
        || own.leader_and_epoch().leader_id == Some(call.context.node_id)
    {
        return Ok(Some(own.reported_high_watermark()).filter(|end| *end >= 0));
    }

    // If this node is elected meanwhile, the empty response leads to another attempt.
    let local = async |_: &ControllerHandle| Ok(Default::default());
    let response = by_controller(call, &quorum::request(), timeout_ms, local).await?;
    if response.error_code == ErrorCode::ClusterAuthorizationFailed.code() {
        return Err(ErrorCode::ClusterAuthorizationFailed);
    }
    let described = quorum::described(response).ok();
    Ok(described.map(|log| log.high_watermark).filter(|end| *end >= 0))
}

/// Waits until this broker's metadata holds everything that is committed now.
async fn until_shown(call: &Call) {
    if call.session.kind != ListenerKind::Broker {
        return;
    }
    let committed = call.context.quorum.high_watermark() - 1;
    let mut shown = call.context.shown.subscribe();
    let caught_up = shown.wait_for(|offset| *offset >= committed);
    if tokio::time::timeout(SHOWN_WITHIN, caught_up).await.is_err() {
        tracing::debug!(
            committed,
            "responded before this broker's metadata included the committed change"
        );
    }
}
