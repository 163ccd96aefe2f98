//! Metrics of quotas, with Kafka's names: `byte-rate` and `throttle-time` of the types `Produce`, `Fetch` and others.
//! Empty while no quota is set.

use crate::sensors::Reading;
use crate::{Kind, Quotas};
use vltava_metrics::{Family, Sample};
use vltava_protocol::types::Millis;

/// The prefix of a kind's metrics, with the name and the description of its rate.
const fn names(kind: Kind) -> (&'static str, &'static str, &'static str) {
    match kind {
        Kind::Produce => ("produce", "byte_rate", "Bytes a second that a client produces."),
        Kind::Fetch => ("fetch", "byte_rate", "Bytes a second that a client fetches."),
        Kind::Request => (
            "request",
            "request_time",
            "The share of a thread's time that a client takes, in percent.",
        ),
        Kind::ControllerMutation => (
            "controllermutation",
            "mutation_rate",
            "Partitions a second that a client creates or deletes.",
        ),
    }
}

impl Quotas {
    /// The rates and throttle times of all measured clients.
    pub fn families(&self, now: Millis) -> Vec<Family> {
        let mut families = Vec::new();
        for kind in Kind::ALL.into_iter().filter(|kind| self.enabled(*kind)) {
            let readings = self.sensors[kind as usize].read(self.shape, now);
            let (prefix, rate, help) = names(kind);
            let family = |name: &str, help, value: fn(&Reading) -> f64| {
                let sample = |(user, client_id, reading): &(String, String, Reading)| Sample {
                    labels: vec![("user", user.clone()), ("client_id", client_id.clone())],
                    value: value(reading),
                };
                let name = format!("kafka_server_{prefix}_{name}");
                Family::gauges(&name, help, readings.iter().map(sample))
            };
            families.push(family(rate, help, |reading| reading.rate));
            let help = "How long a client is throttled on average, in ms.";
            families.push(family("throttle_time", help, |reading| reading.throttle_ms));
        }
        families
    }
}
