//! `vltava schemas`: the schemas of a registry, through Confluent's interface, so that it serves any such
//! registry. Vltava's own routes are only shortcuts. `look` reads, `change` writes, and `transfer` moves all
//! schemas to a file and back. `listing` finds out which schemas there are.

mod change;
mod listing;
mod look;
mod transfer;

use serde_json::Value;

use super::command::{self, FAILED, Failure, UNANSWERED};
use vltava_schemas::catalog::{Catalog, Refusal, Source as _};
use vltava_tools::argparse::Parsed;
use vltava_tools::clients::registry::{self, Registry};
use vltava_tools::clients::registry_choice;
use vltava_tools::help::commands::schemas::SCHEMAS as TOOL;
use vltava_tools::{guesses, output, profiles, say, tool, user_file};

/// The options that only some commands have, with those commands.
const COMMANDS_BY_OPTION: [(&str, &[&str]); 11] = [
    ("deleted", &["list"]),
    ("id", &["show"]),
    ("file", &["diff"]),
    ("type", &["check", "register", "diff"]),
    ("reference", &["check", "register", "diff"]),
    ("normalize", &["check", "register"]),
    ("permanent", &["delete"]),
    ("set", &["level", "mode"]),
    ("unset", &["level", "mode"]),
    ("force", &["mode", "export"]),
    ("accept-mask-changes", &["register"]),
];
/// How many entries of a list are asked for at once.
const PAGE: usize = 250;
/// The version number that stands for the latest version.
const LATEST: i64 = -1;

/// The result of a `vltava schemas` command, as JSON and as text.
struct Outcome {
    json: Value,
    text: String,
    code: i32,
}

impl Outcome {
    const fn new(json: Value, text: String) -> Self {
        Self { json, text, code: 0 }
    }
}

/// The registry and the options of one run.
struct Run<'a> {
    catalog: Catalog<Registry>,
    parsed: &'a Parsed,
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        Self { code: if refusal.status == 0 { UNANSWERED } else { FAILED }, why: refusal.message }
    }
}

/// Runs the command and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    command::execute(&TOOL, args, async |parsed| {
        let outcome = Run { catalog: connect(parsed).await?, parsed }.command().await?;
        let text = if parsed.has("json") { format!("{}\n", outcome.json) } else { outcome.text };

        // Other output may end early, as in a pipe to `head`, but a part of an export is worthless.
        if parsed.arguments.first().is_some_and(|command| command == "export") {
            output::say_all(&text)
                .map_err(|error| Failure::new(format!("the output is cut off: {error}")))?;
        } else {
            say(&text);
        }
        Ok(outcome.code)
    })
}

/// Creates the client of the registry that the options name. If they name only brokers, it looks for
/// the registry of those brokers on this machine.
async fn connect(parsed: &Parsed) -> Result<Catalog<Registry>, Failure> {
    let mut properties = match parsed.value("command-config") {
        Some(path) => tool::read_properties(path).map_err(|thrown| {
            Failure::misread(format!(
                "the properties cannot be read: {}",
                Failure::from(thrown).why
            ))
        })?,
        None => tool::Properties::new(),
    };
    if let Some(url) = parsed.value("registry") {
        properties.push((registry::URL.to_owned(), url.to_owned()));
    }

    let in_file = tool::property(&properties, profiles::BROKERS).map(str::to_owned);
    let brokers = in_file.or_else(|| profiles::variable(profiles::BROKERS_VARIABLE));
    if let Some(brokers) = brokers
        && !registry::is_named(&properties)
    {
        let mut client = properties.clone();
        client.push((profiles::BROKERS.to_owned(), guesses::with_ports(&brokers)));
        let local = registry_choice::on_this_machine(&client, &properties).await?;
        // The user's own properties come last, and so override those that were found.
        properties = [local, properties].concat();
    }
    registry::catalog(&properties).map_err(|thrown| Failure::misread(thrown.message))
}

/// All versions in the registry that `properties` name. Deleted ones count: old records still have their ids.
pub(super) async fn every_version(
    parsed: &Parsed,
    properties: &tool::Properties,
) -> Result<Vec<Value>, Failure> {
    let run = Run { catalog: registry::catalog(properties)?, parsed };
    Ok(run.inventory(run.outline().await?.as_ref()).await?.versions.into_values().collect())
}

/// The text of a file, or for `-` of the standard input.
fn read(path: &str) -> Result<String, Failure> {
    Ok(user_file::read_text(if path == "-" { "/dev/stdin" } else { path })?)
}

/// The number of a version; −1 is the latest.
fn version(text: &str) -> Result<i64, Failure> {
    let number = if text == "latest" {
        Some(LATEST)
    } else {
        text.parse().ok().filter(|number| *number > 0)
    };
    number.ok_or_else(|| {
        Failure::misread(format!("'{text}' is not a version: use a number, or latest"))
    })
}

/// A JSON string without its quotes, or any other value as JSON.
fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// The format of a described schema.
fn kind(described: &Value) -> &str {
    described["schemaType"].as_str().unwrap_or("AVRO")
}

/// Turns a "not found" response into `None`.
fn optional(answer: Result<Value, Refusal>) -> Result<Option<Value>, Refusal> {
    match answer {
        Err(refusal) if refusal.is_missing() => Ok(None),
        answer => answer.map(Some),
    }
}

impl Run<'_> {
    /// Checks that the options fit the sub-command, and runs it.
    async fn command(&self) -> Result<Outcome, Failure> {
        let words: Vec<&str> = self.parsed.arguments.iter().map(String::as_str).collect();
        let name = words.first().copied().unwrap_or_default();
        if let Some((option, commands)) = COMMANDS_BY_OPTION
            .iter()
            .find(|(option, commands)| self.parsed.has(option) && !commands.contains(&name))
        {
            return Err(Failure::misread(format!(
                "--{option} is for {}",
                command::list(*commands)
            )));
        }
        // A script's unset variable must not turn a change of one subject into one of the whole registry.
        if name != "list" && words.contains(&"") {
            return Err(Failure::misread("an argument is empty"));
        }

        // The optional arguments after the sub-command. Those after a subject are versions.
        let [first, second, third] = [1, 2, 3].map(|index| words.get(index).copied());
        match words[..] {
            ["list"] | ["list", _] => self.list(first).await,
            ["show"] if self.parsed.has("id") => self.show_id().await,
            ["show", subject] | ["show", subject, _] if !self.parsed.has("id") => {
                self.show(subject, second).await
            }
            ["masks", topic] => self.masks(topic).await,
            ["history", subject] => self.history(subject).await,
            ["diff", subject, ..] if words.len() <= 4 => self.diff(subject, second, third).await,
            ["check", subject, file] => self.check(subject, file).await,
            ["register", subject, file] => self.register(subject, file).await,
            ["delete", subject] | ["delete", subject, _] => self.delete(subject, second).await,
            ["level"] | ["level", _] => self.setting(&change::LEVEL, first).await,
            ["mode"] | ["mode", _] => self.setting(&change::MODE, first).await,
            ["export"] | ["export", _] => self.export(first).await,
            ["import", file] => self.import(file).await,
            _ => Err(Failure::misread("unknown command: see --help")),
        }
    }

    async fn get(&self, target: &str) -> Result<Value, Refusal> {
        self.catalog.source.call("GET", target, None).await
    }

    /// Reads a whole list page by page, since registries truncate long lists. `target` must have a query string.
    async fn get_all(&self, target: &str) -> Result<Vec<Value>, Refusal> {
        let mut entries = Vec::new();
        loop {
            let page = self.get(&format!("{target}&offset={}&limit={PAGE}", entries.len())).await?;
            let Value::Array(page) = page else {
                return Err(Refusal::invalid(format!("the answer to {target} is not a list")));
            };
            let Some(first) = page.first() else { return Ok(entries) };

            // Some registries ignore the offset, and return the list from its start again. If they
            // obey the limit, the rest of the list comes only with a higher one.
            if entries.first() == Some(first) {
                return if entries.len() == PAGE {
                    self.get_whole(target).await
                } else {
                    Ok(entries)
                };
            }
            entries.extend(page);
        }
    }

    /// Reads a list in one request, from a registry that cannot page.
    async fn get_whole(&self, target: &str) -> Result<Vec<Value>, Refusal> {
        match self.get(&format!("{target}&limit={}", i32::MAX)).await? {
            Value::Array(entries) => Ok(entries),
            _ => Err(Refusal::invalid(format!("the answer to {target} is not a list"))),
        }
    }
}
