//! [`ControllerHandle`] sends requests to the controller's actor in this process. The handle outlives the actor: during
//! a restart, and while this node does not lead the quorum, the response is NOT_CONTROLLER.

use std::fmt;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::oneshot;

use crate::actor::Controller;
use crate::requests::{ControllerReply, ControllerRequest, Exchange, RequestContext};
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_runtime::supervision;

/// The time limit of a request without a deadline.
const TIME_LIMIT: Duration = Duration::from_secs(60);

/// A request, with the channel for its response.
pub struct Ask {
    pub(super) request: ControllerRequest,
    pub(super) context: RequestContext,
    pub(super) answer: oneshot::Sender<Result<ControllerReply, ErrorCode>>,
}

impl fmt::Debug for Ask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Ask({:?})", self.request)
    }
}

/// Tells the controller that the node will stop. It accepts no more requests, and answers when all its writes are
/// committed.
pub struct Retire(pub(super) oneshot::Sender<()>);

vltava_runtime::without_reply!(Ask, Retire);

/// Tells the controller to retire, and waits until it has sent all pending responses.
pub async fn retire(actor: &supervision::Handle<Controller>) {
    let (retired, is_retired) = oneshot::channel();
    if actor.try_send(Retire(retired)).is_ok() {
        // An actor that stops meanwhile has no pending responses either.
        let _ = is_retired.await;
    }
}

/// Reaches the controller of this process. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ControllerHandle {
    actor: supervision::Handle<Controller>,
    clock: Clock,
}

impl ControllerHandle {
    pub fn new(actor: supervision::Handle<Controller>, clock: Clock) -> Self {
        Self { actor, clock }
    }

    /// Sends a request to the active controller, and waits until its response is committed.
    ///
    /// Errors: `NOT_CONTROLLER` if the active controller is not in this process, `REQUEST_TIMED_OUT` at the deadline
    /// (the change may still be made).
    pub(crate) async fn ask(
        &self,
        request: ControllerRequest,
        context: RequestContext,
    ) -> Result<ControllerReply, ErrorCode> {
        let time_limit = match context.deadline {
            Some(deadline) => {
                Duration::from_millis(u64::try_from(deadline - self.clock.monotonic()).unwrap_or(0))
            }
            None => TIME_LIMIT,
        };

        let misdirected = context.misdirected.clone();
        let (answer, answered) = oneshot::channel();
        let round_trip = async {
            self.actor
                .ask(Ask { request, context, answer })
                .await
                .map_err(|_| ErrorCode::NotController)?;
            answered.await.map_err(|_| ErrorCode::NotController)?
        };
        let answer = tokio::time::timeout(time_limit, round_trip)
            .await
            .unwrap_or(Err(ErrorCode::RequestTimedOut));

        // Only a request that a broker has forwarded has the flag `misdirected`. Setting it makes
        // the envelope itself fail with NOT_CONTROLLER, so that the broker asks another node.
        if matches!(answer, Err(ErrorCode::NotController))
            && let Some(misdirected) = misdirected
        {
            misdirected.store(true, Ordering::Release);
        }
        answer
    }

    /// Like [`Self::ask`], typed for one kind of request.
    pub async fn exchange<E: Exchange>(
        &self,
        request: E,
        context: RequestContext,
    ) -> Result<E::Reply, ErrorCode> {
        let reply = self.ask(request.into_request(), context).await?;
        E::from_reply(reply).ok_or(ErrorCode::UnknownServerError)
    }
}
