//! Lets a mirror follow its source's topic to another cluster, when the operator asks for a recovery.
//!
//! A region's clients may move to its standby, whose topics have the same records at the same
//! offsets. A third cluster that mirrors the region can go on from there. It never does so by itself:
//! another cluster behind the link's address may as well be a mistake in a DNS name.
//!
//! Only the identity of the source changes here. The recovery then compares each log with the new
//! source's, as it would with the old one's.

use std::collections::BTreeMap;

use crate::source::Opened;
use vltava_client::admin::settings::operation;
use vltava_metadata::mirrors;
use vltava_protocol::mirrors::SUCCESSOR;
use vltava_protocol::mirrors::state::Mirror;
use vltava_protocol::wire::messages::incremental_alter_configs::AlterConfigsResource;
use vltava_requests::api::context::Context;

/// Adds the entry [`SUCCESSOR`] to each of the `recoveries` whose link now leads to a standby of
/// the topic's source. A source that cannot be asked keeps no topic from its recovery.
pub(super) async fn add_successors(context: &Context, recoveries: &mut [AlterConfigsResource]) {
    let image = context.image();
    let mut by_link: BTreeMap<String, Vec<(&mut AlterConfigsResource, Mirror)>> = BTreeMap::new();
    for recovery in recoveries {
        recovery.configs.retain(|config| config.name != SUCCESSOR);
        let id = image.topics.id(&recovery.resource_name);
        if let Some(mirror) = id.and_then(|id| mirrors::mirror_of(&image, id)) {
            by_link.entry(mirror.link.clone()).or_default().push((recovery, mirror));
        }
    }

    for (link, topics) in by_link {
        let names: Vec<_> =
            topics.iter().map(|(recovery, _)| (recovery.resource_name.as_str(), None)).collect();
        let Ok(mut opened) = Opened::new(context, &image, &link, &names).await else { continue };

        for (recovery, mirror) in topics {
            if let Some(successor) =
                opened.successor(context, &recovery.resource_name, &mirror).await
            {
                let deletes = false;
                recovery.configs.push(operation(SUCCESSOR, Some(successor.encode()), deletes));
            }
        }
    }
}
