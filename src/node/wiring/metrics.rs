//! The endpoint of `metrics.prometheus.listener`. The series are in [`crate::gauges`].

use std::sync::Arc;

use super::child;
use crate::parts::NodeParts;
use vltava_requests::net::metrics_actor::{MetricsActor, MetricsSpec};
use vltava_runtime::supervision::{Child, Handle};

pub(crate) fn endpoint(parts: &Arc<NodeParts>, name: &str) -> Child {
    let socket = parts.features.metrics.clone();
    let spec = MetricsSpec {
        socket: socket.expect("the tree has this child only if the listener is bound"),
        metrics: parts.context.metrics.clone(),
        is_like_reporter: parts.config.has_strimzi_reporter(),
        status: parts.status.clone(),
        checks: crate::health::checks(parts),
        clock: parts.clock.clone(),
        host_names: crate::known_names::known_names(&parts.config),
    };
    crate::gauges::install(&spec.metrics, parts);
    child(name, 16, &Handle::default(), spec, MetricsActor::new)
}
