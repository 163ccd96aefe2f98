//! Configurations that a node refuses at its start, with the reason.

use std::path::Path;
use std::sync::Arc;

use super::harness::{config, format};
use crate::parts::{Environment, NodeParts};
use vltava_log::files::Files;
use vltava_log::files::memory::MemoryFiles;

fn refusal(extra: &[(&str, &str)], change: impl FnOnce(&MemoryFiles)) -> String {
    actix_rt::System::new().block_on(async {
        let (config, files) = (config(extra), MemoryFiles::new());
        format(&config, &files);
        change(&files);
        let environment = Environment { files: Arc::new(files), ..Environment::default() };
        NodeParts::prepare(config, environment).err().expect("the node does not start").to_string()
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
