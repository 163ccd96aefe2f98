//! Logs that may lack records since a power loss: their start, and their moves.

use super::lost::{changed, started};
use super::*;
use vltava_metadata::configs::ResourceType;
use vltava_metadata::delta::Delta;
use vltava_metadata::mirrors::topic_key;
use vltava_metadata::own_settings;
use vltava_metadata::topics::DIRECTORY_UNASSIGNED;
use vltava_protocol::mirrors::state::Mirror;
use vltava_protocol::wire::stored::metadata::MetadataRecord;

/// The circumstances of a start.
#[derive(Clone, Copy, PartialEq)]
enum Case {
    Usual,
    Alone,
    Compacted,
    Mirrored,
    DiskFull,
}

/// Starts a replica after a crash that has left its first segment with only the batches `kept` of four. The second
/// segment has two more. Returns the end of the log, and whether records were set aside.
async fn start_with(kept: [usize; 2], case: Case) -> (Offset, bool) {
    let files = MemoryFiles::new();
    let (Fixture { replica, .. }, mut log) = Fixture::with_records(files.clone(), 4);
    log.roll(None, NOW).unwrap();
    write(&mut log, 2, 4);
    let files = files.after_kill();
    let path = Path::new("/one/t-0/00000000000000000000.log");
    let whole = files.read(path).unwrap();
    let batches: Vec<_> = whole.chunks(whole.len() / 4).collect();
    let file = files.open(path).unwrap();
    file.truncate(0).unwrap();
    file.write_at(&kept.map(|at| batches[at]).concat(), 0).unwrap();
    let replicas: &[i32] = if case == Case::Alone { &[1] } else { &[1, 2] };
    let mut image = changed(&replica, |partition| {
        partition.replicas = replicas.to_vec();
        partition.isr = vec![];
        partition.leader = -1;
        partition.directories = vec![DIRECTORY_UNASSIGNED; replicas.len()];
        partition.leader_epoch = 3;
    });
    match case {
        Case::Compacted => {
            image.configs.set(ResourceType::TOPIC, "t", "cleanup.policy", Some("compact"))
        }
        Case::Mirrored => {
            let key = topic_key(replica.id.topic_id);
            let mirror = Mirror::default().encode();
            let mut delta = Delta::new(&image);
            delta.replay(&MetadataRecord::Config(own_settings::record(key, Some(mirror)))).unwrap();
            image = delta.apply(image.provenance).0;
        }
        Case::DiskFull => files.fill_under(Some(Path::new("/one/t-0"))),
        Case::Usual | Case::Alone => {}
    }
    let (found, _top) = started(Arc::new(log_manager(files.clone())), image, &replica).await;
    let end = found.with_log(|log| log.log_end_offset()).await.unwrap();
    let folders = files.list(Path::new("/one/t-0")).unwrap();
    (end, folders.iter().any(|entry| entry.name.starts_with("aside.")))
}

#[test]
fn a_replica_ends_where_a_segment_has_lost_its_last_batches() {
    System::new().block_on(async {
        assert_eq!(start_with([0, 1], Case::Usual).await, (2, true));
        assert_eq!(start_with([0, 2], Case::Usual).await, (6, false), "once compacted");
        assert_eq!(start_with([0, 1], Case::Alone).await, (6, false));
        assert_eq!(start_with([0, 1], Case::Compacted).await, (6, false));
        assert_eq!(start_with([0, 1], Case::Mirrored).await, (6, false));
        assert_eq!(
            start_with([0, 1], Case::DiskFull).await,
            (6, false),
            "it opens, and loses nothing"
        );
    });
}

#[test]
fn a_log_with_a_gap_moves_when_a_leader_has_answered() {
    let (fixture, mut log) = Fixture::with_records(MemoryFiles::new(), 30);
    let moving = fixture.begin_move();
    log.recopy_from(20);
    let (mut log, outcome) =
        swap(&fixture.logs, &moving, log, fixture.copied(&moving), NOW).unwrap();
    assert!(matches!(outcome, Swapped::Failed(_)));
    assert_eq!((fixture.replica.log_dir(), log.gap()), (0, Some(20)));
    log.accept_gap();
    fixture.take_over(&moving, log, fixture.copied(&moving));
}

#[test]
fn a_log_that_ends_in_a_gap_moves() {
    let (fixture, mut log) = Fixture::with_records(MemoryFiles::new(), 3);
    log.skip_to(50, NOW).unwrap();
    log.set_high_watermark(50);
    let moving = fixture.begin_move();
    let future = fixture.copied(&moving);
    let log = fixture.take_over(&moving, log, future);
    assert_eq!((fixture.replica.log_dir(), log.log_end_offset()), (1, 50));
}
