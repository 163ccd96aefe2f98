//! The parts of tiered storage: the store, the state that its actors share, and their thread. A node without
//! `remote.log.storage.system.enable` has none of them.

use std::path::PathBuf;
use std::sync::Arc;

use actix::{Actor, Handler};
use actix_rt::ArbiterHandle;
use arc_swap::ArcSwap;

use super::ownership::Claimant;
use crate::connections::{Routes, to_brokers};
use crate::parts::NodeParts;
use vltava_config::{Config, MetadataSettings};
use vltava_log::files::Files;
use vltava_metrics::Metrics;
use vltava_objects::archive::{self, Archive};
use vltava_protocol::clock::Clock;
use vltava_protocol::error::Error;
use vltava_replicas::remote_log::Tier;
use vltava_requests::api::context::Context;
use vltava_runtime::supervision::{Child, DeathWatch, Handle, Stop};
use vltava_tiering::actor::Uploader;
use vltava_tiering::reader_actor::MetadataReader;
use vltava_tiering::{Dependencies, Notes, Tiering};

/// The directory of the cache, in the first log directory. Kafka knows the name.
const CACHE_DIR: &str = "remote-log-index-cache";

/// Whether a node of this configuration uploads segments.
pub(crate) fn is_on(config: &Config) -> bool {
    config.is_broker() && config.remote_log_storage_system_enable()
}

/// The directory for the cache of remote indexes, or `None` without log directories.
pub(crate) fn cache_dir(config: &Config) -> Option<PathBuf> {
    config.log_dirs().first().map(|dir| dir.join(CACHE_DIR))
}

/// The store that a configuration names, with the warnings about its settings. Sends it no request.
pub(crate) fn open_store(
    config: &Config,
    dependencies: archive::Dependencies,
) -> Result<Option<(Archive, Vec<String>)>, String> {
    if !is_on(config) {
        return Ok(None);
    }
    let class = config.remote_log_storage_manager_class_name().unwrap_or_default();
    let prefix = config.remote_log_storage_manager_impl_prefix();
    let settings = archive::Settings::parse(class, prefix, &config.remote_storage_settings())?;
    Ok(Some((Archive::open(&settings, dependencies)?, settings.warnings().to_vec())))
}

/// The opened object store of tiered storage, with the settings of the remote log metadata.
pub(crate) struct Opened {
    storage: Archive,
    settings: MetadataSettings,
    /// The file system without failure monitoring: errors of the cache or of a snapshot take no log directory offline.
    files: Arc<dyn Files>,
    notes: Arc<Notes>,
}

impl Opened {
    /// Logs the warnings about the settings, and reads the notes on the store. Sends the store no
    /// request, unless its location has changed.
    pub(crate) fn new(
        config: &Config,
        files: &Arc<dyn Files>,
        storage: Archive,
        warnings: &[String],
        settings: MetadataSettings,
    ) -> Result<Self, Error> {
        for line in warnings.iter().chain(&settings.warnings) {
            tracing::warn!("{line}");
        }
        let notes =
            Notes::open(files.clone(), config.log_dirs(), &storage).map_err(Error::Config)?;
        let notes = Arc::new(notes);
        Ok(Self { storage, settings, files: files.clone(), notes })
    }

    /// The tiered storage handle that the node's replicas use.
    pub(super) fn tier(
        &self,
        cluster_id: &str,
        config: &Arc<ArcSwap<Config>>,
        clock: &Clock,
        metrics: &Arc<Metrics>,
    ) -> Arc<Tier> {
        Arc::new(Tier::new(
            self.storage.clone(),
            cluster_id,
            self.settings.partitions,
            config.clone(),
            clock.clone(),
            metrics.clone(),
        ))
    }

    /// Builds the shared state of the tiered storage actors, which run on `thread`. Returns `None`
    /// if `context` has no log directories or no tiered storage.
    pub(super) fn into_parts(
        self,
        context: &Context,
        routes: &Routes,
        claimant: &Claimant,
        thread: ArbiterHandle,
    ) -> Option<Parts> {
        let peers = || to_brokers(&context.config, &context.image, routes);
        self.storage.set_master_keys(context.logs.as_ref()?.master_keys().clone());
        let shared = Tiering::new(Dependencies {
            node_id: context.node_id,
            cluster_id: context.cluster_id.clone(),
            tier: context.partitions.tier()?.clone(),
            settings: self.settings,
            table: context.partitions.clone(),
            image: context.image.clone(),
            snapshots: (self.files, context.config.load().log_dirs().first()?.clone()),
            notes: self.notes,
            ownership: claimant.ownership(context, "remote-storage-owner", |config| {
                config
                    .remote_log_manager_task_interval_ms()
                    .min(config.diskless_sweep_interval_ms())
            }),
            readers: peers(),
            writers: peers(),
            forwarders: peers(),
        });
        Some(Parts { shared, thread })
    }
}

/// The shared state of the two tiered storage actors.
pub(crate) struct Parts {
    pub(crate) shared: Arc<Tiering>,
    thread: ArbiterHandle,
}

pub(crate) fn metadata(parts: &Arc<NodeParts>, name: &str) -> Child {
    child(parts, name, MetadataReader::new)
}

pub(crate) fn uploader(parts: &Arc<NodeParts>, name: &str) -> Child {
    child(parts, name, Uploader::new)
}

/// Makes a child on the thread of tiered storage, whose actor `new` makes from the shared state.
fn child<A>(parts: &NodeParts, name: &str, new: fn(Arc<Tiering>, DeathWatch) -> A) -> Child
where
    A: Actor<Context = actix::Context<A>> + Handler<Stop>,
{
    let tiering = parts
        .features
        .tiering
        .as_ref()
        .expect("the tree has these children where tiered storage is on");
    let shared = tiering.shared.clone();
    let thread = tiering.thread.clone();
    Child::on_arbiter(name, thread, 16, &Handle::default(), move |watch| new(shared.clone(), watch))
}
