//! The options of `kafka-configs`, and the combinations that are refused.

use std::net::ToSocketAddrs;

use vltava_client::admin::settings;
use vltava_tools::options::{Exception, Given, Stop, Usage};
use vltava_tools::tool::{duplicates, joined};

/// The type of an entity with settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Topics,
    Clients,
    Users,
    Brokers,
    Ips,
    ClientMetrics,
    Groups,
    BrokerLoggers,
}

const KINDS: [(&str, Kind); 8] = [
    ("topics", Kind::Topics),
    ("clients", Kind::Clients),
    ("users", Kind::Users),
    ("brokers", Kind::Brokers),
    ("ips", Kind::Ips),
    ("client-metrics", Kind::ClientMetrics),
    ("groups", Kind::Groups),
    ("broker-loggers", Kind::BrokerLoggers),
];

/// The options that give the type and the name of an entity at once.
const SHORT: [(&str, Kind); 8] = [
    ("topic", Kind::Topics),
    ("client", Kind::Clients),
    ("user", Kind::Users),
    ("broker", Kind::Brokers),
    ("ip", Kind::Ips),
    ("client-metrics", Kind::ClientMetrics),
    ("group", Kind::Groups),
    ("broker-logger", Kind::BrokerLoggers),
];

/// The options for the default entity of a type.
const SHORT_DEFAULTS: [(&str, Kind); 4] = [
    ("broker-defaults", Kind::Brokers),
    ("client-defaults", Kind::Clients),
    ("user-defaults", Kind::Users),
    ("ip-defaults", Kind::Ips),
];

impl Kind {
    /// Kafka's name of the type, in the plural.
    pub(super) fn name(self) -> &'static str {
        KINDS.iter().find(|(_, kind)| *kind == self).map_or("", |(name, _)| name)
    }

    /// Kafka's name of the type, in the singular.
    pub(super) fn singular(self) -> &'static str {
        let name = self.name();
        name.strip_suffix('s').unwrap_or(name)
    }

    /// The type's resource type in the protocol; none for entities with quotas and credentials instead of settings.
    pub(super) const fn resource_type(self) -> Option<i8> {
        match self {
            Self::Topics => Some(settings::TOPIC),
            Self::Brokers => Some(settings::BROKER),
            Self::BrokerLoggers => Some(settings::LOGGERS),
            Self::ClientMetrics => Some(settings::CLIENT_METRICS),
            Self::Groups => Some(settings::GROUP),
            Self::Clients | Self::Users | Self::Ips => None,
        }
    }

    /// The source of an entity's own settings, as DescribeConfigs numbers it.
    pub(super) const fn source(self, is_default: bool) -> Option<i8> {
        match self {
            Self::Topics => Some(1),
            Self::Brokers if is_default => Some(3),
            Self::Brokers => Some(2),
            Self::ClientMetrics => Some(7),
            Self::Groups => Some(8),
            _ => None,
        }
    }
}

/// A valid command line.
pub(super) struct Options {
    pub(super) given: Given,
    pub(super) kind: Kind,
    /// The name of the entity: empty for the default entity, and `None` for all entities.
    pub(super) entity: Option<String>,
    /// Every type with the name of its entity. Only the quota of a user with a client has two.
    pub(super) entities: Vec<(Kind, Option<String>)>,
}

impl Options {
    /// The option that gives the bootstrap addresses, of brokers or of controllers.
    pub(super) fn server(&self) -> &'static str {
        if self.by_controller() { "bootstrap-controller" } else { "bootstrap-server" }
    }

    /// Whether requests go to the controllers instead of the brokers.
    pub(super) fn by_controller(&self) -> bool {
        self.given.has("bootstrap-controller")
    }
}

/// Parses and checks a command line.
pub(super) fn parse(usage: &Usage, args: &[String]) -> Result<Options, Stop> {
    let given = usage.parse(args)?;
    given.action(&["describe", "alter"], "--describe, --alter")?;
    given.exclude("json", &["alter"])?;
    given.exclude("describe", &["add-config", "delete-config"])?;

    let wrong = |message: String| Stop::Throw(Exception::plain(message));
    let kinds = kinds(&given).map_err(wrong)?;
    let entities: Vec<_> = kinds.into_iter().zip(names(&given)?).collect();
    let Some((kind, entity)) = entities.first().cloned() else {
        return Err(wrong(
            "Name an entity, such as --topic NAME or --entity-type topics".to_owned(),
        ));
    };
    let options = Options { given, kind, entity, entities };
    check(&options).map_err(wrong)?;
    Ok(options)
}

/// Returns the entity types on the command line: first those of `--entity-type`, then those that
/// the short options imply, such as `--topic NAME` or `--broker-defaults`. Also checks that the
/// command line names a cluster.
fn kinds(given: &Given) -> Result<Vec<Kind>, String> {
    let short: Vec<&str> = SHORT
        .iter()
        .chain(&SHORT_DEFAULTS)
        .filter(|(option, _)| given.has(option))
        .map(|(_, kind)| kind.name())
        .collect();
    let names = [given.values("entity-type"), short].concat();
    let repeated = duplicates(&names);
    if !repeated.is_empty() {
        let repeated = joined(repeated);
        return Err(format!("Duplicate entity type(s) specified: {repeated}"));
    }
    if !given.has("bootstrap-server") && !given.has("bootstrap-controller") {
        let why = "Give --bootstrap-server or --bootstrap-controller.";
        return Err(why.to_owned());
    }

    let kinds = names.into_iter().map(parse_kind).collect::<Result<Vec<_>, _>>()?;
    let all_have_quotas = kinds.iter().all(|kind| matches!(kind, Kind::Users | Kind::Clients));
    if kinds.len() > 1 && !all_have_quotas {
        return Err("Only 'users' and 'clients' entity types may be specified together".to_owned());
    }
    Ok(kinds)
}

fn parse_kind(name: &str) -> Result<Kind, String> {
    KINDS.iter().find(|(kind_name, _)| *kind_name == name).map(|(_, kind)| *kind).ok_or_else(|| {
        let names: Vec<_> = KINDS.iter().map(|(name, _)| *name).collect();
        format!("Invalid entity type {name}: the types are {}", names.join(", "))
    })
}

/// Returns the name of the entity of each type, in the order of [`kinds`]. The name of a default
/// entity is empty.
fn names(given: &Given) -> Result<Vec<Option<String>>, Exception> {
    let long = given.in_order(&["entity-name", "entity-default"]);
    let mut names: Vec<_> =
        long.map(|(_, name)| Some(name.unwrap_or_default().to_owned())).collect();
    names.resize(given.values("entity-type").len(), None);
    for (option, _) in SHORT {
        if let Some(name) = given.value(option)? {
            names.push(Some(name.to_owned()));
        }
    }
    for (option, _) in SHORT_DEFAULTS {
        if given.has(option) {
            names.push(Some(String::new()));
        }
    }
    Ok(names)
}

/// Checks that the entity's name suits its type, and that the action has the options it needs.
fn check(options: &Options) -> Result<(), String> {
    let given = &options.given;
    let kind = options.kind;
    let name = options.entity.as_deref();
    if let Some(name) = name
        && !name.is_empty()
    {
        let is_node = matches!(kind, Kind::Brokers | Kind::BrokerLoggers);
        if is_node && name.parse::<i32>().is_err() {
            let kinds = kind.name();
            return Err(format!("{kinds} are named by a node's id, and {name} is not a number"));
        }
        let any_port = 0;
        if kind == Kind::Ips && (name, any_port).to_socket_addrs().is_err() {
            return Err(format!("{name} is neither an IP address nor a known host"));
        }
    }

    if given.has("describe") {
        // Brokers have a default entity. So do users, clients and addresses, which have quotas
        // instead of settings, and therefore no resource type.
        let has_default = kind.resource_type().is_none() || kind == Kind::Brokers;
        if !has_default && given.has("entity-default") {
            let kinds = kind.name();
            return Err(format!("{kinds} have no --entity-default to describe"));
        }
        if kind == Kind::BrokerLoggers && name.is_none() {
            return Err("Describing broker-loggers needs a node's id".to_owned());
        }
        return Ok(());
    }

    // The remaining checks are for `--alter`. The empty name stands for the default entity.
    match (kind, name) {
        (Kind::Users | Kind::Clients | Kind::Brokers | Kind::Ips, None) => {
            return Err("--alter needs --entity-name or --entity-default".to_owned());
        }
        // Of the entities with settings, only brokers have a default, so all others need a name.
        (kind, None | Some("")) if kind != Kind::Brokers && kind.resource_type().is_some() => {
            return Err(format!("Altering {} needs an entity's name", kind.name()));
        }
        _ => {}
    }

    let adds_inline = given.has("add-config");
    let adds_from_file = given.has("add-config-file");
    if adds_inline && adds_from_file {
        return Err("--add-config and --add-config-file exclude each other".to_owned());
    }
    if !adds_inline && !adds_from_file && !given.has("delete-config") {
        return Err(
            "--alter needs a change: --add-config, --add-config-file or --delete-config".to_owned()
        );
    }

    // Require one name for each entity type. An extra name would be ignored, and only the first
    // entity would be changed.
    let name_count = given.in_order(&["entity-name", "entity-default"]).count();
    if name_count == given.values("entity-type").len() {
        Ok(())
    } else {
        Err("Each --entity-type needs exactly one name".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Options, Stop> {
        let line = format!("--bootstrap-server x {line}");
        let args: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
        super::parse(&super::super::USAGE, &args)
    }

    fn entity(line: &str) -> (Kind, Option<String>) {
        match parse(line) {
            Ok(options) => (options.kind, options.entity),
            Err(stop) => panic!("{stop:?}"),
        }
    }

    #[test]
    fn entities_are_given_by_long_or_short_options() {
        let topic = (Kind::Topics, Some("t".to_owned()));
        assert_eq!(entity("--describe --entity-type topics --entity-name t"), topic);
        assert_eq!(entity("--describe --topic t"), topic);
        assert_eq!(entity("--describe --entity-type groups"), (Kind::Groups, None));
        let default = (Kind::Brokers, Some(String::new()));
        assert_eq!(entity("--describe --broker-defaults"), default);
        assert_eq!(entity("--describe --entity-type brokers --entity-default"), default);
    }

    /// Kafka refuses these command lines. They stay valid here, because released versions accept them.
    #[test]
    fn some_combinations_that_kafka_refuses_are_accepted() {
        let line = "--alter --entity-type users --entity-name u --client c --add-config a=b";
        let Ok(options) = parse(line) else { panic!("it is plain who is meant") };
        let named = |kind, name: &str| (kind, Some(name.to_owned()));
        assert_eq!(options.entities, [named(Kind::Users, "u"), named(Kind::Clients, "c")]);
        let Ok(options) = parse("--describe --topic t --bootstrap-controller y") else {
            panic!("it is plain whom to ask")
        };
        assert!(options.by_controller());
    }

    #[test]
    fn invalid_command_lines_are_reported() {
        let says = |line: &str| match parse(line) {
            Err(Stop::Throw(thrown)) => thrown.message,
            Err(Stop::Usage(text)) => text,
            _ => panic!("it makes no sense"),
        };
        assert_eq!(
            says("--describe"),
            "Name an entity, such as --topic NAME or --entity-type topics"
        );
        assert!(says("--describe --entity-type tables").starts_with("Invalid entity type tables"));
        assert_eq!(
            says("--alter --entity-type topics --add-config a=b"),
            "Altering topics needs an entity's name"
        );
        assert_eq!(
            says("--describe --entity-type brokers --entity-name abc"),
            "brokers are named by a node's id, and abc is not a number"
        );
        assert!(says("--alter --topic t").starts_with("--alter needs a change"));
        for (line, expected) in [
            (
                "--alter --entity-type topics --entity-name t --entity-name u --add-config a=b",
                "Each --entity-type needs exactly one name",
            ),
            (
                "--alter --entity-type brokers --entity-default --entity-name 1 --add-config a=b",
                "Each --entity-type needs exactly one name",
            ),
            (
                "--alter --entity-type users --entity-name u --user-defaults --add-config a=b",
                "Duplicate entity type(s) specified: users",
            ),
            (
                "--alter --topic t --entity-name u --add-config a=b",
                "Each --entity-type needs exactly one name",
            ),
            (
                "--describe --topic t --add-config a=b",
                "--describe cannot be used with --add-config.",
            ),
            (
                "--describe --entity-type topics --entity-default",
                "topics have no --entity-default to describe",
            ),
        ] {
            assert_eq!(says(line), expected, "{line}");
        }
    }
}
