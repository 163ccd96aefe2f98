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
            let (prefix, rate_name, rate_help) = names(kind);
            let rates = samples(&readings, |reading| reading.rate);
            families.push(Family::gauges(
                &format!("kafka_server_{prefix}_{rate_name}"),
                rate_help,
                rates,
            ));

            let help = "How long a client is throttled on average, in ms.";
            let throttle_times = samples(&readings, |reading| reading.throttle_ms);
            families.push(Family::gauges(
                &format!("kafka_server_{prefix}_throttle_time"),
                help,
                throttle_times,
            ));
        }
        families
    }
}

/// A sample of one `value` for each of `readings`, labelled with its user and client id.
fn samples(
    readings: &[(String, String, Reading)],
    value: fn(&Reading) -> f64,
) -> impl Iterator<Item = Sample> {
    readings.iter().map(move |(user, client_id, reading)| Sample {
        labels: vec![("user", user.clone()), ("client_id", client_id.clone())],
        value: value(reading),
    })
}
