//! `vltava status`: whether a running node is healthy, from its endpoint for monitoring. If a cluster is chosen and
//! no node, it is `vltava cluster status`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::Value;

use super::help::STATUS;
use super::{complain, say, tool};
use vltava_config::Sources;
use vltava_network::http::{Endpoint, Message, Response, Url};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::types::{Address, host_port};
use vltava_tools::{profiles, secrets};

/// The setting that enables a node's monitoring endpoint.
pub(super) const KEY: &str = "metrics.prometheus.listener";
/// The monitoring port in the sample configurations and in `vltava dev`.
pub(super) const DEFAULT_PORT: u16 = 9404;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for the status. A node with many partitions needs a while to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
const ANSWER_BYTES_MAX: usize = 1 << 30;

#[derive(Default)]
struct Options {
    address: Option<String>,
    config: Option<PathBuf>,
    json: bool,
    actors: bool,
}

/// Prints the status of a node, or of a cluster if one is chosen, and returns the exit code.
pub(super) fn run(arguments: &[String]) -> i32 {
    if arguments.iter().any(|argument| argument == "--help" || argument == "-h") {
        say(&STATUS.help().to_string());
        return 0;
    }

    let names_node = has_option(arguments, &["--address", "--config", "-c"]);
    let names_cluster = has_option(arguments, &["-b", "--bootstrap-server", "--profile"])
        || (profiles::is_chosen() && !names_node);
    // If nothing is named, a running `vltava dev` is meant, if there is one.
    let dev = match profiles::dev::find_intended() {
        _ if names_node || names_cluster => None,
        Ok(dev) => dev,
        Err(why) => {
            // It is unclear which `vltava dev` is meant. An error in the options takes precedence.
            complain(&format!("vltava status: {}\n", parse(arguments).err().unwrap_or(why)));
            return 2;
        }
    };

    // A dev cluster of several nodes offers no endpoint, and the default endpoint may be another
    // project's. So show the status of the cluster.
    let dev_lacks_endpoint = dev.as_ref().is_some_and(|dev| dev.status.is_none());
    let implies_cluster =
        dev_lacks_endpoint && (arguments.is_empty() || profiles::dev::running().len() > 1);
    if names_cluster || implies_cluster {
        return super::dispatch("cluster", &[&["status".to_owned()], arguments].concat());
    }

    // The node's address comes from `--config` or `--address`, or else from that `vltava dev`.
    let dev_endpoint = dev.and_then(|dev| dev.status);
    let options = match parse(arguments) {
        Ok(options) if options.config.is_some() => options,
        Ok(options) => Options { address: options.address.or(dev_endpoint), ..options },
        Err(why) => {
            complain(&format!("vltava status: {why}\n{}", STATUS.help().usage()));
            return 2;
        }
    };
    match address(&options).and_then(|address| report(&address, &options)) {
        Ok((status, is_healthy)) => {
            say(&status);
            if is_healthy { 0 } else { 1 }
        }
        Err(why) => {
            complain(&format!("vltava status: {why}\n"));
            1
        }
    }
}

/// Whether `arguments` have one of the options `names`, with or without `=value`.
fn has_option(arguments: &[String], names: &[&str]) -> bool {
    arguments.iter().any(|argument| names.contains(&argument.split('=').next().unwrap_or(argument)))
}

/// Parses the command line. An option's value is the next argument, or follows `=`.
fn parse(arguments: &[String]) -> Result<Options, String> {
    let mut options = Options::default();
    let mut rest = arguments.iter();
    while let Some(argument) = rest.next() {
        let (name, inline_value) = match argument.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (argument.as_str(), None),
        };
        let mut value = || {
            inline_value
                .clone()
                .or_else(|| rest.next().cloned())
                .ok_or(format!("{name} needs a value"))
        };
        match name {
            "--address" => options.address = Some(value()?),
            "--config" | "-c" => options.config = Some(value()?.into()),
            "--json" => options.json = true,
            // The guard consumes the value. Any other format is reported as an unknown option.
            "-o" | "--output" | "--format" if value()? == "json" => options.json = true,
            "--actors" => options.actors = true,
            other => return Err(format!("there is no option {other}")),
        }
    }
    Ok(options)
}

/// The endpoint's address: from the command line, else from the configuration, else the default.
fn address(options: &Options) -> Result<String, String> {
    if let Some(address) = &options.address {
        return reachable(address);
    }

    let variables = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let file = options.config.as_deref();
    let sources = Sources { file, variables: variables.collect_map(), overrides: Vec::new() };
    let settings = sources.settings_without_vault().map_err(|error| error.to_string())?;
    match (settings.get(KEY).filter(|address| !address.trim().is_empty()), file) {
        (Some(address), _) => reachable(address),
        (None, None) => Ok(format!("127.0.0.1:{DEFAULT_PORT}")),
        (None, Some(file)) => Err(format!(
            "{} does not set {KEY}, so its node has no endpoint for this: set {KEY}=127.0.0.1:{DEFAULT_PORT}, and \
             start the node again",
            file.display()
        )),
    }
}

/// Turns a listener's address into one to connect to: a wildcard host becomes the loopback address.
pub(super) fn reachable(listener: &str) -> Result<String, String> {
    let Some(Address { host, port, .. }) = Address::parse_http(listener) else {
        return Err(format!(
            "{} is not an address: it must be host:port",
            secrets::in_address(listener)
        ));
    };
    if port == 0 {
        return Err(
            "port 0 means a different port at each start: the node's log names it".to_owned()
        );
    }

    match host {
        "" | "0.0.0.0" => Ok(format!("127.0.0.1:{port}")),
        "::" => Ok(format!("[::1]:{port}")),
        host => Ok(host_port(host, port)),
    }
}

/// Asks the node at `address` for its status. Returns the text to print, and whether the command
/// succeeds: with `--json` it always does, and otherwise if the node is healthy.
fn report(address: &str, options: &Options) -> Result<(String, bool), String> {
    // The tree of the node's actors, with their states.
    let as_json = true;
    let actors = fetch(address, "/status", as_json)?;
    if options.json {
        return Ok((actors, true));
    }

    // Collect the reasons why the node is not healthy or not ready, each once.
    let mut causes = Vec::new();
    for path in ["/healthz", "/readyz"] {
        let answer =
            serde_json::from_str::<Value>(&fetch(address, path, as_json)?).unwrap_or_default();
        let listed = answer["causes"].as_array().ok_or(format!(
            "{address} has no health report at {path}: check that it is a node's endpoint \
             for monitoring"
        ))?;
        for cause in listed.iter().filter_map(Value::as_str).map(str::to_owned) {
            if !causes.contains(&cause) {
                causes.push(cause);
            }
        }
    }

    let actors = serde_json::from_str(&actors).unwrap_or_default();
    let (mut text, is_healthy) = verdict(address, causes, &actors);
    if options.actors {
        let as_json = false;
        text += &format!("\n{}", fetch(address, "/status", as_json)?);
    }
    Ok((text, is_healthy))
}

/// Returns the first lines of the report, and whether the node is healthy.
///
/// It is healthy if there are no `causes` and no actor in the tree `actors` is offline.
fn verdict(address: &str, mut causes: Vec<String>, actors: &Value) -> (String, bool) {
    let mut to_visit = vec![actors];
    let mut restarts = 0;
    while let Some(actor) = to_visit.pop() {
        if actor["state"] == "offline" {
            causes.push(format!("the actor {} is offline", actor["name"].as_str().unwrap_or("?")));
        }
        restarts += actor["restarts"].as_u64().unwrap_or(0);
        to_visit.extend(actor["children"].as_array().into_iter().flatten());
    }

    let is_healthy = causes.is_empty();
    let state = if is_healthy { "healthy" } else { "not healthy" };
    let restarts = match restarts {
        0 => String::new(),
        count => format!(" Restarts of actors: {count}."),
    };
    let causes: String = causes.iter().flat_map(|cause| ["  ", cause, "\n"]).collect();
    (format!("The node at {address} is {state}.{restarts}\n{causes}"), is_healthy)
}

/// Returns the page at `path` of the node's endpoint. The health checks answer 503 when they fail,
/// which is no error here.
fn fetch(address: &str, path: &str, json: bool) -> Result<String, String> {
    let answer = tool::run(exchange(address, path, json)).map_err(|error| {
        format!(
            "no node answers at {address} ({error}). A node has this endpoint if its configuration sets {KEY}; \
             --address or --config tells this command where it is"
        )
    })?;
    match (answer.status, path) {
        (200, _) | (503, "/healthz" | "/readyz") => {
            Ok(String::from_utf8_lossy(&answer.body).into_owned())
        }
        (status, _) => Err(format!(
            "{address} is not the endpoint of a node with a status: it answers {status}"
        )),
    }
}

/// Gets a page of a node's endpoint for monitoring.
pub(super) async fn exchange(address: &str, path: &str, json: bool) -> Result<Response, String> {
    let url = Url::parse(&format!("http://{address}")).ok_or("this is not an address")?;
    // Like the other tools, connect to the node without a proxy.
    let endpoint = Endpoint::new(url, &BTreeMap::new())?.direct();
    let message = Message {
        method: "GET",
        path,
        headers: &[("Accept", if json { "application/json" } else { "text/plain" })],
        body: None,
        answer_max: ANSWER_BYTES_MAX,
    };
    endpoint.call(&message, [CONNECT_TIMEOUT, ANSWER_TIMEOUT]).await.map_err(|failure| failure.why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_behind_an_equals_sign_leaves_the_next_option_alone() {
        let options = parse(&["--address=a:1".to_owned(), "--json".to_owned()]).expect("valid");
        assert_eq!((options.address.as_deref(), options.json), (Some("a:1"), true));
    }

    #[test]
    fn the_verdict_names_causes_and_offline_actors() {
        let child = serde_json::json!({"name": "cleaner", "state": "offline", "restarts": 5});
        let tree = serde_json::json!({"name": "node", "state": "running", "children": [child]});
        assert_eq!(
            verdict("a:1", vec!["a disk is full".to_owned()], &tree).0,
            "The node at a:1 is not healthy. Restarts of actors: 5.\n  a disk is full\n  the actor cleaner is offline\n"
        );
    }

    #[test]
    fn an_address_to_listen_on_becomes_one_to_connect_to() {
        for (listener, address) in [
            (":9404", "127.0.0.1:9404"),
            ("0.0.0.0:1", "127.0.0.1:1"),
            ("[::]:1", "[::1]:1"),
            ("node7:9404", "node7:9404"),
        ] {
            assert_eq!(reachable(listener).as_deref(), Ok(address));
        }
        for wrong in ["node7", "node7:", "node7:x", "127.0.0.1:0"] {
            assert!(reachable(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_missing_metrics_listener_is_explained() {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("server.properties");
        let ask = |text: &str| {
            std::fs::write(&file, text).expect("written");
            address(&Options { config: Some(file.clone()), ..Options::default() })
        };
        assert_eq!(ask("metrics.prometheus.listener=:7\n").as_deref(), Ok("127.0.0.1:7"));
        let why = ask("node.id=1\n").expect_err("there is none");
        assert!(why.contains("set metrics.prometheus.listener=127.0.0.1:9404"), "{why}");
    }
}
