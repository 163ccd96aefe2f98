//! Replicas that the metadata does not have any more.

use super::super::directories::{Fate, remove_replica};
use super::super::name_queue::NameQueue;
use super::super::undo::Undo;
use super::*;

fn undo(logs: Arc<LogManager>) -> Undo {
    let config = Arc::new(ArcSwap::from_pointee(Config::combined([])));
    Undo { logs, table: Arc::default(), config, clock: Clock::manual(NOW) }
}

#[test]
fn the_directory_of_another_topic_stays() {
    System::new().block_on(async {
        let files = MemoryFiles::new();
        let logs = Arc::new(log_manager(files.clone()));
        // The actor of the removed replica is down, so nobody holds its log.
        let [removed, other] = [7, 8].map(|topic| replica_with_id(topic, 0));
        drop(open_moved(&logs, &other, NOW).unwrap());
        let top = supervisor().start();
        let ticket = NameQueue::default().join(&removed.name);
        remove_replica(undo(logs), top, removed, ticket, Arc::default(), Fate::Deleted).await;
        assert!(files.list(Path::new("/one/t-0")).is_ok());
    });
}

#[test]
fn truncated_records_outlast_a_reassignment_but_not_their_topic() {
    System::new().block_on(async {
        for (fate, wanted) in [(Fate::Moved, 1), (Fate::Deleted, 0)] {
            let files = MemoryFiles::new();
            let logs = Arc::new(log_manager(files.clone()));
            let replica = replica_with_id(7, 0);
            drop(open_moved(&logs, &replica, NOW).unwrap());
            files.create_dir(Path::new("/one/t-0/cut.5")).unwrap();
            let top = supervisor().start();
            let ticket = NameQueue::default().join(&replica.name);
            tokio::time::pause();
            remove_replica(undo(logs), top, replica, ticket, Arc::default(), fate).await;
            tokio::time::resume();
            let mut left = files.list(Path::new("/one")).unwrap();
            left.retain(|entry| entry.name.ends_with("-stray"));
            assert_eq!(left.len(), wanted);
            for stray in left {
                assert!(files.list(&Path::new("/one").join(stray.name).join("cut.5")).is_ok());
            }
        }
    });
}
