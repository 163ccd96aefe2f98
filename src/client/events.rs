//! Reads the history of a cluster ([`vltava_protocol::events`]): the events that Vltava records, such
//! as elections, rebalances and changes of settings. Each broker has all of it, so one is usually
//! enough.

use std::time::Duration;

use serde_json::{Value, json};

use crate::{ClientError, Cluster, Connection, identity};
use vltava_protocol::events::{Answer, Event, Exchange, Kind, Question};
use vltava_protocol::extensions::tag;
use vltava_protocol::json::{decode, encode};
use vltava_protocol::wire::codec::UnknownTags;
use vltava_protocol::wire::messages::describe_log_dirs::DescribeLogDirsRequest;

/// The time that each broker has to accept a connection and a login, and to answer.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// Reads the events that match `question` and that this user may see. It asks one broker, and the
/// others only if that one's history may be incomplete. Fails if no broker has a history.
pub async fn read(cluster: &mut Cluster, question: &Question) -> Result<Answer, ClientError> {
    // The question travels in a tagged field of DescribeLogDirs, which Kafka's brokers ignore.
    let mut request = DescribeLogDirsRequest { topics: Some(Vec::new()), ..Default::default() };
    request.unknown_tags.push(tag::EVENTS, encode(question).as_bytes());

    let mut brokers = cluster.node_ids().await?;
    // Prefer a broker to which there is a connection already.
    brokers.sort_by_key(|id| !cluster.is_connected(*id));
    let why = "no broker keeps a history: that needs Vltava 0.4.0 or later";
    let mut failure = ClientError::Protocol(why.to_owned());
    let mut answers = Vec::<Answer>::new();

    // Ask the first broker, and the others only if its answer is incomplete. A broker that is cut off
    // from the controller lacks the latest events, and one with a damaged file has a gap.
    let (first, others) = brokers.split_at(brokers.len().min(1));
    for ids in [first, others] {
        for (_, response) in cluster.ask_each(ids, &request, ANSWER_MAX).await {
            let response = match response {
                Ok(response) => response,
                Err(error) => {
                    failure = error;
                    continue;
                }
            };
            // A broker that keeps no history leaves the field out.
            let Some(bytes) = response.unknown_tags.get(tag::EVENTS) else { continue };
            match decode(bytes) {
                Ok(answer) => answers.push(answer),
                Err(why) => {
                    failure = ClientError::Protocol(format!("the history is unreadable: {why}"))
                }
            }
        }

        let has_gap = |answer: &Answer| answer.events.iter().any(|event| event.kind == Kind::Gap);
        if answers.iter().any(|answer| answer.is_current && !has_gap(answer)) {
            break;
        }
    }

    // Take a current answer if there is one, and add the events that only the others have. An
    // answer is current if its broker has just compared its history with the active controller's.
    answers.sort_by_key(|answer| answer.is_current);
    let mut best = answers.pop().ok_or(failure)?;
    best.events.extend(answers.into_iter().flat_map(|answer| answer.events));
    // An event is identified by the process that has recorded it (`run`), and its `number` there.
    best.events.sort_by_key(|event| (event.time, event.run, event.number));
    best.events.dedup_by_key(|event| (event.run, event.number));
    Ok(best)
}

/// Sends a node's message to the active controller. None if that keeps no history.
pub async fn exchange(
    controller: &Connection,
    ours: &Exchange,
) -> Result<Option<Exchange>, ClientError> {
    let mut tags = UnknownTags::default();
    tags.push(tag::EVENTS, encode(ours).as_bytes());
    let tags = identity::exchange_tags(controller, tags).await?;
    let unreadable = |why| ClientError::Protocol(format!("the history is unreadable: {why}"));
    tags.get(tag::EVENTS).map(decode).transpose().map_err(unreadable)
}

/// An event for programs and the console. Its `text` is the whole sentence.
fn event_json(event: &Event) -> Value {
    json!({
        "id": event.id(),
        "time": event.time,
        "node": event.node,
        "kind": event.kind,
        "text": event.to_string(),
        "user": Some(&event.user).filter(|name| !name.is_empty()),
        "brokers": event.brokers,
        "group": Some(&event.group).filter(|name| !name.is_empty()),
        "members": event.members,
        "topics": event.topics,
        "more": event.more,
        "change": event.change,
    })
}

/// An answer for programs and the console.
pub fn json(answer: &Answer) -> Value {
    json!({"events": Vec::from_iter(answer.events.iter().map(event_json)), "gaps": answer.gaps})
}
