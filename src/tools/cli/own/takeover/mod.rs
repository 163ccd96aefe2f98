//! `vltava takeover`: Vltava takes the places of the nodes of a live Apache Kafka cluster, and gives them back.

mod check;

/// Runs the command and returns the exit code.
pub(in crate::cli) fn run(args: &[String]) -> i32 {
    match args.split_first() {
        Some((word, rest)) if word == "check" => check::run(rest),
        _ => check::run(&["--help".to_owned()]),
    }
}
