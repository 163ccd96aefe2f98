//! The quorum as the rest of the process sees it: over failing files, and between two nodes.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use actix::Actor;
use actix_rt::System;
use parking_lot::Mutex;

use crate::Quorum;
use crate::actor::{QuorumActor, QuorumSpec};
use crate::events::{QuorumEvent, VersionedRecord};
use crate::handle::{LogQuery, SnapshotQuery};
use crate::machine::shape::OffsetAndEpoch;
use crate::store::{Store, StoreSettings};
use crate::testing::Network;
use crate::voters::{ReplicaKey, VoterSet};
use vltava_log::append::pending;
use vltava_log::cache::{Cache, Limits};
use vltava_log::files::Files;
use vltava_log::files::memory::{Call, MemoryFiles};
use vltava_log::producers::Origin;
use vltava_log::{Log, OpenOptions};
use vltava_metadata::snapshot::{self, SnapshotId};
use vltava_metadata::{Image, Provenance};
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{LeaderEpoch, Offset, TopicPartition, Uuid};
use vltava_protocol::wire::records::BatchBuilder;
use vltava_protocol::wire::stored::metadata::{MetadataRecord, NoOpRecord, TopicRecord};
use vltava_runtime::supervision::{End, Intensity, Port, Refused, Stop, Supervisor};
use vltava_testing::until;

fn settings() -> StoreSettings {
    StoreSettings {
        segment_bytes: 1 << 30,
        segment_ms: 7 * 86_400_000,
        retention_bytes: 100 << 20,
        retention_ms: 7 * 86_400_000,
    }
}

pub(super) fn spec(files: &MemoryFiles) -> QuorumSpec {
    QuorumSpec {
        me: ReplicaKey::new(1, Uuid::from_bytes([7; 16])),
        cluster_id: "cluster".into(),
        fixed_voters: Some(VoterSet::fixed("CONTROLLER", [(1, "localhost", 9093)])),
        endpoints: Vec::new(),
        is_host_guessed: false,
        bootstrap_servers: Vec::new(),
        log_dir: PathBuf::from("/data"),
        files: Arc::new(files.clone()),
        cache: Arc::<Cache>::default(),
        store: settings(),
        fetch_timeout_ms: 2_000,
        retry_backoff_ms: 1,
        request_timeout_ms: 1_000,
        auto_join: false,
        auto_format: false,
        election_timeout_ms: 1_000,
        election_backoff_max_ms: 1_000,
        peers: Arc::<Network>::default(),
        backup: None,
        seed: 1,
        clock: Clock::System,
    }
}

/// A summary of the events that a subscriber has received.
#[derive(Clone, Default)]
struct ReceivedEvents {
    lines: Arc<Mutex<Vec<String>>>,
    image: Arc<Mutex<Option<Arc<Image>>>>,
    /// How many more events are accepted before the mailbox counts as full.
    room: Arc<Mutex<Option<usize>>>,
}

impl ReceivedEvents {
    fn subscribe(quorum: &Quorum) -> Self {
        let events = Self::default();
        quorum.subscribe("one", events.port());
        events
    }

    fn port(&self) -> Port<QuorumEvent> {
        let event_log = self.clone();
        Port::from_fn(move |event| {
            if let Some(room) = event_log.room.lock().as_mut() {
                let Some(left) = room.checked_sub(1) else { return Err(Refused::Full(event)) };
                *room = left;
            }
            let line = match event {
                QuorumEvent::Loaded { image, .. } => {
                    let line = format!(
                        "loaded {} topics {}",
                        image.provenance.offset,
                        image.topics.iter().count()
                    );
                    *event_log.image.lock() = Some(image);
                    line
                }
                QuorumEvent::Committed(batch) => {
                    format!(
                        "{}-{} epoch {} records {}",
                        batch.first,
                        batch.last,
                        batch.epoch,
                        batch.records.len()
                    )
                }
                QuorumEvent::Leading(epoch, next) => format!("leading {epoch} next {next}"),
                QuorumEvent::Following(leader) => format!("following {leader:?}"),
                QuorumEvent::VotersDue => "voters due".to_owned(),
                QuorumEvent::RemovedFromVoters => "relieved".to_owned(),
            };
            event_log.lines.lock().push(line);
            Ok(())
        })
    }

    fn lines(&self) -> Vec<String> {
        self.lines.lock().clone()
    }

    fn has(&self, line: &str) -> bool {
        self.lines.lock().iter().any(|known| known == line)
    }
}

pub(super) fn topic(name: &str) -> VersionedRecord {
    let mut id = [9; 16];
    id[..name.len()].copy_from_slice(name.as_bytes());
    let record =
        TopicRecord { name: name.to_owned(), topic_id: Uuid::from_bytes(id), ..Default::default() };
    (MetadataRecord::Topic(record), 0)
}

pub(super) fn no_op() -> VersionedRecord {
    (MetadataRecord::NoOp(NoOpRecord::default()), 0)
}

pub(super) fn start(
    spec: QuorumSpec,
) -> (Quorum, actix::Addr<Supervisor>, tokio::sync::oneshot::Receiver<End>) {
    let quorum = Quorum::default();
    let tell = tokio::sync::oneshot::channel();
    let top = Supervisor::new("top", Intensity::per_minute(3), Clock::System)
        .child(QuorumActor::child(spec, &quorum, Default::default()))
        .on_end(move |end| drop(tell.0.send(end)));
    (quorum, top.start(), tell.1)
}

pub(super) async fn stop(top: &actix::Addr<Supervisor>, end: tokio::sync::oneshot::Receiver<End>) {
    top.do_send(Stop);
    assert_eq!(end.await, Ok(End::Stopped));
}

/// The observer 2, with its files in `files`.
pub(super) fn observer(files: &MemoryFiles, peers: &Arc<Network>) -> QuorumSpec {
    let me = ReplicaKey::new(2, Uuid::from_bytes([2; 16]));
    QuorumSpec { me, peers: peers.clone(), ..spec(files) }
}

/// A voter with so little retention that nothing but the latest snapshot may stay.
pub(super) fn small(files: &MemoryFiles) -> QuorumSpec {
    QuorumSpec { store: StoreSettings { retention_bytes: 1, ..settings() }, ..spec(files) }
}

/// The metadata in the files, up to `end`.
fn stored(files: &MemoryFiles, end: Offset) -> Image {
    let files = Arc::new(files.after_kill());
    let dir = Path::new("/data");
    Store::open(files, dir, Arc::default(), settings(), 0).unwrap().0.load(end).unwrap()
}

pub(super) async fn leads(quorum: &Quorum, epoch: LeaderEpoch) {
    until(|| quorum.leader_and_epoch().epoch == epoch && quorum.high_watermark() > 0).await;
}

/// Has the leader of epoch 1 commit five records after its leader change record.
pub(super) async fn write_five(leader: &Quorum) {
    for offset in 1..=5 {
        let committed = leader.propose(1, None, vec![vec![no_op()]]).await;
        assert_eq!(committed, Ok(Ok(offset)));
    }
}

#[test]
fn a_single_voter_leads_commits_and_comes_back() {
    System::new().block_on(async {
        let files = MemoryFiles::new();
        files.create_dir(Path::new("/data")).unwrap();
        files.fsync_dir(Path::new("/")).unwrap();
        let (quorum, _top, _) = start(spec(&files));
        let event_log = ReceivedEvents::subscribe(&quorum);
        until(|| event_log.has("leading 1 next 1")).await;
        let first =
            quorum.propose(1, Some(1), vec![vec![topic("a"), topic("b")], vec![topic("c")]]);
        let second = quorum.propose(1, Some(4), vec![vec![no_op()]]);
        let wrong = quorum.propose(1, Some(4), vec![vec![no_op()]]);
        assert_eq!(first.await, Ok(Ok(3)));
        assert_eq!(second.await, Ok(Ok(4)));
        assert_eq!(wrong.await, Ok(Err(ErrorCode::NotController)));
        assert_eq!(
            quorum.propose(2, None, vec![vec![no_op()]]).await,
            Ok(Err(ErrorCode::NotController))
        );
        assert_eq!(quorum.propose(1, None, vec![]).await, Ok(Err(ErrorCode::InvalidRequest)));
        until(|| event_log.has("4-4 epoch 1 records 1")).await;
        let told =
            ["following None", "loaded 0 topics 0", "leading 1 next 1", "1-2 epoch 1 records 2"];
        let lines = event_log.lines();
        assert_eq!(lines[lines.len() - 6..lines.len() - 2], told);
        assert_eq!(lines[lines.len() - 2..], ["3-3 epoch 1 records 1", "4-4 epoch 1 records 1"]);

        // Acknowledged records are durable, whatever a power loss does to unacknowledged ones.
        for (seed, files) in (0..20).map(|seed| (seed, files.after_power_loss(seed))) {
            let (quorum, _top, _) = start(spec(&files));
            let event_log = ReceivedEvents::subscribe(&quorum);
            until(|| event_log.has("leading 2 next 6")).await;
            assert!(event_log.has("loaded 5 topics 3"), "seed {seed}: {:?}", event_log.lines());
            let image = event_log.image.lock().clone().expect("loaded");
            assert_eq!((image.provenance.offset, image.provenance.epoch), (5, 2));
        }
    });
}

#[test]
fn voters_from_formatting_are_written_by_the_first_leader() {
    System::new().block_on(async {
        let files = MemoryFiles::new();
        let dir = Path::new("/data/__cluster_metadata-0");
        files.create_dir(dir).unwrap();
        let me = spec(&files).me;
        let voters = VoterSet::new([crate::voters::Voter {
            key: me,
            endpoints: vec![crate::voters::Endpoint {
                name: "CONTROLLER".into(),
                host: "h".into(),
                port: 9,
            }],
            kraft_versions: (0, 1),
        }]);
        let record = crate::control::voters_record(&voters);
        let contents =
            snapshot::Contents { kraft_version: 1, voters: Some(record), ..Default::default() };
        let bytes = snapshot::SnapshotWriter::new(SnapshotId::BOOTSTRAP, &contents, 1).finish();
        snapshot::write(&files, dir, SnapshotId::BOOTSTRAP, &bytes).unwrap();
        for (epoch, next) in [(1, 3), (2, 4)] {
            let (quorum, top, end) = start(QuorumSpec { fixed_voters: None, ..spec(&files) });
            leads(&quorum, epoch).await;
            assert_eq!(quorum.high_watermark(), next);
            let description = quorum.describe().await.unwrap();
            assert_eq!(description.voters, voters);
            assert_eq!(description.replicas.voters.len(), 1);
            let state = String::from_utf8(files.read(&dir.join("quorum-state")).unwrap()).unwrap();
            assert!(state.contains("\"data_version\":1"), "{state}");
            stop(&top, end).await;
        }
        // A voter whose endpoints have changed writes them once.
        let endpoints =
            vec![crate::voters::Endpoint { name: "CONTROLLER".into(), host: "i".into(), port: 9 }];
        for (epoch, next, is_host_guessed) in [(3, 5, true), (4, 8, false), (5, 9, false)] {
            let moved =
                QuorumSpec { fixed_voters: None, endpoints: endpoints.clone(), ..spec(&files) };
            let (quorum, top, end) = start(QuorumSpec { is_host_guessed, ..moved });
            leads(&quorum, epoch).await;
            assert_eq!(quorum.high_watermark(), next);
            let told = quorum.describe().await.unwrap().voters;
            assert_eq!(told.get(me.id).unwrap().endpoints == endpoints, !is_host_guessed);
            stop(&top, end).await;
        }
        // By now the log contains the voters, so damage to the bootstrap snapshot is harmless.
        files.flip_bit(&dir.join(SnapshotId::BOOTSTRAP.file_name()), 800).unwrap();
        let (quorum, _top, _) = start(QuorumSpec { fixed_voters: None, ..spec(&files) });
        leads(&quorum, 6).await;
    });
}

#[test]
fn a_passing_shortage_of_space_or_files_only_delays_a_commit() {
    System::new().block_on(async {
        let files = MemoryFiles::new();
        let cache = Cache::new(Limits { files_max: 1, index_bytes_max: 1 << 20 });
        let (quorum, _top, _) = start(QuorumSpec { cache: cache.clone(), ..spec(&files) });
        leads(&quorum, 1).await;
        files.set_capacity(Some(files.used()));
        let waiting = quorum.propose(1, None, vec![vec![topic("a")]]);
        let behind = quorum.propose(1, None, vec![vec![no_op()]]);
        // A describe request meanwhile shows that the quorum is alive, and has committed nothing.
        assert!(quorum.describe().await.is_ok());
        assert_eq!(quorum.high_watermark(), 1);
        files.set_capacity(None);
        assert_eq!((waiting.await, behind.await), (Ok(Ok(1)), Ok(Ok(2))));

        // Another log takes the cache's only open-file slot, and then the file descriptors run out.
        let options = OpenOptions { cache, ..OpenOptions::default() };
        let at = TopicPartition::new("t", 0);
        let dir = Path::new("/data/t-0");
        let shared: Arc<dyn Files> = Arc::new(files.clone());
        let mut other = Log::open(shared, dir, at, Arc::default(), &options).unwrap();
        let mut batch = BatchBuilder::new();
        batch.append(0, None, Some(b"value"));
        let mut appends = pending([batch.build()], Origin::Client);
        other.append_as_leader(&mut appends, 0, 0).unwrap();
        files.fail_next(Call::Open, rustix::io::Errno::MFILE);
        assert_eq!(quorum.propose(1, None, vec![vec![topic("b")]]).await, Ok(Ok(3)));
        assert!(files.forget_failures() == 0, "the file was not opened");
    });
}

#[test]
fn a_sync_that_finds_no_room_delays_a_commit_and_ends_no_leadership() {
    System::new().block_on(async {
        let files = MemoryFiles::new();
        let (quorum, _top, _) = start(spec(&files));
        leads(&quorum, 1).await;
        files.fill_at_sync_under(Some(Path::new("/data")));
        let waiting = quorum.propose(1, None, vec![vec![topic("a")]]);
        until(|| quorum.view().is_some_and(|view| view.log_end_offset() == 2)).await;
        // Imitates an Apache Kafka 4.0 node: its fetch is caught up, but carries no high watermark.
        let query = LogQuery {
            replica: None,
            epoch: 1,
            position: OffsetAndEpoch::new(2, 1),
            high_watermark: Offset::MAX,
            max_bytes: 100,
            max_wait_ms: 600_000,
        };
        let asked = quorum.clone();
        let observer = actix_rt::spawn(async move { asked.fetch(query).await.high_watermark });
        // Longer than the backoff before the sync is retried.
        tokio::time::sleep(Duration::from_millis(1_200)).await;
        assert_eq!(quorum.high_watermark(), 1);
        files.fill_at_sync_under(None);
        let committed = tokio::time::timeout(Duration::from_secs(60), waiting).await;
        assert_eq!(committed, Ok(Ok(Ok(1))));
        let told = tokio::time::timeout(Duration::from_secs(60), observer).await;
        assert_eq!(told.expect("the observer learns of it at once").expect("an answer"), 2);
        assert_eq!(quorum.leader_and_epoch().epoch, 1);
    });
}

#[test]
fn a_failing_disk_restarts_the_quorum_and_refuses_uncommitted_proposals() {
    System::new().block_on(async {
        let files = MemoryFiles::new();
        let (quorum, _top, _) = start(spec(&files));
        let event_log = ReceivedEvents::subscribe(&quorum);
        until(|| event_log.has("leading 1 next 1")).await;
        files.fail_next(Call::Sync, std::io::ErrorKind::Other);
        let lost = quorum.propose(1, Some(1), vec![vec![topic("a")]]).await;
        assert!(!matches!(lost, Ok(Ok(_))), "{lost:?}");
        until(|| {
            quorum.leader_and_epoch().epoch == 2 && quorum.leader_and_epoch().leader_id.is_some()
        })
        .await;
        until(|| event_log.lines().iter().any(|line| line.starts_with("leading 2"))).await;
        let next = quorum.high_watermark();
        assert_eq!(quorum.propose(2, Some(next), vec![vec![topic("b")]]).await, Ok(Ok(next)));
    });
}

#[test]
fn slow_and_late_subscribers_miss_nothing() {
    System::new().block_on(async {
        let files = MemoryFiles::new();
        let (quorum, _top, _) = start(spec(&files));
        let slow = ReceivedEvents::default();
        *slow.room.lock() = Some(2);
        quorum.subscribe("slow", slow.port());
        leads(&quorum, 1).await;
        let mut last = None;
        for _ in 0..50 {
            last = Some(quorum.propose(1, None, vec![vec![no_op()], vec![no_op()]]));
        }
        assert_eq!(last.expect("proposed").await, Ok(Ok(100)));
        let late = ReceivedEvents::default();
        quorum.subscribe("late", late.port());
        until(|| late.has("leading 1 next 101")).await;
        assert!(
            late.has("loaded 0 topics 0") || late.has("loaded 100 topics 0"),
            "{:?}",
            late.lines()
        );
        *slow.room.lock() = None;
        until(|| slow.has("100-100 epoch 1 records 1")).await;
        let seen: Vec<String> =
            slow.lines().into_iter().filter(|line| line.contains("records 1")).collect();
        let wanted: Vec<String> =
            (1..=100).map(|at| format!("{at}-{at} epoch 1 records 1")).collect();
        assert_eq!(seen[seen.len() - 100..], wanted);
    });
}

pub(super) fn image(offset: Offset, epoch: LeaderEpoch, base: &Image) -> Arc<Image> {
    Arc::new(Image { provenance: Provenance { offset, epoch, timestamp: 1 }, ..base.clone() })
}

#[test]
fn a_snapshot_replaces_the_log_before_it() {
    System::new().block_on(async {
        let files = MemoryFiles::new();
        let (quorum, top, end) = start(small(&files));
        let event_log = ReceivedEvents::subscribe(&quorum);
        until(|| event_log.has("leading 1 next 1")).await;
        assert_eq!(quorum.propose(1, None, vec![vec![topic("a"), topic("b")]]).await, Ok(Ok(2)));
        let loaded = stored(&files, 3);
        assert_eq!(loaded.topics.iter().count(), 2);
        let dir = Path::new("/data/__cluster_metadata-0");
        let exists =
            |offset| snapshot::list(&files, dir).unwrap().iter().any(|id| id.offset == offset);
        quorum.offer_image(image(99, 1, &loaded));
        quorum.offer_image(image(1, 1, &loaded));
        until(|| exists(2)).await;
        // One snapshot is written at a time, and images offered meanwhile are skipped.
        let third = image(2, 1, &loaded);
        let handed = quorum.clone();
        until(move || {
            handed.offer_image(third.clone());
            exists(3) && !exists(2)
        })
        .await;
        assert!(!exists(100), "not committed so far");
        let ask = SnapshotQuery {
            replica: None,
            epoch: 1,
            snapshot: OffsetAndEpoch::new(3, 1),
            position: 10,
            max_bytes: 5,
        };
        let part = quorum.fetch_snapshot(ask).await.unwrap();
        assert_eq!(part.bytes.len(), 5);
        let beyond = SnapshotQuery { position: part.size, ..ask };
        assert_eq!(quorum.fetch_snapshot(beyond).await.unwrap_err(), ErrorCode::PositionOutOfRange);
        let gone = SnapshotQuery { snapshot: OffsetAndEpoch::new(2, 1), ..ask };
        assert_eq!(quorum.fetch_snapshot(gone).await.unwrap_err(), ErrorCode::SnapshotNotFound);
        assert_eq!(quorum.view().unwrap().log_start_offset(), 3);
        stop(&top, end).await;

        // The snapshot and `quorum-state` preserve the metadata even if the log is deleted.
        for entry in files.list(dir).unwrap() {
            if !entry.name.ends_with(".checkpoint") && entry.name != "quorum-state" {
                files.remove(&dir.join(entry.name)).unwrap();
            }
        }
        let (quorum, _top, _) = start(small(&files));
        let event_log = ReceivedEvents::subscribe(&quorum);
        until(|| event_log.has("leading 2 next 4")).await;
        assert!(event_log.has("loaded 3 topics 2"), "{:?}", event_log.lines());
    });
}

#[test]
fn an_observer_follows_the_log_and_falls_back_on_snapshots() {
    System::new().block_on(async {
        let files = MemoryFiles::new();
        let far = MemoryFiles::new();
        let (leader, _top, _) = start(small(&files));
        leads(&leader, 1).await;
        let network = Arc::new(Network::new([(9093, &leader)]));
        let (quorum, top, end) = start(observer(&far, &network));
        let event_log = ReceivedEvents::subscribe(&quorum);
        until(|| event_log.has("following Some(1)")).await;
        for name in ["a", "b", "c"] {
            assert!(matches!(leader.propose(1, None, vec![vec![topic(name)]]).await, Ok(Ok(_))));
        }
        until(|| quorum.high_watermark() == 4).await;
        assert_eq!(
            quorum.propose(1, None, vec![vec![no_op()]]).await,
            Ok(Err(ErrorCode::NotController))
        );
        let described = leader.describe().await.unwrap().replicas.observers;
        assert_eq!(described[0].0.id, 2);
        stop(&top, end).await;

        // While the observer is away, the leader's log moves so far that only a snapshot can catch it up.
        assert_eq!(leader.propose(1, None, vec![vec![topic("d")]]).await, Ok(Ok(4)));
        let loaded = stored(&files, 5);
        leader.offer_image(image(3, 1, &loaded));
        let dir = Path::new("/data/__cluster_metadata-0");
        until(|| snapshot::list(&files, dir).unwrap().len() == 1).await;
        // One snapshot is written at a time, and images offered meanwhile are skipped.
        until(|| {
            leader.offer_image(image(4, 1, &loaded));
            leader.view().is_some_and(|view| view.log_start_offset() == 5)
        })
        .await;
        assert_eq!(leader.propose(1, None, vec![vec![topic("e")]]).await, Ok(Ok(5)));
        let (quorum, _top, _) = start(observer(&far, &network));
        let event_log = ReceivedEvents::subscribe(&quorum);
        until(|| quorum.high_watermark() == 6).await;
        until(|| event_log.has("5-5 epoch 1 records 1") || event_log.has("loaded 5 topics 5"))
            .await;
        assert!(snapshot::list(&far, dir).unwrap().contains(&SnapshotId { offset: 5, epoch: 1 }));
        assert_eq!(quorum.view().unwrap().log_start_offset(), 5);
    });
}

#[test]
fn subscribers_begin_with_no_older_state_than_the_leader_has() {
    System::new().block_on(async {
        let files = MemoryFiles::new();
        let far = MemoryFiles::new();
        let (leader, _top, _) = start(spec(&files));
        leads(&leader, 1).await;
        write_five(&leader).await;
        leader.offer_image(image(2, 1, &Image::default()));
        let dir = Path::new("/data/__cluster_metadata-0");
        until(|| snapshot::list(&files, dir).unwrap().len() == 1).await;

        // The observer's files are lost, and at first it has only the leader's snapshot.
        let (quorum, _top, _) = start(observer(&far, &Arc::new(Network::new([(9093, &leader)]))));
        let event_log = ReceivedEvents::subscribe(&quorum);
        until(|| event_log.image.lock().is_some()).await;
        assert!(event_log.has("loaded 5 topics 0"), "{:?}", event_log.lines());
    });
}

#[test]
fn requests_fail_while_the_quorums_actor_is_down() {
    let quorum = Quorum::default();
    System::new().block_on(async {
        let answer = quorum.propose(0, None, vec![vec![no_op()]]).await;
        assert_eq!(answer, Ok(Err(ErrorCode::NotController)));
        assert_eq!(quorum.describe().await.unwrap_err(), ErrorCode::BrokerNotAvailable);
    });
}
