//! An administrator, who creates and deletes topics, moves replicas, elects preferred leaders, and removes voters of
//! the metadata quorum.

use super::{Client, PEARS, Shared};
use crate::counts::Event;
use crate::home::Voters;
use vltava_client::admin::partitions::{self, Election};
use vltava_client::admin::{quorum, topics};
use vltava_client::{ClientError, requests};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NodeId, Offset, TopicPartition};
use vltava_protocol::wire::messages::remove_raft_voter::RemoveRaftVoterRequest;

/// The topic that is created and deleted repeatedly.
const SCRATCH: &str = "scratch";
/// The most topics that are created to stay until the end.
const KEPT_MAX: usize = 6;
/// The pause between two changes, in milliseconds.
const PAUSE_MS: usize = 4_000;
/// The time that the controller has for a change, in milliseconds.
const CHANGE_MS: i32 = 5_000;
/// How long [`create_at_node`] waits for its response, in milliseconds.
const CREATION_LIMIT_MS: u64 = 15_000;

/// Changes the cluster until the run is over.
pub(super) async fn run(mut client: Client) {
    while !client.is_over() {
        client.pause_up_to(PAUSE_MS).await;
        let changed = match client.random.below(9) {
            0 => create(&mut client, SCRATCH).await,
            1 => create_lasting_topic(&mut client).await,
            2 | 3 => topics::delete(&mut client.cluster, vec![SCRATCH.to_owned()], CHANGE_MS).await,
            4 | 5 => move_pears(&mut client).await,
            6 if client.shared.site.voters == Voters::Removed => remove_voter(&mut client).await,
            7 if client.shared.site.features.tiering => delete_pears(&mut client).await,
            _ => elect(&mut client).await,
        };
        if changed.is_ok() {
            client.succeeded();
        }
    }
}

/// Creates a topic that must be there at the end, if the cluster says that it is.
async fn create_lasting_topic(client: &mut Client) -> Result<(), ClientError> {
    let number = client.shared.created_topics.borrow().len();
    if number < KEPT_MAX {
        let name = format!("kept-{number}");
        match create(client, &name).await {
            // An earlier request took effect, and its answer did not arrive.
            Err(ClientError::Api(error)) if error.code == ErrorCode::TopicAlreadyExists => {}
            created => created?,
        }
        client.shared.created_topics.borrow_mut().push(name);
    }
    Ok(())
}

/// Asks one node to create a topic, and waits for the outcome. If it reports success, the topic must stay.
pub(crate) async fn create_at_node(shared: Shared, node: NodeId, topic: String) {
    let Ok(connection) = shared.connect(node, CREATION_LIMIT_MS).await else { return };
    let mut request = requests::create(&topic, 1, &[]);
    request.topics[0].replication_factor = 2;
    let answer = connection.send(&request, requests::CREATE).await;
    let code = answer.as_ref().map(|answer| answer.topics[0].error_code);
    shared.event_log.note(format!("node {node} is asked for {topic}, and says {code:?}"));
    if matches!(code, Ok(0)) {
        shared.created_topics.borrow_mut().push(topic);
    }
}

async fn create(client: &mut Client, topic: &str) -> Result<(), ClientError> {
    let mut request = requests::create(topic, 2, &[]);
    request.topics[0].replication_factor = 2;
    client.cluster.call(&request).await.map(drop)
}

/// Moves the replicas of the topic `pears`: the partition keeps one of its two nodes, or none. Sometimes cancels the
/// move.
async fn move_pears(client: &mut Client) -> Result<(), ClientError> {
    let mut nodes = [1, 2, 3];
    client.random.shuffle(&mut nodes);
    let is_cancelled = client.random.below(4) == 0;
    let replicas = if is_cancelled { None } else { Some(nodes[..2].to_vec()) };
    let text = format!("pears move to {replicas:?}");
    let tp = TopicPartition::new(PEARS, 0);
    let moved = partitions::reassign(&mut client.cluster, vec![(&tp, replicas)], true, CHANGE_MS)
        .await
        .map(drop);
    client
        .shared
        .event_log
        .note(format!("{text}: {:?}", moved.as_ref().map_err(ClientError::code)));
    moved
}

/// Deletes some of the older half of the records, so that remote segments expire.
async fn delete_pears(client: &mut Client) -> Result<(), ClientError> {
    let tp = TopicPartition::new(PEARS, 0);
    let half = client.shared.known.borrow().end(&tp) / 2;
    let offset = client.random.below(half as usize + 1) as Offset;
    // Never deletes past a lost object, so that it stays in the log until the end of the run.
    let offset = offset.min(client.shared.known.borrow().first_excused(&tp).unwrap_or(offset));
    client.shared.known.borrow_mut().delete(&tp, offset);
    client.shared.event_log.note(format!("pears are deleted up to {offset}"));

    let request = partitions::delete_records_request([(&tp, offset)], 2_000);
    let answer = client.ask_leader(&tp, &request, 2).await?;
    let code = answer.topics[0].partitions[0].error_code;
    ClientError::check(code, None).inspect_err(|_| client.cluster.forget_leader(&tp))?;
    client.shared.event_log.count(Event::Expiry, 1);
    Ok(())
}

async fn elect(client: &mut Client) -> Result<(), ClientError> {
    match partitions::elect(&mut client.cluster, Election::Preferred, None, CHANGE_MS).await {
        Err(error) if error.code() != Some(ErrorCode::ElectionNotNeeded) => Err(error),
        _ => Ok(()),
    }
}

/// Removes a voter of the metadata quorum, which may be the leader. The voter rejoins by itself.
async fn remove_voter(client: &mut Client) -> Result<(), ClientError> {
    let answer = client.cluster.ask(&quorum::request()).await?;
    ClientError::check(answer.error_code, None)?;
    let partition = answer.topics.first().and_then(|topic| topic.partitions.first());
    let voters = partition.map(|partition| partition.current_voters.clone()).unwrap_or_default();
    if voters.len() < 3 {
        return Ok(());
    }

    let voter = client.random.choose(&voters);
    let request = RemoveRaftVoterRequest {
        cluster_id: None,
        voter_id: voter.replica_id,
        voter_directory_id: voter.replica_directory_id,
        ..Default::default()
    };
    let answer = client.cluster.ask(&request).await?;
    client
        .shared
        .event_log
        .note(format!("voter {} leaves: {}", voter.replica_id, answer.error_code));
    ClientError::check(answer.error_code, None)
}
