//! Backup and restore for the simulator, which supplies its own cluster and store. These functions run the commands'
//! code, print nothing, and use no clock but `now` and tokio's.

use super::bucket::Bucket;
use super::place::Place;
use super::restore::Wanted;
use super::save::Order;
use vltava_client::Cluster;
use vltava_objects::object_store::Store;
use vltava_protocol::types::Millis;
use vltava_tools::tool::IncludeList;

/// As `vltava backup --topics`. Returns the backup's name if the command would end with 0, and else its error.
pub async fn back_up(
    cluster: &mut Cluster,
    store: &Store,
    topics: &str,
    now: Millis,
) -> Result<String, String> {
    let place = Place::Bucket(Bucket::new(store.clone(), true));
    let saving = async {
        let order = Order::new(Some(topics), None, now)?;
        super::save::save(cluster, &place, &order, &mut drop).await?.check()?;
        Ok(order.name)
    };
    saving.await.map_err(message)
}

/// As `vltava restore --topics`, of the backup `name` or the latest one.
pub async fn restore(
    cluster: &mut Cluster,
    store: &Store,
    name: Option<&str>,
    topics: &str,
    replication_factor: Option<i16>,
    now: Millis,
) -> Result<(), String> {
    let place = Place::Bucket(Bucket::new(store.clone(), false));
    let restoring = async {
        let wanted = Wanted {
            topics: Some(IncludeList::new(topics)?),
            replication_factor,
            ignores_acls: false,
            keeps_retention: false,
            trusts_schemas: false,
            keys: None,
            now,
        };
        let manifest = place.manifest(name).await?;
        super::restore::restore(cluster, &place, &manifest, &wanted, drop).await
    };
    restoring.await.map_err(message)
}

fn message(thrown: vltava_tools::options::Exception) -> String {
    thrown.message
}
