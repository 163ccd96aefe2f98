//! Stray partition directories are set aside by name, and a new topic may get such a name meanwhile.

use std::path::Path;
use std::time::Duration;

use super::harness::{Node, config, environment, formatted};
use super::peer::Peer;
use vltava_log::files::Files;
use vltava_log::names::PARTITION_METADATA;
use vltava_runtime::faults;
use vltava_testing::until;

const OLD: &str = "version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAAZQ";

#[test]
fn a_topic_that_has_the_name_of_a_stray_keeps_its_records() {
    actix_rt::System::new().block_on(async {
        let config = config(&[]);
        let files = formatted(&config);
        // The directory of a topic that was deleted while the node was down.
        let dir = Path::new("/data/stray-0");
        files.create_dir(dir).expect("made");
        let metadata = files.create(&dir.join(PARTITION_METADATA)).expect("made");
        metadata.write_at(OLD.as_bytes(), 0).expect("written");

        let held = faults::hold("stray", "stray");
        let node = Node::start(config.clone(), environment(&files)).await;
        held.reached().await;
        node.create_topic("stray", 1).await;
        // Either the write waits until the stray directory is gone, or its record is safe.
        let _ = tokio::time::timeout(
            Duration::from_millis(100),
            node.append_value("stray", 0, "value"),
        )
        .await;
        drop(held);
        let acknowledged = node.append_value("stray", 0, "value").await;
        let is_aside = |name: &str| name.starts_with("stray-0.") && name.ends_with("-stray");
        let entries = || files.list(Path::new("/data")).expect("listed");
        until(|| entries().iter().any(|one| is_aside(&one.name))).await;
        node.stop().await;

        let node = Node::start(config, environment(&files)).await;
        assert!(
            node.append_value("stray", 0, "value").await > acknowledged,
            "the log has begun again"
        );
        node.stop().await;
    });
}
