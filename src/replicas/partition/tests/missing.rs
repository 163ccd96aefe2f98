//! Replicas that have had records, and must not begin empty or count as complete.

use parking_lot::Mutex;

use super::super::manager_actor::ManagerSpec;
use super::super::manager_actor::PartitionManager;
use super::super::reports::Placed;
use super::lost::{image, manager_spec, started};
use super::*;
use crate::metadata::Image;
use crate::metadata::topics::{DIRECTORY_LOST, DIRECTORY_UNASSIGNED};

/// Metadata in which node 1 has all records, in a directory that does not count as failed.
fn complete(replica: &Replica) -> Image {
    changed(replica, |partition| {
        (partition.isr, partition.leader) = (vec![1], 1);
        partition.directories[0] = DIRECTORY_UNASSIGNED;
    })
}

fn changed(replica: &Replica, change: impl FnOnce(&mut PartitionRegistration)) -> Image {
    let mut image = image(replica);
    change(image.topics.get_mut(replica.id.topic_id).unwrap().partitions.get_mut(0).unwrap());
    image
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
            let logs = Arc::new(Fixture::new(files.after_kill()).logs);
            assert_eq!(started(logs, image, &replica).await.0.is_offline(), is_offline);
        }
    });
}

#[test]
fn a_copy_without_its_log_shows_that_records_are_missing() {
    System::new().block_on(async {
        // The copy of a deleted topic of the same name shows nothing.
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
fn the_last_leader_does_not_begin_anew_while_nobody_leads() {
    System::new().block_on(async {
        let Fixture { logs, replica } = Fixture::new(MemoryFiles::new());
        let image = changed(&replica, |partition| {
            (partition.leader, partition.isr) = (-1, vec![]);
            (partition.elr, partition.last_known_elr) = (vec![2], vec![1]);
        });
        assert!(started(Arc::new(logs), image, &replica).await.0.is_offline());
    });
}

#[test]
fn metadata_from_before_the_registration_starts_no_replica() {
    System::new().block_on(async {
        let (Fixture { logs, replica }, table) = (Fixture::new(MemoryFiles::new()), Arc::default());
        let incarnation_id = Uuid::from_bytes([5; 16]);
        let spec = ManagerSpec { incarnation_id, ..manager_spec(&table, Arc::new(logs)) };
        let (placed, reports) = reports();
        let mut manager =
            PartitionManager::new(ManagerSpec { placed, ..spec }, DeathWatch::nobody());
        // A replica would be offline by these metadata, and reported as lost.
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
        let (Fixture { logs, replica }, (placed, reports)) =
            (Fixture::new(MemoryFiles::new()), reports());
        let table = Arc::new(PartitionTable::default());
        table.change(|table| table.insert(replica.clone()));
        let image = changed(&replica, |partition| {
            (partition.directories[0], partition.leader, partition.elr) = (directory, leader, elr);
            replica.update(1, 0, partition);
        });
        replica.set_log_unusable();
        replica.set_offline();
        System::new().block_on(async {
            let spec = ManagerSpec { placed, ..manager_spec(&table, Arc::new(logs)) };
            PartitionManager::new(spec, DeathWatch::nobody()).report_directories(&image);
        });
        assert_eq!(*reports.lock(), vec![DIRECTORY_LOST; count], "{directory}, leader {leader}");
    }
}

#[test]
fn a_follower_whose_log_gets_shorter_must_not_stay_electable() {
    for (isr, has_lost) in [(vec![1, 2], true), (vec![2], false)] {
        let fixture = Fixture::new(MemoryFiles::new());
        let mut log = fixture.open();
        write(&mut log, 10, 0);
        let replicas = vec![1, 2];
        let partition = PartitionRegistration { replicas, isr, leader: 2, ..Default::default() };
        fixture.replica.update(1, 0, &partition);
        assert!(!fixture.replica.has_lost(&log, 10));
        assert_eq!(fixture.replica.has_lost(&log, 11), has_lost);
    }
}
