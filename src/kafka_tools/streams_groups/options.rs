//! The actions of `kafka-streams-groups`, and the options that exclude each other.

use crate::consumer_groups::options::{
    SCENARIOS, check_available, check_describe, check_execution, require_one, usage_error,
};
use vltava_tools::options::{Given, Stop, Usage};

const ACTIONS: [&str; 5] = ["list", "describe", "delete", "reset-offsets", "delete-offsets"];

/// Parses and checks a command line.
pub(super) fn parse(usage: &Usage, args: &[String]) -> Result<Given, Stop> {
    let given = usage.parse_some(args)?;
    // Refuse the options that belong to an action which is not given.
    check_available(&given)?;
    given.require(&["bootstrap-server"])?;

    let has = |name: &str| given.has(name);
    let has_input = has("input-topic") || has("all-input-topics");
    if has("describe") {
        check_describe(&given, &["members", "offsets", "state", "topology"])?;
    }
    if has("delete") {
        require_one(&given, "delete", &["all-groups", "group"])?;
        if has_input {
            return usage_error(
                "--delete removes whole groups. For one topic use --delete-offsets.",
            );
        }
    }

    if has("delete-offsets") {
        if !(has_input && has("group")) {
            return usage_error(
                "Option [delete-offsets] takes the [group] and one of these options: [all-input-topics], [input-topic]",
            );
        }
        let groups = given.values("group");
        if groups.len() > 1 {
            return usage_error(&format!(
                "Option [delete-offsets] supports only one [group] at a time, but found: [{}]",
                groups.join(", ")
            ));
        }
    }

    if has("reset-offsets") {
        // A reset needs `--dry-run` or `--execute`. `SCENARIOS` are the options that choose the
        // offsets.
        check_execution(&given)?;
        require_one(&given, "reset-offsets", &["all-groups", "group"])?;
        given.exclude_each_other(&SCENARIOS)?;
    }

    check_internal_topics(&given)?;
    if (has("dry-run") || has("execute")) && !has("reset-offsets") {
        return usage_error("Only Option [reset-offsets] accepts [execute] or [dry-run]");
    }
    given.exclude("list", &["members", "offsets", "topology"])?;
    given.exclude("group", &["all-groups", "list"])?;
    given.exclude("input-topic", &["list", "describe", "delete"])?;
    given
        .action(&ACTIONS, "--list, --describe, --delete, --reset-offsets, or --delete-offsets.")?;
    Ok(given)
}

/// Checks that internal topics are deleted only with a group, or with a reset that is carried out.
fn check_internal_topics(given: &Given) -> Result<(), Stop> {
    const ALL: &str = "delete-all-internal-topics";
    let is_executed = given.has("reset-offsets") && given.has("execute");
    if given.has(ALL) {
        require_one(given, ALL, &["delete", "reset-offsets"])?;
        if given.has("reset-offsets") && !is_executed {
            return usage_error(&format!(
                "Option [{ALL}] takes [execute] when [reset-offsets] is used."
            ));
        }
    } else if given.has("delete-internal-topic") && !is_executed {
        return usage_error(
            "Option [delete-internal-topic] takes [reset-offsets] when [execute] is used.",
        );
    }
    Ok(())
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
        assert_eq!(says("--describe --group g --topology"), "");
        assert_eq!(says("--delete --all-groups --delete-all-internal-topics"), "");
        assert_eq!(
            says("--reset-offsets --group g --all-input-topics --shift-by -1 --execute"),
            ""
        );
        for (line, why) in [
            (
                "--delete-offsets --group g --group h --all-input-topics",
                "Option [delete-offsets] supports only one [group] at a time, but found: [g, h]",
            ),
            (
                "--reset-offsets --group g --dry-run --delete-all-internal-topics",
                "Option [delete-all-internal-topics] takes [execute] when [reset-offsets] is used.",
            ),
            (
                "--describe --group g --dry-run",
                "Only Option [reset-offsets] accepts [execute] or [dry-run]",
            ),
            ("--delete", "Option [delete] takes one of these options: [all-groups], [group]"),
        ] {
            assert_eq!(says(line), why, "{line}");
        }
    }
}
