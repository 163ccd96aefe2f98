//! A node with tiered storage, in simulated time: its uploads, its deletions, and its reports of failures.

mod encrypting;
mod safety;
mod searches;

use std::future::Future;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use actix_rt::Arbiter;

use super::builders::{delete_topic, set_configs};
use super::harness::{Node, config, formatted};
use super::peer::Peer;
use super::requests::{CREATE, PRODUCE, create, produce, produced};
use crate::parts::Environment;
use vltava_client::problems;
use vltava_log::files::Files;
use vltava_log::files::memory::MemoryFiles;
use vltava_log::view::PartitionView;
use vltava_metadata::configs::ResourceType;
use vltava_network::transport::Transport;
use vltava_network::transport::memory::Network;
use vltava_objects::object_store::{Faults, Memory};
use vltava_protocol::clock::Clock;
use vltava_protocol::problems::Severity;
use vltava_protocol::types::{Offset, REMOTE_LOG_TOPIC, TopicPartition, Uuid};
use vltava_protocol::wire::messages::describe_log_dirs::DescribeLogDirsRequest;
use vltava_protocol::wire::records::split;

/// The settings of tiered storage on a node that is alone. The store in memory takes the place of the directory.
pub(super) const ON: [(&str, &str); 7] = [
    ("remote.log.storage.system.enable", "true"),
    ("remote.log.storage.manager.class.name", "io.aiven.kafka.tieredstorage.RemoteStorageManager"),
    (
        "rsm.config.storage.backend.class",
        "io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage",
    ),
    ("rsm.config.storage.root", "/bucket"),
    ("rsm.config.chunk.size", "4096"),
    ("rlmm.config.remote.log.metadata.topic.replication.factor", "1"),
    ("rlmm.config.remote.log.metadata.topic.num.partitions", "2"),
];

const QUICK: [(&str, &str); 7] = [
    ("listeners", "PLAINTEXT://10.0.0.1:9092,CONTROLLER://10.0.0.1:9093"),
    ("log.dirs", "/data,/more"),
    ("metadata.log.dir", "/data"),
    ("log.initial.task.delay.ms", "0"),
    ("log.retention.check.interval.ms", "300"),
    ("remote.log.manager.task.interval.ms", "300"),
    ("remote.log.manager.task.retry.backoff.max.ms", "1000"),
];

const AWAY: Faults = Faults {
    delay_max: Duration::ZERO,
    busy_percent: 0,
    lost_percent: 0,
    forgetful_percent: 0,
    is_away: true,
};
const IP: [u8; 4] = [10, 0, 0, 1];
/// How the key of the owner's claim begins.
const CLAIM: &str = "owner-";

fn simulate<F: Future<Output = ()>>(test: impl FnOnce() -> F) {
    vltava_protocol::random::seed_thread(1);
    let runtime = || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_time().start_paused(true).build().expect("there is room for a runtime")
    };
    actix_rt::System::with_tokio_rt(runtime).block_on(async { test().await });
}

async fn eventually(what: &str, condition: impl Fn() -> bool) {
    for _ in 0..4_000 {
        if condition() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("timed out waiting until {what}");
}

/// A test node with its disks, its object store, and the topic `t`.
struct Site {
    files: MemoryFiles,
    network: Network,
    clock: Clock,
    store: Memory,
    node: Option<Node>,
}

impl Site {
    /// Each record of the topic is old enough to leave the disk at once, unless `topic` says otherwise.
    async fn new(extra: &[(&str, &str)], topic: &[(&str, &str)]) -> Self {
        let clock = Clock::simulated(1_700_000_000_000, 0);
        let files = formatted(&config(&QUICK));
        let network = Network::new(1);
        let store = Memory::new(clock.clone());
        let mut site = Self { files, network, clock, store, node: None };
        site.start(extra).await;
        let mut settings = std::collections::BTreeMap::from([
            ("remote.storage.enable", "true"),
            ("local.retention.ms", "1"),
        ]);
        settings.extend(topic.iter().copied());
        let answer = site.node().answer(&create("t", 1, &Vec::from_iter(settings)), CREATE).await;
        assert_eq!(answer.topics[0].error_code, 0, "{answer:?}");
        site.open().await;
        site
    }

    async fn start(&mut self, extra: &[(&str, &str)]) {
        let environment = Environment {
            files: Arc::new(self.files.clone()),
            clock: self.clock.clone(),
            transport: Transport::Memory(self.network.host(IP.into())),
            threads: Some([Arbiter::current()].into()),
            store: Some(self.store.hasty_store(Duration::from_secs(3))),
        };
        self.node =
            Some(Node::start(config(&[&ON[..], &QUICK, extra].concat()), environment).await);
    }

    async fn kill(&mut self) {
        let left = self.files.after_kill();
        self.files.crash_at(self.files.changes());
        self.files = left;
        self.network.kill(IP.into());
        self.node.take().expect("it runs").abandon().await;
    }

    fn node(&self) -> &Node {
        self.node.as_ref().expect("it runs")
    }

    fn replica(&self) -> Option<Arc<vltava_replicas::partition::replica::Replica>> {
        self.node().replicas().find(&TopicPartition::new("t", 0))
    }

    async fn open(&self) -> Arc<PartitionView> {
        eventually("the node leads", || self.replica().is_some_and(|replica| replica.leads()))
            .await;
        self.replica().expect("it leads").view().await.expect("the log opens")
    }

    fn starts(&self) -> Option<(Offset, Offset)> {
        self.replica()?.open_view().map(|view| (view.log_start_offset(), view.local_start_offset()))
    }

    /// The keys in the store, except that of the owner's claim.
    fn objects(&self) -> Vec<String> {
        let mut keys = self.store.keys();
        keys.retain(|key| !key.starts_with(CLAIM));
        keys
    }

    /// Writes segments of one record each.
    async fn write(&self, segments: usize) {
        for _ in 0..segments {
            assert_eq!(self.node().try_append("t", 0, &"value".repeat(20)).await.0.code(), 0);
            let replica = self.replica().expect("it has taken the record");
            replica
                .with_log(|log| log.roll(None, 0))
                .await
                .expect("it is open")
                .expect("there is room");
        }
    }

    async fn until_starts(&self, starts: (Offset, Offset)) {
        eventually(&format!("the log starts at {starts:?}"), || self.starts() == Some(starts))
            .await;
    }

    /// Waits until the store has complete remote segments for the records at these offsets and nothing else, and the
    /// remote log metadata lists as many.
    async fn until_stored(&self, offsets: &[Offset]) {
        let stored = || {
            let logs = self.objects().into_iter().filter(|key| key.ends_with(".log"));
            let first = |key: String| {
                Some(split(&self.store.object(&key)?).next()?.ok()?.header().base_offset)
            };
            logs.filter_map(first).collect::<Vec<_>>()
        };
        let tier = self.node().replicas().tier().expect("it is on");
        let listed = |number| {
            tier.with_catalog(number, |catalog| {
                catalog
                    .is_complete()
                    .then(|| catalog.iter().map(|copies| copies.iter().len()).sum::<usize>())
            })
        };
        eventually(&format!("the store has {offsets:?}"), || {
            let listed: Option<usize> =
                [0, 1].into_iter().map(|number| listed(number).flatten()).sum();
            stored() == offsets
                && self.objects().len() == 3 * offsets.len()
                && listed == Some(offsets.len())
        })
        .await;
    }

    /// Changes the topic's settings, and gives the refusal, if there is one.
    async fn set(&self, settings: &[(&str, &str)]) -> Option<String> {
        let request = set_configs(ResourceType::TOPIC, "t", settings);
        let answer = self.node().answer(&request, 1).await.responses.remove(0);
        answer.error_message.filter(|_| answer.error_code != 0)
    }

    async fn delete_records(&self, before: Offset) {
        let replica = self.replica().expect("it is there");
        let deleted = replica.with_log(move |log| log.delete_records(before)).await;
        deleted.expect("it is open").expect("it is committed");
    }

    /// The log directory of the topic.
    fn disk(&self) -> &'static Path {
        Path::new(["/data", "/more"][self.replica().expect("it is there").log_dir()])
    }

    async fn delete_topic(&self) {
        self.node().answer(&delete_topic("t"), 6).await;
    }

    /// The problems that `vltava status` would show.
    async fn problems(&self) -> String {
        let unknown_tags = vltava_protocol::problems::question();
        let request = DescribeLogDirsRequest { unknown_tags, ..Default::default() };
        let answer = self.node().answer(&request, 4).await;
        let mut all = problems::reported(1, &answer.unknown_tags);
        // Services belong to the process, which all tests share.
        all.retain(|one| one.code != vltava_protocol::problems::Code::Service);
        all.into_iter().map(|one| one.text).collect()
    }

    /// Waits for a problem that `says` this, and checks its severity.
    async fn until_problem(&self, severity: Severity, says: &str) {
        let tier = self.node().replicas().tier().expect("it is on");
        let found = || tier.problems().into_iter().find(|problem| problem.text.contains(says));
        eventually(says, || found().is_some()).await;
        assert_eq!(found().map(|problem| problem.severity), Some(severity), "{says}");
        assert!(self.problems().await.contains(says));
    }
}

#[test]
fn segments_are_uploaded_leave_the_disk_and_expire() {
    simulate(|| async {
        let site = Site::new(&[], &[]).await;
        site.write(4).await;
        site.until_starts((0, 4)).await;
        site.until_stored(&[0, 1, 2, 3]).await;
        assert_eq!(site.open().await.highest_remote_offset(), Some(3));
        let image = site.node().image();
        let settings = image.configs.topic(REMOTE_LOG_TOPIC).expect("it was created");
        assert_eq!(
            Vec::from_iter(settings.values()),
            ["delete", "2", "false", "-1", "-1", "false"]
        );
        site.delete_records(1).await;
        site.until_stored(&[1, 2, 3]).await;
        let size = site
            .objects()
            .iter()
            .find(|key| key.ends_with(".log"))
            .and_then(|key| site.store.object(key));
        let two = (2 * size.expect("there are three").len()).to_string();
        assert_eq!(site.set(&[("retention.bytes", &two)]).await, None);
        site.until_stored(&[2, 3]).await;
        assert_eq!(site.starts(), Some((2, 4)));
        assert_eq!(site.set(&[("retention.ms", "1")]).await, None);
        site.until_stored(&[]).await;
        assert_eq!(site.starts(), Some((4, 4)));
    });
}

#[test]
fn a_log_recovers_its_start_and_its_epochs_from_remote_segments() {
    simulate(|| async {
        let mut site = Site::new(&[], &[]).await;
        site.write(2).await;
        site.kill().await;
        site.start(&[]).await;
        site.open().await;
        site.write(2).await;
        site.delete_records(1).await;
        site.until_starts((1, 4)).await;
        site.until_stored(&[1, 2, 3]).await;
        let epochs = |view: &PartitionView| [1, 2].map(|offset| view.epoch_for_offset(offset));
        let before = epochs(&*site.open().await);
        assert!(before[0].is_some() && before[0] < before[1]);
        let disk = site.disk();
        site.kill().await;
        site.files.remove(&disk.join("t-0/leader-epoch-checkpoint")).expect("it is there");
        // Ignores errors: the checkpoint files may not exist yet.
        let _ = ["log-start-offset-checkpoint", "replication-offset-checkpoint"]
            .map(|name| site.files.remove(&disk.join(name)));
        site.start(&[]).await;
        let view = site.open().await;
        eventually("it is compared", || view.highest_remote_offset() == Some(3)).await;
        assert_eq!((site.starts(), epochs(&view)), (Some((1, 4)), before));
        site.until_stored(&[1, 2, 3]).await;
    });
}

#[test]
fn an_unavailable_store_is_reported_and_leaves_nothing_behind() {
    simulate(|| async {
        let site = Site::new(&[], &[]).await;
        site.store.set_faults(AWAY);
        site.write(2).await;
        site.until_problem(Severity::Attention, "local segments stay, and the disk fills").await;
        site.until_problem(Severity::Attention, "the store is unreachable").await;
        assert_eq!(site.starts(), Some((0, 0)));
        assert_eq!(crate::health::unready(&site.node().parts), [""; 0]);
        site.store.set_faults(Faults { lost_percent: 50, ..Faults::default() });
        site.until_starts((0, 2)).await;
        site.until_stored(&[0, 1]).await;
        let tier = site.node().replicas().tier().expect("it is on");
        eventually("no problem is left", || tier.problems().is_empty()).await;
    });
}

#[test]
fn the_remote_segments_of_a_deleted_topic_are_removed_even_if_its_leader_dies() {
    for dies in [false, true] {
        simulate(|| async move {
            let mut site = Site::new(&[], &[]).await;
            site.write(2).await;
            site.until_starts((0, 2)).await;
            site.delete_topic().await;
            let begun = site.clock.monotonic();
            if dies {
                site.kill().await;
                assert_eq!(site.objects().len(), 6);
                site.start(&[]).await;
            }
            site.until_stored(&[]).await;
            assert!(dies || site.clock.monotonic() - begun < 3_000, "the leader does not wait");
        });
    }
}

#[test]
fn the_records_of_another_cluster_delete_none_of_its_remote_segments() {
    simulate(|| async {
        let mut first = Site::new(&[], &[]).await;
        first.write(1).await;
        first.until_stored(&[0]).await;
        let mut records = Vec::new();
        for number in [0, 1] {
            let replica =
                first.node().replicas().find(&TopicPartition::new(REMOTE_LOG_TOPIC, number));
            let bytes =
                replica.expect("it is here").read_bytes(0, 1 << 20).await.expect("it is open");
            for batch in split(&bytes).map(|batch| batch.expect("it is whole")) {
                records.push((number, [&[0; 8], &batch.bytes()[8..]].concat()));
            }
        }
        first.kill().await;
        // Starts a second node on new disks with the same object store, as after a restore from a backup.
        let mut second = Site { files: formatted(&config(&QUICK)), node: None, ..first };
        second.start(&[]).await;
        eventually("it is created", || second.node().image().topics.id(REMOTE_LOG_TOPIC).is_some())
            .await;
        for (number, batch) in records {
            let answer =
                second.node().ask(&produce(REMOTE_LOG_TOPIC, number, batch.into()), PRODUCE).await;
            assert_eq!(produced(&answer.expect("an answer")).error_code, 0);
        }
        tokio::time::sleep(Duration::from_secs(30)).await;
        second.until_stored(&[0]).await;
    });
}

#[test]
fn uploading_is_switched_off_and_on_and_then_all_remote_segments_are_deleted() {
    simulate(|| async {
        let site = Site::new(&[], &[]).await;
        site.write(1).await;
        site.until_starts((0, 1)).await;
        assert!(site.set(&[("remote.log.copy.disable", "true")]).await.is_some());
        assert_eq!(
            site.set(&[("remote.log.copy.disable", "true"), ("local.retention.ms", "-2")]).await,
            None
        );
        eventually("it holds", || {
            site.replica().is_some_and(|one| one.settings().config.remote.copy_disable)
        })
        .await;
        site.write(1).await;
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert_eq!(site.objects().len(), 3);
        assert_eq!(site.set(&[("remote.log.copy.disable", "false")]).await, None);
        site.until_stored(&[0, 1]).await;
        let refusal = site.set(&[("remote.storage.enable", "false")]).await;
        assert!(
            refusal.is_some_and(|why| why.starts_with("It is invalid to disable remote storage"))
        );
        let off = [("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")];
        assert_eq!(site.set(&off).await, None);
        site.until_stored(&[]).await;
        assert_eq!(site.starts(), Some((1, 1)));
        assert_eq!(site.set(&[("remote.storage.enable", "true")]).await, None);
        site.until_stored(&[1]).await;
    });
}

#[test]
fn a_node_without_tiered_storage_names_its_tiered_topics_and_keeps_their_records() {
    simulate(|| async {
        let mut site = Site::new(&[], &[]).await;
        site.write(1).await;
        site.until_starts((0, 1)).await;
        site.kill().await;
        site.start(&[("remote.log.storage.system.enable", "false")]).await;
        site.open().await;
        site.write(1).await;
        tokio::time::sleep(Duration::from_secs(6)).await;
        assert_eq!(site.starts(), Some((0, 1)));
        let said = site.problems().await;
        assert!(
            said.contains("remote.log.storage.system.enable is off") && said.ends_with(": t"),
            "{said}"
        );
        site.kill().await;
        site.start(&[]).await;
        site.until_starts((0, 2)).await;
    });
}

#[test]
fn a_metadata_topic_that_cannot_be_created_is_reported() {
    simulate(|| async {
        let site =
            Site::new(&[("rlmm.config.remote.log.metadata.topic.replication.factor", "3")], &[])
                .await;
        site.write(1).await;
        site.until_problem(
            Severity::Failing,
            "__remote_log_metadata cannot be read: it cannot be created",
        )
        .await;
        assert_eq!((site.starts(), site.objects().len()), (Some((0, 0)), 0));
    });
}

#[test]
fn the_sweep_deletes_leftovers_and_nothing_of_other_topics() {
    simulate(|| async {
        let site = Site::new(&[("remote.log.orphan.sweep.interval.ms", "2000")], &[]).await;
        site.write(1).await;
        site.until_stored(&[0]).await;
        let ours = site.node().image().topics.id("t").expect("it exists");
        let orphan = |(id, at)| format!("t-{id}/0/{at:020}-{}.log", Uuid::random());
        let [remains, others @ ..] = [(ours, 0), (ours, 5), (Uuid::random(), 0)].map(orphan);
        for key in others.iter().chain([&remains]) {
            site.store.set_object(key, Some("half".into()));
        }
        let planted = site.clock.monotonic();
        eventually("the remains are swept", || site.store.object(&remains).is_none()).await;
        assert!(site.clock.monotonic() - planted >= 4_000, "it might have been an upload");
        assert!(others.iter().all(|key| site.store.object(key).is_some()));
        assert_eq!(site.objects().len(), 5);
    });
}

#[test]
fn a_moved_log_keeps_both_starts() {
    simulate(|| async {
        let site =
            Site::new(&[], &[("local.retention.ms", "-1"), ("local.retention.bytes", "1")]).await;
        site.write(3).await;
        site.until_starts((0, 2)).await;
        let replica = site.replica().expect("it is there");
        let to = 1 - replica.log_dir();
        site.node().move_replica("t", ["/data", "/more"][to]).await;
        eventually("it has moved", || replica.log_dir() == to).await;
        let view = site.open().await;
        assert!(site.starts() == Some((0, 2)) && view.epoch_for_offset(0).is_some());
        site.write(1).await;
        eventually("it is copied", || view.highest_remote_offset() == Some(3)).await;
    });
}

#[test]
fn a_damaged_segment_is_not_uploaded_and_blocks_later_ones_until_it_expires() {
    simulate(|| async {
        let site =
            Site::new(&[], &[("remote.log.copy.disable", "true"), ("local.retention.ms", "-2")])
                .await;
        site.write(2).await;

        site.files
            .flip_bit(&site.disk().join("t-0/00000000000000000000.log"), 800)
            .expect("it is that long");
        assert_eq!(
            site.set(&[("remote.log.copy.disable", "false"), ("local.retention.ms", "1")]).await,
            None
        );
        site.until_problem(Severity::Attention, "00000000000000000000.log at byte 0").await;
        assert_eq!((site.starts(), site.objects().len()), (Some((0, 0)), 0));
        assert_eq!(site.set(&[("retention.ms", "1")]).await, None);
        site.until_starts((2, 2)).await;
    });
}

#[test]
fn encrypted_records_never_reach_a_plain_bucket() {
    let folder = tempfile::tempdir().expect("a folder");
    let keys = folder.path().join("keys");
    std::fs::write(&keys, format!("k = {}", "01".repeat(32))).expect("it can be written");
    simulate(|| async {
        let own = [("remote.storage.enable", "false"), ("encryption.key", "k")];
        let site =
            Site::new(&[("encryption.keys.location", keys.to_str().expect("plain"))], &own).await;
        site.write(1).await;
        let in_clear =
            |refusal: Option<String>| refusal.is_some_and(|why| why.contains("in clear"));
        assert!(in_clear(site.set(&[("remote.storage.enable", "true")]).await));
        assert_eq!(
            site.set(&[("remote.storage.enable", "true"), ("encryption.key", "none")]).await,
            None
        );
        assert!(in_clear(site.set(&[("encryption.key", "k")]).await));
        site.until_problem(Severity::Attention, "the topic is encrypted and the bucket is not")
            .await;
        assert!(site.objects().is_empty());
    });
}
