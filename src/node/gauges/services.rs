//! The state of the other services that the node depends on.

use vltava_metrics::{Family, Sample};
use vltava_network::dependency::{self, Report, State};

/// The series of each service that the node has used. There are none if it has used no service.
pub(super) fn families() -> Vec<Family> {
    let reports = dependency::reports();
    if reports.is_empty() {
        return Vec::new();
    }

    let samples = |value: fn(&Report) -> f64| {
        reports.iter().map(move |report| Sample::labelled("service", report.service, value(report)))
    };
    vec![
        Family::gauges(
            "vltava_service_up",
            "0 if another service that the node needs is away or busy, or refuses the node, else 1.",
            // The states are ordered from good to bad.
            samples(|report| (report.state < State::Unavailable).into()),
        ),
        Family::gauges(
            "vltava_service_credentials_refused",
            "1 if the service refuses the node's credentials.",
            samples(|report| (report.state == State::Refusing).into()),
        ),
        Family::gauges(
            "vltava_service_credentials_expiring",
            "1 if the node's credentials for the service end soon, and it cannot replace them.",
            samples(|report| report.is_expiring.into()),
        ),
        Family::counters(
            "vltava_service_failed_requests_total",
            "Single requests that have failed although the service answers.",
            samples(|report| report.failures as f64),
        ),
    ]
}
