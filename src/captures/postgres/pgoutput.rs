//! The messages of logical replication with the plug-in `pgoutput`, in its version 1. Pure.
//!
//! The server sends whole transactions in the order of their commits: `Begin`, the changes, and
//! `Commit`. Before the first change of a table, and after its columns have changed, it sends a
//! `Relation`.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::alphabet::Alphabet;
use super::wire::{Cell, Fields, Row};
use super::{Lsn, Oid};
use crate::failure::{Failure, Result};

/// PostgreSQL counts its times from the year 2000.
const MICROS_BEFORE_2000: i64 = 946_684_800_000_000;
/// PostgreSQL allows a table 1,600 columns.
const COLUMNS_MAX: u16 = 1_664;
/// PostgreSQL's names have at most 63 bytes, and a few times that in another encoding.
const NAME_BYTES_MAX: usize = 256;

/// One message of the stream.
#[derive(Debug, PartialEq)]
pub(crate) enum Event {
    /// The server has sent all transactions that were committed before `end`.
    KeepAlive {
        end: Lsn,
        wants_reply: bool,
    },
    Begin(Begin),
    /// `end` is the position after the record of the commit.
    Commit {
        end: Lsn,
    },
    /// The transaction was replicated from another database, where it had this position.
    Origin {
        name: String,
        lsn: Lsn,
    },
    Relation(Relation),
    Change(Change),
    /// A change whose rows were too large to be read.
    LargeChange {
        lsn: Lsn,
        table: Oid,
    },
    Truncate {
        lsn: Lsn,
        tables: Vec<Oid>,
    },
    /// What somebody has written with `pg_logical_emit_message`.
    Message {
        prefix: String,
        content: Bytes,
    },
    /// The name of a type, which a capture reads from the catalog instead.
    Type,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct Begin {
    /// The position at which the record of the commit begins.
    pub(crate) commit_lsn: Lsn,
    /// The time of the commit, in microseconds since 1970.
    pub(crate) commit_micros: i64,
    pub(crate) xid: u32,
}

/// A table, as it was at the time of the changes that follow.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Relation {
    pub(crate) oid: Oid,
    pub(crate) schema: String,
    pub(crate) name: String,
    /// The table's replica identity: `d` for its primary key, `i` for an index, `f` for all columns.
    pub(crate) identity: u8,
    pub(crate) columns: Vec<RelationColumn>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct RelationColumn {
    pub(crate) name: String,
    pub(crate) type_oid: Oid,
    /// The length or the precision of the type; -1 if it has none.
    pub(crate) modifier: i32,
    /// Whether the column belongs to the replica identity, so that old rows have its value.
    pub(crate) is_identity: bool,
}

/// The change of one row. An insertion has only `new`, and a deletion only `old`.
#[derive(Debug, PartialEq)]
pub(crate) struct Change {
    pub(crate) lsn: Lsn,
    pub(crate) table: Oid,
    pub(crate) is_update: bool,
    /// The columns of the replica identity; the others are null. An update has it only if that
    /// identity is the whole row, or has changed.
    pub(crate) old: Option<Row>,
    pub(crate) new: Option<Row>,
}

/// Decodes the body of a CopyData message of the stream. Without an `alphabet`, its texts are UTF-8.
pub(crate) fn decode(mut fields: Fields, alphabet: Option<&Alphabet>) -> Result<Event> {
    match fields.byte()? {
        b'k' => {
            let end = fields.long()?;
            let _sent_at = fields.long()?;
            Ok(Event::KeepAlive { end, wants_reply: fields.byte()? != 0 })
        }
        b'w' => decode_output(output_lsn(&mut fields)?, fields, alphabet),
        _ => Err(unknown_kind()),
    }
}

/// Like [`decode`], for the beginning of a message that is too large.
pub(super) fn decode_beginning(mut fields: Fields) -> Result<Event> {
    if fields.byte()? != b'w' {
        return Err(unknown_kind());
    }
    let lsn = output_lsn(&mut fields)?;
    match fields.byte()? {
        b'I' | b'U' | b'D' => Ok(Event::LargeChange { lsn, table: fields.int()? }),
        // No mark of a capture is large.
        b'M' => Ok(Event::Message { prefix: String::new(), content: Bytes::new() }),
        _ => Err(unknown_kind()),
    }
}

/// Reads what comes before the output of the plug-in, and returns the position of that in the log.
fn output_lsn(fields: &mut Fields) -> Result<Lsn> {
    let lsn = fields.long()?;
    let _end_of_log = fields.long()?;
    let _sent_at = fields.long()?;
    Ok(lsn)
}

fn unknown_kind() -> Failure {
    Failure::protocol("a message of a kind that version 1 of pgoutput does not have")
}

/// Decodes what the plug-in has written for the record of the log at `lsn`.
fn decode_output(lsn: Lsn, mut fields: Fields, alphabet: Option<&Alphabet>) -> Result<Event> {
    Ok(match fields.byte()? {
        b'B' => Event::Begin(Begin {
            commit_lsn: fields.long()?,
            commit_micros: (fields.long()? as i64).saturating_add(MICROS_BEFORE_2000),
            xid: fields.int()?,
        }),
        b'C' => {
            let _flags = fields.byte()?;
            let _commit_lsn = fields.long()?;
            Event::Commit { end: fields.long()? }
        }
        b'O' => Event::Origin { lsn: fields.long()?, name: name(&mut fields, alphabet)? },
        b'R' => Event::Relation(relation(&mut fields, alphabet)?),
        b'Y' => Event::Type,
        kind @ (b'I' | b'U' | b'D') => {
            let mut change = change(kind, lsn, &mut fields)?;
            if let Some(alphabet) = alphabet {
                translate(&mut change, alphabet);
            }
            Event::Change(change)
        }
        b'T' => {
            let count = fields.int()?;
            let _options = fields.byte()?;
            let tables = (0..count).map(|_| fields.int()).collect::<Result<_>>()?;
            Event::Truncate { lsn, tables }
        }
        b'M' => {
            let _flags = fields.byte()?;
            let _lsn = fields.long()?;
            let prefix = fields.string()?;
            let length = fields.int()?;
            Event::Message { prefix, content: fields.bytes(length)? }
        }
        _ => return Err(unknown_kind()),
    })
}

fn translate(change: &mut Change, alphabet: &Alphabet) {
    for cell in change.old.iter_mut().chain(&mut change.new).flatten() {
        if let Cell::Text(text) = cell {
            alphabet.translate(text);
        }
    }
}

fn name(fields: &mut Fields, alphabet: Option<&Alphabet>) -> Result<String> {
    let mut name = fields.string_bytes()?;
    if let Some(alphabet) = alphabet {
        alphabet.translate(&mut name);
    }
    if name.len() > NAME_BYTES_MAX {
        return Err(Failure::protocol("a name that is longer than PostgreSQL allows"));
    }
    Ok(String::from_utf8_lossy(&name).into_owned())
}

fn column_count(fields: &mut Fields) -> Result<u16> {
    let count = fields.short()?;
    if count > COLUMNS_MAX {
        return Err(Failure::protocol(format!("a table of {count} columns")));
    }
    Ok(count)
}

fn relation(fields: &mut Fields, alphabet: Option<&Alphabet>) -> Result<Relation> {
    let oid = fields.int()?;
    let schema = name(fields, alphabet)?;
    let table = name(fields, alphabet)?;
    let identity = fields.byte()?;

    let mut columns = Vec::new();
    for _ in 0..column_count(fields)? {
        columns.push(RelationColumn {
            is_identity: fields.byte()? & 1 != 0,
            name: name(fields, alphabet)?,
            type_oid: fields.int()?,
            modifier: fields.int()? as i32,
        });
    }
    Ok(Relation { oid, schema, name: table, identity, columns })
}

/// Decodes an insertion, an update or a deletion, as `kind` says.
fn change(kind: u8, lsn: Lsn, fields: &mut Fields) -> Result<Change> {
    let table = fields.int()?;

    // A letter before each row says what it is: the old key, the old row, or the new row.
    let mut letter = fields.byte()?;
    let mut old = None;
    if kind != b'I' && matches!(letter, b'K' | b'O') {
        old = Some(tuple(fields)?);
        if kind == b'D' {
            return Ok(Change { lsn, table, is_update: false, old, new: None });
        }
        letter = fields.byte()?;
    }
    if kind == b'D' || letter != b'N' {
        return Err(Failure::protocol("a change without its row"));
    }
    let mut new = tuple(fields)?;

    // The old row may have a large value that the new one leaves out.
    for (cell, old_cell) in new.iter_mut().zip(old.iter().flatten()) {
        if *cell == Cell::Unchanged && matches!(old_cell, Cell::Text(_)) {
            cell.clone_from(old_cell);
        }
    }
    Ok(Change { lsn, table, is_update: kind == b'U', old, new: Some(new) })
}

fn tuple(fields: &mut Fields) -> Result<Row> {
    let count = column_count(fields)?;
    let mut row = Vec::with_capacity(usize::from(count).min(fields.0.len()));
    for _ in 0..count {
        row.push(match fields.byte()? {
            b'n' => Cell::Null,
            b'u' => Cell::Unchanged,
            b't' => {
                let length = fields.int()?;
                Cell::Text(fields.bytes(length)?)
            }
            _ => return Err(Failure::protocol("a value in a form that was not asked for")),
        });
    }
    Ok(row)
}

/// The body of the message that tells the server up to where its log is written, flushed and applied.
/// It releases the log that is flushed. A position of 0 says nothing.
pub(crate) fn status(positions: [Lsn; 3], wants_reply: bool) -> Vec<u8> {
    let positions = positions.map(Lsn::to_be_bytes).concat();
    // The time is optional.
    [b"r", &positions[..], &[0; 8], &[u8::from(wants_reply)]].concat()
}
