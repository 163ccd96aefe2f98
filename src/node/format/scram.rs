//! Parses the argument of `--add-scram`, such as
//! `SCRAM-SHA-256=[name=alice,password=alice-secret]`.

use std::collections::BTreeMap;

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

use super::Failure;
use vltava_config::user_file;
use vltava_network::sasl::scram::Mechanism;
use vltava_protocol::encoding::{self, NotText};
use vltava_protocol::wire::stored::metadata::{MetadataRecord, UserScramCredentialRecord};

/// Decodes like Java: the padding may be missing.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// Parses an `--add-scram` argument into a SCRAM credential record.
pub(super) fn record(argument: &str) -> Result<MetadataRecord, Failure> {
    let Some((name, rest)) = argument.split_once('=') else {
        return Err(terse("--add-scram takes MECHANISM=[...]"));
    };
    let Some(mechanism) = Mechanism::from_name(name) else {
        return Err(terse(format!("The add-scram mechanism {name} is not supported.")));
    };
    credential(mechanism, &mut parse_settings(rest)?)
}

/// Parses `[key=value,…]`. A value may be in double quotes.
fn parse_settings(text: &str) -> Result<BTreeMap<String, String>, Failure> {
    let Some(text) = text.strip_prefix('[') else {
        return Err(terse("Expected configuration string to start with ["));
    };
    let Some(text) = text.strip_suffix(']') else {
        return Err(terse("Expected configuration string to end with ]"));
    };

    let mut settings = BTreeMap::new();
    for pair in text.split(',') {
        let Some((key, value)) = pair.split_once('=') else {
            return Err(terse(
                "--add-scram takes K=V between commas, so a password cannot have a comma",
            ));
        };
        let value =
            value.strip_prefix('"').and_then(|value| value.strip_suffix('"')).unwrap_or(value);
        settings.insert(key.to_owned(), value.to_owned());
    }
    Ok(settings)
}

/// Builds the record of a user from either a `password`, or a `saltedpassword` with its `salt`.
///
/// It takes the settings that it knows out of `settings`, and fails if any others are left.
fn credential(
    mechanism: Mechanism,
    settings: &mut BTreeMap<String, String>,
) -> Result<MetadataRecord, Failure> {
    let Some(name) = settings.remove("name") else {
        return Err(terse("You must supply 'name' to add-scram"));
    };
    let salt = settings.remove("salt").map(|text| decode("salt", &text)).transpose()?;
    let iterations = parse_iterations(mechanism, settings.remove("iterations"))?;
    let password = match settings.remove("password-file") {
        Some(path) => Some(read_password(&path)?),
        None => settings.remove("password"),
    };
    let salted = settings
        .remove("saltedpassword")
        .map(|text| decode("saltedPassword", &text))
        .transpose()?;

    // A password wins over a salted one. The messages of Kafka's tool are kept where it has one.
    let (salt, salted) = match (password, salted, salt) {
        (Some(password), _, _) if password.is_empty() => {
            return Err(Failure::new("Empty key"));
        }
        (Some(password), _, salt) => {
            let salt = salt.unwrap_or_else(random_salt);
            let salted = mechanism.salted_password(&password, &salt, iterations.unsigned_abs());
            (salt, salted)
        }
        (None, None, _) => {
            return Err(terse("--add-scram needs 'password' or 'saltedpassword'"));
        }
        (None, Some(_), None) => {
            return Err(terse("--add-scram needs the 'salt' of a 'saltedpassword'"));
        }
        (None, Some(salted), Some(salt)) => (salt, salted),
    };
    if !settings.is_empty() {
        let unknown: Vec<_> = settings.keys().map(String::as_str).collect();
        return Err(terse(format!("Unknown SCRAM configurations: {}", unknown.join(", "))));
    }

    let credential = mechanism.credential(&salt, &salted, iterations);
    Ok(MetadataRecord::UserScramCredential(UserScramCredentialRecord {
        name,
        mechanism: mechanism.id(),
        salt: credential.salt,
        stored_key: credential.stored_key,
        server_key: credential.server_key,
        iterations,
        ..Default::default()
    }))
}

/// Reads the first line of a file, or of the standard input for `-`. Unlike an argument, that is not shown in the list
/// of processes.
fn read_password(path: &str) -> Result<String, Failure> {
    let bytes = if path == "-" {
        user_file::read_up_to(std::io::stdin(), user_file::SETTINGS_BYTES_MAX)
    } else {
        user_file::read(path)
    };
    let unread = |why: String| terse(format!("The password-file {path} cannot be read: {why}"));
    let bytes = bytes.map_err(|error| unread(error.to_string()))?;
    let text = encoding::decode(&bytes).ok_or_else(|| unread(NotText.to_string()))?;
    Ok(text.lines().next().unwrap_or_default().to_owned())
}

/// Parses the number of iterations, and checks it against the limits of `mechanism`. The default is
/// its minimum.
fn parse_iterations(mechanism: Mechanism, text: Option<String>) -> Result<i32, Failure> {
    let Some(text) = text else { return Ok(mechanism.min_iterations()) };
    let Ok(iterations) = text.trim().parse::<i32>() else {
        return Err(terse(format!("Failed to parse iterations count: {text}")));
    };

    let name = mechanism.name().replace('-', "_");
    let min = mechanism.min_iterations();
    let max = mechanism.max_iterations();
    if iterations < min {
        return Err(terse(format!("{name} needs at least {min} iterations")));
    }
    if iterations > max {
        return Err(terse(format!("{name} takes at most {max} iterations")));
    }
    Ok(iterations)
}

fn decode(what: &str, text: &str) -> Result<Vec<u8>, Failure> {
    BASE64
        .decode(text)
        .map_err(|_| terse(format!("Failed to decode given {what}: it is not base64")))
}

/// A salt of letters and digits, as Kafka's are, so that it is readable in a dump.
fn random_salt() -> Vec<u8> {
    const SYMBOLS: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";
    let mut salt = vec![0; 26];
    getrandom::fill(&mut salt).expect("the system has a source of randomness");
    for byte in &mut salt {
        *byte = SYMBOLS[usize::from(*byte % 32)];
    }
    salt
}

fn terse(message: impl Into<String>) -> Failure {
    Failure::Terse(message.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_can_come_from_a_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "secret\n").unwrap();
        let user =
            |password: &str| record(&format!("SCRAM-SHA-512=[name=a,salt=c2FsdA,{password}]")).ok();
        let from_file = user(&format!("password-file={}", file.path().display()));
        assert!(from_file.is_some() && from_file == user("password=secret"));
    }
}
