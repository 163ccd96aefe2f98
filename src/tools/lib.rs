//! What all command line tools share: their options and help, their output, and the way to their cluster.
//!
//! The tools themselves are in `vltava_kafka_tools` and `vltava_own_tools`. Neither uses the other, so that they
//! compile side by side.
//!
//! # Files
//!
//! * `help/commands/` declares options and help. `argparse.rs` and `options.rs` parse them, as Kafka's two parsers do.
//! * `profiles/` completes a line that names no cluster.
//! * `guesses.rs`: other spellings of a command line. `secrets.rs`: what is never repeated.
//! * `convention.rs`: Kafka's exit codes under Kafka's names.
//! * `output.rs` prints, and `exception.rs` has errors.
//! * `clients/`: Java's client properties, and the client of the schema registry.
//! * `search.rs` reads the conditions of a search for records.
//! * `reassignments/` moves replicas, and throttles the moves.

pub mod argparse;
pub mod clients;
pub mod convention;
mod exception;
pub mod guesses;
pub mod help;
pub mod key_file;
pub mod names;
pub mod options;
pub mod output;
pub mod profiles;
pub mod progress;
pub mod reassignments;
pub mod releases;
pub mod search;
pub mod secrets;
pub mod time;
pub mod tool;
pub mod user_file;

pub use output::{complain, exit_code, say, say_line};

/// The name of a command, and the function that takes the arguments after the name and returns the exit code.
pub type Command = (&'static str, fn(&[String]) -> i32);
