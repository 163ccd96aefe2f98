//! Tests of the guarantees of every store, and of requests to a faulty store.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::*;
use vltava_protocol::clock::Clock;
use vltava_protocol::random::seed_thread;

async fn upload(store: &Store, key: &str, bytes: &[u8]) -> Result<u64, Error> {
    let mut upload = Upload::new(store, key, 4);
    for some in bytes.chunks(3) {
        upload.write(some).await?;
    }
    upload.finish().await
}

async fn keeps_the_promises(store: &Store) {
    let abc = Bytes::from("abc");
    let digits = Bytes::from("0123456789ab");
    assert_eq!(store.find("t/a", None, 9).await, Ok(Found::Missing));
    assert_eq!(store.put_new("t/a", abc.clone()).await, Ok(()));
    assert_eq!(store.put_new("t/a", abc.clone()).await, Ok(()), "it meets its own object");
    for other in ["ab", "abd", "abcd"] {
        assert!(matches!(store.put_new("t/a", other.into()).await, Err(Error::Exists(_))));
    }
    assert_eq!(store.get("t/a", 3).await, Ok(abc));
    assert!(matches!(store.get("t/a", 2).await, Err(Error::Damaged(_))));
    for len in [0, 4, 5, 12] {
        assert_eq!(upload(store, "t/b/c", &digits[..len]).await, Ok(len as u64));
        assert_eq!(store.get("t/b/c", 99).await, Ok(digits.slice(..len)));
    }
    assert_eq!(store.get_range("t/b/c", 3..9).await, Ok(digits.slice(3..9)));
    assert!(matches!(store.get_range("t/b/c", 9..13).await, Err(Error::Damaged(_))));
    assert!(matches!(store.size("t/b/d").await, Err(Error::NotFound(_))));

    let mut keys: Vec<_> = (0..45).map(|number| format!("t/n{number}")).collect();
    for key in &keys {
        store.put(key, Bytes::new()).await.expect("it is written");
    }
    let page = store.list("t/").await.expect("a list");
    assert_eq!((page.objects.len(), page.folders), (46, vec!["t/b/".to_owned()]));
    assert_eq!(store.list("t/n4").await.expect("a list").objects.len(), 6);
    keys.extend(["t/a", "t/b/c", "t/never"].map(str::to_owned));
    assert_eq!(store.delete(keys).await.len(), 0);
    assert_eq!(store.list("").await.expect("a list").folders.len(), 0);
}

#[tokio::test]
async fn a_directory_is_a_store() {
    let folder = tempfile::tempdir().expect("a folder");
    let store = Store::directory(folder.path().join("new"), RetryPolicy::NODE);
    keeps_the_promises(&store).await;
    for key in ["../a", "/a", "a/../../b"] {
        assert!(matches!(store.put(key, Bytes::new()).await, Err(Error::Refused(_))), "{key}");
    }
    // The leftover of a write that a crash has interrupted.
    std::fs::write(folder.path().join("new/a.log.AAAA.part"), "a").expect("it is written");
    store.delete(vec!["a.log".to_owned()]).await;
    assert_eq!(std::fs::read_dir(folder.path().join("new")).expect("it stays").count(), 0);
}

#[tokio::test(start_paused = true)]
async fn slow_refused_lost_and_foreign_answers_change_no_outcome() {
    for seed in 0..20 {
        seed_thread(seed);
        let memory = Memory::new(Clock::manual(0));
        let delay_max = Duration::from_millis(300);
        let busy_percent = 15;
        let lost_percent = 15;
        let forgetful_percent = 15;
        let faults =
            Faults { delay_max, busy_percent, lost_percent, forgetful_percent, is_away: false };
        memory.set_faults(faults);
        let store = memory.store();
        keeps_the_promises(&store).await;
        assert!(store.attempts().1 > 10);
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_ends_by_its_deadline() {
    let memory = Memory::new(Clock::manual(0));
    let hanging = Faults { delay_max: Duration::from_secs(1 << 30), ..Faults::default() };
    seed_thread(1);
    for faults in [hanging, Faults { is_away: true, ..Faults::default() }] {
        memory.set_faults(faults);
        let began = Instant::now();
        let before = memory.requests();
        assert!(matches!(memory.store().get("a", 1).await, Err(Error::Unavailable(_))));
        assert!((55..=60).contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
        assert!((5..50).contains(&(memory.requests() - before)), "the pauses grow");
    }
}

#[tokio::test(start_paused = true)]
async fn an_upload_that_is_dropped_leaves_no_parts() {
    let memory = Memory::new(Clock::manual(0));
    let mut upload = Upload::new(&memory.store(), "a", 4);
    upload.write(b"0123456789").await.expect("two parts are written");
    assert_eq!(memory.unfinished_uploads(), 1);
    drop(upload);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!((memory.unfinished_uploads(), memory.keys().len()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_write_that_is_not_kept_fails() {
    let forgetful = Faults { forgetful_percent: 100, ..Faults::default() };
    for planted in [None, Some("upload-without-receipt")] {
        vltava_runtime::faults::plant_here(planted);
        let memory = Memory::new(Clock::manual(0));
        let mut begun = Upload::new(&memory.store(), "b", 4);
        begun.write(b"01234").await.expect("a part is written");
        memory.set_faults(forgetful);
        assert_eq!(memory.store().put("a", "abc".into()).await.is_ok(), planted.is_some());
        assert!(begun.finish().await.is_err() && memory.keys().is_empty());
    }
    vltava_runtime::faults::plant_here(None);
}
