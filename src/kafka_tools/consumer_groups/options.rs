//! The actions of `kafka-consumer-groups`, and the options that exclude each other.

use vltava_tools::complain;
use vltava_tools::options::{Given, Stop, Usage};

const ACTIONS: [&str; 6] =
    ["list", "describe", "delete", "reset-offsets", "delete-offsets", "validate-regex"];

/// The options that choose the new offsets.
pub(crate) const SCENARIOS: [&str; 8] = [
    "to-offset",
    "to-datetime",
    "by-duration",
    "to-earliest",
    "to-latest",
    "to-current",
    "shift-by",
    "from-file",
];

const NOTHING_DONE: &str = "WARN: This is only a plan. Add --execute to store the offsets, or --dry-run to silence \
     this warning.\n";

/// Parses and checks a command line. Returns the name of its action, and its options.
pub(super) fn parse(usage: &Usage, args: &[String]) -> Result<(&'static str, Given), Stop> {
    let given = usage.parse_some(args)?;
    // Refuse the options that belong to an action which is not given.
    check_available(&given)?;
    let has = |action: &str| given.has(action);
    // `--validate-regex` on its own needs no cluster.
    if has("validate-regex") && ACTIONS.iter().filter(|name| has(name)).count() == 1 {
        return Ok(("validate-regex", given));
    }

    given.require(&["bootstrap-server"])?;
    if has("describe") {
        check_describe(&given, &["members", "offsets", "state"])?;
    }
    if has("delete") {
        check_delete(&given)?;
    }
    if has("delete-offsets") && !(has("group") && has("topic")) {
        return usage_error(
            "Option [delete-offsets] takes the following options: [group], [topic]",
        );
    }
    if has("reset-offsets") {
        check_reset(&given)?;
    }

    given.exclude("group", &["all-groups", "list"])?;
    given.exclude("all-groups", &["delete-offsets", "list"])?;
    given.exclude("topic", &["describe", "delete", "list"])?;
    // Exactly one action must be given. The text lists them all for the error.
    Ok((given.action(&ACTIONS, &format!("--{}", ACTIONS.join(", --")))?, given))
}

/// The error for an invalid command line.
pub(crate) fn usage_error<T>(message: &str) -> Result<T, Stop> {
    Err(Stop::Usage(message.to_owned()))
}

/// Checks that options which belong to one action are given with that action.
pub(crate) fn check_available(given: &Given) -> Result<(), Stop> {
    let describe = given.has("describe");
    let list = given.has("list");
    let unavailable: Vec<_> = [
        ("json", describe || list),
        ("members", describe),
        ("offsets", describe),
        ("state", describe || list),
        ("topology", describe),
        ("type", list),
        ("verbose", describe),
    ]
    .into_iter()
    .filter(|(name, available)| given.has(name) && !available)
    .map(|(name, _)| name)
    .collect();
    if unavailable.is_empty() {
        return Ok(());
    }
    Err(Stop::Usage(format!(
        "--{} cannot be used with these other options.",
        unavailable.join(", --")
    )))
}

/// Checks the options of `--describe`. `views` are the options that select its output.
pub(crate) fn check_describe(given: &Given, views: &[&str]) -> Result<(), Stop> {
    require_one(given, "describe", &["all-groups", "group"])?;
    if views.iter().filter(|view| given.has(view)).count() > 1 {
        let views = listed(views);
        return usage_error(&format!(
            "Option [describe] takes at most one of these options: {views}"
        ));
    }
    if !given.values("state").is_empty() {
        return usage_error("Option [describe] does not take a value for [state]");
    }
    Ok(())
}

/// Checks that `--reset-offsets` comes with exactly one of `--dry-run` and `--execute`.
pub(crate) fn check_execution(given: &Given) -> Result<(), Stop> {
    match (given.has("dry-run"), given.has("execute")) {
        (true, true) => {
            usage_error("Option [reset-offsets] only accepts one of [execute] and [dry-run]")
        }
        (false, false) => {
            usage_error("Option [reset-offsets] takes the option: [execute] or [dry-run]")
        }
        _ => Ok(()),
    }
}

/// Fails unless one of `names` is given beside `option`.
pub(crate) fn require_one(given: &Given, option: &str, names: &[&str]) -> Result<(), Stop> {
    if names.iter().any(|name| given.has(name)) {
        return Ok(());
    }
    usage_error(&format!("Option [{option}] takes one of these options: {}", listed(names)))
}

fn listed(names: &[&str]) -> String {
    let names: Vec<_> = names.iter().map(|name| format!("[{name}]")).collect();
    names.join(", ")
}

fn check_delete(given: &Given) -> Result<(), Stop> {
    require_one(given, "delete", &["group", "all-groups"])?;
    if given.has("topic") {
        return usage_error("--delete removes whole groups. For one topic use --delete-offsets.");
    }
    Ok(())
}

fn check_reset(given: &Given) -> Result<(), Stop> {
    if given.has("dry-run") || given.has("execute") {
        check_execution(given)?;
    } else {
        complain(NOTHING_DONE);
    }
    require_one(given, "reset-offsets", &["group", "all-groups"])?;
    given.exclude_each_other(&SCENARIOS)?;
    check_scenario(given)
}

/// Checks that an option is given that selects the new offsets of a reset.
pub(crate) fn check_scenario(given: &Given) -> Result<(), Stop> {
    if SCENARIOS.iter().any(|scenario| given.has(scenario)) {
        return Ok(());
    }
    let scenarios = listed(&SCENARIOS);
    usage_error(&format!(
        "Option '[reset-offsets]' requires one of the following scenarios: [{scenarios}]"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{refusal, words};

    fn parse(line: &str) -> Result<&'static str, Stop> {
        let line = format!("--bootstrap-server x {line}");
        super::parse(&super::super::USAGE, &words(&line)).map(|(action, _)| action)
    }

    #[test]
    fn valid_options_select_their_action() {
        assert_eq!(parse("--list --state"), Ok("list"));
        assert_eq!(parse("--describe --all-groups --members"), Ok("describe"));
        assert_eq!(
            parse("--reset-offsets --group g --topic t --to-earliest --dry-run"),
            Ok("reset-offsets")
        );
    }

    #[test]
    fn conflicting_or_missing_options_are_refused() {
        let says = |line: &str| refusal(parse(line));
        assert_eq!(
            says("--describe"),
            "Option [describe] takes one of these options: [all-groups], [group]"
        );
        assert_eq!(says("--list --members"), "--members cannot be used with these other options.");
        assert_eq!(
            says("--reset-offsets --group g --topic t --to-earliest --to-latest --dry-run"),
            "--to-earliest cannot be used with --to-latest."
        );
        assert_eq!(says("--list --group g"), "--group cannot be used with --list.");
    }
}
