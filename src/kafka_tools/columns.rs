//! The tables of the tools for groups, built one column after the other.

use vltava_protocol::text::OnOneLine;

/// The least width of a column that fits its cells.
pub(crate) const WIDTH_MIN: usize = 15;

/// A table with a heading, and a line for each row.
pub(crate) struct Table<'a, R> {
    rows: &'a [R],
    /// The padded cells of each column, beginning with its heading.
    columns: Vec<Vec<String>>,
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
        let cells = self.rows.iter().map(|row| OnOneLine(&cell(row).to_string()).to_string());
        let cells = std::iter::once(heading.to_owned()).chain(cells);
        self.columns.push(cells.map(|cell| format!("{cell:<width$} ")).collect());
        self
    }

    /// Adds a column that is as wide as its widest cell, and at least `least`.
    pub(crate) fn at_least<T: ToString>(
        self,
        heading: &str,
        least: usize,
        cell: impl Fn(&'a R) -> T,
    ) -> Self {
        let widths = self
            .rows
            .iter()
            .map(|row| OnOneLine(&cell(row).to_string()).to_string().chars().count());
        let width = widths.fold(least, usize::max);
        self.fixed(heading, width, cell)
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
        for cell in self.columns.last_mut().into_iter().flatten() {
            cell.pop();
        }
        self
    }

    /// Adds a last, unpadded column and returns the table as text.
    pub(crate) fn last<T: ToString>(self, heading: &str, cell: impl Fn(&'a R) -> T) -> String {
        self.fixed(heading, 0, cell).tight().text()
    }

    pub(crate) fn text(self) -> String {
        let line = |row: usize| self.columns.iter().map(move |cells| &*cells[row]).chain(["\n"]);
        (0..=self.rows.len()).flat_map(line).collect()
    }
}

/// The cell for a value that may be missing.
pub(crate) fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or("-".to_owned(), |value| value.to_string())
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
