//! The first start of a node with `controller.quorum.auto.format.enable`: with an empty disk it asks the first
//! controllers, and formats the disk for their cluster, or begins the cluster. Never changes a formatted directory.
//!
//! `machine` has the rule, and `answering` the listeners that tell others that this disk is empty.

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
use machine::{Address, Machine, Step, text};
use vltava_client::membership::Empty;
use vltava_config::Config;
use vltava_log::files::{Durability, Files, replace};
use vltava_log::log_dir::LOCK;
use vltava_metadata::snapshot::SnapshotId;
use vltava_protocol::error::Error;
use vltava_protocol::text::in_brackets;
use vltava_protocol::types::{METADATA_TOPIC, Uuid};
use vltava_protocol::wire::api_key::ListenerKind;

/// The file in the metadata directory that has its id until it is formatted. The founder may have made that id a voter,
/// so it must survive a crash.
const PROMISE: &str = "joining.properties";
/// The pause between two rounds of questions.
const PAUSE: Duration = Duration::from_millis(200);
/// The interval between two log lines about a wait.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The choices for a node's first start that are no settings.
#[derive(Clone, Debug, Default)]
pub struct FirstStart {
    /// The id that the cluster must have; with none the founder makes one.
    pub cluster_id: Option<String>,
    /// The first controllers, if not those of `controller.quorum.bootstrap.servers`.
    pub controllers: Vec<(String, u16)>,
    /// The users of a new cluster, in the format of `--add-scram`.
    pub users: Vec<String>,
}

/// Formats the directories that are empty. If all are, it first waits until it knows the cluster.
///
/// # Errors
/// A directory or a port cannot be used, or a directory belongs to another node or cluster.
pub async fn format_for_cluster(
    config: &Config,
    environment: &Environment,
    first: FirstStart,
) -> Result<(), Error> {
    let files = &*environment.files;
    let dir = config.metadata_log_dir();
    let known = match stored_cluster_in(files, config)? {
        Some(stored) => Some(first.cluster_id.clone().unwrap_or(stored)),
        None => first.cluster_id.clone().filter(|_| !config.is_controller()),
    };
    check_unused(files, config)?;
    let mut request = Request::new(config, "", environment.clock.now());
    request.ignore_formatted = true;
    let mut _lock = None;
    if let Some(cluster_id) = known {
        request.cluster_id = cluster_id;
    } else {
        let listed = config.controller_quorum_bootstrap_servers();
        let listed = if first.controllers.is_empty() { listed } else { &first.controllers };
        let controllers: BTreeSet<Address> = listed.iter().cloned().collect();
        files.create_dir(&dir).map_err(Error::io(dir.display()))?;
        let lock = files.lock(&dir.join(LOCK)).map_err(Error::io(dir.display()))?;
        let in_use = || Error::Config(format!("another process uses {}", dir.display()));
        _lock = Some(lock.ok_or_else(in_use)?);
        let me = promise(files, config, controllers.first().map(text).unwrap_or_default())?;
        request.directory_id = Some(me.directory_id);
        request.scram = first.users;
        (request.cluster_id, request.initial_voters) =
            find_cluster(config, environment, (me, first.cluster_id), &controllers).await?;
    }
    let formatted = request.run(files, &mut std::io::sink());
    formatted.map_err(|failure| Error::Config(failure.to_string()))?;
    // A file that stays is never read again, and the next start removes it.
    let _ = files.remove(&dir.join(PROMISE));
    Ok(())
}

/// Refuses directories that only seem to be empty.
fn check_unused(files: &dyn Files, config: &Config) -> Result<(), Error> {
    let dir = config.metadata_log_dir();
    let is_new = |dir: &Path| matches!(files.len(&dir.join("meta.properties")), Err(error) if error.kind() == ErrorKind::NotFound);
    let dirs = config.all_log_dirs();
    let mut new = dirs.iter().filter(|dir| is_new(dir));
    if let Some(advice) = new.find_map(|dir| misread::advice(files, dir)) {
        return Err(Error::Config(advice));
    }
    let log = dir.join(format!("{METADATA_TOPIC}-0"));
    // Formatting that was interrupted leaves the first snapshot behind.
    let first = SnapshotId::BOOTSTRAP.file_name();
    let entries = files.list(&log).unwrap_or_default();
    if is_new(&dir) && entries.iter().any(|entry| !entry.name.starts_with(&first)) {
        return Err(Error::Config(format!(
            "{} has a metadata log but no meta.properties: bring that file back. Move the log away only if \
             other controllers have the metadata",
            dir.display()
        )));
    }
    Ok(())
}

/// The identity that this node shows while it is empty: the stored one, or a new one that is stored first.
fn promise(files: &dyn Files, config: &Config, founder: String) -> Result<Empty, Error> {
    let node_id = config.node_id();
    let dir = config.metadata_log_dir();
    let path = dir.join(PROMISE);
    let head = format!("node.id={node_id}\nfounder={founder}\ndirectory.id=");
    let stored = match files.read(&path) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        Err(error) => return Err(Error::io(path.display())(error)),
    };
    let stored = stored.strip_prefix(&head).and_then(|id| id.trim().parse().ok());
    let directory_id = stored.unwrap_or_else(Uuid::random);
    let content = format!("{head}{directory_id}\n");
    replace(files, &path, content.as_bytes(), Durability::All)
        .map_err(Error::io(path.display()))?;
    // The directory may be new too. Its parent may be unreadable, but then this node has not made it.
    let _ = dir.parent().map(|parent| files.fsync_dir(parent));
    Ok(Empty { node_id, directory_id, founder })
}

/// Asks the first controllers until the rule allows formatting. Returns the cluster's id, and its voters if this node
/// is one of the first.
async fn find_cluster(
    config: &Config,
    environment: &Environment,
    (me, expected): (Empty, Option<String>),
    controllers: &BTreeSet<Address>,
) -> Result<(String, Option<Vec<InitialVoter>>), Error> {
    let mut machine = Machine::new(me, expected.clone(), is_own_address(config, controllers));
    let routes = Routes::new(config, &environment.transport)?;
    let (obstacle, shown) = watch::channel("no controller has answered yet".to_owned());
    let answering = Answering::start(config, environment, &routes, (machine.stage(), shown))?;
    let pool = pool(config, &routes.controllers);
    let addresses = in_brackets(controllers.iter().map(text));
    tracing::info!(%addresses, "the disk is empty: asking the first controllers for the cluster");
    let mut log_at = Instant::now() + Duration::from_secs(2);
    let found = loop {
        let asked = controllers.iter().map(|address| (address.clone(), text(address)));
        let step = machine.step(&ask_members(&pool, ListenerKind::Controller, asked).await);
        answering.answer(machine.stage());
        match step {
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
                let cluster_id = expected.unwrap_or_else(|| Uuid::random().to_string());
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
    answering.answer(vltava_client::membership::Stage::Formatting);
    drop(pool);
    answering.close().await;
    Ok(found)
}

/// Whether the first of the addresses can only lead to this node.
fn is_own_address(config: &Config, controllers: &BTreeSet<Address>) -> bool {
    controllers.first().is_some_and(|(host, _)| {
        let mut own = config.controller_listeners().chain(config.advertised_controller_listeners());
        matches!(host.as_str(), "localhost" | "127.0.0.1" | "::1")
            || own.any(|listener| listener.host.eq_ignore_ascii_case(host))
    })
}
