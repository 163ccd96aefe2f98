//! `vltava master-keys`: makes, wraps and checks the master keys with which topics are encrypted.
//! To *wrap* a key is to have HashiCorp Vault encrypt it, so that the key file alone is of no use.
//!
//! No wrapped key is printed or written before Vault has unwrapped it again.

use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::command::{self, FAILED, Failure, counted};
use vltava_config::master_key;
use vltava_log::encryption::MasterKeys;
use vltava_network::vault::{Vault, unwrap_keys};
use vltava_protocol::random;
use vltava_tools::argparse::Parsed;
use vltava_tools::help::commands::security::MASTER_KEYS as TOOL;
use vltava_tools::key_file::{Settings, open, vault_settings};
use vltava_tools::say;

/// Runs the command and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    command::execute(&TOOL, args, async |parsed| {
        let words: Vec<_> = parsed.arguments.iter().map(String::as_str).collect();
        match (&words[..], parsed.has("wrap"), parsed.value("to")) {
            (["new", name], _, None) => new(name, parsed).await,
            (["wrap", file], false, Some(to)) => wrap_file(file, to, parsed).await,
            (["check", file], false, None) => check(file, parsed),
            _ => Err(Failure::misread("say new NAME [--wrap], wrap FILE --to FILE, or check FILE")),
        }
    })
}

fn settings(parsed: &Parsed) -> Result<Settings, String> {
    vault_settings(parsed.value("vault-config"))
}

/// Prints a new random key as a line for the key file.
async fn new(name: &str, parsed: &Parsed) -> Result<i32, Failure> {
    let is_plain =
        name.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-".contains(letter));
    if !is_plain || master_key(name).is_none() {
        return Err(Failure::misread(
            "a name has letters, digits, '.', '_' and '-', and is not none",
        ));
    }

    let key = [random::entropy(), random::entropy()].concat();
    let text = if parsed.has("wrap") {
        wrap(&settings(parsed).map_err(Failure::new)?, &key).await.map_err(Failure::new)?
    } else {
        STANDARD.encode(key)
    };

    let mut out = std::io::stdout().lock();
    let written = writeln!(out, "{name} = {text}").and_then(|()| out.flush());
    written.map(|()| 0).map_err(|error| Failure::new(format!("cannot write the key: {error}")))
}

/// Has Vault wrap `key`, and checks that it unwraps to the same key.
async fn wrap(settings: &Settings, key: &[u8]) -> Result<String, String> {
    let text =
        Vault::shared(settings)?.wrap_key(key).await.map_err(|failure| failure.to_string())?;
    match unwrap_keys(settings, std::slice::from_ref(&text)).await.pop() {
        Some(Ok(unwrapped)) if unwrapped == key => Ok(text),
        Some(Err(failure)) => Err(format!("the wrapped key cannot be checked: {failure}")),
        _ => Err("Vault unwraps another key than it was given".to_owned()),
    }
}

/// Escapes the characters that have a meaning in a properties file.
fn escape_property_name(name: &str) -> String {
    let mut escaped = String::new();
    for letter in name.chars() {
        if " =:#!\\".contains(letter) {
            escaped.push('\\');
        }
        escaped.push(letter);
    }
    escaped
}

/// Wraps each key of the key file `from`, and writes the wrapped keys into the new file `to`. Then
/// reads that file back, and fails unless it gives the same keys.
async fn wrap_file(from: &str, to: &str, parsed: &Parsed) -> Result<i32, Failure> {
    // The settings for reaching Vault, which `open` needs for the wrapped keys in a file.
    let settings = settings(parsed).map_err(Failure::new)?;
    let keys = open(from, || Ok(settings.clone())).map_err(Failure::new)?.all_keys();
    let mut text = String::new();
    for (name, key) in &keys {
        let key = key.as_ref().map_err(|error| Failure::new(error.to_string()))?;
        let wrapped = wrap(&settings, key).await.map_err(Failure::new)?;
        text.push_str(&format!("{} = {wrapped}\n", escape_property_name(name)));
    }

    create_private_file(to, &text)
        .map_err(|error| Failure::new(format!("cannot create {to}: {error}")))?;

    if open(to, || Ok(settings.clone())).map_err(Failure::new)?.all_keys() != keys {
        return Err(Failure::new(format!("{to} does not give the keys of {from}: do not use it")));
    }
    say(&format!("{to} has {}\n", counted(keys.len(), "wrapped key")));
    Ok(0)
}

/// Writes and syncs a new file that only its owner may read. Fails if the file exists.
fn create_private_file(path: &str, text: &str) -> std::io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

/// Prints the state of each key in the file. Fails if Vault does not unwrap one of them.
fn check(path: &str, parsed: &Parsed) -> Result<i32, Failure> {
    let file = open(path, || settings(parsed)).map_err(Failure::new)?;
    let wrapped = MasterKeys::new(file.clone()).wrapped();

    for name in file.all_keys().keys() {
        let state = match wrapped.iter().find(|key| key.name == *name) {
            None => "not wrapped".to_owned(),
            Some(key) => key.problem.clone().unwrap_or_else(|| {
                let version = key.text.split(':').nth(1).unwrap_or_default();
                format!("wrapped by {version}, and Vault unwraps it")
            }),
        };
        say(&format!("{name}: {state}\n"));
    }
    Ok(if wrapped.iter().all(|key| key.is_held) { 0 } else { FAILED })
}
