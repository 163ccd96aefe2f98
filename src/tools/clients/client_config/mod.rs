//! The settings of a producer, a consumer or an admin client, as files and options give them to the tools.
//!
//! [`keys`] is the one table of all settings, with type, default, allowed values and effect. [`ClientConfig`] holds the
//! checked values of one client; `accessors` has a typed method for each setting that a tool reads. `bootstrap` reads
//! the bootstrap addresses, `security` the certificates and the login.
//!
//! # What must stay true
//!
//! - A setting does what Kafka's documentation says, or the user is told: unknown settings and settings without effect
//!   are warned of once, values that Kafka refuses are refused too.
//! - Nothing is sent in clear text for a user who asks for TLS or SASL.

mod accessors;
mod bootstrap;
mod keys;
mod security;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::options::Exception;
use crate::tool::Properties;
use keys::KEYS;
use security::Choice;
use vltava_client::connection::Purpose;
use vltava_client::{ClientError, Cluster, Route, Security};
use vltava_config::keys::{Fallback, Kind, Validator};
use vltava_config::{SecurityProtocol, Value, parse_value, resolve_references};
use vltava_network::transport::Buffers;
use vltava_objects::object_store::msk;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::types::NodeId;

/// The settings that need no further warning.
static TOLD: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// The kinds of clients. The numbers are bits of [`Key::clients`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Client {
    /// Java's `KafkaProducer`.
    Producer = 1,
    /// Java's `KafkaConsumer`.
    Consumer = 2,
    /// Java's `Admin`.
    Admin = 4,
    /// Java's `KafkaShareConsumer`.
    ShareConsumer = 8,
}

/// The effect of a setting in the tools.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    /// The setting works as Kafka's documentation describes.
    Used,
    /// The setting has no effect that a user of the tools could see, in Kafka either.
    SetByTool,
    /// No effect. A value other than the default causes a warning.
    Ignored,
    /// A value other than the default is refused for this reason.
    Refused(&'static str),
    /// A TLS or SASL setting: see [`security`].
    Security,
}

/// One setting.
#[derive(Clone, Copy, Debug)]
struct Key {
    name: &'static str,
    kind: Kind,
    default: Fallback,
    validator: Validator,
    /// The kinds of clients that have this setting, as a bit mask.
    clients: u8,
    effect: Effect,
}

impl Key {
    fn parse(&self, text: &str) -> Result<Value, String> {
        let is_built_in =
            self.name.ends_with(".callback.handler.class") && msk::is_amazon_class(text);
        let kind = if is_built_in { Kind::String } else { self.kind };
        parse_value(self.name, kind, self.validator, text)
    }

    fn default_value(&self) -> Option<Value> {
        match self.default {
            Fallback::Value(text) => {
                let value = parse_value(self.name, self.kind, self.validator, text);
                // Cannot panic: a test parses every default.
                Some(value.expect("a default is a value of its key"))
            }
            Fallback::Required | Fallback::Null => None,
        }
    }

    /// Whether `value` is equivalent to the default.
    fn is_default(&self, value: &Value) -> bool {
        match self.default_value() {
            Some(default) => *value == default,
            None => matches!(value, Value::Text(text) if text.is_empty()),
        }
    }
}

/// The parsed and checked settings of one client.
#[derive(Clone, Debug)]
pub struct ClientConfig {
    client: Client,
    /// The values by name, defaults included. Settings with neither a value nor a default are absent.
    values: BTreeMap<&'static str, Value>,
    /// The names of the settings that a file or an option has set.
    given: BTreeSet<&'static str>,
    /// The addresses to connect to first, as `host:port`.
    bootstrap: Vec<String>,
    /// The TLS and SASL configuration.
    security: Security,
    /// Whether connections have TLS or a login.
    is_protected: bool,
}

impl ClientConfig {
    /// Parses and checks the `properties` of a client of this kind. Of several with one name, the last
    /// counts. Also loads certificates and logins, and resolves the bootstrap addresses. Warns of
    /// settings that are unknown or have no effect.
    pub fn new(client: Client, properties: &Properties) -> Result<Self, Exception> {
        // A stray backslash at the end of a line makes its value swallow the next setting. Check this
        // first, since other errors would quote the value, which may then contain a password.
        if let Some((name, _)) = properties.iter().find(|(name, value)| has_swallowed(name, value))
        {
            return Err(Exception::plain(swallowed(name)));
        }
        let given = with_references_resolved(properties)?;
        let protocol = security::check(&given)?;

        let mut config = Self {
            client,
            values: BTreeMap::new(),
            given: BTreeSet::new(),
            bootstrap: Vec::new(),
            security: Security::default(),
            is_protected: false,
        };
        // Whether the client uses TLS or SASL.
        config.is_protected =
            protocol != Choice::Default && protocol != Choice::Given(SecurityProtocol::Plaintext);

        let without_effect = config.set_values(&given)?;

        config.bootstrap = config.read_bootstrap(protocol)?;
        // The TLS and SASL loaders also read the few settings that are not in the table.
        let setting = |name: &str| match config.values.get(name) {
            Some(value) => Some(value.to_string()),
            None if security::OWN.contains(&name) => given.get(name).cloned(),
            None => None,
        };
        config.security = security::load(protocol, &setting).map_err(Exception::plain)?;
        bootstrap::resolve(
            &config.bootstrap,
            config.bootstrap_resolve_timeout(),
            bootstrap::look_up,
        )
        .map_err(Exception::plain)?;

        // `TOLD` has the settings that need no further warning in this process.
        let unknown =
            given.iter().filter(|(name, _)| !is_known(name) && !TOLD.lock().contains(*name));
        let unknown = Vec::from_iter(unknown.map(|(name, value)| shown_name(name, value)));
        warn_once(&unknown, "were supplied but are not used yet.");
        warn_once(&without_effect, "were supplied but have no effect in this tool.");
        Ok(config)
    }

    /// Gives each setting its `given` value, or else its default. Returns the names of those that the
    /// user has changed although they have no effect.
    fn set_values(
        &mut self,
        given: &BTreeMap<String, String>,
    ) -> Result<Vec<&'static str>, Exception> {
        // Each row of the table has a bit for each kind of client that it applies to. Give the
        // settings of other clients their defaults first: where a name is in the table twice, this
        // client's own row then overwrites the other.
        let client_bit = self.client as u8;
        let (own_keys, other_keys): (Vec<&Key>, Vec<&Key>) =
            KEYS.iter().partition(|key| key.clients & client_bit != 0);
        for key in other_keys {
            self.set(key, key.default_value());
        }

        let mut without_effect = Vec::new();
        for key in own_keys {
            // Kafka's tools override the serializer and deserializer classes without checking them.
            let is_replaced = key.effect == Effect::SetByTool && key.kind == Kind::Class;
            let text = if is_replaced { None } else { given.get(key.name) };
            let Some(text) = text else {
                self.set(key, key.default_value());
                continue;
            };

            let value = key.parse(text).map_err(config_exception)?;
            if !key.is_default(&value) {
                match key.effect {
                    Effect::Used | Effect::SetByTool => {}
                    Effect::Refused(reason) => {
                        return Err(invalid(key.name, text.trim(), reason));
                    }
                    // The settings of TLS and SASL have an effect only with a protocol that uses them.
                    Effect::Security if key.name == security::PROTOCOL || self.is_protected => {}
                    Effect::Security | Effect::Ignored => without_effect.push(key.name),
                }
            }
            self.given.insert(key.name);
            self.set(key, Some(value));
        }
        Ok(without_effect)
    }

    fn set(&mut self, key: &Key, value: Option<Value>) {
        if let Some(value) = value {
            self.values.insert(key.name, value);
        } else {
            self.values.remove(key.name);
        }
    }

    fn read_bootstrap(&self, protocol: Choice) -> Result<Vec<String>, Exception> {
        let addresses = match self.bootstrap_servers() {
            [] if self.client == Client::Admin => {
                Err("You must set either bootstrap.servers or bootstrap.controllers".to_owned())
            }
            [] => Err("The setting \"bootstrap.servers\" is required.".to_owned()),
            servers => bootstrap::addresses(servers, protocol),
        };
        addresses.map_err(config_exception)
    }

    /// Whether a file or an option has set `name`.
    pub fn is_given(&self, name: &str) -> bool {
        self.given.contains(name)
    }

    /// How the client connects, under `client_id` unless the settings name another.
    pub fn connection(&self, client_id: &str) -> vltava_client::Settings {
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        // Unless a size is configured, the operating system sizes the socket buffers, which it does well.
        let buffer_size = |name: &str, bytes: i32| {
            u32::try_from(bytes).ok().filter(|bytes| *bytes > 0 && self.is_given(name))
        };
        vltava_client::Settings {
            client_id: self.client_id(client_id).to_owned(),
            purpose: Purpose::Look,
            request_timeout_ms: ms(self.request_timeout()),
            connect_timeout_ms: ms(self.socket_connection_setup_timeout()),
            buffers: Buffers {
                send: buffer_size("send.buffer.bytes", self.send_buffer_bytes()),
                receive: buffer_size("receive.buffer.bytes", self.receive_buffer_bytes()),
            },
            route: Route { security: self.security.clone(), ..Route::default() },
            ..vltava_client::Settings::default()
        }
    }

    /// `client.id`, or `default` where it is not set.
    pub fn client_id<'a>(&'a self, default: &'a str) -> &'a str {
        self.client_id_text().filter(|id| !id.is_empty()).unwrap_or(default)
    }

    /// A client for the cluster of the bootstrap servers. Nothing is connected yet. An unreachable address causes a
    /// warning at once.
    pub fn cluster(&self, connection: vltava_client::Settings, deadline: Duration) -> Cluster {
        let is_protected = self.is_protected;
        let report = move |node: NodeId, address: &str, error: &ClientError| {
            crate::output::warn(&unreachable(node, address, error, is_protected));
        };
        let cluster = Cluster::new(&self.bootstrap.join(","), connection, deadline);
        cluster.reporting_unreachable(Arc::new(report))
    }

    /// The cluster connection of an admin client.
    pub(crate) fn admin_cluster(&self, client_id: &str) -> Result<Cluster, Exception> {
        let call_timeout = self.default_api_timeout();
        let request_timeout = self.request_timeout();
        if call_timeout < request_timeout && self.is_given("default.api.timeout.ms") {
            let why =
                "default.api.timeout.ms leaves no time for one request of request.timeout.ms.";
            return Err(config_exception(why.to_owned()));
        }
        Ok(self.cluster(self.connection(client_id), call_timeout.max(request_timeout)))
    }
}

/// Returns the warning for a node that cannot be reached, with the likely cause. `node` is negative for
/// a bootstrap address, and `is_protected` says that the client uses TLS or a login.
fn unreachable(node: NodeId, address: &str, error: &ClientError, is_protected: bool) -> String {
    let text = error.to_string();
    let reason = text.strip_prefix(address).unwrap_or(&text).trim_start_matches(": ");

    // The address is right if the broker has come as far as refusing the login or a certificate.
    if let Some(advice) = advice_for_refusal(error) {
        if crate::convention::is_kafkas() {
            return format!(
                "Connection to node {node} ({address}) failed authentication due to: {reason}"
            );
        }
        return format!("No connection to {address}: {}. {advice}", reason.trim_end_matches('.'));
    }

    // A broker that accepts a connection and then closes it often expects another protocol.
    let was_cut_off = matches!(error, ClientError::Disconnected(_)) && !reason.contains("refused");
    let cause = match node {
        _ if was_cut_off && is_protected => {
            "Check that security.protocol is that of this listener."
        }
        _ if was_cut_off => {
            "If this port needs TLS or a login, use a profile or --command-config with security.protocol."
        }
        ..0 => "Check the address, and that the broker runs.",
        _ => "The broker is down, or its advertised.listeners cannot be reached from here.",
    };

    // The tool was started as one of Kafka's scripts.
    if crate::convention::is_kafkas() {
        // Scripts that wait for a broker look for these words.
        return format!(
            "Connection to node {node} ({address}) could not be established. Node may not be available: \
             {reason}. {cause}"
        );
    }
    format!("No connection to {address}: {reason}. {cause}")
}

/// What to check if `error` is a refused login or a failed TLS handshake. `None` for other errors.
pub const fn advice_for_refusal(error: &ClientError) -> Option<&'static str> {
    match error {
        ClientError::Login(_) => Some("Check the user's name, its secret and sasl.mechanism."),
        ClientError::Tls(_) => Some("Check security.protocol and the certificates of both sides."),
        _ => None,
    }
}

/// Whether any kind of client has this setting.
pub(crate) fn is_known(name: &str) -> bool {
    name.starts_with("config.providers.")
        || security::OWN.contains(&name)
        || KEYS.iter().any(|key| key.name == name)
}

/// Whether a value has another setting in it, as after a backslash too many. An error that repeated the value could
/// show a password.
pub(crate) fn has_swallowed(name: &str, value: &str) -> bool {
    let is_free_text =
        [".jaas.config", ".password", ".info", ".key"].iter().any(|ending| name.ends_with(ending));
    let has = |other: &str| other.contains('.') && value.contains(&format!("{other}="));
    !is_free_text && (KEYS.iter().any(|key| has(key.name)) || has("basic.auth.user.info"))
}

/// The error for a value of which [`has_swallowed`] is true.
pub(crate) fn swallowed(name: &str) -> String {
    format!("the value of {name} has another setting in it: remove the \\ at the end of its line")
}

/// Checks the value of one setting, for any kind of client.
pub(crate) fn check_value(name: &str, text: &str) -> Result<(), String> {
    let Some(key) = KEYS.iter().find(|key| key.name == name) else { return Ok(()) };
    if name != "bootstrap.servers" {
        return key.parse(text).map(drop);
    }
    // The value is not repeated: a wrong address may have a password.
    let entries: Vec<_> = text.split(',').map(|entry| entry.trim().to_owned()).collect();
    bootstrap::addresses(&entries, Choice::Given(SecurityProtocol::Plaintext))
        .map(drop)
        .map_err(|_| format!("{name} takes HOST:PORT, or several with commas between them"))
}

/// Checks that TLS and the login can be set up.
pub(crate) fn check_security(properties: &Properties) -> Result<(), String> {
    let given = properties.iter().cloned().collect_map();
    let protocol = security::check(&given).map_err(|thrown| thrown.message)?;
    let setting = |name: &str| {
        let Some(key) = KEYS.iter().find(|key| key.name == name) else {
            return given.get(name).cloned();
        };
        given
            .get(name)
            .and_then(|text| key.parse(text).ok())
            .or_else(|| key.default_value())
            .map(|value| value.to_string())
    };
    security::load(protocol, &setting).map(drop)
}

/// Keeps the clients from warning about these settings, which serve other tools too.
pub fn accept<'a>(names: impl Iterator<Item = &'a String>) {
    TOLD.lock().extend(names.cloned());
}

/// The last value of each property, with references such as `${file:PATH:KEY}` replaced where `config.providers` is
/// set.
pub(super) fn with_references_resolved(
    properties: &Properties,
) -> Result<BTreeMap<String, String>, Exception> {
    let mut given = properties.iter().cloned().collect_map();
    if given.get("config.providers").is_some_and(|names| !names.trim().is_empty()) {
        let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
        let variables = std::env::vars_os().map(|(name, value)| (text(name), text(value)));
        for warning in
            resolve_references(&mut given, &variables.collect_map()).map_err(config_exception)?
        {
            crate::output::remark(&warning);
        }
    }
    Ok(given)
}

/// The name of an unknown property for a warning, unless it may be a piece of a secret.
fn shown_name<'a>(name: &'a str, value: &str) -> &'a str {
    if crate::secrets::is_setting(name, value) { name } else { vltava_protocol::events::HIDDEN }
}

/// Warns about each setting once per process: some tools have several clients.
fn warn_once(names: &[&str], what: &str) {
    let mut told = TOLD.lock();
    let new: Vec<_> =
        names.iter().copied().filter(|name| told.insert((*name).to_owned())).collect();
    if !new.is_empty() {
        crate::output::remark(&format!("These configurations '[{}]' {what}", new.join(", ")));
    }
}

/// Kafka's `ConfigException`.
pub fn config_exception(message: String) -> Exception {
    Exception::plain(message)
}

/// The `ConfigException` of a value that is not allowed.
pub fn invalid(name: &str, value: &str, why: &str) -> Exception {
    config_exception(format!("Invalid value {value} for configuration {name}: {why}"))
}
