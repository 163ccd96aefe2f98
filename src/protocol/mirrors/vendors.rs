//! Translates the topic settings of a mirror's source into Kafka's values. Pure.
//!
//! Other brokers that speak Kafka's protocol report values that Kafka does not have. Every reader of
//! the source's settings passes them through here, before any rule sees them. A value that is not
//! understood becomes the one that keeps the most records.

use crate::types::list_items;

/// Returns Kafka's value for the setting `key`, which the source reports as `value`.
pub fn kafka_value(key: &str, value: &str) -> String {
    let is_limit = value.trim().parse::<i64>().is_ok_and(|number| number >= 0);
    match key {
        "cleanup.policy" => known_policies(value),
        "retention.ms" | "retention.bytes" if !is_limit => "-1".to_owned(),
        // Kafka has no value for "never" in these. Redpanda's is -1.
        "delete.retention.ms" | "min.compaction.lag.ms" | "max.compaction.lag.ms" if !is_limit => {
            i64::MAX.to_string()
        }
        _ => value.to_owned(),
    }
}

/// Leaves out the cleanup policies that Kafka lacks, such as Redpanda's `none`. Without any policy,
/// a topic keeps all records.
fn known_policies(value: &str) -> String {
    let is_known = |policy: &str| matches!(policy.trim(), "compact" | "delete");
    if list_items(value).all(is_known) {
        return value.to_owned();
    }
    list_items(value).filter(|policy| is_known(policy)).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_of_kafka_stay() {
        for (key, value) in [
            ("cleanup.policy", "compact, delete"),
            ("cleanup.policy", ""),
            ("retention.ms", "-1"),
            ("retention.bytes", "1024"),
            ("delete.retention.ms", "0"),
            ("compression.type", "-1"),
        ] {
            assert_eq!(kafka_value(key, value), value);
        }
    }

    #[test]
    fn other_values_keep_the_most_records() {
        assert_eq!(kafka_value("delete.retention.ms", "-1"), i64::MAX.to_string());
        assert_eq!(
            kafka_value("max.compaction.lag.ms", "18446744073709551615"),
            i64::MAX.to_string()
        );
        assert_eq!(kafka_value("retention.ms", "-2"), "-1");
        assert_eq!(kafka_value("retention.bytes", "infinite"), "-1");
        assert_eq!(kafka_value("cleanup.policy", "none"), "");
        assert_eq!(kafka_value("cleanup.policy", "archive,compact"), "compact");
    }
}
