//! The tenants that have limits, and their topics.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::configs::ResourceType;
use crate::image::Image;
use crate::topics::TopicImage;
use vltava_protocol::tenants::{DISK, Tenant, prefix_in, validate};

/// The tenants with their limits, but without their use.
pub fn limits(image: &Image) -> Vec<Tenant> {
    let mut all = BTreeMap::new();
    for (key, text) in
        image.configs.get(ResourceType::BROKER, "").into_iter().flat_map(|it| it.iter())
    {
        // Kafka's nodes accept any value.
        let Some(prefix) = prefix_in(key).filter(|_| validate(key, text, false).is_ok()) else {
            continue;
        };
        let tenant = all
            .entry(prefix)
            .or_insert_with(|| Tenant { prefix: prefix.to_owned(), ..Tenant::default() });
        let limit =
            if key.starts_with(DISK) { &mut tenant.bytes_max } else { &mut tenant.partitions_max };
        *limit = text.trim().parse().ok();
    }
    all.into_values().collect()
}

/// The topics whose names begin with `prefix`.
pub fn topics<'a>(image: &'a Image, prefix: &'a str) -> impl Iterator<Item = &'a Arc<TopicImage>> {
    image.topics.starting_at(prefix).take_while(move |topic| topic.name.starts_with(prefix))
}

/// The number of their partitions.
pub fn partitions(image: &Image, prefix: &str) -> u64 {
    topics(image, prefix).map(|topic| topic.partitions.len() as u64).sum()
}
