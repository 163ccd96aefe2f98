//! The SASL users of a node that replaces `bitnami/kafka`, from its variables. Explicit settings win.
//!
//! That image gives every user without a password the same publicly known one. Vltava has no default password.

use super::protection::{insert_default, non_empty, protocols};
use super::{Map, Start};
use crate::JAAS_FILE;
use vltava_protocol::types::list_items;

/// A user name and its password.
type User = (String, String);

/// The variable and setting names for one kind of login between nodes: to brokers, or to controllers.
struct Role {
    /// The role's name within the names of its variables.
    name: &'static str,
    /// The user name if no variable gives one.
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

/// Adds the mechanisms and JAAS logins of the SASL listeners to `start`, and the SCRAM users that a
/// new cluster must store. Does nothing if the node uses no SASL listener.
///
/// There are three kinds of users: the clients, one user as which brokers log in to each other, and one
/// as which nodes log in to controllers. The last two are described by the roles [`BROKERS`] and
/// [`CONTROLLERS`]. `secret` is a random password, for a node that only logs in to itself.
///
/// For each listener and mechanism, this writes one JAAS login module, which has the login of this
/// node at that listener and, for PLAIN, the users that the listener accepts.
pub(super) fn add(variables: &Map, secret: &str, start: &mut Start) -> Result<(), String> {
    let mut settings = start.settings.clone();
    let controller_listeners = setting(&start.settings, "controller.listener.names").to_uppercase();
    let controller_listeners: Vec<&str> = list_items(&controller_listeners).collect();

    // Find the listeners that use SASL. Besides the node's own, these include the controller
    // listeners, at which a broker logs in without having them itself. But if the operator has
    // given one JAAS login for all listeners and no controller password, that login serves there
    // too.
    let has_login = settings.contains_key("sasl.jaas.config")
        || non_empty(variables, "KAFKA_OPTS").is_some_and(|switches| switches.contains(JAAS_FILE));
    let has_controller_login =
        has_login && non_empty(variables, "KAFKA_CONTROLLER_PASSWORD").is_none();
    let remote_listeners = if has_controller_login { &[][..] } else { &controller_listeners[..] };
    let mut listeners = protocols(&settings, remote_listeners);
    listeners.retain(|(_, protocol)| protocol.starts_with("SASL"));
    if listeners.is_empty() {
        return Ok(());
    }

    insert_default(&mut settings, "sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512");
    let enabled = setting(&settings, "sasl.enabled.mechanisms").to_owned();
    let enabled: Vec<&str> = list_items(&enabled).collect();
    let clients = clients(variables)?;
    let is_broker = setting(&settings, "process.roles").contains("broker");
    // A node logs in only to itself if it is a broker and the cluster's only controller.
    let secret = (is_broker && super::is_only_controller(start)).then_some(secret);
    let users = Users { variables, settings: &start.settings, clients: &clients, secret };
    let inter_broker = inter_broker_listener(&start.settings);

    // `initial_logins` collects pairs of mechanism and user, from which the SCRAM users for a new
    // cluster are taken at the end. Every user whose password is in the variables gets every
    // enabled mechanism.
    let mut given_users = clients.clone();
    given_users.extend([&BROKERS, &CONTROLLERS].into_iter().filter_map(|role| users.given(role)));
    let mut initial_logins: Vec<_> = enabled
        .iter()
        .flat_map(|mechanism| given_users.iter().map(|user| (*mechanism, user.clone())))
        .collect();

    for (listener, _) in &listeners {
        // Find out which user the nodes have at this listener, and whether this node logs in there.
        // Nodes log in at the first controller listener, and brokers at the inter-broker listener.
        let is_controller_listener = controller_listeners.contains(&listener.as_str());
        let (role, logs_in_here) = if is_controller_listener {
            (Some(&CONTROLLERS), listener == controller_listeners[0])
        } else if *listener == inter_broker {
            (Some(&BROKERS), is_broker)
        } else {
            (None, false)
        };
        // If this node logs in here, a missing password is an error. Otherwise the user is
        // optional.
        let node_user = match role {
            Some(role) if logs_in_here => users.needed(role, listener)?,
            Some(role) => users.given(role),
            None => None,
        };
        let node_mechanism = role.map_or("", |role| setting(&start.settings, role.mechanism));
        initial_logins.extend(node_user.clone().map(|user| (node_mechanism, user)));

        // A controller listener accepts only the nodes' mechanism, and no clients.
        let mechanisms = if is_controller_listener && !node_mechanism.is_empty() {
            let key = format!("listener.name.{}.sasl.enabled.mechanisms", listener.to_lowercase());
            insert_default(&mut settings, key, node_mechanism);
            vec![node_mechanism]
        } else {
            enabled.clone()
        };
        let accepted = if is_controller_listener { &[][..] } else { &clients[..] };
        // If the operator has mounted a JAAS file, that has the logins already.
        if users.are_in_a_file() {
            continue;
        }
        for mechanism in mechanisms {
            if let Some(module) = login_module(mechanism, node_user.as_ref(), accepted) {
                insert_default(&mut settings, jaas_key(listener, mechanism), module);
            }
        }
    }

    let is_for_clients =
        listeners.iter().any(|(name, _)| !controller_listeners.contains(&name.as_str()));
    if is_for_clients && clients.is_empty() && !users.are_in_a_file() {
        start.warnings.push(NO_CLIENTS.to_owned());
    }
    start.users = scram_users(initial_logins);
    start.settings = settings;
    Ok(())
}

const NO_CLIENTS: &str =
    "KAFKA_CLIENT_USERS and KAFKA_CLIENT_PASSWORDS are not set, and there is no default user";

/// The name of the listener that brokers use among themselves.
fn inter_broker_listener(settings: &Map) -> String {
    let keys = ["inter.broker.listener.name", "security.inter.broker.protocol"];
    let named = keys.into_iter().map(|key| setting(settings, key)).find(|name| !name.is_empty());
    named.unwrap_or("PLAINTEXT").to_uppercase()
}

/// Formats the SCRAM users among `logins` for `storage format --add-scram`, without duplicates.
fn scram_users(logins: Vec<(&str, User)>) -> Vec<String> {
    let mut users = Vec::new();
    for (mechanism, (name, password)) in logins {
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
        let name = non_empty(self.variables, &format!("KAFKA_{}_USER", role.name));
        name.unwrap_or(role.usual_user).to_owned()
    }

    /// Returns the user of `role`, if a variable gives its password.
    fn given(&self, role: &Role) -> Option<User> {
        let password = non_empty(self.variables, &format!("KAFKA_{}_PASSWORD", role.name))?;
        Some((self.name(role), password.to_owned()))
    }

    /// Returns the name and password with which this node logs in at `listener` in `role`. The
    /// password is the first that exists of: the role's own variable, that of a client user with
    /// the same name, and the random secret. Returns `None` if none is given and the login needs
    /// none from here.
    ///
    /// # Errors
    /// The mechanism or the password is missing.
    fn needed(&self, role: &Role, listener: &str) -> Result<Option<User>, String> {
        let mechanism = setting(self.settings, role.mechanism);
        // Without a named mechanism, Kafka's default GSSAPI applies. That is surely a mistake
        // unless some setting mentions Kerberos, or a JAAS file may do so.
        let has_kerberos = self.settings.values().any(|value| value.contains("GSSAPI"));
        if mechanism.is_empty() && !has_kerberos && !self.are_in_a_file() {
            let variable = role.mechanism.replace('.', "_").to_uppercase();
            return Err(format!(
                "nodes log in at {listener}: set KAFKA_CFG_{variable}, such as to PLAIN"
            ));
        }

        // No password is needed if a JAAS file or an explicit setting has the login, or if the
        // mechanism is neither PLAIN nor SCRAM, in which case `login_module` returns `None`.
        let needs_no_password = self.are_in_a_file()
            || self.settings.contains_key(&jaas_key(listener, mechanism))
            || login_module(mechanism, None, &[]).is_none();
        if needs_no_password || self.given(role).is_some() {
            return Ok(self.given(role));
        }

        let name = self.name(role);
        // If a client user has the same name, reuse its password: a second one would lock that client out.
        if let Some(client) = self.clients.iter().find(|(client, _)| *client == name) {
            return Ok(Some(client.clone()));
        }
        // A node that only logs in to itself can use the random secret, but only with PLAIN. SCRAM
        // would store the password of the first start, and the secret changes with each start.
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

/// Returns the client users from `KAFKA_CLIENT_USERS` and `KAFKA_CLIENT_PASSWORDS`.
fn clients(variables: &Map) -> Result<Vec<User>, String> {
    let mut names = split_variable(variables, "KAFKA_CLIENT_USERS", &[',', ';', ' ']);
    // A password may contain spaces, so they separate passwords only if there would be too few.
    let mut passwords = split_variable(variables, "KAFKA_CLIENT_PASSWORDS", &[',', ';']);
    if passwords.len() < names.len() {
        passwords = split_variable(variables, "KAFKA_CLIENT_PASSWORDS", &[',', ';', ' ']);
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

fn split_variable(variables: &Map, name: &str, separators: &[char]) -> Vec<String> {
    non_empty(variables, name)
        .unwrap_or_default()
        .split(separators)
        .map(str::trim)
        .filter(|item| !item.is_empty())
        .map(str::to_owned)
        .collect()
}

/// Returns the JAAS login module for `mechanism`, or `None` unless that is PLAIN or SCRAM.
///
/// The module logs in as `login`. For PLAIN it also lists the accepted users: `users` and `login`.
fn login_module(mechanism: &str, login: Option<&User>, users: &[User]) -> Option<String> {
    const PACKAGE: &str = "org.apache.kafka.common.security";
    let class = match mechanism {
        "PLAIN" => "plain.PlainLoginModule",
        name if name.starts_with("SCRAM") => "scram.ScramLoginModule",
        _ => return None,
    };

    let mut module = format!("{PACKAGE}.{class} required");
    if let Some((name, password)) = login {
        module += &format!(" username={} password={}", quoted(name), quoted(password));
    }
    if mechanism == "PLAIN" {
        for (name, password) in users.iter().chain(login) {
            module += &format!(" user_{name}={}", quoted(password));
        }
    }
    Some(module + ";")
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

/// Returns the client settings with which command-line tools in the container reach the node: the
/// security protocol of the client listener, the node's own key store and trust store, and the
/// login of the first client user with the strongest enabled mechanism.
pub(super) fn tool_settings(variables: &Map, settings: &Map) -> Map {
    let listener = non_empty(variables, "KAFKA_CLIENT_LISTENER_NAME").unwrap_or("CLIENT");
    let protocol = protocols(settings, &[])
        .into_iter()
        .find(|(name, _)| name.eq_ignore_ascii_case(listener))
        .map_or("PLAINTEXT".to_owned(), |(_, protocol)| protocol);

    let mut tools = settings.clone();
    tools.retain(|key, _| key.starts_with("ssl.key") || key.starts_with("ssl.truststore."));

    let enabled = setting(settings, "sasl.enabled.mechanisms");
    let strongest =
        ["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN"].into_iter().find(|name| enabled.contains(name));
    let mechanism = non_empty(variables, "KAFKA_CLIENT_SASL_MECHANISM").or(strongest);
    if let Some(mechanism) = mechanism
        && protocol.starts_with("SASL")
    {
        let clients = clients(variables).unwrap_or_default();
        let module = clients.first().and_then(|first| login_module(mechanism, Some(first), &[]));
        tools.extend(module.map(|module| ("sasl.jaas.config".to_owned(), module)));
        tools.insert("sasl.mechanism".to_owned(), mechanism.to_owned());
    }
    tools.insert("security.protocol".to_owned(), protocol);
    tools
}
