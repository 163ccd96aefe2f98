//! Logins and TLS handshakes, by listener.

use std::sync::Arc;

use crate::Family;
use crate::counters::Counters;

/// The labels of the socket metrics. Kafka counts by network thread; here all counts go under the first thread.
const SOCKET_LABELS: [&str; 2] = ["listener", "networkProcessor"];

/// The login and TLS handshake counts of every listener.
#[derive(Debug)]
pub struct AuthenticationMetrics {
    succeeded: Counters<2>,
    failed: Counters<2>,
    handshakes: Counters<1>,
    failed_handshakes: Counters<2>,
}

impl Default for AuthenticationMetrics {
    fn default() -> Self {
        Self {
            succeeded: Counters::new(
                "kafka_server_socket_server_metrics_successful_authentication_total",
                SOCKET_LABELS,
                "Successful authentications.",
            ),
            failed: Counters::new(
                "kafka_server_socket_server_metrics_failed_authentication_total",
                SOCKET_LABELS,
                "Failed logins and TLS handshakes.",
            ),
            handshakes: Counters::new(
                "vltava_tls_handshakes_total",
                ["listener"],
                "TLS handshakes that succeeded.",
            ),
            failed_handshakes: Counters::new(
                "vltava_tls_handshake_failures_total",
                ["listener", "cause"],
                "TLS handshakes that failed.",
            ),
        }
    }
}

impl AuthenticationMetrics {
    /// Shows the failed logins of a new listener as 0. Prometheus sees no increase in a series that
    /// begins with its first event, so an alert would miss the first burst of failures.
    pub fn add_listener(&self, listener: &Arc<str>) {
        self.failed.add([listener, "0"], 0);
    }

    /// Counts a successful authentication, by SASL or by certificate.
    pub fn succeeded(&self, listener: &Arc<str>) {
        self.succeeded.add([listener, "0"], 1);
    }

    /// Counts a failed login.
    pub fn failed(&self, listener: &Arc<str>) {
        self.failed.add([listener, "0"], 1);
    }

    /// Counts a successful TLS handshake.
    pub fn handshake(&self, listener: &Arc<str>) {
        self.handshakes.add([listener], 1);
    }

    /// Counts a failed TLS handshake, also as a failed login.
    pub fn failed_handshake(&self, listener: &Arc<str>, cause: &'static str) {
        self.failed(listener);
        self.failed_handshakes.add([listener, cause], 1);
    }

    /// Counts a TLS handshake that the peer has left unfinished. That is no failed login.
    pub fn abandoned_handshake(&self, listener: &Arc<str>, cause: &'static str) {
        self.failed_handshakes.add([listener, cause], 1);
    }

    pub(super) fn families(&self) -> [Family; 4] {
        let handshakes = &self.handshakes;
        let failures = &self.failed_handshakes;
        [self.succeeded.family(), self.failed.family(), handshakes.family(), failures.family()]
    }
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
