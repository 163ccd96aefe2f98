//! A topic that gets its master key late: its older records are encrypted too.

use std::path::Path;

use super::builders::set_configs;
use super::harness::{Node, environment, run};
use super::peer::Peer;
use super::requests::{FETCH, fetch, fetched};
use vltava_log::files::Files;
use vltava_log::files::memory::MemoryFiles;
use vltava_metadata::configs::ResourceType;
use vltava_testing::until;

const SECRET: &str = "nobody may read this";

/// Whether a segment has the secret. The list may name one that is being replaced.
fn has_secret(files: &MemoryFiles) -> bool {
    let dir = Path::new("/data/topic-0");
    let entries = files.list(dir).expect("it is there");
    entries.iter().filter(|entry| entry.name.ends_with(".log")).any(|entry| {
        let Ok(bytes) = files.read(&dir.join(&entry.name)) else { return true };
        String::from_utf8_lossy(&bytes).contains(SECRET)
    })
}

#[test]
fn a_late_key_encrypts_the_closed_segments_and_the_active_one() {
    run(async {
        let keys = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(keys.path(), format!("k = {}\n", "01".repeat(32))).expect("written");
        let settings = [
            ("encryption.keys.location", keys.path().to_str().expect("plain")),
            ("log.segment.bytes", "1048576"),
            ("log.cleaner.backoff.ms", "10"),
        ];
        let (node, files) = Node::with_files(&settings).await;
        node.create_topic("topic", 1).await;
        let value = SECRET.repeat(30_000);
        for _ in 0..3 {
            node.append_value("topic", 0, &value).await;
        }
        assert!(has_secret(&files));

        let change = set_configs(ResourceType::TOPIC, "topic", &[("encryption.key", "k")]);
        assert_eq!(node.answer(&change, 1).await.responses[0].error_code, 0);
        until(|| !has_secret(&files)).await;

        let config = (*node.parts.config).clone();
        node.stop().await;
        let node = Node::start(config, environment(&files)).await;
        assert_eq!(node.append_value("topic", 0, "later").await, 3);
        for offset in 0..3 {
            let answer = node.answer(&fetch("topic", 0, offset), FETCH).await;
            assert!(fetched(&answer).1.first() == Some(&(offset, value.clone())), "{offset}");
        }
        assert!(!has_secret(&files));
        node.stop().await;
    });
}
