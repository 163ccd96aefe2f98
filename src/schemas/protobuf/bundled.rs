//! The files that a schema may import without a reference. `bundled.txt` declares their types and nothing else.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use super::names::{Names, Scope};
use super::tree::File;
use super::{Reading, from_text};
use crate::Strictness;

struct Bundle {
    files: HashMap<&'static str, Arc<File>>,
    names: Names,
}

static BUNDLE: LazyLock<Bundle> = LazyLock::new(|| {
    let mut bundle = Bundle { files: HashMap::new(), names: Names::new() };
    for part in include_str!("bundled.txt").split("== ").skip(1) {
        let (path, text) = part.split_once('\n').expect("a bundled file begins with its path");
        let file = from_text::file(text, Strictness::Lenient, Reading::Exact)
            .expect("a test reads these files");
        let file = Arc::new(file);
        bundle.names.add(&file).expect("the names of the bundled files are short");
        bundle.files.insert(path.trim(), file);
    }
    bundle
});

pub(super) fn file(path: &str) -> Option<&'static File> {
    BUNDLE.files.get(path).map(|file| &**file)
}

pub(super) fn names() -> &'static Names {
    &BUNDLE.names
}

/// A bundled type by its full name.
pub(super) fn scope(full_name: &str) -> Scope<'static> {
    names().bundled_root().child(full_name)
}
