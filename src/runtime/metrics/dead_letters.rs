//! The dead-letter queues of share groups (KIP-1191), as Kafka's `ShareGroupMetrics` counts them.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use super::{Family, Sample};

/// The counts of one group.
#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    requests: u64,
    failures: u64,
    letters: u64,
}

/// The counts by group. Only groups for which somebody has named a queue are here.
#[derive(Debug, Default)]
pub struct DeadLetterMetrics(Mutex<BTreeMap<String, Counts>>);

impl DeadLetterMetrics {
    /// The leader of a queue was asked to write so many letters of `group`, and has written them if `is_written`.
    pub fn sent(&self, group: &str, letters: u64, is_written: bool) {
        let mut groups = self.0.lock();
        let counts = groups.entry(group.to_owned()).or_default();
        counts.requests += 1;
        match is_written {
            true => counts.letters += letters,
            false => counts.failures += 1,
        }
    }

    pub(super) fn families(&self) -> [Family; 3] {
        let groups = self.0.lock();
        let family = |name: &str, help, value: fn(&Counts) -> u64| {
            let sample = |(group, counts): (&String, &Counts)| Sample {
                labels: vec![("group", group.clone())],
                value: value(counts) as f64,
            };
            Family {
                name: format!("kafka_server_sharegroupmetrics_deadletterqueue{name}"),
                help,
                is_counter: true,
                samples: groups.iter().map(sample).collect(),
            }
        };
        [
            family(
                "recordcount_count",
                "Records written to the group's dead-letter queue.",
                |one| one.letters,
            ),
            family(
                "totalproducerequests_total",
                "Requests to write to the group's dead-letter queue.",
                |one| one.requests,
            ),
            family(
                "failedproducerequests_total",
                "Requests to write to the group's dead-letter queue that failed.",
                |one| one.failures,
            ),
        ]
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
