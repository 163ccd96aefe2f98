//! All that tools print goes through here, so that text from clients cannot control a terminal, and so that a tool
//! that has reported a failure cannot end with 0.

use std::io::{IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use vltava_protocol::text::for_terminal;

static HAS_FAILED: AtomicBool = AtomicBool::new(false);

/// Writes to standard output. Errors are ignored: the reader may be gone.
pub fn say(text: &str) {
    control(std::io::stdout().lock(), &for_terminal(text));
}

/// Writes to standard error.
pub fn complain(text: &str) {
    control(std::io::stderr().lock(), &for_terminal(text));
}

/// Writes text that may move the cursor.
pub(crate) fn control(mut out: impl Write, text: &str) {
    let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
}

/// Writes a line that Kafka's tool has on standard output for an error, unless a person reads it there: the same error
/// follows on standard error.
pub(crate) fn say_to_scripts(text: &str) {
    if !std::io::stdout().is_terminal() {
        say(text);
    }
}

/// Prints a warning on standard error.
pub(crate) fn warn(text: &str) {
    complain(&format!("Warning: {text}\n"));
}

/// Notes that a part of the work has failed, although the tool goes on.
pub(crate) fn note_failure() {
    HAS_FAILED.store(true, Ordering::Relaxed);
}

/// The exit code of the process, for a tool that has returned `code`.
pub fn exit_code(code: i32) -> i32 {
    if code == 0 { HAS_FAILED.load(Ordering::Relaxed).into() } else { code }
}
