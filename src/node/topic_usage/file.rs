//! The file `.topic-usage`, which keeps a broker's notes of the use of topics in the directory of
//! the metadata log. Kafka and earlier releases ignore it.
//!
//! Each line is a sealed [`Saved`]. The first has all topics, and the others have changes. These are
//! appended without a sync, so that they cost producers nothing.
//!
//! The file must never claim to cover a time in which another program ran on the directory. So its
//! last line is compared with the mark of the last clean stop, which all those programs write.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;

use vltava_log::files::{self, Durability};
use vltava_log::log_dir::LogDir;
use vltava_log::manager::LogManager;
use vltava_protocol::json::{seal, unseal};
use vltava_protocol::topic_usage::Saved;
use vltava_protocol::types::Millis;
use vltava_requests::api::context::Context;
use vltava_requests::api::topic_usage::machine::{Ledger, Version};
use vltava_runtime::logging::LogRateLimit;

const NAME: &str = ".topic-usage";
/// The file is written anew when the changes are longer than its first line by this many bytes.
const SLACK_BYTES: u64 = 1 << 20;

static FAILED: LogRateLimit = LogRateLimit::new();

/// What the file has, as far as this process has written it.
#[derive(Clone, Copy)]
struct Written {
    version: Version,
    broker_epoch: i64,
    len: u64,
    first_line_len: u64,
}

/// Loads and saves the ledger of a broker.
#[derive(Clone)]
pub(crate) struct UsageFile {
    context: Arc<Context>,
    logs: Arc<LogManager>,
    dir: PathBuf,
    /// `None` if the file must be written anew. It is locked during a write.
    written: Arc<Mutex<Option<Written>>>,
}

impl UsageFile {
    /// Fills the ledger of a broker from its file. Blocks on the disk.
    pub(crate) fn open(context: &Arc<Context>, logs: &Arc<LogManager>) -> Self {
        let dir = context.config.load().metadata_log_dir();
        let file =
            Self { context: context.clone(), logs: logs.clone(), dir, written: Arc::default() };
        if let Some(broker_epoch) = file.load() {
            // The file must no longer say that it is closed.
            file.write(broker_epoch, Occasion::Start);
        }
        file
    }

    /// The file's log directory, or `None` if it takes no writes or the node is no broker. The
    /// reserve of a full disk is for the metadata.
    fn writable_dir(&self) -> Option<&LogDir> {
        let dir = self.logs.dirs().get(self.logs.find_dir(&self.dir)?)?;
        let is_usable = !dir.is_offline() && !dir.device().is_stuck() && !dir.room().was_full();
        (is_usable && self.context.config.load().is_broker()).then_some(dir)
    }

    /// Returns the broker epoch of the last process, or `None` if there is no file to read.
    fn load(&self) -> Option<i64> {
        let files = &**self.logs.files();
        let path = self.dir.join(NAME);
        let bytes = match files.read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
            Err(error) => {
                tracing::warn!(%error, path = %path.display(), "the use of topics cannot be read");
                return None;
            }
        };

        let (lines, is_damaged) = parse(&bytes);
        if is_damaged && let Err(error) = files::spare_unreadable(files, &path, &bytes) {
            tracing::warn!(%error, "no copy of the damaged use of topics can be kept");
        }
        let stopped_in = self.logs.dirs().iter().find_map(LogDir::previous_broker_epoch);
        let saved = restore(lines, is_damaged, stopped_in, self.context.clock.now());
        self.context.topic_usage.ledger.lock().merge(saved.uses);
        Some(stopped_in.unwrap_or(saved.broker_epoch))
    }

    /// Appends what has changed, unless an earlier write still waits for the disk.
    pub(super) async fn save(&self, broker_epoch: i64) {
        let Some(dir) = self.writable_dir() else { return };
        if broker_epoch < 0 || self.written.is_locked() {
            return;
        }
        let this = self.clone();
        let _ = dir.device().run(move || this.write(broker_epoch, Occasion::Round)).await;
    }

    /// Saves the last uses of this process, which has marked its clean stop with `broker_epoch`.
    /// Blocks on the disk.
    pub(crate) fn close(&self, broker_epoch: i64) {
        self.context.topic_usage.end_round();
        self.write(broker_epoch, Occasion::Stop);
    }

    fn write(&self, broker_epoch: i64, occasion: Occasion) {
        if self.writable_dir().is_some()
            && let Err(error) = self.try_write(broker_epoch, occasion)
            && FAILED.passes()
        {
            tracing::warn!(%error, "the use of topics cannot be saved; the broker tries again");
        }
    }

    fn try_write(&self, broker_epoch: i64, occasion: Occasion) -> io::Result<()> {
        let mut written = self.written.lock();
        let ledger = self.context.topic_usage.ledger.lock();
        let version = ledger.version();
        let is_saved =
            written.is_some_and(|it| it.version == version && it.broker_epoch == broker_epoch);
        if is_saved && occasion == Occasion::Round {
            return Ok(());
        }

        // If the write fails, `written` stays empty, and the next one replaces the file.
        let before = written.take().filter(|it| it.len < 2 * it.first_line_len + SLACK_BYTES);
        let uses = ledger.changes_after(before.map_or(0, |it| it.version));
        drop(ledger);
        let is_closed = occasion == Occasion::Stop;
        let line = seal(&Saved { broker_epoch, is_closed, uses }) + "\n";
        let line_len = line.len() as u64;

        let files = &**self.logs.files();
        let path = self.dir.join(NAME);
        if let Some(before) = before {
            let file = files.open(&path)?;
            file.write_at(line.as_bytes(), before.len)?;
            // After a power failure, a mark of a clean stop must not meet a line of another epoch.
            if is_closed {
                file.fdatasync()?;
            }
            let len = before.len + line_len;
            *written = Some(Written { version, broker_epoch, len, ..before });
        } else {
            files::replace(files, &path, line.as_bytes(), Durability::All)?;
            *written =
                Some(Written { version, broker_epoch, len: line_len, first_line_len: line_len });
        }
        Ok(())
    }
}

/// The reason for a write.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Occasion {
    Start,
    Round,
    Stop,
}

/// Returns the lines that can be read, and whether there are others.
fn parse(bytes: &[u8]) -> (Vec<Saved>, bool) {
    let mut lines = Vec::new();
    let mut is_damaged = false;
    // A power failure may leave the last line without its end.
    for line in bytes.split_inclusive(|byte| *byte == b'\n').filter(|line| line.ends_with(b"\n")) {
        match unseal(line) {
            Ok(saved) => lines.push(saved),
            Err(_) => is_damaged = true,
        }
    }
    (lines, is_damaged)
}

/// Merges the `lines` of a file, and takes back their claim to be complete if they may not be.
/// `stopped_in` is the broker epoch in the mark of a clean stop, if the directories have one.
fn restore(lines: Vec<Saved>, is_damaged: bool, stopped_in: Option<i64>, now: Millis) -> Saved {
    let mut ledger = Ledger::default();
    let mut saved = Saved { broker_epoch: -1, ..Saved::default() };
    for line in lines {
        saved.broker_epoch = line.broker_epoch;
        saved.is_closed = line.is_closed;
        ledger.merge(line.uses);
    }
    saved.uses = ledger.changes_after(0);

    let has_lost_its_mark = saved.is_closed && stopped_in.is_none();
    if is_damaged || has_lost_its_mark {
        // Another program may have run here and crashed. The doubt is this broker's own: others
        // that have watched all the time will tell it their earlier beginnings.
        for times in saved.uses.topics.values_mut() {
            times.since = now;
        }
    } else if stopped_in.is_some_and(|epoch| epoch != saved.broker_epoch) {
        // Another program has served as this broker, so no broker has seen all uses.
        saved.uses.gap_until = saved.uses.gap_until.max(now);
    }
    saved
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::topic_usage::{Times, Uses};
    use vltava_protocol::types::TopicId;

    const NOW: Millis = 99;

    /// The file of a broker with the epoch 7, which has watched a topic since the time 1.
    fn file(is_closed: bool) -> Vec<u8> {
        let line = |read, is_closed| {
            let topics = [(TopicId::ONE, Times { since: 1, wrote: None, read })].into();
            seal(&Saved { broker_epoch: 7, is_closed, uses: Uses { gap_until: 0, topics } }) + "\n"
        };
        (line(None, false) + &line(Some(5), is_closed)).into_bytes()
    }

    /// Returns the end of the last gap, and the topic's times.
    fn load(bytes: &[u8], stopped_in: Option<i64>) -> (Millis, Option<Times>) {
        let (lines, is_damaged) = parse(bytes);
        let uses = restore(lines, is_damaged, stopped_in, NOW).uses;
        (uses.gap_until, uses.topics.get(&TopicId::ONE).copied())
    }

    #[test]
    fn only_another_program_ends_what_is_known() {
        let times = |since| Some(Times { since, wrote: None, read: Some(5) });
        assert_eq!(load(&file(true), Some(7)), (0, times(1)), "a clean stop");
        assert_eq!(load(&file(false), None), (0, times(1)), "a crash");
        assert_eq!(load(&file(true), Some(8)), (NOW, times(1)), "another program has stopped");
        assert_eq!(load(&file(false), Some(8)), (NOW, times(1)), "the same after a crash");
        assert_eq!(load(&file(true), None), (0, times(NOW)), "another program has crashed");
    }

    #[test]
    fn a_flipped_bit_never_makes_a_topic_seem_unused() {
        let bytes = file(false);
        // Without its last byte, the last line is one that a crash has cut off.
        for at in 0..bytes.len() - 1 {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            let (_, times) = load(&damaged, None);
            assert!(times.is_none_or(|times| times.since == NOW), "byte {at}: {times:?}");
        }
    }
}
