//! Takes data keys along with segments that leave their log.
//!
//! Each encrypted segment has a data key, which is stored wrapped (encrypted) by a master key. The
//! wrapping authenticates a *context* with the partition's name, so a key that moves to another
//! partition must be wrapped again.

use std::io;
use std::path::Path;

use super::{DataKeys, Table};
use crate::encryption::MasterKeys;
use crate::files::{Durability, Files, replace};
use crate::names::{self, ENCRYPTION_KEYS};
use vltava_protocol::error::Error;
use vltava_protocol::types::TopicPartition;

/// Reads the key file of `dir`. A missing file has no keys.
fn read(files: &dyn Files, dir: &Path) -> io::Result<Table> {
    match files.read(&dir.join(ENCRYPTION_KEYS)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Table::default()),
        bytes => Ok(Table::parse(&bytes?)),
    }
}

/// Replaces the key file of `dir`, unless `table` has no keys.
fn write(files: &dyn Files, dir: &Path, table: &Table) -> io::Result<()> {
    if table.lines.is_empty() {
        Ok(())
    } else {
        replace(files, &dir.join(ENCRYPTION_KEYS), &table.bytes(), Durability::Content)
    }
}

/// Writes the keys of the segments in the directory `to`, each from the first of the directories `from` that has it.
pub(crate) fn gather(files: &dyn Files, from: &[&Path], to: &Path) -> io::Result<()> {
    let mut gathered = Table::default();
    for dir in from {
        for line in read(files, dir)?.lines {
            if gathered.find(line.id).is_none()
                && files.len(&to.join(names::file(line.base_offset, names::LOG))).is_ok()
            {
                gathered.lines.push(line);
            }
        }
    }
    gathered.lines.sort_by_key(|line| line.base_offset);
    write(files, to, &gathered)
}

/// Rewraps the keys in `dir`, which are bound to the partition `from`, for the partition `to`. A
/// key that is bound to `to` already is accepted, so an interrupted call may be repeated.
pub(crate) fn rebind(
    files: &dyn Files,
    masters: &MasterKeys,
    dir: &Path,
    from: &TopicPartition,
    to: &TopicPartition,
) -> Result<(), Error> {
    let old_keys = DataKeys::new(masters.clone(), from);
    let new_keys = DataKeys::new(masters.clone(), to);
    let mut table = read(files, dir)?;

    for line in &mut table.lines {
        let old_context = old_keys.context(line.base_offset, line.id);
        let new_context = new_keys.context(line.base_offset, line.id);
        let rewrap_from = |context| {
            masters.rewrap(&line.wrapped, &line.master, context, &line.master, &new_context)
        };
        // If the old context fails, an earlier call may have done this key. Report the first error.
        let wrapped =
            rewrap_from(&old_context).or_else(|why| rewrap_from(&new_context).map_err(|_| why));
        line.wrapped = wrapped.map_err(|why| {
            io::Error::other(format!("a data key of {from} cannot be read: {why}"))
        })?;
    }
    Ok(write(files, dir, &table)?)
}
