//! The tenants that have limits, and their topics.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::image::Image;
use crate::topics::TopicImage;
use vltava_protocol::tenants::{DISK, PARTITIONS, Tenant, prefix_in, validate};

/// The tenants with their limits from the settings of all brokers. Their usage is left at 0.
pub fn limits(image: &Image) -> Vec<Tenant> {
    let mut tenants = BTreeMap::new();
    for (key, text) in image.configs.tenants() {
        let Some(prefix) = prefix_in(key) else { continue };
        // Kafka's nodes accept any value.
        if validate(key, text, false).is_err() {
            continue;
        }

        let tenant = tenants
            .entry(prefix)
            .or_insert_with(|| Tenant { prefix: prefix.to_owned(), ..Tenant::default() });
        let limit =
            if key.starts_with(DISK) { &mut tenant.bytes_max } else { &mut tenant.partitions_max };
        *limit = text.trim().parse().ok();
    }
    tenants.into_values().collect()
}

/// The prefix and the limit of partitions of each tenant that owns `topic` and has such a limit,
/// the shortest prefix first.
pub fn partition_limits<'a>(image: &Image, topic: &'a str) -> Vec<(&'a str, u64)> {
    let settings = image.configs.tenants();
    if settings.is_empty() {
        return Vec::new();
    }

    let longest_key = format!("{PARTITIONS}{topic}");
    let limits = (1..=topic.len()).filter_map(|len| {
        let key = longest_key.get(..PARTITIONS.len() + len)?;
        let text = settings.get(key)?;
        validate(key, text, false).ok()?;
        Some((topic.get(..len)?, text.trim().parse().ok()?))
    });
    limits.collect()
}

/// The topics whose names begin with `prefix`.
pub fn topics<'a>(image: &'a Image, prefix: &'a str) -> impl Iterator<Item = &'a Arc<TopicImage>> {
    image.topics.starting_at(prefix).take_while(move |topic| topic.name.starts_with(prefix))
}

/// The number of partitions of the topics whose names begin with `prefix`.
pub fn partitions(image: &Image, prefix: &str) -> u64 {
    topics(image, prefix).map(|topic| topic.partitions.len() as u64).sum()
}
