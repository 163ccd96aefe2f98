//! Takes data keys along with segments that leave their log.

use std::io;
use std::path::Path;

use super::{DataKeys, Table};
use crate::encryption::MasterKeys;
use crate::files::{Durability, Files, replace};
use crate::names::{self, ENCRYPTION_KEYS};
use vltava_protocol::error::Error;
use vltava_protocol::types::TopicPartition;

fn read(files: &dyn Files, dir: &Path) -> io::Result<Table> {
    match files.read(&dir.join(ENCRYPTION_KEYS)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Table::default()),
        bytes => Ok(Table::parse(&bytes?)),
    }
}

fn write(files: &dyn Files, dir: &Path, table: &Table) -> io::Result<()> {
    if table.lines.is_empty() {
        Ok(())
    } else {
        replace(files, &dir.join(ENCRYPTION_KEYS), &table.bytes(), Durability::Content)
    }
}

/// Writes the keys of the segments in the directory `to`, each from the first of the directories `from` that has it.
pub(crate) fn gather(files: &dyn Files, from: &[&Path], to: &Path) -> io::Result<()> {
    let mut all = Table::default();
    for dir in from {
        for line in read(files, dir)?.lines {
            if all.find(line.id).is_none()
                && files.len(&to.join(names::file(line.base_offset, names::LOG))).is_ok()
            {
                all.lines.push(line);
            }
        }
    }
    all.lines.sort_by_key(|line| line.base_offset);
    write(files, to, &all)
}

/// Binds the keys in `dir` to another partition. It may be repeated.
pub(crate) fn rebind(
    files: &dyn Files,
    masters: &MasterKeys,
    dir: &Path,
    (from, to): (&TopicPartition, &TopicPartition),
) -> Result<(), Error> {
    let ([old, new], mut table) =
        ([from, to].map(|at| DataKeys::new(masters.clone(), at)), read(files, dir)?);
    for line in &mut table.lines {
        let [old, new] = [&old, &new].map(|keys| keys.context(line.base_offset, line.id));
        let names = (&*line.master, &*line.master);
        let rewrap = |context| masters.rewrap(names, (context, &new), &line.wrapped);
        let wrapped = rewrap(&old).or_else(|why| rewrap(&new).map_err(|_| why));
        line.wrapped = wrapped.map_err(|why| {
            io::Error::other(format!("a data key of {from} cannot be read: {why}"))
        })?;
    }
    Ok(write(files, dir, &table)?)
}
