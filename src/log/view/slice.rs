//! A run of batches that a read has found, and the ways to get its bytes.

use std::io;
use std::sync::Arc;

use bytes::Bytes;

use crate::files::{File, read_exact_at};
use crate::segment::Place;
use crate::verify::Origin;
use vltava_protocol::error::Error;
use vltava_runtime::system::{PinnedPages, system};

/// Below this size, the extra system calls for lending cached pages to a socket cost more than a
/// copy.
const LENT_BYTES_MIN: usize = 64 << 10;

/// A run of whole batches, in a file or in memory.
#[derive(Clone, Debug)]
pub struct RecordsSlice {
    /// The position of the first batch, in bytes.
    pub position: u64,
    /// The length in bytes.
    pub len: usize,
    pub(super) form: Form,
    /// Present if the file is a segment's.
    pub(super) origin: Option<Arc<Origin>>,
}

/// The form of the batches of a slice. Its file stays open as long as the slice exists.
#[derive(Clone, Debug)]
pub(super) enum Form {
    /// The batches are in this file, as they are served.
    Plain(Arc<dyn File>),
    /// The batches are in this file, and some may be encrypted with this partition directory's data keys.
    Encrypted(Arc<dyn File>, Arc<Place>),
    /// Unencrypted batches in memory: decrypted ones, or those of a remote segment.
    InMemory(Bytes),
}

impl RecordsSlice {
    /// Plain batches in a file.
    pub const fn new(file: Arc<dyn File>, position: u64, len: usize) -> Self {
        Self { position, len, form: Form::Plain(file), origin: None }
    }

    /// Plain batches in memory.
    pub const fn in_memory(bytes: Bytes) -> Self {
        Self { position: 0, len: bytes.len(), form: Form::InMemory(bytes), origin: None }
    }

    /// The file, unless the batches are in memory.
    pub const fn file(&self) -> Option<&Arc<dyn File>> {
        match &self.form {
            Form::Plain(file) | Form::Encrypted(file, _) => Some(file),
            Form::InMemory(_) => None,
        }
    }

    /// Whether batches may be encrypted: see [`decrypt`].
    pub const fn is_encrypted(&self) -> bool {
        matches!(self.form, Form::Encrypted(..))
    }

    /// The batches, if they are in memory.
    pub const fn bytes(&self) -> Option<&Bytes> {
        if let Form::InMemory(bytes) = &self.form { Some(bytes) } else { None }
    }

    /// Appends the plain batches to `out`.
    pub fn read_into(&self, out: &mut Vec<u8>) -> io::Result<()> {
        match &self.form {
            Form::Plain(_) if out.is_empty() => self.read_file(out),
            Form::Plain(_) => {
                let mut more = Vec::new();
                self.read_file(&mut more)?;
                out.extend(more);
                Ok(())
            }
            Form::Encrypted(_, place) => {
                let mut stored = Vec::new();
                self.read_file(&mut stored)?;
                place.decrypt(&stored, out).map_err(|error| match error {
                    Error::Io(error) => error,
                    error => io::Error::new(io::ErrorKind::InvalidData, error.to_string()),
                })
            }
            Form::InMemory(bytes) => {
                out.extend_from_slice(bytes);
                Ok(())
            }
        }
    }

    /// Reads whole batches from byte `from` of the slice on, until they have `room` bytes, and checks them. They are
    /// then at the front of `buffer`, and the result is their length. Encrypted batches stay encrypted.
    ///
    /// # Errors
    /// `InvalidData` if they must not be served. Another read of the log then gives the right answer.
    pub fn read_piece(&self, from: usize, room: usize, buffer: &mut Vec<u8>) -> io::Result<usize> {
        self.read_holding(from, room, buffer, None)
    }

    /// Like [`RecordsSlice::read_piece`], and also gives the pages that were checked, if a socket may have them.
    pub fn lend_piece(
        &self,
        from: usize,
        room: usize,
        buffer: &mut Vec<u8>,
    ) -> io::Result<(usize, Option<Box<dyn PinnedPages + '_>>)> {
        let is_worth_lending = self.origin.is_some() && self.len - from >= LENT_BYTES_MIN;
        let mut loan = match self.file() {
            Some(file) if is_worth_lending && file.can_lend() => {
                file.as_std().and_then(|file| system().loan(file, self.position + from as u64))
            }
            _ => None,
        };
        let len =
            self.read_holding(from, room, buffer, loan.as_deref_mut().map(|loan| loan as _))?;
        Ok((len, loan))
    }

    /// Does the work of [`RecordsSlice::read_piece`], and pins the pages that it reads in `loan`. A
    /// file that is not a segment is read to the end of the slice, without a check.
    fn read_holding(
        &self,
        from: usize,
        room: usize,
        buffer: &mut Vec<u8>,
        loan: Option<&mut dyn PinnedPages>,
    ) -> io::Result<usize> {
        let range = self.position + from as u64..self.position + self.len as u64;
        let file = &**self.file().ok_or(io::ErrorKind::Unsupported)?;
        let Some(origin) = &self.origin else {
            buffer.resize(self.len - from, 0);
            read_exact_at(file, buffer, range.start)?;
            return Ok(buffer.len());
        };

        let len = origin.read(file, range, room, buffer, loan)?;
        if !self.is_encrypted() && origin.segment.place().data_keys.in_use() {
            let why = "the log has turned out to be encrypted";
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        Ok(len)
    }

    /// Replaces the content of `out` by the stored bytes of the whole slice, or by nothing after an
    /// error.
    fn read_file(&self, out: &mut Vec<u8>) -> io::Result<()> {
        let read = self.read_piece(0, self.len, out);
        out.truncate(*read.as_ref().unwrap_or(&0));
        read.map(drop)
    }
}

/// Decrypts the slices of a read that need it, up to the first batch that cannot be decrypted.
/// Blocks on the disk.
///
/// # Errors
/// `Io`. If the very first batch cannot be decrypted: `Corrupt`, or `KAFKA_STORAGE_ERROR` for a key
/// that Vault has not given.
pub fn decrypt(slices: Vec<RecordsSlice>) -> Result<Vec<RecordsSlice>, Error> {
    let mut plain = Vec::with_capacity(slices.len());
    for slice in slices {
        let Form::Encrypted(_, place) = &slice.form else {
            plain.push(slice);
            continue;
        };

        let mut stored = Vec::new();
        let mut bytes = Vec::with_capacity(slice.len);
        slice.read_file(&mut stored)?;
        // After an error, `bytes` has the batches before the one that cannot be decrypted.
        let decrypted = place.decrypt(&stored, &mut bytes);
        let has_batches = !bytes.is_empty() || !plain.is_empty();
        if !bytes.is_empty() {
            plain.push(RecordsSlice::in_memory(bytes.into()));
        }
        match decrypted {
            Ok(()) => {}
            // Return the batches so far; the next read begins with the undecryptable one, and gets the error.
            Err(Error::Corrupt(_) | Error::Api(_)) if has_batches => break,
            Err(error) => return Err(error),
        }
    }
    Ok(plain)
}
