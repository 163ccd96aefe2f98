//! The copies of a cluster that `save` writes and `--from` reads. A copy starts whole, or not at all.
//!
//! The description lists each file with its size and checksum, and only those files are read. `unlisted` checks the
//! copies of a release that wrote no list. `opening` checks and prepares a copy once its nodes run.

pub(super) mod opening;
mod unlisted;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::path::{Component, Path, PathBuf};

use serde_json::{Value, json};

use super::directory::node_dir;
use super::refuse;
use crate::cli::dev_cluster::NODES_MAX;
use vltava_protocol::error::Error;
use vltava_protocol::types::{NodeId, Uuid};
use vltava_protocol::wire::records::checksum_of;

/// The file that describes a saved cluster. It is written last.
const SAVED: &str = "saved.json";
/// The size of the blocks that a checksum is chained over. It is part of the format.
const BLOCK_BYTES: u64 = 1 << 20;

/// A file's size and checksum. The checksum is chained: the CRC-32C of each block covers the checksum
/// of the blocks before it.
type Digest = (u64, u32);
type Files = BTreeMap<PathBuf, Digest>;

/// The description of a cluster.
pub(super) struct Saved {
    pub(super) cluster_id: String,
    pub(super) nodes: u16,
    /// The saved files, relative to the cluster's directory. `None` if there is no list.
    files: Option<Files>,
}

impl Saved {
    /// A cluster without data.
    pub(super) fn new(nodes: u16) -> Self {
        Self { cluster_id: Uuid::random().to_string(), nodes, files: None }
    }

    /// Reads the description of the cluster that was saved in `dir`.
    pub(super) fn read(dir: &Path) -> Result<Self, Error> {
        let unusable = format!("{} was not written by the command save", dir.display());
        let bytes = fs::read(dir.join(SAVED)).map_err(Error::io(format!("{unusable}: {SAVED}")))?;
        Self::parse(&bytes).map_or_else(|| refuse(format!("{unusable}: {SAVED} is damaged")), Ok)
    }

    /// Parses a description. Returns `None` if it is damaged, lists a file outside the nodes' data
    /// directories, or lacks the `meta.properties` of a node.
    fn parse(bytes: &[u8]) -> Option<Self> {
        let value: Value = serde_json::from_slice(bytes).ok()?;
        let nodes = u16::try_from(value["nodes"].as_u64()?).ok();
        let saved = Self {
            cluster_id: value["cluster_id"].as_str()?.to_owned(),
            nodes: nodes.filter(|nodes| (1..=NODES_MAX).contains(nodes))?,
            files: serde_json::from_value(value["files"].clone()).ok()?,
        };

        let Some(files) = &saved.files else { return Some(saved) };
        let is_valid = files.keys().all(|name| saved.is_in_data_dir(name))
            && saved.data_dirs().all(|dir| files.contains_key(&dir.join("meta.properties")));
        is_valid.then_some(saved)
    }

    /// Whether the relative path `name` stays inside the data directory of a node.
    fn is_in_data_dir(&self, name: &Path) -> bool {
        name.components().all(|part| matches!(part, Component::Normal(_)))
            && self.data_dirs().any(|dir| name.starts_with(dir))
    }

    fn data_dirs(&self) -> impl Iterator<Item = PathBuf> {
        (1..=NodeId::from(self.nodes)).map(|id| node_dir(Path::new(""), id).join("data"))
    }

    /// Copies the data of all nodes, none of which runs, and then writes the description.
    pub(super) fn save(&self, from: &Path, to: &Path) -> Result<(), Error> {
        let mut files = Files::new();
        self.data_dirs().try_for_each(|dir| copy_tree(from, to, &dir, &mut files))?;
        let files = serde_json::to_value(files).map_err(io::Error::from)?;
        let saved = json!({ "cluster_id": self.cluster_id, "nodes": self.nodes, "files": files });
        fs::write(to.join(SAVED), format!("{saved}\n")).map_err(Error::io(to.display()))
    }

    /// Copies the saved data, unless a part of it is missing or has changed.
    pub(super) fn load(&self, from: &Path, to: &Path) -> Result<(), Error> {
        self.copy_checked(from, to).or_else(|error| {
            refuse(format!(
                "the cluster in {} cannot be copied whole: {error}. A repository or a build may ignore files such \
                 as *.log, or rewrite them",
                from.display()
            ))
        })
    }

    fn copy_checked(&self, from: &Path, to: &Path) -> Result<(), Error> {
        let Some(files) = &self.files else {
            return self.data_dirs().try_for_each(|dir| {
                let mut files = Files::new();
                copy_tree(from, to, &dir, &mut files)?;
                unlisted::check(to, &dir, &files)
            });
        };

        for (name, digest) in files {
            // Some archives leave out empty files, and nothing is lost by that.
            if digest.0 == 0 && !from.join(name).exists() {
                create(&to.join(name))?;
            } else if copy_file(from, to, name).map_err(Error::io(name.display()))? != *digest {
                return refuse(format!("{} has changed", name.display()));
            }
        }
        Ok(())
    }
}

/// Copies the folder `dir` from below `from` to below `to`, and adds each file to `files`.
fn copy_tree(from: &Path, to: &Path, dir: &Path, files: &mut Files) -> Result<(), Error> {
    for entry in fs::read_dir(from.join(dir)).map_err(Error::io(dir.display()))? {
        let entry = entry?;
        let name = dir.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_tree(from, to, &name, files)?;
        } else {
            let digest = copy_file(from, to, &name).map_err(Error::io(name.display()))?;
            files.insert(name, digest);
        }
    }
    Ok(())
}

fn copy_file(from: &Path, to: &Path, name: &Path) -> io::Result<Digest> {
    // `fs::copy` would keep the permissions, and build tools make the files of tests read-only.
    let source = File::open(from.join(name))?;
    let mut target = create(&to.join(name))?;
    let mut size = 0;
    let mut sum = 0_u32;
    let mut block = Vec::new();
    while (&source).take(BLOCK_BYTES).read_to_end(&mut block)? > 0 {
        target.write_all(&block)?;
        size += block.len() as u64;
        sum = checksum_of([&sum.to_be_bytes(), &block]);
        block.clear();
    }
    Ok((size, sum))
}

fn create(file: &Path) -> io::Result<File> {
    file.parent().map_or(Ok(()), fs::create_dir_all)?;
    File::create(file)
}
