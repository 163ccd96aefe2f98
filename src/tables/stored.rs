//! Reads one of the writer's Parquet files back from the store, one row group at a time.

use std::fmt;
use std::io::Cursor;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use crc_fast::Digest;
use parquet::column::reader::get_column_reader;
use parquet::errors::ParquetError;
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData, ParquetMetaDataReader};
use parquet::file::reader::{ChunkReader, Length, SerializedPageReader};
use parquet::schema::types::SchemaDescriptor;

use crate::actor::compute;
use crate::columns::file::{CHECKSUM, CRC, checksum_key};
use crate::columns::leaf::Leaf;
use crate::folder::Folder;
use crate::iceberg::manifest::DataFile;
use crate::{Failure, Result};
use vltava_protocol::types::Millis;
use vltava_schemas::typed::Cell;

/// The first request gets so many bytes from the end of a file. For most files that is all.
const TAIL_BYTES: u64 = 256 << 10;
/// The bytes at the end of a file that hold the footer's length and the magic number.
const END_BYTES: u64 = 8;
/// The most bytes of one request. A row group exceeds its usual size by at most one record.
const PART_BYTES_MAX: usize = 256 << 20;

/// The failure of a file that no further attempt will read.
#[derive(Debug)]
pub(crate) struct Damaged {
    pub(crate) url: String,
    why: String,
}

impl fmt::Display for Damaged {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.url, self.why)
    }
}

impl std::error::Error for Damaged {}

pub(crate) fn damaged(url: &str, why: impl ToString) -> Failure {
    Box::new(Damaged { url: url.to_owned(), why: why.to_string() })
}

/// The bytes of a file from `start` on.
#[derive(Clone, Default)]
struct Window {
    start: u64,
    bytes: Bytes,
}

impl Length for Window {
    fn len(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }
}

impl ChunkReader for Window {
    type T = Cursor<Bytes>;

    fn get_read(&self, start: u64) -> Result<Self::T, ParquetError> {
        self.get_bytes(start, self.len().saturating_sub(start) as usize).map(Cursor::new)
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes, ParquetError> {
        if start < self.start || start.saturating_add(length as u64) > self.len() {
            return Err(ParquetError::EOF("a page is outside of its row group".to_owned()));
        }
        let index = (start - self.start) as usize;
        Ok(self.bytes.slice(index..index + length))
    }
}

impl Window {
    /// Returns a window on another `range` of the same file. It is fetched from the store unless
    /// this window contains it.
    async fn get_or_fetch(&self, folder: &Folder, url: &str, range: Range<u64>) -> Result<Self> {
        let start = range.start;
        let length = range.end.saturating_sub(range.start) as usize;
        let bytes = match self.get_bytes(start, length) {
            Ok(bytes) => Some(bytes),
            Err(_) => folder.find_part(url, Some(range), PART_BYTES_MAX).await?,
        };
        match bytes {
            Some(bytes) if bytes.len() == length => Ok(Self { start, bytes }),
            _ => Err(damaged(url, "the store lacks this file, or a part of it")),
        }
    }
}

/// A row group that is not decoded yet.
pub(crate) struct Group {
    url: String,
    footer: Arc<ParquetMetaData>,
    number: usize,
    window: Arc<Window>,
    /// The positions of its rows in the file.
    pub(crate) rows: Range<usize>,
}

impl Group {
    pub(crate) fn schema(&self) -> &SchemaDescriptor {
        self.footer.file_metadata().schema_descr()
    }

    /// Decodes the column with this index.
    pub(crate) fn column(&self, index: usize) -> Result<Leaf> {
        let chunk = self.footer.row_group(self.number).column(index);
        let mut leaf = Leaf::new(chunk.column_descr());
        let rows = self.rows.len();
        let pages = SerializedPageReader::new(self.window.clone(), chunk, rows, None);
        let read = pages.and_then(|pages| {
            leaf.read(get_column_reader(chunk.column_descr_ptr(), Box::new(pages)), rows)
        });
        read.map(|()| leaf).map_err(|error| damaged(&self.url, error))
    }
}

/// A file in the store whose footer has been read.
pub(crate) struct Stored<'a> {
    folder: &'a Folder,
    url: &'a str,
    tail: Window,
    footer: Arc<ParquetMetaData>,
    /// The number of the next row group.
    next: usize,
    /// The checksum of all bytes before the next row group.
    digest: Digest,
}

/// The bytes of the file that hold `chunk`.
fn byte_range(chunk: &ColumnChunkMetaData) -> Range<u64> {
    let start = chunk.dictionary_page_offset().unwrap_or(chunk.data_page_offset()).unsigned_abs();
    start..start.saturating_add(chunk.compressed_size().unsigned_abs())
}

impl<'a> Stored<'a> {
    /// Reads the footer of `file`, and checks that it has as many rows as the manifest says.
    pub(crate) async fn open(folder: &'a Folder, file: &'a DataFile) -> Result<Self> {
        let url = &*file.file_path;
        let size = file.file_size_in_bytes.unsigned_abs().max(END_BYTES);
        let tail_range = size.saturating_sub(TAIL_BYTES)..size;
        let tail = Window::default().get_or_fetch(folder, url, tail_range).await?;

        let end = size - END_BYTES;
        let length = u32::from_le_bytes(tail.get_bytes(end, 4)?[..].try_into()?);
        let footer = tail.get_or_fetch(folder, url, end.saturating_sub(length.into())..end).await?;
        let footer = ParquetMetaDataReader::decode_metadata(&footer.bytes)
            .map_err(|error| damaged(url, error))?;

        let rows =
            footer.row_groups().iter().map(|group| i128::from(group.num_rows().cast_unsigned()));
        if rows.sum::<i128>() != i128::from(file.record_count) {
            return Err(damaged(url, "it has other rows than its manifest says"));
        }
        Ok(Self { folder, url, tail, footer: footer.into(), next: 0, digest: Digest::new(CRC) })
    }

    /// The number of row groups.
    pub(crate) fn groups(&self) -> usize {
        self.footer.num_row_groups()
    }

    /// The value of the key `name` in the footer's metadata.
    fn note(&self, name: &str) -> Option<&str> {
        let notes = self.footer.file_metadata().key_value_metadata()?;
        notes.iter().find(|note| note.key == name)?.value.as_deref()
    }

    /// Fetches the bytes in `range` for the row group with this `number`.
    async fn group(&self, number: usize, range: Range<u64>) -> Result<Group> {
        let rows_before = |end| {
            self.footer.row_groups()[..end].iter().map(|group| group.num_rows() as usize).sum()
        };
        let window = self.tail.get_or_fetch(self.folder, self.url, range).await?.into();
        let url = self.url.to_owned();
        let footer = self.footer.clone();
        Ok(Group {
            url,
            footer,
            number,
            window,
            rows: rows_before(number)..rows_before(number + 1),
        })
    }

    /// Fetches the next row group. The file's checksum is compared only at the last one, so nothing
    /// that was read may be committed before that.
    pub(crate) async fn next(&mut self) -> Result<Option<Group>> {
        let Some(next) = self.footer.row_groups().get(self.next) else { return Ok(None) };
        let end = next.columns().last().map_or(0, |chunk| byte_range(chunk).end);
        let group = self.group(self.next, self.digest.get_amount()..end).await?;
        self.digest.update(&group.window.bytes);
        self.next += 1;

        let checksum = format!("{end} {}", self.digest.finalize());
        if self.next == self.groups() && self.note(CHECKSUM) != Some(&checksum) {
            return Err(damaged(self.url, "its checksum is wrong"));
        }
        Ok(Some(group))
    }

    /// Fetches and decodes only the column `path` of the row group with this `number`. Returns
    /// `None` if the file lacks it.
    async fn column(&self, number: usize, path: &str) -> Result<Option<Leaf>> {
        let chunks = self.footer.row_group(number).columns();
        let Some(index) = chunks.iter().position(|chunk| chunk.column_path().string() == path)
        else {
            return Ok(None);
        };
        let group = self.group(number, byte_range(&chunks[index])).await?;
        let leaf = compute(move || group.column(index)).await??;

        let checksum = self.note(&checksum_key(number, index));
        if checksum.is_some_and(|checksum| checksum != leaf.sum()) {
            return Err(damaged(self.url, format!("the checksum of {path} is wrong")));
        }
        Ok(Some(leaf))
    }

    fn row_count(&self, number: usize) -> usize {
        self.footer.row_group(number).num_rows() as usize
    }

    /// Reads a column that has a number in each row of the row group with this `number`.
    pub(crate) async fn numbers(&self, number: usize, path: &str) -> Result<Vec<i64>> {
        let Some(leaf) = self.column(number, path).await? else {
            return Err(damaged(self.url, format!("it lacks the column {path}")));
        };
        if leaf.numbers.len() != self.row_count(number) {
            return Err(damaged(self.url, format!("some rows lack {path}")));
        }
        Ok(leaf.numbers)
    }

    /// Like [`Self::numbers`], for a column that has nulls, or that older files lack.
    pub(crate) async fn optional_numbers(
        &self,
        number: usize,
        path: &str,
    ) -> Result<Vec<Option<i64>>> {
        let mut numbers = vec![None; self.row_count(number)];
        let Some(leaf) = self.column(number, path).await? else { return Ok(numbers) };
        for (place, (_, _, cell)) in numbers.iter_mut().zip(leaf.entries()) {
            if let Cell::Long(value) = cell {
                *place = Some(value);
            }
        }
        Ok(numbers)
    }

    /// Whether the table's column `id` has a value in a row that is not `deleted`. The column may have
    /// another name in this file.
    pub(crate) async fn has_value(&self, id: i32, deleted: &[bool]) -> Result<bool> {
        let schema = self.footer.file_metadata().schema_descr();
        let is_of_column = |leaf: &usize| {
            let column = schema.get_column_root(*leaf).get_basic_info();
            column.has_id() && column.id() == id
        };
        let Some(leaf) = (0..schema.num_columns()).find(is_of_column) else { return Ok(false) };
        let path = schema.column(leaf).path().string();

        let mut first_row = 0;
        for number in 0..self.groups() {
            let leaf = self.column(number, &path).await?.unwrap_or_default();
            if leaf.filled_rows().any(|row| deleted.get(first_row + row) == Some(&false)) {
                return Ok(true);
            }
            first_row += self.row_count(number);
        }
        Ok(false)
    }

    /// The timestamps of the records in the row group with this `number`; −1 for one that has none.
    pub(crate) async fn timestamps(&self, number: usize) -> Result<Vec<Millis>> {
        let microseconds = self.optional_numbers(number, "_kafka.timestamp").await?;
        Ok(microseconds.into_iter().map(|time| time.map_or(-1, |time| time / 1_000)).collect())
    }
}
