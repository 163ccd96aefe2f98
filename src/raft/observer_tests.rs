//! Tests of a quorum observer: its disk is full, its leader's is damaged, or no other node answers.

use std::path::Path;
use std::sync::Arc;

use actix::Actor;
use actix_rt::System;

use crate::Quorum;
use crate::actor::{QuorumActor, QuorumSpec};
use crate::actor_tests::{
    image, leads, no_op, observer, small, spec, start, stop, topic, write_five,
};
use crate::handle::SnapshotQuery;
use crate::machine::shape::OffsetAndEpoch;
use crate::store::StoreSettings;
use crate::testing::{Network, thread_clock};
use vltava_log::files::Files;
use vltava_log::files::disk::Disk;
use vltava_log::files::memory::{Call, MemoryFiles};
use vltava_metadata::Image;
use vltava_metadata::snapshot::{self, SnapshotId};
use vltava_metadata::store::SnapshotBackup;
use vltava_protocol::clock::Clock;
use vltava_protocol::types::Offset;
use vltava_protocol::wire::records::split;
use vltava_runtime::supervision::{Intensity, Supervisor};
use vltava_testing::until;

#[test]
fn an_observer_with_a_full_disk_keeps_its_leader_and_retries() {
    System::new().block_on(async {
        let files = MemoryFiles::new();
        let far = MemoryFiles::new();
        let (leader, _top, _) = start(spec(&files));
        leads(&leader, 1).await;
        let network = Arc::new(Network::new([(9093, &leader)]));
        let quorum = Quorum::default();
        let ticking = QuorumSpec { clock: thread_clock(), ..observer(&far, &network) };
        let top = Supervisor::new("top", Intensity::per_minute(3), Clock::System)
            .child(QuorumActor::child(ticking, &quorum, Default::default()));
        let status = top.status();
        let _observing = top.start();
        leads(&quorum, 1).await;
        far.set_capacity(Some(far.used()));
        // The restarted leader has a new epoch, which the observer has no room to write either.
        files.fail_next(Call::Sync, std::io::ErrorKind::Other);
        let lost = leader.propose(1, None, vec![vec![topic("a")]]).await;
        assert!(!matches!(lost, Ok(Ok(_))), "{lost:?}");
        leads(&leader, 2).await;
        let last = leader
            .propose(2, None, vec![vec![topic("b")]])
            .await
            .expect("it leads")
            .expect("it commits");
        until(|| quorum.leader_and_epoch() == leader.leader_and_epoch()).await;
        let before = network.fetches();
        until(|| network.fetches() > before + 2).await;
        assert_eq!(quorum.leader_and_epoch(), leader.leader_and_epoch());
        assert_eq!(quorum.high_watermark(), 1);
        far.set_capacity(None);
        until(|| quorum.high_watermark() == last + 1).await;
        let state = || far.read(Path::new("/data/__cluster_metadata-0/quorum-state")).unwrap();
        until(|| String::from_utf8(state()).unwrap().contains("\"leaderEpoch\":2")).await;
        assert_eq!(status.snapshot().child("quorum").map(|quorum| quorum.restarts), Some(0));
    });
}

#[test]
fn an_observer_asks_again_when_the_wall_clock_is_set_back() {
    System::new().block_on(async {
        let peers = Arc::<Network>::default();
        let clock = Clock::manual(1_700_000_000_000);
        let (_quorum, _top, _) =
            start(QuorumSpec { clock: clock.clone(), ..observer(&MemoryFiles::new(), &peers) });
        let asked = |times| {
            clock.advance(1);
            peers.fetches() >= times
        };
        until(|| asked(1)).await;
        clock.set_by(-3_600_000);
        // One fetch may have been due before the clock changed.
        until(|| asked(4)).await;
    });
}

#[test]
fn an_observer_skips_damage_in_its_leaders_log() {
    System::new().block_on(async {
        let files = MemoryFiles::new();
        let far = MemoryFiles::new();
        let (leader, top, end) = start(spec(&files));
        leads(&leader, 1).await;
        let network = Arc::new(Network::new([(9093, &leader)]));
        let (quorum, observing, observed) = start(observer(&far, &network));
        until(|| quorum.high_watermark() == 1).await;
        stop(&observing, observed).await;

        // Enough records for an index entry: data before the last entry is not checked when the log is opened.
        let mut last: Offset = 0;
        for _ in 0..200 {
            let committed = leader.propose(1, None, vec![vec![no_op()]]).await;
            last = committed.expect("it runs").expect("it commits");
        }
        leader.offer_image(image(last, 1, &Image::default()));
        let dir = Path::new("/data/__cluster_metadata-0");
        until(|| snapshot::list(&files, dir).unwrap().len() == 1).await;
        stop(&top, end).await;
        let (leader, _top, _) = start(spec(&files));
        leads(&leader, 2).await;
        let log = dir.join("00000000000000000000.log");
        let bytes = files.read(&log).unwrap();
        let before: usize = split(&bytes).take(10).map(|batch| batch.unwrap().bytes().len()).sum();
        files.flip_bit(&log, before as u64 * 8 - 1).unwrap();
        let network = Arc::new(Network::new([(9093, &leader)]));
        let (quorum, _observing, _) = start(observer(&far, &network));
        until(|| quorum.high_watermark() == last + 2).await;
    });
}

#[test]
fn an_observer_joins_a_leader_whose_log_was_reset() {
    System::new().block_on(async {
        let files = MemoryFiles::new();
        let far = MemoryFiles::new();
        let dir = Path::new("/data/__cluster_metadata-0");
        let keeping = || {
            let store = StoreSettings { retention_ms: -1, ..spec(&files).store };
            QuorumSpec { store, ..spec(&files) }
        };
        // Two snapshots that end in different epochs.
        for (epoch, snapshots) in [(1, 1), (2, 2)] {
            let (leader, top, end) = start(keeping());
            leads(&leader, epoch).await;
            let last = leader
                .propose(epoch, None, vec![vec![no_op()]])
                .await
                .expect("it runs")
                .expect("it commits");
            leader.offer_image(image(last, epoch, &Image::default()));
            until(|| snapshot::list(&files, dir).unwrap().len() == snapshots).await;
            stop(&top, end).await;
        }
        files.flip_bit(&dir.join("00000000000000000000.log"), 800).unwrap();
        let (leader, _top, _) = start(keeping());
        leads(&leader, 3).await;
        assert_eq!(leader.view().map(|view| view.log_start_offset()), Some(4));
        let network = Arc::new(Network::new([(9093, &leader)]));
        let (quorum, _observing, _) = start(observer(&far, &network));
        until(|| quorum.high_watermark() == 5).await;
    });
}

#[test]
fn a_restarted_observer_starts_with_all_the_metadata_it_had() {
    System::new().block_on(async {
        let files = MemoryFiles::new();
        let far = MemoryFiles::new();
        let (leader, _top, _) = start(spec(&files));
        leads(&leader, 1).await;
        write_five(&leader).await;
        let network = Arc::new(Network::new([(9093, &leader)]));
        let (quorum, observing, observed) = start(observer(&far, &network));
        until(|| quorum.high_watermark() == 6).await;
        quorum.offer_image(image(2, 1, &Image::default()));
        let dir = Path::new("/data/__cluster_metadata-0");
        until(|| snapshot::list(&far, dir).unwrap().len() == 1).await;
        stop(&observing, observed).await;

        // Nothing was written while the observer was down. Its snapshot ends at 3.
        let (quorum, _observing, _) = start(observer(&far, &network));
        until(|| quorum.high_watermark() > 0).await;
        assert_eq!(quorum.high_watermark(), 6);
    });
}

#[test]
fn an_observer_keeps_a_snapshot_of_records_that_its_leader_has_lost() {
    System::new().block_on(async {
        let files = MemoryFiles::new();
        let far = MemoryFiles::new();
        let dir = Path::new("/data/__cluster_metadata-0");
        let (leader, _top, _) = start(spec(&files));
        leads(&leader, 1).await;
        let earlier = files.after_kill();
        write_five(&leader).await;
        let network = Arc::new(Network::new([(9093, &leader)]));
        let (quorum, observing, observed) = start(observer(&far, &network));
        until(|| quorum.high_watermark() == 6).await;
        quorum.offer_image(image(5, 1, &Image::default()));
        until(|| snapshot::list(&far, dir).unwrap().len() == 1).await;
        stop(&observing, observed).await;

        // The operator has truncated the only controller's log. It now ends before the observer's snapshot does.
        let (leader, _top, _) = start(spec(&earlier));
        leads(&leader, 2).await;
        let network = Arc::new(Network::new([(9093, &leader)]));
        for offset in [2, 3] {
            let committed = leader.propose(2, None, vec![vec![no_op()]]).await;
            assert_eq!(committed, Ok(Ok(offset)));
            let (quorum, observing, observed) = start(observer(&far, &network));
            until(|| quorum.objection().is_some()).await;
            stop(&observing, observed).await;
        }
        assert_eq!(snapshot::list(&far, dir).unwrap(), [SnapshotId { offset: 6, epoch: 1 }]);
    });
}

#[test]
fn an_observer_refuses_a_damaged_snapshot_and_lives_on() {
    System::new().block_on(async {
        let files = MemoryFiles::new();
        let far = MemoryFiles::new();
        let (leader, _top, _) = start(small(&files));
        leads(&leader, 1).await;
        let dir = Path::new("/data/__cluster_metadata-0");
        for offset in [1, 2] {
            let committed = leader.propose(1, None, vec![vec![no_op()]]).await;
            assert_eq!(committed, Ok(Ok(offset)));
            until(|| {
                leader.offer_image(image(offset, 1, &Image::default()));
                snapshot::list(&files, dir).unwrap().last().map(|id| id.offset) == Some(offset + 1)
            })
            .await;
        }
        until(|| leader.view().is_some_and(|view| view.log_start_offset() == 3)).await;
        let path = dir.join(SnapshotId { offset: 3, epoch: 1 }.file_name());
        files.flip_bit(&path, 800).unwrap();

        let network = Arc::new(Network::new([(9093, &leader)]));
        let quorum = Quorum::default();
        let top = Supervisor::new("top", Intensity::per_minute(3), Clock::System)
            .child(QuorumActor::child(observer(&far, &network), &quorum, Default::default()));
        let status = top.status();
        let _observing = top.start();
        until(|| network.snapshots() > 1).await;
        files.flip_bit(&path, 800).unwrap();
        until(|| quorum.high_watermark() == 3).await;
        assert_eq!(status.snapshot().child("quorum").map(|quorum| quorum.restarts), Some(0));
    });
}

#[test]
fn a_leader_repairs_a_snapshot_before_it_sends_it() {
    System::new().block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path().join("__cluster_metadata-0");
        let (leader, _top, _) = start(QuorumSpec {
            files: Arc::new(Disk),
            log_dir: folder.path().to_owned(),
            backup: Some(SnapshotBackup::new(&dir)),
            ..spec(&MemoryFiles::new())
        });
        leads(&leader, 1).await;
        leader.offer_image(image(0, 1, &Image::default()));
        let replica = None;
        let epoch = 1;
        let snapshot = OffsetAndEpoch::new(1, 1);
        let position = 0;
        let max_bytes = 1 << 20;
        let query = SnapshotQuery { replica, epoch, snapshot, position, max_bytes };
        let whole = loop {
            match leader.fetch_snapshot(query).await {
                Ok(part) => break part.bytes,
                Err(_) => tokio::task::yield_now().await,
            }
        };
        let mut damaged = whole.to_vec();
        damaged[100] ^= 1;
        std::fs::write(dir.join(SnapshotId { offset: 1, epoch: 1 }.file_name()), damaged).unwrap();
        assert_eq!(leader.fetch_snapshot(query).await.unwrap().bytes, whole);
    });
}
