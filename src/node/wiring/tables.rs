//! The writers of Iceberg tables: their store, their catalog and their thread. A node without `iceberg.location` has
//! none of them.

use std::sync::Arc;

use actix_rt::ArbiterHandle;

use crate::parts::NodeParts;
use vltava_config::Config;
use vltava_objects::lake::Lake;
use vltava_objects::object_store::Store;
use vltava_objects::ownership::Ownership;
use vltava_protocol::error::Error;
use vltava_protocol::tables::identifier;
use vltava_runtime::supervision::{Child, Handle, Task};
use vltava_tables::Remote;

pub(crate) fn is_on(config: &Config) -> bool {
    config.is_broker() && !config.iceberg_location().is_empty()
}

/// The store and the catalog that the settings name.
#[derive(Clone)]
pub(crate) struct Destination {
    pub(super) lake: Lake,
    remote: Option<Arc<Remote>>,
}

#[derive(Clone)]
pub(super) struct Parts {
    pub(super) destination: Destination,
    pub(super) ownership: Arc<Ownership>,
    /// The thread on which the writers run.
    pub(super) thread: ArbiterHandle,
}

impl Destination {
    /// Opens the destination that the settings name, without sending any request. Returns `None` if
    /// the node writes no tables.
    ///
    /// If `store` is given, it replaces the store of `iceberg.location`.
    pub(crate) fn open(config: &Config, store: Option<Store>) -> Result<Option<Self>, Error> {
        if !is_on(config) {
            return Ok(None);
        }

        let namespace = config.iceberg_namespace();
        if namespace.is_empty() || identifier(namespace) != namespace {
            let why = "iceberg.namespace must have only lowercase letters, digits and underscores";
            return Err(Error::Config(why.to_owned()));
        }

        let configured = Lake::open(config.iceberg_location())
            .map_err(|why| Error::Config(format!("iceberg.location: {why}")))?;
        let lake = Lake { store: store.unwrap_or(configured.store), url: configured.url };
        Ok(Some(Self {
            lake,
            remote: Remote::from_config(config).map_err(Error::Config)?.map(Arc::new),
        }))
    }
}

pub(crate) fn actor(parts: &Arc<NodeParts>, name: &str) -> Child {
    let Parts { destination, ownership, thread } =
        parts.features.tables.clone().expect("the tree has this child only with iceberg.location");
    let context = parts.context.clone();
    let admission = parts.admission.subscribe();
    Child::on_arbiter(name, thread, 16, &Handle::default(), move |watch| {
        let Destination { lake, remote } = destination.clone();
        Task::new(
            vltava_tables::actor::run(
                context.clone(),
                admission.clone(),
                lake,
                remote,
                ownership.clone(),
            ),
            watch,
        )
    })
}
