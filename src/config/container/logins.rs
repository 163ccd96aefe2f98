//! The SASL users of a node that replaces `bitnami/kafka`, from its variables. Explicit settings win.
//!
//! That image gives every user without a password the same publicly known one. Vltava has no default password.

use super::protection::{insert, protocols, value};
use super::{Map, Start};
use crate::JAAS_FILE;
use vltava_protocol::types::list_items;

type User = (String, String);

/// The variable and setting names for one kind of login between nodes: to brokers, or to controllers.
struct Role {
    /// The role's name within the names of its variables.
    name: &'static str,
    usual_user: &'static str,
    /// The setting that names the role's SASL mechanism.
    mechanism: &'static str,
}

const BROKERS: Role = Role {
    name: "INTER_BROKER",
    usual_user: "user",
    mechanism: "sasl.mechanism.inter.broker.protocol",
};
const CONTROLLERS: Role = Role {
    name: "CONTROLLER",
    usual_user: "controller_user",
    mechanism: "sasl.mechanism.controller.protocol",
};

fn setting<'a>(settings: &'a Map, name: &str) -> &'a str {
    settings.get(name).map_or("", |value| value.trim())
}

fn jaas_key(listener: &str, mechanism: &str) -> String {
    format!("listener.name.{listener}.{mechanism}.sasl.jaas.config").to_lowercase()
}

/// Adds the mechanisms and the users of all listeners with logins. `secret` is a password that nobody else knows.
pub(super) fn add(variables: &Map, secret: &str, start: &mut Start) -> Result<(), String> {
    let mut settings = start.settings.clone();
    let controllers = setting(&start.settings, "controller.listener.names").to_uppercase();
    let controllers: Vec<&str> = list_items(&controllers).collect();
    // A broker also needs a login for the controller listeners, unless it has one JAAS login for all listeners.
    let has_login = settings.contains_key("sasl.jaas.config")
        || value(variables, "KAFKA_OPTS").is_some_and(|switches| switches.contains(JAAS_FILE));
    let is_seen_to = has_login && value(variables, "KAFKA_CONTROLLER_PASSWORD").is_none();
    let mut listeners = protocols(&settings, if is_seen_to { &[][..] } else { &controllers[..] });
    listeners.retain(|(_, protocol)| protocol.starts_with("SASL"));
    if listeners.is_empty() {
        return Ok(());
    }
    insert(&mut settings, "sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512");
    let enabled = setting(&settings, "sasl.enabled.mechanisms").to_owned();
    let enabled: Vec<&str> = list_items(&enabled).collect();
    let clients = clients(variables)?;
    let is_broker = setting(&settings, "process.roles").contains("broker");
    let secret = (is_broker && super::is_only_controller(start)).then_some(secret);
    let users = Users { variables, settings: &start.settings, clients: &clients, secret };
    let brokers = between_brokers(&start.settings);
    let mut first = clients.clone();
    first.extend([&BROKERS, &CONTROLLERS].into_iter().filter_map(|role| users.given(role)));
    let mut first: Vec<_> =
        enabled.iter().flat_map(|one| first.iter().map(|user| (*one, user.clone()))).collect();
    for (listener, _) in &listeners {
        let is_controllers = controllers.contains(&listener.as_str());
        let (role, is_used) = match is_controllers {
            true => (Some(&CONTROLLERS), listener == controllers[0]),
            false if *listener == brokers => (Some(&BROKERS), is_broker),
            false => (None, false),
        };
        let own = match role {
            Some(role) if is_used => users.needed(role, listener)?,
            Some(role) => users.given(role),
            None => None,
        };
        let chosen = role.map_or("", |role| setting(&start.settings, role.mechanism));
        first.extend(own.clone().map(|own| (chosen, own)));
        let mechanisms = if is_controllers && !chosen.is_empty() {
            let key = format!("listener.name.{}.sasl.enabled.mechanisms", listener.to_lowercase());
            insert(&mut settings, key, chosen);
            vec![chosen]
        } else {
            enabled.clone()
        };
        let others = if is_controllers { &[][..] } else { &clients[..] };
        for mechanism in mechanisms.into_iter().filter(|_| !users.are_in_a_file()) {
            if let Some(module) = module(mechanism, own.as_ref(), others) {
                insert(&mut settings, jaas_key(listener, mechanism), module);
            }
        }
    }
    let is_for_clients = listeners.iter().any(|(name, _)| !controllers.contains(&name.as_str()));
    if is_for_clients && clients.is_empty() && !users.are_in_a_file() {
        start.warnings.push(NO_CLIENTS.to_owned());
    }
    start.users = scram_users(first);
    start.settings = settings;
    Ok(())
}

const NO_CLIENTS: &str =
    "KAFKA_CLIENT_USERS and KAFKA_CLIENT_PASSWORDS are not set, and there is no default user";

/// The name of the listener that brokers use among themselves.
fn between_brokers(settings: &Map) -> String {
    let keys = ["inter.broker.listener.name", "security.inter.broker.protocol"];
    let named = keys.into_iter().map(|key| setting(settings, key)).find(|name| !name.is_empty());
    named.unwrap_or("PLAINTEXT").to_uppercase()
}

/// The SCRAM users that a new cluster must store, without duplicates.
fn scram_users(all: Vec<(&str, User)>) -> Vec<String> {
    let mut users = Vec::new();
    for (mechanism, (name, password)) in all {
        let user = format!("{mechanism}=[name={name},password={password}]");
        if mechanism.starts_with("SCRAM") && !users.contains(&user) {
            users.push(user);
        }
    }
    users
}

/// The sources of the credentials with which the node itself logs in.
struct Users<'a> {
    variables: &'a Map,
    settings: &'a Map,
    clients: &'a [User],
    /// The password of a node that only logs in to itself.
    secret: Option<&'a str>,
}

impl Users<'_> {
    fn are_in_a_file(&self) -> bool {
        self.settings.contains_key(JAAS_FILE)
    }

    fn name(&self, role: &Role) -> String {
        let name = value(self.variables, &format!("KAFKA_{}_USER", role.name));
        name.unwrap_or(role.usual_user).to_owned()
    }

    /// The user of a role, if its password is given.
    fn given(&self, role: &Role) -> Option<User> {
        let password = value(self.variables, &format!("KAFKA_{}_PASSWORD", role.name))?;
        Some((self.name(role), password.to_owned()))
    }

    /// The user as which this node logs in at `listener`; none if other settings provide it.
    fn needed(&self, role: &Role, listener: &str) -> Result<Option<User>, String> {
        let mechanism = setting(self.settings, role.mechanism);
        // The mechanism is GSSAPI unless one is named.
        let has_kerberos = self.settings.values().any(|value| value.contains("GSSAPI"));
        if mechanism.is_empty() && !has_kerberos && !self.are_in_a_file() {
            let variable = role.mechanism.replace('.', "_").to_uppercase();
            return Err(format!(
                "nodes log in at {listener}: set KAFKA_CFG_{variable}, such as to PLAIN"
            ));
        }
        let is_seen_to = self.are_in_a_file()
            || self.settings.contains_key(&jaas_key(listener, mechanism))
            || module(mechanism, None, &[]).is_none();
        if is_seen_to || self.given(role).is_some() {
            return Ok(self.given(role));
        }
        let name = self.name(role);
        // If a client user has the same name, reuse its password: a second one would lock that client out.
        if let Some(client) = self.clients.iter().find(|(client, _)| *client == name) {
            return Ok(Some(client.clone()));
        }
        // Only for PLAIN: SCRAM stores the password of the first start, and the secret changes with each start.
        if let Some(secret) = self.secret
            && mechanism == "PLAIN"
        {
            return Ok(Some((name, secret.to_owned())));
        }
        Err(format!(
            "nodes log in at {listener}, and have no default password: set KAFKA_{}_PASSWORD on all nodes",
            role.name
        ))
    }
}

/// The users that the variables give to clients.
fn clients(variables: &Map) -> Result<Vec<User>, String> {
    let list = |name: &str, separators: &[char]| {
        let all = value(variables, name).unwrap_or_default().split(separators).map(str::trim);
        all.filter(|one| !one.is_empty()).map(str::to_owned).collect::<Vec<_>>()
    };
    let mut names = list("KAFKA_CLIENT_USERS", &[',', ';', ' ']);
    let mut passwords = list("KAFKA_CLIENT_PASSWORDS", &[',', ';']);
    if passwords.len() < names.len() {
        passwords = list("KAFKA_CLIENT_PASSWORDS", &[',', ';', ' ']);
    }
    if names.is_empty() && !passwords.is_empty() {
        names.push("user".to_owned());
    }
    if names.len() != passwords.len() {
        let names = names.len();
        let passwords = passwords.len();
        return Err(format!(
            "KAFKA_CLIENT_USERS has {names} users, and KAFKA_CLIENT_PASSWORDS {passwords} passwords"
        ));
    }
    Ok(names.into_iter().zip(passwords).collect())
}

/// The JAAS login module for a mechanism: the node's own user, and for PLAIN all accepted users.
fn module(mechanism: &str, own: Option<&User>, users: &[User]) -> Option<String> {
    const PACKAGE: &str = "org.apache.kafka.common.security";
    let class = match mechanism {
        "PLAIN" => "plain.PlainLoginModule",
        name if name.starts_with("SCRAM") => "scram.ScramLoginModule",
        _ => return None,
    };
    let quoted = |text: &str| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
    let mut module = format!("{PACKAGE}.{class} required");
    if let Some((name, password)) = own {
        module += &format!(" username={} password={}", quoted(name), quoted(password));
    }
    if mechanism == "PLAIN" {
        for (name, password) in users.iter().chain(own) {
            module += &format!(" user_{name}={}", quoted(password));
        }
    }
    Some(module + ";")
}

/// The settings of tools in the container: the node's certificates, and the first client's login.
pub(super) fn of_tools(variables: &Map, settings: &Map) -> Map {
    let listener = value(variables, "KAFKA_CLIENT_LISTENER_NAME").unwrap_or("CLIENT");
    let mut all = protocols(settings, &[]).into_iter();
    let protocol = all.find(|(name, _)| name.eq_ignore_ascii_case(listener));
    let protocol = protocol.map_or("PLAINTEXT".to_owned(), |(_, protocol)| protocol);
    let is_of_stores = |key: &str| key.starts_with("ssl.key") || key.starts_with("ssl.truststore.");
    let mut tools = settings.clone();
    tools.retain(|key, _| is_of_stores(key));
    let enabled = setting(settings, "sasl.enabled.mechanisms");
    let best =
        ["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN"].into_iter().find(|it| enabled.contains(it));
    let mechanism = value(variables, "KAFKA_CLIENT_SASL_MECHANISM").or(best);
    if let Some(mechanism) = mechanism
        && protocol.starts_with("SASL")
    {
        let clients = clients(variables).unwrap_or_default();
        let module = clients.first().and_then(|first| module(mechanism, Some(first), &[]));
        tools.extend(module.map(|module| ("sasl.jaas.config".to_owned(), module)));
        tools.insert("sasl.mechanism".to_owned(), mechanism.to_owned());
    }
    tools.insert("security.protocol".to_owned(), protocol);
    tools
}
