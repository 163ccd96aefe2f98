//! The spellings that people guess from other programs, such as `topics list`, `-t` and `-o json`.
//!
//! A guess is accepted only where it can mean just one thing. Under Kafka's names (`is_kafkas`: the tool
//! was started as one of Kafka's scripts) nothing is guessed, so that scripts get Kafka's answers.

use crate::convention::is_kafkas;
use crate::help::{Opt, Program, Takes};
use vltava_protocol::amounts::Unit;
use vltava_protocol::types::Address;

const LETTERS: [(&str, &str); 3] = [("-t", "topic"), ("-g", "group"), ("-c", "command-config")];
/// The options that choose a cluster and a login.
pub(crate) const CONNECTION: [&str; 5] =
    ["-b", "--bootstrap-server", "--profile", "-c", "--command-config"];
const SINGULARS: [&str; 9] = [
    "topic",
    "acl",
    "profile",
    "schema",
    "table",
    "group",
    "consumer-group",
    "share-group",
    "streams-group",
];
const DEFAULT_PORT: u16 = 9092;

/// Normalizes the words after `vltava`: the command comes first and has its proper name, and any
/// connection options that stood before it follow it.
pub fn in_order(mut words: &[String]) -> Vec<String> {
    if is_kafkas() {
        return words.to_vec();
    }

    let mut connection_options = take_connection(&mut words);
    let Some((command, mut rest)) = words.split_first() else { return Vec::new() };
    let has = |action: &str| rest.iter().any(|word| word.trim_start_matches('-') == action);
    let mut line = vec![match command.as_str() {
        // `groups` can only list, so anything else must mean `consumer-groups`.
        "group" | "groups" if has("describe") && !has("list") => "consumer-groups".to_owned(),
        "group" if !has("list") => "consumer-groups".to_owned(),
        singular if SINGULARS.contains(&singular) => format!("{singular}s"),
        other => other.to_owned(),
    }];

    // These two have sub-commands, after which the connection options must stand.
    if matches!(command.as_str(), "cluster" | "takeover") {
        connection_options.extend(take_connection(&mut rest));
        if let Some((verb, more)) = rest.split_first().filter(|(word, _)| !word.starts_with('-')) {
            line.push(verb.clone());
            rest = more;
        }
    }
    [&line, &connection_options, rest].concat()
}

/// Takes the options of [`CONNECTION`] from the beginning of `words`.
pub(crate) fn take_connection(words: &mut &[String]) -> Vec<String> {
    let mut taken = Vec::new();
    while let Some(word) = words.first() {
        let (flag, count) = word.split_once('=').map_or((word.as_str(), 2), |(flag, _)| (flag, 1));
        match words.split_at_checked(count) {
            Some((option, rest)) if CONNECTION.contains(&flag) => {
                taken.extend_from_slice(option);
                *words = rest;
            }
            _ => break,
        }
    }
    taken
}

/// The option that a letter stands for, if the command has not declared that letter.
pub(crate) fn letter(program: &Program, flag: &str) -> Option<&'static Opt> {
    if is_kafkas() || program.flag(flag).is_some() {
        return None;
    }
    let (_, name) = LETTERS.iter().find(|(letter, _)| *letter == flag)?;
    program.option(name)
}

/// Returns the option `--json` if `word` begins `-o json`, `--output json` or `--format json`. If the
/// value is a separate word, consumes it from `rest`.
pub(crate) fn json(
    program: &Program,
    word: &str,
    rest: &mut std::slice::Iter<'_, String>,
) -> Option<&'static Opt> {
    if is_kafkas() {
        return None;
    }
    let option = program.option("json")?;
    let mut flags =
        ["-o", "--output", "--format"].into_iter().filter(|flag| program.flag(flag).is_none());
    match flags.find_map(|flag| word.strip_prefix(flag))? {
        "=json" | "json" => Some(option),
        "" if rest.as_slice().first()? == "json" => {
            rest.next();
            Some(option)
        }
        _ => None,
    }
}

/// Returns the action that a word without dashes names, as in `topics list`, unless the line
/// already has an action. `has` tells whether an option was given.
pub(crate) fn action(
    program: &Program,
    word: &str,
    has: impl Fn(&str) -> bool,
) -> Option<&'static Opt> {
    let is_action = |option: &&Opt| {
        option.group == Some("action")
            || (option.group.is_none() && option.is_required && option.takes() == Takes::Nothing)
    };
    if is_kafkas() || program.all_options().filter(is_action).any(|option| has(option.name())) {
        return None;
    }
    program.option(word).filter(|option| is_action(option) && option.takes() == Takes::Nothing)
}

/// Returns the option whose value a bare word is, as in `topics --describe orders`, unless the line
/// already says what to act on. `has` tells whether an option was given.
pub(crate) fn subject(
    program: &Program,
    word: &str,
    has: impl Fn(&str) -> bool,
) -> Option<&'static str> {
    let name = match program.names().next()? {
        "topics"
        | "get-offsets"
        | "console-producer"
        | "console-consumer"
        | "console-share-consumer" => "topic",
        "consumer-groups" | "share-groups" | "streams-groups" => "group",
        _ => return None,
    };
    let rivals =
        [name, "list", "topic-id", "topic-partitions", "include", "all-groups", "validate-regex"];
    // The word may rather be an address, a setting, or the value of a switch.
    let is_other = word.contains([':', '=']) || matches!(word, "" | "true" | "false");
    if is_kafkas() || is_other || rivals.into_iter().any(has) {
        return None;
    }
    Some(name)
}

/// The value of an option as the tool reads it: with plain numbers, and with a port for each broker.
pub(crate) fn value(option: &Opt, text: String) -> String {
    if option.flags().any(|flag| flag == "-b") {
        return with_ports(&text);
    }
    // The placeholder in the help gives the unit.
    match option.value().map(|placeholder| placeholder.trim_matches(['[', ']'])) {
        Some("MS") => Unit::Millis.convert(text),
        Some("SECONDS") => Unit::Seconds.convert(text),
        Some("BYTES") => Unit::Bytes.convert(text),
        _ => text,
    }
}

/// A list of brokers, with Kafka's usual port for those without one.
pub fn with_ports(brokers: &str) -> String {
    crate::tool::joined(brokers.split(',').map(with_default_port))
}

fn with_default_port(entry: &str) -> String {
    let host = entry.trim();
    let with_port = format!("{host}:{DEFAULT_PORT}");
    // A number alone is rather a port.
    let is_host = host.ends_with(']')
        || (!host.contains(':') && !host.bytes().all(|byte| byte.is_ascii_digit()));
    if is_host && !is_kafkas() && Address::parse(&with_port).is_ok() {
        with_port
    } else {
        entry.to_owned()
    }
}

/// Refuses a switch such as `--execute=false`, which Kafka's parser takes for `--execute`.
pub(crate) fn check_switch(option: &Opt, value: Option<&str>) -> Result<(), String> {
    let is_no = value
        .is_some_and(|text| ["false", "no", "off", "0"].contains(&text.to_lowercase().as_str()));
    if is_no && !is_kafkas() {
        Err(format!("--{} takes no value: leave it out to turn it off.", option.name()))
    } else {
        Ok(())
    }
}

/// Names a word that no option takes. After an option it may be the rest of a password, so it is not repeated.
pub(crate) fn stray(word: &str, after: Option<&str>) -> String {
    match after {
        Some(option) => format!("A word after --{option} belongs to no option"),
        None if word.chars().all(char::is_alphabetic) => format!("'{word}' follows no option"),
        None => "A word before the options belongs to none".to_owned(),
    }
}
