//! Stray partition directories are set aside by name, and a new topic may get such a name meanwhile.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::harness::{Node, config, format};
use super::requests::{CREATE, PRODUCE, batch, create, produce, produced};
use crate::parts::Environment;
use vltava_log::files::Files;
use vltava_log::files::memory::MemoryFiles;
use vltava_log::names::PARTITION_METADATA;
use vltava_runtime::faults;

const OLD: &str = "version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAAZQ";

/// Writes a record until it is acknowledged, and returns its offset.
async fn write(node: &Node) -> i64 {
    loop {
        let request = produce("stray", 0, batch(&["value".to_owned()], None));
        let answer = node.ask(&request, PRODUCE).await.expect("answered");
        if produced(&answer).error_code == 0 {
            return produced(&answer).base_offset;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[test]
fn a_topic_that_has_the_name_of_a_stray_keeps_its_records() {
    actix_rt::System::new().block_on(async {
        let (config, files) = (config(&[]), MemoryFiles::new());
        format(&config, &files);
        // The directory of a topic that was deleted while the node was down.
        let dir = Path::new("/data/stray-0");
        files.create_dir(dir).expect("made");
        let metadata = files.create(&dir.join(PARTITION_METADATA)).expect("made");
        metadata.write_at(OLD.as_bytes(), 0).expect("written");
        let environment =
            || Environment { files: Arc::new(files.clone()), ..Environment::default() };

        let held = faults::hold("stray", "stray");
        let node = Node::start(config.clone(), environment()).await;
        held.reached().await;
        let made = node.ask(&create("stray", 1, &[]), CREATE).await.expect("answered");
        assert_eq!(made.topics[0].error_code, 0, "{made:?}");
        // Either the write waits until the stray directory is gone, or its record is safe.
        let _ = tokio::time::timeout(Duration::from_millis(100), write(&node)).await;
        drop(held);
        let acknowledged = write(&node).await;
        let is_aside = |name: &str| name.starts_with("stray-0.") && name.ends_with("-stray");
        while !files.list(Path::new("/data")).expect("listed").iter().any(|one| is_aside(&one.name))
        {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        node.stop().await;

        let node = Node::start(config, environment()).await;
        assert!(write(&node).await > acknowledged, "the log has begun anew");
        node.stop().await;
    });
}
