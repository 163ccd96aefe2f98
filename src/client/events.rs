//! Reads the history of a cluster ([`vltava_protocol::events`]). Each broker has all of it, so one is usually enough.

use std::time::Duration;

use serde_json::{Value, json};

use crate::{ClientError, Cluster};
use vltava_protocol::events::{Answer, Event, Question};
use vltava_protocol::extensions::tag;
use vltava_protocol::json::{decode, encode};
use vltava_protocol::wire::messages::describe_log_dirs::DescribeLogDirsRequest;

/// The time that each broker has to accept a connection and a login, and to answer.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// The events that this user may see. It fails if no broker has a history.
pub async fn read(cluster: &mut Cluster, question: &Question) -> Result<Answer, ClientError> {
    let mut request = DescribeLogDirsRequest { topics: Some(Vec::new()), ..Default::default() };
    request.unknown_tags.push(tag::EVENTS, encode(question).as_bytes());
    let mut brokers = cluster.node_ids().await?;
    brokers.sort_by_key(|id| !cluster.is_connected(*id));
    let why = "no broker keeps a history: that needs Vltava 0.4.0 or later";
    let mut failure = ClientError::Protocol(why.to_owned());
    let mut answers = Vec::<Answer>::new();
    // A broker that is cut off from the controller lacks the latest events of the others.
    let (first, others) = brokers.split_at(brokers.len().min(1));
    for some in [first, others] {
        for (_, response) in cluster.ask_each(some, &request, ANSWER_MAX).await {
            match response.map(|it| it.unknown_tags.get(tag::EVENTS).map(decode)) {
                Ok(Some(Ok(answer))) => answers.push(answer),
                Ok(Some(Err(why))) => {
                    failure = ClientError::Protocol(format!("the history is unreadable: {why}"))
                }
                Ok(None) => {}
                Err(error) => failure = error,
            }
        }
        if answers.iter().any(|answer| answer.is_current) {
            break;
        }
    }
    answers.sort_by_key(|answer| answer.is_current);
    let mut best = answers.pop().ok_or(failure)?;
    best.events.extend(answers.into_iter().flat_map(|answer| answer.events));
    best.events.sort_by_key(|event| (event.time, event.run, event.number));
    best.events.dedup_by_key(|event| (event.run, event.number));
    Ok(best)
}

/// An event for programs and the console. Its `text` is the whole sentence.
pub fn event_json(event: &Event) -> Value {
    json!({
        "id": format!("{:016x}-{}", event.run, event.number),
        "time": event.time,
        "node": event.node,
        "kind": event.kind,
        "text": event.to_string(),
        "user": Some(&event.user).filter(|it| !it.is_empty()),
        "brokers": event.brokers,
        "group": Some(&event.group).filter(|it| !it.is_empty()),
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
