//! BrokerHeartbeat (63), versions 0-2: a broker reports that it is alive, and asks for permission to serve or to stop
//! (KIP-631).
//!
//! v1 reports failed log directories (KIP-858), v2 cordoned ones (KIP-1066). Only on controller listeners.
//!
//! A broker without a heartbeat for `broker.session.timeout.ms` is fenced: it leads no partition, and others take over
//! if they can. STALE_BROKER_EPOCH: the broker has registered again since. BROKER_ID_NOT_REGISTERED: it must register.
//! After both errors the sender stops its work. The response says whether the broker may serve, and whether it may
//! stop.

use crate::api::context::Call;
use crate::api::{forward, permissions};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::broker_heartbeat::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse,
};

pub(crate) async fn handle(
    call: Call,
    request: BrokerHeartbeatRequest,
) -> Result<BrokerHeartbeatResponse, ErrorCode> {
    call.check_cluster(&permissions::BROKER_HEARTBEAT).await?;
    call.context.quorum.presence().heard(request.broker_id, &call.session.alive);

    // A heartbeat also carries the broker's report for the healer. One of an earlier epoch is
    // outdated.
    let id = request.broker_id;
    let epoch = request.broker_epoch;
    if call.context.image().cluster.broker(id).is_some_and(|broker| broker.epoch == epoch) {
        let now = call.context.clock.monotonic();
        call.context.healer.keep_report(id, epoch, &request.unknown_tags, now);
    }

    forward::ask(&call, request, None).await
}
