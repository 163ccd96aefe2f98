//! What a broker needs to find out whether its cluster owns the objects in a store.

use std::sync::Arc;

use vltava_config::Config;
use vltava_log::files::Files;
use vltava_objects::ownership::{Facts, Ownership, Record};
use vltava_protocol::types::{Millis, Uuid};
use vltava_requests::api::context::Context;

/// A broker's process, and its disks.
pub(crate) struct Claimant {
    pub(crate) incarnation_id: Uuid,
    /// The file system without failure monitoring: a full disk must take no log directory offline.
    pub(crate) files: Arc<dyn Files>,
}

impl Claimant {
    /// The ownership of one store. The disks record its claims in the file `name`, and
    /// `interval_ms` says how often the work is done that depends on it.
    pub(super) fn ownership(
        &self,
        context: &Context,
        name: &'static str,
        interval_ms: fn(&Config) -> Millis,
    ) -> Arc<Ownership> {
        let config = context.config.clone();
        let image = context.image.clone();
        let record = Record { files: self.files.clone(), dirs: config.load().log_dirs(), name };
        Ownership::new(&context.cluster_id, self.incarnation_id, record, move || {
            let config = config.load_full();
            let image = image.load_full();
            let adopted = config.object_store_adopted_claims();
            Facts {
                interval_ms: interval_ms(&config),
                brokers: image.cluster.brokers.values().map(|it| it.incarnation_id).collect(),
                adopted: adopted.iter().filter_map(|id| id.parse().ok()).collect(),
            }
        })
    }
}
