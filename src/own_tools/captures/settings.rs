//! Makes the settings of a capture from the command line, or from the file of a Debezium connector.
//! The brokers check them.

use std::collections::BTreeMap;
use std::io::{BufRead, IsTerminal};

use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};

use super::connector_file::read_connector;
use crate::command::Failure;
use vltava_network::http::unescaped;
use vltava_protocol::captures::{
    DATABASE, HOST, PASSWORD, PORT, PUBLICATION, SLOT, Settings, TOPIC_PREFIX, USER,
};
use vltava_tools::argparse::Parsed;
use vltava_tools::{complain, user_file};

const TABLES: &str = "table.include.list";
/// The settings whose values a connector has as files, and a capture as their texts.
const CERTIFICATES: [&str; 3] = ["database.sslrootcert", "database.sslcert", "database.sslkey"];
/// A larger file of authorities does not fit into the settings, and must lie on the brokers.
const CERTIFICATE_BYTES_MAX: u64 = 16 << 10;

/// What a new capture has otherwise than Debezium, so that each topic stays a copy of its table.
const EXACT_COPY: [(&str, &str); 5] = [
    ("skipped.operations", "none"),
    ("include.generated.columns", "false"),
    ("slot.failover", "true"),
    (CLEANUP_POLICY, "compact"),
    (REPAIRS, "true"),
];
const REPAIRS: &str = "repair.automatically";
const CLEANUP_POLICY: &str = "topic.creation.default.cleanup.policy";
const AVRO: [(&str, &str); 2] = [
    ("value.converter.ignore.default.for.nullables", "true"),
    // A change of a table is a fact. A registry that refused it would only stop the capture.
    ("schema.compatibility", "NONE"),
];
const JSON: [(&str, &str); 1] = [("value.converter.replace.null.with.default", "false")];

/// The values that a new capture with these `settings` gets for those that it lacks. There are none
/// for the settings of a connector, whose consumers expect Debezium's records.
pub(crate) fn exact_copy(settings: &Settings) -> Settings {
    if settings.contains_key("connector.class") {
        return Settings::new();
    }
    let converter = settings.get("value.converter").map(|name| name.to_ascii_lowercase());
    let formats: &[_] = if converter.is_some_and(|it| it.contains("avro")) { &AVRO } else { &JSON };
    let pairs = EXACT_COPY.iter().chain(formats);
    let mut values =
        Settings::from_iter(pairs.map(|(key, value)| ((*key).into(), (*value).into())));

    // Compaction would switch off a retention that the user has chosen.
    if settings.keys().any(|key| key.starts_with("topic.creation.") && key.contains(".retention."))
    {
        values.remove(CLEANUP_POLICY);
    }
    if reads_no_rows(settings) {
        values.remove(REPAIRS);
    }
    values.extend(unwrapped_nulls(settings));
    values
}

/// Whether `settings` leave the rows out that tables already have. A repair would write them.
fn reads_no_rows(settings: &Settings) -> bool {
    settings.get("snapshot.mode").is_some_and(|mode| ["no_data", "never"].contains(&mode.trim()))
}

/// Whether [`exact_copy`] gives this value to some captures.
pub(crate) fn is_of_exact_copy(key: &str, value: &str) -> bool {
    let keeps_nulls = key.ends_with(".replace.null.with.default") && value == "false";
    keeps_nulls || EXACT_COPY.iter().chain(&AVRO).any(|pair| *pair == (key, value))
}

/// The setting that keeps `ExtractNewRecordState` from replacing nulls, if `settings` have that.
fn unwrapped_nulls(settings: &Settings) -> Option<(String, String)> {
    let (key, _) = settings.iter().find(|(_, class)| class.ends_with(".ExtractNewRecordState"))?;
    Some((format!("{}.replace.null.with.default", key.strip_suffix(".type")?), "false".to_owned()))
}

/// The name and the settings of the capture that `--create` asks for.
pub(super) fn of_new_capture(parsed: &Parsed) -> Result<(String, Settings), Failure> {
    let given_name = parsed.value("capture").map(str::to_owned);
    let (name, settings) = match (parsed.value("config"), parsed.value("from"), given_name) {
        (Some(file), None, given_name) if !parsed.has("format") => {
            let (name, settings) = read_connector(&user_file::read_text(file)?)
                .map_err(|why| Failure::misread(format!("{file}: {why}")))?;
            let name = given_name
                .or(name)
                .ok_or_else(|| Failure::misread(format!("{file} has no name: add --capture")))?;
            (name, settings)
        }
        (None, Some(url), Some(name)) if parsed.has("tables") => {
            let settings = from_url(&name, url, parsed.value("format").unwrap_or("avro"))
                .map_err(Failure::misread)?;
            (name, settings)
        }
        _ => {
            return Err(Failure::misread(
                "--create needs either --config alone, or --capture, --from and --tables",
            ));
        }
    };
    Ok((name, with_options(settings, parsed)?))
}

/// Adds what the other options of `--create` give to the `settings` of a connector or an address.
pub(super) fn with_options(mut settings: Settings, parsed: &Parsed) -> Result<Settings, Failure> {
    if parsed.has("iceberg") {
        settings.insert("topic.creation.default.iceberg.mode".to_owned(), "last".to_owned());
    }
    let given = given_values(parsed)?;
    let has_chosen_repairs = given.contains_key(REPAIRS);
    for (key, value) in given {
        match value {
            Some(value) => settings.insert(key, value),
            None => settings.remove(&key),
        };
    }
    if parsed.has("from") && reads_no_rows(&settings) && !has_chosen_repairs {
        settings.remove(REPAIRS);
    }
    if parsed.has("from")
        && let Some((key, value)) = unwrapped_nulls(&settings)
    {
        settings.entry(key).or_insert(value);
    }
    if parsed.has("from") && !settings.contains_key(PASSWORD) {
        settings.extend(ask_for_password()?.map(|password| (PASSWORD.to_owned(), password)));
    }

    for (key, value) in &mut settings {
        read_certificate(key, value)?;
    }
    Ok(settings)
}

/// The changes that `--alter` asks for. A setting without a value is removed.
pub(super) fn alterations(parsed: &Parsed) -> Result<BTreeMap<String, Option<String>>, Failure> {
    let mut values = given_values(parsed)?;
    if values.is_empty() {
        return Err(Failure::misread("--alter needs --tables, --set or --password-file"));
    }
    for (key, value) in &mut values {
        if let Some(value) = value {
            read_certificate(key, value)?;
        }
    }
    Ok(values)
}

/// The settings that `--tables`, `--set` and `--password-file` give.
fn given_values(parsed: &Parsed) -> Result<BTreeMap<String, Option<String>>, Failure> {
    let mut values = BTreeMap::new();
    if parsed.has("tables") {
        values.insert(TABLES.to_owned(), Some(parsed.values("tables").join(",")));
    }
    for pair in parsed.values("set") {
        let (key, value) =
            pair.split_once('=').ok_or_else(|| Failure::misread("--set needs NAME=VALUE"))?;
        values.insert(key.trim().to_owned(), (!value.is_empty()).then(|| value.to_owned()));
    }
    if parsed.has("password-file") {
        values.insert(PASSWORD.to_owned(), Some(crate::profiles::read_password(parsed)?));
    }
    Ok(values)
}

/// The settings of the capture `name` of the database at `url`, with records in this `format`.
pub(super) fn from_url(name: &str, url: &str, format: &str) -> Result<Settings, String> {
    if !["avro", "json"].contains(&format) {
        return Err("--format is avro or json".to_owned());
    }
    let mut settings =
        read_url(url).ok_or("--from needs the form postgresql://USER@HOST[:PORT]/DATABASE")?;
    for converter in ["key.converter", "value.converter"] {
        settings.insert(converter.to_owned(), format.to_owned());
    }
    settings.extend(exact_copy(&settings));

    // A slot's name may have fewer kinds of characters than a capture's.
    let slot = format!("vltava_{}", name.to_ascii_lowercase().replace(['.', '-'], "_"));
    settings.insert(TOPIC_PREFIX.to_owned(), name.to_owned());
    settings.insert(PUBLICATION.to_owned(), slot.clone());
    settings.insert(SLOT.to_owned(), slot);
    Ok(settings)
}

/// Reads an address as PostgreSQL's own clients take it. Its parameters, such as `sslmode`, become
/// settings that begin with `database.`.
fn read_url(url: &str) -> Option<Settings> {
    let rest = url.strip_prefix("postgresql://").or_else(|| url.strip_prefix("postgres://"))?;
    // A password may have a question mark, and a parameter an at sign.
    let path_at = rest.find('/')?;
    let login_end = rest[..path_at].rfind('@').or_else(|| rest.split('?').next()?.rfind('@'))?;
    let login = &rest[..login_end];
    let rest = &rest[login_end + 1..];
    let (place, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (address, database) = place.split_once('/')?;

    let mut values = vec![(DATABASE.to_owned(), database)];
    match login.split_once(':') {
        Some((user, password)) => {
            values.extend([(USER.to_owned(), user), (PASSWORD.to_owned(), password)])
        }
        None => values.push((USER.to_owned(), login)),
    }
    // An address of IPv6 has colons too, within its brackets.
    match address.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')) {
        Some((host, port)) => values.extend([(HOST.to_owned(), host), (PORT.to_owned(), port)]),
        None => values.push((HOST.to_owned(), address)),
    }
    for parameter in query.split_terminator('&') {
        let (key, value) = parameter.split_once('=')?;
        values.push((format!("database.{key}"), value));
    }
    Some(values.into_iter().map(|(key, value)| (key, unescaped(value))).collect())
}

/// Replaces the name of a file on this machine by its text, if `key` is one of [`CERTIFICATES`].
fn read_certificate(key: &str, value: &mut String) -> Result<(), Failure> {
    let is_small_file =
        || std::fs::metadata(&value).is_ok_and(|file| file.len() <= CERTIFICATE_BYTES_MAX);
    if CERTIFICATES.contains(&key) && is_small_file() {
        // `vltava apply` reads a file without its last line end too, and so sees no difference.
        *value = user_file::read_text(value)?.trim_end().to_owned();
    }
    Ok(())
}

/// The password from the variable of PostgreSQL's clients, or else from the terminal. `None` if the
/// user gives none, because the database or the brokers' own settings need none.
fn ask_for_password() -> Result<Option<String>, Failure> {
    if let Ok(password) = std::env::var("PGPASSWORD") {
        return Ok(Some(password));
    }
    let input = std::io::stdin();
    if !input.is_terminal() {
        return Ok(None);
    }

    let read_without_echo = || {
        let usual = tcgetattr(&input)?;
        let mut silent = usual.clone();
        silent.local_modes.remove(LocalModes::ECHO);
        tcsetattr(&input, OptionalActions::Now, &silent)?;

        complain("The database's password: ");
        let line = input.lock().lines().next().transpose();
        tcsetattr(&input, OptionalActions::Now, &usual)?;
        complain("\n");
        line
    };
    let line = read_without_echo()
        .map_err(|error| Failure::new(format!("cannot read the password: {error}")))?;
    Ok(line.filter(|password| !password.is_empty()))
}
