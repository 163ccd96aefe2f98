//! Logins and TLS handshakes, by listener.

use std::sync::Arc;

use prometheus::core::Collector;
use prometheus::{IntCounterVec, Opts};

use super::{Family, Sample};

/// The counts of every listener.
#[derive(Debug)]
pub struct AuthenticationMetrics {
    succeeded: IntCounterVec,
    failed: IntCounterVec,
    handshakes: IntCounterVec,
    failed_handshakes: IntCounterVec,
}

fn counters(labels: &[&str]) -> IntCounterVec {
    // The series have their names and helps from `families`.
    let counters = IntCounterVec::new(Opts::new("counts", "Counts."), labels);
    counters.expect("the names are constants")
}

impl Default for AuthenticationMetrics {
    fn default() -> Self {
        Self {
            succeeded: counters(&["listener"]),
            failed: counters(&["listener"]),
            handshakes: counters(&["listener"]),
            failed_handshakes: counters(&["listener", "cause"]),
        }
    }
}

impl AuthenticationMetrics {
    /// A peer has proved who it is, by a login or by its certificate.
    pub fn succeeded(&self, listener: &Arc<str>) {
        self.succeeded.with_label_values(&[listener]).inc();
    }

    /// A login has failed.
    pub fn failed(&self, listener: &Arc<str>) {
        self.failed.with_label_values(&[listener]).inc();
    }

    /// A TLS handshake has succeeded.
    pub fn handshake(&self, listener: &Arc<str>) {
        self.handshakes.with_label_values(&[listener]).inc();
    }

    /// A TLS handshake has failed, which counts as a failed login too.
    pub fn failed_handshake(&self, listener: &Arc<str>, cause: &'static str) {
        self.failed(listener);
        self.failed_handshakes.with_label_values(&[&**listener, cause]).inc();
    }

    pub(super) fn families(&self) -> Vec<Family> {
        let kafkas = |name: &str, help, counters: &IntCounterVec| {
            let mut samples = samples(counters);
            for sample in &mut samples {
                sample.labels.push(("networkProcessor", "0".to_owned()));
            }
            let name = format!("kafka_server_socket_server_metrics_{name}");
            Family { name, help, is_counter: true, samples }
        };
        let own = |name: &str, help, counters: &IntCounterVec| Family {
            name: name.to_owned(),
            help,
            is_counter: true,
            samples: samples(counters),
        };
        vec![
            kafkas(
                "successful_authentication_total",
                "Peers that have proved who they are.",
                &self.succeeded,
            ),
            kafkas(
                "failed_authentication_total",
                "Failed logins and TLS handshakes.",
                &self.failed,
            ),
            own("vltava_tls_handshakes_total", "TLS handshakes that succeeded.", &self.handshakes),
            own(
                "vltava_tls_handshake_failures_total",
                "TLS handshakes that failed.",
                &self.failed_handshakes,
            ),
        ]
    }
}

fn samples(counters: &IntCounterVec) -> Vec<Sample> {
    let mut samples = Vec::new();
    for metric in counters.collect().iter().flat_map(|family| family.get_metric()) {
        let label = |name: &'static str| {
            let found = metric.get_label().iter().find(|label| label.name() == name)?;
            Some((name, found.value().to_owned()))
        };
        let labels = ["listener", "cause"].into_iter().filter_map(label).collect();
        samples.push(Sample { labels, value: metric.get_counter().get_value() });
    }
    samples
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_handshake_is_a_failed_login_too() {
        let metrics = AuthenticationMetrics::default();
        let listener = "TLS".into();
        metrics.failed(&listener);
        metrics.failed_handshake(&listener, "expired");
        let families = metrics.families();
        let values: Vec<_> =
            families.iter().map(|family| family.samples.first().map(|one| one.value)).collect();
        assert_eq!(values, [None, Some(2.0), None, Some(1.0)]);
        assert_eq!(families[3].samples[0].labels[1], ("cause", "expired".to_owned()));
    }
}
