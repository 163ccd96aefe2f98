//! Replicas that the metadata does not have any more.

use super::super::directories::{Fate, remove_replica};
use super::super::name_queue::NameQueue;
use super::*;

#[test]
fn the_directory_of_another_topic_stays() {
    System::new().block_on(async {
        let files = MemoryFiles::new();
        let logs = Arc::new(Fixture::new(files.clone()).logs);
        // The actor of the first is down, so nobody has its log.
        let [removed, other] = [7, 8].map(|topic| replica_with_id(topic, 0));
        drop(open_moved(&logs, &other, NOW).unwrap());
        let top = Supervisor::new("partitions", Intensity::per_minute(0), Clock::System).start();
        let ticket = NameQueue::default().join(&removed.name);
        remove_replica(logs, top, removed, ticket, Fate::Deleted).await;
        assert!(files.list(Path::new("/one/t-0")).is_ok());
    });
}
