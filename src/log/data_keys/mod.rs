//! `encryption-keys`: the data keys of a partition's encrypted segments, wrapped by master keys.
//!
//! This is envelope encryption: each segment is encrypted with a random *data key* of its own,
//! which is stored *wrapped* (encrypted) by a *master key* that the operator supplies.
//!
//! ```text
//! 1 5be90a13 4711 9f3a01c2 CKr…Zw== orders-2026
//! │ │        │    │        │        ╰ master key
//! │ │        │    │        ╰ wrapped key
//! │ │        │    ╰ id
//! │ │        ╰ first offset of the segment
//! │ ╰ crc of what follows
//! ╰ format
//! ```
//!
//! Each encrypted batch names the id of its key. A segment has one key, or none if it is plain. So a topic's setting
//! may change at any time: the next append begins a new segment. Each line stands alone, and a damaged one concerns its
//! own segment only.
//!
//! The writer appends a line before the first batch that needs it, and the next flush syncs it with the records. If the
//! line is lost in a power loss, recovery drops the batches too: they were never acknowledged as durable. All other
//! changes write a new file, which is durable before it replaces the old one; that happens on threads that may wait for
//! the disk.
//!
//! A log without encrypted batches has no such file, and pays one atomic load for each read.

mod moving;
mod upkeep;

use std::collections::HashMap;
use std::fmt::Write;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};

pub(crate) use moving::{gather, rebind};
pub use upkeep::KeysTask;

use crate::encryption::{DataKey, KeyError, MasterKeys, is_encrypted, key_id};
use crate::files::disk::Disk;
use crate::files::{Durability, page_cache, write_new};
use crate::names::{self, Directory};
use crate::scan::{ScanError, Scanner};
use crate::segment::{Place, Segment};
use vltava_protocol::error::{ApiError, Error, ErrorCode};
use vltava_protocol::random;
use vltava_protocol::types::{Offset, TopicPartition};
use vltava_protocol::wire::records::{Batch, BatchHeader, checksum, split};

/// The prefix of each line: the format version, of which there is only one.
const FORMAT: &str = "1 ";
/// The most unwrapped data keys cached for readers. Beyond that, all must be unwrapped again.
const OPEN_MAX: usize = 64;

/// A wrapped data key.
#[derive(Clone, Debug)]
struct Line {
    base_offset: Offset,
    id: u32,
    wrapped: Vec<u8>,
    master: Arc<str>,
    /// A claim held by the compaction that writes with this key. Until it ends, no segment of the log refers to the
    /// key.
    claim: Weak<()>,
}

impl Line {
    /// Parses a line of the file; `None` if it is damaged or of another format.
    fn parse(text: &str) -> Option<Self> {
        let (crc, rest) = text.strip_prefix(FORMAT)?.split_once(' ')?;
        // Check the crc: a power loss may leave a partly written line in the key file.
        if u32::from_str_radix(crc, 16).ok()? != checksum(rest.as_bytes()) {
            return None;
        }

        let mut words = rest.splitn(4, ' ');
        let base_offset = words.next()?.parse().ok()?;
        let id = u32::from_str_radix(words.next()?, 16).ok()?;
        let wrapped = BASE64_STANDARD.decode(words.next()?).ok()?;
        let master = Arc::from(words.next()?);
        Some(Self { base_offset, id, wrapped, master, claim: Weak::new() })
    }

    /// Appends this line to `text`.
    fn write(&self, text: &mut String) {
        let id = self.id;
        let wrapped = BASE64_STANDARD.encode(&self.wrapped);
        let rest = format!("{} {id:08x} {wrapped} {}", self.base_offset, self.master);
        writeln!(text, "{FORMAT}{:08x} {rest}", checksum(rest.as_bytes()))
            .expect("writing to a String cannot fail");
    }
}

/// The parsed content of a log's `encryption-keys` file.
#[derive(Debug, Default)]
struct Table {
    lines: Vec<Line>,
    /// Lines of another format, or damaged ones. They are kept byte for byte: their keys exist nowhere else, and a
    /// flipped bit can still be corrected.
    unreadable_lines: Vec<Vec<u8>>,
    /// The length of the file in bytes.
    len: u64,
    /// Whether the file ends with a newline.
    ends_with_newline: bool,
    /// Counts changes to the lines of the key file.
    changes: u64,
    /// The cache of unwrapped data keys, by id.
    unwrapped: HashMap<u32, Arc<DataKey>>,
}

impl Table {
    fn parse(bytes: &[u8]) -> Self {
        let mut table = Self {
            len: bytes.len() as u64,
            ends_with_newline: bytes.ends_with(b"\n"),
            ..Self::default()
        };
        for line in bytes.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
            match std::str::from_utf8(line).ok().and_then(Line::parse) {
                Some(line) => table.lines.push(line),
                None => table.unreadable_lines.push(line.to_owned()),
            }
        }
        table
    }

    /// The content of the file: the unreadable lines first, then the keys.
    fn bytes(&self) -> Vec<u8> {
        let mut text = String::new();
        for line in &self.lines {
            line.write(&mut text);
        }
        let unreadable = self.unreadable_lines.iter().flat_map(|line| line.iter().chain(b"\n"));
        unreadable.copied().chain(text.bytes()).collect()
    }

    fn find(&self, id: u32) -> Option<&Line> {
        self.lines.iter().find(|line| line.id == id)
    }

    /// An id that no key has.
    fn unused_id(&self) -> u32 {
        loop {
            let [a, b, c, d, ..] = random::entropy();
            let id = u32::from_be_bytes([a, b, c, d]);
            if self.find(id).is_none() {
                return id;
            }
        }
    }
}

/// The log's most recent encryption state, according to the key file.
#[derive(Debug)]
pub(crate) struct LastKeys {
    /// The master key of the newest data key.
    pub(crate) master: Option<Arc<str>>,
    /// The first offset of the last segment with a key.
    pub(crate) base_offset: Option<Offset>,
    /// Whether there are lines that cannot be read.
    pub(crate) has_damaged: bool,
}

/// The data keys of one log.
#[derive(Debug)]
pub(crate) struct DataKeys {
    pub(crate) masters: MasterKeys,
    partition: String,
    /// Whether the log may have encrypted batches.
    in_use: AtomicBool,
    /// The parsed key file; none until it is needed. Boxed, because most logs never need it.
    table: Mutex<Option<Box<Table>>>,
    /// Held while the key file is rewritten.
    storing: Mutex<()>,
    /// The last data key that could not be unwrapped: the count of changes of the master keys at that time, the first
    /// offset of its segment, and its master key.
    pub(crate) locked: Mutex<Option<(u64, Offset, Arc<str>)>>,
}

impl DataKeys {
    pub(crate) fn new(masters: MasterKeys, partition: &TopicPartition) -> Self {
        Self {
            masters,
            partition: names::partition(partition),
            in_use: AtomicBool::new(false),
            table: Mutex::default(),
            storing: Mutex::default(),
            locked: Mutex::default(),
        }
    }

    /// Whether the log may have encrypted batches.
    pub(crate) fn in_use(&self) -> bool {
        self.in_use.load(Ordering::Acquire)
    }

    /// Records that an encrypted batch, or the key file, was found.
    pub(crate) fn mark_in_use(&self) {
        self.in_use.store(true, Ordering::Release);
    }

    /// Whether the master keys are unchanged since `key` was unwrapped.
    pub(crate) fn is_current(&self, key: &DataKey) -> bool {
        key.is_current(&self.masters)
    }

    /// The associated data that binds a wrapped key to its partition, so that it cannot be unwrapped in another.
    fn context(&self, base_offset: Offset, id: u32) -> String {
        format!("{} {base_offset} {id:08x}", self.partition)
    }
}

impl Place {
    fn keys_path(&self) -> PathBuf {
        self.dir().join(names::ENCRYPTION_KEYS)
    }

    /// Locks the table of keys, and reads its file on first use.
    fn table(&self) -> Result<MappedMutexGuard<'_, Table>, Error> {
        // The writer holds the lock while it adds a key to the file.
        let mut table = match self.data_keys.table.try_lock() {
            Some(table) => table,
            None => page_cache::may_wait().map(|()| self.data_keys.table.lock())?,
        };
        if table.is_none() {
            let path = self.keys_path();
            let read = match self.files.read(&path) {
                Ok(bytes) => Table::parse(&bytes),
                Err(error) if error.kind() == io::ErrorKind::NotFound => Table::default(),
                Err(error) => return Err(Error::io(path.display())(error)),
            };
            *table = Some(Box::new(read));
        }
        Ok(MutexGuard::map(table, |table| &mut **table.get_or_insert_default()))
    }

    /// The log's latest encryption state; none for a log without encrypted batches, at the cost of one atomic load.
    pub(crate) fn last_keys(&self) -> Result<Option<LastKeys>, Error> {
        if !self.data_keys.in_use() {
            return Ok(None);
        }
        let table = self.table()?;
        Ok(Some(LastKeys {
            master: table.lines.last().map(|line| line.master.clone()),
            base_offset: table.lines.iter().map(|line| line.base_offset).max(),
            has_damaged: !table.unreadable_lines.is_empty(),
        }))
    }

    /// Whether the file has a key of this id.
    pub(crate) fn has_data_key(&self, id: u32) -> Result<bool, Error> {
        Ok(self.table()?.find(id).is_some())
    }

    /// Returns the data key `id`, unwrapped.
    ///
    /// # Errors
    /// `Io`, or `Corrupt` if the key is not in the file. If only its master key is missing, the
    /// records are intact, so the error is an `Api` one: `KAFKA_STORAGE_ERROR` while Vault has not
    /// given the master key, and otherwise `CORRUPT_MESSAGE`.
    pub(crate) fn data_key(&self, id: u32) -> Result<Arc<DataKey>, Error> {
        let keys = &self.data_keys;
        let mut table = self.table()?;
        if let Some(cached) = table.unwrapped.get(&id).filter(|cached| keys.is_current(cached)) {
            return Ok(cached.clone());
        }

        // Drop the keys that were unwrapped before the master keys last changed: a key whose master
        // key was destroyed must not stay in memory.
        table.unwrapped.retain(|_, cached| keys.is_current(cached));

        let unreadable = |why: &str| {
            format!("records of {} are encrypted and cannot be read: {why}", keys.partition)
        };
        let path = self.keys_path();
        let line = table.find(id).ok_or_else(|| {
            Error::Corrupt(unreadable(&format!(
                "there is no data key {id:08x} in {}",
                path.display()
            )))
        })?;

        // The key was wrapped with this context, so it cannot be unwrapped for another partition.
        let context = keys.context(line.base_offset, id);
        let masters_version = keys.masters.changes();
        let opened = DataKey::open(&keys.masters, &line.master, id, &context, &line.wrapped);
        if opened.is_err() {
            // Remember the missing master key, so that `PartitionView::locked_by` can report it.
            // The version tells which set of master keys lacked it.
            *keys.locked.lock() = Some((masters_version, line.base_offset, line.master.clone()));
        }
        let opened = Arc::new(opened.map_err(|error| match error {
            KeyError::Lost(why) => ApiError::new(ErrorCode::CorruptMessage, unreadable(&why)),
            KeyError::Unavailable(why) => {
                let text = format!("records of {} cannot be read now: {why}", keys.partition);
                ApiError::new(ErrorCode::KafkaStorageError, text)
            }
        })?);

        // Limit the cache in the simplest way: a key that is needed again is unwrapped again.
        if table.unwrapped.len() >= OPEN_MAX {
            table.unwrapped.clear();
        }
        table.unwrapped.insert(id, opened.clone());
        Ok(opened)
    }

    /// Creates a data key for the segment at `base_offset`, wraps it with the master key `master`,
    /// and appends it to the key file. The file is not synced here: the caller must see to it that
    /// it is synced together with the records.
    pub(crate) fn add_data_key(
        &self,
        base_offset: Offset,
        master: &Arc<str>,
    ) -> Result<Arc<DataKey>, Error> {
        let mut table = self.table()?;
        // Only a compaction's key needs a claim to protect it from removal.
        let no_claim = Weak::new();
        let (key, line) = self.new_line(&table, base_offset, master, no_claim)?;
        // A crash may have torn the file's last line, which must not run into the new one.
        let has_torn_line = table.len > 0 && !table.ends_with_newline;
        let mut text = String::from(if has_torn_line { "\n" } else { "" });
        line.write(&mut text);

        let path = self.keys_path();
        let file = match self.files.open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.files.create(&path),
            opened => opened,
        }
        .map_err(Error::io(path.display()))?;
        if let Err(error) = file.write_at(text.as_bytes(), table.len) {
            // Cut off the partial line; if that fails, it is overwritten or skipped as damaged.
            let _ = file.truncate(table.len);
            return Err(Error::io(path.display())(error));
        }
        drop(file);

        table.len += text.len() as u64;
        table.ends_with_newline = true;
        Ok(self.add(&mut table, key, line))
    }

    /// Creates a durable data key for a compacted segment. The caller holds the returned claim until the segment has
    /// replaced the old ones, or is abandoned. Waits for the disk.
    pub(crate) fn claim_data_key(
        &self,
        base_offset: Offset,
        master: &Arc<str>,
    ) -> Result<(Arc<DataKey>, Arc<()>), Error> {
        let claim = Arc::new(());
        let key = {
            let mut table = self.table()?;
            let (key, line) = self.new_line(&table, base_offset, master, Arc::downgrade(&claim))?;
            self.add(&mut table, key, line)
        };
        self.store_keys()?;
        Ok((key, claim))
    }

    /// Generates a data key with an id that `table` does not have, and the line that stores it.
    fn new_line(
        &self,
        table: &Table,
        base_offset: Offset,
        master: &Arc<str>,
        claim: Weak<()>,
    ) -> Result<(DataKey, Line), Error> {
        let keys = &self.data_keys;
        let id = table.unused_id();
        let context = keys.context(base_offset, id);
        let (key, wrapped) =
            DataKey::create(&keys.masters, master, id, &context).map_err(|why| {
                let text = format!("cannot encrypt {}: {why}", keys.partition);
                Error::from(ApiError::new(ErrorCode::KafkaStorageError, text))
            })?;
        Ok((key, Line { base_offset, id, wrapped, master: master.clone(), claim }))
    }

    /// Adds a new key to the table in memory.
    fn add(&self, table: &mut Table, key: DataKey, line: Line) -> Arc<DataKey> {
        let key = Arc::new(key);
        table.unwrapped.insert(line.id, key.clone());
        table.lines.push(line);
        table.changes += 1;
        // Set before the first batch is written, so that a reader that finds the batch knows that it may be encrypted.
        self.data_keys.mark_in_use();
        key
    }

    /// Rewrites the key file, and makes it durable. Blocks on the disk.
    ///
    /// The table is not locked during the sync. If the writer adds a key meanwhile, the file is
    /// written once more.
    pub(crate) fn store_keys(&self) -> Result<(), Error> {
        let _storing = self.data_keys.storing.lock();
        loop {
            let (bytes, changes) = {
                let table = self.table()?;
                (table.bytes(), table.changes)
            };
            let path = self.keys_path();
            let temporary = path.with_extension("tmp");
            let failed = |error| Error::io(path.display())(error);
            write_new(&*self.files, &temporary, &bytes, Durability::Content).map_err(failed)?;

            let mut table = self.table()?;
            if table.changes == changes {
                self.files.rename(&temporary, &path).map_err(failed)?;
                table.len = bytes.len() as u64;
                table.ends_with_newline = true;
                drop(table);
                return self.files.fsync_dir(&self.dir()).map_err(failed);
            }
        }
    }

    /// Appends the plain form of stored batches to `out`. After an error, the batches before the unreadable one are in
    /// `out`.
    pub(crate) fn decrypt(&self, stored: &[u8], out: &mut Vec<u8>) -> Result<(), Error> {
        let mut key: Option<Arc<DataKey>> = None;
        for batch in split(stored) {
            let batch = batch.map_err(|error| Error::Corrupt(error.to_string()))?;
            if !is_encrypted(batch.header()) {
                out.extend_from_slice(batch.bytes());
                continue;
            }
            let id = key_id(batch.bytes()).unwrap_or_default();
            let key = match &mut key {
                Some(key) if key.id() == id => key,
                other => other.insert(self.data_key(id)?),
            };
            if !key.decrypt(&batch, out) {
                return Err(self.tampered_error(batch.header()));
            }
        }
        Ok(())
    }

    fn tampered_error(&self, header: &BatchHeader) -> Error {
        Error::Corrupt(format!(
            "{}: the encrypted batch at offset {} was changed since it was written, and is not served",
            self.dir().display(),
            header.base_offset
        ))
    }

    /// The plain form of a batch. `buffer` gets it if the stored one is encrypted.
    pub(crate) fn plain<'b>(
        &self,
        stored: Batch<'b>,
        buffer: &'b mut Vec<u8>,
    ) -> Result<Batch<'b>, Error> {
        if !is_encrypted(stored.header()) {
            return Ok(stored);
        }
        buffer.clear();
        self.decrypt(stored.bytes(), buffer)?;
        Batch::parse(buffer).ok().flatten().ok_or_else(|| self.tampered_error(stored.header()))
    }
}

impl Segment {
    /// The id of the data key of the segment's batches; none if they are unencrypted, or the segment is empty.
    pub(crate) fn data_key_id(self: &Arc<Self>) -> io::Result<Option<u32>> {
        let mut front = [0; BatchHeader::SIZE + 4];
        let read = self.file()?.read_at(&mut front, 0)?;
        if self.size() == 0 {
            return Ok(None);
        }

        let front = front.get(..read).unwrap_or_default();
        match BatchHeader::parse(front) {
            Ok(Some(header)) if is_encrypted(&header) => Ok(key_id(front)),
            _ => Ok(None),
        }
    }

    /// Whether the segment's first batch has a correct crc. Only then is [`Segment::data_key_id`] reliable.
    pub(crate) fn has_valid_first_batch(self: &Arc<Self>) -> io::Result<bool> {
        let file = self.file()?;
        let mut scanner = Scanner::headers(&*file, 0, self.size(), self.base_offset());
        let first = scanner.next_header().and_then(|located| located.ok_or(ScanError::Short));
        match first.and_then(|located| Ok(scanner.batch(&located)?.check_crc()?)) {
            Err(ScanError::Io(error)) => Err(error),
            checked => Ok(checked.is_ok()),
        }
    }
}

/// The data keys of a partition's directory, for a tool that reads files without opening the log.
#[derive(Debug)]
pub struct KeyReader(Arc<Place>);

impl KeyReader {
    /// The keys in `dir`; none if it is neither a partition's directory nor a folder of records that were cut from one.
    pub fn open(dir: &Path, masters: MasterKeys) -> Option<Self> {
        let is_kept_folder = crate::kept::Kind::parse_folder(dir.file_name()?.to_str()?).is_some();
        let partition_dir = if is_kept_folder { dir.parent()? } else { dir };
        let (Directory::Partition(partition)
        | Directory::Future(partition)
        | Directory::Stray(partition)
        | Directory::Deleted(partition)) = names::directory(partition_dir.file_name()?.to_str()?)
        else {
            return None;
        };
        let data_keys = DataKeys::new(masters, &partition);
        Some(Self(Place::new(Arc::new(Disk), Arc::default(), dir.to_owned(), data_keys)))
    }

    /// The plain form of an encrypted batch.
    pub fn decrypt(&self, stored: &Batch<'_>) -> Result<Vec<u8>, Error> {
        let mut plain = Vec::new();
        self.0.decrypt(stored.bytes(), &mut plain)?;
        Ok(plain)
    }
}
