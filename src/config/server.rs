//! The checked configuration of one node: the settings of its file, the dynamic ones, and the values that follow from
//! both.
//!
//! A `Config` never changes: another one is made when a dynamic setting arrives.
//!
//! The value of a key comes from the strongest of these levels, from the weakest: the table's default; the file, the
//! environment and the command line (`originals`); the dynamic settings for all brokers; those for this one. A synonym
//! on a higher level replaces all synonyms below: a dynamic `log.retention.ms` wins over `log.retention.minutes` in the
//! file.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::check;
use crate::keys::{self, BROKER, Fallback, Key, OWN, UpdateMode};
use crate::listener::{
    Listener, SecurityProtocol, Voter, check_http, parse_listeners, parse_protocol_map,
    parse_servers, parse_voters,
};
use crate::providers::{FROM_VAULT, without_secrets};
use crate::value::{self, Value};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::Error;
use vltava_protocol::types::{Address, NodeId};

/// The roles of a node, from `process.roles`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Roles {
    /// Whether the node is a broker: it holds partitions and answers clients.
    pub broker: bool,
    /// Whether the node is a controller: a member of the metadata quorum.
    pub controller: bool,
}

/// Dynamic settings: for all brokers, and for one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Overlay {
    /// For every broker (the broker resource with an empty name).
    pub default: BTreeMap<String, String>,
    pub broker: BTreeMap<String, String>,
}

impl Overlay {
    /// Builds the overlay from the settings stored in cluster metadata, for all brokers and for this one.
    pub fn new(
        default: Option<&BTreeMap<String, String>>,
        broker: Option<&BTreeMap<String, String>>,
    ) -> Self {
        Self {
            default: default.cloned().unwrap_or_default(),
            broker: broker.cloned().unwrap_or_default(),
        }
    }

    fn level(&self, is_default: bool) -> &BTreeMap<String, String> {
        if is_default { &self.default } else { &self.broker }
    }
}

/// Lines for the operator about the sources of a configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfigNotices {
    /// Things that may differ from the operator's intent.
    pub warnings: Vec<String>,
    /// Informational lines.
    pub notes: Vec<String>,
}

/// One node's configuration.
#[derive(Clone, Debug)]
pub struct Config {
    /// The settings of the file, the environment and the command line, including unknown keys.
    originals: BTreeMap<String, String>,
    /// The dynamic settings as they are stored.
    given: Overlay,
    /// The valid part of `given`.
    overlay: Overlay,
    /// The values in force by the position of their key in the table: an accessor is an index, not a look-up.
    values: Vec<Option<Value>>,
    /// The node's roles. This and the following fields are derived from `values`.
    roles: Roles,
    listeners: Vec<Listener>,
    advertised_listeners: Vec<Listener>,
    /// The first controller listener at this node's address among the fixed voters, if it advertises that.
    voter_listener: Option<Listener>,
    /// The security protocol of each listener, by its name in capitals.
    protocols: BTreeMap<String, SecurityProtocol>,
    voters: Vec<Voter>,
    bootstrap_servers: Vec<(String, u16)>,
    /// Warnings to log at startup or after a change.
    warnings: Vec<String>,
    /// Informational lines to log at startup.
    notes: Vec<String>,
}

impl Config {
    /// A checked configuration of these settings, as a file would give them. The error says what to put right.
    pub fn from_map<K, V>(settings: impl IntoIterator<Item = (K, V)>) -> Result<Self, Error>
    where
        K: Into<String>,
        V: Into<String>,
    {
        let originals: BTreeMap<String, String> =
            settings.into_iter().map(|(name, value)| (name.into(), value.into())).collect_map();

        // A file from the time of ZooKeeper gets a hint in front of its error.
        let advice = match keys::zookeeper_setting(originals.keys().map(String::as_str)) {
            Some(name) if !originals.contains_key("process.roles") => {
                format!("{name} is set, but {}. ", keys::ZOOKEEPER_GONE)
            }
            _ => String::new(),
        };
        Self::build(originals, Overlay::default()).map_err(|why| Error::Config(advice + &why))
    }

    /// Like [`Self::checked`], but keeps the values from Vault out of the error and the warnings.
    fn build(originals: BTreeMap<String, String>, overlay: Overlay) -> Result<Self, String> {
        if !originals.contains_key(FROM_VAULT) {
            return Self::checked(originals, overlay);
        }

        // Clients see these messages too, when a dynamic setting conflicts with the file.
        let hide = |message: String| without_secrets(&originals, message);
        let mut config = Self::checked(originals.clone(), overlay).map_err(hide)?;
        config.warnings = config.warnings.into_iter().map(hide).collect();
        Ok(config)
    }

    /// Builds a configuration from the static settings (`originals`) and the dynamic ones (`overlay`):
    /// parses all values, derives the listeners and voters, and checks the rules between settings.
    fn checked(mut originals: BTreeMap<String, String>, overlay: Overlay) -> Result<Self, String> {
        // `node.id` and `broker.id` stand for each other.
        tie_node_id(&mut originals);
        let mut warnings = check::unknown_keys(&originals);
        // `given` keeps the dynamic settings as they are stored. `overlay` leaves out those that
        // cannot be used, with a warning.
        let given = overlay.clone();
        let overlay = usable(&originals, overlay, &mut warnings);
        let values = parse_all(&effective(&originals, &overlay))?;

        let mut config = Self {
            originals,
            given,
            overlay,
            values,
            roles: Roles { broker: false, controller: false },
            listeners: Vec::new(),
            advertised_listeners: Vec::new(),
            voter_listener: None,
            protocols: BTreeMap::new(),
            voters: Vec::new(),
            bootstrap_servers: Vec::new(),
            warnings,
            notes: Vec::new(),
        };

        // Fill in the roles, listeners, protocols and voters, which were left empty above.
        config.derive()?;
        check::check(&config)?;
        config.warnings.extend(check::likely_mistakes(&config));
        Ok(config)
    }

    /// This configuration with further remarks for the operator.
    pub(super) fn with_remarks(mut self, remarks: ConfigNotices) -> Self {
        self.warnings.extend(remarks.warnings);
        self.notes.extend(remarks.notes);
        self
    }

    /// Fills the fields that follow from the parsed values: roles, voters and listeners.
    fn derive(&mut self) -> Result<(), String> {
        let has = |role: &str| self.process_roles().iter().any(|name| name == role);
        self.roles = Roles { broker: has("broker"), controller: has("controller") };
        self.voters = parse_voters(self.controller_quorum_voters_list())?;
        let servers = self.controller_quorum_bootstrap_servers_list();
        self.bootstrap_servers = parse_servers("controller.quorum.bootstrap.servers", servers)?;

        self.protocols = self.protocol_map()?;
        self.listeners = parse_listeners(self.listeners_list(), &self.protocols, true)?;
        self.advertised_listeners = match self.advertised_listeners_list() {
            Some(entries) => parse_listeners(entries, &self.protocols, false)?,
            None => self.listeners.clone(),
        };
        self.voter_listener = self.listener_at_voter_address();

        check_http("metrics.prometheus.listener", self.metrics_prometheus_listener_text(), None)?;
        let console = Some(self.console_security_protocol());
        check_http("console.listener", self.console_listener_text(), console)?;
        let registry = Some(self.schema_registry_security_protocol());
        check_http("schema.registry.listener", self.schema_registry_listener_text(), registry)
    }

    /// The first controller listener at the address that `controller.quorum.voters` has for this
    /// node. None if the settings name a host for it: only a guessed host is replaced.
    fn listener_at_voter_address(&self) -> Option<Listener> {
        let name = self.controller_listener_names().first()?;
        let is_first = |listener: &&Listener| listener.name.eq_ignore_ascii_case(name);
        let is_advertised = self.advertised_listeners_list().is_some()
            && self.advertised_listeners.iter().any(|listener| is_first(&listener));
        let listener = self.listeners.iter().find(is_first)?;
        if is_advertised || !matches!(&*listener.host, "" | "0.0.0.0") {
            return None;
        }

        let voter = self.voters.iter().find(|voter| voter.id == self.node_id())?;
        Some(Listener { host: voter.host.clone(), port: voter.port, ..listener.clone() })
    }

    /// The protocol of each listener. Unless the map is set, controllers' listeners are plain text if no listener is
    /// secure.
    fn protocol_map(&self) -> Result<BTreeMap<String, SecurityProtocol>, String> {
        let mut map = parse_protocol_map(self.listener_security_protocol_map_text())?;
        let is_secure = |name: &str| matches!(name, "SSL" | "SASL_SSL" | "SASL_PLAINTEXT");
        let listener_name = |entry: &String| {
            Address::parse_listener(entry).map_or("", |address| address.protocol).to_uppercase()
        };
        let secure = self.controller_listener_names().iter().any(|name| is_secure(name))
            || self.listeners_list().iter().any(|entry| is_secure(&listener_name(entry)));
        if !secure && !self.originals.contains_key("listener.security.protocol.map") {
            for name in self.controller_listener_names() {
                map.entry(name.to_uppercase()).or_insert(SecurityProtocol::Plaintext);
            }
        }
        Ok(map)
    }

    /// This configuration with other dynamic settings. Those that Kafka would refuse are left out, with a line in
    /// [`warnings`](Self::warnings).
    pub fn with_overlay(&self, overlay: Overlay) -> Self {
        self.with_valid_changes(overlay).0
    }

    /// Returns this configuration with the dynamic settings `wanted`, as far as they are valid, and a
    /// message for each change that is refused. A change that conflicts with the file does not keep the
    /// others from taking effect.
    pub fn with_valid_changes(&self, wanted: Overlay) -> (Self, Vec<String>) {
        if let Ok(whole) = self.try_with_overlay(wanted.clone()) {
            return (whole, Vec::new());
        }

        // Some change is invalid. Apply the changes one at a time, each on top of those accepted so
        // far: first the settings for all brokers (`is_default`), then those for this one.
        let mut config = self.clone();
        let mut warnings = Vec::new();
        let mut refusals = Vec::new();
        for is_default in [true, false] {
            let wanted = wanted.level(is_default);
            let current = config.overlay.level(is_default).clone();
            // A setting that is no longer wanted is a change too.
            let removed = current.keys().filter(|name| !wanted.contains_key(*name));
            for name in wanted.keys().chain(removed) {
                let mut next = config.overlay.clone();
                let level = if is_default { &mut next.default } else { &mut next.broker };
                match wanted.get(name) {
                    Some(text) => level.insert(name.clone(), text.clone()),
                    None => level.remove(name),
                };
                if next == config.overlay {
                    continue;
                }

                match self.try_with_overlay(next) {
                    Ok(changed) => {
                        let new =
                            changed.warnings.iter().filter(|warning| !warnings.contains(*warning));
                        warnings.extend(new.cloned().collect::<Vec<_>>());
                        config = changed;
                    }
                    Err(problem) => {
                        refusals.push(format!("the dynamic {name} is left as it was: {problem}"));
                    }
                }
            }
        }

        warnings.extend_from_slice(&refusals);
        // Remember all that is stored, including what was refused.
        config.given = wanted;
        config.warnings = warnings;
        (config, refusals)
    }

    /// This configuration with the limits of tenants among the settings of all brokers. A node's
    /// configuration has them only to describe them, because no value depends on them.
    pub fn with_tenants(&self, limits: impl IntoIterator<Item = (String, String)>) -> Self {
        let mut config = self.clone();
        config.overlay.default.extend(limits);
        config
    }

    /// This configuration with other dynamic settings, or why they do not go together.
    pub(crate) fn try_with_overlay(&self, overlay: Overlay) -> Result<Self, String> {
        Self::build(self.originals.clone(), overlay)
    }

    /// The parsed value of a key; none if it has none or is unknown.
    pub fn value(&self, name: &str) -> Option<&Value> {
        keys::setting_position(name).and_then(|index| self.value_at(index))
    }

    /// The value of any key as text: known keys as Kafka shows them, others as they were written.
    pub fn get(&self, name: &str) -> Option<String> {
        match keys::setting_position(name) {
            Some(index) => self.value_at(index).map(Value::to_string),
            None => [&self.overlay.broker, &self.overlay.default, &self.originals]
                .into_iter()
                .find_map(|settings| settings.get(name).cloned()),
        }
    }

    /// A setting of one listener, and of one mechanism there: `listener.name.LISTENER.MECHANISM.KEY`, or else
    /// `listener.name.LISTENER.KEY`, or else `KEY`.
    ///
    /// As in Kafka, `sasl.jaas.config` counts only with the prefix of both a listener and a mechanism.
    pub fn listener_setting(
        &self,
        listener: &str,
        mechanism: Option<&str>,
        key: &str,
    ) -> Option<String> {
        let prefix = format!("listener.name.{}.", listener.to_lowercase());
        let by_mechanism =
            mechanism.and_then(|name| self.get(&format!("{prefix}{}.{key}", name.to_lowercase())));
        let value = match key {
            "sasl.jaas.config" => by_mechanism,
            _ => by_mechanism
                .or_else(|| self.get(&format!("{prefix}{key}")))
                .or_else(|| self.get(key)),
        };
        value.map(|text| text.trim().to_owned())
    }

    /// The dynamic settings that may affect TLS or SASL, for detecting changes.
    pub fn dynamic_protection(&self) -> BTreeMap<String, String> {
        self.overlay
            .default
            .iter()
            .chain(&self.overlay.broker)
            .filter(|(name, _)| {
                name.starts_with("listener.") || name.contains("ssl.") || name.contains("sasl.")
            })
            .map(|(name, text)| (name.clone(), text.clone()))
            .collect_map()
    }

    /// A setting of one listener, where it has one of its own.
    pub fn listener_override(&self, listener: &str, key: &str) -> Option<String> {
        let name = format!("listener.name.{}.{key}", listener.to_lowercase());
        self.get(&name).map(|text| text.trim().to_owned())
    }

    pub(super) fn value_at(&self, index: usize) -> Option<&Value> {
        self.values.get(index).and_then(Option::as_ref)
    }

    /// The settings of the file, the environment and the command line. If only one of `node.id` and `broker.id` is set,
    /// both have its value.
    pub fn originals(&self) -> &BTreeMap<String, String> {
        &self.originals
    }

    /// Whether the operator has set the key `name`, in any way, even to its default.
    pub fn is_set(&self, name: &str) -> bool {
        [&self.overlay.broker, &self.overlay.default, &self.originals]
            .into_iter()
            .any(|settings| settings.contains_key(name))
    }

    /// The dynamic settings as they are stored.
    pub fn overlay_given(&self) -> &Overlay {
        &self.given
    }

    /// The valid part of [`overlay_given`](Self::overlay_given).
    pub(super) fn overlay_in_force(&self) -> &Overlay {
        &self.overlay
    }

    /// Warnings for the operator: unknown or removed keys, settings without effect.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Informational lines to log at startup: which settings come from the environment.
    pub fn notes(&self) -> &[String] {
        &self.notes
    }

    /// Whether this node is a broker.
    pub fn is_broker(&self) -> bool {
        self.roles.broker
    }

    /// Whether this node is a controller.
    pub fn is_controller(&self) -> bool {
        self.roles.controller
    }

    /// Every listener of this node.
    pub fn listeners(&self) -> &[Listener] {
        &self.listeners
    }

    /// The listeners that clients and brokers reach.
    pub fn broker_listeners(&self) -> impl Iterator<Item = &Listener> {
        self.listeners.iter().filter(|listener| !self.is_controller_listener(&listener.name))
    }

    /// The listeners of the quorum.
    pub fn controller_listeners(&self) -> impl Iterator<Item = &Listener> {
        self.listeners.iter().filter(|listener| self.is_controller_listener(&listener.name))
    }

    /// Whether a listener is one of `controller.listener.names`.
    pub fn is_controller_listener(&self, name: &str) -> bool {
        self.controller_listener_names()
            .iter()
            .any(|controller| controller.eq_ignore_ascii_case(name))
    }

    /// The addresses that a broker tells clients to connect to: `advertised.listeners`, or `listeners`. Port 0 stands
    /// for the bound port of the listener, an empty host for the name of this machine.
    pub fn advertised_broker_listeners(&self) -> impl Iterator<Item = &Listener> {
        self.advertised_listeners
            .iter()
            .filter(|listener| !self.is_controller_listener(&listener.name))
    }

    /// The addresses of a controller: the advertised ones, or else its listeners, in the order of
    /// `controller.listener.names`. A fixed voter that listens on all addresses has the address by
    /// which the other voters know it.
    pub fn advertised_controller_listeners(&self) -> impl Iterator<Item = &Listener> {
        self.controller_listener_names().iter().filter_map(|name| {
            self.voter_listener
                .iter()
                .chain(&self.advertised_listeners)
                .chain(&self.listeners)
                .find(|listener| listener.name.eq_ignore_ascii_case(name))
        })
    }

    pub(super) fn advertised_listeners(&self) -> &[Listener] {
        &self.advertised_listeners
    }

    /// The name of the listener that brokers use among themselves, in capitals.
    pub fn inter_broker_listener_name(&self) -> String {
        match self.inter_broker_listener_name_text() {
            Some(name) => name.to_uppercase(),
            None => self.security_inter_broker_protocol().to_uppercase(),
        }
    }

    /// Whether nodes use a listener among themselves.
    pub fn is_for_nodes(&self, listener: &str) -> bool {
        self.is_controller_listener(listener)
            || self.inter_broker_listener_name().eq_ignore_ascii_case(listener)
    }

    /// The protocol of a listener; none for a name that the map does not have.
    pub fn security_protocol(&self, listener: &str) -> Option<SecurityProtocol> {
        self.protocols.get(&listener.to_uppercase()).copied()
    }

    /// The first of `controller.listener.names`: how this node reaches controllers.
    pub fn controller_listener_name(&self) -> String {
        self.controller_listener_names().first().map(|name| name.to_uppercase()).unwrap_or_default()
    }

    /// The voters of a static quorum (KRaft version 0); empty for a dynamic one.
    pub fn controller_quorum_voters(&self) -> &[Voter] {
        &self.voters
    }

    /// The first addresses to find the controllers of a dynamic quorum.
    pub fn controller_quorum_bootstrap_servers(&self) -> &[(String, u16)] {
        &self.bootstrap_servers
    }

    pub fn node_id(&self) -> NodeId {
        self.node_id_value()
    }

    /// The directories of partitions: `log.dirs`, or `log.dir`.
    pub fn log_dirs(&self) -> Vec<PathBuf> {
        self.log_dirs_list().unwrap_or(self.log_dir_list()).iter().map(PathBuf::from).collect()
    }

    /// Whether a log directory takes no new partitions (KIP-1066): `cordoned.log.dirs`, where `*` means all.
    pub fn is_cordoned(&self, log_dir: &Path) -> bool {
        self.cordoned_log_dirs()
            .iter()
            .any(|entry| entry == "*" || crate::paths::is_same(entry, log_dir))
    }

    /// The directory of the metadata log: `metadata.log.dir`, or the first of [`log_dirs`](Self::log_dirs).
    pub fn metadata_log_dir(&self) -> PathBuf {
        match self.metadata_log_dir_text() {
            Some(directory) => PathBuf::from(directory),
            None => self.log_dirs().into_iter().next().unwrap_or_default(),
        }
    }

    /// The directories of partitions, and then that of the metadata log unless it is one of them.
    pub fn all_log_dirs(&self) -> Vec<PathBuf> {
        let mut dirs = self.log_dirs();
        let metadata_dir = self.metadata_log_dir();
        if !dirs.contains(&metadata_dir) {
            dirs.push(metadata_dir);
        }
        dirs
    }

    /// The HTTP listeners that this node opens: the key of each, its host and its port.
    pub fn http_listeners(&self) -> impl Iterator<Item = (&'static str, (&str, u16))> {
        let registry = if self.is_broker() { self.schema_registry_listener() } else { None };
        let listeners = [
            ("metrics.prometheus.listener", self.metrics_listener()),
            ("console.listener", self.console_listener()),
            ("schema.registry.listener", registry),
            ("strimzi.agent.listener", self.strimzi_agent_listener()),
        ];
        listeners.into_iter().filter_map(|(key, address)| Some((key, address?)))
    }

    /// `metrics.prometheus.listener`: the host, empty for every address, and the port; none where it is not set.
    pub fn metrics_listener(&self) -> Option<(&str, u16)> {
        Address::parse_http(self.metrics_prometheus_listener_text())
            .map(|address| (address.host, address.port))
    }

    /// `console.listener`: the host and the port; none where it is not set. Without a host it is this machine alone.
    pub fn console_listener(&self) -> Option<(&str, u16)> {
        let Address { host, port, .. } = Address::parse_http(self.console_listener_text())?;
        Some((if host.is_empty() { "127.0.0.1" } else { host }, port))
    }

    /// `schema.registry.listener`: the host and the port; none where it is not set. Without a host it is this machine
    /// alone.
    pub fn schema_registry_listener(&self) -> Option<(&str, u16)> {
        let Address { host, port, .. } = Address::parse_http(self.schema_registry_listener_text())?;
        Some((if host.is_empty() { "127.0.0.1" } else { host }, port))
    }

    /// `max.connections.per.ip.overrides`: hosts and their own limits.
    pub fn max_connections_per_ip_overrides(&self) -> Vec<(String, i32)> {
        value::parse_list(self.max_connections_per_ip_overrides_text())
            .iter()
            .filter_map(|entry| {
                let (host, limit) = entry.rsplit_once(':')?;
                Some((host.trim().to_string(), limit.trim().parse().ok()?))
            })
            .collect()
    }

    /// How long to keep records: the finest of `log.retention.{ms,minutes,hours}`; -1 for ever.
    pub(crate) fn log_retention_ms(&self) -> i64 {
        let coarser = || self.log_retention_minutes().map(|minutes| i64::from(minutes) * 60_000);
        let hours = || i64::from(self.log_retention_hours()) * 3_600_000;
        self.log_retention_ms_value().or_else(coarser).unwrap_or_else(hours).max(-1)
    }
}

/// Copies `node.id` to `broker.id`, or the reverse, if only one is set.
fn tie_node_id(originals: &mut BTreeMap<String, String>) {
    for (from, to) in [("node.id", "broker.id"), ("broker.id", "node.id")] {
        if let Some(id) = originals.get(from).cloned() {
            originals.entry(to.to_string()).or_insert(id);
        }
    }
}

/// The valid dynamic settings, with a warning for each of the others. Kafka's brokers ignore these too.
fn usable(
    originals: &BTreeMap<String, String>,
    overlay: Overlay,
    warnings: &mut Vec<String>,
) -> Overlay {
    let default = usable_settings(overlay.default, false, warnings);
    let mut broker = usable_settings(overlay.broker, true, warnings);
    if originals.contains_key("node.id") {
        broker.remove("node.id");
    }
    Overlay { default, broker }
}

/// Drops the invalid ones from the dynamic settings of one broker (`per_broker`) or of all, and adds a
/// warning for each. Unknown settings stay.
fn usable_settings(
    mut settings: BTreeMap<String, String>,
    per_broker: bool,
    warnings: &mut Vec<String>,
) -> BTreeMap<String, String> {
    settings.retain(|name, text| {
        let base = keys::listener_key(name).unwrap_or(name);
        let Some(key) = keys::find_setting(base) else { return true };
        let problem = match key.mode {
            UpdateMode::ReadOnly => Some("it may not change while a node runs".to_string()),
            UpdateMode::PerBroker if !per_broker => {
                Some("it can only be set for a single broker".to_string())
            }
            _ => value::parse(key, text).err(),
        };
        if let Some(problem) = &problem {
            warnings.push(format!("the dynamic setting {name} is ignored: {problem}"));
        }
        problem.is_none()
    });
    settings
}

/// The settings of all levels together. A setting replaces all its synonyms of lower levels.
fn effective(originals: &BTreeMap<String, String>, overlay: &Overlay) -> BTreeMap<String, String> {
    let mut settings = originals.clone();
    for (name, text) in overlay.default.iter().chain(&overlay.broker) {
        for synonym in keys::broker_synonyms(name, false) {
            settings.remove(&synonym);
        }
        settings.insert(name.clone(), text.clone());
    }
    settings
}

/// Parses the value of each key: those of `BROKER` and then those of `OWN`, in the order of the tables.
fn parse_all(settings: &BTreeMap<String, String>) -> Result<Vec<Option<Value>>, String> {
    // Only the first mistake is reported, and Kafka's order of definition decides which one is the first.
    let mut values = vec![None; BROKER.len()];
    for &index in keys::definition_order() {
        if let (Some(key), Some(value)) = (BROKER.get(index), values.get_mut(index)) {
            *value = parse_key(key, settings)?;
        }
    }
    for key in OWN {
        values.push(parse_key(key, settings)?);
    }
    Ok(values)
}

fn parse_key(key: &Key, settings: &BTreeMap<String, String>) -> Result<Option<Value>, String> {
    match (settings.get(key.name), key.default) {
        (Some(text), _) => value::parse(key, text).map(Some),
        (None, Fallback::Value(text)) => value::parse(key, text).map(Some),
        (None, Fallback::Null) => Ok(None),
        (None, Fallback::Required) => Err(format!("The setting \"{}\" is required.", key.name)),
    }
}

/// An error for every invalid or missing value, beginning with the one that startup would report.
pub(super) fn invalid_values(mut settings: BTreeMap<String, String>) -> Vec<String> {
    tie_node_id(&mut settings);
    keys::definition_order()
        .iter()
        .filter_map(|index| BROKER.get(*index))
        .chain(OWN)
        .filter_map(|key| parse_key(key, &settings).err())
        .map(|why| without_secrets(&settings, why))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(name, text)| ((*name).to_string(), (*text).to_string())).collect()
    }

    #[test]
    fn dynamic_settings_override_the_file_and_invalid_ones_are_skipped() {
        let config = Config::combined([("log.retention.hours", "1")]);
        assert_eq!((config.log_retention_ms(), config.num_io_threads()), (3_600_000, 8));
        let overlay = Overlay {
            default: settings(&[
                ("log.retention.ms", "5"),
                ("listeners", "X://:1"),
                ("num.io.threads", "2"),
            ]),
            broker: settings(&[
                ("num.io.threads", "3"),
                ("log.dirs", "/x"),
                ("num.network.threads", "x"),
            ]),
        };
        let changed = config.with_overlay(overlay.clone());
        assert_eq!((changed.log_retention_ms(), changed.num_io_threads()), (5, 3));
        assert_eq!(changed.log_dirs(), config.log_dirs());
        assert_eq!((changed.warnings().len(), changed.overlay_given()), (3, &overlay));
        // An overlay of contradictory dynamic settings leaves the configuration unchanged.
        let broken =
            Overlay { default: settings(&[("log.retention.ms", "0")]), ..Overlay::default() };
        let same = changed.with_overlay(broken.clone());
        assert_eq!((same.log_retention_ms(), same.overlay_given()), (5, &broken));
        assert_eq!(same.warnings().len(), 1);
    }

    #[test]
    fn a_fixed_voter_that_names_no_host_advertises_its_address_among_the_voters() {
        for (key, value, expected) in [
            ("listeners", "CONTROLLER://:9093", ("one", 19093)),
            ("listeners", "CONTROLLER://0.0.0.0:9093", ("one", 19093)),
            ("listeners", "CONTROLLER://bound:9093", ("bound", 9093)),
            ("advertised.listeners", "CONTROLLER://named:7", ("named", 7)),
        ] {
            let config = Config::from_map([
                ("process.roles", "controller"),
                ("node.id", "1"),
                ("controller.quorum.voters", "1@one:19093,2@two:19093"),
                ("controller.listener.names", "CONTROLLER"),
                ("listeners", "CONTROLLER://:9093"),
                (key, value),
            ]);
            let config = config.expect(value);
            let advertised = config.advertised_controller_listeners().next().expect(value);
            assert_eq!((&*advertised.host, advertised.port), expected);
        }
    }

    #[test]
    fn a_conflicting_setting_does_not_block_the_others() {
        let overlay = Overlay {
            default: settings(&[("log.retention.ms", "-1")]),
            broker: settings(&[("cordoned.log.dirs", "/gone"), ("num.io.threads", "3")]),
        };
        let config = Config::combined([]).with_overlay(overlay.clone());
        assert_eq!((config.log_retention_ms(), config.num_io_threads()), (-1, 3));
        assert_eq!((config.warnings().len(), config.overlay_given()), (1, &overlay));
        assert!(config.cordoned_log_dirs().is_empty());
    }
}
