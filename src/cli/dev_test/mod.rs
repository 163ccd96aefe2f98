//! `vltava dev --test`: a cluster for the tests of an application, controlled by commands on its
//! standard input.
//!
//! Standard output has one line of JSON when the cluster serves, and one for each command. Nothing else is printed.
//! docs/reference/test-commands.md is the reference.
//!
//! * `command` parses a line, and `cluster` runs it, with `topics` for the commands about topics.
//! * `process` is one node as its parent sees it, and `child` is the node's own process.
//! * `settings` has the nodes' ports and configuration, and `directory` their files.
//! * `faults` keeps the rules of `fail`, `access` creates users, and `saved` copies a cluster.
//!
//! # Nothing is left behind
//!
//! This process ends when its input closes, at a signal, or when its parent is gone. The nodes end with this process,
//! however it ends: see `child`. A process of its own removes the files after the last of them: see `directory`.

mod access;
pub(super) mod child;
mod cluster;
mod command;
mod directory;
mod faults;
mod process;
mod saved;
mod settings;
mod topics;

use std::io::{BufRead as _, Read as _};
use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::{dev_cluster, say, tool};
use cluster::TestCluster;
use command::Command;
use vltava_protocol::backoff::Backoff;
use vltava_protocol::error::Error;

/// The version of the line protocol. It changes only if a package for the previous one would break.
const PROTOCOL: u32 = 1;
/// The timeout for the start, and for each command.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The longest line of input, in bytes.
const LINE_BYTES_MAX: usize = 64 << 10;
/// The backoff between two checks of a condition that a command waits for.
const POLL: Backoff = Backoff::new(1, 50);

/// The command line of `vltava dev --test`.
pub(super) struct Options {
    /// The number of nodes, if it was given.
    pub(super) nodes: Option<u16>,
    /// The port of the first broker; 0 for free ports.
    pub(super) port: u16,
    pub(super) overrides: Vec<String>,
    pub(super) log: bool,
    /// The directory that `save` has written.
    pub(super) from: Option<PathBuf>,
    /// The SCRAM users, as `NAME=PASSWORD`.
    pub(super) users: Vec<String>,
    /// The host by which containers reach this machine.
    pub(super) advertise: Option<String>,
    /// Whether an unknown setting is an error.
    pub(super) refuses_unknown: bool,
}

/// Runs the cluster until it is no longer needed, and returns the exit code.
pub(super) fn run(options: &Options) -> i32 {
    // The end of the input is not enough: another child of the parent may have inherited the pipe.
    dev_cluster::exit_without(std::os::unix::process::parent_id());
    tool::run(async {
        tokio::select! {
            biased;
            _ = tool::interrupted_or_hung_up() => 0,
            code = serve(options) => code,
        }
    })
}

/// Starts the cluster, then answers each command until the input ends. Returns the exit code.
async fn serve(options: &Options) -> i32 {
    let mut cluster = match with_timeout(TestCluster::start(options)).await {
        Ok(cluster) => cluster,
        Err(error) => {
            answer(Err(error));
            return 1;
        }
    };
    answer(Ok(cluster.description()));

    let mut lines = lines_of_input();
    while let Some(line) = lines.recv().await {
        match line.and_then(|line| Command::parse(&line)) {
            Ok(None) => {}
            Ok(Some(command)) => answer(with_timeout(cluster.execute(command)).await),
            Err(why) => answer(Err(Error::Config(why))),
        }
    }
    0
}

async fn with_timeout<T>(work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    match tokio::time::timeout(TIMEOUT, work).await {
        Ok(outcome) => outcome,
        Err(_) => refuse(format!("not done after {TIMEOUT:?}; --log shows the nodes' logs")),
    }
}

/// Prints the fields of a result, or an error, as one line.
fn answer(outcome: Result<Value, Error>) {
    let mut line = json!({ "ok": outcome.is_ok() });
    let fields =
        outcome.unwrap_or_else(|error| json!({ "error": error.to_string().replace('\n', "; ") }));
    for (name, value) in fields.as_object().into_iter().flatten() {
        line[name] = value.clone();
    }
    say(&format!("{line}\n"));
}

/// An error with a message for the user.
fn refuse<T>(why: impl Into<String>) -> Result<T, Error> {
    Err(Error::Config(why.into()))
}

fn failed(error: vltava_client::ClientError) -> Error {
    Error::Config(error.to_string())
}

/// Repeats `check` until it returns `Some` or fails. Only the timeout of the command ends the wait.
async fn until<T>(mut check: impl AsyncFnMut() -> Result<Option<T>, Error>) -> Result<T, Error> {
    let mut backoff = POLL;
    loop {
        if let Some(result) = check().await? {
            return Ok(result);
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

/// Returns a channel of the lines of standard input. A line that is too long, or is not UTF-8,
/// becomes an error.
fn lines_of_input() -> mpsc::Receiver<Result<String, String>> {
    let (sender, lines) = mpsc::channel(1);
    std::thread::spawn(move || {
        let mut input = std::io::stdin().lock();
        loop {
            let mut bytes = Vec::new();
            let read = input.by_ref().take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut bytes);
            let line = match read {
                Ok(0) | Err(_) => return,
                Ok(LINE_BYTES_MAX) if !bytes.ends_with(b"\n") => {
                    // After an error the next read ends the input.
                    let _ = input.skip_until(b'\n');
                    Err(format!("a line must be shorter than {LINE_BYTES_MAX} bytes"))
                }
                Ok(_) => String::from_utf8(bytes).map_err(|_| "a line must be UTF-8".to_owned()),
            };
            if sender.blocking_send(line).is_err() {
                return;
            }
        }
    });
    lines
}
