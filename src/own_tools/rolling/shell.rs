//! Runs the operator's commands.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// The interval between two checks whether a command has ended.
const PAUSE: Duration = Duration::from_millis(50);

/// Runs a shell command, which must succeed before `end`. Its output goes to standard error, and it has no input.
pub(crate) async fn run(command: &str, end: Instant) -> Result<(), String> {
    let mut shell = Command::new("sh");
    shell.arg("-c").arg(command).stdin(Stdio::null()).stdout(std::io::stderr());
    let failed = |error: std::io::Error| format!("cannot run the command: {error}");
    let mut process = shell.spawn().map_err(failed)?;
    loop {
        match process.try_wait().map_err(failed)? {
            Some(status) if status.success() => return Ok(()),
            Some(status) => return Err(format!("the command ended with {status}: {command}")),
            None if Instant::now() < end => tokio::time::sleep(PAUSE).await,
            None => {
                // Ignore the error: the process may have just exited.
                let _ = process.kill();
                let _ = process.wait();
                return Err(format!("the command timed out: {command}"));
            }
        }
    }
}
