//! `vltava profiles`: creates, lists, tests and chooses the files that name a cluster and a login.

use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use super::command::{self, Failure, counted};
use vltava_network::http::{Url, is_loopback};
use vltava_protocol::advice::{Command, quoted};
use vltava_protocol::encoding;
use vltava_protocol::types::{list_items, split_authority};
use vltava_schemas::catalog::Source;
use vltava_tools::argparse::Parsed;
use vltava_tools::clients::{client_config, registry};
use vltava_tools::help::commands::cluster::PROFILES as TOOL;
use vltava_tools::profiles::file::{self, Profile};
use vltava_tools::profiles::{self, BROKERS};
use vltava_tools::tool::{self, Properties, property};
use vltava_tools::{guesses, output, say, user_file};

/// The time in which a cluster must answer a test.
const ANSWER_MAX: Duration = Duration::from_secs(5);
const MODULES: &str = "org.apache.kafka.common.security";

/// Runs the command and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    command::execute(&TOOL, args, async |parsed| {
        match (parsed.command, parsed.arguments.as_slice()) {
            ("create", [name, brokers]) => create(parsed, name, brokers)?,
            ("create", _) => return Err(Failure::misread("create needs a NAME and HOST:PORT")),
            ("test", [name]) => test(name).await?,
            ("test", _) => return Err(Failure::misread("test needs the NAME of one profile")),
            ("use", [name]) if !parsed.has("none") => choose(Some(name))?,
            ("use", []) if parsed.has("none") => choose(None)?,
            ("use", _) => {
                return Err(Failure::misread("use needs the NAME of one profile, or --none"));
            }
            _ => list()?,
        }
        Ok(0)
    })
}

/// Sets or removes the profile of the commands that name no cluster.
fn choose(name: Option<&str>) -> Result<(), Failure> {
    let path = file::choice().map_err(Failure::new)?;
    let failed = |error| Failure::from(user_file::refusal(&path, &error));
    if let Some(name) = name {
        Profile::load(name).map_err(Failure::new)?;
        std::fs::write(&path, format!("{name}\n")).map_err(failed)?;
        say(&format!(
            "Commands that name no cluster now use the profile {name}, in all your terminals.\n"
        ));
    } else {
        if path.exists() {
            std::fs::remove_file(&path).map_err(failed)?;
        }
        say("No profile is in use.\n");
    }
    for variable in [profiles::PROFILE_VARIABLE, profiles::BROKERS_VARIABLE] {
        if profiles::variable(variable).is_some() {
            output::warn(&format!("{variable} is set in this terminal, and wins."));
        }
    }
    Ok(())
}

/// Returns the table row of a profile: its name, brokers and protocol, or else why it is invalid.
fn row(name: String) -> Vec<String> {
    let [brokers, security] = match Profile::load(&name) {
        Ok(profile) => {
            let brokers = property(&profile.properties, BROKERS).unwrap_or("-");
            let protocol =
                property(&profile.properties, "security.protocol").unwrap_or("PLAINTEXT");
            [brokers.to_owned(), protocol.to_owned()]
        }
        Err(why) => ["-".to_owned(), why],
    };
    let is_chosen = profiles::variable(profiles::PROFILE_VARIABLE).as_ref() == Some(&name);
    let name = match file::in_use() {
        _ if is_chosen => format!("{name} (VLTAVA_PROFILE)"),
        Some(used) if used == name => format!("{name} (in use)"),
        _ => name,
    };
    vec![name, brokers, security]
}

fn list() -> Result<(), Failure> {
    let rows = Vec::from_iter(file::names().into_iter().map(row));
    say(&if rows.is_empty() {
        "There is no profile yet: 'vltava profiles create NAME HOST:PORT' makes one.\n".to_owned()
    } else {
        tool::table(&["Profile", "Brokers", "Security"], &rows)
    });
    Ok(())
}

/// Formats `properties` as a file in pure ASCII, because Kafka's own tools read it as Latin-1.
fn encode_properties(properties: &Properties) -> String {
    let mut text = String::new();
    for (key, value) in properties {
        let value = value.replace('\\', "\\\\").replace('\n', "\\n").replace('\r', "\\r");
        text += &format!("{key}={value}\n");
    }
    text.encode_utf16()
        .map(|unit| match u8::try_from(unit) {
            Ok(letter @ ..128) => char::from(letter).to_string(),
            _ => format!("\\u{unit:04x}"),
        })
        .collect()
}

/// Writes a new profile that only its owner may read. An existing profile is never overwritten.
fn create(parsed: &Parsed, name: &str, brokers: &str) -> Result<(), Failure> {
    if name.is_empty()
        || !name.chars().all(|letter| letter.is_alphanumeric() || "._-".contains(letter))
    {
        return Err(Failure::misread("a profile's name has letters, digits, '.', '_' and '-'"));
    }

    let folder = file::folder().map_err(Failure::new)?;
    let path = folder.join(format!("{name}{}", file::ENDING));
    let profile = Profile {
        path: path.display().to_string(),
        properties: properties_from_options(parsed, brokers)?,
    };
    // The file will be private, so it may have secrets.
    let is_private = true;
    profile.check(is_private).map_err(|(_, why)| Failure::new(why))?;

    let text = encode_properties(&profile.properties);
    let written = std::fs::create_dir_all(&folder).and_then(|()| {
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
        file.write_all(text.as_bytes())
    });
    written.map_err(|error| match error.kind() {
        std::io::ErrorKind::AlreadyExists => {
            Failure::new(format!("{} exists: edit it, or remove it first", profile.path))
        }
        _ => Failure::new(format!("{}: {error}", profile.path)),
    })?;
    say(&format!(
        "Created the profile {name}. Use it with {}, or export VLTAVA_PROFILE={}.\n",
        Command::new("").option("--profile", name),
        quoted(name)
    ));
    Ok(())
}

/// Reads the password from the file of `--password-file`, or from standard input.
pub(crate) fn read_password(parsed: &Parsed) -> Result<String, Failure> {
    let Some(file) = parsed.value("password-file") else {
        return Err(Failure::misread("--user needs --password-file; - is standard input"));
    };
    // `--password` is short for this option, so the name of the file may be the password, and the
    // error must not repeat it.
    let bytes = user_file::read_settings(if file == "-" { "/dev/stdin" } else { file });
    let text = bytes.ok().and_then(|bytes| encoding::decode(&bytes)).ok_or_else(|| {
        Failure::new("--password-file needs a text file that you can read, or - for standard input")
    })?;
    password_in(&text).map(str::to_owned).map_err(Failure::misread)
}

/// The first line of a password file. Its spaces are a part of the password.
fn password_in(text: &str) -> Result<&str, &'static str> {
    let (password, rest) = text.split_once(['\r', '\n']).unwrap_or((text, ""));
    if !rest.trim().is_empty() {
        return Err("--password-file has several lines, and must have only the password");
    }
    Ok(password)
}

/// Quotes a value for `sasl.jaas.config`.
fn quote_for_jaas(text: &str) -> String {
    let escaped = text.replace('\\', "\\\\").replace('"', "\\\"");
    format!("\"{}\"", escaped.replace('\n', "\\n").replace('\r', "\\r"))
}

/// Returns the client properties that the options of `create` stand for, such as `--tls` and `--user`.
fn properties_from_options(parsed: &Parsed, brokers: &str) -> Result<Properties, Failure> {
    let mut properties = Properties::new();
    let mut set = |key: &str, value: &str| properties.push((key.to_owned(), value.to_owned()));
    set(BROKERS, &guesses::with_ports(brokers));

    let has_tls = parsed.has("tls") || parsed.has("ca");
    let sasl_prefix = if parsed.has("user") { "SASL_" } else { "" };
    set(
        "security.protocol",
        &format!("{sasl_prefix}{}", if has_tls { "SSL" } else { "PLAINTEXT" }),
    );

    if let Some(file) = parsed.value("ca").map(Path::new) {
        let absolute = file.canonicalize().map_err(|error| user_file::refusal(file, &error))?;
        set("ssl.truststore.type", "PEM");
        set("ssl.truststore.location", &absolute.to_string_lossy());
    }
    if let Some(url) = parsed.value("registry") {
        set(registry::URL, url);
    }

    if let Some(user) = parsed.value("user") {
        let password = read_password(parsed)?;
        if password.trim().is_empty() {
            return Err(Failure::misread("--password-file is empty"));
        }
        let mechanism = parsed.value("mechanism").unwrap_or("SCRAM-SHA-512").to_uppercase();
        let module = if mechanism == "PLAIN" { "plain.Plain" } else { "scram.Scram" };
        let login =
            format!("username={} password={}", quote_for_jaas(user), quote_for_jaas(&password));
        set("sasl.mechanism", &mechanism);
        set("sasl.jaas.config", &format!("{MODULES}.{module}LoginModule required {login};"));
        if parsed.has("registry") {
            set("basic.auth.credentials.source", "USER_INFO");
            set("basic.auth.user.info", &format!("{user}:{password}"));
        }
    }

    // `--set` overrides what the other options have chosen.
    let overrides =
        tool::properties_in(&Vec::from_iter(parsed.values("set").iter().map(String::as_str)));
    properties.retain(|(key, _)| property(&overrides, key).is_none());
    check_password_is_private(&properties)?;
    properties.extend(overrides);

    // A profile is used from any folder, so make the paths of stores absolute.
    for (key, file) in &mut properties {
        if key.ends_with(".location")
            && Path::new(file).exists()
            && let Ok(path) = std::path::absolute(&file)
        {
            *file = path.display().to_string();
        }
    }
    // A schema registry over HTTPS gets the same trust store and key store, unless it has its own.
    properties.extend(stores_for_registry(&properties));
    Ok(properties)
}

/// Fails if the properties that the options have `chosen` would send the password to another machine
/// in clear text. A user consents by giving the deciding property with `--set`, so that it is not
/// among them.
fn check_password_is_private(chosen: &Properties) -> Result<(), Failure> {
    let has = |key: &str, value: &str| property(chosen, key) == Some(value);
    let addresses = |key: &str| list_items(property(chosen, key).unwrap_or_default());

    let has_remote_broker = addresses(BROKERS).any(|it| !is_loopback(split_authority(it).0));
    if has("security.protocol", "SASL_PLAINTEXT")
        && has("sasl.mechanism", "PLAIN")
        && has_remote_broker
    {
        return Err(Failure::new(
            "PLAIN would send the password to the brokers in clear text. Add --tls or --ca, or allow it with \
             --set security.protocol=SASL_PLAINTEXT",
        ));
    }

    let is_registry_exposed =
        addresses(registry::URL).filter_map(Url::parse).any(|url| url.is_exposed());
    if has("basic.auth.credentials.source", "USER_INFO") && is_registry_exposed {
        return Err(Failure::new(
            "the password would go to the registry in clear text. Use https://, or allow it with \
             --set basic.auth.credentials.source=USER_INFO",
        ));
    }
    Ok(())
}

/// Returns the brokers' trust store and key store as settings for the schema registry, if it uses
/// HTTPS. A store that the registry already has is left out.
fn stores_for_registry(properties: &Properties) -> Properties {
    let has_tls = property(properties, registry::URL)
        .is_some_and(|url| url.to_lowercase().contains("https:"));
    if !has_tls {
        return Properties::new();
    }

    let for_registry = |key: &str| format!("schema.registry.{key}");
    let mut added = Properties::new();
    for store in ["ssl.truststore.", "ssl.key"] {
        if properties.iter().any(|(key, _)| key.starts_with(&for_registry(store))) {
            continue;
        }
        let settings = properties.iter().filter(|(key, _)| key.starts_with(store));
        for (key, value) in settings {
            added.push((for_registry(key), value.clone()));
        }
    }
    added
}

/// Connects to each broker and to the schema registry of a profile, and prints what it finds.
async fn test(name: &str) -> Result<(), Failure> {
    let profile = Profile::load(name).map_err(Failure::new)?;
    if let Some(brokers) = property(&profile.properties, BROKERS) {
        let mut cluster =
            tool::cluster(brokers, &profile.properties, "profiles")?.within(ANSWER_MAX);
        let may_create = false;
        let metadata = cluster.metadata(None, may_create).await?;
        // Connect to each broker: the bootstrap address can work while the advertised ones do not.
        for broker in &metadata.brokers {
            cluster.node(broker.node_id).await.map_err(|error| {
                let why = format!("broker {} cannot be reached: {error}", broker.node_id);
                let advice = client_config::advice_for_refusal(&error)
                    .unwrap_or("Check its advertised.listeners");
                Failure::new(format!("{why}. {advice}"))
            })?;
        }
        let brokers = counted(metadata.brokers.len(), "broker");
        let topics = counted(metadata.topics.len(), "topic");
        let id = metadata.cluster_id.unwrap_or_default();
        say(&format!("The cluster {id} answers. It has {brokers}, and you may see {topics}.\n"));
    }

    if registry::is_named(&profile.properties) {
        let catalog = registry::catalog(&profile.registry_properties())?;
        let asked = catalog.source.call("GET", "/subjects", None).await;
        asked.map_err(|why| Failure::new(format!("the schema registry: {why}")))?;
        say("The schema registry answers.\n");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_leaves_the_machine_in_clear_text_only_with_consent() {
        let plain = "security.protocol=SASL_PLAINTEXT sasl.mechanism=PLAIN";
        let basic = "basic.auth.credentials.source=USER_INFO";
        for (chosen, is_accepted) in [
            (format!("bootstrap.servers=localhost:1,a.test:1 {plain}"), false),
            (format!("bootstrap.servers=localhost:1,[::1]:1 {plain}"), true),
            ("bootstrap.servers=a.test:1 sasl.mechanism=PLAIN".to_owned(), true),
            (format!("schema.registry.url=http://a.test {basic}"), false),
            (format!("schema.registry.url=https://a.test {basic}"), true),
            ("schema.registry.url=http://a.test".to_owned(), true),
        ] {
            let properties = tool::properties_in(&Vec::from_iter(chosen.split(' ')));
            assert_eq!(check_password_is_private(&properties).is_ok(), is_accepted, "{chosen}");
        }
    }

    #[test]
    fn a_password_file_has_one_password() {
        assert_eq!(password_in(" a b \r\n  \n"), Ok(" a b "));
        assert!(["a\nb", "\na"].iter().all(|text| password_in(text).is_err()));
    }
}
