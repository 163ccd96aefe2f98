//! A table of metric values, with a row for each entity (such as a partition) and a column for each series name.
//!
//! The labels of a row are written once, as text, for all of its values. A [`Family`](crate::Family) for each name
//! would write them again each time, which is most of the work where there are ten thousand partitions.

use std::fmt::{Display, Write};

/// A series name with its help text.
pub type Column = (&'static str, &'static str);

/// Metric values with a row for each entity, and a column for each series name.
#[derive(Clone, Debug)]
pub struct Table {
    columns: &'static [Column],
    /// Whether the values only grow.
    pub(super) is_counter: bool,
    /// The labels of all rows, one after the other, as they are exposed.
    labels: String,
    /// Where the labels of each row end.
    ends: Vec<usize>,
    /// The values, row by row. NaN where a row has no value.
    values: Vec<f64>,
}

impl Table {
    /// A table of gauges without rows.
    pub const fn new(columns: &'static [Column]) -> Self {
        Self {
            columns,
            is_counter: false,
            labels: String::new(),
            ends: Vec::new(),
            values: Vec::new(),
        }
    }

    /// A table of counters without rows.
    pub fn for_counters(columns: &'static [Column]) -> Self {
        Self { is_counter: true, ..Self::new(columns) }
    }

    /// Adds a row: its labels, and a value for each column, if there is one.
    ///
    /// # Panics
    /// In tests, if there is not a value for each column.
    pub fn add<const N: usize>(
        &mut self,
        labels: &[(&str, &dyn Display)],
        values: [Option<f64>; N],
    ) {
        debug_assert_eq!(N, self.columns.len(), "a value for each column");
        write_labels(&mut self.labels, labels);
        self.ends.push(self.labels.len());
        self.values.extend(values.map(|value| value.unwrap_or(f64::NAN)));
    }

    /// Adds a row whose labels are already text: results of [`labels`], which are joined with commas.
    ///
    /// # Panics
    /// In tests, if there is not a value for each column.
    pub fn add_text<const N: usize>(&mut self, labels: &[&str], values: [Option<f64>; N]) {
        debug_assert_eq!(N, self.columns.len(), "a value for each column");
        for part in labels {
            self.labels.push_str(part);
        }
        self.ends.push(self.labels.len());
        self.values.extend(values.map(|value| value.unwrap_or(f64::NAN)));
    }

    pub(super) const fn row_count(&self) -> usize {
        self.ends.len()
    }

    /// The series names with their help texts.
    pub const fn columns(&self) -> &'static [Column] {
        self.columns
    }

    /// The rows from `from` on that have a value in this column: their number, their labels and the value.
    pub fn rows(&self, column: usize, from: usize) -> impl Iterator<Item = (usize, &str, f64)> {
        let mut start = from.checked_sub(1).map_or(0, |before| self.ends[before]);
        let labels = self.ends[from..].iter().map(move |end| {
            let labels = &self.labels[start..*end];
            start = *end;
            labels
        });
        let width = self.columns.len().max(1);
        let values = self.values.iter().skip(from * width + column).step_by(width);
        let rows = (from..).zip(labels).zip(values);
        rows.map(|((row, labels), value)| (row, labels, *value)).filter(|row| !row.2.is_nan())
    }
}

/// Formats labels as they are exposed, so that a row in several tables formats them only once.
pub fn labels(labels: &[(&str, &dyn Display)]) -> String {
    let mut text = String::with_capacity(64);
    write_labels(&mut text, labels);
    text
}

fn write_labels(text: &mut String, labels: &[(&str, &dyn Display)]) {
    for (index, (name, value)) in labels.iter().enumerate() {
        if index > 0 {
            text.push(',');
        }
        write_label(text, name, value);
    }
}

/// Writes `name="value"`.
fn write_label(text: &mut String, name: &str, value: &dyn Display) {
    text.push_str(name);
    text.push_str("=\"");
    let start = text.len();
    // Writing to a string cannot fail.
    let _ = write!(text, "{value}");
    // Checks for characters to escape by bytes, which is faster than by `char`: this runs for every label value.
    if text.as_bytes()[start..].iter().any(|byte| matches!(byte, b'\\' | b'"' | b'\n')) {
        let escaped = text[start..].replace('\\', r"\\").replace('"', r#"\""#).replace('\n', r"\n");
        text.replace_range(start.., &escaped);
    }
    text.push('"');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_have_values_in_some_columns() {
        let mut table = Table::new(&[("a", "A."), ("b", "B.")]);
        table.add(&[("topic", &"t"), ("partition", &0)], [Some(1.0), None]);
        let row = labels(&[("topic", &"\"\\\n"), ("partition", &1)]);
        table.add_text(&[&row], [Some(2.0), Some(3.0)]);
        let column =
            |at| table.rows(at, 0).map(|(_, labels, value)| (labels, value)).collect::<Vec<_>>();
        let second = r#"topic="\"\\\n",partition="1""#;
        assert_eq!(column(0), [("topic=\"t\",partition=\"0\"", 1.0), (second, 2.0)]);
        assert_eq!(column(1), [(second, 3.0)]);
        assert!(table.rows(0, 1).eq([(1, second, 2.0)]) && table.rows(1, 2).next().is_none());
    }
}
