//! Downloads, read-ahead, and the cache's memory and disk.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::*;
use crate::object_store::Faults;
use vltava_protocol::random::seed_thread;

const PIECE: usize = 8_192;
const PIECES: usize = 40;
const SLOW: Faults = Faults {
    delay_max: Duration::from_secs(2),
    busy_percent: 0,
    lost_percent: 0,
    forgetful_percent: 0,
    is_away: false,
};

/// An archive with one remote segment, and these limits in pieces for memory, disk and read-ahead.
async fn rig([memory, disk, read_ahead]: [usize; 3]) -> (Rig, Bytes) {
    seed_thread(3);
    let mut settings = Settings::for_tests(PIECE, false);
    let limits = &mut settings.cache;
    [limits.memory, limits.disk, limits.read_ahead] =
        [memory, disk, read_ahead].map(|n| (n * PIECE) as u64);
    let rig = Rig::new(&settings);
    let log = records(PIECES * PIECE);
    rig.archive.copy(new_copy(&log)).await.expect("it is copied");
    (rig, log)
}

impl Rig {
    /// Reads the whole log in steps that cross the ends of pieces, and returns the number of requests for that.
    async fn read_all(&self, log: &Bytes) -> u64 {
        let before = self.memory.requests();
        for (at, expected) in (0..).step_by(5_000).zip(log.chunks(5_000)) {
            assert_eq!(self.archive.read(&key(), at, 5_000).await.expect("it is read"), expected);
        }
        sleep(Duration::from_secs(3)).await;
        self.memory.requests() - before
    }

    fn cached_files(&self) -> Vec<PathBuf> {
        let entries = self.files.list(Path::new("/cache")).unwrap_or_default();
        entries.iter().map(|entry| Path::new("/cache").join(&entry.name)).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn one_download_serves_all_readers_and_outlasts_them() {
    let (rig, log) = rig([4, 0, 0]).await;
    rig.memory.set_faults(SLOW);
    let before = rig.memory.requests();
    let key = key();
    let read = || timeout(Duration::from_millis(5), rig.archive.read(&key, 10, 10));
    let mut rounds = 0;
    while let (Err(_), Err(_)) = tokio::join!(read(), read()) {
        rounds += 1;
    }
    assert_eq!(read().await, Ok(Ok(log.slice(10..20))));
    assert!(rounds > 10);
    assert_eq!(rig.memory.requests() - before, 2, "the manifest and one piece");
}

#[tokio::test(start_paused = true)]
async fn reading_ahead_hides_the_stores_latency_and_downloads_nothing_twice() {
    let mut times = Vec::new();
    for read_ahead in [0, 8] {
        let (rig, log) = rig([24, 0, read_ahead]).await;
        rig.memory.set_faults(SLOW);
        let began = Instant::now();
        assert_eq!(rig.read_all(&log).await, 1 + PIECES as u64);
        times.push(began.elapsed());
    }
    assert!(times[1] * 2 < times[0], "{times:?}");

    let (rig, _) = rig([24, 0, 8]).await;
    let before = rig.memory.requests();
    rig.archive.read(&key(), 5 * PIECE as u64, 1).await.expect("it is read");
    sleep(Duration::from_secs(1)).await;
    assert_eq!(rig.memory.requests() - before, 3, "a single look costs one further piece");
}

#[tokio::test(start_paused = true)]
async fn a_prefetched_segment_is_read_without_a_request() {
    let (rig, log) = rig([24, 0, 2]).await;
    rig.archive.prefetch(&key());
    sleep(Duration::from_secs(3)).await;
    rig.memory.set_faults(Faults { is_away: true, ..Faults::default() });
    assert_eq!(rig.archive.index(&key(), IndexKind::Offset).await, Ok(Some("offsets".into())));
    assert_eq!(rig.archive.read(&key(), 0, 2 * PIECE).await, Ok(log.slice(..2 * PIECE)));
}

#[tokio::test(start_paused = true)]
async fn the_disk_keeps_more_than_memory_within_its_limit_and_not_for_ever() {
    let (large, log) = rig([2, PIECES, 0]).await;
    large.read_all(&log).await;
    assert_eq!(large.read_all(&log).await, 0);

    let (small, log) = rig([2, 10, 0]).await;
    small.read_all(&log).await;
    let Statistics { memory_bytes, disk_bytes, disk_errors, .. } = small.archive.statistics();
    assert!(
        memory_bytes <= 3 * PIECE as u64 && disk_bytes <= 10 * PIECE as u64 && disk_errors == 0
    );
    assert!((5..=10).contains(&small.cached_files().len()));
    sleep(Duration::from_secs(620)).await;
    assert_eq!((small.cached_files().len(), small.archive.statistics().memory_bytes), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_broken_full_or_corrupting_disk_fails_no_read() {
    let harms: [fn(&Rig); 4] = [
        |rig| rig.files.break_under(Some(Path::new("/cache"))),
        |rig| rig.files.fill_under(Some(Path::new("/cache"))),
        |rig| {
            rig.cached_files().iter().for_each(|file| rig.files.flip_bit(file, 9).expect("a file"))
        },
        |rig| rig.files.remove_dir(Path::new("/cache")).expect("it is there"),
    ];
    for harm in harms {
        let (rig, log) = rig([2, PIECES, 0]).await;
        rig.archive.read(&key(), 0, 10 * PIECE).await.expect("it is read");
        sleep(Duration::from_secs(3)).await;
        harm(&rig);
        assert!(rig.read_all(&log).await >= 30);
        rig.files.break_under(None);
        rig.files.fill_under(None);
        sleep(Duration::from_secs(61)).await;
        rig.read_all(&log).await;
        assert!(rig.read_all(&log).await <= 2, "the disk is used again");
    }
}

#[tokio::test(start_paused = true)]
async fn a_forgotten_piece_is_downloaded_again() {
    let (rig, log) = rig([2, PIECES, 0]).await;
    rig.read_all(&log).await;
    let repaired = records(PIECES * PIECE + 1).slice(1..);
    rig.memory.set_object(&format!("{STEM}.log"), Some(repaired.clone()));
    rig.archive.forget(&key(), PIECE as u64..PIECE as u64 + 1);
    let expected = [&log[..PIECE], &repaired[PIECE..2 * PIECE], &log[2 * PIECE..]].concat();
    assert_eq!(rig.read_all(&expected.into()).await, 2, "the manifest and one piece");
    assert_eq!(rig.cached_files().len(), PIECES);
}

#[tokio::test(start_paused = true)]
async fn downloads_are_bounded_while_the_store_is_unavailable() {
    let (rig, _) = rig([2, 0, 0]).await;
    rig.memory.set_faults(Faults { is_away: true, ..Faults::default() });
    let mut refused = 0;
    for start_offset in 0..1_100 {
        let other = SegmentKey { start_offset, ..key() };
        refused += usize::from(timeout(Duration::ZERO, rig.archive.size(&other)).await.is_ok());
    }
    let Statistics { downloads_running, downloads_waiting, .. } = rig.archive.statistics();
    assert_eq!((downloads_running, downloads_waiting, refused), (16, 1_008, 76));
    sleep(Duration::from_secs(100)).await;
    rig.memory.set_faults(Faults::default());
    assert_eq!(rig.archive.size(&key()).await, Ok((PIECES * PIECE) as u64));
    assert_eq!(rig.archive.statistics().downloads_waiting, 0);
}

#[test]
fn a_start_removes_only_the_caches_own_files() {
    let files = MemoryFiles::new();
    let dir = Path::new("/cache");
    files.create_dir(dir).expect("a folder");
    for name in ["chunk-a-1.tmp", "notes.tmp"] {
        files.create(&dir.join(name)).expect("a file");
    }
    let clock = Clock::manual(0);
    let store = Some(Memory::new(Clock::manual(0)).store());
    let dependencies =
        Dependencies { files: Arc::new(files.clone()), cache_dir: Some(dir.into()), clock, store };
    Archive::open(&aiven(""), dependencies).expect("it opens");
    assert_eq!(
        files.list(dir).expect("a list").into_iter().map(|one| one.name).collect::<Vec<_>>(),
        ["notes.tmp"]
    );
}
