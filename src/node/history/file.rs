//! The file `.history`, which keeps the event history in the directory of the metadata log. Kafka
//! and earlier releases ignore it.
//!
//! Each line is a CRC-32C in eight hexadecimal digits, a space, and a text. The first text is an
//! [`Exchange`] without events, which names the cluster. Each other one is an event, or `end` after a clean stop. New
//! events are appended without a sync, so that they cost producers nothing: the other nodes have them too.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::parts::NodeParts;
use vltava_log::files::{self, Durability};
use vltava_log::log_dir::LogDir;
use vltava_log::manager::LogManager;
use vltava_observers::history::History;
use vltava_protocol::events::{Event, Exchange, HIDDEN};
use vltava_protocol::json::{decode, encode};
use vltava_protocol::types::Millis;
use vltava_protocol::wire::records::checksum;
use vltava_runtime::logging::LogRateLimit;

const NAME: &str = ".history";
const END: &str = "end";
/// The value of [`HistoryFile::len`] when nothing may be appended, and the file must be written
/// anew.
const OUTDATED: u64 = u64::MAX;

static FAILED: LogRateLimit = LogRateLimit::new();

/// The state in which the last process has left the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// There is no history of this cluster that could be read.
    Absent,
    /// The file is sound, and its last line is [`END`].
    Clean,
    /// The file is sound, but does not end with [`END`].
    Unclean,
    /// The file, or one of its lines, cannot be read.
    Damaged,
}

/// Loads and saves a node's history.
#[derive(Clone)]
pub(super) struct HistoryFile {
    history: Arc<History>,
    logs: Arc<LogManager>,
    dir: PathBuf,
    /// The length at which the file is written anew, without the events that were dropped.
    len_max: u64,
    /// The present length of the file: 0 if there is none yet, or [`OUTDATED`].
    len: Arc<AtomicU64>,
}

impl HistoryFile {
    pub(super) fn new(parts: &NodeParts) -> Self {
        Self {
            history: parts.context.history.clone(),
            logs: parts.logs.clone(),
            dir: parts.config.metadata_log_dir(),
            len_max: parts.config.history_max_bytes().unsigned_abs().saturating_mul(2).max(4_096),
            len: Arc::default(),
        }
    }

    /// The log directory of the file, or `None` if it is offline.
    fn log_dir(&self) -> Option<&LogDir> {
        self.logs.dirs().get(self.logs.find_dir(&self.dir)?).filter(|dir| !dir.is_offline())
    }

    /// Adds the file's events to the history.
    pub(super) async fn load(&self) -> Ending {
        let Some(dir) = self.log_dir() else { return Ending::Absent };
        let this = self.clone();
        dir.device().run_to_end(move || this.read()).await.unwrap_or(Ending::Damaged)
    }

    /// The blocking part of [`Self::load`]. It keeps a copy of a damaged file, which the next save
    /// replaces.
    fn read(&self) -> Ending {
        let files = &**self.logs.files();
        let path = self.dir.join(NAME);
        let bytes = match files.read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ending::Absent,
            Err(error) => {
                tracing::warn!(%error, path = %path.display(), "the history cannot be read, and is set aside");
                let _ = files.rename(&path, &path.with_extension("unreadable"));
                return Ending::Damaged;
            }
        };

        let ending = parse(&bytes, &self.history);
        let is_whole = matches!(ending, Ending::Clean | Ending::Unclean) && bytes.ends_with(b"\n");
        self.len.store(if is_whole { bytes.len() as u64 } else { OUTDATED }, Relaxed);

        if ending == Ending::Damaged
            && let Err(error) = files::spare_unreadable(files, &path, &bytes)
        {
            tracing::warn!(%error, "no copy of the damaged history can be kept");
        }
        ending
    }

    /// Writes the events that the file lacks, and [`END`] if this is the last save of the process.
    ///
    /// On a full disk the events wait, because the disk's reserve is for the metadata.
    pub(super) async fn save(&self, is_last: bool) {
        let Some(dir) = self.log_dir().filter(|dir| !dir.room().was_full()) else { return };
        let unsaved = self.history.take_unsaved();
        if !is_last && unsaved.as_ref().is_some_and(Vec::is_empty) {
            return;
        }

        let this = self.clone();
        if let Ok(Err(error)) = dir.device().run_to_end(move || this.write(unsaved, is_last)).await
            && FAILED.passes()
        {
            tracing::warn!(%error, "the history cannot be written; the node tries again with the next event");
        }
    }

    /// Appends the `unsaved` events, or replaces the file with the whole history.
    ///
    /// It replaces the file if that is new, outdated or too long, or if `unsaved` is `None` because
    /// there were too many events to remember.
    fn write(&self, unsaved: Option<Vec<Arc<str>>>, is_last: bool) -> io::Result<()> {
        let files = &**self.logs.files();
        let path = self.dir.join(NAME);
        let end = is_last.then(|| END.into());
        // If the write fails, the file stays marked as outdated.
        let len = self.len.swap(OUTDATED, Relaxed);
        if let Some(unsaved) = unsaved
            && (1..self.len_max).contains(&len)
        {
            let text = lines(unsaved.into_iter().chain(end));
            files.open(&path)?.write_at(text.as_bytes(), len)?;
            self.len.store(len + text.len() as u64, Relaxed);
            return Ok(());
        }

        let text = whole_file(&self.history) + &lines(end);
        let durability = if len == 0 { Durability::None } else { Durability::Content };
        if let Err(error) = files::replace(files, &path, text.as_bytes(), durability) {
            let _ = files.remove(&path.with_extension("tmp"));
            return Err(error);
        }
        self.len.store(text.len() as u64, Relaxed);
        Ok(())
    }
}

/// Formats `texts` as lines of the file, each with its checksum.
fn lines(texts: impl IntoIterator<Item = Arc<str>>) -> String {
    texts
        .into_iter()
        .map(|text| without_names(&text).unwrap_or(text))
        .map(|text| format!("{:08x} {text}\n", checksum(text.as_bytes())))
        .collect()
}

/// Hides the names of the group and its members in a private event, so that it may be stored.
/// Returns `None` for any other text.
fn without_names(json: &str) -> Option<Arc<str>> {
    let mut event = decode::<Event>(json).ok().filter(|event| event.is_private)?;
    event.group = HIDDEN.to_owned();
    event.members.fill(HIDDEN.to_owned());
    // A text has a client's own words only in quotes.
    if let Some((ours, _)) = event.text.split_once('"') {
        event.text = format!("{ours}{HIDDEN}");
    }
    Some(encode(&event).into())
}

/// The content of a new file: the header, and all events of `history`.
fn whole_file(history: &History) -> String {
    let header = encode(&history.offer(&Exchange::default()));
    lines([header.into()].into_iter().chain(history.since(Millis::MIN)))
}

/// Returns the text of `line`, or `None` if it is malformed or its checksum is wrong.
fn verified_text(line: &[u8]) -> Option<&str> {
    let (sum, text) = std::str::from_utf8(line).ok()?.strip_suffix('\n')?.split_once(' ')?;
    (u32::from_str_radix(sum, 16) == Ok(checksum(text.as_bytes()))).then_some(text)
}

/// Adds the events of a file to `history`, unless it is that of another cluster. Returns how the
/// process that wrote the file has ended.
fn parse(bytes: &[u8], history: &History) -> Ending {
    // A power failure may leave the last line without its end.
    let mut texts = bytes
        .split_inclusive(|byte| *byte == b'\n')
        .filter(|line| line.ends_with(b"\n"))
        .map(verified_text);

    // The first line is a header. It names the cluster, and the times up to which old events were
    // dropped. `greeting` is this node's own header.
    let Some(header) = texts.next() else { return Ending::Unclean };
    let header = header.and_then(|text| decode::<Exchange>(text).ok());
    match &header {
        Some(header) if header.cluster != history.greeting().cluster => return Ending::Absent,
        Some(header) => history.note_dropped(header),
        None => {}
    }

    // The lines after a damaged one are still loaded. `text` is `None` if its checksum is wrong.
    let mut is_damaged = header.is_none();
    let mut last_line_is_end = false;
    for text in texts {
        last_line_is_end = text == Some(END);
        if !last_line_is_end {
            let is_loaded = text.is_some_and(|text| history.load(text));
            is_damaged |= !is_loaded;
        }
    }

    if is_damaged {
        Ending::Damaged
    } else if last_line_is_end && bytes.ends_with(b"\n") {
        Ending::Clean
    } else {
        Ending::Unclean
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::clock::Clock;

    fn history(cluster: &str) -> History {
        History::new(cluster, 1, 1, Clock::System, 1 << 20)
    }

    #[test]
    fn no_cut_and_no_flipped_bit_passes_for_a_clean_file_or_changes_an_event() {
        let written = history("a");
        let events = [r#"{"number":1,"text":"one"}"#, r#"{"number":2,"later":true}"#];
        assert!(events.iter().all(|event| written.load(event)));
        let bytes = (whole_file(&written) + &lines([END.into()])).into_bytes();
        let read = |bytes: &[u8], cluster| {
            let history = history(cluster);
            let ending = parse(bytes, &history);
            assert!(history.since(0).iter().all(|event| events.contains(&&**event)));
            (ending, history.since(0).len())
        };
        assert_eq!(read(&bytes, "a"), (Ending::Clean, 2));
        assert_eq!(read(&bytes, "another cluster"), (Ending::Absent, 0));
        for at in 0..bytes.len() {
            assert_eq!(read(&bytes[..at], "a").0, Ending::Unclean);
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert_ne!(read(&damaged, "a").0, Ending::Clean);
        }
    }
}
