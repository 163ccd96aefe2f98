//! `vltava container --like strimzi`: runs a node in a pod of Strimzi, from the files that its operator mounts.
//!
//! `vltava_config::strimzi` has the rules for the settings. `volumes` prepares the log directories, and `log_levels`
//! follows `log4j2.properties`. The scripts that call this are in `config/container/install`.

mod log_levels;
mod opa_trust;
mod volumes;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use super::log_writer::start_logging;
use super::{complain, server, server_start};
use vltava_config::container::Map;
use vltava_config::{Config, parse_properties, strimzi};
use vltava_network::kubernetes::{Api, Object};
use vltava_node::joining::FirstStart;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::Error;

/// The file that tells the readiness probe that the node serves, with its port. It is in the temporary folder.
const READY: &str = "vltava-ready";

/// Runs the node until it is told to stop, and returns the exit code.
pub(super) fn run() -> i32 {
    let ready = std::env::temp_dir().join(READY);
    // The folder outlives the container. If the file stays, the probe still finds that its port is closed.
    let _ = std::fs::remove_file(&ready);
    match prepare() {
        Ok(config) => {
            server_start::serve(config, FirstStart::default(), server::LOG, move |running| {
                let address = running.broker_address();
                let port = address.rsplit(':').next().unwrap_or_default();
                if let Err(error) = std::fs::write(&ready, format!("{port}\n")) {
                    tracing::error!(%error, path = %ready.display(), "cannot tell the readiness probe that the node serves");
                }
            })
        }
        Err(error) => {
            complain(&format!("vltava container: {error}\n"));
            1
        }
    }
}

/// Builds the configuration from the files that the operator mounts, starts the log, and prepares
/// the volumes.
fn prepare() -> Result<Config, Error> {
    let variables = server::variables()?;
    let home = variables.get("KAFKA_HOME").map_or("/opt/kafka", String::as_str);
    let mounted = PathBuf::from(home).join("custom-config");
    let mut settings = properties(&mounted.join("server.config"))?;
    let agent_file = mounted.join("agent.config");
    let agent = if agent_file.exists() { Some(properties(&agent_file)?) } else { None };
    // Add the pod's own variables, and the listeners for metrics and for Strimzi's agent.
    let mut warnings =
        strimzi::complete(&mut settings, &variables, agent).map_err(Error::Config)?;
    // Join the mounted certificates that Open Policy Agent is trusted by into one file.
    opa_trust::prepare(&mut settings, Path::new(home), &std::env::temp_dir())?;

    // Start the log before the references in the settings are resolved, since that may have to wait
    // for the API server of Kubernetes. The log levels follow the mounted file from then on.
    start_logging(
        server::LOG,
        settings.get("logging.format").is_some_and(|format| format.trim() == "json"),
    );
    log_levels::follow(mounted.join("log4j2.properties"));

    warnings.extend(server::resolve(&mut settings, &variables)?);
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    let config = Config::from_map(settings)?;

    let cluster_id = read_trimmed(&mounted.join("cluster.id"))?;
    let version = read_trimmed(&mounted.join("metadata.version"))?;
    volumes::prepare(&config, &cluster_id, &version)?;
    Ok(config)
}

fn read_trimmed(path: &Path) -> Result<String, Error> {
    let text = std::fs::read_to_string(path).map_err(Error::io(path.display()))?;
    Ok(text.trim().to_owned())
}

fn properties(path: &Path) -> Result<Map, Error> {
    let bytes = std::fs::read(path).map_err(Error::io(path.display()))?;
    let pairs = parse_properties(&bytes)
        .map_err(|why| Error::Config(format!("{}: {why}", path.display())))?;
    Ok(pairs.into_iter().collect_map())
}

/// Reads a Secret or a ConfigMap for a reference in a setting. `path` is `NAMESPACE/NAME`, or a name in the pod's own
/// namespace.
pub(super) fn read_object(
    variables: &Map,
    resource: &str,
    path: &str,
) -> Result<BTreeMap<String, Vec<u8>>, String> {
    // `takeover check` goes on after an error, and must not wait for the API server at each reference.
    static HAS_FAILED: AtomicBool = AtomicBool::new(false);
    let api = Api::for_pod(variables)?;
    let api = if HAS_FAILED.load(Ordering::Relaxed) { api.without_retries() } else { api };

    let (namespace, name) = match path.split_once('/') {
        Some(both) => both,
        None => {
            (api.namespace().ok_or("the pod's namespace is unknown: write NAMESPACE/NAME")?, path)
        }
    };
    let values = api.values(&Object { resource, namespace: Some(namespace), name });
    values.inspect_err(|_| HAS_FAILED.store(true, Ordering::Relaxed))
}
