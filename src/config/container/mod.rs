//! The variables and mounted files of a container, as the settings of a node.
//!
//! Compose files follow the conventions of three images: `apache/kafka`, `confluentinc/cp-kafka`, and `bitnami/kafka`,
//! whose variables begin with `KAFKA_CFG_`. A file that was written for one of them starts a node here too.
//!
//! Read [`start`] first. `listeners` completes what the images derive, `protection` finds certificates, and
//! `logins` users.
//!
//! Pure: the environment is handed in, and so is the function that reads files. A password is only ever a setting, and
//! in no message.

mod listeners;
mod logins;
mod protection;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use crate::{JAAS_FILE, parse_properties, settings_in_container};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::types::list_items;

/// Settings, or variables, by name.
pub type Map = BTreeMap<String, String>;

/// Reads a file of the container. Returns `None` if there is no such file.
pub type Read<'a> = &'a dyn Fn(&str) -> Option<Vec<u8>>;

/// The Kafka image whose conventions apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Image {
    /// `apache/kafka`.
    Apache,
    /// `confluentinc/cp-kafka`.
    Confluent,
    /// `bitnami/kafka`.
    Bitnami,
}

impl Image {
    /// Parses an image name from the command line.
    pub fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "apache" => Self::Apache,
            "confluent" => Self::Confluent,
            "bitnami" => Self::Bitnami,
            _ => return None,
        })
    }

    /// Guesses from the variables which image they were written for.
    pub fn guess(variables: &Map) -> Self {
        let has_bitnami_variable = variables.keys().any(|name| {
            name.starts_with("KAFKA_CFG_")
                || matches!(&**name, "KAFKA_KRAFT_CLUSTER_ID" | "ALLOW_PLAINTEXT_LISTENER")
        });
        if has_bitnami_variable { Self::Bitnami } else { Self::Apache }
    }

    /// The file that the image writes, and that tools in the container may read.
    pub const fn written_file(self) -> &'static str {
        match self {
            Self::Apache => "/opt/kafka/config/server.properties",
            Self::Confluent => "/etc/kafka/kafka.properties",
            Self::Bitnami => "/opt/bitnami/kafka/config/server.properties",
        }
    }

    /// The image's configuration folder, which holds the generated properties file.
    pub const fn config_folder(self) -> &'static str {
        match self {
            Self::Apache => "/opt/kafka/config",
            Self::Confluent => "/etc/kafka",
            Self::Bitnami => "/opt/bitnami/kafka/config",
        }
    }

    /// The folder where users mount their files, which the image copies to its configuration folder.
    pub fn mounted_folder(self, variables: &Map) -> Option<&str> {
        match self {
            Self::Apache => Some("/mnt/shared/config"),
            Self::Confluent => None,
            Self::Bitnami => Some(bitnami_mounted_folder(variables)),
        }
    }

    /// The folder of the volume with the data.
    const fn data_folder(self) -> &'static str {
        match self {
            Self::Apache | Self::Confluent => "/var/lib/kafka/data",
            Self::Bitnami => "/bitnami/kafka/data",
        }
    }

    /// The prefix of the variables that are settings.
    const fn prefix(self) -> &'static str {
        if matches!(self, Self::Bitnami) { "KAFKA_CFG_" } else { "KAFKA_" }
    }
}

/// Everything that a node in a container starts with.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Start {
    /// The settings of the node.
    pub settings: Map,
    /// The settings of tools in the container, where the image writes any.
    pub tools: Option<Map>,
    /// The id that the cluster must have.
    pub cluster_id: Option<String>,
    /// The id that a new cluster gets if `cluster_id` is not set.
    pub new_cluster_id: Option<String>,
    /// The first voters of a new dynamic quorum, as `storage format --initial-controllers` takes them.
    pub initial_controllers: Option<String>,
    /// The first users of a new cluster, as `storage format --add-scram` takes them.
    pub users: Vec<String>,
    /// Loggers with their levels. The level of `root` applies to every other logger.
    pub loggers: Vec<(String, String)>,
    /// Warnings to print for the operator.
    pub warnings: Vec<String>,
}

/// The cluster id for nodes that are given none. Every node uses the same one, as in `apache/kafka`.
const CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";

/// The settings of a single node without cluster settings. Its listeners are in `listeners`.
const SINGLE: [(&str, &str); 4] = [
    ("controller.listener.names", "CONTROLLER"),
    ("controller.quorum.bootstrap.servers", "localhost:9093"),
    ("inter.broker.listener.name", "PLAINTEXT"),
    ("process.roles", "broker,controller"),
];

/// The non-default settings in Kafka's packaged `server.properties`. `bitnami/kafka` starts from that file, and so does
/// `apache/kafka` if no settings are given.
const PACKAGED: [(&str, &str); 5] = [
    ("offsets.topic.replication.factor", "1"),
    ("share.coordinator.state.topic.min.isr", "1"),
    ("share.coordinator.state.topic.replication.factor", "1"),
    ("transaction.state.log.min.isr", "1"),
    ("transaction.state.log.replication.factor", "1"),
];

/// Legacy variable names that `bitnami/kafka` still accepts, each with its current name.
const OLD_NAMES: [(&str, &str); 6] = [
    ("KAFKA_BROKER_PASSWORD", "KAFKA_CLIENT_PASSWORDS"),
    ("KAFKA_BROKER_USER", "KAFKA_CLIENT_USERS"),
    ("KAFKA_CLIENT_LISTENER", "KAFKA_CLIENT_LISTENER_NAME"),
    ("KAFKA_LOGS_DIRS", "KAFKA_CFG_LOG_DIRS"),
    ("KAFKA_MAX_MESSAGE_BYTES", "KAFKA_CFG_MESSAGE_MAX_BYTES"),
    ("KAFKA_SEGMENT_BYTES", "KAFKA_CFG_LOG_SEGMENT_BYTES"),
];

/// Derives a node's startup settings from a container's environment and files, as the startup
/// script of `image` would.
///
/// The variables override a mounted properties file. The image's defaults, its certificates and,
/// for `bitnami/kafka`, its SASL users then fill in what is still unset. `secret` is random, and is
/// the password of a node that only logs in to itself.
///
/// # Errors
/// The message names the variables that are missing or wrong.
pub fn start(image: Image, variables: &Map, read: Read<'_>, secret: &str) -> Result<Start, String> {
    let variables = &normalize_variables(image, variables, read)?;
    let non_empty = |name: &str| protection::non_empty(variables, name).map(str::to_owned);
    let mut start = Start { loggers: loggers(variables), ..Start::default() };
    start.initial_controllers = non_empty("KAFKA_INITIAL_CONTROLLERS");

    let file = read_mounted_settings(image, variables, read)?;
    if let Some(file) = file.clone()
        && image == Image::Bitnami
    {
        // In `bitnami/kafka`, a mounted file disables all variables.
        start.settings = file;
        find_jaas_file(variables, &mut start.settings, read);
    } else {
        let file = file.unwrap_or_default();
        let (from_variables, warnings) = settings_in_container(variables, &file);
        start.settings = file.into_iter().chain(from_variables).collect_map();
        start.warnings = warnings;
        add_image_defaults(image, &mut start.settings)?;
        // Add the settings for TLS, from the files and variables by which the image gives
        // certificates.
        protection::add(image, variables, &mut start.settings, read)?;
        if image == Image::Bitnami {
            // That image starts from the `server.properties` that comes with Kafka, so add its
            // settings.
            add_packaged_settings(&mut start);
            find_jaas_file(variables, &mut start.settings, read);
            logins::add(variables, secret, &mut start)?;
            start.tools = Some(logins::tool_settings(variables, &start.settings));
        }
    }

    sync_in_a_cluster(&mut start);

    // The data goes to the image's usual folder, unless a setting names another.
    if !start.settings.contains_key("log.dir") {
        start
            .settings
            .entry("log.dirs".to_owned())
            .or_insert_with(|| find_data_folder(image, read).to_owned());
    }

    // Existing data must have the id `cluster_id`, or the node does not start. `new_cluster_id` is
    // only used to format empty storage. The constant is the fixed default id of `apache/kafka`.
    match image {
        Image::Apache => {
            start.cluster_id = non_empty("CLUSTER_ID");
            start.new_cluster_id = Some(CLUSTER_ID.to_owned());
        }
        Image::Confluent => start.cluster_id = non_empty("CLUSTER_ID"),
        Image::Bitnami => {
            start.new_cluster_id =
                non_empty("KAFKA_CLUSTER_ID").or_else(|| non_empty("KAFKA_KRAFT_CLUSTER_ID"));
        }
    }
    Ok(start)
}

/// Returns the folder that already has a node's data, or else the image's usual data folder.
///
/// `apache/kafka` keeps its data below `/tmp` by default, so people mount their volumes there.
fn find_data_folder(image: Image, read: Read<'_>) -> &'static str {
    let alternatives: &[&str] =
        if image == Image::Apache { &["/tmp/kraft-combined-logs", "/tmp/kafka-logs"] } else { &[] };
    std::iter::once(image.data_folder())
        .chain(alternatives.iter().copied())
        .find(|folder| is_formatted(folder, read))
        .unwrap_or(image.data_folder())
}

fn is_formatted(folder: &str, read: Read<'_>) -> bool {
    read(&format!("{folder}/meta.properties")).is_some()
}

/// Adds the [`PACKAGED`] settings, and warns if they put a cluster's data on one node. Three combined nodes keep
/// Kafka's defaults instead, which replicate offsets and transactions.
fn add_packaged_settings(start: &mut Start) {
    if is_one_of_three_combined(start) {
        return;
    }

    let mut unreplicated = Vec::new();
    for (name, value) in PACKAGED {
        if !start.settings.contains_key(name) && name.ends_with("factor") {
            unreplicated.push(name);
        }
        protection::insert_default(&mut start.settings, name, value);
    }

    if !unreplicated.is_empty() && !is_only_controller(start) {
        let names = unreplicated.join(", ");
        start.warnings.push(format!("as in bitnami/kafka, these settings default to 1: {names}"));
    }
}

/// Whether the node has both roles, and knows of at least three controllers.
fn is_one_of_three_combined(start: &Start) -> bool {
    let setting = |name: &str| start.settings.get(name);
    let has_both_roles =
        setting("process.roles").is_some_and(|roles| list_items(roles).count() == 2);
    let lists = [
        setting("controller.quorum.voters"),
        setting("controller.quorum.bootstrap.servers"),
        start.initial_controllers.as_ref(),
    ];
    has_both_roles && lists.into_iter().flatten().any(|list| list_items(list).count() >= 3)
}

/// Makes a broker of a cluster sync each record, unless a setting says otherwise: all containers may lose their power
/// at once. A single node needs no setting, since `acks=all` waits for a sync there anyway.
fn sync_in_a_cluster(start: &mut Start) {
    let setting = |name: &str| start.settings.get(name).map(|value| value.trim());
    let is_broker = setting("process.roles").is_some_and(|roles| roles.contains("broker"));
    let is_single = is_only_controller(start)
        && setting("offsets.topic.replication.factor") == Some("1")
        && setting("default.replication.factor").is_none_or(|factor| factor == "1");
    if is_broker && !is_single {
        protection::insert_default(&mut start.settings, "log.flush.interval.messages", "1");
    }
}

/// Whether the node is a controller, and knows of no other.
fn is_only_controller(start: &Start) -> bool {
    let settings = &start.settings;
    let has = |name: &str, part: &str| settings.get(name).is_some_and(|value| value.contains(part));
    has("process.roles", "controller")
        && !start.initial_controllers.as_ref().is_some_and(|controllers| controllers.contains(','))
        && !has("controller.quorum.voters", ",")
        && !has("controller.quorum.bootstrap.servers", ",")
        && !has("controller.quorum.auto.join.enable", "true")
}

fn bitnami_mounted_folder(variables: &Map) -> &str {
    protection::non_empty(variables, "KAFKA_MOUNTED_CONF_DIR").unwrap_or("/bitnami/kafka/config")
}

/// `bitnami/kafka` takes its users from `kafka_jaas.conf`, if there is such a file.
fn find_jaas_file(variables: &Map, settings: &mut Map, read: Read<'_>) {
    let folders = [bitnami_mounted_folder(variables), Image::Bitnami.config_folder()];
    let mut paths = folders.into_iter().map(|folder| format!("{folder}/kafka_jaas.conf"));
    if let Some(path) = paths.find(|path| read(path).is_some()) {
        settings.insert(JAAS_FILE.to_owned(), path);
    }
}

/// Returns `variables` under the names by which settings are looked up.
///
/// Only `bitnami/kafka` has other spellings: `…_FILE` variables, which name a file with the value,
/// and legacy names.
fn normalize_variables(image: Image, variables: &Map, read: Read<'_>) -> Result<Map, String> {
    let mut normalized = variables.clone();
    if image != Image::Bitnami {
        return Ok(normalized);
    }

    for (name, path) in variables {
        let Some(base) = name.strip_suffix("_FILE").filter(|base| may_come_from_file(base)) else {
            continue;
        };
        let bytes = read(path).ok_or_else(|| format!("{name}: {path} cannot be read"))?;
        normalized.insert(base.to_owned(), file_text(&bytes));
    }

    // Translate the legacy names. One of them would move the data: earlier releases of Vltava
    // ignored `KAFKA_LOGS_DIRS`. So keep ignoring it if there is data in the directories that those
    // releases used.
    let folders =
        protection::non_empty(variables, "KAFKA_CFG_LOG_DIRS").unwrap_or(image.data_folder());
    let has_data = list_items(folders).any(|folder| is_formatted(folder, read));
    for (old, new) in OLD_NAMES {
        if has_data && old == "KAFKA_LOGS_DIRS" {
            continue;
        }
        if let Some(value) = normalized.get(old).cloned() {
            normalized.insert(new.to_owned(), value);
        }
    }

    for (name, value) in normalized.clone() {
        // Legacy variable names without `CFG_` take precedence.
        if let Some(short) = name.strip_prefix("KAFKA_CFG_")
            && let Some(value) = variables.get(&format!("KAFKA_{short}"))
        {
            normalized.insert(name.clone(), value.clone());
        }
        // In a variable's name, `_` stands for a dot and `__` for an underscore. The image exempts
        // the listener names `SASL_SSL` and `SASL_PLAINTEXT`, so double their underscores here.
        let renamed =
            name.replace("SASL_SSL_", "SASL__SSL_").replace("SASL_PLAINTEXT_", "SASL__PLAINTEXT_");
        if name.starts_with("KAFKA_CFG_LISTENER_NAME_") && renamed != name {
            normalized.remove(&name);
            normalized.insert(renamed, value);
        }
    }
    Ok(normalized)
}

/// Whether the variable `name` may be given as `…_FILE`. Not every variable with that ending is such
/// an indirection, so only these are.
fn may_come_from_file(name: &str) -> bool {
    name.ends_with("_PASSWORD")
        || name.ends_with("_PASSWORDS")
        || name.ends_with("_USER")
        || name.ends_with("_USERS")
        || name.ends_with("CLUSTER_ID")
        || name == "KAFKA_INITIAL_CONTROLLERS"
}

/// A small file's text without the line end that editors leave.
fn file_text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).trim_end_matches(['\n', '\r']).to_owned()
}

/// Reads the `server.properties` that the user has mounted into the container, if there is one.
fn read_mounted_settings(
    image: Image,
    variables: &Map,
    read: Read<'_>,
) -> Result<Option<Map>, String> {
    let Some(folder) = image.mounted_folder(variables) else { return Ok(None) };
    let path = format!("{folder}/server.properties");
    let Some(bytes) = read(&path) else { return Ok(None) };
    let settings = parse_properties(&bytes).map_err(|why| format!("{path}: {why}"))?;
    Ok(Some(settings.into_iter().collect_map()))
}

/// Adds the settings that the startup script of `image` would add.
///
/// # Errors
/// The settings are written for ZooKeeper, or required variables are missing.
fn add_image_defaults(image: Image, settings: &mut Map) -> Result<(), String> {
    // Treat an empty `…listeners` setting as not set.
    settings.retain(|name, value| !(value.trim().is_empty() && name.ends_with("listeners")));

    let has_roles = settings.contains_key("process.roles");
    if !has_roles && settings.keys().any(|name| name.starts_with("zookeeper.")) {
        let prefix = image.prefix();
        return Err(format!(
            "{prefix}ZOOKEEPER_CONNECT is set, and there is no ZooKeeper since Kafka 4. For a single node, leave it out \
             and set {prefix}PROCESS_ROLES=broker,controller {prefix}NODE_ID=1 \
             {prefix}CONTROLLER_LISTENER_NAMES=CONTROLLER {prefix}CONTROLLER_QUORUM_VOTERS=1@localhost:9093"
        ));
    }

    // Without roles, `apache/kafka` runs as a single node. Add the settings for that (`SINGLE`),
    // and those of the `server.properties` that comes with Kafka (`PACKAGED`).
    if image == Image::Apache && !has_roles {
        listeners::add_single_node_defaults(settings);
        for (name, value) in SINGLE.into_iter().chain(PACKAGED) {
            protection::insert_default(settings, name, value);
        }
        if !settings.contains_key("broker.id") {
            protection::insert_default(settings, "node.id", "1");
        }
    }
    if image == Image::Bitnami && !settings.contains_key("controller.quorum.voters") {
        protection::insert_default(
            settings,
            "controller.quorum.bootstrap.servers",
            "localhost:9093",
        );
    }

    check_required(image, settings)?;
    listeners::derive_from_advertised(settings);
    Ok(())
}

/// Fails with the names of the variables that are required and missing.
fn check_required(image: Image, settings: &Map) -> Result<(), String> {
    let mut missing: Vec<&str> = Vec::new();
    for name in ["process.roles", "controller.listener.names"] {
        if !settings.contains_key(name) {
            missing.push(name);
        }
    }
    if !settings.contains_key("node.id") && !settings.contains_key("broker.id") {
        missing.push("node.id");
    }
    let is_broker = settings.get("process.roles").is_some_and(|roles| roles.contains("broker"));
    let has_listeners =
        settings.contains_key("advertised.listeners") || settings.contains_key("listeners");
    if image == Image::Confluent && is_broker && !has_listeners {
        missing.push("advertised.listeners");
    }
    if missing.is_empty() {
        return Ok(());
    }

    let prefix = image.prefix();
    let names = missing
        .iter()
        .map(|name| format!("{prefix}{}", name.replace('.', "_").to_uppercase()))
        .collect::<Vec<_>>()
        .join(", ");
    Err(format!("these variables are missing: {names}"))
}

/// Returns the loggers and levels that the `KAFKA_LOG4J_…` variables set.
fn loggers(variables: &Map) -> Vec<(String, String)> {
    let value =
        |name: &str| variables.get(name).map(|value| value.trim()).filter(|text| !text.is_empty());
    let root =
        value("KAFKA_LOG4J_ROOT_LOGLEVEL").map(|level| ("root".to_owned(), level.to_uppercase()));
    let others = list_items(value("KAFKA_LOG4J_LOGGERS").unwrap_or_default()).filter_map(|entry| {
        let (name, level) = entry.split_once('=')?;
        Some((name.trim().to_owned(), level.trim().to_uppercase()))
    });
    root.into_iter().chain(others).collect()
}

/// Formats `settings` as the text of a properties file.
pub fn properties(settings: &Map) -> String {
    let mut text = String::new();
    for (name, value) in settings {
        let mut line = name.replace('\\', "\\\\").replace([' ', ':', '='], "_") + "=";
        let value = value.replace('\\', "\\\\").replace('\n', "\\n").replace('\r', "\\r");
        // A parser would strip a leading space as whitespace after the equals sign.
        if value.starts_with([' ', '\t']) {
            line.push('\\');
        }
        text.push_str(&(line + &value + "\n"));
    }
    text
}
