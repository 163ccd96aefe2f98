//! The text format of Prometheus (version 0.0.4), made in pieces.
//!
//! The `prometheus` package writes the families. Tables are written here: a node with many partitions has tens of
//! megabytes of them, and the package would need all as values in memory, with a string for each label of each line. A
//! piece stays in the processor's cache until it is sent, and no scrape needs more memory than that.

use std::fmt::Write;

use prometheus::TextEncoder;
use prometheus::proto::{Counter, Gauge, LabelPair, Metric, MetricFamily, MetricType};

use crate::{Family, Page, Sample, Table, spellings};

/// Whole numbers below this are exact in an `f64`.
const WHOLE_MAX: u64 = 1 << 53;
/// The size of one chunk of the scrape response.
const PIECE_BYTES: usize = 64 * 1024;

/// Gives the second name of a series, by its name and whether it is a counter.
type OtherName = fn(&str, bool) -> Option<String>;

/// The series of one scrape, as text that is made while it is sent.
#[derive(Debug, Default)]
pub struct Exposition {
    /// The text of the families, which have a few values each.
    families: String,
    tables: Vec<Table>,
    /// The columns of all tables, under each of their names.
    columns: Vec<NamedColumn>,
    /// The index in `columns` of the next value to write.
    next_column: usize,
    /// The row of the next value to write.
    next_row: usize,
}

/// A table column under one of its exposed names.
#[derive(Debug)]
struct NamedColumn {
    name: String,
    table: usize,
    column: usize,
}

impl Exposition {
    pub(super) fn new(page: Page) -> Self {
        Self::with_names(page, spellings::other_name)
    }

    /// Like [`Self::new`], but the second names of series are those of Strimzi's metrics reporter.
    pub(super) fn like_reporter(page: Page) -> Self {
        Self::with_names(page, spellings::reporters_name)
    }

    fn with_names(page: Page, other_name: OtherName) -> Self {
        let mut families = String::new();
        for family in page.families.into_iter().filter(|family| !family.samples.is_empty()) {
            let aliases = spellings::relabelled(&family);
            write_family(&mut families, family, other_name);
            for alias in aliases {
                write_family(&mut families, alias, other_name);
            }
        }

        let mut columns = Vec::new();
        for (table_index, table) in page.tables.iter().enumerate() {
            for (column, (name, _)) in table.columns().iter().enumerate() {
                let names = [Some((*name).to_owned()), other_name(name, table.is_counter)];
                for name in names.into_iter().flatten() {
                    columns.push(NamedColumn { name, table: table_index, column });
                }
            }
        }
        Self { families, tables: page.tables, columns, next_column: 0, next_row: 0 }
    }

    /// Appends the next chunk of the scrape response to `text`; nothing at the end.
    pub fn write(&mut self, text: &mut String) {
        text.push_str(&std::mem::take(&mut self.families));
        while let Some(named) = self.columns.get(self.next_column)
            && text.len() < PIECE_BYTES
        {
            match write_column(text, &self.tables[named.table], named, self.next_row) {
                Some(row) => self.next_row = row,
                None => {
                    self.next_column += 1;
                    self.next_row = 0;
                }
            }
        }
    }

    /// The whole scrape response as one string.
    pub(crate) fn into_text(mut self) -> String {
        let mut text = String::new();
        let mut piece = String::new();
        loop {
            piece.clear();
            self.write(&mut piece);
            if piece.is_empty() {
                return text;
            }
            text.push_str(&piece);
        }
    }
}

/// Writes a family that has samples, under both of its names if it has two.
fn write_family(text: &mut String, family: Family, other_name: OtherName) {
    let Family { name, help, is_counter, samples } = family;
    let other = other_name(&name, is_counter).map(|other| (other, is_counter));
    // Some parsers add `_total` to the name of each counter, and would then find the same series twice.
    let is_counter = is_counter && !spellings::has_total_twin(&name);

    let mut family = MetricFamily::default();
    family.set_help(help.to_owned());
    family.set_metric(samples.into_iter().map(metric).collect());
    for (name, is_counter) in [(name, is_counter)].into_iter().chain(other) {
        family.set_name(name);
        family.set_field_type(if is_counter { MetricType::COUNTER } else { MetricType::GAUGE });
        let written = TextEncoder.encode_utf8(std::slice::from_ref(&family), text);
        written.expect("the family has a name and samples, and a string takes any text");
    }
}

/// A sample that can be written as a counter and as a gauge.
fn metric(sample: Sample) -> Metric {
    let pair = |(name, value): (&str, String)| {
        let mut pair = LabelPair::default();
        pair.set_name(name.to_owned());
        pair.set_value(value);
        pair
    };
    let mut metric = Metric::from_label(sample.labels.into_iter().map(pair).collect());
    let mut counter = Counter::default();
    let mut gauge = Gauge::default();
    counter.set_value(sample.value);
    gauge.set_value(sample.value);
    metric.set_counter(counter);
    metric.set_gauge(gauge);
    metric
}

/// Appends one line to `text` for each value in a table's column, from the row `first_row` on. A
/// column is one metric, and each row has the labels of one series. `text` is the piece being made.
/// Returns the row to resume at if the piece fills up first, and `None` when the column is
/// complete.
fn write_column(
    text: &mut String,
    table: &Table,
    named: &NamedColumn,
    first_row: usize,
) -> Option<usize> {
    let name = &named.name;
    let (_, help) = table.columns()[named.column];
    let mut rows = table.rows(named.column, first_row).peekable();
    if first_row == 0 && rows.peek().is_some() {
        let kind = if table.is_counter { "counter" } else { "gauge" };
        // Writing to a string cannot fail.
        let _ = write!(text, "# HELP {name} {help}\n# TYPE {name} {kind}\n");
    }

    for (row, labels, value) in rows {
        text.push_str(name);
        if !labels.is_empty() {
            text.push('{');
            text.push_str(labels);
            text.push('}');
        }
        text.push(' ');
        write_value(text, value);
        if text.len() >= PIECE_BYTES {
            return Some(row + 1);
        }
    }
    None
}

/// Ends a metric line with its value. Whole numbers, which nearly all values are, take a fast path.
fn write_value(text: &mut String, value: f64) {
    let whole = value as i64;
    if whole as f64 == value && whole.unsigned_abs() < WHOLE_MAX {
        return write_whole(text, whole);
    }
    // Writing to a string cannot fail.
    let _ = writeln!(text, "{value}");
}

/// Ends a line with a whole number, in a third of the time that `write!` takes.
fn write_whole(text: &mut String, value: i64) {
    // A buffer for the 20 digits of the largest number, and the newline.
    let mut line = [b'\n'; 21];
    let mut start = 20;
    let mut rest = value.unsigned_abs();
    loop {
        start -= 1;
        line[start] = b'0' + (rest % 10) as u8;
        rest /= 10;
        if rest == 0 {
            break;
        }
    }
    if value < 0 {
        text.push('-');
    }
    text.push_str(std::str::from_utf8(&line[start..]).unwrap_or_default());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_and_labels_are_as_prometheus_reads_them() {
        let sample = |labels, value| Sample { labels, value };
        let named = |name: &str| vec![("of", name.to_owned())];
        let values = [-3.0, 0.25, 1e300, f64::INFINITY, f64::NEG_INFINITY, f64::NAN];
        let mut samples = vec![sample(named("a\"b"), 12_345_678_901.0)];
        samples.extend(values.map(|value| sample(Vec::new(), value)));
        let family = Family { samples, ..Family::counter("vltava_some_total", "Some.", 0.0) };
        let empty = Family { samples: Vec::new(), ..family.clone() };
        let mut table = Table::new(&[("vltava_rows", "Rows."), ("vltava_none", "None.")]);
        table.add(&[("row", &1)], [Some(7.0), None]);
        let page = Page { families: vec![family, empty], tables: vec![table] };
        let lines = [
            "# HELP vltava_some_total Some.",
            "# TYPE vltava_some_total counter",
            r#"vltava_some_total{of="a\"b"} 12345678901"#,
            "vltava_some_total -3",
            "vltava_some_total 0.25",
            &format!("vltava_some_total {}", 1e300),
            "vltava_some_total inf",
            "vltava_some_total -inf",
            "vltava_some_total NaN",
            "# HELP vltava_rows Rows.",
            "# TYPE vltava_rows gauge",
            "vltava_rows{row=\"1\"} 7",
        ];
        assert_eq!(Exposition::new(page).into_text().lines().collect::<Vec<_>>(), lines);
    }

    #[test]
    fn a_count_and_its_twin_differ_for_parsers_that_add_total_to_counters() {
        let mut table =
            Table::for_counters(&[("kafka_server_brokertopicmetrics_some_total", "Some.")]);
        table.add(&[], [Some(7.0)]);
        let families = vec![Family::counter("kafka_log_syncs_count", "Syncs.", 3.0)];
        let text = Page { families, tables: vec![table] }.to_text();
        let lines = [
            "# TYPE kafka_log_syncs_count gauge",
            "kafka_log_syncs_count 3",
            "# TYPE kafka_log_syncs_count_total counter",
            "kafka_log_syncs_count_total 3",
            "# TYPE kafka_server_brokertopicmetrics_some_total counter",
            "kafka_server_brokertopicmetrics_some_total 7",
            "# TYPE kafka_server_brokertopicmetrics_somepersec counter",
            "kafka_server_brokertopicmetrics_somepersec 7",
        ];
        assert!(text.lines().filter(|line| !line.starts_with("# HELP")).eq(lines), "{text}");
    }

    #[test]
    fn pieces_are_short_and_have_each_line_once() {
        let mut table = Table::new(&[("a", "A."), ("b", "B."), ("c", "C.")]);
        for row in 0..10_000 {
            // The second column has its first value late, and the third has none.
            let late = (row > 7_000).then_some(2.0);
            table.add(&[("row", &row)], [Some(1.0), late, None]);
        }
        let page = Page { families: vec![Family::gauge("g", "G.", 3.0)], tables: vec![table] };
        let mut exposition = Exposition::new(page.clone());
        let mut pieces = Vec::new();
        let mut piece = String::new();
        loop {
            exposition.write(&mut piece);
            if piece.is_empty() {
                break;
            }
            pieces.push(std::mem::take(&mut piece));
        }
        assert!(pieces.len() > 2 && pieces.iter().all(|piece| piece.len() < PIECE_BYTES + 100));
        let text = pieces.concat();
        assert_eq!(text, Exposition::new(page).into_text());
        let wanted = ["# HELP g G.", "# TYPE g gauge", "g 3", "# HELP a A.", "# TYPE a gauge"]
            .map(str::to_owned)
            .into_iter()
            .chain((0..10_000).map(|row| format!("a{{row=\"{row}\"}} 1")))
            .chain(["# HELP b B.", "# TYPE b gauge"].map(str::to_owned))
            .chain((7_001..10_000).map(|row| format!("b{{row=\"{row}\"}} 2")));
        assert!(text.lines().eq(wanted), "{} lines", text.lines().count());
    }
}
