//! Replicas of topics that were restored by `vltava undo`, or mirrored.

use super::super::manager_actor::{ImageChanged, PartitionManager};
use super::lost::{changed, manager_spec, started};
use super::*;
use vltava_log::append::PendingAppend;
use vltava_log::producers::Origin;
use vltava_metadata::configs::ResourceType;
use vltava_metadata::delta::Delta;
use vltava_metadata::topics::DIRECTORY_UNASSIGNED;
use vltava_metadata::{Image, mirrors, own_settings, undo};
use vltava_protocol::json::encode;
use vltava_protocol::mirrors::state::{Mirror, Phase, Point, Stop, Stored};
use vltava_protocol::undo::{Change, DestructiveChange, Source};
use vltava_protocol::wire::records::BatchBuilder;
use vltava_protocol::wire::stored::metadata::MetadataRecord;
use vltava_runtime::supervision::{Child, Handle};

/// The first leader epoch of the restored topic.
const RESTORED_IN: i32 = 1_000;

fn with_entry(image: &Image, key: String, value: String) -> Image {
    let mut delta = Delta::new(image);
    delta.replay(&MetadataRecord::Config(own_settings::record(key, Some(value)))).unwrap();
    delta.apply(image.provenance).0
}

/// An image in which node 1 leads, long after the topic was restored with records up to `end`.
fn restored(replica: &Replica, end: Offset) -> Image {
    let image = changed(replica, |partition| {
        partition.directories = vec![DIRECTORY_UNASSIGNED; 2];
        partition.isr = vec![1];
        partition.leader = 1;
        partition.leader_epoch = RESTORED_IN + 5;
    });
    let source = Source { epoch: RESTORED_IN, ends: vec![end], ..Source::default() };
    let change = Change::Restored("t".to_owned(), source);
    let act =
        DestructiveChange { time: 0, who: String::new(), change, undoes: None, account: None };
    with_entry(&image, undo::source_key(replica.id.topic_id), encode(&act))
}

fn new_logs() -> Arc<LogManager> {
    Arc::new(log_manager(MemoryFiles::new()))
}

/// Whether a new leader leaves a transaction open whose batch has the leader epoch 0.
async fn leaves_transaction_open(image: Image) -> bool {
    let (found, _top) = started(new_logs(), image, &replica()).await;
    let mut batch = BatchBuilder::new().producer(7, 0, 0).transactional(true);
    batch.append(NOW, None, Some(b"value"));
    let mut appends = [PendingAppend::new(batch.build(), Origin::Replication)];
    found.with_log(move |log| log.append_as_leader(&mut appends, 0, NOW).is_ok()).await.unwrap();

    lead_with_follower(&found, RESTORED_IN + 6);
    found.request_commit();
    found.with_log(|log| log.producers().oldest_transaction().is_some()).await.unwrap()
}

#[test]
fn a_mirror_in_a_restored_topic_leaves_transactions_to_its_source() {
    System::new().block_on(async {
        let image = restored(&replica(), 0);
        let key = mirrors::topic_key(replica().id.topic_id);
        let mirrored = with_entry(&image, key, Mirror::default().encode());
        assert!(!leaves_transaction_open(image).await);
        assert!(leaves_transaction_open(mirrored).await);
    });
}

#[test]
fn a_restored_topic_gives_up_its_lost_records_if_unclean_elections_are_allowed() {
    System::new().block_on(async {
        for is_allowed in [false, true] {
            let mut image = restored(&replica(), 5);
            let key = "unclean.leader.election.enable";
            image.configs.set(ResourceType::TOPIC, "t", key, Some(&is_allowed.to_string()));
            let (found, _top) = started(new_logs(), image, &replica()).await;
            assert_eq!(found.view().await.is_ok(), is_allowed);
        }
    });
}

/// `image` with a mirror that was started for the given time, and has stopped at `offset`.
fn stopped(image: &Image, generation: i64, offset: Offset) -> Image {
    let id = replica().id.topic_id;
    let mirror = Mirror { phase: Phase::Stopped, generation, ..Mirror::default() };
    let stop = Stop {
        at: Point { offset, epoch: 0 },
        own_epoch: 1,
        source_end: None,
        aborted: Vec::new(),
        aborted_count: 0,
        is_sealed: true,
    };
    let stored = Stored { stop: Some(stop), ..Stored::default() };
    let image = with_entry(image, mirrors::topic_key(id), mirror.encode());
    with_entry(&image, mirrors::partition_key(id, 0), stored.encode())
}

#[test]
fn a_replica_learns_the_end_of_a_mirror_that_it_has_never_seen_running() {
    System::new().block_on(async {
        let table = Arc::<PartitionTable>::default();
        let spec = manager_spec(&table, new_logs());
        let handle = Handle::default();
        let make = move |watch| PartitionManager::new(spec.clone(), watch);
        let _top = supervisor().child(Child::new("manager", 16, &handle, make)).start();
        until(|| handle.is_up()).await;

        let ordinary = changed(&replica(), |_| {});
        let once = stopped(&ordinary, 0, 5);
        let twice = stopped(&once, 1, 9);
        for (image, end) in [(ordinary, None), (once, Some(5)), (twice, Some(9))] {
            handle.ask(ImageChanged(Arc::new(image))).await.unwrap();
            let settings = table.get(&replica().id).unwrap().settings();
            assert_eq!(settings.mirrored_ends.as_ref().map(|ends| ends[&0].offset), end);
        }
    });
}

#[test]
fn own_records_begin_before_the_end_of_a_stopped_mirror_whose_last_records_were_lost() {
    System::new().block_on(async {
        let image = stopped(&changed(&replica(), |_| {}), 0, 9);
        let (found, _top) = started(new_logs(), image, &replica()).await;
        let settings = Arc::clone(&*found.settings());
        let ends = found.with_log(move |log| {
            [0, 0, 1].map(|epoch| {
                let offset = log.log_end_offset();
                let mut batch =
                    BatchBuilder::new().base_offset(offset).partition_leader_epoch(epoch);
                batch.append(NOW, None, Some(b"value"));
                log.append_as_follower(&batch.build(), epoch, NOW).unwrap();
                settings.mirrored_end(0, log.view())
            })
        });
        assert_eq!(ends.await.unwrap(), [Some(9), Some(9), Some(2)]);
    });
}
