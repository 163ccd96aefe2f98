//! Empties a table whose rows show fields that its topic masks now, so that the writer fills it
//! again with masked records. It never empties a table that the topic could not fill as it was.

use std::collections::BTreeSet;

use crate::Result;
use crate::catalog::Entries;
use crate::columns::splits::COLUMNS_CHANGED_AT;
use crate::commit::{Change, Moment};
use crate::erasure::has_unnoted_erasure;
use crate::mark::{Kind, Mark};
use crate::outdated::OUTDATED_ROWS;
use crate::retention::{DAYS, GC_ENABLED};
use crate::rows::key_form::KEY_FORM;
use crate::shown::SHOWN;
use crate::table::Table;
use crate::truncation::TRUNCATION;
use vltava_protocol::types::Offset;

impl<E: Entries> Table<'_, E> {
    /// Whether a topic that has never deleted a record would give this table the same rows again.
    pub(crate) fn can_be_refilled(&self, is_topic_compacted: bool) -> bool {
        let Self { mark, metadata, .. } = self;
        let has_lost_records = mark.diverged.total > 0
            || mark.stale.is_some()
            || (is_topic_compacted && mark.kind != Kind::Last);
        // Such rows would come back.
        let has_removed_rows =
            has_unnoted_erasure(&metadata.properties) || metadata.properties.contains_key(DAYS);
        !has_lost_records && !has_removed_rows && !metadata.is_off(GC_ENABLED)
    }

    /// Removes all rows and all snapshots, deletes their files, and has the writer begin again. Does
    /// nothing while deletions are paused, or if another engine has a share in the table.
    pub(crate) async fn empty(&mut self, moment: Moment) -> Result<()> {
        let manifests = self.manifests().await?;
        if moment.expiry.is_none() || self.check_only_writer(&manifests).is_err() {
            return Ok(());
        }

        let mut refill_ends = self.mark.refill_ends.clone();
        for (partition, position) in &self.mark.positions {
            let end = refill_ends.entry(*partition).or_default();
            *end = position.offset.max(*end);
        }
        let mark = Mark {
            refill_ends,
            folder: self.mark.folder.clone(),
            sequence: self.mark.sequence,
            expired: self.metadata.last_sequence_number,
            kind: self.mark.kind,
            // With the positions at 0, a record that the topic deletes meanwhile counts as missed.
            positions: self.mark.positions.keys().map(|it| (*it, Default::default())).collect(),
            partitions: self.mark.partitions,
            ..Mark::default()
        };
        let mut change = Change { operation: "delete", mark, ..self.no_change() };
        for manifest in manifests {
            let files = self.files(&manifest).await?;
            change.removed.extend(files.into_iter().map(|listed| listed.data_file));
            change.manifests.push(manifest.manifest_path);
        }
        change.expired.extend(self.metadata.snapshots.iter().map(|snapshot| snapshot.snapshot_id));
        for name in [TRUNCATION, KEY_FORM, COLUMNS_CHANGED_AT, OUTDATED_ROWS, SHOWN] {
            if self.metadata.properties.contains_key(name) {
                change.properties.insert(name.to_owned(), String::new());
            }
        }

        self.note_all_files().await?;
        self.commit(&change, moment).await?;
        self.sweep().await
    }
}

impl Mark {
    /// How many of the offsets that the table had before it was emptied it still lacks.
    pub(crate) fn offsets_to_refill(&self) -> Offset {
        let next = |number| self.positions.get(number).map_or(0, |position| position.offset);
        self.refill_ends.iter().map(|(number, end)| (end - next(number)).max(0)).sum()
    }

    /// Ends a refill that has reached its offsets, or `has_read_all` of a topic that has lost some.
    pub(crate) fn follow_refill(&mut self, has_read_all: bool) {
        if has_read_all || self.offsets_to_refill() == 0 {
            self.refill_ends.clear();
        }
    }

    /// One of the `masked_tags` whose fields some rows have in clear.
    pub(crate) fn unmasked_tag<'a>(&self, masked_tags: &'a BTreeSet<String>) -> Option<&'a String> {
        let masked = self.masked.as_ref()?;
        masked_tags.iter().find(|tag| !masked.contains(*tag))
    }
}
