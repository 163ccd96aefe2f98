//! The healer's journal as brokers read it. `healer::journal` has its format, and writes it.

use crate::configs::ResourceType;
use crate::image::Image;
use vltava_config::Config;
use vltava_protocol::extensions::setting::HEALER_JOURNAL as KEY;
use vltava_protocol::types::{NodeId, TopicPartition};

/// The text of the journal in an image.
pub fn journal_of(image: &Image) -> &str {
    image.configs.value(ResourceType::BROKER, "", KEY).unwrap_or_default()
}

/// Whether the journal `entries` move the partition to `broker`. Does not allocate: fetchers call it per response.
pub fn moves_to(entries: &[String], partition: &TopicPartition, broker: NodeId) -> bool {
    entries.iter().any(|entry| {
        let mut parts = entry.split(':').skip(1);
        parts.next() == Some(partition.topic.as_str())
            && parts.next().and_then(|text| text.parse::<i32>().ok()) == Some(partition.partition)
            && parts.nth(1).and_then(|text| text.parse::<NodeId>().ok()) == Some(broker)
    })
}

/// Whether two configurations differ in the journal and in no other dynamic setting.
pub fn is_only_change(before: &Config, after: &Config) -> bool {
    let old = before.overlay_given();
    let new = after.overlay_given();
    let is_other = |(key, _): &(&String, &String)| key.as_str() != KEY;
    old.default.get(KEY) != new.default.get(KEY)
        && old.broker == new.broker
        && old.default.iter().filter(is_other).eq(new.default.iter().filter(is_other))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use vltava_config::Overlay;

    #[test]
    fn a_change_of_only_the_journal_is_recognized() {
        let with = |journal: &str, bytes: &str| {
            let settings = [(KEY, journal), ("log.retention.bytes", bytes)];
            let settings =
                BTreeMap::from(settings.map(|(key, value)| (key.to_owned(), value.to_owned())));
            Config::combined([("log.dirs", "/data")])
                .with_overlay(Overlay::new(Some(&settings), None))
        };
        let before = with("gone:1", "5");
        assert!(is_only_change(&before, &with("gone:2", "5")));
        assert!(!is_only_change(&before, &with("gone:2", "6")));
        assert!(!is_only_change(&before, &with("gone:1", "6")));
    }
}
