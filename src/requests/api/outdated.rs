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

/// An answer that closes the connection, if a client with this `software` must ask another broker.
pub(super) fn send_away(call: &Call, software: Option<&str>) -> Option<Pending> {
    let context = &call.context;
    let logs = context.logs.as_ref().filter(|_| call.session.kind == ListenerKind::Broker)?;
    let mut hung = logs.dirs().iter().filter(|dir| dir.device().health() == Health::Hung);
    let must_leave = hung.any(|dir| dir.path() == context.config.load().metadata_log_dir())
        && !software.is_some_and(identity::is_own)
        && context.image().cluster.alive_brokers().any(|broker| broker.id != context.node_id);
    must_leave.then(|| Box::pin(std::future::ready(Answer::Close)) as Pending)
}
