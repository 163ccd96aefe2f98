//! `meta.properties`: the cluster and node that a log directory belongs to, and its own id. A Java properties file.
//!
//! ```text
//! #
//! node.id=1
//! directory.id=AAAAAAAAAAAAAAAAAAAAAA
//! version=1
//! cluster.id=mk7cA2hVQTC7yrYFxVxXcA
//! ```
//!
//! `storage format` writes this file once. A node refuses to start with the directory of another cluster or node,
//! because it would serve the wrong records.
//!
//! While the directory has a journal, the version is higher by 1000. Releases that would ignore the journal's records
//! do not know that version, and so do not start.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use crate::files::{Durability, Files, replace};
use vltava_protocol::error::Error;
use vltava_protocol::types::{NodeId, Uuid};

/// The name of the file.
pub const META_PROPERTIES: &str = "meta.properties";

/// Added to the version while the directory has a journal.
const JOURNAL_VERSIONS: i32 = 1_000;
const JOURNAL_NOTE: &str = " The folder journal may have records. Before going back to an earlier release or to Kafka, \
                            start and stop the release that ran last.";

/// The properties of a log directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MetaProperties {
    /// 1; or 0 in a directory from before KRaft.
    pub version: i32,
    /// `cluster.id`.
    pub cluster_id: Option<String>,
    /// `node.id`; `broker.id` in version 0.
    pub node_id: Option<NodeId>,
    /// `directory.id`.
    pub directory_id: Option<Uuid>,
}

impl MetaProperties {
    /// Reads `meta.properties` from the log directory `dir`; none if the directory is not formatted.
    pub fn read(files: &dyn Files, dir: &Path) -> Result<Option<Self>, Error> {
        Ok(Self::read_marked(files, dir)?.map(|(properties, _)| properties))
    }

    /// Whether the log directory `dir` is marked as having a journal; none if it is not formatted.
    pub(crate) fn has_journal(files: &dyn Files, dir: &Path) -> Result<Option<bool>, Error> {
        Ok(Self::read_marked(files, dir)?.map(|(_, is_marked)| is_marked))
    }

    /// Like `read`, but also returns whether the file is marked as having a journal.
    fn read_marked(files: &dyn Files, dir: &Path) -> Result<Option<(Self, bool)>, Error> {
        let path = dir.join(META_PROPERTIES);
        let bytes = match files.read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(Error::io(path.display())(error)),
        };
        let text = String::from_utf8_lossy(&bytes);
        Self::decode(&text)
            .map(Some)
            .map_err(|what| Error::Corrupt(format!("{}: {what}", path.display())))
    }

    /// Writes `meta.properties` into the log directory `dir`, durably. The mark for a journal stays.
    pub fn write(&self, files: &dyn Files, dir: &Path) -> Result<(), Error> {
        self.write_marked(files, dir, matches!(Self::read_marked(files, dir), Ok(Some((_, true)))))
    }

    /// Durably marks a formatted directory as having a journal, or as having none.
    pub(crate) fn mark_journal(files: &dyn Files, dir: &Path, has_journal: bool) -> io::Result<()> {
        let marked = Self::read_marked(files, dir).and_then(|content| match content {
            // A mark that is there may come from a write whose sync has failed.
            Some((properties, is_marked)) if is_marked || has_journal => {
                properties.write_marked(files, dir, has_journal)
            }
            _ => Ok(()),
        });
        marked.map_err(|error| match error {
            Error::Io(error) => error,
            other => io::Error::other(other.to_string()),
        })
    }

    fn write_marked(&self, files: &dyn Files, dir: &Path, has_journal: bool) -> Result<(), Error> {
        let path = dir.join(META_PROPERTIES);
        replace(files, &path, self.encode(has_journal).as_bytes(), Durability::All)
            .map_err(Error::io(path.display()))
    }

    /// Parses the file's text. The second result is whether the version marks the directory as
    /// having a journal (a write-ahead log). The error says what is wrong with the text.
    fn decode(text: &str) -> Result<(Self, bool), String> {
        let values = properties(text);
        let stored_version = parse_number(&values, "version")?.ok_or("no version")?;
        let has_journal = stored_version >= JOURNAL_VERSIONS;
        let version = if has_journal { stored_version - JOURNAL_VERSIONS } else { stored_version };

        let node_id = match version {
            0 => parse_number(&values, "broker.id")?,
            1 => parse_number(&values, "node.id")?,
            _ => return Err(format!("version {stored_version} is unknown")),
        };
        let cluster_id = values.get("cluster.id").cloned();
        let directory_id = values
            .get("directory.id")
            .map(|id| id.parse::<Uuid>())
            .transpose()
            .map_err(|_| "directory.id is not a uuid")?;

        if version == 1 && (cluster_id.is_none() || node_id.is_none()) {
            return Err("cluster.id or node.id is missing".into());
        }
        Ok((Self { version, cluster_id, node_id, directory_id }, has_journal))
    }

    fn encode(&self, has_journal: bool) -> String {
        let (note, added) = if has_journal { (JOURNAL_NOTE, JOURNAL_VERSIONS) } else { ("", 0) };
        let mut text = format!("#{note}\n");
        if let Some(id) = self.node_id {
            let key = if self.version == 0 { "broker.id" } else { "node.id" };
            text.push_str(&format!("{key}={id}\n"));
        }
        if let Some(id) = self.directory_id {
            text.push_str(&format!("directory.id={id}\n"));
        }
        text.push_str(&format!("version={}\n", self.version + added));
        if let Some(id) = &self.cluster_id {
            text.push_str(&format!("cluster.id={id}\n"));
        }
        text
    }
}

/// Parses the value of `key` as a number. Returns `None` if the key is missing.
fn parse_number(values: &BTreeMap<String, String>, key: &str) -> Result<Option<i32>, String> {
    let value = values.get(key).map(|value| value.parse::<i32>());
    value.transpose().map_err(|_| format!("{key} is not a number"))
}

/// The keys and values of a properties file. Continuation lines are not supported, since neither Kafka nor this node
/// writes any here.
fn properties(text: &str) -> BTreeMap<String, String> {
    text.lines()
        .map(str::trim_start)
        .filter(|line| !line.starts_with(['#', '!']))
        .filter_map(|line| line.split_once(['=', ':']))
        .map(|(key, value)| (key.trim().to_owned(), value.trim().replace('\\', "")))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::memory::MemoryFiles;

    #[test]
    fn properties_survive_a_round_trip() {
        let files = MemoryFiles::new();
        let dir = Path::new("/d");
        files.create_dir(dir).unwrap();
        assert_eq!(MetaProperties::read(&files, dir).unwrap(), None);
        let properties = MetaProperties {
            version: 1,
            cluster_id: Some("C6sIt0qJS0Gj12MM8NLcZw".into()),
            node_id: Some(1),
            directory_id: Some(Uuid::ONE),
        };
        properties.write(&files, dir).unwrap();
        assert_eq!(MetaProperties::read(&files, dir).unwrap(), Some(properties));
    }

    #[test]
    fn kafkas_properties_files_are_read() {
        let text = "#\n#Sat Nov 21 08:24:06 UTC 2026\nnode.id=1\ndirectory.id=bFBKiaZSgY54zcaQ2tS5Aw\nversion=1\n\
                    cluster.id=C6sIt0qJS0Gj12MM8NLcZw\n";
        let (read, _) = MetaProperties::decode(text).unwrap();
        assert_eq!(read.node_id, Some(1));
        assert_eq!(read.cluster_id.as_deref(), Some("C6sIt0qJS0Gj12MM8NLcZw"));
        assert_eq!(MetaProperties::decode("version=0\nbroker.id=7\n").unwrap().0.node_id, Some(7));
        for bad in
            ["", "version=2\n", "version=1\nnode.id=1\n", "version=1\ncluster.id=x\nnode.id=y\n"]
        {
            assert!(MetaProperties::decode(bad).is_err(), "{bad:?}");
        }
    }
}
