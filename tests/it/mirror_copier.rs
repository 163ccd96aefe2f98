//! The copier of a cluster mirror between two clusters of real processes: new topics, settings, and the offsets of
//! groups through a stop in order and the way back.

use std::collections::BTreeMap;
use std::time::Duration;

use vltava_network::client::mirrors::copier::Part;
use vltava_network::client::mirrors::link::Link;
use vltava_network::client::mirrors::state::Phase;
use vltava_network::client::mirrors::{self, Action, Start};
use vltava_network::client::offsets::{self, Committer};
use vltava_network::client::{self, ClientError};
use vltava_protocol::types::TopicPartition;

use super::cluster::Cluster;
use super::live::until;

fn ask<T>(
    cluster: &Cluster,
    work: impl AsyncFnOnce(&mut client::Cluster) -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    actix_rt::System::new().block_on(async {
        let (settings, deadline) = (client::Settings::default(), Duration::from_secs(30));
        let mut admin = client::Cluster::new(&cluster.bootstrap(), settings, deadline);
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
    let (all, tool) =
        (BTreeMap::from([(TopicPartition::new("t", 0), offset)]), Committer::default());
    ask(cluster, async |it| offsets::commit(it, group, &tool, &all).await).expect("a commit");
}

fn committed(cluster: &Cluster, group: &str) -> Option<i64> {
    let found = ask(cluster, async |it| offsets::committed(it, group, None).await);
    found.expect("an answer").into_values().next().map(|one| one.offset)
}

fn stop_in_order(cluster: &Cluster) {
    ask(cluster, async |it| mirrors::change(it, "t", Action::Stop).await).expect("a stop");
    until("the stop is finished", || {
        let all = ask(cluster, async |it| mirrors::stored(it, Some("t")).await);
        all.unwrap_or_default().pop().is_some_and(|it| it.mirror.phase == Phase::Stopped)
    });
}

#[test]
fn topics_settings_and_offsets_follow_a_link_there_and_back() {
    let small = ["offsets.topic.replication.factor=1", "offsets.topic.num.partitions=2"];
    let (east, west) = (Cluster::combined(1, &small), Cluster::combined(1, &small));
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
    stop_in_order(&west);
    assert_eq!((committed(&west, "g"), committed(&west, "ahead")), (Some(7), Some(8)));

    // Both go on alone. The old source's offsets behind the stop are of records that the way back removes.
    produce(&east, "5");
    commit(&east, "g", 15);
    produce(&west, "20");
    commit(&west, "g", 12);
    link(&east, &west, &[("mirror.sync.interval.ms", "3600000")]);
    let options = Start { truncate: true, ..Start::default() };
    until("the way back", || {
        ask(&east, async |it| mirrors::start(it, "other", "t", options).await).is_ok()
    });
    stop_in_order(&east);
    assert_eq!(committed(&east, "g"), Some(12));
    assert_eq!(committed(&east, "far"), Some(10));
}
