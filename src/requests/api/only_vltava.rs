//! Keeps diskless topics out of a cluster in which brokers of Kafka take part: they cannot read references.

use std::time::Duration;

use tokio::time::timeout;

use super::context::{Call, ListenerKind};
use crate::config::{DISKLESS_ENABLE, is_true};
use crate::coordinator::together::together;
use crate::error::ErrorCode;
use crate::wire::messages::create_topics::{
    CreatableTopic, CreatableTopicResult, CreateTopicsRequest,
};

/// How long a broker may take to say which software it runs.
const ANSWER_MAX: Duration = Duration::from_secs(5);

fn is_diskless(topic: &CreatableTopic) -> bool {
    let mut settings = topic.configs.iter();
    settings.any(|one| one.name == DISKLESS_ENABLE && one.value.as_deref().is_some_and(is_true))
}

/// Removes the diskless topics from a request unless all brokers run Vltava, and gives their results.
pub(super) async fn refuse_diskless(
    call: &Call,
    request: &mut CreateTopicsRequest,
) -> Vec<CreatableTopicResult> {
    // A controller cannot reach the brokers. The one that has forwarded the request has asked them.
    if call.session.kind == ListenerKind::Controller || !request.topics.iter().any(is_diskless) {
        return Vec::new();
    }
    let Some((code, why)) = obstacle(call).await else { return Vec::new() };
    let refused = request.topics.extract_if(.., |topic| is_diskless(topic));
    let result = |topic: CreatableTopic| CreatableTopicResult {
        name: topic.name,
        error_code: code.code(),
        error_message: Some(format!("A diskless topic needs Vltava on all brokers, and {why}.")),
        ..Default::default()
    };
    refused.map(result).collect()
}

/// The first broker that is not known to run Vltava. One that is down may come back as Kafka.
async fn obstacle(call: &Call) -> Option<(ErrorCode, String)> {
    let (context, image) = (&call.context, call.context.image());
    let others = image.cluster.brokers.keys().copied().filter(|node| *node != context.node_id);
    let questions =
        others.map(async |node| match timeout(ANSWER_MAX, context.brokers.is_vltava(node)).await {
            Ok(Ok(true)) => None,
            Ok(Ok(false)) => {
                Some((ErrorCode::InvalidConfig, format!("broker {node} runs Apache Kafka")))
            }
            _ => Some((ErrorCode::BrokerNotAvailable, format!("broker {node} does not answer"))),
        });
    together(questions).await.into_iter().flatten().next()
}
