//! The first start of a node with `controller.quorum.auto.format.enable`.
//!
//! A node with an empty disk asks the first controllers, those of
//! `controller.quorum.bootstrap.servers`. It then formats the disk for their cluster, or begins the
//! cluster if it is the founder: the first of these controllers. It never changes a formatted
//! directory.
//!
//! `machine` makes the decision, and `answering` runs the listeners that tell other nodes that this
//! disk is empty.

mod answering;
mod machine;

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::connections::{Routes, ask_members, pool};
use crate::format::{InitialVoter, Request, misread, stored_cluster_in};
use crate::parts::Environment;
use answering::Answering;
use machine::{Address, Machine, Step, address_text};
use vltava_client::membership::Empty;
use vltava_config::Config;
use vltava_log::files::{Durability, Files, replace};
use vltava_log::log_dir::LOCK;
use vltava_metadata::snapshot::SnapshotId;
use vltava_protocol::error::Error;
use vltava_protocol::text::in_brackets;
use vltava_protocol::types::{METADATA_TOPIC, Uuid};
use vltava_protocol::wire::api_key::ListenerKind;

/// The file that holds the id of the metadata directory until that is formatted. The founder may
/// have made this id a voter, so it must survive a crash.
const PROMISE_FILE: &str = "joining.properties";
/// The pause between two rounds of questions.
const PAUSE: Duration = Duration::from_millis(200);
/// The interval between two log lines about a wait.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The choices for a node's first start that are not in its settings.
#[derive(Clone, Debug, Default)]
pub struct FirstStart {
    /// The id that the cluster must have. With `None`, the founder makes one.
    pub cluster_id: Option<String>,
    /// The first controllers. If it is empty, they are those of
    /// `controller.quorum.bootstrap.servers`.
    pub controllers: Vec<(String, u16)>,
    /// The users of a new cluster, in the format of `--add-scram`.
    pub users: Vec<String>,
}

/// Formats the node's directories that are empty. If all are empty, it first waits until it knows
/// the cluster. `first_start` has what the operator has given for the first start.
///
/// # Errors
/// A directory or a port cannot be used, or a directory belongs to another node or cluster.
pub async fn format_for_cluster(
    config: &Config,
    environment: &Environment,
    first_start: FirstStart,
) -> Result<(), Error> {
    let files = &*environment.files;
    let dir = config.metadata_log_dir();
    // If a directory is formatted already, the cluster is known. An id from the operator is still
    // preferred, so that formatting fails below if the two differ.
    //
    // With only empty directories, a broker that is given the cluster's id need not ask. A
    // controller must still learn whether it is one of the first voters.
    let known_cluster = match stored_cluster_in(files, config)? {
        Some(stored) => Some(first_start.cluster_id.clone().unwrap_or(stored)),
        None if config.is_controller() => None,
        None => first_start.cluster_id.clone(),
    };
    check_unused(files, config)?;

    // The cluster's id is filled in below.
    let mut request = Request::new(config, "", environment.clock.now());
    request.ignore_formatted = true;
    // The lock of the metadata directory is held until that is formatted.
    let mut _lock = None;
    if let Some(cluster_id) = known_cluster {
        request.cluster_id = cluster_id;
    } else {
        let listed = if first_start.controllers.is_empty() {
            config.controller_quorum_bootstrap_servers()
        } else {
            &first_start.controllers
        };
        let controllers: BTreeSet<Address> = listed.iter().cloned().collect();

        files.create_dir(&dir).map_err(Error::io(dir.display()))?;
        let Some(lock) = files.lock(&dir.join(LOCK)).map_err(Error::io(dir.display()))? else {
            return Err(Error::Config(format!("another process uses {}", dir.display())));
        };
        _lock = Some(lock);

        // Store this node's directory id before others learn it: the founder may make it a voter.
        let founder = controllers.first().map(address_text).unwrap_or_default();
        let identity = store_identity(files, config, founder)?;
        request.directory_id = Some(identity.directory_id);
        request.scram = first_start.users;
        let (cluster_id, voters) =
            find_cluster(config, environment, identity, first_start.cluster_id, &controllers)
                .await?;
        request.cluster_id = cluster_id;
        request.initial_voters = voters;
    }

    request
        .run(files, &mut std::io::sink())
        .map_err(|failure| Error::Config(failure.to_string()))?;
    // `PROMISE_FILE` has kept the directory id until now, and `meta.properties` has it from here
    // on. If the file cannot be removed, it is never read again, and the next start removes it.
    let _ = files.remove(&dir.join(PROMISE_FILE));
    Ok(())
}

/// Whether `dir` certainly has no `meta.properties`.
fn is_unformatted(files: &dyn Files, dir: &Path) -> bool {
    files.len(&dir.join("meta.properties")).is_err_and(|error| error.kind() == ErrorKind::NotFound)
}

/// Refuses directories that only seem to be empty: one whose data Kafka has kept under a garbled
/// name, or one with a metadata log but no `meta.properties`.
fn check_unused(files: &dyn Files, config: &Config) -> Result<(), Error> {
    for dir in &config.all_log_dirs() {
        if is_unformatted(files, dir)
            && let Some(advice) = misread::advice(files, dir)
        {
            return Err(Error::Config(advice));
        }
    }

    let dir = config.metadata_log_dir();
    let log = dir.join(format!("{METADATA_TOPIC}-0"));
    // An interrupted formatting leaves the first snapshot behind, so that file alone is no sign of
    // data.
    let first_snapshot = SnapshotId::BOOTSTRAP.file_name();
    let entries = files.list(&log).unwrap_or_default();
    let has_log_files = entries.iter().any(|entry| !entry.name.starts_with(&first_snapshot));
    if is_unformatted(files, &dir) && has_log_files {
        return Err(Error::Config(format!(
            "{} has a metadata log but no meta.properties: bring that file back. Move the log away only if \
             other controllers have the metadata",
            dir.display()
        )));
    }
    Ok(())
}

/// Stores and returns the identity that this node shows to others while its disk is empty.
///
/// The directory id of an earlier attempt is kept if the node id and the founder are the same.
/// Otherwise the node takes a new one.
fn store_identity(files: &dyn Files, config: &Config, founder: String) -> Result<Empty, Error> {
    let node_id = config.node_id();
    let dir = config.metadata_log_dir();
    let path = dir.join(PROMISE_FILE);
    let head = format!("node.id={node_id}\nfounder={founder}\ndirectory.id=");
    let stored = match files.read(&path) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        Err(error) => return Err(Error::io(path.display())(error)),
    };
    let stored_id = stored.strip_prefix(&head).and_then(|id| id.trim().parse().ok());
    let directory_id = stored_id.unwrap_or_else(Uuid::random);

    let content = format!("{head}{directory_id}\n");
    replace(files, &path, content.as_bytes(), Durability::All)
        .map_err(Error::io(path.display()))?;
    // The directory may be new too. Its parent may be unreadable, but then this node has not made it.
    if let Some(parent) = dir.parent() {
        let _ = files.fsync_dir(parent);
    }
    Ok(Empty { node_id, directory_id, founder })
}

/// Asks the first `controllers` until the [`Machine`] allows formatting, and meanwhile answers
/// their questions. `identity` is how this node describes itself while its disk is empty.
/// `expected_id` is the cluster id that the operator has given.
///
/// Returns the cluster's id, and its voters if this node is one of the first.
async fn find_cluster(
    config: &Config,
    environment: &Environment,
    identity: Empty,
    expected_id: Option<String>,
    controllers: &BTreeSet<Address>,
) -> Result<(String, Option<Vec<InitialVoter>>), Error> {
    let mut machine =
        Machine::new(identity, expected_id.clone(), is_own_address(config, controllers));
    let routes = Routes::new(config, &environment.transport)?;
    // The health endpoint shows the obstacle as the reason why the node is not ready.
    let (obstacle, obstacle_receiver) = watch::channel("no controller has answered yet".to_owned());
    let answering =
        Answering::start(config, environment, &routes, machine.stage(), obstacle_receiver)?;
    let pool = pool(config, &routes.controllers);

    let addresses = in_brackets(controllers.iter().map(address_text));
    tracing::info!(%addresses, "the disk is empty: asking the first controllers for the cluster");
    let mut log_at = Instant::now() + Duration::from_secs(2);
    let cluster = loop {
        let asked = controllers.iter().map(|address| (address.clone(), address_text(address)));
        let step = machine.step(&ask_members(&pool, ListenerKind::Controller, asked).await);
        answering.set_stage(machine.stage());
        match step {
            // The machine wants a second round at once, before the disk is formatted.
            Step::Confirm => {}
            Step::Wait(why) => {
                if Instant::now() >= log_at {
                    tracing::warn!(why, "the disk is empty, and the node waits for its cluster");
                    log_at = Instant::now() + LOG_INTERVAL;
                }
                obstacle.send_replace(why);
                tokio::time::sleep(PAUSE).await;
            }
            Step::Begin(voters) => {
                let cluster_id = expected_id.unwrap_or_else(|| Uuid::random().to_string());
                tracing::info!(cluster_id, "all first controllers are empty: beginning a cluster");
                break (cluster_id, Some(voters));
            }
            Step::Join(cluster_id, voters) => {
                tracing::info!(cluster_id, "joining the cluster of the first controllers");
                break (cluster_id, voters);
            }
        }
    };

    // From here on this disk must not count as empty.
    answering.set_stage(vltava_client::membership::Stage::Formatting);
    drop(pool);
    answering.close().await;
    Ok(cluster)
}

/// Whether the first address of `controllers` can only lead to this node.
fn is_own_address(config: &Config, controllers: &BTreeSet<Address>) -> bool {
    controllers.first().is_some_and(|(host, _)| {
        let mut listeners =
            config.controller_listeners().chain(config.advertised_controller_listeners());
        matches!(host.as_str(), "localhost" | "127.0.0.1" | "::1")
            || listeners.any(|listener| listener.host.eq_ignore_ascii_case(host))
    })
}
