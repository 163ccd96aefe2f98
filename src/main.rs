//! The `vltava` binary: arguments to a command, a command to an exit code.

mod cli;

use std::process::ExitCode;

fn main() -> ExitCode {
    // As in Java, bytes that are not UTF-8 are replaced by U+FFFD.
    let arguments: Vec<String> =
        std::env::args_os().map(|argument| argument.to_string_lossy().into_owned()).collect();
    let code = cli::run(&arguments);
    ExitCode::from(u8::try_from(code).unwrap_or(1))
}
