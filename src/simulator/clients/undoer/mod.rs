//! A client that fills a topic, deletes it or some of its records, and runs the code of `vltava undo`.
//!
//! Faults may destroy what is kept, and then undo must refuse or warn. But if it succeeds without a warning, each
//! acknowledged record is back at its offset, and none that was deleted by an earlier act.

use std::collections::BTreeMap;

use super::{Client, topics};
use crate::counts::Event;
use vltava_client::admin::{self, partitions};
use vltava_client::undo::{Plan, Survey};
use vltava_client::{ClientError, requests};
use vltava_metadata::configs::ResourceType;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Offset, TopicPartition};
use vltava_protocol::undo::WINDOW;
use vltava_protocol::wire::records::split;

/// The time that the controller has for a change, in milliseconds.
const CHANGE_MS: i32 = 5_000;
/// The attempts to undo one act.
const ATTEMPTS_MAX: usize = 12;

type Records = BTreeMap<Offset, String>;

/// Destroys and undoes until the run is over.
pub(super) async fn run(mut client: Client) {
    topics::set(&mut client, ResourceType::BROKER, "", &[(WINDOW, "864000000")]).await;
    for round in 0.. {
        let name = format!("figs-{round}");
        let mut request =
            requests::create(&name, 1, &[("retention.ms", "-1"), ("segment.ms", "1000")]);
        request.topics[0].replication_factor = 3;
        topics::insist(&mut client, &request).await;
        if one_round(&mut client, &name).await.is_none() {
            client.shared.event_log.count(Event::NotUndone, 1);
        }
        client.succeeded();
        if client.is_over() {
            return;
        }
        for name in [format!("{name}-restored"), name] {
            drop(admin::topics::delete(&mut client.cluster, vec![name], CHANGE_MS).await);
        }
        client.pause(4_000).await;
    }
}

async fn one_round(client: &mut Client, name: &str) -> Option<()> {
    let (place, mut records) = (TopicPartition::new(name, 0), Records::new());
    for number in 0..4 {
        let value = format!("{name}/{number}");
        let batch = requests::batch(std::slice::from_ref(&value), None);
        records.insert(client.deliver(&place, batch, ErrorCode::is_retriable).await.ok()?, value);
        client.pause(300).await;
    }
    let start = *records.keys().nth(client.random.below(3))?;
    let (living, request) =
        (records.split_off(&start), partitions::delete_records_request([(&place, start)], 2_000));
    while !client
        .ask_leader(&place, &request, 2)
        .await
        .is_ok_and(|it| it.topics[0].partitions[0].error_code == 0)
    {
        client.cluster.forget_leader(&place);
        client.pause(500).await;
    }
    if !records.is_empty() && client.random.below(2) == 0 {
        let undone = undo(client, &format!("topic {name}: {start} record")).await;
        check(
            client,
            &format!("{name}-restored"),
            undone.map(|()| 0)?,
            &records,
            Event::UndoneRecords,
        )
        .await;
        return Some(());
    }
    loop {
        match admin::topics::delete(&mut client.cluster, vec![name.to_owned()], CHANGE_MS).await {
            Err(error) if error.code() != Some(ErrorCode::UnknownTopicOrPartition) => {
                client.pause(500).await
            }
            _ => break,
        }
    }
    undo(client, &format!("topic {name}: deleted")).await?;
    check(client, name, start, &living, Event::UndoneTopic).await;
    Some(())
}

/// Undoes the act whose description begins with `what`, unless its plan has warnings.
async fn undo(client: &mut Client, what: &str) -> Option<()> {
    for _ in 0..ATTEMPTS_MAX {
        let attempt = async {
            let survey = Survey::take(&mut client.cluster, None).await?;
            let Some(entry) = survey.entries().into_iter().find(|it| it.what.starts_with(what))
            else {
                return Ok(false);
            };
            let plan = Plan::of(&mut client.cluster, &survey, &entry, None).await?;
            if plan.doubts.is_empty() {
                plan.execute(&mut client.cluster).await?;
            }
            Ok::<_, ClientError>(plan.doubts.is_empty())
        };
        let outcome = attempt.await;
        client.shared.event_log.note(format!("undo of {what}: {outcome:?}"));
        if matches!(outcome, Ok(true)) {
            return Some(());
        }
        client.pause(2_000).await;
    }
    None
}

/// Reads a restored topic, which must begin at `start` and have these records.
async fn check(client: &mut Client, name: &str, start: Offset, records: &Records, event: Event) {
    let (place, event_log) = (TopicPartition::new(name, 0), client.shared.event_log.clone());
    for (offset, value) in records {
        let found = loop {
            match client.fetch(&place, *offset, false).await {
                Ok(found) if found.records.as_ref().is_some_and(|it| !it.is_empty()) => {
                    break found;
                }
                Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => {
                    return event_log.find(format!("{place} has returned without offset {offset}"));
                }
                _ => client.pause(300).await,
            }
        };
        let bytes = found.records.unwrap_or_default();
        let is_there = split(&bytes).flatten().next().is_some_and(|batch| {
            batch.header().base_offset == *offset
                && batch.bytes().windows(value.len()).any(|it| it == value.as_bytes())
        });
        if !is_there || found.log_start_offset != start {
            let begin = found.log_start_offset;
            return event_log.find(format!(
                "{place} must begin at {start} with {value} at {offset}, and begins at {begin}"
            ));
        }
    }
    event_log.count(event, 1);
}
