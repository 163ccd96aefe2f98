//! The tables of the tools for groups, built one column after the other.

use std::fmt::Write as _;

use vltava_protocol::text::OnOneLine;

/// The least width of a column that fits its cells.
pub(crate) const WIDTH_MIN: usize = 15;

/// A table with a heading, and a line for each row.
pub(crate) struct Table<'a, R> {
    rows: &'a [R],
    columns: Vec<Column>,
}

/// The cells of a column, without their padding. A table may have a row for each partition, so they
/// share one text.
struct Column {
    text: String,
    /// Where each cell begins in `text`, the heading first, and where the last one ends.
    bounds: Vec<usize>,
    width: usize,
    /// What follows each cell.
    gap: &'static str,
}

impl Column {
    /// The cell in the line with this number. The heading is in line 0.
    fn cell(&self, line: usize) -> &str {
        &self.text[self.bounds[line]..self.bounds[line + 1]]
    }
}

impl<'a, R> Table<'a, R> {
    pub(crate) const fn new(rows: &'a [R]) -> Self {
        Self { rows, columns: Vec::new() }
    }

    /// Adds a column that is followed by a space. A wider cell shifts the rest of its line.
    pub(crate) fn fixed<T: ToString>(
        mut self,
        heading: &str,
        width: usize,
        cell: impl Fn(&'a R) -> T,
    ) -> Self {
        let mut text = heading.to_owned();
        let mut bounds = vec![0, text.len()];
        for row in self.rows {
            write!(text, "{}", OnOneLine(&cell(row).to_string())).expect("a string takes any text");
            bounds.push(text.len());
        }
        self.columns.push(Column { text, bounds, width, gap: " " });
        self
    }

    /// Adds a column that is as wide as its widest cell, and at least `least`.
    pub(crate) fn at_least<T: ToString>(
        self,
        heading: &str,
        least: usize,
        cell: impl Fn(&'a R) -> T,
    ) -> Self {
        let mut table = self.fixed(heading, least, cell);
        if let Some(column) = table.columns.last_mut() {
            let widths = (1..=table.rows.len()).map(|line| column.cell(line).chars().count());
            column.width = widths.fold(least, usize::max);
        }
        table
    }

    /// Adds a column that is as wide as its widest cell.
    pub(crate) fn fit<T: ToString>(self, heading: &str, cell: impl Fn(&'a R) -> T) -> Self {
        self.at_least(heading, WIDTH_MIN, cell)
    }

    /// Adds the columns of `more` only if they are wanted.
    pub(crate) fn when(self, is_wanted: bool, more: impl FnOnce(Self) -> Self) -> Self {
        if is_wanted { more(self) } else { self }
    }

    /// Removes the space after the latest column.
    pub(crate) fn tight(mut self) -> Self {
        if let Some(column) = self.columns.last_mut() {
            column.gap = "";
        }
        self
    }

    /// Adds a last, unpadded column and returns the table as text.
    pub(crate) fn last<T: ToString>(self, heading: &str, cell: impl Fn(&'a R) -> T) -> String {
        self.fixed(heading, 0, cell).tight().text()
    }

    pub(crate) fn text(self) -> String {
        let mut text = String::new();
        for line in 0..=self.rows.len() {
            for column in &self.columns {
                let cell = column.cell(line);
                text += cell;
                text.extend(std::iter::repeat_n(
                    ' ',
                    column.width.saturating_sub(cell.chars().count()),
                ));
                text += column.gap;
            }
            text.push('\n');
        }
        text
    }
}

/// The cell for a value that may be missing.
pub(crate) fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_fitting_columns_grow_with_their_cells() {
        let table = Table::new(&["a", "žluť"]).at_least("A", 2, |it| it).fixed("B", 2, |it| it);
        let text = table.when(false, |more| more.fit("C", |it| it)).last("D", |it| it.len());
        assert_eq!(text, "A    B  D\na    a  1\nžluť žluť 6\n");
    }
}
