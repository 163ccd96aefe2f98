//! A replica outlasts a shortage, however often that breaks off a change of its log.

use std::io::ErrorKind;
use std::time::Duration;

use super::*;

/// Whether the replica is online after ten restarts of its log have each met this error.
async fn survives(error: ErrorKind) -> bool {
    let files = MemoryFiles::new();
    let (replica, _top) = running_on(files.clone(), replica()).await;
    let mut failures = 0;
    while failures < 10 && !replica.is_offline() {
        let files = files.clone();
        let restart = replica.with_log(move |log| {
            files.fail_next(Call::Create, error);
            log.truncate_fully_and_start_at(log.log_end_offset() + 10, 0).is_err()
        });
        match restart.await {
            Ok(has_failed) => failures += u32::from(has_failed),
            // The actor is being started again.
            Err(_) => tokio::time::sleep(Duration::from_millis(1)).await,
        }
    }
    !replica.is_offline()
}

#[test]
fn a_full_disk_takes_no_replica_offline_but_a_broken_log_does() {
    System::new().block_on(async {
        assert!(survives(ErrorKind::StorageFull).await);
        assert!(!survives(ErrorKind::PermissionDenied).await);
    });
}
