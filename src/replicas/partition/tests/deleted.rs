//! Records that a leader has deleted, and its followers perhaps not yet.

use std::time::Duration;

use tokio::time::Instant;

use super::*;
use crate::partition::machine::Altered;
use vltava_protocol::ordered_start::OrderedStart;

/// The follower fetches, and its log begins at `log_start`. True if the leader then proposes that
/// it joins the in-sync replicas.
fn follower_begins_at(replica: &Replica, log_start: Offset) -> bool {
    let progress = Progress {
        follower: 2,
        broker_epoch: -1,
        log_end: 10,
        log_start,
        leader_epoch: 3,
        leader_end: 10,
        is_eligible: true,
        session: (0, 0),
        unanswered: 0,
    };
    replica.follower_fetched(&progress, 0).expect("the node leads")
}

/// Takes the follower out of the in-sync replicas, as the controller does when its broker is down.
fn leave_follower_out(replica: &Replica) {
    let partition = PartitionRegistration {
        replicas: vec![1, 2],
        isr: vec![1],
        leader: 1,
        leader_epoch: 3,
        partition_epoch: 1,
        ..Default::default()
    };
    replica.update(1, 0, &partition);
}

/// Gives the leader ten committed records, and a follower that is not in sync.
async fn lead_without_follower(replica: &Replica) {
    leave_follower_out(replica);
    replica.with_log(|log| write(log, 10, 0)).await.unwrap();
    replica.request_commit();
    until(|| replica.shared_view().high_watermark() == 10).await;
}

#[test]
fn a_follower_that_was_away_deletes_the_records_before_it_is_in_sync() {
    // The requests of old versions have no log start offset.
    for reported_start in [5, -1] {
        System::new().block_on(async {
            let (replica, _top) = running().await;
            lead_without_follower(&replica).await;
            replica.with_log(|log| log.delete_records(5).unwrap()).await.unwrap();

            assert!(!follower_begins_at(&replica, 0), "it might lead, and serve them");
            assert!(follower_begins_at(&replica, reported_start));
        });
    }
}

#[test]
fn a_deletion_waits_for_a_follower_that_is_about_to_be_in_sync() {
    System::new().block_on(async {
        let (replica, _top) = running().await;
        lead_without_follower(&replica).await;
        assert!(follower_begins_at(&replica, 0));
        replica.with_log(|log| log.delete_records(5).unwrap()).await.unwrap();

        // The metadata of this node do not show yet that the follower is back.
        let is_alive = |_, _| false;
        let in_vain = replica.until_deleted(5, Instant::now(), is_alive).await;
        assert_eq!(in_vain, Err(ErrorCode::RequestTimedOut));
        follower_begins_at(&replica, 5);
        assert_eq!(replica.until_deleted(5, Instant::now(), is_alive).await, Ok(5));
    });
}

#[test]
fn records_are_deleted_when_no_live_follower_has_them() {
    System::new().block_on(async {
        let (replica, _top) = running().await;
        lead_with_follower(&replica, 3);
        let delete = |log: &mut Log| {
            write(log, 10, 0);
            log.delete_records(5).unwrap()
        };
        assert_eq!(replica.with_log(delete).await, Ok(5));
        follower_begins_at(&replica, 0);
        let within = |wait_ms| Instant::now() + Duration::from_millis(wait_ms);
        let in_vain = replica.until_deleted(5, within(20), |_, _| true).await;
        assert_eq!(in_vain, Err(ErrorCode::RequestTimedOut), "it might lead, and serve them");
        leave_follower_out(&replica);
        assert_eq!(replica.until_deleted(5, within(0), |_, _| false).await, Ok(5), "it is down");
        let follower = replica.clone();
        let fetching = actix::spawn(async move {
            until(|| follower.awaits_fetch_from(2)).await;
            follower_begins_at(&follower, 5);
        });
        assert_eq!(replica.until_deleted(5, within(60_000), |_, _| true).await, Ok(5));
        fetching.await.unwrap();
    });
}

#[test]
fn the_controller_learns_of_a_deletion_only_if_a_follower_has_missed_it() {
    System::new().block_on(async {
        let (replica, _top) = running().await;
        let table = PartitionTable::default();
        lead_with_follower(&replica, 3);
        let delete = |log: &mut Log| {
            write(log, 10, 0);
            log.delete_records(5).unwrap()
        };
        replica.with_log(delete).await.unwrap();
        let stored = || replica.until_deletion_stored(&table, 5, Instant::now());
        assert_eq!(stored().await, Ok(()));
        assert_eq!(replica.proposal(), None, "the follower is in sync, and deletes them itself");

        leave_follower_out(&replica);
        assert_eq!(stored().await, Err(ErrorCode::RequestTimedOut));
        until(|| replica.check_lag(0) || replica.proposal().is_some()).await;
        let proposal = replica.proposal().unwrap();
        assert_eq!(proposal.ordered_start, Some(OrderedStart { leader_epoch: 3, offset: 5 }));

        let altered = Altered { leader_epoch: 3, partition_epoch: 2, isr: vec![1] };
        replica.altered(&proposal, Ok(altered));
        assert_eq!(stored().await, Ok(()));
        assert!(!replica.check_lag(0), "one report is enough");
    });
}

/// The start of a log with ten records of epoch 3, after its replica was elected although it has
/// missed the deletion `ordered`.
async fn start_after_election(ordered: OrderedStart) -> Offset {
    let (replica, _top) = running().await;
    lead_with_follower(&replica, 3);
    let fill = |log: &mut Log| {
        for offset in 0..10 {
            let mut batch = BatchBuilder::new().base_offset(offset).partition_leader_epoch(3);
            batch.append(NOW, None, Some(b"value"));
            log.append_as_follower(&batch.build(), 3, NOW).unwrap();
        }
    };
    replica.with_log(fill).await.unwrap();

    let elected = PartitionRegistration {
        replicas: vec![1, 2],
        isr: vec![1],
        leader: 1,
        leader_epoch: 9,
        ordered_start: Some(ordered),
        ..Default::default()
    };
    replica.update(1, 0, &elected);
    until(|| replica.shared_view().high_watermark() > 0 || !replica.machine.lock().needs_begin(9))
        .await;
    replica.with_log(|log| log.log_start_offset()).await.unwrap()
}

#[test]
fn a_new_leader_repeats_the_deletion_that_it_has_missed() {
    System::new().block_on(async {
        let start =
            |leader_epoch, offset| start_after_election(OrderedStart { leader_epoch, offset });
        assert_eq!(start(3, 7).await, 7);
        assert_eq!(start(5, 20).await, 10, "its log ends before the offset");
        assert_eq!(start(2, 7).await, 0, "these records were written after the deletion");
    });
}
