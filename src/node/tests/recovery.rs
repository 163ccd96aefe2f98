//! `storage recover` on disks in memory: its refusals, a crash at each of its steps, and the numbers that it raises.

use std::path::{Path, PathBuf};

use super::harness::{Node, config, environment, formatted, run};
use super::peer::Peer;
use crate::recover::{Plan, Request, Survivor};
use vltava_log::files::memory::MemoryFiles;
use vltava_log::files::{Durability, Files, replace};
use vltava_protocol::error::Error;

const LOG: &str = "__cluster_metadata-0";
const SEGMENT: &str = "/copy/__cluster_metadata-0/00000000000000000000.log";

/// Runs a node until it has a further topic with a record.
async fn add_topic(files: &MemoryFiles, name: &str) {
    let node = Node::start(config(&[]), environment(files)).await;
    node.create_topic(name, 1).await;
    node.append_value(name, 0, "value").await;
    node.stop().await;
    files.fsync_dir(Path::new("/")).expect("synced");
}

/// Puts the metadata of one disk into `/copy` of another.
fn copy(from: &MemoryFiles, to: &MemoryFiles) {
    let data = Path::new("/data");
    let copy = Path::new("/copy");
    to.create_dir(&copy.join(LOG)).expect("made");
    let entries = from.list(&data.join(LOG)).expect("listed").into_iter().filter(|one| !one.is_dir);
    for name in entries.map(|one| Path::new(LOG).join(one.name)).chain(["meta.properties".into()]) {
        let bytes = from.read(&data.join(&name)).expect("read");
        replace(to, &copy.join(name), &bytes, Durability::All).expect("written");
    }
    to.fsync_dir(Path::new("/")).expect("synced");
}

fn recover(files: &MemoryFiles, from: &str, replace: bool) -> Result<Option<PathBuf>, Error> {
    let request =
        Request { from: vec![from.into()], standalone: true, replace, ..Request::default() };
    Plan::new(files, &config(&[]), &request)?.execute(files, &config(&[]))
}

fn read(files: &MemoryFiles, dir: &str) -> Survivor {
    Survivor::read(files, Path::new(dir)).expect("it is intact")
}

#[track_caller]
fn assert_refused(files: &MemoryFiles, why: &str) {
    let before = files.changes();
    let error = recover(files, "/copy", false).expect_err("refused").to_string();
    assert!(error.contains(why), "{error}");
    assert_eq!(files.changes(), before);
}

#[test]
fn a_damaged_older_or_foreign_copy_is_refused() {
    run(async {
        let files = formatted(&config(&[]));
        let foreign = formatted(&config(&[]));
        let formatted_again = files.after_kill();
        assert_refused(&files, "has no metadata");
        add_topic(&files, "first").await;
        copy(&files, &files);
        let size = files.len(Path::new(SEGMENT)).expect("a segment");
        for byte in (0..size / 2).step_by(37) {
            let damaged = files.after_kill();
            damaged.flip_bit(Path::new(SEGMENT), byte * 8).expect("flipped");
            assert_refused(&damaged, "is damaged");
        }
        let cut = files.after_kill();
        cut.open(Path::new(SEGMENT)).and_then(|file| file.truncate(size / 2)).expect("cut");
        assert_refused(&cut, "is damaged");
        add_topic(&files, "second").await;
        assert_refused(&files, "is newer");
        for (other, why) in
            [(formatted_again, "another history"), (foreign, "belongs to the cluster")]
        {
            add_topic(&other, "other").await;
            copy(&other, &files);
            assert_refused(&files, why);
        }
    });
}

#[test]
fn a_recovery_that_is_interrupted_at_any_step_can_be_run_again() {
    run(async {
        let own = formatted(&config(&[]));
        let foreign = formatted(&config(&[]));
        let empty = MemoryFiles::new();
        add_topic(&own, "kept").await;
        add_topic(&foreign, "given-up").await;
        copy(&own, &foreign);
        copy(&own, &empty);
        let whole = own.after_kill();
        recover(&whole, "/data", false).expect("recovered");
        let wanted = read(&whole, "/data");
        // Each recovery chooses its own offsets, epochs and producer ids.
        let content = |survivor: &Survivor| {
            let mut image = vltava_metadata::Image::clone(&survivor.copy.image);
            assert!(image.provenance.epoch > 1_000_000 && image.next_producer_id > 1_000_000);
            image.provenance = wanted.copy.image.provenance;
            image.next_producer_id = 0;
            let topics = std::mem::take(&mut image.topics);
            let partitions = topics.iter().flat_map(|topic| topic.registrations());
            (image, Vec::from_iter(partitions.map(|(id, it)| (id, it.replicas.clone(), it.leader))))
        };
        for (disk, from, saved) in [
            (own, "/data", Some("kept")),
            (foreign, "/copy", Some("given-up")),
            (empty, "/copy", None),
        ] {
            for step in 0.. {
                let files = disk.after_kill();
                files.crash_at(files.changes() + step);
                let is_done = recover(&files, from, true).is_ok();
                for files in [files.after_kill(), files.after_power_loss(step)] {
                    recover(&files, from, true)
                        .unwrap_or_else(|error| panic!("step {step}: {error}"));
                    let found = read(&files, "/data");
                    assert_eq!(found.cluster_id, wanted.cluster_id);
                    assert_eq!(content(&found), content(&wanted), "{saved:?}, step {step}");
                    let former =
                        || read(&files, "/data/__cluster_metadata-0/replaced-1").copy.image;
                    assert!(saved.is_none_or(|topic| former().topics.id(topic).is_some()));
                }
                if is_done {
                    assert!(step > 10);
                    break;
                }
            }
        }
    });
}

#[test]
fn a_second_recovery_from_one_copy_repeats_no_number_of_the_first() {
    run(async {
        let files = formatted(&config(&[]));
        add_topic(&files, "t").await;
        copy(&files, &files);
        let numbers = || {
            let copy = read(&files, "/data").copy;
            let partition = copy.image.topics.partition("t", 0).expect("it is kept");
            let epochs = [copy.end.epoch, partition.leader_epoch, partition.partition_epoch];
            epochs.map(i64::from).into_iter().chain([copy.end.offset, copy.image.next_producer_id])
        };
        for offset in [1, 2] {
            let before = numbers();
            recover(&files, "/copy", true).expect("recovered");
            assert!(before.zip(numbers()).all(|(before, after)| after > before + 1_000_000));
            let node = Node::start(config(&[]), environment(&files)).await;
            assert_eq!(node.append_value("t", 0, "value").await, offset);
            node.stop().await;
        }
    });
}
