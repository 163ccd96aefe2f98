//! Configurations that a node refuses at its start, with the reason.

use std::path::Path;

use super::harness::{config, environment, formatted};
use crate::parts::NodeParts;
use vltava_log::files::Files;
use vltava_log::files::memory::MemoryFiles;

fn refusal(extra: &[(&str, &str)], change: impl FnOnce(&MemoryFiles)) -> String {
    actix_rt::System::new().block_on(async {
        let config = config(extra);
        let files = formatted(&config);
        change(&files);
        NodeParts::prepare(config, environment(&files))
            .err()
            .expect("the node does not start")
            .to_string()
    })
}

#[test]
fn two_paths_to_one_log_directory_are_refused() {
    let why = refusal(&[("log.dirs", "/a,/b")], |files| {
        let properties = files.read(Path::new("/a/meta.properties")).expect("it is formatted");
        let copy = files.create(Path::new("/b/meta.properties")).expect("a file");
        copy.write_at(&properties, 0).expect("written");
    });
    assert!(why.contains("/b has the same directory id") && why.contains("a second path"), "{why}");
}
