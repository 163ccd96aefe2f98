//! `vltava server FILE`: runs a node until it is told to stop.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;

use super::argparse::{Parsed, Stop};
use super::log_writer::start_logging;
use super::{complain, say};
use crate::cli::help::SERVER;
use vltava_config::{Config, Sources, resolve_references};
use vltava_network::dependency::remember_refusals;
use vltava_node::joining::FirstStart;
use vltava_protocol::error::Error;
use vltava_runtime::system::system;

/// The default filter of a server's log.
pub(super) const LOG: &str = "info,sled=warn,actix=warn";

/// Runs the node until it is told to stop, and returns the exit code.
pub(super) fn run(arguments: &[String]) -> i32 {
    run_with(arguments, |config| serve(config, FirstStart::default(), LOG, |_| {}))
}

/// Like [`run`], but `serve` runs the node once its configuration is loaded.
pub(super) fn run_with(arguments: &[String], serve: fn(Config) -> i32) -> i32 {
    if !super::dev_cluster::end_with_parent() {
        complain("vltava server: the vltava dev that has started this node is gone\n");
        return 1;
    }

    let parsed = match parse(arguments) {
        Ok(parsed) => parsed,
        Err(stop) => return unparsed(stop),
    };
    match load(&parsed) {
        Ok(config) if parsed.has("print-tree") => {
            say(&vltava_node::tree::describe(&config));
            0
        }
        Ok(config) => serve(config),
        Err(error) => {
            complain(&format!("vltava server: {error}\n"));
            1
        }
    }
}

/// Runs a node, calls `ready` when it serves, and returns the exit code. Without `RUST_LOG` the log filter is `log`.
pub(super) fn serve(
    config: Config,
    first: FirstStart,
    log: &str,
    ready: impl FnOnce(&vltava_node::Running) + 'static,
) -> i32 {
    serve_with_advice(config, first, log, ready, |_| "")
}

/// Starts logging, runs a node until it is told to stop, and returns the exit code.
///
/// `first_start` has what a node that formats itself needs, `log_filter` is the default log filter,
/// and `ready` is called once the node serves. `advice` returns the text to print after the error
/// that ends the node.
pub(super) fn serve_with_advice(
    config: Config,
    first_start: FirstStart,
    log_filter: &str,
    ready: impl FnOnce(&vltava_node::Running) + 'static,
    advice: fn(&Error) -> &'static str,
) -> i32 {
    start_logging(log_filter, config.logging_format() == "json");
    for note in config.notes() {
        tracing::info!("{note}");
    }
    for warning in config.warnings() {
        tracing::warn!("{warning}");
    }
    #[cfg(feature = "otel")]
    if let Err(error) = start_traces() {
        // Only warn: tracing variables are often set machine-wide, and a node works without traces.
        tracing::warn!("requests are not traced: {error}");
    }

    system().start_returning_free_memory();
    let outcome = vltava_node::run(config, first_start, Box::new(ready));
    #[cfg(feature = "otel")]
    vltava_observers::traces::stop();
    match outcome {
        Ok(()) => 0,
        Err(error) => {
            complain(&format!("vltava: {error}{}\n", advice(&error)));
            1
        }
    }
}

#[cfg(feature = "otel")]
fn start_traces() -> Result<(), Error> {
    if let Some(collector) =
        vltava_observers::traces::start(&variables()?).map_err(Error::Config)?
    {
        tracing::info!(collector, "requests are traced");
    }
    Ok(())
}

/// Prints why one of the server's own commands does not start, and returns the exit code.
pub(super) fn unparsed(stop: Stop) -> i32 {
    stop.report(2)
}

/// Parses the command line of `vltava server`, which names exactly one file.
pub(super) fn parse(arguments: &[String]) -> Result<Parsed, Stop> {
    if arguments.iter().any(|argument| matches!(argument.as_str(), "-daemon" | "--daemon")) {
        return Err(SERVER.wrong("only server-start takes -daemon, as its first word"));
    }
    let parsed = SERVER.parse(arguments)?;
    match parsed.arguments.as_slice() {
        [_] => Ok(parsed),
        [] => Err(SERVER.wrong("the server.properties of the node is missing")),
        _ => Err(SERVER
            .wrong("one file only; each setting needs --override, and quotes if it has spaces")),
    }
}

/// Loads the configuration from the file, the environment and the overrides.
fn load(parsed: &Parsed) -> Result<Config, Error> {
    let file = parsed.arguments.first().map(Path::new);
    let overrides = parsed.values("override").to_vec();
    let sources = Sources { file, variables: variables()?, overrides };
    remember_refusals(&sources.settings_without_vault().unwrap_or_default());
    let config = with_accepted_secret_id(|| sources.load())?;
    sources.keep_for(config.originals(), None);
    Ok(config)
}

/// Resolves the references in the settings of a node that is about to start, as `server` does for its file. Returns
/// the warnings.
pub(super) fn resolve(
    settings: &mut BTreeMap<String, String>,
    variables: &BTreeMap<String, String>,
) -> Result<Vec<String>, Error> {
    let written = settings.clone();
    remember_refusals(&written);
    let warnings = with_accepted_secret_id(|| {
        settings.clone_from(&written);
        resolve_references(settings, variables).map_err(Error::Config)
    })?;
    Sources { variables: variables.clone(), ..Sources::default() }
        .keep_for(settings, Some(written));
    Ok(warnings)
}

/// Repeats `load` while Vault refuses the secret id. If the process ended, its supervisor would only restart it.
fn with_accepted_secret_id<T>(mut load: impl FnMut() -> Result<T, Error>) -> Result<T, Error> {
    let mut last_message = String::new();
    loop {
        match load() {
            Err(error) if vltava_network::vault::refuses_secret_id() => {
                let message = format!("{error}; waiting for another secret id\n");
                if message != last_message {
                    complain(&message);
                    last_message = message;
                }
                std::thread::sleep(std::time::Duration::from_secs(1));
            }
            loaded => return loaded,
        }
    }
}

/// The variables of the environment.
///
/// # Errors
/// A variable that may hold a setting is not UTF-8. Other non-UTF-8 variables are skipped.
pub(super) fn variables() -> Result<BTreeMap<String, String>, Error> {
    decode_variables(std::env::vars_os())
}

fn decode_variables(
    variables: impl Iterator<Item = (OsString, OsString)>,
) -> Result<BTreeMap<String, String>, Error> {
    let mut decoded = BTreeMap::new();
    for (name, value) in variables {
        let Ok(name) = name.into_string() else { continue };
        match value.into_string() {
            Ok(value) => {
                decoded.insert(name, value);
            }
            Err(_) if name.starts_with("KAFKA_") || name.starts_with("VLTAVA_") => {
                let why = format!("the environment variable {name} is not text in UTF-8");
                return Err(Error::Config(why));
            }
            Err(_) => {}
        }
    }
    Ok(decoded)
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStringExt as _;

    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn command_lines_are_parsed() {
        let parsed = parse(&words("--override a=b f --override=c=d")).expect("it is complete");
        assert_eq!(parsed.arguments, ["f"]);
        assert_eq!(parsed.values("override"), ["a=b", "c=d"]);
        for (line, says) in [
            ("", "the server.properties of the node is missing"),
            ("f g", "one file only; each setting needs --override, and quotes if it has spaces"),
            ("-daemon f", "only server-start takes -daemon, as its first word"),
            ("--port 5 f", "There is no option --port."),
        ] {
            match parse(&words(line)) {
                Err(Stop::Wrong(wrong)) => assert_eq!(wrong.message, says),
                other => panic!("{line}: {other:?}"),
            }
        }
    }

    #[test]
    fn variables_that_are_not_text() {
        let latin = || OsString::from_vec(b"K\xf6ln".to_vec());
        let variables = |name: &str| {
            let others = [(OsString::from("A"), OsString::from("b")), (latin(), latin())];
            decode_variables(others.into_iter().chain([(OsString::from(name), latin())]))
        };
        let found = variables("CITY").expect("it is no setting");
        assert_eq!(found, BTreeMap::from([("A".to_owned(), "b".to_owned())]));
        let error = variables("KAFKA_LOG_DIRS").expect_err("it is a setting").to_string();
        assert!(error.contains("KAFKA_LOG_DIRS is not text in UTF-8"), "{error}");
    }
}
