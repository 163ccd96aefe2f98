//! The counts and the bounds of a file's columns, by which a query skips the file.

use parquet::basic::ConvertedType;
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData};
use parquet::file::statistics::Statistics;

use crate::iceberg::manifest::{DataFile, OfColumn, bound};

/// The size to which the bounds of texts are cut.
pub(super) const BOUND_BYTES: usize = 16;
/// Only the first columns get figures, because each commit writes those of many files again.
const COLUMNS_MAX: usize = 48;

/// A bound as a number and as its bytes. Bounds are ordered by the number, which is 0 for texts.
type Bound<'a> = (i64, &'a [u8]);

/// Describes a Parquet file for its Iceberg manifest, from its `footer`: the number of rows, and
/// for each column its nulls and its lowest and highest value. The URL and the size are left to the
/// caller. Columns within lists get no statistics.
pub(super) fn describe(footer: &ParquetMetaData) -> DataFile {
    let record_count = footer.file_metadata().num_rows();
    let mut file =
        DataFile { file_format: "PARQUET".to_owned(), record_count, ..DataFile::default() };

    let columns = footer.file_metadata().schema_descr().columns().iter().enumerate();
    let unrepeated = columns.filter(|(_, column)| column.max_rep_level() == 0);
    for (index, column) in unrepeated.take(COLUMNS_MAX) {
        let key = column.get_basic_info().id();
        // A chunk is this column's part of one row group.
        let chunks = footer.row_groups().iter().map(|group| group.column(index));
        file.value_counts.push(OfColumn { key, value: record_count });
        if let Some(value) = chunks.clone().map(nulls).sum::<Option<u64>>() {
            file.null_value_counts.push(OfColumn { key, value });
        }

        // The file has bounds only if each chunk has them, except for chunks with only nulls.
        let with_values = chunks.filter(|chunk| {
            let has_only_nulls = nulls(chunk) == chunk.num_values().try_into().ok();
            !has_only_nulls
        });
        let Some(ranges) = with_values.map(bounds).collect::<Option<Vec<_>>>() else { continue };
        let to_entry = |(_, bytes): Bound<'_>| OfColumn { key, value: bound(bytes) };
        file.lower_bounds.extend(ranges.iter().map(|[lower, _]| *lower).min().map(to_entry));
        file.upper_bounds.extend(ranges.iter().map(|[_, upper]| *upper).max().map(to_entry));
    }
    file
}

fn nulls(chunk: &ColumnChunkMetaData) -> Option<u64> {
    chunk.statistics()?.null_count_opt()
}

/// The bounds of whole numbers, times and texts, which Iceberg encodes as Parquet does.
fn bounds(chunk: &ColumnChunkMetaData) -> Option<[Bound<'_>; 2]> {
    let statistics = chunk.statistics()?;
    let [least, most] = match (statistics, chunk.column_descr().converted_type()) {
        (_, ConvertedType::DECIMAL) => return None,
        (Statistics::Int32(numbers), _) => {
            [*numbers.min_opt()?, *numbers.max_opt()?].map(i64::from)
        }
        (Statistics::Int64(numbers), _) => [*numbers.min_opt()?, *numbers.max_opt()?],
        (Statistics::ByteArray(_), ConvertedType::UTF8) => [0, 0],
        _ => return None,
    };
    let bounds = [(least, statistics.min_bytes_opt()?), (most, statistics.max_bytes_opt()?)];
    bounds.iter().all(|(_, bytes)| bytes.len() <= BOUND_BYTES).then_some(bounds)
}
