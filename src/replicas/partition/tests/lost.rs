//! How the manager treats replicas whose log has failed, or is in another log directory than it seems.

use super::super::manager_actor::{ImageChanged, ManagerSpec, PartitionManager};
use super::*;
use vltava_metadata::Image;
use vltava_metadata::cluster::BrokerRegistration;
use vltava_metadata::configs::ResourceType;
use vltava_metadata::topics::{DIRECTORY_LOST, DIRECTORY_UNASSIGNED, TopicImage};
use vltava_runtime::supervision::{Child, Handle};

/// A metadata image with partition 0 of `t`, according to which node 1 lacks the records.
fn image(replica: &Replica) -> Image {
    let mut image = Image::default();
    image.cluster.brokers.insert(1, Arc::new(BrokerRegistration { id: 1, ..Default::default() }));
    let mut topic = TopicImage::new("t", replica.id.topic_id);
    let registration = PartitionRegistration {
        replicas: vec![1, 2],
        directories: vec![DIRECTORY_LOST, DIRECTORY_UNASSIGNED],
        isr: vec![2],
        leader: 2,
        ..Default::default()
    };
    topic.partitions.insert(0, registration);
    image.topics.insert(topic);
    image
}

/// Like `image`, with a change of the partition.
pub(super) fn changed(replica: &Replica, change: impl FnOnce(&mut PartitionRegistration)) -> Image {
    let mut image = image(replica);
    change(image.topics.get_mut(replica.id.topic_id).unwrap().partitions.get_mut(0).unwrap());
    image
}

/// The dependencies of node 1's partition manager.
pub(super) fn manager_spec(table: &Arc<PartitionTable>, logs: Arc<LogManager>) -> ManagerSpec {
    ManagerSpec {
        node_id: 1,
        incarnation_id: Uuid::default(),
        config: Arc::new(ArcSwap::from_pointee(config())),
        logs,
        table: table.clone(),
        writers: Writers::sharing(Arbiter::current()),
        clock: Clock::System,
        metrics: Metrics::new(),
        mover: Default::default(),
        placed: Port::nowhere(),
        names: Arc::default(),
    }
}

/// A manager without a supervisor.
fn manager(table: &Arc<PartitionTable>) -> PartitionManager {
    let logs = Arc::new(log_manager(MemoryFiles::new()));
    PartitionManager::new(manager_spec(table, logs), DeathWatch::nobody())
}

/// Has node 1's manager start a replica for the same partition, and returns it.
pub(super) async fn started(
    logs: Arc<LogManager>,
    image: Image,
    replica: &Replica,
) -> (Arc<Replica>, actix::Addr<Supervisor>) {
    started_by(manager_spec(&Arc::default(), logs), image, replica).await
}

/// Like `started`, for a manager with these dependencies.
pub(super) async fn started_by(
    spec: ManagerSpec,
    image: Image,
    replica: &Replica,
) -> (Arc<Replica>, actix::Addr<Supervisor>) {
    let table = spec.table.clone();
    let handle = Handle::default();
    let make = move |watch| PartitionManager::new(spec.clone(), watch);
    let top = supervisor().child(Child::new("manager", 16, &handle, make)).start();
    until(|| handle.is_up()).await;
    handle.ask(ImageChanged(Arc::new(image))).await.unwrap();
    (table.get(&replica.id).unwrap(), top)
}

#[test]
fn the_directory_of_a_deleted_topic_is_not_taken_for_that_of_the_next_one() {
    System::new().block_on(async {
        // The topic was deleted and created again while the first disk was away. Now the second may be away.
        for is_away in [false, true] {
            let logs = Arc::new(log_manager(MemoryFiles::new()));
            let [deleted, replica] = [8, 7].map(|topic| replica_with_id(topic, 0));
            drop(open_moved(&logs, &deleted, NOW).unwrap());
            let mut image = image(&replica);
            if is_away {
                let topic = image.topics.get_mut(replica.id.topic_id).unwrap();
                let partition = topic.partitions.get_mut(0).unwrap();
                partition.isr = vec![1];
                partition.directories[0] = Uuid::from_bytes([9; 16]);
            } else {
                replica.set_log_dir(1);
                drop(open_moved(&logs, &replica, NOW).unwrap());
            }
            let (found, _top) = started(logs, image, &replica).await;
            assert_eq!((found.is_offline(), is_away || found.log_dir() == 1), (is_away, true));
        }
    });
}

#[test]
fn a_lost_log_restarts_empty_only_if_another_replica_has_all_records() {
    System::new().block_on(async {
        for in_sync in [1, 2] {
            let logs = Arc::new(log_manager(MemoryFiles::new()));
            let replica = replica();
            let image = changed(&replica, |one| one.isr = vec![in_sync]);
            let (found, _top) = started(logs, image, &replica).await;
            assert_eq!(found.is_offline(), in_sync == 1, "{in_sync} has all records");
        }
    });
}

/// A new empty log would have the same name as the full log on the failed disk, which may still come back.
#[test]
fn a_replica_does_not_restart_in_another_directory_when_its_own_fails() {
    System::new().block_on(async {
        let replica = replica();
        let table = table_with(&replica);
        let logs = Arc::new(log_manager(MemoryFiles::new()));
        let mut manager =
            PartitionManager::new(manager_spec(&table, logs.clone()), DeathWatch::nobody());
        logs.dirs()[0].set_offline(&"a test");
        replica.set_offline(Cause::DirectoryFailed);
        let image = changed(&replica, |one| one.directories[0] = Uuid::from_bytes([9; 16]));
        manager.apply_image(Arc::new(image));
        assert!(table.get(&replica.id).is_some_and(|kept| Arc::ptr_eq(&kept, &replica)));
    });
}

#[test]
fn a_new_minimum_of_replicas_in_sync_counts_for_a_damaged_one() {
    System::new().block_on(async {
        let replica = replica();
        let table = table_with(&replica);
        let mut manager = manager(&table);
        let mut image = changed(&replica, |partition| {
            partition.replicas = vec![1, 2, 3];
            partition.isr = vec![2, 3];
        });
        for (minimum, may_recopy) in [("3", false), ("2", true), ("3", false)] {
            let key = "min.insync.replicas";
            image.configs.set(ResourceType::TOPIC, "t", key, Some(minimum));
            manager.apply_image(Arc::new(image.clone()));
            assert_eq!(replica.redundancy().may_recopy, may_recopy, "{minimum}");
        }
    });
}

#[test]
fn a_log_that_has_failed_is_kept_until_somebody_leads_and_the_controller_knows_of_it() {
    System::new().block_on(async {
        let cases = [(-1, DIRECTORY_LOST, 1), (2, DIRECTORY_UNASSIGNED, 1), (2, DIRECTORY_LOST, 0)];
        for (leader, directory, left) in cases {
            let replica = replica();
            let table = table_with(&replica);
            replica.set_offline(Cause::Unusable);
            let image = changed(&replica, |partition| {
                partition.leader = leader;
                partition.directories[0] = directory;
            });
            manager(&table).apply_image(Arc::new(image));
            // Without a supervisor, the new replica gets no place in the table.
            assert_eq!(table.len(), left, "{leader} leads, and {directory} is known");
        }
    });
}

#[test]
fn a_log_that_fails_when_the_metadata_has_it_as_lost_already_is_copied_too() {
    System::new().block_on(async {
        let replica = replica();
        let table = Arc::new(PartitionTable::default());
        let mut manager = manager(&table);
        manager.apply_image(Arc::new(image(&replica)));
        table.change(|table| table.insert(replica.clone()));
        replica.set_offline(Cause::Unusable);
        manager.replace_failed();
        assert_eq!(table.len(), 1, "nobody has told of a failure");
        table.count_log_failure();
        manager.replace_failed();
        // Without a supervisor, the new replica gets no actor and no place in the table.
        assert!(table.is_empty());
    });
}

/// Otherwise, with no other replica in sync, the partition would have no leader until an unclean election.
#[test]
fn a_log_whose_creation_fails_once_is_created_later() {
    System::new().block_on(async {
        let files = MemoryFiles::new();
        let logs = Arc::new(log_manager(files.clone()));
        let replica = replica_of(0);
        replica.set_leadership(1, true, 0);
        let spec = spec(&logs, &replica, &Opening::new(2, 2));
        let top = start(spec).await;
        files.fail_next(Call::Create, std::io::ErrorKind::Other);
        assert_eq!(replica.view().await.err(), Some(ErrorCode::KafkaStorageError));
        assert!(!replica.is_offline());
        while replica.view().await.is_err() {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
        drop(top);
    });
}
