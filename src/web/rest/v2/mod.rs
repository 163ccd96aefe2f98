//! Version 2 of the interface: topics, producing, and consumer instances.

pub(super) mod consumers;
mod produce;
mod topics;

use super::call::{Answer, Call, number};
use super::failure::Failure;

/// The error code for a missing topic in REST API v2. Version 3 has another.
const NO_TOPIC: u32 = 40401;

/// Answers a call of version 2. `path` has the segments of the whole path.
pub(super) async fn route(call: &Call<'_>, path: &[&str]) -> Result<Answer, Failure> {
    let outcome = match (call.method(), path) {
        ("POST", ["consumers", group]) => return consumers::create(call, group).await,
        (_, ["consumers", group, "instances", name, rest @ ..]) => {
            return consumers::route(call, group, name, rest).await;
        }
        ("GET", ["brokers"]) => topics::brokers(call).await,
        ("GET", ["topics"]) => topics::list(call).await,
        ("GET", ["topics", topic]) => topics::describe(call, topic).await,
        ("GET", ["topics", topic, "partitions"]) => topics::partitions(call, topic).await,
        ("GET", ["topics", topic, "partitions", partition]) => {
            topics::partition(call, topic, number(partition)?).await
        }
        ("GET", ["topics", topic, "partitions", partition, "offsets"]) => {
            topics::offsets(call, topic, number(partition)?).await
        }
        ("POST", ["topics", topic]) => produce::produce(call, topic, None).await,
        ("POST", ["topics", topic, "partitions", partition]) => {
            produce::produce(call, topic, Some(number(partition)?)).await
        }
        _ => Err(Failure::no_route()),
    };

    // Version 2 has an error code of its own for a missing topic.
    outcome.map_err(|failure| {
        if failure.code == Failure::NO_TOPIC {
            Failure { code: NO_TOPIC, ..failure }
        } else {
            failure
        }
    })
}
