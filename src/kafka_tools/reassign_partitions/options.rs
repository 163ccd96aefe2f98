//! The actions of `kafka-reassign-partitions`, and the options of each.

use super::stop;
use vltava_tools::options::{Given, Stop, Usage};

/// The action that the command line asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Generate,
    Execute,
    Verify,
    Cancel,
    List,
}

/// An action, with the options that it needs and the other options that it takes.
struct Rule {
    name: &'static str,
    action: Action,
    required: &'static [&'static str],
    permitted: &'static [&'static str],
}

const ACTIONS: [Rule; 5] = [
    Rule {
        name: "generate",
        action: Action::Generate,
        required: &["topics-to-move-json-file", "broker-list"],
        permitted: &["bootstrap-server", "command-config", "disable-rack-aware"],
    },
    Rule {
        name: "execute",
        action: Action::Execute,
        required: &["reassignment-json-file"],
        permitted: &[
            "additional",
            "bootstrap-server",
            "command-config",
            "throttle",
            "replica-alter-log-dirs-throttle",
            "timeout",
            "disallow-replication-factor-change",
        ],
    },
    Rule {
        name: "verify",
        action: Action::Verify,
        required: &["reassignment-json-file"],
        permitted: &["bootstrap-server", "command-config", "preserve-throttles"],
    },
    Rule {
        name: "cancel",
        action: Action::Cancel,
        required: &["reassignment-json-file"],
        permitted: &[
            "bootstrap-server",
            "bootstrap-controller",
            "command-config",
            "preserve-throttles",
            "timeout",
        ],
    },
    Rule {
        name: "list",
        action: Action::List,
        required: &[],
        permitted: &["bootstrap-server", "bootstrap-controller", "command-config"],
    },
];

/// The options that are valid only for some actions.
const ACTION_OPTIONS: [&str; 13] = [
    "additional",
    "bootstrap-controller",
    "broker-list",
    "disable-rack-aware",
    "disallow-replication-factor-change",
    "preserve-throttles",
    "reassignment-json-file",
    "replica-alter-log-dirs-throttle",
    "throttle",
    "timeout",
    "topics-to-move-json-file",
    "bootstrap-server",
    "command-config",
];

/// A valid command line.
#[derive(Debug)]
pub(super) struct Options {
    pub(super) action: Action,
    pub(super) given: Given,
}

impl Options {
    /// The option that gives the bootstrap addresses, of brokers or of controllers.
    pub(super) fn server(&self) -> &'static str {
        if self.given.has("bootstrap-server") { "bootstrap-server" } else { "bootstrap-controller" }
    }
}

/// Parses and checks a command line.
pub(super) fn parse(usage: &Usage, args: &[String]) -> Result<Options, Stop> {
    let given = usage.parse_some(args)?;
    let mut asked = ACTIONS.iter().filter(|rule| given.has(rule.name));
    let (Some(rule), None) = (asked.next(), asked.next()) else {
        return stop(
            "Command must include exactly one action: --generate, --execute, --verify, --cancel, --list",
        );
    };

    match (given.has("bootstrap-server"), given.has("bootstrap-controller")) {
        (true, true) => {
            return stop("--bootstrap-server and --bootstrap-controller exclude each other");
        }
        (false, false) => {
            return stop("Give --bootstrap-server or --bootstrap-controller");
        }
        _ => {}
    }

    // The action's `rule` lists the options that it requires and those that it permits. Refuse any
    // option that belongs only to other actions.
    given.require(rule.required)?;
    let is_foreign = |name: &&&str| !rule.required.contains(name) && !rule.permitted.contains(name);
    if let Some(other) = ACTION_OPTIONS.iter().filter(is_foreign).find(|name| given.has(name)) {
        return stop(format!("Option \"[{other}]\" can't be used with action \"[{}]\"", rule.name));
    }
    Ok(Options { action: rule.action, given })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_must_fit_their_action() {
        let says = |line: &str| {
            let args: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
            match parse(&super::super::USAGE, &args) {
                Err(Stop::Usage(text) | Stop::Profile(text)) => text,
                Err(other) => panic!("{other:?}"),
                Ok(options) => format!("{:?}", options.action),
            }
        };
        assert_eq!(says("--list --bootstrap-controller x"), "List");
        assert_eq!(
            says("--list --bootstrap-server x --throttle 5"),
            "Option \"[throttle]\" can't be used with action \"[list]\""
        );
        assert_eq!(says("--execute --bootstrap-server x"), "--reassignment-json-file is missing.");
        assert!(says("--execute --list --bootstrap-server x").starts_with("Command must include"));
        assert!(says("--list").starts_with("No cluster is named."));
    }
}
