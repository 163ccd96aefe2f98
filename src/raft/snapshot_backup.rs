//! The backup of the latest snapshot, kept beside the metadata log. It is written with each
//! snapshot, and again when it is missing, old or damaged. It is read when the snapshot's own file
//! is damaged, and used only if it has the id of that snapshot.
//!
//! The log below a snapshot is deleted, so without a backup that one file would be a sole controller's only record of
//! the cluster.

use std::path::Path;

use vltava_log::files::Files;
use vltava_metadata::Image;
use vltava_metadata::snapshot::{self, SnapshotId};
use vltava_metadata::store::SnapshotBackup;
use vltava_protocol::error::Error;

/// Checks the latest snapshot in `dir`, and restores it from the backup if its file is damaged.
/// Returns its id, or `None` if there is only the bootstrap snapshot.
///
/// # Errors
/// `Io`; `Corrupt` where neither the file nor the backup is whole.
pub(super) fn repair(
    files: &dyn Files,
    dir: &Path,
    backup: &SnapshotBackup,
) -> Result<Option<SnapshotId>, Error> {
    let latest = snapshot::list(files, dir)?.pop();
    let Some(id) = latest.filter(|id| *id != SnapshotId::BOOTSTRAP) else { return Ok(None) };

    // Decode the whole snapshot only to check it, and discard its records.
    let read = snapshot::read(files, dir, id);
    let Err(error) = read.and_then(|bytes| snapshot::decode(&bytes, |_| Ok(()))) else {
        return Ok(Some(id));
    };

    let path = dir.join(id.file_name());
    match backup.load() {
        Some((backup_id, bytes)) if backup_id == id => {
            tracing::warn!(path = %path.display(), %error, "a damaged snapshot is repaired from its backup");
            snapshot::write(files, dir, id, &bytes)?;
            Ok(Some(id))
        }
        _ => Err(Error::Corrupt(format!(
            "{}: {error}, and there is no backup of it. Restore the file from another controller or a copy of the directory",
            path.display()
        ))),
    }
}

/// Backs up the snapshot `id` in `dir`, unless the backup already has it. Blocks on the disk.
pub(super) fn refresh(files: &dyn Files, dir: &Path, id: SnapshotId, backup: &SnapshotBackup) {
    if backup.has(id) {
        return;
    }
    let read = snapshot::read(files, dir, id);
    match read.and_then(|bytes| Ok((snapshot::image(&bytes, id)?.0, bytes))) {
        Ok((image, bytes)) => keep(backup, &image, &bytes),
        // A later snapshot may have replaced this snapshot's file meanwhile.
        Err(Error::Io(error)) if error.kind() == std::io::ErrorKind::NotFound => {}
        Err(error) => tracing::warn!(%error, "cannot back up a metadata snapshot"),
    }
}

/// Backs up a snapshot that was just written. A failure costs only the backup.
pub(super) fn keep(backup: &SnapshotBackup, image: &Image, bytes: &[u8]) {
    if let Err(error) = backup.save(image, bytes) {
        tracing::warn!(%error, "cannot back up a metadata snapshot");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_log::files::disk::Disk;
    use vltava_metadata::Provenance;
    use vltava_metadata::snapshot::Contents;

    #[test]
    fn a_damaged_snapshot_is_repaired_and_a_lost_backup_is_written_again() {
        let folder = tempfile::tempdir().expect("a folder");
        let dir = folder.path();
        let backup = SnapshotBackup::new(folder.path());
        let image = Image {
            provenance: Provenance { offset: 41, epoch: 3, timestamp: 1_000 },
            ..Image::default()
        };
        let bytes = snapshot::encode(&image, &Contents::default(), 1_000).expect("a snapshot");
        assert_eq!(repair(&Disk, dir, &backup).expect("nothing there"), None);
        let id = SnapshotId::from_provenance(image.provenance);
        snapshot::write(&Disk, dir, id, &bytes).expect("written");
        assert_eq!(repair(&Disk, dir, &backup).expect("sound"), Some(id));
        refresh(&Disk, dir, id, &backup);
        assert_eq!(backup.load(), Some((id, bytes.clone())));

        let path = dir.join(id.file_name());
        let mut damaged = bytes.to_vec();
        let middle = damaged.len() / 2;
        damaged[middle] ^= 1;
        std::fs::write(&path, &damaged).expect("written");
        assert_eq!(repair(&Disk, dir, &backup).expect("repaired"), Some(id));
        assert_eq!(std::fs::read(&path).expect("read"), bytes);

        // An empty backup, or one of another snapshot, is useless, and is replaced.
        std::fs::remove_dir_all(dir.join(vltava_metadata::store::STORE_DIR)).expect("removed");
        std::fs::write(dir.join(vltava_metadata::store::STORE_DIR), b"nonsense").expect("written");
        std::fs::write(&path, &damaged).expect("written");
        let error = repair(&Disk, dir, &backup).expect_err("refused").to_string();
        assert!(error.contains(&*path.to_string_lossy()) && error.contains("Restore"), "{error}");
        std::fs::remove_file(dir.join(vltava_metadata::store::STORE_DIR)).expect("removed");
        std::fs::write(&path, &bytes).expect("written");
        refresh(&Disk, dir, id, &backup);
        assert_eq!(backup.load(), Some((id, bytes)));
    }
}
