//! Takes the transactional ids from this broker's coordinators, or gives them those of another cluster.
//!
//! A planned switch moves producers to another cluster, where they go on with their ids and epochs.
//! A *shard* is the coordinator of one partition of `__transaction_state`.

use std::collections::BTreeMap;

use vltava_protocol::mirrors::answers::{Producer, ShardsAnswer};
use vltava_protocol::mirrors::switch::SwitchId;
use vltava_protocol::types::{PartitionId, TRANSACTION_TOPIC};
use vltava_requests::api::context::Context;
use vltava_runtime::together::together;
use vltava_transactions::request::{TransactionReply, TransactionRequest};

pub(super) async fn export(context: &Context, id: &SwitchId) -> ShardsAnswer {
    ask_shards(context, |_| TransactionRequest::Export(id.clone())).await
}

pub(super) async fn import(
    context: &Context,
    id: &SwitchId,
    producers: Vec<Producer>,
) -> ShardsAnswer {
    let mut by_shard = BTreeMap::<_, Vec<Producer>>::new();
    for producer in producers {
        by_shard
            .entry(context.transactions.partition_for(&producer.name))
            .or_default()
            .push(producer);
    }

    // This broker does not know the coordinators' topic yet. The asker tries again until all shards have answered.
    if by_shard.contains_key(&None) {
        return ShardsAnswer::default();
    }

    ask_shards(context, |shard| {
        TransactionRequest::Import(id.clone(), by_shard.remove(&Some(shard)).unwrap_or_default())
    })
    .await
}

/// Sends each transaction coordinator shard on this broker its `request`, and combines the replies.
/// Shards that do not answer are missing in the result.
async fn ask_shards(
    context: &Context,
    mut request: impl FnMut(PartitionId) -> TransactionRequest,
) -> ShardsAnswer {
    let shards = Vec::from_iter(context.transactions.led());
    let asking = shards
        .iter()
        .map(|&(number, epoch)| context.transactions.ask_in((number, epoch), request(number)));
    let replies = together(asking).await;
    let image = context.image();

    let mut answer = ShardsAnswer::default();
    for ((number, epoch), reply) in shards.into_iter().zip(replies) {
        // Ignore a shard that another broker has taken over meanwhile. The shard here may answer
        // before it learns of that, and its state is out of date.
        let partition = image.topics.partition(TRANSACTION_TOPIC, number);
        let is_still_led = partition.is_some_and(|partition| partition.leader_epoch == epoch);
        if !is_still_led {
            continue;
        }
        match reply {
            Ok(TransactionReply::Done) => answer.shards.push(number),
            Ok(TransactionReply::Exported(Ok(producers))) => {
                answer.shards.push(number);
                answer.producers.extend(producers);
            }
            Ok(TransactionReply::Exported(Err(open))) => {
                answer
                    .open_transactions
                    .push(format!("The transaction of '{}' is open.", open.escape_debug()));
            }
            _ => {}
        }
    }
    answer
}
