//! `kafka-transactions`: lists and describes transactions and their producers, and aborts hanging transactions, with
//! Kafka's options, output and exit codes.

use std::fmt::Display;

use vltava_client::admin::topics;
use vltava_client::admin::transactions::{self, producers_request};
use vltava_client::cluster::CoordinatorKind;
use vltava_client::{ClientError, Cluster};
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NodeId, PartitionId, TopicPartition};
use vltava_protocol::wire::messages::describe_producers::ProducerState;
use vltava_protocol::wire::messages::describe_transactions::{
    DescribeTransactionsRequest, TransactionState,
};
use vltava_protocol::wire::messages::init_producer_id::InitProducerIdRequest;
use vltava_protocol::wire::messages::list_transactions::{self, ListTransactionsRequest};
use vltava_protocol::wire::messages::write_txn_markers::WritableTxnMarker;
use vltava_runtime::pause::Pause;
use vltava_tools::argparse::{Parsed, Stop};
use vltava_tools::help::commands::transactions::TRANSACTIONS as TOOL;
use vltava_tools::options::Exception;
use vltava_tools::say;
use vltava_tools::tool::{self, KAFKA_VERSION};

mod hanging;

/// The transaction time-out of the producer that `force-terminate` starts to fence another.
const TIMEOUT_MS: i32 = 30_000;

/// The values of the numeric options.
#[derive(Debug, Default)]
struct Numbers {
    broker_id: Option<NodeId>,
    partition: Option<PartitionId>,
    start_offset: Option<i64>,
    producer_id: Option<i64>,
    producer_epoch: Option<i16>,
    coordinator_epoch: Option<i32>,
    duration_filter: Option<i64>,
    max_transaction_timeout: Option<i32>,
}

impl Numbers {
    fn parse(parsed: &Parsed) -> Result<Self, Stop> {
        Ok(Self {
            broker_id: TOOL.number(parsed, "broker-id")?,
            partition: TOOL.number(parsed, "partition")?,
            start_offset: TOOL.number(parsed, "start-offset")?,
            producer_id: TOOL.number(parsed, "producer-id")?,
            producer_epoch: TOOL.number(parsed, "producer-epoch")?,
            coordinator_epoch: TOOL.number(parsed, "coordinator-epoch")?,
            duration_filter: TOOL.number(parsed, "duration-filter")?,
            max_transaction_timeout: TOOL.number(parsed, "max-transaction-timeout")?,
        })
    }
}

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    if args.first().is_some_and(|first| matches!(first.as_str(), "-v" | "--version")) {
        say(&format!("{KAFKA_VERSION}\n"));
        return 0;
    }
    match TOOL.parse(args).and_then(|parsed| Ok((Numbers::parse(&parsed)?, parsed))) {
        Ok((numbers, parsed)) => match execute(&parsed, &numbers) {
            Ok(()) => 0,
            Err(thrown) => thrown.report(),
        },
        Err(stop) => stop.report(1),
    }
}

fn execute(parsed: &Parsed, numbers: &Numbers) -> Result<(), Exception> {
    let mut cluster = tool::cluster_of(parsed, parsed.value("command-config"))?;
    let cluster = &mut cluster;
    tool::run(async {
        match parsed.command {
            "list" => list(cluster, parsed, numbers).await,
            "describe" => describe(cluster, parsed).await,
            "describe-producers" => describe_producers(cluster, parsed, numbers).await,
            "abort" => abort(cluster, parsed, numbers).await,
            "find-hanging" => hanging::find(cluster, parsed, numbers).await,
            _ => terminate(cluster, parsed).await,
        }
    })
}

/// Returns the error that says `what` failed and `why`, in the words of Kafka's tool.
fn failed(what: impl Display, why: impl Display) -> Exception {
    Exception::plain(format!("{what}: {why}. Enable debug logging for additional detail."))
}

/// Lists the transactions that match the filters of `request`, each with its coordinator.
pub(crate) async fn list_transactions(
    cluster: &mut Cluster,
    request: &ListTransactionsRequest,
) -> Result<Vec<(NodeId, list_transactions::TransactionState)>, ClientError> {
    let mut listed = Vec::new();
    for id in cluster.node_ids().await? {
        let answer =
            cluster.ask_coordinators_of(id, request, |response| response.error_code).await?;
        match ErrorCode::from_code(answer.error_code).unwrap_or(ErrorCode::UnknownServerError) {
            ErrorCode::None => {
                listed.extend(answer.transaction_states.into_iter().map(|state| (id, state)))
            }
            code => return Err(list_failed(id, code)),
        }
    }
    crate::partial::check_transactions(cluster).await;
    Ok(listed)
}

fn list_failed(id: NodeId, code: ErrorCode) -> ClientError {
    let why = format!("Broker {id} has not listed its transactions");
    ClientError::api(code.code(), Some(why))
}

async fn list(cluster: &mut Cluster, parsed: &Parsed, numbers: &Numbers) -> Result<(), Exception> {
    let request = ListTransactionsRequest {
        duration_filter: numbers.duration_filter.unwrap_or(-1),
        transactional_id_pattern: parsed.value("transactional-id-pattern").map(str::to_owned),
        ..Default::default()
    };
    let listed = list_transactions(cluster, &request)
        .await
        .map_err(|error| failed("Failed to list transactions", error))?;
    let rows: Vec<_> = listed
        .into_iter()
        .map(|(id, state)| {
            let producer = state.producer_id.to_string();
            vec![state.transactional_id, id.to_string(), producer, state.transaction_state]
        })
        .collect();
    let headers = ["TransactionalId", "Coordinator", "ProducerId", "TransactionState"];
    say(&tool::table(&headers, &rows));
    Ok(())
}

/// Returns the coordinator and the state of one transactional id. Retries while the coordinator is
/// loading or moving.
pub(crate) async fn describe_transaction(
    cluster: &mut Cluster,
    id: &str,
) -> Result<(NodeId, TransactionState), ClientError> {
    let request = DescribeTransactionsRequest {
        transactional_ids: vec![id.to_owned()],
        ..Default::default()
    };
    let mut pause = Pause::until(cluster.deadline());
    loop {
        let node = cluster.coordinator(CoordinatorKind::Transaction, id).await?;
        let answer = cluster.node(node.id).await?.ask(&request).await?;
        let Some(state) = answer.transaction_states.into_iter().next() else {
            return Err(ClientError::Protocol("the response lacks the transaction".to_owned()));
        };

        let what = format!("DescribeTransactions request for transactionalId `{id}` failed");
        let why = match ErrorCode::from_code(state.error_code) {
            Some(ErrorCode::None) => return Ok((node.id, state)),
            Some(
                ErrorCode::CoordinatorLoadInProgress
                | ErrorCode::CoordinatorNotAvailable
                | ErrorCode::NotCoordinator,
            ) if pause.again().await => continue,
            Some(ErrorCode::TransactionalIdNotFound) => "because the ID could not be found",
            Some(ErrorCode::TransactionalIdAuthorizationFailed) => "due to authorization failure",
            _ => "due to unexpected error",
        };
        return Err(ClientError::api(state.error_code, Some(format!("{what} {why}"))));
    }
}

/// `describe`: prints the state of one transactional id.
async fn describe(cluster: &mut Cluster, parsed: &Parsed) -> Result<(), Exception> {
    let id = parsed.value("transactional-id").unwrap_or_default();
    let (node, state) = describe_transaction(cluster, id)
        .await
        .map_err(|error| failed(format!("The transaction `{id}` could not be described"), error))?;

    // A negative start time means that no transaction is open.
    let start_time_ms = state.transaction_start_time_ms;
    let since = (start_time_ms >= 0).then_some(start_time_ms);
    let duration = since.map(|since| Clock::System.now() - since);
    let shown = |ms: Option<i64>| ms.map_or("None".to_owned(), |ms| ms.to_string());
    let mut partitions: Vec<String> = state.topics.iter().flat_map(names).collect();
    partitions.sort_unstable();

    let row = vec![
        node.to_string(),
        id.to_owned(),
        state.producer_id.to_string(),
        state.producer_epoch.to_string(),
        state.transaction_state,
        state.transaction_timeout_ms.to_string(),
        shown(since),
        shown(duration),
        partitions.join(","),
    ];
    let headers = [
        "CoordinatorId",
        "TransactionalId",
        "ProducerId",
        "ProducerEpoch",
        "TransactionState",
        "TransactionTimeoutMs",
        "CurrentTransactionStartTimeMs",
        "TransactionDurationMs",
        "TopicPartitions",
    ];
    say(&tool::table(&headers, &[row]));
    Ok(())
}

fn names(
    topic: &vltava_protocol::wire::messages::describe_transactions::TopicData,
) -> impl Iterator<Item = String> {
    topic.partitions.iter().map(move |partition| format!("{}-{partition}", topic.topic))
}

/// The partition given by the options.
fn partition_of(parsed: &Parsed, numbers: &Numbers) -> TopicPartition {
    let topic = parsed.value("topic").unwrap_or_default();
    TopicPartition::new(topic, numbers.partition.unwrap_or_default())
}

/// Fetches the producers of a partition from the broker `broker_id`, or else from the leader. Only
/// requests to the leader are retried.
pub(crate) async fn producers(
    cluster: &mut Cluster,
    partition: &TopicPartition,
    broker_id: Option<NodeId>,
) -> Result<Vec<ProducerState>, ClientError> {
    let request = producers_request(std::slice::from_ref(partition));
    let mut pause = Pause::until(cluster.deadline());
    loop {
        topics::refresh(cluster, [partition]).await?;
        let leader = cluster.leader(&partition.topic, partition.partition);
        // The given broker is asked even if it is a follower: it knows the producers of its own log.
        let node = match broker_id {
            // For an unknown broker, fail at once with the error that Kafka's tool gives after its
            // timeout.
            Some(id) if cluster.nodes().all(|node| node.id != id) => {
                let why = "Timed out waiting for a node assignment. Call: describeProducers(api=DESCRIBE_PRODUCERS)";
                return Err(ClientError::Timeout(why.to_owned()));
            }
            Some(id) => Some(id),
            None => leader,
        };

        if let Some(node) = node {
            let answer = cluster.node(node).await?.ask(&request).await?;
            let Some(result) = answer.topics.into_iter().flat_map(|topic| topic.partitions).next()
            else {
                return Err(ClientError::Protocol("the response lacks the partition".to_owned()));
            };
            match ClientError::check(result.error_code, result.error_message) {
                Ok(()) => return Ok(result.active_producers),
                Err(error) if error.is_retriable() && broker_id.is_none() => {}
                Err(error) => return Err(error),
            }
        }

        // There is no leader, or it has answered with a retriable error. Wait, unless the time is
        // up.
        if !pause.again().await {
            let thrown = tool::call_timed_out(cluster);
            return Err(ClientError::Timeout(thrown.message));
        }
    }
}

/// `describe-producers`: prints the active producers of a partition.
async fn describe_producers(
    cluster: &mut Cluster,
    parsed: &Parsed,
    numbers: &Numbers,
) -> Result<(), Exception> {
    let partition = partition_of(parsed, numbers);
    let states = producers(cluster, &partition, numbers.broker_id).await.map_err(|error| {
        let on = numbers.broker_id.map_or("leader".to_owned(), |id| format!("broker {id}"));
        failed(format!("Failed to describe producers for partition {partition} on {on}"), error)
    })?;

    let row = |state: &ProducerState| {
        let start = state.current_txn_start_offset;
        vec![
            state.producer_id.to_string(),
            state.producer_epoch.to_string(),
            state.coordinator_epoch.to_string(),
            state.last_sequence.to_string(),
            state.last_timestamp.to_string(),
            if start >= 0 { start.to_string() } else { "None".to_owned() },
        ]
    };
    let headers = [
        "ProducerId",
        "ProducerEpoch",
        "LatestCoordinatorEpoch",
        "LastSequence",
        "LastTimestamp",
        "CurrentTransactionStartOffset",
    ];
    say(&tool::table(&headers, &states.iter().map(row).collect::<Vec<_>>()));
    Ok(())
}

/// Builds the marker that aborts a transaction. The options identify the transaction either by its
/// start offset, or by its producer and epochs.
async fn marker(
    cluster: &mut Cluster,
    partition: &TopicPartition,
    numbers: &Numbers,
) -> Result<WritableTxnMarker, Exception> {
    if let Some(start) = numbers.start_offset {
        // The partition's leader knows which producer's transaction begins at that offset.
        let states = producers(cluster, partition, None).await.map_err(|error| {
            failed(format!("Failed to validate producer state for partition {partition}"), error)
        })?;
        let Some(state) = states.iter().find(|state| state.current_txn_start_offset == start)
        else {
            return Err(Exception::plain(format!(
                "Could not find any open transactions of {partition} that begin at offset {start}"
            )));
        };
        let epoch = i16::try_from(state.producer_epoch).unwrap_or_default();
        return Ok(transactions::marker(state.producer_id, epoch, state.coordinator_epoch));
    }

    let Some(producer_id) = numbers.producer_id else {
        return Err(Exception::plain(
            "abort needs --start-offset, or all of --producer-id, --producer-epoch and --coordinator-epoch",
        ));
    };
    let missing = |name: &str| Exception::plain(format!("Missing required argument {name}"));
    let epoch = numbers.producer_epoch.ok_or_else(|| missing("--producer-epoch"))?;
    let coordinator = numbers.coordinator_epoch.ok_or_else(|| missing("--coordinator-epoch"))?;
    Ok(transactions::marker(producer_id, epoch, coordinator))
}

async fn abort(cluster: &mut Cluster, parsed: &Parsed, numbers: &Numbers) -> Result<(), Exception> {
    let partition = partition_of(parsed, numbers);
    let marker = marker(cluster, &partition, numbers).await?;
    let spec = format!(
        "AbortTransactionSpec(topicPartition={partition}, producerId={}, producerEpoch={}, coordinatorEpoch={})",
        marker.producer_id, marker.producer_epoch, marker.coordinator_epoch
    );
    write_marker(cluster, &partition, &marker)
        .await
        .map_err(|error| failed(format!("Failed to abort transaction {spec}"), error))
}

/// Sends the marker to the leader of its partition.
async fn write_marker(
    cluster: &mut Cluster,
    partition: &TopicPartition,
    marker: &WritableTxnMarker,
) -> Result<(), ClientError> {
    let mut pause = Pause::until(cluster.deadline());
    loop {
        topics::refresh(cluster, [partition]).await?;
        if let Some(leader) = cluster.leader(&partition.topic, partition.partition) {
            let leader = cluster.node(leader).await?;
            match transactions::abort(&leader, partition, marker.clone()).await {
                Err(ClientError::Api(error)) if error.code.is_retriable() => {}
                other => return other,
            }
        }
        if !pause.again().await {
            return Err(ClientError::Timeout(
                "Timed out waiting for the partition's leader".to_owned(),
            ));
        }
    }
}

/// `force-terminate`: fences the producer of a transactional id by initialising a new producer
/// with that id, which ends its transaction.
async fn terminate(cluster: &mut Cluster, parsed: &Parsed) -> Result<(), Exception> {
    let id = parsed.value("transactionalId").unwrap_or_default();
    let request = InitProducerIdRequest {
        transactional_id: Some(id.to_owned()),
        transaction_timeout_ms: TIMEOUT_MS,
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    };
    cluster
        .ask_coordinator(CoordinatorKind::Transaction, id, &request, |answer| answer.error_code)
        .await
        .map_err(|error| {
            failed(format!("Failed to force terminate transactionalId `{id}`"), error)
        })?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_lines_are_kafkas() {
        let parse = |line: &str| {
            let args: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
            TOOL.parse(&args)
        };
        let parsed =
            parse("--bootstrap-server b:1 abort --topic t --partition 3 --start-offset -5")
                .expect("it makes sense");
        assert_eq!((parsed.command, parsed.value("topic")), ("abort", Some("t")));
        assert_eq!(Numbers::parse(&parsed).expect("numbers").start_offset, Some(-5));
        let Err(Stop::Wrong(wrong)) = parse("--bootstrap-server b:1") else { panic!("no command") };
        assert!(wrong.message.starts_with("The command is missing. Choose one of list, "));
        assert!(matches!(parse("list"), Err(Stop::Wrong(_))));
        assert!(matches!(parse("--bootstrap-server b:1 abort --topic t"), Err(Stop::Wrong(_))));
    }
}
