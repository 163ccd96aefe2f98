//! The text format of Prometheus (version 0.0.4), made in pieces.
//!
//! A node with many partitions has tens of megabytes. A piece stays in the processor's cache until it is sent, and no
//! scrape needs more memory than that.

use std::fmt::Write;

use super::table::write_label;
use super::{Family, Page, Table, spellings};

/// Whole numbers below this are exact.
const WHOLE_MAX: u64 = 1 << 53;
/// The length at which a piece ends.
const PIECE_BYTES: usize = 64 * 1024;

/// The series of one scrape, as text that is made while it is sent.
#[derive(Debug, Default)]
pub struct Exposition {
    /// The text of the families, which have a few values each.
    families: String,
    tables: Vec<Table>,
    /// The table, the column and the row of the next value.
    at: (usize, usize, usize),
}

impl Exposition {
    pub(super) fn new(page: Page) -> Self {
        let mut families = String::new();
        for family in page.families.iter().filter(|family| !family.samples.is_empty()) {
            write_family(&mut families, &family.name, family);
            if let Some(name) = spellings::other_name(family) {
                write_family(&mut families, &name, family);
            }
            for other in spellings::relabelled(family) {
                write_family(&mut families, &other.name, &other);
            }
        }
        Self { families, tables: page.tables, at: (0, 0, 0) }
    }

    /// Adds the next piece to `text`; nothing at the end.
    pub fn write(&mut self, text: &mut String) {
        text.push_str(&std::mem::take(&mut self.families));
        let (mut at, mut column, mut row) = self.at;
        while let Some(table) = self.tables.get(at).filter(|_| text.len() < PIECE_BYTES) {
            match table.columns().get(column) {
                None => (at, column, row) = (at + 1, 0, 0),
                Some(_) => match write_column(text, table, column, row) {
                    Some(next) => row = next,
                    None => (column, row) = (column + 1, 0),
                },
            }
        }
        self.at = (at, column, row);
    }

    /// All pieces together.
    pub fn into_text(mut self) -> String {
        let (mut text, mut piece) = (String::new(), String::new());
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

fn write_head(text: &mut String, name: &str, help: &str, is_counter: bool) {
    let kind = if is_counter { "counter" } else { "gauge" };
    // Writing to a string cannot fail.
    let _ = write!(text, "# HELP {name} {help}\n# TYPE {name} {kind}\n");
}

fn write_family(text: &mut String, name: &str, family: &Family) {
    write_head(text, name, family.help, family.is_counter);
    for sample in &family.samples {
        text.push_str(name);
        for (at, (label, value)) in sample.labels.iter().enumerate() {
            text.push(if at == 0 { '{' } else { ',' });
            write_label(text, label, value);
        }
        text.push_str(if sample.labels.is_empty() { " " } else { "} " });
        write_value(text, sample.value);
    }
}

/// Writes the values of a column from a row on. Gives the next row where the piece ends before the column does.
fn write_column(text: &mut String, table: &Table, column: usize, from: usize) -> Option<usize> {
    let (name, help) = table.columns()[column];
    let mut rows = table.rows(column, from).peekable();
    if from == 0 && rows.peek().is_some() {
        write_head(text, name, help, false);
    }
    for (row, labels, value) in rows {
        text.push_str(name);
        text.push('{');
        text.push_str(labels);
        text.push_str("} ");
        write_value(text, value);
        if text.len() >= PIECE_BYTES {
            return Some(row + 1);
        }
    }
    None
}

/// Ends a line with its value. Nearly all are whole numbers, which take a fraction of the time.
fn write_value(text: &mut String, value: f64) {
    let whole = value as i64;
    if whole as f64 == value && whole.unsigned_abs() < WHOLE_MAX {
        return write_whole(text, whole);
    }
    // Writing to a string cannot fail.
    let _ = match value {
        f64::INFINITY => writeln!(text, "+Inf"),
        f64::NEG_INFINITY => writeln!(text, "-Inf"),
        value => writeln!(text, "{value}"),
    };
}

/// The same for a whole number, in a third of the time that `write!` takes.
fn write_whole(text: &mut String, value: i64) {
    // The digits of the largest number, and the end of the line.
    let (mut line, mut at) = ([b'\n'; 21], 20);
    let mut rest = value.unsigned_abs();
    loop {
        at -= 1;
        line[at] = b'0' + (rest % 10) as u8;
        rest /= 10;
        if rest == 0 {
            break;
        }
    }
    if value < 0 {
        text.push('-');
    }
    text.push_str(std::str::from_utf8(&line[at..]).unwrap_or_default());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Sample;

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
            "vltava_some_total +Inf",
            "vltava_some_total -Inf",
            "vltava_some_total NaN",
            "# HELP vltava_rows Rows.",
            "# TYPE vltava_rows gauge",
            "vltava_rows{row=\"1\"} 7",
        ];
        assert_eq!(Exposition::new(page).into_text().lines().collect::<Vec<_>>(), lines);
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
        let (mut pieces, mut piece) = (Vec::new(), String::new());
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
        let wanted = ["# HELP g G.", "# TYPE g gauge", "g 3", "# HELP a A.", "# TYPE a gauge"];
        let wanted = wanted.map(str::to_owned).into_iter();
        let wanted = wanted.chain((0..10_000).map(|row| format!("a{{row=\"{row}\"}} 1")));
        let wanted = wanted.chain(["# HELP b B.", "# TYPE b gauge"].map(str::to_owned));
        let wanted = wanted.chain((7_001..10_000).map(|row| format!("b{{row=\"{row}\"}} 2")));
        assert!(text.lines().eq(wanted), "{} lines", text.lines().count());
    }
}
