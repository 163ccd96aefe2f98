//! A mirror keeps its records when its source loses, replaces or deletes some, and truncates only with permission.

use std::path::Path;
use std::process::Command;

use vltava_client::Settings;
use vltava_client::offsets::{self, Committer, EARLIEST, LATEST};
use vltava_protocol::mirrors::link::FOLLOW_LOSSES;
use vltava_protocol::types::TopicPartition;
use vltava_protocol::wire::messages::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};

use super::*;
use crate::cluster::{text, vltava};
use crate::live::QUICK;

const EXCLUDE: &str = "mirror.topic.properties.exclude";
const DAY_MS: i64 = 86_400_000;

fn node() -> Cluster {
    let more = [
        "log.cleaner.backoff.ms=100",
        "offsets.topic.replication.factor=1",
        "offsets.topic.num.partitions=1",
    ];
    Cluster::combined(1, &[&QUICK[..], &more[..]].concat())
}

fn create(cluster: &Cluster, settings: &[&str]) {
    let mut arguments = vec!["--create", "--topic", "t"];
    arguments.extend(settings.iter().flat_map(|setting| ["--config", *setting]));
    assert!(cluster.tool("topics", &arguments, "").contains("Created topic"));
}

fn configure(cluster: &Cluster, setting: &str) {
    let topic =
        ["--entity-type", "topics", "--entity-name", "t", "--alter", "--add-config", setting];
    assert!(cluster.tool("configs", &topic, "").contains("Completed"));
}

fn connect(cluster: &Cluster, source: &Cluster, more: &[(&str, &str)]) {
    let address = source.bootstrap();
    let all = [("bootstrap.servers", address.as_str()), ("mirror.sync.interval.ms", "100")];
    let settings = all.iter().chain(more).map(|(key, value)| ((*key).into(), (*value).into()));
    let link = Link { name: "other".to_owned(), settings: settings.collect() };
    ask(cluster, async |it| mirrors::create(it, &link).await).expect("a link");
}

fn alter(cluster: &Cluster, key: &str, value: Option<&str>) {
    let changes = BTreeMap::from([(key.to_owned(), value.map(str::to_owned))]);
    ask(cluster, async |it| mirrors::alter(it, "other", changes).await).expect("a change");
}

fn tool(cluster: &Cluster, arguments: &[&str]) -> String {
    cluster.tool("cluster-mirrors", &[&["--mirror", "other"], arguments].concat(), "")
}

/// Writes one batch with one record.
fn write_record(cluster: &Cluster, key: &str, value: Option<&str>, age_ms: i64) {
    let mut batch = BatchBuilder::new();
    batch.append(now_ms() - age_ms, Some(key.as_bytes()), value.map(str::as_bytes));
    send(cluster, batch);
}

fn write_batch(cluster: &Cluster, values: &[&str]) {
    let mut batch = BatchBuilder::new();
    for value in values {
        batch.append(now_ms(), None, Some(value.as_bytes()));
    }
    send(cluster, batch);
}

fn now_ms() -> i64 {
    i64::try_from(std::time::UNIX_EPOCH.elapsed().expect("a clock").as_millis()).expect("a time")
}

fn send(cluster: &Cluster, batch: BatchBuilder) {
    let request = requests::produce("t", 0, batch.build());
    until("the record is taken", || {
        let answer = ask(cluster, async |it| it.any().await?.send(&request, 12).await);
        requests::produced(&answer.expect("an answer")).error_code == 0
    });
}

fn write(cluster: &Cluster, value: &str, count: usize) {
    (0..count).for_each(|_| write_record(cluster, "k", Some(value), 0));
}

fn delete_before(cluster: &Cluster, offset: i64) {
    let partitions = vec![DeleteRecordsPartition { offset, ..Default::default() }];
    let topics =
        vec![DeleteRecordsTopic { name: "t".to_owned(), partitions, ..Default::default() }];
    let request = DeleteRecordsRequest { topics, timeout_ms: 30_000, ..Default::default() };
    let answer = ask(cluster, async |it| it.ask(&request).await).expect("an answer");
    assert_eq!(answer.topics[0].partitions[0].low_watermark, offset);
}

/// The start and the end of the log.
fn span(cluster: &Cluster) -> [i64; 2] {
    [EARLIEST, LATEST].map(|time| {
        let found = ask(cluster, async |it| {
            it.metadata(Some(&["t".to_owned()]), false).await?;
            offsets::list_offsets(it, &[(TopicPartition::new("t", 0), time)].into(), 0).await
        });
        found.ok().and_then(|all| all.into_values().next()?.ok()).unwrap_or(-1)
    })
}

/// Waits until the mirror has the source's `end`, and returns its start after one more answer of the source.
fn await_end(cluster: &Cluster, end: i64) -> i64 {
    let reached = await_state(cluster, "the end arrives", |it| {
        let status = &it.partitions[0];
        assert_eq!(status.stored.failure, None);
        (status.end, status.source_end) == (Some(end), Some(end))
    });
    let contact_at = reached.partitions[0].contact_at;
    await_state(cluster, "the next answer", |it| it.partitions[0].contact_at > contact_at);
    span(cluster)[0]
}

fn await_failure(cluster: &Cluster, reason: &str) {
    let failed = await_state(cluster, reason, |it| {
        assert_ne!(it.mirror.phase, Phase::Stopped);
        it.partitions[0].stored.failure.is_some()
    });
    let why = failed.partitions[0].stored.failure.as_deref().unwrap_or_default();
    assert!(why.contains(reason), "{why}");
}

fn await_wait_of_stop(cluster: &Cluster, reason: &str) {
    await_state(cluster, "the stop waits", |it| {
        assert_ne!(it.mirror.phase, Phase::Stopped);
        it.partitions[0].problem.as_ref().is_some_and(|why| why.contains(reason))
    });
}

fn pause(cluster: &Cluster) {
    change(cluster, Action::Pause);
    await_phase(cluster, Phase::Paused);
}

/// The output of `dump-log` for the segments in a folder.
fn dump(folder: &Path) -> String {
    let files = std::fs::read_dir(folder).expect("a folder").flatten().map(|file| file.path());
    let logs = files.filter(|path| path.extension().is_some_and(|ending| ending == "log"));
    let dumped = logs.map(|path| {
        let output = vltava().args(["dump-log", "--print-data-log", "--files"]).arg(path).output();
        text(&output.expect("a tool"))
    });
    dumped.collect()
}

fn count(cluster: &Cluster, text: &str) -> usize {
    dump(&cluster.dir(1).join("data/t-0")).matches(text).count()
}

/// The folder with the records of the last truncation, and the number of them with `value`.
fn aside(cluster: &Cluster, value: &str) -> (String, usize) {
    let described = await_state(cluster, "a cut", |it| it.partitions[0].stored.aside.is_some());
    let path = described.partitions[0].stored.aside.clone().expect("it was met").path;
    let count = dump(Path::new(&path)).matches(&format!("payload: {value}")).count();
    (path, count)
}

/// Replaces one folder of a node by a copy of another, while the node is down.
fn copy_folder(cluster: &mut Cluster, from: &str, to: &str) {
    cluster.stop(1);
    let from = cluster.dir(1).join(from);
    let to = cluster.dir(1).join(to);
    let _ = std::fs::remove_dir_all(&to);
    assert!(Command::new("cp").arg("-a").args([from, to]).status().expect("a tool").success());
    cluster.start(1);
}

/// Commits the offset 10 for a group.
fn commit_ten(cluster: &Cluster) {
    let all = BTreeMap::from([(TopicPartition::new("t", 0), 10)]);
    let tool = Committer::default();
    ask(cluster, async |it| offsets::commit(it, "g", &tool, &all).await).expect("a commit");
}

fn await_rewind_to_five(cluster: &Cluster) {
    until("the group is moved back", || {
        let found = ask(cluster, async |it| offsets::committed(it, "g", None).await);
        found.expect("an answer").into_values().map(|it| it.offset).eq([5])
    });
}

#[test]
fn a_restored_source_takes_no_record_without_permission() {
    let mut east = node();
    let west = node();
    create(&east, &[]);
    write(&east, "first", 5);
    copy_folder(&mut east, "data", "copy");
    write(&east, "lost", 5);
    connect(&west, &east, &[]);
    until("the mirror starts", || start(&west, true).is_ok());
    await_end(&west, 10);

    // The source's log is now shorter. The permission to truncate that the start gave does not apply.
    copy_folder(&mut east, "copy", "data");
    await_failure(&west, "lost the records of the offsets 5 to 9");
    assert!(tool(&west, &["--recover"]).contains("t-0 would lose its last 5 records"));
    await_failure(&west, "lost the records");
    assert_eq!(span(&west), [0, 10]);

    // It grows to the same end in the same epoch.
    write(&east, "other", 5);
    change(&west, Action::Stop);
    change(&west, Action::Recover);
    await_failure(&west, "other records from about offset 5 on");
    change(&west, Action::Resume);
    commit_ten(&west);
    assert!(tool(&west, &["--recover", "--truncate"]).contains("t-0 loses its last 5 records"));
    until("the source's records arrive", || count(&west, "payload: other") == 5);
    await_rewind_to_five(&west);
    let (path, lost) = aside(&west, "lost");
    assert_eq!((lost, count(&west, "payload: lost")), (5, 0));
    assert!(tool(&west, &["--describe"]).contains(&format!("on broker 1 in {path}")));

    // That permission is used up, and the link can give the next one.
    copy_folder(&mut east, "copy", "data");
    await_failure(&west, "lost the records");
    commit_ten(&west);
    // A link that copies no groups moves them back too.
    alter(&west, "mirror.groups.include", Some(""));
    alter(&west, FOLLOW_LOSSES, Some("true"));
    until("the mirror follows", || {
        change(&west, Action::Recover);
        span(&west) == [0, 5]
    });
    await_rewind_to_five(&west);
    await_end(&west, 5);
    let (later, other) = aside(&west, "other");
    assert_eq!(other, 5);

    let old = Path::new(&path).with_file_name("cut.1");
    std::fs::rename(&path, &old).expect("renamed");
    until("the old records are removed", || !old.exists());
    assert!(Path::new(&later).exists());
}

#[test]
fn the_start_of_the_source_is_followed_only_in_a_deletion() {
    let east = node();
    let west = node();
    create(&east, &[]);
    write(&east, "first", 6);
    connect(&west, &east, &[]);
    until("the mirror starts", || start(&west, false).is_ok());
    await_end(&west, 6);
    delete_before(&east, 2);
    until("the deletion is followed", || span(&west) == [2, 6]);

    // After an interruption the new start could mean a loss, but the source knows of the command.
    pause(&west);
    delete_before(&east, 3);
    change(&west, Action::Resume);
    until("the deletion is followed later", || span(&west) == [3, 6]);
    pause(&west);
    write(&east, "missed", 3);
    delete_before(&east, 8);
    change(&west, Action::Resume);
    until("the log begins anew", || span(&west) == [8, 9]);
    assert_eq!((count(&west, "payload: first"), count(&west, "payload: missed")), (0, 1));

    // With a retention of its own it follows no deletion.
    alter(&west, EXCLUDE, Some("retention.ms"));
    write(&east, "later", 2);
    await_end(&west, 11);
    delete_before(&east, 10);
    write(&east, "later", 1);
    assert_eq!(await_end(&west, 12), 8);

    // It continues after a gap, without the deleted part of the next batch.
    pause(&west);
    write(&east, "missed", 1);
    write_batch(&east, &["secret", "kept"]);
    delete_before(&east, 14);
    change(&west, Action::Resume);
    assert_eq!(await_end(&west, 15), 8);
    assert_eq!((count(&west, "payload: secret"), count(&west, "payload: kept")), (0, 1));

    // Nor does it need a record after the gap.
    pause(&west);
    write(&east, "missed", 2);
    delete_before(&east, 17);
    change(&west, Action::Stop);
    assert!(await_phase(&west, Phase::Stopped).mirror.is_in_order);
    assert_eq!(span(&west), [8, 17]);

    // A new mirror gets none of the deleted records of its first batch either.
    write_batch(&east, &["secret", "kept"]);
    delete_before(&east, 18);
    west.tool("topics", &["--delete", "--topic", "t"], "");
    alter(&west, EXCLUDE, None);
    until("the mirror starts again", || start(&west, false).is_ok());
    until("it has the source's start", || span(&west) == [18, 19]);
    assert_eq!((count(&west, "payload: secret"), count(&west, "payload: kept")), (0, 1));
}

#[test]
fn records_that_the_source_has_deleted_do_not_return_with_a_crash_after_a_failover() {
    let east = node();
    // Its checkpoints have the default interval of a minute.
    let mut west = Cluster::combined(1, &["offsets.topic.replication.factor=1"]);
    create(&east, &[]);
    write_batch(&east, &["secret", "kept"]);
    connect(&west, &east, &[]);
    until("the mirror starts", || start(&west, false).is_ok());
    await_end(&west, 2);
    delete_before(&east, 1);
    until("the mirror follows", || span(&west) == [1, 2]);
    tool(&west, &["--stop", "--now"]);

    west.kill(1);
    west.start(1);
    until("the log is open", || span(&west)[1] == 2);
    assert_eq!(span(&west), [1, 2]);
}

#[test]
fn a_stop_waits_until_the_disk_has_taken_the_start() {
    let east = node();
    // The periodic checkpoint would take the directory offline for this test's kind of error.
    let rare = "log.flush.start.offset.checkpoint.interval.ms=3600000";
    let mut west = Cluster::combined(1, &["offsets.topic.replication.factor=1", rare]);
    create(&east, &[]);
    write_batch(&east, &["secret", "kept"]);
    connect(&west, &east, &[]);
    until("the mirror starts", || start(&west, false).is_ok());
    await_end(&west, 2);
    let obstacle = west.dir(1).join("data/log-start-offset-checkpoint.tmp");
    until("no checkpoint can be written", || std::fs::create_dir(&obstacle).is_ok());
    delete_before(&east, 1);
    until("the mirror follows", || span(&west) == [1, 2]);

    change(&west, Action::Stop);
    await_wait_of_stop(&west, "disk");
    std::fs::remove_dir(&obstacle).expect("the obstacle goes");
    await_phase(&west, Phase::Stopped);

    west.kill(1);
    west.start(1);
    until("the log is open", || span(&west)[1] == 2);
    assert_eq!(span(&west), [1, 2]);
}

#[test]
fn a_stop_waits_until_the_followers_in_sync_have_deleted_too() {
    let east = node();
    let patient = ["broker.session.timeout.ms=60000", "replica.lag.time.max.ms=60000"];
    let west = Cluster::split(1, 2, &patient);
    create(&east, &[]);
    write_batch(&east, &["secret", "kept"]);
    link(&west, &east);
    let options = Start { replication_factor: Some(2), ..Start::default() };
    ask(&west, async |it| mirrors::start(it, "other", "t", options).await).expect("a copy");
    await_end(&west, 2);
    until("the records are committed", || span(&west) == [0, 2]);

    let follower = 3 - west.leaders("t")[0];
    // A frozen broker stays in sync until its session ends. A killed one is fenced at once.
    west.pause(follower);
    delete_before(&east, 1);
    let leader = west.bootstrap_without(follower);
    let mut admin =
        vltava_client::Cluster::new(&leader, Settings::default(), Duration::from_secs(30));
    admin.avoid([follower].into());
    let system = actix_rt::System::new();
    system.block_on(mirrors::change(&mut admin, "t", Action::Stop)).expect("a change");
    until("the stop waits", || {
        let all = system.block_on(mirrors::describe(&mut admin, Some("t"))).expect("an answer");
        assert_ne!(all[0].mirror.phase, Phase::Stopped);
        let problem = all[0].partitions[0].problem.as_deref();
        problem.is_some_and(|why| why.contains("replicas have deleted"))
    });

    west.resume(follower);
    await_phase(&west, Phase::Stopped);
}

#[test]
fn the_way_back_misses_no_offsets_that_have_no_records() {
    let east = node();
    let west = node();
    create(&east, &["retention.ms=-1"]);
    write_batch(&east, &["secret", "kept"]);
    delete_before(&east, 1);
    // A copy with its own retention begins where its first batch does.
    create(&west, &["retention.ms=-1"]);
    connect(&west, &east, &[(EXCLUDE, "retention.ms")]);
    until("the mirror starts", || start(&west, false).is_ok());
    assert_eq!(await_end(&west, 2), 0);
    tool(&west, &["--stop"]);

    connect(&east, &west, &[]);
    until("the way back starts", || start(&east, false).is_ok());
    await_end(&east, 2);
    change(&east, Action::Stop);
    assert!(await_phase(&east, Phase::Stopped).mirror.is_in_order);
}

#[test]
fn a_stop_and_the_way_back_look_at_the_oldest_records() {
    let east = node();
    let west = node();
    create(&east, &["retention.ms=-1"]);
    (0..4).for_each(|_| write_record(&east, "k", Some("old"), 10 * DAY_MS));
    create(&west, &["retention.ms=604800000"]);
    connect(&west, &east, &[(EXCLUDE, "retention.ms")]);
    until("the mirror starts", || start(&west, false).is_ok());
    until("retention deletes them", || span(&west) == [4, 4]);
    write(&east, "new", 2);

    alter(&west, EXCLUDE, None);
    change(&west, Action::Stop);
    await_failure(&west, "It lacks the offsets 0 to 3");
    change(&west, Action::Resume);
    alter(&west, EXCLUDE, Some("retention.ms"));
    configure(&west, "retention.ms=604800000");
    change(&west, Action::Recover);
    let said = tool(&west, &["--stop"]);
    assert!(said.contains("deleted the first 4 of the source's records in t-0"), "{said}");

    connect(&east, &west, &[(EXCLUDE, "retention.ms")]);
    let preview = || ask(&east, async |it| mirrors::preview(it, "other", "t").await).ok();
    until("nothing would go", || preview() == Some([(0, Loss::default())].into()));
    alter(&east, EXCLUDE, None);
    until("the head would go", || {
        preview() == Some([(0, Loss { head: 4, ..Loss::default() })].into())
    });
    let said = tool(&east, &["--start", "--topics", "t"]);
    assert!(said.contains("t-0 would lose its first 4 records"), "{said}");
    assert_eq!(span(&east), [0, 6]);
    start(&east, true).expect("the way back");
    assert_eq!(await_end(&east, 6), 4);
    assert_eq!(aside(&east, "old").1, 4);
}

#[test]
fn a_compacted_partition_that_may_have_missed_a_tombstone_is_copied_again() {
    let east = node();
    let mut west = node();
    let eager = ["delete.retention.ms=100", "segment.ms=50", "min.cleanable.dirty.ratio=0.01"];
    create(&east, &[&["cleanup.policy=compact"], &eager[..]].concat());
    write_record(&east, "gone", Some("stale"), 0);
    connect(&west, &east, &[]);
    until("the mirror starts", || start(&west, false).is_ok());
    await_end(&west, 1);
    pause(&west);
    write_record(&east, "gone", None, 0);
    until("the source removes the tombstone", || {
        write(&east, "filler", 1);
        count(&east, "key: gone") == 0 && count(&east, "payload: filler") > 0
    });
    west.stop(1);
    west.start(1);
    change(&west, Action::Stop);
    await_failure(&west, "delete.retention.ms");
    change(&west, Action::RecoverAndTruncate);
    assert!(await_phase(&west, Phase::Stopped).mirror.is_in_order);
    assert_eq!((count(&west, "key: gone"), aside(&west, "stale").1), (0, 1));
    assert_eq!(span(&west)[1], span(&east)[1]);
}
