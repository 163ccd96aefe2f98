//! Decides what a record does to a table of last values: it replaces the row of its key, deletes
//! that row, or truncates the table. Pure.

use super::{BYTES, Draft, Obstacle, Rows, Stop, bytes, key_form};
use crate::debezium::{BareEvent, Event, Operation, has_placeholder};
use crate::last::identity;
use crate::schemas::Wrapping;
use crate::truncation::{Order, Origin, UNCERTAIN};
use vltava_protocol::extensions::header::{OUTDATED, REPAIR};
use vltava_schemas::typed::{Cell, Scalar};

pub(crate) const LEFT_OUT: &str = "Debezium has left out a value: set REPLICA IDENTITY FULL";
const RETURNED: &str =
    "a capture's repair may have brought back persons who were erased: erase them again";

impl Draft<'_> {
    /// If the value is one of Debezium's events, leaves only its row in the draft, and returns the
    /// rest.
    fn open_event(&mut self) -> Option<Event> {
        let (value_type, cell) = self.value.as_mut()?;
        match &value_type.wrapping {
            Wrapping::Envelope(envelope) if *cell != Cell::Null => Some(envelope.open(cell)),
            Wrapping::BareEvent => Some(BareEvent::read(self.record.value?).ok()?.event()),
            _ => None,
        }
    }
}

impl Rows {
    /// Applies a record to a table of last values. `key_error` says why its key was not decoded, or
    /// only in part.
    pub(super) fn add_last_value(
        &mut self,
        mut draft: Draft<'_>,
        key_error: Option<String>,
    ) -> Result<(), Obstacle> {
        let event = draft.open_event();
        draft.origin.position = event.and_then(|event| event.position);
        let mut operation = match event {
            Some(event) => event.operation,
            None if self.is_null(&draft) => Operation::Deletion,
            None => Operation::Row,
        };
        if operation == Operation::Truncation {
            return self.truncate(draft.origin);
        }
        if operation == Operation::Row && self.is_truncated(draft.origin) {
            return Ok(());
        }

        let is_key_whole = key_error.is_none();
        self.hash_key(&mut draft, key_error)?;
        // A repair deletes the keys of former forms, and that changes no form.
        let mut headers = draft.record.headers;
        let is_repair = headers.any(|header| header.key == REPAIR.as_bytes());
        let is_swept = is_repair && operation == Operation::Deletion;
        let mut lacks_value = false;
        if is_key_whole && operation != Operation::Other && !is_swept {
            self.check_key_form(&draft, event.is_some());
        }
        // Only a real change gives an erased key a row again.
        let is_read =
            operation == Operation::Row && (is_repair || event.is_some_and(|event| event.is_read));
        if is_read && draft.identity.is_some_and(|key| self.erased.keeps_out(key)) {
            return Ok(());
        }
        if draft.identity.is_none() {
            // A record without a key can delete nothing, and becomes a row with an error.
            operation = Operation::Row;
            draft.error.get_or_insert_with(|| "it has no key".to_owned());
        } else if operation == Operation::Other {
            draft.value = None;
            draft.error.get_or_insert_with(|| "it is no event that changes a row".to_owned());
        } else if draft.value.as_ref().is_some_and(|(_, row)| has_placeholder(row)) {
            draft.error.get_or_insert_with(|| LEFT_OUT.to_owned());
            let mut headers = draft.record.headers;
            if !headers.any(|header| header.key == OUTDATED.as_bytes()) {
                self.keys.note_stale(LEFT_OUT);
                lacks_value = true;
            }
        }

        // If the table does not know whom it has erased, any such row may be that person's.
        if is_read && self.erased.lacks_keys {
            self.keys.note_stale(RETURNED);
        }

        let Draft { identity, origin, .. } = draft;
        let has_row = operation != Operation::Deletion;
        if has_row {
            self.add_row(draft)?;
            self.ages.note_row(origin.timestamp, lacks_value);
        }
        if let Some(key) = identity {
            self.erased.follow(key, has_row);
        }
        // Remember the key, so that its earlier rows are deleted, in this file and older ones.
        self.keys.note(identity, origin, has_row);
        Ok(())
    }

    /// Whether the record's value is null. Besides a tombstone, that is any value that decodes to
    /// null, which is how Debezium sends a deletion if it takes the rows out of their events.
    fn is_null(&self, draft: &Draft<'_>) -> bool {
        match (draft.record.value, &draft.value) {
            (None, _) => true,
            (_, Some((_, cell))) => *cell == Cell::Null && draft.error.is_none(),
            // In a topic of plain texts, `null` is a word like any other.
            (Some(b"null"), None) => {
                let has_json_key = draft.record.key.is_some_and(|key| key.starts_with(b"{"));
                has_json_key || !self.has_undecoded_values()
            }
            _ => false,
        }
    }

    /// Whether the table has ever got a value that was neither JSON nor had a schema.
    fn has_undecoded_values(&self) -> bool {
        let columns = self.layout.find("value");
        columns.iter().any(|column| column.kind.scalar() == Some(Scalar::Binary))
    }

    /// Sets the identity of `draft`. Ends the file if this turn has no room for it.
    fn hash_key(
        &mut self,
        draft: &mut Draft<'_>,
        key_error: Option<String>,
    ) -> Result<(), Obstacle> {
        // Hash the decoded key. If it was decoded only in part, different keys could get the same
        // hash, so hash its raw bytes instead.
        draft.identity = match &draft.key {
            Some((key_type, cell)) if key_error.is_none() => Some(identity(key_type.shape(), cell)),
            _ => draft.record.key.map(|key| identity(BYTES, &bytes(Some(key)))),
        };
        // There is no room if this turn has too many keys, or another key whose hash has the same
        // first half.
        if draft.identity.is_some_and(|identity| !self.keys.has_room(identity)) {
            return Err(Obstacle::Stop(Stop::Full));
        }

        // If the key could be decoded for an earlier row, that row has another hash, and is not
        // replaced.
        if key_error.is_some() && draft.key.is_none() {
            self.keys.note_stale(
                "a key could not be decoded, and has replaced no row with a decoded key",
            );
        }
        Ok(())
    }

    /// Notes if the key of a database's row, or of its deletion, has another form than the last one.
    fn check_key_form(&mut self, draft: &Draft<'_>, is_event: bool) {
        let Some(key) = draft.record.key else { return };
        // A tombstone, or a row without its schema, does not show that it is from a database.
        let is_from_database = is_event
            || self.key_form.text.is_some()
            || draft.value.as_ref().is_some_and(|(value_type, _)| value_type.has_database_rows());
        let key_type = draft.key.as_ref().map(|(key_type, _)| *key_type);
        if is_from_database && self.key_form.advance(key, key_type) {
            self.keys.note_stale(key_form::CHANGED);
            self.ages.note_change(self.written);
            // The hashes of the erased keys are those of the former form.
            if self.erased.has_any {
                self.keys.note_stale(RETURNED);
            }
        }
    }

    /// Takes a truncation. It must be the first record of its turn, so that it applies to the older
    /// files alone.
    fn truncate(&mut self, truncation: Origin) -> Result<(), Obstacle> {
        if !self.keys.is_empty() {
            return Err(Obstacle::Stop(Stop::Full));
        }
        self.keys.truncation = Some(truncation);

        // Truncations in different partitions may be read in any order.
        let is_latest = self.truncation.is_none_or(|known| {
            known.partition == truncation.partition
                || (known.timestamp, known.position) <= (truncation.timestamp, truncation.position)
        });
        if is_latest {
            self.truncation = Some(truncation);
        }
        Ok(())
    }

    /// Whether a row is older than a truncation that was read from another partition.
    fn is_truncated(&mut self, row: Origin) -> bool {
        let Some(truncation) = self.truncation else { return false };
        let order = truncation.order_of_new(row);
        if order == Order::Unknown {
            self.keys.note_stale(UNCERTAIN);
        }
        order == Order::Before
    }
}
