//! The sync of a cluster mirror between two clusters of real processes: new topics, settings, and the offsets of groups
//! through a graceful stop and the way back.

use std::collections::BTreeMap;
use std::time::Duration;

use vltava_client::ClientError;
use vltava_client::mirrors::{self, Action, Start, many};
use vltava_client::offsets::{self, Committer};
use vltava_protocol::mirrors::link::Link;
use vltava_protocol::mirrors::link_sync::Part;
use vltava_protocol::mirrors::state::Phase;
use vltava_protocol::types::TopicPartition;

use super::cluster::Cluster;
use super::live::until;

fn ask<T>(
    cluster: &Cluster,
    work: impl AsyncFnOnce(&mut vltava_client::Cluster) -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    actix_rt::System::new().block_on(async {
        let settings = vltava_client::Settings::default();
        let deadline = Duration::from_secs(30);
        let mut admin = vltava_client::Cluster::new(&cluster.bootstrap(), settings, deadline);
        work(&mut admin).await
    })
}

fn link(cluster: &Cluster, source: &Cluster, more: &[(&str, &str)]) {
    let mut settings = BTreeMap::from([("bootstrap.servers".to_owned(), source.bootstrap())]);
    settings.extend(more.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
    let link = Link { name: "other".to_owned(), settings };
    ask(cluster, async |it| mirrors::create(it, &link).await).expect("a link");
}

fn produce(cluster: &Cluster, records: &str) {
    let load =
        ["--topic", "t", "--num-records", records, "--throughput", "-1", "--record-size", "9"];
    let said = cluster.tool("producer-perf-test", &load, "");
    assert!(said.contains(&format!("{records} records sent")), "{said}");
}

fn commit(cluster: &Cluster, group: &str, offset: i64) {
    let all = BTreeMap::from([(TopicPartition::new("t", 0), offset)]);
    let tool = Committer::default();
    ask(cluster, async |it| offsets::commit(it, group, &tool, &all).await).expect("a commit");
}

fn committed(cluster: &Cluster, group: &str) -> Option<i64> {
    let found = ask(cluster, async |it| offsets::committed(it, group, None).await);
    found.expect("an answer").into_values().next().map(|one| one.offset)
}

fn stop_in_order(cluster: &Cluster) {
    stop(cluster, Action::Stop);
}

fn stop(cluster: &Cluster, action: Action) {
    ask(cluster, async |it| mirrors::change(it, "t", action).await).expect("a stop");
    until("the stop is finished", || {
        let all = ask(cluster, async |it| mirrors::stored(it, Some("t")).await);
        all.unwrap_or_default().pop().is_some_and(|it| it.mirror.phase == Phase::Stopped)
    });
}

#[test]
fn topics_settings_and_offsets_follow_a_link_there_and_back() {
    let small = ["offsets.topic.replication.factor=1", "offsets.topic.num.partitions=2"];
    let east = Cluster::combined(1, &small);
    let west = Cluster::combined(1, &small);
    east.create("t", 1, 1);
    produce(&east, "10");
    let topic = ["--entity-type", "topics", "--entity-name", "t"];
    let change = ["--alter", "--add-config", "segment.ms=7654321"];
    east.tool("configs", &[&topic[..], &change].concat(), "");
    commit(&east, "g", 4);
    commit(&east, "far", 99);
    let often = ("mirror.sync.interval.ms", "100");
    link(&west, &east, &[often, ("mirror.topics.include", "t"), ("mirror.acls.include", ".*")]);
    until("the offsets arrive, clamped", || {
        (committed(&west, "g"), committed(&west, "far")) == (Some(4), Some(10))
    });
    until("the setting arrives", || {
        west.tool("configs", &[&topic[..], &["--describe"]].concat(), "").contains("7654321")
    });
    // The source has no authorizer. That stops no other part.
    until("the failure is told", || {
        let status = ask(&west, async |it| mirrors::copier_status(it, "other").await);
        status.expect("a status").parts.get(&Part::Acls).is_some_and(|it| it.problem.is_some())
    });

    commit(&west, "ahead", 8);
    commit(&east, "ahead", 2);
    commit(&east, "g", 7);
    ask(&west, async |it| mirrors::change(it, "t", Action::Stop).await).expect("a stop");
    until("the stop waits for a choice", || {
        let status = ask(&west, async |it| mirrors::copier_status(it, "other").await);
        let problem =
            status.expect("a status").parts.remove(&Part::Groups).and_then(|it| it.problem);
        problem.is_some_and(|why| why.contains("'ahead': It is ahead in this cluster"))
    });
    let keep = [("mirror.groups.exclude".to_owned(), Some("ahead".to_owned()))].into();
    ask(&west, async |it| mirrors::alter(it, "other", keep).await).expect("a change");
    stop_in_order(&west);
    assert_eq!((committed(&west, "g"), committed(&west, "ahead")), (Some(7), Some(8)));

    // Both clusters continue separately. The old source's offsets after the stop are of records that the way back
    // removes.
    produce(&east, "5");
    commit(&east, "g", 15);
    commit(&east, "uncopied", 15);
    produce(&west, "20");
    commit(&west, "g", 12);
    let rarely = ("mirror.sync.interval.ms", "3600000");
    link(&east, &west, &[rarely, ("mirror.groups.exclude", "uncopied")]);
    let options = Start { truncate: true, ..Start::default() };
    until("the way back", || {
        ask(&east, async |it| mirrors::start(it, "other", "t", options).await).is_ok()
    });
    stop_in_order(&east);
    assert_eq!(committed(&east, "g"), Some(12));
    assert_eq!(committed(&east, "far"), Some(10));
    assert_eq!(committed(&east, "uncopied"), Some(10));
}

#[test]
fn a_failover_takes_back_a_trial_although_the_source_is_gone() {
    let small = ["offsets.topic.replication.factor=1", "offsets.topic.num.partitions=1"];
    let mut east = Cluster::combined(1, &small);
    let mut west = Cluster::combined(1, &small);
    east.create("t", 1, 1);
    produce(&east, "10");
    commit(&east, "tried", 2);
    link(&west, &east, &[("mirror.sync.interval.ms", "100"), ("mirror.topics.include", "t")]);
    until("the offset arrives", || committed(&west, "tried") == Some(2));
    commit(&west, "tried", 8);
    commit(&west, "only-here", 8);
    // The third of these offsets arrives after a whole round has seen the trial.
    for offset in [1, 2, 10] {
        commit(&east, "clock", offset);
        until("a round has run", || committed(&west, "clock") == Some(offset));
    }
    assert_eq!(committed(&west, "tried"), Some(8));

    east.stop(1);
    west.stop(1);
    west.start(1);
    assert_eq!(committed(&west, "tried"), Some(8));
    stop(&west, Action::StopNow);
    assert_eq!([committed(&west, "tried"), committed(&west, "only-here")], [Some(2), Some(8)]);
}

#[test]
fn an_offset_does_not_arrive_before_the_output_that_was_made_from_its_records() {
    let small = ["offsets.topic.replication.factor=1", "offsets.topic.num.partitions=1"];
    let east = Cluster::combined(1, &small);
    let west = Cluster::combined(1, &small);
    east.create("t", 1, 1);
    east.create("out", 1, 1);
    produce(&east, "10");
    commit(&east, "g", 2);
    link(&west, &east, &[("mirror.sync.interval.ms", "100"), ("mirror.topics.include", "t,out")]);
    until("the offset arrives", || committed(&west, "g") == Some(2));

    let change = |action| ask(&west, async |it| mirrors::change(it, "out", action).await).is_ok();
    let process_unmirrored = |group: &str, offset: i64| {
        until("the output's mirror pauses", || change(Action::Pause));
        until("the broker knows of the pause", || {
            let all = ask(&west, async |it| mirrors::stored(it, Some("out")).await);
            all.expect("a state").iter().any(|it| it.mirror.phase == Phase::Paused)
        });
        // A fetch that is under way may still bring the first of these records.
        for _ in 0..2 {
            east.tool("console-producer", &["--topic", "out"], "made\n");
        }
        commit(&east, group, offset);
        until("the sync says why the offset waits", || {
            let status = ask(&west, async |it| mirrors::copier_status(it, "other").await);
            let groups = status.expect("a status").parts.remove(&Part::Groups);
            let problem = groups.and_then(|it| it.problem).unwrap_or_default();
            problem.contains(&format!("'{group}'")) && problem.contains("out is paused")
        });
    };
    process_unmirrored("g", 5);
    assert_eq!(committed(&west, "g"), Some(2));
    assert!(change(Action::Resume));
    until("the offset follows the output", || committed(&west, "g") == Some(5));

    // The last round of a failover still reaches the source, and must not take these offsets either.
    process_unmirrored("new", 7);
    commit(&east, "g", 9);
    stop(&west, Action::StopNow);
    assert_eq!([committed(&west, "g"), committed(&west, "new")], [Some(5), Some(0)]);
}

fn configure(cluster: &Cluster, of: &[&str], change: &str) {
    cluster.tool("configs", &[of, &["--alter", "--add-config", change]].concat(), "");
}

/// Whether the topic itself has the setting.
fn has(cluster: &Cluster, topic: &str, setting: &str) -> bool {
    let described = cluster.tool("configs", &["--describe", "--topic", topic], "");
    described.lines().any(|line| line.split_whitespace().next() == Some(setting))
}

#[test]
fn a_mirror_keeps_records_as_long_as_the_defaults_of_its_source_do() {
    let east = Cluster::combined(1, &["log.retention.hours=720"]);
    let west = Cluster::combined(1, &["log.cleanup.policy=compact"]);
    east.create("t", 1, 1);
    east.create("old", 1, 1);
    west.create("old", 1, 1);
    // No sync round runs between the start and the check of the settings.
    link(&west, &east, &[("mirror.sync.interval.ms", "3600000")]);
    let topics = ["t", "old", "absent"].map(str::to_owned);
    until("the topics start", || {
        let all =
            ask(&west, async |it| Ok(many::start(it, "other", &topics, Start::default()).await));
        all.expect("results").values().map(Result::is_ok).eq([false, true, true])
    });
    let month = "retention.ms=2592000000";
    assert!(has(&west, "t", month) && has(&west, "t", "cleanup.policy=delete"));
    assert!(has(&west, "old", month));
    until("the existing topic follows", || has(&west, "old", "cleanup.policy=delete"));

    // A paused mirror keeps its records when the retention gets shorter, and still picks up a longer one.
    ask(&west, async |it| mirrors::change(it, "t", Action::Pause).await).expect("a pause");
    let often = [("mirror.sync.interval.ms".to_owned(), Some("100".to_owned()))].into();
    ask(&west, async |it| mirrors::alter(it, "other", often).await).expect("a change");
    let brokers = ["--entity-type", "brokers", "--entity-default"];
    configure(&east, &brokers, "log.retention.ms=5000,log.cleaner.min.compaction.lag.ms=77");
    until("the running topic follows", || has(&west, "old", "retention.ms=5000"));
    until("the paused topic keeps more", || has(&west, "t", "min.compaction.lag.ms=77"));
    assert!(has(&west, "t", month));
}

#[test]
fn a_source_with_different_brokers_counts_by_its_longest_retention() {
    let east = Cluster::split(1, 2, &[]);
    let west = Cluster::combined(1, &[]);
    east.create("t", 1, 1);
    link(&west, &east, &[("mirror.sync.interval.ms", "100"), ("mirror.topics.include", "t")]);
    for (id, ms) in [("1", "3000000001"), ("2", "3000000002")] {
        let broker = ["--entity-type", "brokers", "--entity-name", id];
        configure(&east, &broker, &format!("log.retention.ms={ms}"));
        until("the topic exists", || {
            west.tool("topics", &["--list"], "").lines().any(|it| it == "t")
        });
        until("the retention follows", || has(&west, "t", &format!("retention.ms={ms}")));
    }
}
