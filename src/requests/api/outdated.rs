//! Disconnects clients while the disk of the metadata log hangs.
//!
//! The broker then gets no metadata updates, not even that others have taken over its partitions. A client that asked
//! it for their leaders would be sent back to it for ever. So it closes the connection on ApiVersions and Metadata, and
//! the client asks another broker. Vltava's own tools stay connected, because they must be able to report the disk.

use super::answer::{Answer, Pending};
use super::context::Call;
use vltava_client::identity;
use vltava_protocol::wire::api_key::ListenerKind;
use vltava_runtime::device::Health;

/// Returns an answer that closes the connection, if a client with this `software` must ask another
/// broker. The only live broker keeps its clients.
pub(super) fn send_away(call: &Call, software: Option<&str>) -> Option<Pending> {
    let context = &call.context;
    if call.session.kind != ListenerKind::Broker {
        return None;
    }

    let metadata_disk_hangs = context.logs.as_ref()?.dirs().iter().any(|dir| {
        dir.device().health() == Health::Hung
            && dir.path() == context.config.load().metadata_log_dir()
    });
    if !metadata_disk_hangs || software.is_some_and(identity::is_own) {
        return None;
    }

    let has_other_brokers =
        context.image().cluster.alive_brokers().any(|broker| broker.id != context.node_id);
    if !has_other_brokers {
        return None;
    }
    Some(Box::pin(std::future::ready(Answer::Close)))
}
