//! Does the same work on the disks for many replicas. A trip to another thread costs more than most
//! such work, so one job serves many replicas.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::replica::Replica;
use vltava_protocol::error::ErrorCode;
use vltava_runtime::device::Device;
use vltava_runtime::together::together;

/// The most items in one job. A job cannot be cancelled, and holds one of its disk's few permits.
const ITEMS_MAX: usize = 256;

/// Calls `work` with each item on the blocking pool, as a job of its replica's disk. The disks work
/// side by side. Returns the results in the order of the items, with the errors of [`Device::run`].
pub async fn on_disks<'a, I: Send + 'static, T: Send + 'static>(
    items: impl IntoIterator<Item = (&'a Replica, I)>,
    work: impl Fn(I) -> T + Clone + Send + 'static,
) -> Vec<Result<T, ErrorCode>> {
    let mut by_disk = BTreeMap::new();
    for (place, (replica, item)) in items.into_iter().enumerate() {
        let (_, items) =
            by_disk.entry(replica.log_dir()).or_insert_with(|| (replica.device(), Vec::new()));
        items.push((place, item));
    }

    let disks = by_disk.into_values().map(|(device, items)| on_disk(device, items, work.clone()));
    let mut results = Vec::from_iter(together(disks).await.into_iter().flatten());
    results.sort_by_key(|(place, _)| *place);
    results.into_iter().map(|(_, result)| result).collect()
}

/// Does the part of one disk. Each item and its result come with their place among all.
async fn on_disk<I: Send + 'static, T: Send + 'static>(
    device: &Arc<Device>,
    items: Vec<(usize, I)>,
    work: impl Fn(I) -> T + Clone + Send + 'static,
) -> Vec<(usize, Result<T, ErrorCode>)> {
    let mut results = Vec::with_capacity(items.len());
    let mut items = items.into_iter().peekable();
    while items.peek().is_some() {
        let (places, chunk): (Vec<_>, Vec<_>) = items.by_ref().take(ITEMS_MAX).unzip();
        let work = work.clone();
        match device.run(move || Vec::from_iter(chunk.into_iter().map(work))).await {
            Ok(done) => results.extend(places.into_iter().zip(done.into_iter().map(Ok))),
            Err(code) => results.extend(places.into_iter().map(|place| (place, Err(code)))),
        }
    }
    results
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::testing::replica_of;
    use vltava_runtime::device::Health;

    #[tokio::test]
    async fn results_keep_their_order_and_a_stuck_disk_fails_only_its_own() {
        let replicas = [replica_of(0), replica_of(1)];
        replicas[1].set_log_dir(1);
        let doubled = async || {
            let items = (0..3 * ITEMS_MAX).map(|number| (&*replicas[number % 2], number));
            on_disks(items, |number| 2 * number).await
        };
        let mut expected = Vec::from_iter((0..3 * ITEMS_MAX).map(|number| Ok(2 * number)));
        assert_eq!(doubled().await, expected);

        replicas[0].device().set_health(Health::Hung, false);
        for result in expected.iter_mut().step_by(2) {
            *result = Err(ErrorCode::KafkaStorageError);
        }
        assert_eq!(doubled().await, expected);
    }
}
