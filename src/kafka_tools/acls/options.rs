//! The actions of `kafka-acls`, and the options that exclude each other.

use vltava_tools::options::{Given, Stop, Usage};

/// The action that the command line asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Add,
    Remove,
    List,
}

const ACTIONS: [(&str, Action); 3] =
    [("add", Action::Add), ("remove", Action::Remove), ("list", Action::List)];

/// A valid command line.
#[derive(Debug)]
pub(super) struct Options {
    pub(super) action: Action,
    /// The option that gives the bootstrap addresses, of brokers or of controllers.
    pub(super) server: &'static str,
    pub(super) given: Given,
}

/// Parses and checks a command line.
pub(super) fn parse(usage: &Usage, args: &[String]) -> Result<Options, Stop> {
    let given = usage.parse_some(args)?;
    let server = match (given.has("bootstrap-server"), given.has("bootstrap-controller")) {
        (true, true) => {
            return Err(Stop::Usage(
                "Only one of --bootstrap-server or --bootstrap-controller must be specified"
                    .to_owned(),
            ));
        }
        (true, false) => "bootstrap-server",
        (false, _) => "bootstrap-controller",
    };

    let mut asked = ACTIONS.iter().filter(|(name, _)| given.has(name));
    let (Some((_, action)), None) = (asked.next(), asked.next()) else {
        return Err(Stop::Usage(
            "Command must include exactly one action: --list, --add, --remove. ".to_owned(),
        ));
    };
    check_combinations(&given)?;
    Ok(Options { action: *action, server, given })
}

/// Refuses options that exclude each other, or that lack an option which they need.
///
/// `given.exclude(name, others)` fails if `--name` is on the command line together with any of
/// `others`.
fn check_combinations(given: &Given) -> Result<(), Stop> {
    given.exclude(
        "list",
        &["producer", "consumer", "allow-host", "allow-principal", "deny-host", "deny-principal"],
    )?;
    given.exclude("json", &["add", "remove"])?;
    for role in ["producer", "consumer"] {
        given.exclude(role, &["operation", "deny-principal", "deny-host"])?;
    }
    let others =
        ["list", "operation", "producer", "consumer", "role", "deny-principal", "deny-host"];
    given.exclude("preset", &others)?;
    let resources =
        ["topic", "group", "cluster", "transactional-id", "delegation-token", "user-principal"];
    given.exclude("role", &resources)?;
    given.exclude("role", &["operation", "producer", "consumer", "resource-pattern-type"])?;

    let has = |name: &str| given.has(name);
    let has_producer_resource = has("cluster") || has("transactional-id");
    let has_consumer_resources = has("topic") && has("group");
    let has_unused_resource = has_producer_resource && !has("producer");
    let refusals = [
        (
            has("principal") && !has("list"),
            "The --principal option is only available if --list is set",
        ),
        (
            has("preset") && !has("allow-principal"),
            "With --preset you must specify --allow-principal",
        ),
        (has("producer") && !has("topic"), "With --producer you must specify a --topic"),
        (
            has("idempotent") && !has("producer"),
            "The --idempotent option is only available if --producer is set",
        ),
        (
            has("consumer") && (!has_consumer_resources || has_unused_resource),
            "With --consumer you must specify a --topic and a --group and no --cluster or --transactional-id option \
             should be specified.",
        ),
    ];
    match refusals.into_iter().find(|(applies, _)| *applies) {
        Some((_, why)) => Err(Stop::Usage(why.to_owned())),
        None => Ok(()),
    }
}
