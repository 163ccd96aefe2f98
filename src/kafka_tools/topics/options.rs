//! The actions of `kafka-topics`, and the options that exclude each other.

use vltava_tools::options::{Exception, Given, Stop, Usage};

/// The action that the command line asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Create,
    Alter,
    Delete,
    List,
    Describe,
}

const ACTIONS: [(&str, Action); 5] = [
    ("create", Action::Create),
    ("list", Action::List),
    ("alter", Action::Alter),
    ("describe", Action::Describe),
    ("delete", Action::Delete),
];

/// The options that limit `--describe` to partitions in a certain state, such as under-replicated.
pub(super) const PARTITION_FILTERS: [&str; 4] = [
    "under-replicated-partitions",
    "unavailable-partitions",
    "under-min-isr-partitions",
    "at-min-isr-partitions",
];

/// A valid command line.
#[derive(Debug)]
pub(super) struct Options {
    pub(super) action: Action,
    pub(super) given: Given,
}

impl Options {
    /// The value of `--topic`: a name, or a regular expression.
    pub(super) fn topic(&self) -> Result<Option<&str>, Exception> {
        self.given.value("topic")
    }
}

/// Parses and checks a command line.
pub(super) fn parse(usage: &Usage, args: &[String]) -> Result<Options, Stop> {
    let given = usage.parse_some(args)?;
    let mut asked = ACTIONS.iter().filter(|(name, _)| given.has(name));
    let (Some((_, action)), None) = (asked.next(), asked.next()) else {
        return Err(Stop::Usage(
            "Command must include exactly one action: --list, --describe, --create, --alter or --delete"
                .to_owned(),
        ));
    };
    let options = Options { action: *action, given };
    check_required(&options)?;
    check_combinations(&options.given)?;
    Ok(options)
}

/// Checks that the action has the options it needs.
fn check_required(options: &Options) -> Result<(), Stop> {
    let given = &options.given;
    if options.action == Action::Describe && given.has("if-exists") {
        let by_name = given.has("topic");
        let by_id = given.has("topic-id");
        if !by_name && !by_id {
            return Err(Stop::Usage(
                "--describe --if-exists needs --topic or --topic-id".to_owned(),
            ));
        }
        if by_name && by_id && !given.has("json") {
            super::say("--topic is ignored, unless --topic-id is all zeros\n");
        }
    }

    if !matches!(options.action, Action::List | Action::Describe) {
        given.require(&["topic"])?;
    }

    if options.action == Action::Alter {
        if given.has("replication-factor") {
            let how = "'vltava rebalance --topic NAME --replication-factor N --execute'";
            return Err(Stop::Usage(format!("--alter only adds partitions. {how} adds replicas.")));
        }
        if given.has("config") {
            return Err(Stop::Usage(
                "--alter does not take --config: 'vltava configs --alter --topic NAME --add-config K=V' changes a topic's settings."
                    .to_owned(),
            ));
        }
        given.require(&["partitions"])?;
    }
    Ok(())
}

/// Refuses options that do not go with the action or with each other.
fn check_combinations(given: &Given) -> Result<(), Stop> {
    let all_actions = ["alter", "create", "describe", "list", "delete"];
    let actions_except = |allowed: &[&str]| -> Vec<&str> {
        all_actions.into_iter().filter(|action| !allowed.contains(action)).collect()
    };

    // Each option excludes all actions but those that it is meant for.
    given.exclude("config", &actions_except(&["alter", "create"]))?;
    // `--delete-config` is recognized, but goes with no action.
    given.exclude("delete-config", &["create", "alter", "describe", "list", "delete"])?;
    given.exclude("partitions", &actions_except(&["alter", "create"]))?;
    given.exclude("replication-factor", &actions_except(&["create"]))?;
    given.exclude("replica-assignment", &actions_except(&["alter", "create"]))?;
    if given.has("create") {
        given.exclude("replica-assignment", &["partitions", "replication-factor"])?;
    }

    // These are the filters of `--describe`, such as `--under-replicated-partitions`.
    for filter in PARTITION_FILTERS {
        given.exclude(filter, &["topics-with-overrides"])?;
        given.exclude(filter, &actions_except(&["describe"]))?;
    }
    given.exclude("topics-with-overrides", &actions_except(&["describe"]))?;
    given.exclude("if-exists", &actions_except(&["alter", "delete", "describe"]))?;
    given.exclude("if-not-exists", &actions_except(&["create"]))?;
    given.exclude("json", &actions_except(&["list", "describe"]))?;
    given.exclude("exclude-internal", &actions_except(&["list", "describe"]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{refusal, words};

    fn parse(line: &str) -> Result<Action, Stop> {
        super::parse(&super::super::USAGE, &words(line)).map(|options| options.action)
    }

    #[test]
    fn exactly_one_action_is_required() {
        assert_eq!(parse("--bootstrap-server x --create --topic t"), Ok(Action::Create));
        let complaint = "Command must include exactly one action: --list, --describe, --create, --alter or --delete";
        for line in ["--bootstrap-server x --topic t", "-b x --create --delete --topic t"] {
            assert_eq!(parse(line), Err(Stop::Usage(complaint.to_owned())), "{line}");
        }
    }

    #[test]
    fn conflicting_or_missing_options_are_refused() {
        let says = |line: &str| refusal(parse(&format!("--bootstrap-server x {line}")));
        assert_eq!(says("--create"), "--topic is missing.");
        assert_eq!(
            says("--create --topic t --replica-assignment 1 --partitions 1"),
            "--replica-assignment cannot be used with --partitions."
        );
        assert_eq!(says("--list --if-not-exists"), "--if-not-exists cannot be used with --list.");
    }
}
