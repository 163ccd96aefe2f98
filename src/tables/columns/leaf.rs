//! The values of one primitive column, until their row group is written.

use bytes::Bytes;
use parquet::basic::Type;
use parquet::column::reader::{ColumnReader, ColumnReaderImpl};
use parquet::column::writer::{ColumnWriter, ColumnWriterImpl};
use parquet::data_type::{ByteArray, DataType};
use parquet::errors::{ParquetError, Result};
use parquet::schema::types::ColumnDescriptor;

use vltava_schemas::typed::Cell;

/// The bytes of memory for a null, for a number, and for a text without its own bytes.
pub(super) const LEVELS_COST: usize = size_of::<Levels>();
pub(super) const NUMBER_COST: usize = LEVELS_COST + size_of::<i64>();
pub(super) const BYTES_COST: usize = NUMBER_COST + size_of::<ByteArray>();

/// The place of a value among the nulls and the lists around it.
#[derive(Clone, Copy, Default)]
pub(crate) struct Levels {
    pub(super) definition: i16,
    pub(super) repetition: i16,
}

/// The values and the nulls of one column in one row group.
#[derive(Default)]
pub(crate) struct Leaf {
    /// The level of definition at which there is a value.
    defined: i16,
    /// Whether the values are byte arrays.
    has_bytes: bool,
    /// The size of a decimal that is stored as bytes; 0 in other columns.
    width: usize,
    definitions: Vec<i16>,
    repetitions: Vec<i16>,
    /// For each value: the number, the bits of the double, or the length in `bytes`.
    pub(crate) numbers: Vec<i64>,
    bytes: Vec<u8>,
}

impl Leaf {
    pub(crate) fn new(column: &ColumnDescriptor) -> Self {
        Self {
            defined: column.max_def_level(),
            has_bytes: matches!(
                column.physical_type(),
                Type::BYTE_ARRAY | Type::FIXED_LEN_BYTE_ARRAY
            ),
            width: column.type_length().try_into().unwrap_or(0),
            ..Self::default()
        }
    }

    /// All values and nulls, each with the number of its row. Any number is a [`Cell::Long`].
    pub(crate) fn entries(&self) -> impl Iterator<Item = (usize, Levels, Cell<'_>)> {
        let mut rows = 0_usize;
        let mut numbers = self.numbers.iter();
        let mut bytes = &self.bytes[..];
        self.definitions.iter().zip(&self.repetitions).map(move |(&definition, &repetition)| {
            rows += usize::from(repetition == 0);
            let number = if definition == self.defined { numbers.next() } else { None };
            let cell = match number {
                Some(&length) if self.has_bytes => {
                    Cell::Bytes(bytes.split_off(..length as usize).unwrap_or_default().into())
                }
                number => number.copied().map_or(Cell::Null, Cell::Long),
            };
            (rows.saturating_sub(1), Levels { definition, repetition }, cell)
        })
    }

    /// The rows in which the table's column that this leaf belongs to is not null. A row may come several times.
    pub(crate) fn filled_rows(&self) -> impl Iterator<Item = usize> {
        self.entries().filter(|(_, levels, _)| levels.definition > 0).map(|(row, ..)| row)
    }

    /// A checksum of the numbers.
    pub(crate) fn sum(&self) -> String {
        self.numbers
            .iter()
            .fold(0_i64, |sum, number| sum.wrapping_mul(31).wrapping_add(*number))
            .to_string()
    }

    /// Appends a single value, or only the levels of a null or an empty list.
    pub(super) fn push(&mut self, cell: &Cell<'_>, levels: Levels) {
        self.definitions.push(levels.definition);
        self.repetitions.push(levels.repetition);
        self.push_value(cell);
    }

    fn push_value(&mut self, cell: &Cell<'_>) {
        match cell {
            Cell::Null | Cell::Items(_) => {}
            Cell::Long(number) => self.numbers.push(*number),
            Cell::Double(number) => self.numbers.push(number.to_bits() as i64),
            Cell::Decimal(digits) if self.width == 0 => self.numbers.push(*digits as i64),
            Cell::Decimal(digits) => self.push_bytes(&digits.to_be_bytes()[16 - self.width..]),
            Cell::Bytes(bytes) => self.push_bytes(bytes),
        }
    }

    fn push_bytes(&mut self, bytes: &[u8]) {
        self.numbers.push(bytes.len() as i64);
        self.bytes.extend_from_slice(bytes);
    }

    /// The bytes of memory that the values take while they are written.
    pub(super) fn cost(&self) -> usize {
        let value_cost = if self.bytes.is_empty() { NUMBER_COST } else { BYTES_COST } - LEVELS_COST;
        self.definitions.len() * LEVELS_COST + self.numbers.len() * value_cost + self.bytes.len()
    }

    /// Writes all values, and frees their memory.
    pub(super) fn write(&mut self, writer: &mut ColumnWriter<'_>) -> Result<()> {
        let mut bytes = Bytes::from(std::mem::take(&mut self.bytes));
        let mut next = |length: i64| ByteArray::from(bytes.split_to(length as usize));
        let double = |bits: i64| f64::from_bits(bits as u64);
        match writer {
            ColumnWriter::BoolColumnWriter(to) => self.write_as(to, |number| number != 0),
            ColumnWriter::Int32ColumnWriter(to) => self.write_as(to, |number| number as i32),
            ColumnWriter::Int64ColumnWriter(to) => self.write_as(to, |number| number),
            ColumnWriter::FloatColumnWriter(to) => self.write_as(to, |bits| double(bits) as f32),
            ColumnWriter::DoubleColumnWriter(to) => self.write_as(to, double),
            ColumnWriter::ByteArrayColumnWriter(to) => self.write_as(to, next),
            ColumnWriter::FixedLenByteArrayColumnWriter(to) => {
                self.write_as(to, |length| next(length).into())
            }
            ColumnWriter::Int96ColumnWriter(_) => Err(unsupported_int96()),
        }
    }

    fn write_as<T: DataType>(
        &mut self,
        writer: &mut ColumnWriterImpl<'_, T>,
        convert: impl FnMut(i64) -> T::T,
    ) -> Result<()> {
        let Self { defined, has_bytes, width, .. } = *self;
        let full = std::mem::replace(self, Self { defined, has_bytes, width, ..Self::default() });
        let values = Vec::from_iter(full.numbers.into_iter().map(convert));
        writer.write_batch(&values, Some(&full.definitions), Some(&full.repetitions)).map(drop)
    }

    /// Appends the values of `rows` rows, which `reader` reads from this column in another file.
    pub(crate) fn read(&mut self, reader: ColumnReader, rows: usize) -> Result<()> {
        use ColumnReader::*;
        match reader {
            BoolColumnReader(from) => self.read_as(from, rows, |value| Cell::Long((*value).into())),
            Int32ColumnReader(from) => {
                self.read_as(from, rows, |value| Cell::Long((*value).into()))
            }
            Int64ColumnReader(from) => self.read_as(from, rows, |value| Cell::Long(*value)),
            FloatColumnReader(from) => {
                self.read_as(from, rows, |value| Cell::Double((*value).into()))
            }
            DoubleColumnReader(from) => self.read_as(from, rows, |value| Cell::Double(*value)),
            ByteArrayColumnReader(from) => {
                self.read_as(from, rows, |value| Cell::Bytes(value.data().into()))
            }
            FixedLenByteArrayColumnReader(from) => {
                self.read_as(from, rows, |value| Cell::Bytes(value.data().into()))
            }
            Int96ColumnReader(_) => Err(unsupported_int96()),
        }
    }

    fn read_as<T: DataType>(
        &mut self,
        mut reader: ColumnReaderImpl<T>,
        rows: usize,
        convert: fn(&T::T) -> Cell<'_>,
    ) -> Result<()> {
        let mut values = Vec::new();
        let Self { definitions, repetitions, .. } = self;
        let (rows_read, ..) =
            reader.read_records(rows, Some(definitions), Some(repetitions), &mut values)?;
        if rows_read != rows {
            return Err(ParquetError::EOF("a column has too few rows".to_owned()));
        }

        // A column that is in no list has no repetition levels in its file.
        repetitions.resize(definitions.len(), 0);
        for value in &values {
            self.push_value(&convert(value));
        }
        Ok(())
    }
}

fn unsupported_int96() -> ParquetError {
    ParquetError::General("tables have no columns of 96 bits".to_owned())
}
