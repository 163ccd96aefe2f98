//! Drills: nodes that come back without their data, or without a part of it.

use std::path::Path;

use super::cluster::Cluster;
use super::live::until;

/// The report of `cluster status`.
fn status(cluster: &Cluster) -> String {
    cluster.tool("cluster status", &[], "")
}

#[test]
fn nodes_whose_disk_was_replaced_get_everything_again() {
    let mut cluster = Cluster::combined(3, &["min.insync.replicas=2"]);
    cluster.create("t", 6, 3);
    cluster.await_healthy();
    let load = cluster.load("t");
    until("there are records", || {
        let said = cluster.tool("get-offsets", &["--topic", "t"], "");
        said.starts_with("t:0:") && !said.contains(":0\n")
    });
    // A follower of the metadata log, and then the active controller.
    let active = cluster.active_controller();
    for id in [1 + active % 3, active] {
        cluster.kill(id);
        cluster.wipe(id);
        cluster.start(id);
        cluster.await_healthy();
    }
    let produced = load.finish();
    assert!(produced.acked.len() > 20, "only {}: {:?}", produced.acked.len(), produced.errors);
    // The two nodes that were empty now have all records, and form a majority of the quorum.
    let last = (1..=3).find(|id| *id != active && *id != 1 + active % 3).expect("the third");
    cluster.kill(last);
    until("the others lead", || {
        cluster.leaders("t").iter().all(|&leader| leader > 0 && leader != last)
    });
    cluster.create("later", 1, 2);
    cluster.assert_has("t", &produced);
}

#[test]
fn a_lost_log_directory_takes_only_its_replicas_offline_until_it_is_back() {
    let mut cluster =
        Cluster::split(1, 2, &["log.dirs=$DIR/data,$DIR/more", "min.insync.replicas=1"]);
    cluster.create("t", 4, 2);
    cluster.await_healthy();
    let said = cluster.tool("console-producer", &["--topic", "t"], "a\nb\nc\n");
    assert_eq!(said, "");
    let more = cluster.dir(2).join("more");
    let aside = cluster.dir(2).join("aside");
    cluster.stop(2);
    // A file in its place is as good as a disk that cannot be mounted.
    std::fs::rename(&more, &aside).and_then(|()| std::fs::write(&more, "")).expect("done");
    cluster.start(2);
    let of_broker_2 = "the log directory of broker 2 is offline";
    until("two replicas are offline", || {
        let said = status(&cluster);
        said.matches(of_broker_2).count() == 2 && said.contains(" 2 under-replicated")
    });
    assert_eq!(cluster.tool("console-producer", &["--topic", "t"], "d\ne\n"), "");
    cluster.stop(2);
    std::fs::remove_file(&more).and_then(|()| std::fs::rename(&aside, &more)).expect("done");
    cluster.start(2);
    cluster.await_healthy();
    // They have the records from before and after.
    cluster.kill(1);
    until("broker 2 leads", || cluster.leaders("t") == [2; 4]);
    let all = ["--topic", "t", "--from-beginning", "--max-messages", "5"];
    let said = cluster.tool("console-consumer", &all, "");
    let mut lines: Vec<_> = said.lines().filter(|line| line.len() == 1).collect();
    lines.sort_unstable();
    assert_eq!(lines, ["a", "b", "c", "d", "e"], "{said}");
}

#[test]
fn an_eligible_replica_whose_log_does_not_open_is_replicated_again() {
    let mut cluster = Cluster::split(1, 2, &["min.insync.replicas=2"]);
    cluster.create("t", 1, 2);
    cluster.await_healthy();
    assert_eq!(cluster.tool("console-producer", &["--topic", "t"], "one\ntwo\n"), "");
    // The in-sync set falls below its minimum, so the replica stays eligible.
    cluster.stop(2);
    std::fs::write(cluster.dir(2).join("data/t-0/partition.metadata"), "damaged").expect("written");
    cluster.start(2);
    cluster.await_healthy();
    assert!(!records(&cluster, 1, "t").is_empty());
    assert_eq!(records(&cluster, 2, "t"), records(&cluster, 1, "t"));
}

/// Changes one bit of a file, in the middle.
fn flip_a_bit(file: &Path) {
    let mut bytes = std::fs::read(file).expect("it is there");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(file, bytes).expect("written");
}

/// The records of a replica in its first segment.
fn records(cluster: &Cluster, id: i32, topic: &str) -> Vec<u8> {
    let file = format!("data/{topic}-0/00000000000000000000.log");
    // The file is missing for a moment while a repaired one replaces it.
    std::fs::read(cluster.dir(id).join(file)).unwrap_or_default()
}

/// Has the preferred replica of a topic's partition lead it.
fn elect(cluster: &Cluster, topic: &str, preferred: i32) {
    let elected = ["--election-type", "preferred", "--topic", topic, "--partition", "0"];
    cluster.tool("leader-election", &elected, "");
    until("it leads", || cluster.leaders(topic) == [preferred]);
}

/// Damages the records of a topic's preferred replica while that is down, and waits until they are repaired. Returns
/// the records.
fn damage(cluster: &mut Cluster, topic: &str, damaged: i32) -> Vec<u8> {
    assert_eq!(cluster.tool("console-producer", &["--topic", topic], "one\ntwo\nthree\n"), "");
    // The replica that will be damaged must have the records too.
    cluster.await_healthy();
    let sound = records(cluster, damaged, topic);
    cluster.stop(damaged);
    let file = format!("data/{topic}-0/00000000000000000000.log");
    flip_a_bit(&cluster.dir(damaged).join(file));
    cluster.start(damaged);
    cluster.await_healthy();
    elect(cluster, topic, damaged);
    let all = ["--topic", topic, "--from-beginning", "--max-messages", "3"];
    let said = cluster.tool("console-consumer", &all, "");
    assert!(said.contains("one\ntwo\nthree\n"), "{said}");
    until("it has the records whole", || records(cluster, damaged, topic) == sound);
    cluster.await_healthy();
    sound
}

#[test]
fn damaged_records_are_copied_again_from_another_replica() {
    let mut cluster = Cluster::combined(3, &["min.insync.replicas=1"]);
    cluster.create("pair", 1, 2);
    cluster.create("t", 1, 3);
    cluster.await_healthy();
    // Both are led by their preferred replicas, since they are new.
    let of_pair = cluster.leaders("pair")[0];
    let damaged = cluster.leaders("t")[0];
    damage(&mut cluster, "pair", of_pair);
    let sound = damage(&mut cluster, "t", damaged);
    // With a damaged metadata file, the topic that the records belong to is unknown.
    cluster.stop(damaged);
    std::fs::write(cluster.dir(damaged).join("data/t-0/partition.metadata"), "?").expect("written");
    cluster.start(damaged);
    cluster.await_healthy();
    assert_eq!(records(&cluster, damaged, "t"), sound);
}

/// The names in a node's log directory, or in a folder of it.
fn names_in(cluster: &Cluster, id: i32, folder: &str) -> Vec<String> {
    let entries = std::fs::read_dir(cluster.dir(id).join("data").join(folder)).expect("a folder");
    entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}

/// The first offsets of the segments of a node's metadata log.
fn metadata_segments(cluster: &Cluster, id: i32) -> impl Iterator<Item = i64> {
    let names = names_in(cluster, id, "__cluster_metadata-0").into_iter();
    names.filter_map(|name| name.strip_suffix(".log")?.parse().ok())
}

#[test]
fn a_broker_keeps_its_records_when_the_controllers_have_lost_their_disks() {
    let short_log = [
        "metadata.max.idle.interval.ms=20",
        "metadata.log.segment.ms=100",
        "metadata.log.max.record.bytes.between.snapshots=1000",
        "metadata.max.retention.bytes=1",
    ];
    let mut cluster = Cluster::split(1, 1, &short_log);
    cluster.create("t", 1, 1);
    assert_eq!(cluster.tool("console-producer", &["--topic", "t"], "the only copy\n"), "");
    cluster.pause(1);
    cluster.kill(3001);
    // A segment has about five records.
    let end = metadata_segments(&cluster, 3001).max().expect("a segment") + 50;
    cluster.wipe(3001);
    cluster.start(3001);
    until("the broker can only get a snapshot", || {
        metadata_segments(&cluster, 3001).min().is_some_and(|start| start > end)
    });
    cluster.resume(1);
    let data = cluster.dir(1).join("data");
    until("the broker refuses the other history", || {
        let stored = std::fs::read_to_string(data.join("__cluster_metadata-0/quorum-history"));
        stored.is_ok_and(|text| text.contains("another history"))
    });
    let segment = data.join("t-0/00000000000000000000.log");
    assert!(
        String::from_utf8_lossy(&std::fs::read(segment).expect("read")).contains("the only copy")
    );
}
