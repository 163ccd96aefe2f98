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
    mechanism_key: &'static str,
}

const BROKERS: Role = Role {
    name: "INTER_BROKER",
    usual_user: "user",
    mechanism_key: "sasl.mechanism.inter.broker.protocol",
};
const CONTROLLERS: Role = Role {
    name: "CONTROLLER",
    usual_user: "controller_user",
    mechanism_key: "sasl.mechanism.controller.protocol",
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
/// `start` is what the container starts the node with.
pub(super) fn add(variables: &Map, secret: &str, start: &mut Start) -> Result<(), String> {
    let given_settings = &start.settings;
    let controller_listeners = setting(given_settings, "controller.listener.names").to_uppercase();
    let controller_listeners: Vec<&str> = list_items(&controller_listeners).collect();
    let listeners = sasl_listeners(variables, given_settings, &controller_listeners);
    if listeners.is_empty() {
        return Ok(());
    }

    // Defaults go into a copy, so that `given_settings` still tells what the operator has set.
    let mut settings = given_settings.clone();
    insert_default(&mut settings, "sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512");
    let enabled = setting(&settings, "sasl.enabled.mechanisms").to_owned();
    let enabled: Vec<&str> = list_items(&enabled).collect();

    let clients = clients(variables)?;
    let is_broker = setting(&settings, "process.roles").contains("broker");
    let logs_in_only_to_itself = is_broker && super::is_only_controller(start);
    let users = Users {
        variables,
        settings: given_settings,
        clients: &clients,
        secret: logs_in_only_to_itself.then_some(secret),
    };
    let mut initial_logins = users.given_with_each_mechanism(&enabled);

    for listener in &listeners {
        let node = users.node_login(listener, &controller_listeners, is_broker)?;
        initial_logins.extend(node.user.clone().map(|user| (node.mechanism, user)));

        // A controller listener accepts only the nodes' mechanism, and no clients.
        let is_controller_listener = controller_listeners.contains(&listener.as_str());
        let accepted = if is_controller_listener { &[][..] } else { &clients[..] };
        let mechanisms = if is_controller_listener && !node.mechanism.is_empty() {
            let key = format!("listener.name.{}.sasl.enabled.mechanisms", listener.to_lowercase());
            insert_default(&mut settings, key, node.mechanism);
            vec![node.mechanism]
        } else {
            enabled.clone()
        };

        // A JAAS file that the operator has mounted has the login modules already.
        if users.has_jaas_file() {
            continue;
        }
        for mechanism in mechanisms {
            if let Some(module) = login_module(mechanism, node.user.as_ref(), accepted) {
                insert_default(&mut settings, jaas_key(listener, mechanism), module);
            }
        }
    }

    let has_client_listener =
        listeners.iter().any(|name| !controller_listeners.contains(&name.as_str()));
    if has_client_listener && clients.is_empty() && !users.has_jaas_file() {
        start.warnings.push(NO_CLIENTS.to_owned());
    }
    start.users = scram_users(initial_logins);
    start.settings = settings;
    Ok(())
}

/// Returns the names of the SASL listeners for which the node needs a JAAS login module.
///
/// These are its own listeners and the controller listeners, at which a broker logs in without
/// having them itself.
fn sasl_listeners(variables: &Map, settings: &Map, controller_listeners: &[&str]) -> Vec<String> {
    let has_general_login = settings.contains_key("sasl.jaas.config")
        || non_empty(variables, "KAFKA_OPTS").is_some_and(|switches| switches.contains(JAAS_FILE));
    let has_controller_password = non_empty(variables, "KAFKA_CONTROLLER_PASSWORD").is_some();
    // The operator's login for all listeners also serves at the controllers, unless they have a
    // password of their own.
    let remote_listeners =
        if has_general_login && !has_controller_password { &[][..] } else { controller_listeners };

    protocols(settings, remote_listeners)
        .into_iter()
        .filter(|(_, protocol)| protocol.starts_with("SASL"))
        .map(|(name, _)| name)
        .collect()
}

/// How nodes log in at one listener.
struct NodeLogin<'a> {
    /// Empty if no setting names a mechanism, or if the listener is only for clients.
    mechanism: &'a str,
    user: Option<User>,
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

impl<'a> Users<'a> {
    /// Pairs each of `mechanisms` with each user whose password is in the variables.
    fn given_with_each_mechanism<'m>(&self, mechanisms: &[&'m str]) -> Vec<(&'m str, User)> {
        let mut users = self.clients.to_vec();
        users.extend([&BROKERS, &CONTROLLERS].into_iter().filter_map(|role| self.given(role)));
        mechanisms
            .iter()
            .flat_map(|mechanism| users.iter().map(|user| (*mechanism, user.clone())))
            .collect()
    }

    /// Returns how nodes log in at `listener`. All nodes log in at the first controller listener,
    /// and brokers at the inter-broker listener.
    ///
    /// # Errors
    /// This node logs in at `listener`, and its mechanism or password is missing.
    fn node_login(
        &self,
        listener: &str,
        controller_listeners: &[&str],
        is_broker: bool,
    ) -> Result<NodeLogin<'a>, String> {
        let (role, logs_in_here) = if controller_listeners.contains(&listener) {
            (&CONTROLLERS, listener == controller_listeners[0])
        } else if listener == inter_broker_listener(self.settings) {
            (&BROKERS, is_broker)
        } else {
            return Ok(NodeLogin { mechanism: "", user: None });
        };

        let user = if logs_in_here { self.own_user(role, listener)? } else { self.given(role) };
        Ok(NodeLogin { mechanism: setting(self.settings, role.mechanism_key), user })
    }

    fn has_jaas_file(&self) -> bool {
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

    /// Returns the name and password with which this node logs in at `listener`. `role` says
    /// whether it logs in to brokers or to controllers.
    ///
    /// The password is the first that exists of: the role's own variable, that of a client user
    /// with the same name, and the random secret. `None` means that no password is needed.
    ///
    /// # Errors
    /// The mechanism or the password is missing.
    fn own_user(&self, role: &Role, listener: &str) -> Result<Option<User>, String> {
        let mechanism = setting(self.settings, role.mechanism_key);
        // Without a named mechanism, Kafka's default GSSAPI applies. That is surely a mistake
        // unless some setting mentions Kerberos, or a JAAS file may do so.
        let has_kerberos = self.settings.values().any(|value| value.contains("GSSAPI"));
        if mechanism.is_empty() && !has_kerberos && !self.has_jaas_file() {
            let variable = role.mechanism_key.replace('.', "_").to_uppercase();
            return Err(format!(
                "nodes log in at {listener}: set KAFKA_CFG_{variable}, such as to PLAIN"
            ));
        }

        if let Some(user) = self.given(role) {
            return Ok(Some(user));
        }

        let has_explicit_login =
            self.has_jaas_file() || self.settings.contains_key(&jaas_key(listener, mechanism));
        let uses_password = mechanism == "PLAIN" || mechanism.starts_with("SCRAM");
        if has_explicit_login || !uses_password {
            return Ok(None);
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
