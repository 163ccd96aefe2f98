//! Records that a leader has deleted, and its followers perhaps not yet.

use std::time::Duration;

use tokio::time::Instant;

use super::*;

/// The follower fetches, and its log begins at `log_start`.
fn follower_begins_at(replica: &Replica, log_start: Offset) {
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
    replica.follower_fetched(&progress, 0).expect("the node leads");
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
        let in_vain = replica.until_deleted(5, within(20), |_| true).await;
        assert_eq!(in_vain, Err(ErrorCode::RequestTimedOut), "it might lead, and serve them");
        assert_eq!(replica.until_deleted(5, within(0), |_| false).await, Ok(5), "it is down");
        let follower = replica.clone();
        let fetching = actix::spawn(async move {
            until(|| follower.awaits_fetch_from(2)).await;
            follower_begins_at(&follower, 5);
        });
        assert_eq!(replica.until_deleted(5, within(60_000), |_| true).await, Ok(5));
        fetching.await.unwrap();
    });
}
