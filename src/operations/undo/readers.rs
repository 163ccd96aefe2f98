//! Finds the consumers that keep their own position in a topic that is about to be replaced. A
//! coordinator makes the members of its groups start anew, but nobody can move these consumers.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::timeout;

use super::plan::Plan;
use vltava_client::admin::groups;
use vltava_client::{ClientError, Cluster, usage};
use vltava_protocol::tables;
use vltava_protocol::types::Millis;

/// The longest search for the members of groups.
const SEARCHED_WITHIN: Duration = Duration::from_secs(10);

impl Plan {
    /// Adds a warning for the connected clients that have read `topic` since the time `deleted_at`,
    /// and are in no group. Their position in the namesake would count in the restored topic.
    pub(super) async fn name_lone_readers(
        &mut self,
        cluster: &mut Cluster,
        topic: &str,
        deleted_at: Millis,
    ) {
        // The brokers do not know of a consumer that has got no record yet.
        self.lines.push("Consumers that use assign() keep their position in the newer topic: restart them afterwards.".to_owned());
        let Ok(usage) = usage::watch(cluster, Some(topic.to_owned()), Duration::ZERO).await else {
            return;
        };
        let mut client_ids = BTreeSet::new();
        for (identity, rates) in usage.clients {
            if rates.connections > 0 && rates.read >= Some(deleted_at) {
                client_ids.insert(identity.client_id);
            }
        }
        // The writer of a table tells the two topics apart by their ids.
        client_ids.remove(tables::CLIENT_ID);
        if client_ids.is_empty() {
            return;
        }

        // A reader whose group cannot be described stays in the warning.
        drop(timeout(SEARCHED_WITHIN, remove_members(cluster, &mut client_ids)).await);
        if !client_ids.is_empty() {
            let clients = Vec::from_iter(client_ids).join(", ");
            self.doubts.push(format!(
                "these clients read the new topic {topic} outside a consumer group, and would skip or \
                 repeat restored records: {clients}. Stop them first"
            ));
        }
    }
}

/// Removes the client ids of the members of all consumer groups from `client_ids`.
async fn remove_members(
    cluster: &mut Cluster,
    client_ids: &mut BTreeSet<String>,
) -> Result<(), ClientError> {
    for listed in groups::every_group(cluster).await? {
        if client_ids.is_empty() || listed.group_state == "Empty" {
            continue;
        }
        let Ok(group) = groups::describe_group(cluster, &listed.group_id).await else { continue };
        for member in group.members {
            client_ids.remove(&member.client_id);
        }
    }
    Ok(())
}
