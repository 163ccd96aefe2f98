//! How far a capture has come, as the topic `__vltava_captures` stores it.
//!
//! The key `ID` has the capture's [`Position`] in the database's log, and each key `ID/OID` the
//! [`TableState`] of one table. `ID/hidden/OID` has its [`SeenTable`], `ID/history` the position's
//! [`History`], and further keys the [`Notes`]. Release 0.5.0 skips these three kinds of keys. The
//! values are JSON. A field that this release does not know stops the capture, because writing the
//! value back would lose it.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use serde::{Deserialize, Serialize};

use crate::destination::Destination;
use crate::failure::{Failure, Result};
use crate::hidden::SeenTable;
use crate::history::History;
use crate::notes::Notes;
use crate::postgres::replication::System;
use crate::postgres::slot::Slot;
use crate::postgres::{Lsn, Oid, lsn_text};
use crate::tables::TableState;
use vltava_protocol::captures::Capture;
use vltava_protocol::types::{CAPTURES_TOPIC, Millis, TopicPartition};

/// A place in the stream of changes.
///
/// The position of a change in the log would not do. Transactions overlap there, but arrive in the
/// order of their commits, and `COPY` gives many rows the same position.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct Position {
    /// The [`System`] whose log this is.
    pub(crate) system: String,
    pub(crate) timeline: u32,
    /// All transactions that were committed before this are written. `None` until the slot exists.
    pub(crate) lsn: Option<Lsn>,
    /// The next transaction, if some of its changes are written too.
    pub(crate) partial: Option<Partial>,
    /// The topics have nothing that was committed at this position or later. It stays behind `lsn`
    /// while the captured tables are idle.
    pub(crate) written: Lsn,
    /// The id of the last repair that was begun.
    pub(crate) repair: Option<String>,
    /// The id of the last order to check that was finished.
    pub(crate) check: Option<String>,
    /// When the last check of all tables has ended.
    pub(crate) checked_at: Option<Millis>,
    /// Whether the snapshots that are under way have written a row.
    pub(crate) has_snapshot_rows: bool,
    /// Whether the capture has halted here, so that a connector may have been given this position.
    pub(crate) is_final: bool,
    /// Set until a repair. Release 0.5.0 does not know this field, and so does not go on either.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) gap: Option<Gap>,
}

/// Changes are known to be missing after a position.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct Gap {
    pub(crate) reason: String,
    /// Whether the slot has a change that the database cannot send.
    pub(crate) needs_new_slot: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct Partial {
    /// Names the transaction by the position of its commit.
    pub(crate) commit_lsn: Lsn,
    /// So many of its changes are written or left out on purpose.
    pub(crate) changes: u64,
}

/// All that a capture has stored.
#[derive(Default)]
pub(crate) struct Stored {
    pub(crate) position: Option<Position>,
    pub(crate) history: Option<History>,
    pub(crate) tables: BTreeMap<Oid, TableState>,
    pub(crate) hidden: BTreeMap<Oid, SeenTable>,
    pub(crate) notes: Notes,
    /// Whether there is no position, and the topic of positions was replaced since the capture's creation.
    pub(crate) is_lost: bool,
}

impl Stored {
    /// The keys of the records that hold all this.
    pub(crate) fn keys(&self, capture: &Capture) -> impl Iterator<Item = String> {
        (self.tables.keys().map(|oid| key(capture, Some(*oid))))
            .chain(self.position.iter().map(|_| key(capture, None)))
            .chain(self.history.iter().map(|_| history_key(capture)))
            .chain(self.hidden.keys().map(|oid| hidden_key(capture, *oid)))
            .chain(self.notes.keys(&capture.id))
    }
}

impl Position {
    /// Returns the end of the part of the capture's history that the database has. The error says why
    /// this is another database. The right one may come back, so that is no gap yet.
    ///
    /// `fork` is where the timeline of `system` has left that of this position, if it descends from it.
    pub(crate) fn shared_end(
        &self,
        system: &System,
        fork: Option<Lsn>,
        slot: Option<&Slot>,
    ) -> Result<Lsn, &'static str> {
        // Another database of the same server may have been given the name.
        if system.id != self.system || slot.is_some_and(|slot| !slot.is_usable) {
            return Err("the host has another database than the one that the capture has read");
        }
        let shared_end = if system.timeline == self.timeline { Some(system.end) } else { fork };
        shared_end.ok_or("the database does not descend from the one that the capture has read")
    }

    /// Returns the position from which the stream can go on without a gap, or the reason why there is none.
    pub(crate) fn resume_at(
        &self,
        system: &System,
        shared_end: Lsn,
        slot: Option<&Slot>,
    ) -> Result<Lsn, String> {
        let lsn = self.lsn.unwrap_or(0);
        // After a failover the capture may have passed a part of the log that is gone, but had nothing
        // for it. On one timeline, a shorter log is that of an old disk.
        let is_rewound = system.timeline == self.timeline && lsn > shared_end;
        if self.written > shared_end || is_rewound {
            return Err(format!(
                "the database has lost changes that the capture has read, in a failover or a restore: \
                 their common history ends at {}, and the capture had come to {}",
                lsn_text(shared_end),
                lsn_text(lsn.max(self.written))
            ));
        }

        let lsn = lsn.min(shared_end);
        check_slot(slot, lsn).map(|()| lsn)
    }

    /// Whether `slot` is the one that the capture has made, as far as anybody can tell.
    pub(crate) fn owns(&self, slot: &Slot, system: &System) -> bool {
        let is_own = match (self.lsn, slot.confirmed) {
            (Some(lsn), Some(confirmed)) => confirmed <= lsn,
            _ => slot.is_usable,
        };
        is_own && system.id == self.system
    }
}

/// Fails with the reason unless `slot` can send all changes from `lsn` on.
pub(crate) fn check_slot(slot: Option<&Slot>, lsn: Lsn) -> Result<(), String> {
    let why = match slot {
        None => "its slot is gone",
        Some(slot) if slot.is_invalidated => match slot.invalidation_reason.as_deref() {
            Some("idle_timeout") => {
                "the database has given its slot up, which was idle for longer than \
                 idle_replication_slot_timeout"
            }
            None | Some("wal_removed") => "the database has removed log that its slot needs",
            Some(_) => "the database has invalidated its slot",
        },
        Some(slot) if slot.confirmed.is_none_or(|confirmed| confirmed > lsn) => {
            "its slot is ahead of its position, because the slot was replaced or read by somebody \
             else, or because this cluster has lost records"
        }
        Some(_) => return Ok(()),
    };
    Err(format!("{why}, so the changes after {} are missing", lsn_text(lsn)))
}

/// The key of the capture's position, or of the state of one `table`.
pub(crate) fn key(capture: &Capture, table: Option<Oid>) -> String {
    match table {
        Some(oid) => format!("{}/{oid}", capture.id),
        None => capture.id.clone(),
    }
}

/// The key of the position's history.
pub(crate) fn history_key(capture: &Capture) -> String {
    format!("{}/history", capture.id)
}

/// The key of the names under which a table and its columns were hidden.
pub(crate) fn hidden_key(capture: &Capture, table: Oid) -> String {
    format!("{}/hidden/{table}", capture.id)
}

/// Reads what `capture` has stored. Its earlier runners must be fenced.
pub(crate) async fn load(destination: &mut Destination, capture: &Capture) -> Result<Stored> {
    if !destination.topic_settings(CAPTURES_TOPIC).await?.is_only_compacted {
        let why =
            format!("{CAPTURES_TOPIC} needs cleanup.policy=compact, or it would lose positions");
        return Err(Failure::Refused(why));
    }

    // Only the last value of each key is decoded.
    let mut values = BTreeMap::new();
    let mut scan = destination.scan(TopicPartition::new(CAPTURES_TOPIC, capture.partition)).await?;
    while let Some(chunk) = scan.next(destination).await? {
        chunk.records(|_, record| {
            if let Some(rest) = record.key.and_then(|key| key.strip_prefix(capture.id.as_bytes())) {
                match record.value {
                    Some(value) => values.insert(rest.to_vec(), value.to_vec()),
                    None => values.remove(rest),
                };
            }
            ControlFlow::Continue(())
        })?;
    }

    let unreadable =
        |_| Failure::Refused("a later release has written the capture's position".to_owned());
    let mut stored = Stored::default();
    for (rest, json) in values {
        let rest = String::from_utf8_lossy(&rest);
        let oid_after = |prefix: &str| rest.strip_prefix(prefix)?.parse::<Oid>().ok();
        if rest.is_empty() {
            stored.position = Some(serde_json::from_slice(&json).map_err(unreadable)?);
        } else if rest == "/history" {
            stored.history = Some(serde_json::from_slice(&json).map_err(unreadable)?);
        } else if let Some(oid) = oid_after("/") {
            stored.tables.insert(oid, serde_json::from_slice(&json).map_err(unreadable)?);
        } else if let Some(oid) = oid_after("/hidden/") {
            stored.hidden.insert(oid, serde_json::from_slice(&json).map_err(unreadable)?);
        } else {
            stored.notes.load(&rest, &json).map_err(unreadable)?;
        }
    }

    let is_replaced =
        destination.context.image().topics.id(CAPTURES_TOPIC) != Some(capture.positions_id);
    stored.is_lost = stored.position.is_none() && is_replaced;
    Ok(stored)
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::json::{encode, has_all};
    use vltava_testing::json::check_json;

    /// Where a capture goes on that has written up to 100, and has passed the log up to 200.
    fn resume(
        timeline: u32,
        end: Lsn,
        fork: Option<Lsn>,
        confirmed: Option<Lsn>,
    ) -> Result<Lsn, String> {
        let position = Position { timeline: 2, lsn: Some(200), written: 100, ..Default::default() };
        let system = System { id: "7".to_owned(), timeline, end };
        let slot = confirmed.map(|lsn| Slot { confirmed: Some(lsn), ..Default::default() });
        position.resume_at(&system, fork.unwrap_or(end), slot.as_ref())
    }

    #[test]
    fn a_deletion_that_is_repeated_has_no_key_to_remove() {
        let capture = Capture { id: "id".to_owned(), ..Default::default() };
        let stored = Stored { position: Some(Position::default()), ..Default::default() };
        assert_eq!(Vec::from_iter(stored.keys(&capture)), ["id"]);
        assert_eq!(Stored::default().keys(&capture).count(), 0);
    }

    #[test]
    fn a_slot_may_be_behind_the_position_but_not_ahead() {
        assert_eq!(resume(2, 300, None, Some(150)), Ok(200));
        assert_eq!(resume(2, 300, None, Some(200)), Ok(200));
        assert!(resume(2, 300, None, Some(201)).unwrap_err().contains("is ahead"));
        assert!(resume(2, 300, None, None).unwrap_err().contains("is gone"));
    }

    #[test]
    fn a_failover_is_followed_only_if_it_has_lost_nothing_that_was_written() {
        assert_eq!(resume(3, 300, Some(250), Some(90)), Ok(200));
        assert_eq!(resume(3, 300, Some(100), Some(90)), Ok(100));
        assert!(resume(3, 300, Some(99), Some(90)).unwrap_err().contains("has lost changes"));
        assert!(resume(3, 300, Some(100), Some(150)).unwrap_err().contains("is ahead"));
    }

    #[test]
    fn another_server_is_told_from_the_own_one() {
        let position = Position { system: "7".to_owned(), timeline: 2, ..Default::default() };
        let shared_end = |id: &str, timeline| {
            position.shared_end(&System { id: id.to_owned(), timeline, end: 300 }, None, None)
        };
        assert_eq!(shared_end("7", 2), Ok(300));
        assert!(shared_end("8", 2).unwrap_err().contains("another database"));
        assert!(shared_end("7", 1).unwrap_err().contains("does not descend"));
    }

    #[test]
    fn a_slot_that_was_idle_is_not_blamed_on_the_size_of_the_log() {
        let invalidation_reason = Some("idle_timeout".to_owned());
        let slot = Slot { is_invalidated: true, invalidation_reason, ..Default::default() };
        assert!(check_slot(Some(&slot), 1).unwrap_err().contains("idle_replication_slot_timeout"));
    }

    #[test]
    fn an_old_disk_is_noticed() {
        assert!(resume(2, 199, None, Some(90)).unwrap_err().contains("has lost changes"));
    }

    #[test]
    fn the_stored_values_of_all_releases_are_read() {
        let position = |json: &str| encode(&serde_json::from_str::<Position>(json).unwrap());
        check_json("capture-position", position, has_all);
        let table = |json: &str| encode(&serde_json::from_str::<TableState>(json).unwrap());
        check_json("capture-table", table, has_all);
    }
}
