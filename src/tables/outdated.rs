//! Notices when a table of last values no longer has a row from before a change of its database, as
//! after a repair. The reports of that change then end, and a column whose type has changed gets its
//! name back.

use serde::{Deserialize, Serialize};

use crate::Result;
use crate::catalog::Entries;
use crate::columns::splits::{self, COLUMNS_CHANGED_AT};
use crate::commit::Moment;
use crate::iceberg::schema::Field;
use crate::last::LiveDataFile;
use crate::rows::last_value::LEFT_OUT;
use crate::rows::{WRITTEN, key_form};
use crate::stored::Stored;
use crate::table::Table;
use vltava_protocol::types::Millis;

/// The table's property with its [`Outdated`] rows, while it may have any.
pub(crate) const OUTDATED_ROWS: &str = "vltava.outdated";
/// A report lasts at least so long, so that monitoring shows that queries have had wrong results.
const REPORTED_MIN_MS: Millis = 60_000;

/// The rows that may lack a change: those that either time covers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Outdated {
    /// The table has got them in a turn that began before this.
    written_before: Millis,
    /// Their records have at most this timestamp. Other partitions bring such rows in later turns.
    sent_until: Millis,
}

/// Follows the [`Outdated`] rows through one turn.
#[derive(Default)]
pub(crate) struct Ages {
    pub(crate) outdated: Option<Outdated>,
    /// The highest timestamp of this turn's rows so far.
    newest: Millis,
    /// Whether the present type of rows has other columns than the database has now.
    pub(crate) has_former_columns: bool,
}

impl Ages {
    /// Notes that all rows so far are outdated. `written` is the time of this turn.
    pub(crate) fn note_change(&mut self, written: Millis) {
        let outdated = self.outdated.get_or_insert_default();
        outdated.written_before = outdated.written_before.max(written);
        outdated.sent_until = outdated.sent_until.max(self.newest);
    }

    /// Notes a row that was added, and that may lack a large value.
    pub(crate) fn note_row(&mut self, timestamp: Millis, has_placeholder: bool) {
        self.newest = self.newest.max(timestamp);
        if has_placeholder || (self.has_former_columns && self.outdated.is_some()) {
            let outdated = self.outdated.get_or_insert_default();
            outdated.sent_until = outdated.sent_until.max(timestamp);
        }
    }
}

impl Outdated {
    /// Whether it covers a row with these two times. A time may be missing.
    fn covers(self, written: Option<Millis>, timestamp: Millis) -> bool {
        written.is_none_or(|written| written < self.written_before) || timestamp <= self.sent_until
    }

    /// The time from which on its reports may end.
    pub(crate) fn reported_until(self) -> Millis {
        self.written_before.max(self.sent_until).saturating_add(REPORTED_MIN_MS)
    }
}

/// Whether a reason why a table may differ from its source ends with the outdated rows.
fn is_of_outdated_rows(reason: &str) -> bool {
    splits::is_reason(reason) || [LEFT_OUT, key_form::CHANGED].contains(&reason)
}

impl<E: Entries> Table<'_, E> {
    pub(crate) fn outdated(&self) -> Option<Outdated> {
        let properties = &self.metadata.properties;
        if let Some(text) = properties.get(OUTDATED_ROWS) {
            return serde_json::from_str(text).ok();
        }
        // Release 0.5.0 has split columns without the property.
        let changed_at: Millis = properties.get(COLUMNS_CHANGED_AT)?.parse().ok()?;
        splits::is_misnamed(&self.layout)
            .then_some(Outdated { written_before: 0, sent_until: changed_at - 1 })
    }

    /// Commits what follows if the outdated rows are gone. The table must have read all partitions.
    pub(crate) async fn follow_outdated_rows(&mut self, moment: Moment) -> Result<()> {
        let Some(outdated) = self.outdated() else { return Ok(()) };
        let has_outdated_rows = self.has_outdated_rows(outdated).await?;
        // Times cannot tell old rows from new ones that were sent at once, or that another partition
        // has brought first. The names need not wait for that, since the columns show it.
        if has_outdated_rows && !self.can_restore_names().await? {
            return Ok(());
        }

        // The report of a split names columns, and so cannot outlast their names.
        let mut change = self.no_change();
        splits::restore_names(&mut change.layout);
        let is_due = !has_outdated_rows && moment.now >= outdated.reported_until();
        change.mark.end_stale(|why| splits::is_split(why) || (is_due && is_of_outdated_rows(why)));

        let has_report = change.mark.stale_reasons().any(is_of_outdated_rows);
        if !has_report && self.metadata.properties.contains_key(OUTDATED_ROWS) {
            change.properties.insert(OUTDATED_ROWS.to_owned(), String::new());
        }
        if change.mark != self.mark || change.layout != self.layout || !change.properties.is_empty()
        {
            self.commit(&change, moment).await?;
        }
        Ok(())
    }

    /// Whether a query by a field's name misses values, because the field has had another type.
    pub(crate) async fn has_split_column(&self) -> Result<bool> {
        Ok(splits::is_misnamed(&self.layout)
            || self.has_value_in(splits::columns_of_former_types(&self.layout).collect()).await?)
    }

    async fn can_restore_names(&self) -> Result<bool> {
        Ok(splits::is_misnamed(&self.layout)
            && !self.has_value_in(splits::absent_columns(&self.layout).collect()).await?)
    }

    /// Whether a row that is not deleted has a value in one of the `columns`.
    async fn has_value_in(&self, columns: Vec<&Field>) -> Result<bool> {
        if columns.is_empty() {
            return Ok(false);
        }
        for live in self.all_live_files().await? {
            let deleted = self.deleted(&live).await?;
            let stored = Stored::open(&self.folder, &live.file).await?;
            for column in &columns {
                if stored.has_value(column.id, &deleted).await? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    async fn has_outdated_rows(&self, outdated: Outdated) -> Result<bool> {
        for live in self.all_live_files().await? {
            if self.has_outdated_row(&live, outdated).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn has_outdated_row(&self, live: &LiveDataFile, outdated: Outdated) -> Result<bool> {
        let mut deleted = self.deleted(live).await?.into_iter();
        let stored = Stored::open(&self.folder, &live.file).await?;
        for group in 0..stored.groups() {
            let written_micros = stored.optional_numbers(group, WRITTEN).await?;
            for (micros, timestamp) in
                written_micros.into_iter().zip(stored.timestamps(group).await?)
            {
                let written = micros.map(|micros| micros / 1_000);
                if deleted.next() == Some(false) && outdated.covers(written, timestamp) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::json::{encode, has_all};

    #[test]
    fn a_late_row_is_outdated_only_if_it_has_the_former_columns() {
        let mut ages = Ages::default();
        ages.note_change(100);
        ages.note_row(52, false);
        ages.has_former_columns = true;
        ages.note_row(40, false);
        ages.has_former_columns = false;
        ages.note_row(51, false);

        let outdated = ages.outdated.unwrap();
        let rows = [(99, 45), (100, 40), (100, 51), (101, 52)];
        let covered = rows.map(|(written, timestamp)| outdated.covers(Some(written), timestamp));
        assert_eq!(covered, [true, true, false, false]);
    }

    #[test]
    fn the_samples_of_all_releases_are_read_without_loss() {
        let again = |json: &str| encode(&serde_json::from_str::<Outdated>(json).unwrap());
        vltava_testing::json::check_json("iceberg-outdated", again, has_all);
    }
}
