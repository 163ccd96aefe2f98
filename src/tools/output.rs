//! Everything that tools print goes through here, so that text from clients cannot control a
//! terminal. It also remembers failures, so that a tool that has reported one ends with 0 only
//! where scripts for Kafka expect that.

use std::io::{IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use crate::{convention, secrets};
use vltava_protocol::text::{OnOneLine, for_terminal};

static HAS_FAILED: AtomicBool = AtomicBool::new(false);

/// Writes to standard output. Errors are ignored: the reader may be gone.
pub fn say(text: &str) {
    control(std::io::stdout().lock(), &for_terminal(text));
}

/// Writes one line to standard output. No name in it can begin another.
pub fn say_line(text: &str) {
    say(&format!("{}\n", OnOneLine(text)));
}

/// Writes an export to standard output. It is worthless unless all of it arrives, and is changed
/// only for a terminal.
pub fn say_all(text: &str) -> std::io::Result<()> {
    let mut out = std::io::stdout().lock();
    let text = if out.is_terminal() { for_terminal(text) } else { text.into() };
    out.write_all(text.as_bytes())?;
    out.flush()
}

/// Writes to standard error, without the secrets of the command line.
pub fn complain(text: &str) {
    control(std::io::stderr().lock(), &for_terminal(&secrets::in_message(text)));
}

/// Writes text that may move the cursor.
pub fn control(mut out: impl Write, text: &str) {
    let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
}

/// Writes an error line that Kafka's tool prints on standard output. It is left out if a person is
/// reading, because the same error follows on standard error. Under Kafka's names it is always
/// written, since scripts can have a terminal too, as from `docker exec -t`.
pub fn say_to_scripts(text: &str) {
    if convention::is_kafkas() || !std::io::stdout().is_terminal() {
        say(&secrets::in_message(text));
    }
}

/// Writes the words with which Kafka's tool begins an error on standard error, under Kafka's conventions.
pub fn begin_error(text: &str) {
    if convention::is_kafkas() {
        complain(text);
    }
}

/// Whether a tool that succeeds may add remarks on standard error. Scripts for Kafka can take them for a failure.
pub fn may_remark() -> bool {
    !convention::is_kafkas() || std::io::stderr().is_terminal()
}

/// Prints a warning that Kafka's tool does not print, unless a script for Kafka may be reading.
pub fn remark(text: &str) {
    if may_remark() {
        warn(text);
    }
}

/// Prints a warning on standard error. In Kafka's tools, use it only where Kafka's own tool warns
/// too, and [`remark`] everywhere else.
pub fn warn(text: &str) {
    complain(&format!("Warning: {text}\n"));
}

/// Notes that a part of the work has failed, although the tool goes on.
pub fn note_failure() {
    HAS_FAILED.store(true, Ordering::Relaxed);
}

/// Notes a failure after which Kafka's tool ends with 0, and returns the exit code.
pub fn note_soft_failure() -> i32 {
    if convention::is_kafkas() {
        return 0;
    }
    note_failure();
    1
}

/// The exit code of the process, for a tool that has returned `code`.
pub fn exit_code(code: i32) -> i32 {
    if code == 0 { HAS_FAILED.load(Ordering::Relaxed).into() } else { code }
}
