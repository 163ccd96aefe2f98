//! `vltava undo` right after an act, while the broker is still carrying it out.

use std::time::Duration;

use super::harness::{Node, config, format, run, with_node};
use super::peer::Peer;
use crate::parts::Environment;
use vltava_client::admin::{settings, topics};
use vltava_client::{Cluster, Settings};
use vltava_log::files::disk::Disk;
use vltava_operations::undo::{Plan, Survey};
use vltava_protocol::types::TopicPartition;
use vltava_runtime::faults::hold;
use vltava_testing::until;

const WINDOW: (&str, &str) = ("undo.window.ms", "3600000");

async fn with_a_record(node: &Node, topic: &str) -> Cluster {
    node.create_topic(topic, 1).await;
    node.append_value(topic, 0, "value").await;
    Cluster::new(&node.address(0), Settings::default(), Duration::from_secs(60))
}

#[test]
fn the_list_waits_for_the_log_of_a_topic_that_is_being_deleted() {
    with_node(&[WINDOW], async |node| {
        let mut cluster = with_a_record(node, "just-deleted").await;
        let held = hold("keep", "just-deleted");
        topics::delete(&mut cluster, vec!["just-deleted".into()], 60_000).await.expect("deleted");
        held.reached().await;
        let mut taking = Survey::take(&mut cluster, None);
        let early = tokio::time::timeout(Duration::from_millis(500), &mut taking).await;
        drop(held);
        assert!(early.is_err(), "{early:?}");
        let entries = taking.await.expect("listed").entries();
        assert_eq!(entries[0].what, "topic just-deleted: deleted, with 1 record");
    });
}

#[test]
fn records_that_retention_deletes_after_the_plan_return_too() {
    // Segments are kept by hard links, which the files in memory lack.
    let folder = tempfile::tempdir().expect("a folder");
    let config = config(&[
        WINDOW,
        ("log.dirs", folder.path().to_str().expect("a plain name")),
        ("log.retention.check.interval.ms", "20"),
        ("log.initial.task.delay.ms", "0"),
    ]);
    format(&config, &Disk);
    run(async {
        let node = Node::start(config, Environment::default()).await;
        let mut cluster = with_a_record(&node, "topic").await;
        let pause = |it| settings::change(settings::BROKER, "", [("deletions.paused", Some(it))]);
        let shorten = settings::change(settings::TOPIC, "topic", [("retention.bytes", Some("0"))]);
        for change in [pause("true"), shorten] {
            settings::alter(&mut cluster, change).await.expect("changed");
        }
        let survey = Survey::take(&mut cluster, None).await.expect("listed");
        let entry = survey.entries().remove(0);
        let plan = Plan::for_entry(&mut cluster, &survey, &entry, &Default::default())
            .await
            .expect("planned");
        assert_eq!(plan.lines, ["Set retention.bytes back to the default."]);

        settings::alter(&mut cluster, pause("false")).await.expect("changed");
        let find = |topic| node.parts.table.find(&TopicPartition::new(topic, 0));
        let view = find("topic").expect("it exists").view().await.expect("it is open");
        until(|| view.log_start_offset() == 1).await;
        let changed = plan.execute(&mut cluster).await.expect("undone");
        assert!(changed.concat().starts_with("Create topic topic-restored"), "{changed:?}");
        let view = find("topic-restored").expect("restored").view().await.expect("it is open");
        assert_eq!((view.log_start_offset(), view.high_watermark()), (0, 1));
        node.stop().await;
    });
}
