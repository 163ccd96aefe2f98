//! With the default settings, a power failure of the only replica in sync takes no acknowledged record.

use super::*;
use crate::partition::append::{Acks, AppendResult};

const DIR: &str = "/one/t-0";

fn replica_with_defaults() -> Arc<Replica> {
    let replica = replica();
    let config = Config::combined([("log.dirs", "/one,/two")]);
    let topic = LogConfig::lenient(&config, &Default::default());
    replica.set_settings(ReplicaSettings::new(Arc::new(topic), &config));
    replica
}

fn send(replica: &Arc<Replica>, acks: Acks) -> oneshot::Receiver<AppendResult> {
    let mut batch = BatchBuilder::new();
    batch.append(0, None, Some(b"value"));
    let (reply, answer) = oneshot::channel();
    replica.append(Append { acks, ..Append::from_client(batch.build(), reply) }).unwrap();
    answer
}

/// The high watermark, after the actor has handled all earlier messages.
async fn high_watermark(replica: &Replica) -> Offset {
    replica.with_log(|log| log.view().high_watermark()).await.unwrap()
}

fn lose_follower(replica: &Replica) {
    let without_follower = PartitionRegistration {
        replicas: vec![1, 2],
        isr: vec![1],
        leader: 1,
        leader_epoch: 1,
        partition_epoch: 1,
        ..Default::default()
    };
    replica.update(1, 0, &without_follower);
}

#[test]
fn the_first_acknowledged_record_of_a_new_partition_survives_a_power_failure() {
    System::new().block_on(async {
        for acks in [Acks::All, Acks::AllWhenEnough] {
            let files = MemoryFiles::new();
            let (replica, _top) = running_on(files.clone(), replica_with_defaults()).await;
            send(&replica, acks).await.unwrap().unwrap();
            for seed in 0..8 {
                let left = files.after_power_loss(seed);
                let (next, _top) = running_on(left, replica_with_defaults()).await;
                assert_eq!(high_watermark(&next).await, 1, "seed {seed}");
            }
        }
    });
}

#[test]
fn only_acks_all_waits_for_the_sync_of_a_sole_copy() {
    System::new().block_on(async {
        let files = MemoryFiles::new();
        let (replica, _top) = running_on(files.clone(), replica_with_defaults()).await;
        send(&replica, Acks::Leader).await.unwrap().unwrap();
        assert_eq!(high_watermark(&replica).await, 1);
        assert_eq!(replica.shared_view().recovery_point(), 0);

        files.fill_at_sync_under(Some(Path::new(DIR)));
        let mut waiting = send(&replica, Acks::All);
        assert_eq!(high_watermark(&replica).await, 1);
        send(&replica, Acks::Leader).await.unwrap().unwrap();
        assert_eq!(high_watermark(&replica).await, 3);
        assert!(waiting.try_recv().is_err());

        files.fill_at_sync_under(None);
        waiting.await.unwrap().unwrap();
        assert!(replica.shared_view().recovery_point() >= 2);
    });
}

#[test]
fn records_of_two_replicas_are_synced_only_when_one_has_left() {
    System::new().block_on(async {
        let (replica, _top) = running_on(MemoryFiles::new(), replica_with_defaults()).await;
        lead_with_follower(&replica, 1);
        let answer = send(&replica, Acks::All);
        assert_eq!(high_watermark(&replica).await, 0);
        follower_has(&replica, 1);
        answer.await.unwrap().unwrap();
        assert_eq!(replica.shared_view().recovery_point(), 0);

        lose_follower(&replica);
        until(|| replica.shared_view().recovery_point() == 1).await;
    });
}

#[test]
fn an_append_whose_follower_leaves_waits_for_a_sync_instead() {
    System::new().block_on(async {
        let (replica, _top) = running_on(MemoryFiles::new(), replica_with_defaults()).await;
        lead_with_follower(&replica, 1);
        let answer = send(&replica, Acks::All);
        assert_eq!(high_watermark(&replica).await, 0);
        lose_follower(&replica);
        answer.await.unwrap().unwrap();
        assert_eq!(replica.shared_view().recovery_point(), 1);
    });
}

fn mirror_with_defaults() -> Arc<Replica> {
    let replica = replica_with_defaults();
    let settings = ReplicaSettings::clone(&replica.settings());
    replica.set_settings(ReplicaSettings { is_mirrored: true, ..settings });
    replica
}

/// Appends a record that the source has written in its epoch 0.
async fn copy_record(replica: &Replica) {
    let copied = replica.with_log(|log| {
        let mut batch =
            BatchBuilder::new().base_offset(log.log_end_offset()).partition_leader_epoch(0);
        batch.append(0, None, Some(b"value"));
        log.append_as_follower(&batch.build(), 0, NOW).is_ok()
    });
    assert_eq!(copied.await, Ok(true));
}

#[test]
fn a_mirrors_records_are_committed_after_their_sync() {
    System::new().block_on(async {
        let (replica, _top) = running_on(MemoryFiles::new(), mirror_with_defaults()).await;
        copy_record(&replica).await;
        until(|| replica.shared_view().high_watermark() == 1).await;
        assert_eq!(replica.shared_view().recovery_point(), 1);
    });
}

#[test]
fn a_mirror_knows_its_latest_offset_while_later_records_wait_for_their_sync() {
    System::new().block_on(async {
        let files = MemoryFiles::new();
        let (replica, _top) = running_on(files.clone(), mirror_with_defaults()).await;
        // The mirror's own epoch is above that of its source.
        elect(&replica, 1, 1);
        copy_record(&replica).await;
        until(|| replica.shared_view().high_watermark() == 1).await;

        files.fill_at_sync_under(Some(Path::new(DIR)));
        copy_record(&replica).await;
        assert_eq!(high_watermark(&replica).await, 1);
        assert!(replica.knows_committed());

        // A record from before the epoch must still be committed first.
        elect(&replica, 1, 2);
        assert_eq!(high_watermark(&replica).await, 1);
        assert!(!replica.knows_committed());
        files.fill_at_sync_under(None);
        until(|| replica.knows_committed()).await;
    });
}
