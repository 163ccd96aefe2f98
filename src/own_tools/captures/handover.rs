//! Moves the work of a connector of Debezium to a capture, and back.
//!
//! In both directions the one that writes stops first, and its position then goes to the other one.
//! The command keeps no state. If it is killed, the same command finds out how far it had come.

use serde_json::{Value, json};

use super::connect::{Connector, RUNNING, STOPPED};
use super::{
    await_outcome, await_running, begin_deletion, examine_and_change, phase_of, report, settings,
    status_of,
};
use crate::command::{Failure, list};
use vltava_client::{ClientError, Cluster, captures};
use vltava_protocol::captures::{
    BEFORE_SALT, Change, ConnectorOffset, DATABASE, Goal, Phase, Settings, Status, TOPIC_PREFIX,
    is_secret, setting,
};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::Uuid;
use vltava_tools::argparse::Parsed;
use vltava_tools::{complain, say};

/// This field marks an offset that a capture has handed back. Debezium ignores it, and drops it with
/// its next offset.
const HANDED_BACK: &str = "handed_back_by_vltava";
/// The beginnings of the settings that change no record, and so may differ between the two.
const HARMLESS: [&str; 11] = [
    "connector.class",
    "unmatched.expressions",
    "database.",
    "topic.creation.",
    "slot.failover",
    "slot.warning.",
    "repair.",
    "verify.",
    "schema.compatibility",
    "snapshot.",
    "producer.override.",
];

/// Creates a capture that goes on where the connector of its name is.
pub(super) async fn take_over(
    cluster: &mut Cluster,
    parsed: &Parsed,
    url: &str,
) -> Result<i32, Failure> {
    let (connector, settings) = connector_and_settings(parsed, url).await?;
    let name = &connector.name;
    let before = connector.states().await?;
    let id = Uuid::random().to_string();
    let creation = async || {
        let offset = connector.offset(setting(&settings, TOPIC_PREFIX)).await?;
        let takeover = Some(read_offset(&offset).map_err(|why| refusal(name, why))?);
        Ok::<_, Failure>(Change::Create { id: id.clone(), settings: settings.clone(), takeover })
    };

    if status_of(cluster, name).await?.is_some() {
        if before.connector != STOPPED {
            let why =
                format!("there is a capture {name} already, and the connector is not stopped");
            return Err(Failure::new(why));
        }
        // This fails unless the capture has these very settings.
        captures::change(cluster, name, &creation().await?, true).await?;
        say(&format!("The capture {name} has taken over already.\n"));
        return await_running(cluster, name, |_| true).await;
    }

    if parsed.has("dry-run") {
        examine_and_change(cluster, parsed, name, &creation().await?).await?;
        return Ok(0);
    }
    captures::change(cluster, name, &creation().await?, true).await?;
    if before.has_failed() {
        complain("note: The connector has failed, so its last records may be written again.\n");
    }

    connector.stop().await?;
    say(&format!("Stopped the connector {name}.\n"));
    // Connect may show no task while the last one still writes. Only its slot tells for sure.
    let has_left_slot = async || {
        let examination = captures::change(cluster, name, &creation().await?, true).await?;
        Ok(!examination.is_slot_in_use)
    };
    let last_creation = match connector.wait_until("left its slot", has_left_slot).await {
        Ok(()) => creation().await,
        Err(failure) => Err(failure),
    };

    let refusal = match last_creation {
        Ok(change) => match captures::change(cluster, name, &change, false).await {
            Ok(found) => return report_takeover(cluster, name, &found.notes, &found.topics).await,
            Err(error) if is_refusal(&error) => Failure::from(error),
            // The capture may have been created all the same, so the connector must stay stopped.
            Err(error) => return Err(Failure::new(format!("{error}. Give the command again"))),
        },
        Err(failure) => failure,
    };
    // Somebody else may have given the same command meanwhile.
    if status_of(cluster, name).await?.is_none() {
        connector.restore(&before).await?;
        complain(&format!("The connector {name} is {} again.\n", before.connector.to_lowercase()));
    }
    Err(refusal)
}

/// The connector that the command line names, and the settings of the capture that replaces it.
async fn connector_and_settings(
    parsed: &Parsed,
    url: &str,
) -> Result<(Connector, Settings), Failure> {
    let (name, given) = match parsed.value("capture") {
        _ if parsed.has("from") || parsed.has("format") => {
            return Err(Failure::misread("--take-over takes the connector's settings, not --from"));
        }
        Some(name) if !parsed.has("config") => (name.to_owned(), None),
        _ => settings::of_new_capture(parsed).map(|(name, settings)| (name, Some(settings)))?,
    };

    let connector = Connector::new(parsed, url, &name)?;
    let running = connector.settings().await?;
    let settings = match given {
        Some(settings) => settings,
        None => settings::with_options(running.clone(), parsed)?,
    };
    check_same_records(&name, &running, &settings)?;
    Ok((connector, settings))
}

/// Whether the cluster has certainly not made the change that has failed with `error`.
fn is_refusal(error: &ClientError) -> bool {
    matches!(error.code(), Some(ErrorCode::InvalidConfig | ErrorCode::PolicyViolation))
}

async fn report_takeover(
    cluster: &mut Cluster,
    name: &str,
    notes: &[String],
    topics: &[String],
) -> Result<i32, Failure> {
    for note in notes {
        complain(&format!("note: {note}\n"));
    }
    say(&format!("The capture {name} has taken over {}.\n", report::topic_list(topics)));
    say("Leave the connector stopped. --hand-back gives the work back to it.\n");
    await_running(cluster, name, |_| true).await
}

/// Gives the position of the capture `name` to its connector, removes the capture, and resumes the connector.
pub(super) async fn hand_back(
    cluster: &mut Cluster,
    parsed: &Parsed,
    name: &str,
    url: &str,
) -> Result<i32, Failure> {
    let connector = Connector::new(parsed, url, name)?;
    let its_settings = connector.settings().await?;
    let topic_prefix = setting(&its_settings, TOPIC_PREFIX);
    let state = connector.states().await?.connector;

    let capture = status_of(cluster, name).await?;
    if capture.is_none() && state == RUNNING {
        say(&format!("There is no capture {name}, and its connector runs.\n"));
        return Ok(0);
    }
    if state != STOPPED {
        return Err(Failure::new(format!("the connector {name} must be stopped, and is {state}")));
    }

    if let Some(capture) = capture.filter(|it| !matches!(it.goal, Goal::Abandon | Goal::Delete)) {
        check_same_records(name, &its_settings, &capture.settings)?;
        let lsn = match halt(cluster, &capture).await? {
            Ok(lsn) => lsn,
            Err(code) => return Ok(code),
        };
        connector.set_offset(topic_prefix, &offset_at(lsn)).await?;
        begin_deletion(cluster, name, Goal::Abandon).await?;
    }

    // Without this proof, the connector would go on from where it was before the takeover.
    if connector.offset(topic_prefix).await?[HANDED_BACK] != true {
        let why =
            format!("the capture {name} was deleted, and has given its connector no position");
        return Err(Failure::new(why));
    }
    if let Err(code) = await_outcome(cluster, name, |status| status.is_none()).await? {
        return Ok(code);
    }
    connector.resume().await?;
    say(&format!(
        "The connector {name} goes on where the capture has stopped. The capture is gone.\n"
    ));
    Ok(0)
}

/// Has a capture halt, and returns its final position. Otherwise prints why not, and returns the exit code.
async fn halt(cluster: &mut Cluster, capture: &Status) -> Result<Result<u64, i32>, Failure> {
    let name = &capture.name;
    let report = capture.report.clone().unwrap_or_default();
    if report.unread_tables > 0 {
        let why = format!("the capture {name} is in a snapshot, which a connector cannot finish");
        return Err(Failure::new(why));
    }
    for difference in &report.differences {
        complain(&format!("note: The connector will not report or repair that {difference}.\n"));
    }

    captures::change(cluster, name, &Change::Aim(Goal::HandBack), false).await?;
    let is_halted = |status: Option<&Status>| phase_of(status) == Some(Phase::Halted);
    let outcome = await_outcome(cluster, name, is_halted).await?;
    if outcome.is_err() {
        complain("Give the command again to finish, or --resume to keep the capture.\n");
    }
    match outcome {
        Ok(status) => {
            let lsn = status.and_then(|status| status.report?.final_lsn);
            lsn.map(Ok).ok_or_else(|| Failure::new("the capture reports no final position"))
        }
        Err(code) => Ok(Err(code)),
    }
}

fn refusal(name: &str, why: &str) -> Failure {
    Failure::new(format!("the connector {name} cannot be taken over: {why}"))
}

/// Reads an offset as Debezium stores it.
pub(super) fn read_offset(offset: &Value) -> Result<ConnectorOffset, &'static str> {
    // The first is the name of the snapshot's kind, or in older releases `true`.
    let is_in_snapshot = !matches!(offset["snapshot"], Value::Null | Value::Bool(false))
        && offset["snapshot_completed"] != true
        && offset["last_snapshot_record"] != true;
    if is_in_snapshot || offset.get("incremental_snapshot_collections").is_some() {
        return Err("it is in a snapshot. Try again when that has ended");
    }
    let Some(lsn) = offset["lsn"].as_u64() else {
        return Err("it has stored no offset yet. Try again when it has written a record");
    };

    // Until it has streamed a change, the connector is at the position of its snapshot.
    if offset["lsn_proc"].is_null() && offset["messageType"].is_null() {
        return Ok(ConnectorOffset { commit_end: Some(lsn), xid: None, lsn, changes: 0 });
    }

    // Older releases do not count the changes at one position. If there are several, some are repeated.
    let is_change = !matches!(offset["messageType"].as_str(), Some("BEGIN" | "COMMIT" | "MESSAGE"));
    let changes = if is_change { offset["lsn_events_processed"].as_u64().unwrap_or(1) } else { 0 };
    // The stream has only the lower half of a transaction's id.
    let xid = offset["txId"].as_i64().map(|xid| xid as u32);
    Ok(ConnectorOffset { commit_end: offset["lsn_commit"].as_u64(), xid, lsn, changes })
}

/// The offset of a connector that has written all transactions before `lsn`, and nothing else.
pub(super) fn offset_at(lsn: u64) -> Value {
    json!({"lsn": lsn, "lsn_proc": lsn, "lsn_commit": lsn, "messageType": "COMMIT", HANDED_BACK: true})
}

/// Fails if a connector and a capture with these settings might write different records.
fn check_same_records(name: &str, connector: &Settings, capture: &Settings) -> Result<(), Failure> {
    let differing = differing_settings(connector, capture);
    if differing.is_empty() {
        return Ok(());
    }
    Err(Failure::new(format!(
        "the connector {name} and the capture differ in these settings, and so would their records: {}",
        list(differing)
    )))
}

/// The names of the settings that matter for the records, and in which the two differ.
pub(super) fn differing_settings<'a>(
    connector: &'a Settings,
    capture: &'a Settings,
) -> Vec<&'a str> {
    let only_in_capture = capture.keys().filter(|key| !connector.contains_key(*key));
    let differs = |key: &&String| {
        let theirs = setting(connector, key);
        let is_harmless = HARMLESS.iter().any(|start| key.starts_with(start)) && *key != DATABASE;
        // The worker knows these values. The broker compares the records that they have given.
        let is_on_worker =
            theirs.starts_with("${") || (theirs.is_empty() && key.contains(".converter"));
        // A connector replaces nulls unless it is told otherwise, and a capture only if it is told to.
        let is_same_by_default = theirs.is_empty() && key.ends_with(".replace.null.with.default");
        let is_other = theirs != setting(capture, key) && !is_same_by_default;
        is_other && !is_harmless && !is_on_worker && !is_secret(key)
    };
    let differing = connector.keys().chain(only_in_capture).filter(differs);
    // The name of a hashing setting ends with its salt.
    differing.map(|key| key.split(BEFORE_SALT).next().unwrap_or(key)).collect()
}
