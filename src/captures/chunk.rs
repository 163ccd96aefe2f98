//! Fits the rows of a snapshot into the stream of changes. Pure.
//!
//! A short transaction reads the next rows of a table, and writes a *mark* into the database's log.
//! The capture holds this *chunk* until the stream brings the mark. By then it has written each change
//! that the chunk's query has seen, and perhaps later ones. So a row is still current unless a
//! transaction that the query has not seen has changed it. Such a row is dropped, since the change has
//! written it already.
//!
//! That works only if the query has seen every transaction that was written *before* it. [`Guard`]
//! makes sure of that.

use std::collections::{HashMap, HashSet};

use crate::postgres::Lsn;
use crate::postgres::catalog::Column;
use crate::postgres::visibility::Visibility;
use crate::postgres::wire::{Cell, Row};

/// The most memory for what has changed while a chunk is held. Beyond it, the chunk is read again.
const CHANGES_BYTES_MAX: usize = 8 << 20;
/// The most transactions that a guard remembers.
const STREAMED_MAX: usize = 100_000;

/// Tells whether a query is recent enough for a snapshot.
///
/// PostgreSQL writes a commit to its log before other sessions see it. That can take long, if the
/// transaction waits for a standby.
#[derive(Default)]
pub(crate) struct Guard {
    /// The id of a transaction that began after the snapshot did. The guard knows nothing about
    /// earlier ones, whose changes may have been written before, or were not published yet.
    pub(crate) barrier: Option<u64>,
    /// Where the log has ended before the barrier. Each change that an admitted query has not seen is
    /// later, so rows get this position: a reader may keep the record of a key that has the highest.
    pub(crate) barrier_lsn: Lsn,
    /// The transactions since then that have changed a table with a snapshot.
    streamed: HashSet<u32>,
}

impl Guard {
    pub(crate) fn note(&mut self, xid: u32) {
        if self.streamed.len() >= STREAMED_MAX {
            *self = Self::default();
        }
        self.streamed.insert(xid);
    }

    /// Whether a query that has `seen` these transactions may be used.
    pub(crate) fn admits(&mut self, seen: &Visibility) -> bool {
        self.streamed.retain(|xid| !seen.sees(*xid));
        self.streamed.is_empty() && self.barrier.is_some_and(|barrier| seen.xmin > barrier)
    }
}

/// The rows of one query, and what has happened to them since.
pub(crate) struct Chunk {
    seen: Visibility,
    /// The names of the columns of the rows.
    names: Vec<String>,
    /// The indexes of the columns that tell the rows apart.
    row_key: Vec<usize>,
    rows: Vec<Row>,
    /// What transactions that the query has not seen have done, by the keys of rows.
    later: HashMap<Vec<u8>, Later>,
    later_bytes: usize,
    /// Whether the changes could not be followed, so that the rows must be read again.
    is_spoiled: bool,
}

enum Later {
    /// The topic has the whole row, or its deletion.
    Written,
    /// The topic has the row without a large value, which only the chunk has. These are the newer
    /// values of the other columns, by their indexes in the chunk.
    InPart(HashMap<usize, Cell>),
}

impl Chunk {
    pub(crate) fn new(
        seen: Visibility,
        columns: &[Column],
        row_key: Vec<usize>,
        rows: Vec<Row>,
    ) -> Self {
        let names = columns.iter().map(|column| column.name.clone()).collect();
        Self {
            seen,
            names,
            row_key,
            rows,
            later: HashMap::new(),
            later_bytes: 0,
            is_spoiled: false,
        }
    }

    /// Notes a change of the transaction `xid` that was written. Its rows have these `columns`.
    pub(crate) fn note(
        &mut self,
        xid: u32,
        columns: &[Column],
        old: Option<&Row>,
        new: Option<&Row>,
    ) {
        if self.seen.sees(xid) || self.is_spoiled {
            return;
        }
        if self.try_note(columns, old, new).is_none() || self.later_bytes > CHANGES_BYTES_MAX {
            self.is_spoiled = true;
            self.later = HashMap::new();
        }
    }

    /// Returns `None` if the change does not show which row it is about.
    fn try_note(&mut self, columns: &[Column], old: Option<&Row>, new: Option<&Row>) -> Option<()> {
        let index_of = |own: &usize| columns.iter().position(|it| it.name == self.names[*own]);
        let row_key: Vec<usize> = self.row_key.iter().map(index_of).collect::<Option<_>>()?;
        let new_key = match new {
            Some(row) => Some(key_of(row, &row_key)?),
            None => None,
        };

        if let Some(old) = old {
            let old_key = key_of(old, &row_key)?;
            if new_key.as_ref() != Some(&old_key) {
                self.remember(old_key, Later::Written);
            }
        }
        let Some((key, new)) = new_key.zip(new) else { return Some(()) };
        if !new.contains(&Cell::Unchanged) {
            self.remember(key, Later::Written);
            return Some(());
        }

        let mut newer = match self.later.remove(&key) {
            // The topic has had the large value since the chunk was read.
            Some(Later::Written) => {
                self.remember(key, Later::Written);
                return Some(());
            }
            Some(Later::InPart(newer)) => newer,
            None => HashMap::new(),
        };
        for (column, cell) in columns.iter().zip(new) {
            let copy = match cell {
                Cell::Unchanged => continue,
                Cell::Null => Cell::Null,
                // A cell would keep the whole buffer alive that it has come in.
                Cell::Text(bytes) => Cell::Text(bytes.to_vec().into()),
            };
            self.later_bytes += size_of::<Cell>() + copy.size();
            newer.extend(
                self.names.iter().position(|name| *name == column.name).map(|own| (own, copy)),
            );
        }
        self.remember(key, Later::InPart(newer));
        Some(())
    }

    fn remember(&mut self, key: Vec<u8>, later: Later) {
        self.later_bytes += key.len() + size_of::<(Vec<u8>, Later)>();
        self.later.insert(key, later);
    }

    /// The rows as they are when the mark arrives; `None` if they must be read again.
    pub(crate) fn into_current_rows(mut self) -> Option<Vec<Row>> {
        if self.is_spoiled {
            return None;
        }
        if self.later.is_empty() {
            return Some(self.rows);
        }

        self.rows.retain_mut(|row| {
            match key_of(row, &self.row_key).and_then(|key| self.later.remove(&key)) {
                None => true,
                Some(Later::Written) => false,
                Some(Later::InPart(newer)) => {
                    for (index, cell) in newer {
                        row[index] = cell;
                    }
                    true
                }
            }
        });
        Some(self.rows)
    }
}

/// The texts of the columns `row_key`, each with a zero byte, which no text has. `None` if one is missing.
fn key_of(row: &Row, row_key: &[usize]) -> Option<Vec<u8>> {
    let mut key = Vec::new();
    for index in row_key {
        let Cell::Text(text) = row.get(*index)? else { return None };
        key.extend_from_slice(text);
        key.push(0);
    }
    Some(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A row of texts, in which `-` is null and `?` is a large value that was left out.
    fn row(texts: &str) -> Row {
        let cell = |text: &str| match text {
            "-" => Cell::Null,
            "?" => Cell::Unchanged,
            _ => Cell::Text(text.to_owned().into()),
        };
        texts.split(' ').map(cell).collect()
    }

    fn columns() -> Vec<Column> {
        let column = |name: &str| Column { name: name.to_owned(), ..Default::default() };
        vec![column("id"), column("count"), column("body")]
    }

    /// The rows 1 and 2 after these changes. The query has seen the transaction 9, and not 10.
    fn after(changes: &[(u32, Option<&str>, Option<&str>)]) -> Option<Vec<Row>> {
        let seen = Visibility::parse("10:11:10").unwrap();
        let mut chunk =
            Chunk::new(seen, &columns(), vec![0], vec![row("1 0 long"), row("2 0 long")]);
        for (xid, old, new) in changes {
            chunk.note(*xid, &columns(), old.map(row).as_ref(), new.map(row).as_ref());
        }
        chunk.into_current_rows()
    }

    #[test]
    fn only_a_change_that_the_query_has_not_seen_drops_its_row() {
        let both = vec![row("1 0 long"), row("2 0 long")];
        assert_eq!(after(&[(9, None, Some("1 0 long"))]), Some(both));
        assert_eq!(after(&[(10, None, Some("1 1 short"))]), Some(vec![row("2 0 long")]));
        assert_eq!(after(&[(12, Some("2 - -"), None)]), Some(vec![row("1 0 long")]));
        assert_eq!(after(&[(10, Some("1 - -"), Some("5 0 ?"))]), Some(vec![row("2 0 long")]));
    }

    #[test]
    fn a_row_whose_large_value_was_left_out_is_written_with_its_newer_values() {
        let changes = [(10, None, Some("1 1 ?")), (11, None, Some("1 2 ?"))];
        assert_eq!(after(&changes), Some(vec![row("1 2 long"), row("2 0 long")]));
        let replaced_first = [(10, None, Some("1 1 other")), (11, None, Some("1 2 ?"))];
        assert_eq!(after(&replaced_first), Some(vec![row("2 0 long")]));
    }

    #[test]
    fn a_change_without_the_key_spoils_the_chunk() {
        assert_eq!(after(&[(10, Some("- 1 -"), None)]), None);
    }

    #[test]
    fn a_query_must_see_all_that_was_streamed_and_all_that_is_older_than_the_snapshot() {
        let seen = |text| Visibility::parse(text).unwrap();
        let mut guard = Guard { barrier: Some(20), ..Guard::default() };
        assert!(!guard.admits(&seen("15:21:15")));
        assert!(guard.admits(&seen("21:21:")));

        guard.note(22);
        assert!(!guard.admits(&seen("22:24:22")));
        assert!(guard.admits(&seen("23:24:23")));
    }
}
