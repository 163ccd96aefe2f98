//! The size of a new topic whose creator leaves it open. The controller's file decides, unless this broker's file asks
//! for more replicas, or is the only one with a number of partitions. Never lowers a number.

use super::context::Context;
use vltava_config::dynamic::Settings;
use vltava_config::safety;
use vltava_protocol::wire::messages::create_topics::{CreatableTopic, CreateTopicsRequest};

/// The version of the CreateTopics request that asks for the controller's defaults.
const PROBE_VERSION: i16 = 7;
const PROBE_TIMEOUT_MS: i32 = 5_000;

/// Fills in the numbers of `request` for which this broker's file applies.
pub(super) async fn apply_own(context: &Context, request: &mut CreateTopicsRequest) {
    let config = context.config.load_full();
    let has_own = config.num_partitions() > 1 || config.default_replication_factor() > 1;
    let is_active = context.controller.quorum.leader_and_epoch().leader_id == Some(context.node_id);
    if !has_own || is_active {
        return;
    }

    // A controller that does not tell its defaults may have those of Kafka.
    let defaults = of_controller(context, request.topics.iter()).await.unwrap_or((1, 1));
    let (partitions, factor) = config.size_beside_controller(defaults);
    for topic in request.topics.iter_mut().filter(|topic| topic.assignments.is_empty()) {
        if topic.num_partitions == -1 {
            topic.num_partitions = partitions;
        }
        if topic.replication_factor == -1 {
            topic.replication_factor = factor;
        }
    }
}

/// The safety settings in the file of the active controller, or of any other while none is active. `None` if that is
/// this node, runs Kafka, or has not told them yet.
pub(super) fn controller_file(context: &Context) -> Option<Settings> {
    let active = context.controller.quorum.leader_and_epoch().leader_id;
    let files = context.controller_files.lock();
    match active {
        Some(id) => files.get(&id).cloned(),
        None => files.values().next().cloned(),
    }
}

/// The controller's default numbers of partitions and of replicas.
///
/// If its file is unknown, and one of `topics` needs the defaults, the controller is asked to validate such a topic.
pub(super) async fn of_controller<'a>(
    context: &Context,
    mut topics: impl Iterator<Item = &'a CreatableTopic>,
) -> Option<(i32, i32)> {
    if let Some(file) = controller_file(context) {
        return Some(safety::size_in(&file));
    }

    let example = topics.find(|topic| {
        topic.assignments.is_empty()
            && (topic.num_partitions == -1 || topic.replication_factor == -1)
    })?;
    let name = example.name.clone();
    let topic =
        CreatableTopic { name, num_partitions: -1, replication_factor: -1, ..Default::default() };
    let request = CreateTopicsRequest {
        topics: vec![topic],
        timeout_ms: PROBE_TIMEOUT_MS,
        validate_only: true,
        ..Default::default()
    };
    let asker = context.own_request(PROBE_VERSION, PROBE_TIMEOUT_MS.into());
    let topic = context.controller.send_with(request, asker).await.ok()?.topics.pop()?;

    let is_told = topic.num_partitions > 0 && topic.replication_factor > 0;
    is_told.then(|| (topic.num_partitions, topic.replication_factor.into()))
}
