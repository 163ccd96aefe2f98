//! Helpers for the tests of command lines.

use vltava_tools::options::Stop;

/// The arguments of a command line.
pub(crate) fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

/// The message with which a command line is refused, after its class for an exception. Empty if it is accepted.
pub(crate) fn refusal<T>(outcome: Result<T, Stop>) -> String {
    match outcome {
        Ok(_) => String::new(),
        Err(Stop::Usage(text)) => text,
        Err(Stop::Throw(thrown)) => thrown.to_string(),
        Err(Stop::Profile(why)) => why,
        Err(Stop::Help | Stop::Empty | Stop::Version) => panic!("neither was asked for"),
    }
}
