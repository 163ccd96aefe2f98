//! Replicas that have had records, and must not begin empty or count as complete.

use parking_lot::Mutex;

use super::super::home::unknown_directory;
use super::super::manager_actor::{ManagerSpec, PartitionManager};
use super::super::reports::Placed;
use super::lost::{changed, manager_spec, started, started_by};
use super::*;
use vltava_log::files::{Durability, replace};
use vltava_metadata::Image;
use vltava_metadata::topics::{DIRECTORY_LOST, DIRECTORY_UNASSIGNED};

/// Metadata in which node 1 has all records, in a directory that does not count as failed.
fn complete(replica: &Replica) -> Image {
    changed(replica, |partition| {
        partition.isr = vec![1];
        partition.leader = 1;
        partition.directories[0] = DIRECTORY_UNASSIGNED;
    })
}

#[test]
fn a_log_that_was_removed_by_hand_does_not_lead_empty() {
    System::new().block_on(async {
        let files = MemoryFiles::new();
        let Fixture { logs, replica } = Fixture::new(files.clone());
        let mut log = open_moved(&logs, &replica, NOW).unwrap();
        write(&mut log, 10, 0);
        logs.note(0, &replica.name, || log.offsets());
        logs.write_checkpoints();
        files.remove_dir(Path::new("/one/t-0")).unwrap();
        let others_have_it = changed(&replica, |one| one.directories[0] = DIRECTORY_UNASSIGNED);
        for (image, is_offline) in [(complete(&replica), true), (others_have_it, false)] {
            let logs = Arc::new(log_manager(files.after_kill()));
            assert_eq!(started(logs, image, &replica).await.0.is_offline(), is_offline);
        }
    });
}

#[test]
fn a_copy_without_its_log_shows_that_records_are_missing() {
    System::new().block_on(async {
        // The copy of a deleted topic of the same name is no evidence.
        for (topic, is_offline) in [(7, true), (8, false)] {
            let Fixture { logs, replica } = Fixture::new(MemoryFiles::new());
            drop(open(&logs, &Move::new(replica_with_id(topic, 0), 1, None), 0, NOW).unwrap());
            let (found, _top) = started(Arc::new(logs), complete(&replica), &replica).await;
            assert_eq!(found.is_offline(), is_offline);
        }
    });
}

/// If the eligible replica stops uncleanly, the controller elects the last leader.
#[test]
fn the_last_leader_does_not_restart_empty_while_nobody_leads() {
    System::new().block_on(async {
        let Fixture { logs, replica } = Fixture::new(MemoryFiles::new());
        let image = changed(&replica, |partition| {
            partition.leader = -1;
            partition.isr = vec![];
            partition.elr = vec![2];
            partition.last_known_elr = vec![1];
        });
        assert!(started(Arc::new(logs), image, &replica).await.0.is_offline());
    });
}

#[test]
fn metadata_from_before_the_registration_starts_no_replica() {
    System::new().block_on(async {
        let Fixture { logs, replica } = Fixture::new(MemoryFiles::new());
        let table = Arc::default();
        let incarnation_id = Uuid::from_bytes([5; 16]);
        let spec = ManagerSpec { incarnation_id, ..manager_spec(&table, Arc::new(logs)) };
        let (placed, reports) = reports();
        let mut manager =
            PartitionManager::new(ManagerSpec { placed, ..spec }, DeathWatch::nobody());
        // If the manager applied this image, the replica would go offline and be reported as lost.
        manager.spec.logs.dirs()[1].set_offline(&"a test");
        manager.apply_image(Arc::new(complete(&replica)));
        assert_eq!(*reports.lock(), []);
    });
}

/// A port, and the directories that it has received.
fn reports() -> (Port<Placed>, Arc<Mutex<Vec<Uuid>>>) {
    let reports = Arc::<Mutex<Vec<Uuid>>>::default();
    let received = reports.clone();
    let port = Port::from_fn(move |placed: Placed| {
        received.lock().push(placed.directory);
        Ok(())
    });
    (port, reports)
}

#[test]
fn a_loss_is_reported_until_the_replica_is_neither_in_sync_nor_eligible() {
    let cases = [
        (DIRECTORY_UNASSIGNED, 2, vec![], 1),
        (DIRECTORY_LOST, 2, vec![1], 1),
        (DIRECTORY_LOST, -1, vec![1], 0),
        (DIRECTORY_LOST, 2, vec![], 0),
    ];
    for (directory, leader, elr, count) in cases {
        let Fixture { logs, replica } = Fixture::new(MemoryFiles::new());
        let (placed, reports) = reports();
        let table = table_with(&replica);
        let image = changed(&replica, |partition| {
            partition.directories[0] = directory;
            partition.leader = leader;
            partition.elr = elr;
            replica.update(1, 0, partition);
        });
        replica.set_offline(Cause::Unusable);
        System::new().block_on(async {
            let spec = ManagerSpec { placed, ..manager_spec(&table, Arc::new(logs)) };
            PartitionManager::new(spec, DeathWatch::nobody()).report_directories(&image);
        });
        assert_eq!(*reports.lock(), vec![DIRECTORY_LOST; count], "{directory}, leader {leader}");
    }
}

#[test]
fn a_replica_that_agreed_with_the_metadata_is_reported_when_either_changes() {
    let files = MemoryFiles::new();
    let own = format(&files, "/one", 1);
    let _ = format(&files, "/two", 2);
    let Fixture { logs, replica } = Fixture::new(files);
    let (placed, reports) = reports();
    let table = table_with(&replica);
    let naming = |directory| {
        changed(&replica, |partition| {
            partition.directories[0] = directory;
            partition.leader = 2;
            replica.update(1, 0, partition);
        })
    };
    let right = naming(own);
    let wrong = naming(DIRECTORY_UNASSIGNED);
    System::new().block_on(async {
        let spec = ManagerSpec { placed, ..manager_spec(&table, Arc::new(logs)) };
        let mut manager = PartitionManager::new(spec, DeathWatch::nobody());
        for image in [&right, &right, &wrong, &wrong, &right] {
            manager.report_directories(image);
        }
        assert!(manager.agreed.is_some(), "idle replicas are not compared again");
        replica.set_offline(Cause::Unusable);
        manager.report_directories(&right);
    });
    assert_eq!(*reports.lock(), [own, own, DIRECTORY_LOST]);
}

/// Starts node 1 as the only one in sync, with `named` in the metadata. Gives whether the replica is offline, and the
/// directory that is reported for it then.
async fn start_with(files: &MemoryFiles, has_failed: bool, named: Uuid) -> (bool, Option<Uuid>) {
    let files = files.after_kill();
    files.break_under(has_failed.then_some(Path::new("/two")));
    let Fixture { logs, replica } = Fixture::new(files);
    let image = changed(&replica, |partition| {
        partition.isr = vec![1];
        partition.leader = 1;
        partition.directories[0] = named;
    });
    let (placed, reports) = reports();
    let spec = ManagerSpec { placed, ..manager_spec(&Arc::default(), Arc::new(logs)) };
    let (found, _top) = started_by(spec, image, &replica).await;
    let reported = reports.lock().first().copied();
    (found.is_offline(), reported)
}

/// Gives the log directory `path` an id that consists of `byte`.
fn format(files: &MemoryFiles, path: &str, byte: u8) -> Uuid {
    let path = Path::new(path);
    let id = Uuid::from_bytes([byte; 16]);
    files.create_dir(path).unwrap();
    let properties = format!("version=1\nnode.id=1\ncluster.id={id}\ndirectory.id={id}\n");
    replace(files, &path.join("meta.properties"), properties.as_bytes(), Durability::All).unwrap();
    id
}

/// The node died before it learned of a new topic, and starts without one of its disks. That disk has no partitions,
/// like a new one.
#[test]
fn a_log_that_was_never_made_is_not_waited_for_when_the_disk_is_back() {
    System::new().block_on(async {
        let files = MemoryFiles::new();
        format(&files, "/one", 1);
        format(&files, "/two", 2);
        let unknown = unknown_directory(&Fixture::new(files.clone()).logs);
        assert_eq!(start_with(&files, true, DIRECTORY_UNASSIGNED).await, (true, Some(unknown)));
        assert_eq!(start_with(&files, true, unknown).await, (true, None));
        assert!(!start_with(&files, false, unknown).await.0, "the old disk has no such log");
        assert!(start_with(&files, false, DIRECTORY_LOST).await.0);
        format(&files, "/two", 4);
        assert_eq!(start_with(&files, false, unknown).await, (true, Some(DIRECTORY_LOST)));
    });
}

/// The node died with records of a new topic, before the controller had learnt which disk they were on.
#[test]
fn a_log_that_may_have_been_on_a_replaced_disk_does_not_lead_empty() {
    System::new().block_on(async {
        let files = MemoryFiles::new();
        format(&files, "/one", 1);
        format(&files, "/two", 2);
        Fixture::new(files.clone()).logs.begin();
        assert!(!start_with(&files, false, DIRECTORY_UNASSIGNED).await.0, "no disk has the log");
        format(&files, "/two", 4);
        let started = start_with(&files, false, DIRECTORY_UNASSIGNED).await;
        assert_eq!(started, (true, Some(DIRECTORY_LOST)));
    });
}

/// The disk may have failed before the log was created. With the disk's id, the next start knows where to look.
#[test]
fn a_new_replica_on_a_disk_that_fails_is_reported_with_that_disk() {
    let files = MemoryFiles::new();
    let id = format(&files, "/one", 9);
    let Fixture { logs, replica } = Fixture::new(files);
    let (placed, reports) = reports();
    let table = table_with(&replica);
    let image = complete(&replica);
    replica.update(1, 0, image.topics.partition_by_id(replica.id.topic_id, 0).unwrap());
    logs.dirs()[0].set_offline(&"a test");
    replica.set_offline(Cause::DirectoryFailed);
    System::new().block_on(async {
        let spec = ManagerSpec { placed, ..manager_spec(&table, Arc::new(logs)) };
        PartitionManager::new(spec, DeathWatch::nobody()).report_directories(&image);
    });
    assert_eq!(*reports.lock(), [id]);
}

#[test]
fn a_follower_whose_log_gets_shorter_must_not_stay_electable() {
    for (isr, has_lost) in [(vec![1, 2], true), (vec![2], false)] {
        let (fixture, log) = Fixture::with_records(MemoryFiles::new(), 10);
        let replicas = vec![1, 2];
        let partition = PartitionRegistration { replicas, isr, leader: 2, ..Default::default() };
        fixture.replica.update(1, 0, &partition);
        assert!(!fixture.replica.has_lost(&log, 10));
        assert_eq!(fixture.replica.has_lost(&log, 11), has_lost);
    }
}
