//! The number of transactions in each state, from the shards of their coordinator. Kafka has no such series.

use vltava_metrics::{Family, Sample};
use vltava_transactions::state::Status;

/// The series of transactions by state. `counts` has each shard's counts, indexed by state number.
pub(super) fn families(counts: &[[usize; 6]]) -> Vec<Family> {
    let by_state = Status::ALL.into_iter().enumerate().map(|(index, status)| {
        let count: usize = counts.iter().map(|shard| shard[index]).sum();
        Sample::labelled("state", status.name(), count as f64)
    });
    let ids: usize = counts.iter().flatten().sum();

    vec![
        Family::gauges(
            "vltava_transaction_coordinator_transactions",
            "Transactional ids, by the state of their latest transaction.",
            by_state,
        ),
        Family::gauge(
            "kafka_server_transaction_coordinator_metrics_transactional_id_count",
            "Transactional ids that are known.",
            ids as f64,
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transactions_are_counted_by_state_over_all_shards() {
        let families = families(&[[1, 2, 0, 0, 4, 0], [0, 1, 0, 0, 0, 3]]);
        let told: Vec<(String, f64)> = families[0]
            .samples
            .iter()
            .filter(|sample| sample.value > 0.0)
            .map(|sample| (sample.labels[0].1.clone(), sample.value))
            .collect();
        let named = |name: &str, value| (name.to_owned(), value);
        let all = ["Empty", "Ongoing", "CompleteCommit", "CompleteAbort"];
        assert_eq!(
            told,
            all.into_iter().zip([1.0, 3.0, 4.0, 3.0]).map(|(n, v)| named(n, v)).collect::<Vec<_>>()
        );
        assert_eq!(families[1].samples[0].value, 11.0);
    }
}
