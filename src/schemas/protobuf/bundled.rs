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

/// The field numbers of `FileDescriptorProto`.
pub(super) mod file_proto {
    pub(crate) const PACKAGE: i32 = 2;
    pub(crate) const DEPENDENCY: i32 = 3;
    pub(crate) const MESSAGE_TYPE: i32 = 4;
    pub(crate) const ENUM_TYPE: i32 = 5;
    pub(crate) const SERVICE: i32 = 6;
    pub(crate) const EXTENSION: i32 = 7;
    pub(crate) const OPTIONS: i32 = 8;
    pub(crate) const PUBLIC_DEPENDENCY: i32 = 10;
    pub(crate) const WEAK_DEPENDENCY: i32 = 11;
    pub(crate) const SYNTAX: i32 = 12;
}

/// The field numbers of `DescriptorProto`, and of its oneofs and extension ranges.
pub(super) mod message_proto {
    pub(crate) const NAME: i32 = 1;
    pub(crate) const FIELD: i32 = 2;
    pub(crate) const NESTED_TYPE: i32 = 3;
    pub(crate) const ENUM_TYPE: i32 = 4;
    pub(crate) const EXTENSION_RANGE: i32 = 5;
    pub(crate) const EXTENSION: i32 = 6;
    pub(crate) const OPTIONS: i32 = 7;
    pub(crate) const ONEOF_DECL: i32 = 8;
    pub(crate) const RESERVED_RANGE: i32 = 9;

    pub(crate) const ONEOF_NAME: i32 = 1;
    pub(crate) const ONEOF_OPTIONS: i32 = 2;
    pub(crate) const EXTENSION_RANGE_OPTIONS: i32 = 3;
}

/// The field numbers of `FieldDescriptorProto`.
pub(super) mod field_proto {
    pub(crate) const NAME: i32 = 1;
    pub(crate) const NUMBER: i32 = 3;
    pub(crate) const LABEL: i32 = 4;
    pub(crate) const TYPE: i32 = 5;
    pub(crate) const TYPE_NAME: i32 = 6;
    pub(crate) const DEFAULT_VALUE: i32 = 7;
    pub(crate) const OPTIONS: i32 = 8;
    pub(crate) const ONEOF_INDEX: i32 = 9;
    pub(crate) const JSON_NAME: i32 = 10;
    pub(crate) const PROTO3_OPTIONAL: i32 = 17;
}

/// The field numbers of `EnumDescriptorProto`.
pub(super) mod enum_proto {
    pub(crate) const VALUE: i32 = 2;
    pub(crate) const RESERVED_RANGE: i32 = 4;
}

/// How a descriptor stores the end of a range of numbers: exclusive in a message, and inclusive in
/// an enum. The discriminant is the distance from the last number to the stored end.
#[derive(Clone, Copy)]
pub(super) enum RangeEnd {
    Inclusive = 0,
    Exclusive = 1,
}
