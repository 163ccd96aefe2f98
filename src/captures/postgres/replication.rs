//! The commands of a connection for replication, and the stream of changes that it becomes.

use std::time::Duration;

use super::alphabet::{Alphabet, Translation};
use super::connection::{Connection, Incoming, Outgoing, SILENCE_MAX, unexpected_answer};
use super::pgoutput::{self, Event};
use super::{Lsn, identifier, literal, lsn_text, parse_lsn, wire};
use crate::failure::{Failure, Result};

/// Tells one history of a database's log from all others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct System {
    /// `initdb` chooses it, and standbys and restored backups keep it.
    pub(crate) id: String,
    /// Rises when a standby is promoted, or a backup is recovered.
    pub(crate) timeline: u32,
    /// The end of the log.
    pub(crate) end: Lsn,
}

/// The changes that the server sends.
pub(crate) struct Stream {
    incoming: Incoming,
    alphabet: Option<Alphabet>,
}

/// Tells the server how much of its log it may release.
pub(crate) struct Feedback(Outgoing);

impl Connection {
    pub(crate) async fn identify_system(&mut self) -> Result<System> {
        let rows = self.query("IDENTIFY_SYSTEM").await?;
        let read = |row: &Vec<String>| {
            let [id, timeline, end, ..] = row.as_slice() else { return None };
            Some(System { id: id.clone(), timeline: timeline.parse().ok()?, end: parse_lsn(end)? })
        };
        rows.first().and_then(read).ok_or_else(unexpected_answer)
    }

    /// The position at which the history of the `current` timeline has left the `earlier` one.
    /// `None` if it does not descend from that.
    pub(crate) async fn fork(&mut self, current: u32, earlier: u32) -> Result<Option<Lsn>> {
        if current <= earlier {
            return Ok(None);
        }
        let rows = self.query(&format!("TIMELINE_HISTORY {current}")).await?;
        let history = rows.first().and_then(|row| row.get(1)).ok_or_else(unexpected_answer)?;

        // Each line has a timeline, the position of its end, and a reason.
        Ok(history.lines().find_map(|line| {
            let (timeline, rest) = line.split_once('\t')?;
            if timeline.parse() != Ok(earlier) {
                return None;
            }
            parse_lsn(rest.split('\t').next()?)
        }))
    }

    /// Creates a slot. That waits until the transactions that are running have ended, without a
    /// limit. With `fails_over`, which needs PostgreSQL 17, standbys can keep a copy of the slot.
    pub(crate) async fn create_slot(&mut self, slot: &str, fails_over: bool) -> Result<()> {
        let options =
            if fails_over { "(SNAPSHOT 'nothing', FAILOVER)" } else { "NOEXPORT_SNAPSHOT" };
        let slot = identifier(slot);

        self.incoming.silence_max = Duration::MAX;
        let answer =
            self.query(&format!("CREATE_REPLICATION_SLOT {slot} LOGICAL pgoutput {options}")).await;
        self.incoming.silence_max = SILENCE_MAX;
        answer.map(drop)
    }

    /// Says whether standbys can keep a copy of an existing slot. That needs PostgreSQL 17.
    pub(crate) async fn set_failover(&mut self, slot: &str, fails_over: bool) -> Result<()> {
        let slot = identifier(slot);
        self.query(&format!("ALTER_REPLICATION_SLOT {slot} (FAILOVER {fails_over})"))
            .await
            .map(drop)
    }

    /// Starts the stream with the first transaction that was committed at `start` or later.
    ///
    /// If the slot is confirmed beyond `start`, the server begins there instead, without a word.
    pub(crate) async fn replicate(
        mut self,
        slot: &str,
        publication: &str,
        start: Lsn,
        mut translation: Translation,
    ) -> Result<(Stream, Feedback)> {
        // A server that translates nothing would not understand the publication's name either.
        if matches!(translation, Translation::Own(_)) && !publication.is_ascii() {
            translation = Translation::ByServer;
        }
        if !matches!(translation, Translation::ByServer) {
            self.query("SET client_encoding = 'SQL_ASCII'").await?;
        }
        let alphabet = match translation {
            Translation::Own(alphabet) => Some(alphabet),
            Translation::ByServer | Translation::Needless => None,
        };

        self.start(&format!(
            "START_REPLICATION SLOT {} LOGICAL {} (proto_version '1', publication_names {}, messages 'true')",
            identifier(slot),
            lsn_text(start),
            literal(&identifier(publication)),
        ))
        .await?;

        let mut message = self.incoming.next().await?;
        match message.kind {
            b'W' => Ok((Stream { incoming: self.incoming, alphabet }, Feedback(self.outgoing))),
            b'E' => Err(message.fields.failure()),
            _ => Err(unexpected_answer()),
        }
    }
}

impl Stream {
    /// The next event, if it has come whole.
    pub(crate) fn buffered(&mut self) -> Result<Option<Event>> {
        let Some(mut message) = self.incoming.buffered()? else { return Ok(None) };
        match message.kind {
            b'd' if message.missing_bytes > 0 => {
                pgoutput::decode_beginning(message.fields).map(Some)
            }
            b'd' => pgoutput::decode(message.fields, self.alphabet.as_ref()).map(Some),
            b'E' => Err(message.fields.failure()),
            // A server that shuts down ends the stream like a statement.
            b'c' | b'C' => Err(std::io::Error::other("the database has ended the stream").into()),
            _ => Err(Failure::protocol("a message that does not belong into a stream")),
        }
    }

    /// Waits for more bytes. Nothing is lost if the future is dropped.
    pub(crate) async fn fill(&mut self) -> Result<()> {
        self.incoming.fill().await
    }
}

impl Feedback {
    /// Lets the server release its log before `confirmed`.
    pub(crate) async fn confirm(&mut self, confirmed: Lsn, wants_reply: bool) -> Result<()> {
        self.0.send(Some(b'd'), &pgoutput::status([confirmed; 3], wants_reply)).await
    }

    /// Like [`Self::confirm`], where the capture could pass for a synchronous standby. The server
    /// counts only readers whose last message has a flushed position, so a second one takes that back.
    /// `read` is how far the capture is, for which a shutdown waits.
    pub(crate) async fn confirm_as_no_standby(
        &mut self,
        confirmed: Lsn,
        read: Lsn,
        wants_reply: bool,
    ) -> Result<()> {
        let first = pgoutput::status([0, confirmed, 0], false);
        let second = pgoutput::status([read, 0, 0], wants_reply);
        let frames = [first, second].map(|body| wire::frame(Some(b'd'), &body));
        self.0.send_frames(&frames.concat()).await
    }
}
