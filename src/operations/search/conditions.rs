//! The conditions of a search, as the tools and the console take them from their users.

use std::collections::BTreeSet;

use serde::Deserialize;

use vltava_protocol::types::{Millis, PartitionId};
use vltava_schemas::catalog::Part;

/// Chooses records. A record must meet all conditions that are set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Conditions {
    /// The partitions to read; empty for all. The reader applies this condition.
    pub partitions: BTreeSet<PartitionId>,
    /// The earliest timestamp.
    pub since: Option<Millis>,
    /// The first timestamp that is too late.
    pub until: Option<Millis>,
    /// The bytes of the key.
    pub key: Option<String>,
    /// Texts that the record contains, in upper or lower case, as it is stored or decoded.
    pub texts: Vec<String>,
    /// Where these texts must be.
    pub within: Within,
    /// Fields of the value.
    pub fields: Vec<Named>,
    pub key_fields: Vec<Named>,
    /// Headers. Of several with the same name, one is enough.
    pub headers: Vec<Named>,
    /// Whether the values of fields and headers match in upper and in lower case.
    pub ignore_case: bool,
}

impl Conditions {
    /// Whether each record of the chosen partitions matches.
    pub fn takes_whole_partitions(&self) -> bool {
        let Self { partitions, within, ignore_case, .. } = self.clone();
        *self == Self { partitions, within, ignore_case, ..Self::default() }
    }

    /// Whether `partition` is to be read.
    pub fn has_partition(&self, partition: PartitionId) -> bool {
        self.partitions.is_empty() || self.partitions.contains(&partition)
    }

    /// Fails if a chosen partition is not among the `count` partitions of `topic`, or if no time
    /// is in the range.
    pub fn check(&self, topic: &str, count: usize) -> Result<(), String> {
        if self.since.zip(self.until).is_some_and(|(since, until)| since >= until) {
            return Err("The range of times must begin before it ends.".to_owned());
        }
        let exists = |partition| usize::try_from(partition).is_ok_and(|index| index < count);
        match self.partitions.iter().find(|partition| !exists(**partition)) {
            Some(partition) => Err(format!("There is no partition {topic}-{partition}.")),
            None => Ok(()),
        }
    }
}

/// The path of a field or the name of a header, and its whole value, in which `*` stands for any
/// text. Without a value, any value but null matches.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Named {
    pub(super) name: String,
    pub(super) value: Option<String>,
}

impl From<&str> for Named {
    /// Reads `NAME=VALUE`, or `NAME`.
    fn from(text: &str) -> Self {
        match text.split_once('=') {
            Some((name, value)) => Self { name: name.to_owned(), value: Some(value.to_owned()) },
            None => Self { name: text.to_owned(), value: None },
        }
    }
}

/// The part of a record in which a text must occur.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum Within {
    /// The key, the value or a header.
    #[default]
    Any,
    Key,
    Value,
    /// The name or the value of a header.
    Headers,
}

impl Within {
    pub(super) const fn has(self, part: Part) -> bool {
        matches!((self, part), (Self::Any, _) | (Self::Key, Part::Key) | (Self::Value, Part::Value))
    }

    pub(super) const fn has_headers(self) -> bool {
        matches!(self, Self::Any | Self::Headers)
    }
}
