//! The dead-letter queues of share groups (KIP-1191), as Kafka's `ShareGroupMetrics` counts them.

use crate::Family;
use crate::counters::Counters;

/// The counts by group, only for groups that have a dead-letter queue.
#[derive(Debug)]
pub struct DeadLetterMetrics {
    letters: Counters<1>,
    requests: Counters<1>,
    failures: Counters<1>,
}

impl Default for DeadLetterMetrics {
    fn default() -> Self {
        Self {
            letters: Counters::new(
                "kafka_server_sharegroupmetrics_deadletterqueuerecordcount_count",
                ["group"],
                "Records written to the group's dead-letter queue.",
            ),
            requests: Counters::new(
                "kafka_server_sharegroupmetrics_deadletterqueuetotalproducerequests_total",
                ["group"],
                "Requests to write to the group's dead-letter queue.",
            ),
            failures: Counters::new(
                "kafka_server_sharegroupmetrics_deadletterqueuefailedproducerequests_total",
                ["group"],
                "Requests to write to the group's dead-letter queue that failed.",
            ),
        }
    }
}

impl DeadLetterMetrics {
    /// Counts a request to write `letters` dead letters of `group`, which succeeded if `is_written`.
    pub fn sent(&self, group: &str, letters: u64, is_written: bool) {
        self.letters.add([group], if is_written { letters } else { 0 });
        self.requests.add([group], 1);
        self.failures.add([group], u64::from(!is_written));
    }

    pub(super) fn families(&self) -> [Family; 3] {
        [&self.letters, &self.requests, &self.failures].map(Counters::family)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_count_once_they_are_written() {
        let metrics = DeadLetterMetrics::default();
        metrics.sent("g", 3, false);
        metrics.sent("g", 3, true);
        let told = metrics.families().map(|family| family.samples[0].value);
        assert_eq!(told, [3.0, 2.0, 1.0]);
    }
}
