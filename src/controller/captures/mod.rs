//! Creates, changes and removes captures, by the rules of [`vltava_metadata::captures`]. Pure.

pub(crate) mod history;

use crate::internal_topics::creatable_topic;
use crate::mirrors::{entry_record, invalid, policy_violation};
use crate::names;
use crate::requests::{Decision, resource_response};
use vltava_config::Config;
use vltava_metadata::{Image, captures, support, switches};
use vltava_protocol::captures::Change;
use vltava_protocol::error::ApiError;
use vltava_protocol::extensions::tag;
use vltava_protocol::json::{decode_all, encode};
use vltava_protocol::mirrors::entry_of;
use vltava_protocol::mirrors::link::OWNER;
use vltava_protocol::types::CAPTURES_TOPIC;
use vltava_protocol::wire::messages::create_topics::CreatableTopic;
use vltava_protocol::wire::messages::incremental_alter_configs::{
    AlterConfigsResource, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use vltava_raft::events::VersionedRecord;

/// Decides on a `request` whose only `resource` is a capture.
pub(crate) fn alter(
    image: &Image,
    config: &Config,
    request: &IncrementalAlterConfigsRequest,
    resource: &AlterConfigsResource,
) -> Decision<IncrementalAlterConfigsResponse> {
    let decided = decide(image, config, request, resource);
    let responses = vec![resource_response(resource, &decided.clone().map(drop))];

    let records = if request.validate_only { None } else { decided.ok().flatten() };
    let response = IncrementalAlterConfigsResponse { responses, ..Default::default() };
    Decision::atomic(Vec::from_iter(records), response)
}

/// Returns the record with the capture's new entry; `None` if the entry stays as it is.
fn decide(
    image: &Image,
    config: &Config,
    request: &IncrementalAlterConfigsRequest,
    resource: &AlterConfigsResource,
) -> Result<Option<VersionedRecord>, ApiError> {
    let name = resource.resource_name.as_str();
    names::validate(name)
        .map_err(|_| invalid("The name must follow the rules for topic names."))?;
    let json = request.unknown_tags.get(tag::CAPTURES).unwrap_or_default();
    let change: Change = decode_all(json)
        .map_err(|_| invalid("The controller's release does not know this change of a capture."))?;

    // The node that has received the request has added its sender as the owner.
    let owner = entry_of(resource, OWNER).unwrap_or_default();
    let before = captures::capture(image, name);
    let after = captures::apply(image, name, &change, owner)?;
    if before == after {
        return Ok(None);
    }

    if before.is_none() {
        check_new(image, config, request.validate_only)?;
    }
    Ok(Some(entry_record(captures::key(name), after.as_ref().map(encode))))
}

/// Checks that the cluster can run a new capture.
fn check_new(image: &Image, config: &Config, is_rehearsal: bool) -> Result<(), ApiError> {
    if let Some(node) = support::CAPTURES.node_without(image, config) {
        return Err(policy_violation(format!(
            "Captures need Vltava 0.5.0 or later on {node}. Upgrade or replace that node first."
        )));
    }
    if let Some((_, notice)) = switches::notice_of_departure(image) {
        return Err(policy_violation(format!("{notice} Create the capture there.")));
    }
    // A broker creates the topic before it passes a creation on.
    if !is_rehearsal && image.topics.id(CAPTURES_TOPIC).is_none() {
        return Err(invalid("A capture is created through a broker, not through a controller."));
    }
    Ok(())
}

/// The topic of the captures' positions. A lost position stops its capture. Small segments are
/// compacted soon, so that a capture that starts has little to read.
pub(crate) fn positions_topic(config: &Config) -> CreatableTopic {
    /// So many brokers can share the work of the captures.
    const PARTITIONS: i32 = 12;

    let settings = vec![
        ("cleanup.policy", "compact".to_owned()),
        ("min.insync.replicas", config.transaction_state_log_min_isr().to_string()),
        ("segment.bytes", "8388608".to_owned()),
        ("unclean.leader.election.enable", "false".to_owned()),
    ];
    creatable_topic(
        CAPTURES_TOPIC,
        PARTITIONS,
        config.transaction_state_log_replication_factor(),
        settings,
    )
}
