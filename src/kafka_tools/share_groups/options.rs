//! The actions of `kafka-share-groups`, and the options that exclude each other.

use crate::consumer_groups::options::{
    check_available, check_describe, check_execution, require_one, usage_error,
};
use vltava_tools::options::{Given, Stop, Usage};

const ACTIONS: [&str; 5] = ["list", "describe", "delete", "reset-offsets", "delete-offsets"];
/// The options that choose the partitions to reset.
const SCOPES: [&str; 3] = ["all-topics", "from-file", "topic"];
/// The options that choose the new offsets.
const SCENARIOS: [&str; 6] =
    ["from-file", "to-current", "to-datetime", "to-earliest", "to-latest", "to-offset"];

/// Parses and checks a command line.
pub(super) fn parse(usage: &Usage, args: &[String]) -> Result<Given, Stop> {
    let given = usage.parse_some(args)?;
    // Refuse the options that belong to an action which is not given.
    check_available(&given)?;
    given.require(&["bootstrap-server"])?;

    let has = |name: &str| given.has(name);
    if has("describe") {
        check_describe(&given, &["members", "offsets", "state"])?;
    }
    if has("delete") {
        match (has("group"), has("all-groups")) {
            (false, false) => {
                return usage_error("Option [delete] takes the options [group] or [all-groups].");
            }
            (true, true) => {
                return usage_error(
                    "Option [delete] takes either [group] or [all-groups], not both.",
                );
            }
            _ => {}
        }
        if has("topic") || has("all-topics") {
            return usage_error(
                "Option [delete] does not take the options [topic] or [all-topics].",
            );
        }
    }

    if has("delete-offsets") && !(has("group") && has("topic")) {
        return usage_error(
            "Option [delete-offsets] takes the following options: [group], [topic]",
        );
    }

    if has("reset-offsets") {
        // A reset needs `--dry-run` or `--execute`, one option that chooses the partitions
        // (`SCOPES`), and one that chooses the new offsets (`SCENARIOS`).
        check_execution(&given)?;
        if !has("group") {
            return usage_error("Option [reset-offsets] takes the option: [group]");
        }
        require_one(&given, "reset-offsets", &SCOPES)?;
        given.exclude("topic", &["all-topics", "from-file"])?;
        given.exclude("all-topics", &["from-file"])?;
        require_one(&given, "reset-offsets", &SCENARIOS)?;
        given.exclude_each_other(&SCENARIOS)?;
    }

    given.exclude("group", &["all-groups", "list"])?;
    given.exclude("topic", &["list", "describe", "delete"])?;
    given.action(&ACTIONS, "--list, --describe, --delete, --reset-offsets, --delete-offsets.")?;
    Ok(given)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{refusal, words};

    #[test]
    fn options_must_fit_their_action() {
        let says = |line: &str| {
            refusal(parse(&super::super::USAGE, &words(&format!("--bootstrap-server x {line}"))))
        };
        assert_eq!(says("--list --state"), "");
        assert_eq!(says("--describe --all-groups --members --verbose"), "");
        assert_eq!(says("--reset-offsets --group g --topic t --to-offset 3 --execute"), "");
        assert_eq!(says("--reset-offsets --group g --from-file f --dry-run"), "");
        for (line, why) in [
            ("--describe", "Option [describe] takes one of these options: [all-groups], [group]"),
            (
                "--describe --group g --members --state",
                "Option [describe] takes at most one of these options: [members], [offsets], [state]",
            ),
            (
                "--reset-offsets --group g --topic t --dry-run",
                "Option [reset-offsets] takes one of these options: [from-file], [to-current], [to-datetime], \
                 [to-earliest], [to-latest], [to-offset]",
            ),
            ("--list --group g", "--group cannot be used with --list."),
        ] {
            assert_eq!(says(line), why, "{line}");
        }
        assert!(says("--list --delete --group g").contains("cannot be used"));
        assert!(says("").starts_with("Command must include exactly one action"));
    }
}
