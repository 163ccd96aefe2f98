//! Keeps a backup of the latest snapshot in sled, beside the segment files: its ACLs one by one, and the rest in
//! pieces.
//!
//! The metadata log and its `.checkpoint` files are authoritative. A backup that is missing, old or damaged is
//! replaced. No other module uses sled.
//!
//! ```text
//! tree "image"   "id"                      format u8 | offset i64 | epoch i32 | pieces u32 | crc-32c u32, big endian
//!                offset i64, piece u32     a piece of the snapshot's bytes
//! tree "acls"    id, 16 bytes              the record as in the metadata log
//! ```
//!
//! In format 1 the stored chunks are the whole snapshot. In format 2 they lack the ACLs, which are written only when
//! they change; the crc covers both. An unfinished backup has a wrong crc. That is harmless: only the backup of the
//! latest snapshot is of use, and that snapshot's file is durable first.
//!
//! sled keeps large nodes in files of their own (`blobs`), and forgets to remove them when it is closed. Nor does it
//! give its memory back then. So the database stays open, and the pieces are small.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes};
use parking_lot::Mutex;

use crate::acls::AclsImage;
use crate::image::Image;
use crate::records::acl_record;
use crate::snapshot::{self, SnapshotId};
use vltava_protocol::acl::Acl;
use vltava_protocol::error::Error;
use vltava_protocol::types::{Millis, Uuid};
use vltava_protocol::wire::records::{BatchHeader, checksum};
use vltava_protocol::wire::stored::metadata::MetadataRecord;

/// The directory of the database within the directory of the metadata log.
pub const STORE_DIR: &str = "metadata.sled";

/// The two formats of a backup: see the module's header.
const WHOLE: u8 = 1;
const WITHOUT_ACLS: u8 = 2;
/// The size of a snapshot chunk. A sled node has about 16 values, and becomes a separate blob file at 128 KiB.
const PIECE_BYTES: usize = 4 << 10;
/// The database is rebuilt if it exceeds this many times the snapshot's size, plus [`SLACK_BYTES`].
const GROWTH_MAX: u64 = 6;
const SLACK_BYTES: u64 = 8 << 20;
const CACHE_BYTES: u64 = 1 << 20;
const LOCK_TRIES_MAX: usize = 200;
const LOCK_RETRY_AFTER: Duration = Duration::from_millis(5);

/// The backup in one directory. Its calls wait for the disk, so they belong on a thread for blocking work.
#[derive(Clone, Debug)]
pub struct SnapshotBackup {
    path: PathBuf,
    /// The sled database, open from its first use until the last clone is dropped.
    db: Arc<Mutex<Option<sled::Db>>>,
}

impl SnapshotBackup {
    /// The backup in `dir`, the directory of the metadata log. Opens nothing yet.
    pub fn new(dir: &Path) -> Self {
        Self { path: dir.join(STORE_DIR), db: Arc::default() }
    }

    /// Replaces the backup by `snapshot`, which is the snapshot of `image`. A database that cannot be used, or that has
    /// grown too much, is rebuilt.
    pub fn save(&self, image: &Image, snapshot: &[u8]) -> Result<(), Error> {
        // The snapshot in its stored form: the ACLs one by one, and the rest.
        let parts = Parts::split(image, snapshot)?;
        let mut db = self.db.lock();
        // Try to update the database in place. But if it is closed and has files in `blobs`, which
        // earlier releases have left behind, do not even open it: only a rebuild removes those.
        let must_rebuild = db.is_none() && self.has_blobs();
        if !must_rebuild {
            let saved = self.with_database(&mut db, |db| {
                parts.save(db)?;
                db.size_on_disk()
            });
            match saved {
                Ok(size) if size <= GROWTH_MAX * snapshot.len() as u64 + SLACK_BYTES => {
                    return Ok(());
                }
                Ok(size) => tracing::debug!(
                    size,
                    "the backup of the metadata snapshot has grown too large; rebuilding it"
                ),
                Err(error) => {
                    tracing::warn!(%error, "cannot update the backup of the metadata snapshot; rebuilding it")
                }
            }
        }

        // Rebuild the database from nothing. It is closed before its files are removed.
        *db = None;
        std::fs::remove_dir_all(&self.path).map_err(Error::io(self.path.display()))?;
        self.with_database(&mut db, |db| parts.save(db))
    }

    /// The latest stored snapshot; none if it is missing or damaged.
    pub fn load(&self) -> Option<(SnapshotId, Bytes)> {
        let mut db = self.db.lock();
        if !self.path.exists() {
            return None;
        }
        let parts = self.with_database(&mut db, Parts::load).ok().flatten();
        if parts.is_none() || self.has_blobs() {
            // Close the database, so that the next save reopens or rebuilds it.
            *db = None;
        }
        parts?.into_snapshot()
    }

    /// Whether the backup is that of the snapshot `id`, and has no leftover blobs.
    pub fn has(&self, id: SnapshotId) -> bool {
        !self.has_blobs() && self.load().is_some_and(|(copied, _)| copied == id)
    }

    /// Whether sled's `blobs` directory has files, which earlier releases left behind with each snapshot.
    fn has_blobs(&self) -> bool {
        std::fs::read_dir(self.path.join("blobs")).is_ok_and(|mut blobs| blobs.next().is_some())
    }

    /// Opens the database. After a close, a thread of sled releases the lock a moment later.
    fn open(&self) -> Result<sled::Db, sled::Error> {
        let config = sled::Config::new()
            .path(&self.path)
            .mode(sled::Mode::LowSpace)
            .cache_capacity(CACHE_BYTES)
            .flush_every_ms(None);
        for _ in 1..LOCK_TRIES_MAX {
            match config.open() {
                Err(error) if may_be_locked(&error) => std::thread::sleep(LOCK_RETRY_AFTER),
                opened => return opened,
            }
        }
        config.open()
    }

    /// Runs `work` with the sled database. `open` holds the database between calls: it is opened if
    /// `open` is `None`, and is closed after an error. sled panics over damaged files, so a panic
    /// is an error too.
    fn with_database<T>(
        &self,
        open: &mut Option<sled::Db>,
        work: impl FnOnce(&sled::Db) -> Result<T, sled::Error>,
    ) -> Result<T, Error> {
        // Reopen the database if the operator has removed its directory.
        let mut db = open.take();
        if db.is_some() && !self.path.is_dir() {
            db = None;
        }

        let run = || {
            let db = match db {
                Some(db) => db,
                None => self.open()?,
            };
            work(&db).map(|value| (db, value))
        };
        match catch_unwind(AssertUnwindSafe(run)) {
            Ok(Ok((db, value))) => {
                *open = Some(db);
                Ok(value)
            }
            Ok(Err(error)) => Err(Error::Corrupt(format!("{}: {error}", self.path.display()))),
            Err(_) => Err(Error::Corrupt(format!("{}: cannot be opened", self.path.display()))),
        }
    }
}

/// Whether another process or thread may have locked the database. sled reports that with a kind of error that the
/// operating system never gives.
fn may_be_locked(error: &sled::Error) -> bool {
    matches!(error, sled::Error::Io(error) if error.kind() == std::io::ErrorKind::Other)
}

fn piece_key(offset: i64, piece: u32) -> [u8; 12] {
    let mut key = [0; 12];
    key[..8].copy_from_slice(&offset.to_be_bytes());
    key[8..].copy_from_slice(&piece.to_be_bytes());
    key
}

/// The time at which a snapshot was made.
fn made_at(snapshot: &[u8]) -> Millis {
    BatchHeader::parse(snapshot).ok().flatten().map_or(0, |header| header.max_timestamp)
}

/// A snapshot in the form in which it is stored.
struct Parts {
    id: SnapshotId,
    /// The snapshot without `acls`.
    rest: Bytes,
    /// The records of the ACLs, by their ids.
    acls: Vec<(Uuid, Bytes)>,
}

impl Parts {
    /// Takes the ACLs out of `snapshot`, which is the snapshot of `image`.
    fn split(image: &Image, snapshot: &[u8]) -> Result<Self, Error> {
        let mut acls = Vec::new();
        for (id, acl) in image.acls.by_id() {
            let record = MetadataRecord::AccessControlEntry(acl_record(*id, acl)).encode(0);
            acls.push((*id, record.map_err(|error| Error::Corrupt(error.to_string()))?));
        }
        acls.sort_unstable_by_key(|(id, _)| *id.as_bytes());

        let rest = if acls.is_empty() {
            Bytes::copy_from_slice(snapshot)
        } else {
            let others = Image { acls: AclsImage::default(), ..image.clone() };
            let contents = snapshot::decode(snapshot, |_| Ok(()))?;
            snapshot::encode(&others, &contents, made_at(snapshot))?
        };
        Ok(Self { id: SnapshotId::from_provenance(image.provenance), rest, acls })
    }

    /// Reassembles the full snapshot from its ACL records and the remaining bytes.
    fn into_snapshot(self) -> Option<(SnapshotId, Bytes)> {
        if self.acls.is_empty() {
            return Some((self.id, self.rest));
        }

        let (mut image, contents) = snapshot::image(&self.rest, self.id).ok()?;
        for (id, record) in self.acls {
            let MetadataRecord::AccessControlEntry(record) = MetadataRecord::decode(record).ok()?
            else {
                return None;
            };
            image.acls.insert(id, Acl::from(&record));
        }
        Some((self.id, snapshot::encode(&image, &contents, made_at(&self.rest)).ok()?))
    }

    fn crc(&self) -> u32 {
        let acls: Vec<&[u8]> = self.acls.iter().map(|(_, record)| &**record).collect();
        // The crc of no bytes is 0, so without ACLs this is the plain crc of the snapshot.
        checksum(&self.rest) ^ checksum(&acls.concat())
    }

    /// Writes the parts into the database, the entry that describes them last, and flushes it.
    fn save(&self, db: &sled::Db) -> Result<(), sled::Error> {
        let tree = db.open_tree("image")?;
        // Clear the sled tree first, so that the new snapshot chunks reuse the space of the old ones.
        tree.clear()?;
        let mut pieces = 0;
        for bytes in self.rest.chunks(PIECE_BYTES) {
            tree.insert(piece_key(self.id.offset, pieces), bytes)?;
            pieces += 1;
        }
        self.save_acls(&db.open_tree("acls")?)?;

        let mut entry = Vec::with_capacity(21);
        entry.put_u8(if self.acls.is_empty() { WHOLE } else { WITHOUT_ACLS });
        entry.put_i64(self.id.offset);
        entry.put_i32(self.id.epoch);
        entry.put_u32(pieces);
        entry.put_u32(self.crc());
        tree.insert("id", entry)?;
        db.flush()?;
        Ok(())
    }

    /// Makes `tree` have exactly these ACLs, and writes only those that differ.
    fn save_acls(&self, tree: &sled::Tree) -> Result<(), sled::Error> {
        for key in tree.iter().keys() {
            let key = key?;
            if self.acls.binary_search_by(|(id, _)| id.as_bytes()[..].cmp(&key[..])).is_err() {
                tree.remove(key)?;
            }
        }

        for (id, record) in &self.acls {
            if tree.get(id.as_bytes())?.as_deref() != Some(&record[..]) {
                tree.insert(id.as_bytes(), &record[..])?;
            }
        }
        Ok(())
    }

    /// Reads the stored snapshot from the database, in its two parts: the ACLs, and the rest.
    /// Returns `None` if anything is missing, or if the crc does not match.
    fn load(db: &sled::Db) -> Result<Option<Self>, sled::Error> {
        let tree = db.open_tree("image")?;
        let Some(entry) = tree.get("id")? else { return Ok(None) };
        let Some((format, id, piece_count, crc)) = parse_entry(&entry) else { return Ok(None) };

        let mut rest = Vec::new();
        for index in 0..piece_count {
            let Some(piece) = tree.get(piece_key(id.offset, index))? else { return Ok(None) };
            rest.extend_from_slice(&piece);
        }

        let mut acls = Vec::new();
        let acl_tree = db.open_tree("acls")?;
        for acl in &acl_tree {
            // Only format 2 stores the ACLs apart. In format 1 the pieces have everything, and any
            // ACLs here are leftovers.
            if format != WITHOUT_ACLS {
                break;
            }
            let (id, record) = acl?;
            let Ok(id) = <[u8; 16]>::try_from(&*id) else { return Ok(None) };
            acls.push((Uuid::from_bytes(id), Bytes::copy_from_slice(&record)));
        }

        let parts = Self { id, rest: rest.into(), acls };
        Ok((parts.crc() == crc).then_some(parts))
    }
}

/// Parses the entry `id`: the format, the snapshot's id, the number of pieces, and the crc.
fn parse_entry(entry: &[u8]) -> Option<(u8, SnapshotId, u32, u32)> {
    let (&[format @ (WHOLE | WITHOUT_ACLS)], rest) = entry.split_first_chunk()? else {
        return None;
    };
    let (offset, rest) = rest.split_first_chunk()?;
    let (epoch, rest) = rest.split_first_chunk()?;
    let (pieces, crc) = rest.split_first_chunk()?;
    let id = SnapshotId { offset: i64::from_be_bytes(*offset), epoch: i32::from_be_bytes(*epoch) };
    Some((format, id, u32::from_be_bytes(*pieces), u32::from_be_bytes(crc.try_into().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_is_told_from_an_error_of_the_system() {
        let dir = tempfile::tempdir().unwrap();
        let _open = sled::open(dir.path()).unwrap();
        assert!(may_be_locked(&sled::open(dir.path()).unwrap_err()));
        assert!(!may_be_locked(&sled::open(dir.path().join("db")).unwrap_err()));
    }
}
