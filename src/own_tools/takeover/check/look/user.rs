//! The user that will run the node, and the files that this user may not use.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::process::Process;
use crate::command::Failure;

/// The permission bits of a file mode.
pub(super) const READ: u32 = 4;
pub(super) const WRITE: u32 = 2;
pub(super) const ENTER: u32 = 1;

#[derive(Debug, Default)]
pub(crate) struct User {
    pub(crate) name: String,
    pub(crate) id: u32,
    pub(crate) groups: Vec<u32>,
}

/// The user `name`, or else that of the running node, or else that of this process.
pub(crate) fn find(name: Option<&str>, process: Option<&Process>) -> Result<User, Failure> {
    if let Some(name) = name {
        // A container's user often has only a numeric id.
        let id = ask("-u", name)
            .as_deref()
            .unwrap_or(name)
            .parse()
            .map_err(|_| Failure::misread(format!("there is no user {name}")))?;
        return Ok(User { name: name.to_owned(), id, groups: groups_of(name) });
    }

    let (id, groups) = process.and_then(|process| process.owner.clone()).unwrap_or_else(|| {
        let others = rustix::process::getgroups().unwrap_or_default();
        let groups = others.into_iter().chain([rustix::process::getegid()]);
        (rustix::process::geteuid().as_raw(), groups.map(|group| group.as_raw()).collect())
    });
    let name = ask("-un", &id.to_string()).unwrap_or_else(|| id.to_string());
    Ok(User { name, id, groups })
}

fn groups_of(user: &str) -> Vec<u32> {
    let ids = ask("-G", user).unwrap_or_default();
    ids.split_whitespace().filter_map(|id| id.parse().ok()).collect()
}

/// Asks the program `id`, which also knows the users of directory services.
fn ask(option: &str, name: &str) -> Option<String> {
    let output = Command::new("id").args([option, "--", name]).output().ok()?;
    if !output.status.success() {
        return None;
    }
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

impl User {
    /// Whether this user has `rights` to a file. One with an access control list passes: the list is not read.
    pub(super) fn may(&self, path: &Path, file: &Metadata, rights: u32) -> bool {
        // The mode has three bits each for the owner, the group and all others.
        let shift = if file.uid() == self.id {
            6
        } else if self.groups.contains(&file.gid()) {
            3
        } else {
            0
        };
        self.id == 0
            || (file.mode() >> shift) & rights == rights
            || rustix::fs::getxattr(path, "system.posix_acl_access", &mut [0_u8; 1024][..]).is_ok()
    }

    /// The first directory on the way to `path` that this user may not enter.
    pub(super) fn barrier(&self, path: &Path) -> Option<PathBuf> {
        let path = path.canonicalize().ok()?;
        let closed = path
            .ancestors()
            .skip(1)
            .filter(|dir| dir.metadata().is_ok_and(|file| !self.may(dir, &file, ENTER)));
        closed.last().map(Path::to_owned)
    }
}
