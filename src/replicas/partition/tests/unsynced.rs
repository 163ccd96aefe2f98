//! A leader that syncs every record commits none that its own disk lacks, whatever its followers have.

use std::collections::BTreeMap;

use super::*;

fn replica_that_syncs() -> Arc<Replica> {
    let replica = replica();
    let config = config();
    let own = BTreeMap::from([("flush.messages".to_owned(), "1".to_owned())]);
    replica
        .set_settings(ReplicaSettings::new(Arc::new(LogConfig::lenient(&config, &own)), &config));
    replica
}

#[test]
fn a_new_leader_epoch_does_not_commit_records_that_wait_for_their_sync() {
    System::new().block_on(async {
        let files = MemoryFiles::new();
        let (replica, _top) = running_on(files.clone(), replica_that_syncs()).await;
        let high_watermark = || replica.with_log(|log| log.view().high_watermark());
        lead_with_follower(&replica, 1);
        assert_eq!(high_watermark().await, Ok(0));
        files.fill_at_sync_under(Some(Path::new("/one/t-0")));
        let mut batch = BatchBuilder::new();
        batch.append(0, None, Some(b"value"));
        let (reply, answer) = oneshot::channel();
        replica.append(Append::from_client(batch.build(), reply)).unwrap();
        until(|| replica.shared_view().log_end_offset() == 1).await;
        lead_with_follower(&replica, 2);
        assert_eq!(high_watermark().await, Ok(0));
        follower_has(&replica, 1);
        assert_eq!(high_watermark().await, Ok(0));
        files.fill_at_sync_under(None);
        assert!(answer.await.unwrap().is_ok());
        assert_eq!(replica.shared_view().recovery_point(), 1);
    });
}

#[test]
fn unsynced_records_of_an_earlier_incarnation_are_synced_before_they_count() {
    System::new().block_on(async {
        let files = MemoryFiles::new();
        write(&mut Fixture::new(files.clone()).open(), 3, 0);
        let (replica, _top) = running_on(files.after_kill(), replica_that_syncs()).await;
        let offsets = replica.with_log(|log| (log.recovery_point(), log.log_end_offset()));
        assert_eq!(offsets.await, Ok((3, 3)));
    });
}

#[test]
fn a_new_leader_syncs_the_records_of_its_time_as_a_follower_before_it_commits() {
    System::new().block_on(async {
        let files = MemoryFiles::new();
        let (replica, _top) = running_on(files.clone(), replica_that_syncs()).await;
        let high_watermark = || replica.with_log(|log| log.view().high_watermark());
        lead_with_follower(&replica, 1);
        assert_eq!(high_watermark().await, Ok(0));
        elect(&replica, 2, 2);
        files.fill_at_sync_under(Some(Path::new("/one/t-0/00000000000000000000.log")));
        let copied = replica.with_log(|log| {
            let mut batch = BatchBuilder::new().base_offset(0).partition_leader_epoch(2);
            batch.append(0, None, Some(b"value"));
            (log.append_as_follower(&batch.build(), 2, NOW).is_ok(), log.log_end_offset())
        });
        assert_eq!(copied.await, Ok((false, 1)));
        lead_with_follower(&replica, 3);
        assert_eq!(high_watermark().await, Ok(0));
        follower_has(&replica, 1);
        assert_eq!(high_watermark().await, Ok(0));
        files.fill_at_sync_under(None);
        until(|| replica.shared_view().high_watermark() == 1).await;
        assert_eq!(replica.shared_view().recovery_point(), 1);
    });
}
