//! Writes of the state of share partitions, as Kafka's `ShareCoordinatorMetrics` counts them.

use parking_lot::Mutex;

use crate::Family;
use crate::meter::Meter;
use crate::recent::Recent;
use vltava_protocol::types::Millis;

/// The writes of all share partitions together.
#[derive(Debug, Default)]
pub struct ShareStateMetrics {
    /// Changes that were written.
    pub writes: Meter,
    latencies: Mutex<Recent>,
}

impl ShareStateMetrics {
    /// Records a state write that was answered after `took_ms`.
    pub fn wrote(&self, now: Millis, took_ms: Millis) {
        self.latencies.lock().add(now, took_ms);
    }

    pub(super) fn families(&self, now: Millis) -> Vec<Family> {
        let name = |what: &str| format!("kafka_server_share_coordinator_metrics_write_{what}");
        let (average, max) = self.latencies.lock().average_and_max(now).unwrap_or_default();
        let writes = "Changes of the state of share partitions.";
        vec![
            Family::counter(&name("total"), writes, self.writes.count() as f64),
            Family::gauge(&name("rate"), writes, self.writes.rate(now)),
            Family::gauge(
                &name("latency_avg"),
                "The average time to write the state of share partitions lately, in ms.",
                average,
            ),
            Family::gauge(
                &name("latency_max"),
                "The longest time to write the state of share partitions lately, in ms.",
                max,
            ),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latencies_are_those_of_the_last_while() {
        let metrics = ShareStateMetrics::default();
        let told =
            |now| metrics.families(now).iter().map(|one| one.samples[0].value).collect::<Vec<_>>();
        metrics.writes.add(2);
        metrics.wrote(100_000, 10);
        metrics.wrote(100_001, 30);
        assert_eq!(told(100_002), [2.0, 0.0, 20.0, 30.0]);
        metrics.wrote(131_000, 2);
        assert_eq!(told(131_000)[2..], [14.0, 30.0]);
        assert_eq!(told(161_000)[2..], [2.0, 2.0]);
        assert_eq!(told(300_000)[2..], [0.0, 0.0]);
    }
}
