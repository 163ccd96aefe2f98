//! The controls that `vltava dev --test` has over its nodes. No request reaches them.

use std::sync::Arc;
use std::time::Duration;

use crate::parts::NodeParts;
use crate::wiring;
use vltava_broker::lifecycle::State;
use vltava_broker::lifecycle_actor::BeginShutdown;
use vltava_groups::describe;
use vltava_groups::request::{GroupReply, GroupRequest};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, OFFSETS_TOPIC, TRANSACTION_TOPIC};
use vltava_replicas::partition::expiry;
use vltava_requests::api::transactions::fresh_producer_id;
use vltava_transactions::list;
use vltava_transactions::request::{TransactionReply, TransactionRequest};
use vltava_transactions::state::Status;

/// The interval between two checks whether a transaction's markers are written.
const CHECK: Duration = Duration::from_millis(2);

/// `true` if the work is done, and `false` if another node has to do it, or this node later. The
/// error is for the user.
pub type Outcome = Result<bool, String>;

/// The controls of a node that serves.
#[derive(Clone)]
pub struct Controls(pub(super) Arc<NodeParts>);

impl std::fmt::Debug for Controls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Controls")
    }
}

impl Controls {
    /// Ends the sessions of a group's members, if this node is its coordinator.
    pub async fn expire_group(&self, group_id: &str) -> Outcome {
        let request = GroupRequest::ExpireSessions(group_id.to_owned());
        let reply = self.0.context.groups.ask(group_id, request).await;
        let code = match reply {
            _ if !self.has_topic(OFFSETS_TOPIC) => ErrorCode::GroupIdNotFound,
            Ok(GroupReply::ExpireSessions(code)) | Err(code) => code,
            Ok(_) => ErrorCode::UnknownServerError,
        };
        match code {
            ErrorCode::GroupIdNotFound => Err(format!("there is no group '{group_id}'")),
            ErrorCode::UnknownMemberId => Err(format!("group '{group_id}' has no members")),
            code => outcome(code),
        }
    }

    /// Aborts an open transaction as its timeout does, if this node is its coordinator, and waits for the markers.
    pub async fn expire_transaction(&self, id: &str) -> Outcome {
        self.abort(id, Err(format!("the transactional id '{id}' has no open transaction"))).await
    }

    /// Ends all sessions and transactions that this node coordinates. It is for a cluster that
    /// starts from saved data, whose clients no longer exist. Returns `Ok(false)` if that is not
    /// complete yet, and must be tried again.
    pub async fn expire_clients(&self) -> Outcome {
        let groups = &self.0.context.groups;
        let transactions = &self.0.context.transactions;
        // This node should run a coordinator shard for each partition that it leads in these two
        // topics. If the numbers differ, some shards have not started yet.
        if groups.led().len() != self.led_count(OFFSETS_TOPIC)
            || transactions.led().len() != self.led_count(TRANSACTION_TOPIC)
        {
            return Ok(false);
        }

        let mut is_done = true;
        let no_filters = Arc::new(describe::Filters::new(&Default::default()));
        for reply in groups.ask_all(|| GroupRequest::List(no_filters.clone())).await {
            let Ok(GroupReply::List(listed)) = reply else { return Ok(false) };
            is_done &= listed.error_code == ErrorCode::None.code();
            for group in listed.groups {
                // A group without members gives an error, and needs no further try.
                let must_retry = self.expire_group(&group.group_id).await == Ok(false);
                is_done &= !must_retry;
            }
        }

        let no_filters =
            Arc::new(list::Filters::new(Default::default()).map_err(|code| code.to_string())?);
        for reply in transactions.ask_all(|| TransactionRequest::List(no_filters.clone())).await {
            let Ok(TransactionReply::List(listed)) = reply else { return Ok(false) };
            for transaction in listed
                .iter()
                .filter(|transaction| transaction.transaction_state == Status::Ongoing.name())
            {
                let outcome_if_already_ended = Ok(true);
                is_done &=
                    self.abort(&transaction.transactional_id, outcome_if_already_ended).await?;
            }
        }
        Ok(is_done)
    }

    /// The number of a topic's partitions that this node leads.
    fn led_count(&self, name: &str) -> usize {
        let image = self.0.image.load();
        let Some(topic) = image.topics.by_name(name) else { return 0 };
        topic
            .partitions
            .iter()
            .filter(|(_, partition)| partition.leader == self.0.config.node_id())
            .count()
    }

    /// Aborts the open transaction of `id`, and waits for its markers. Returns `none_open` if there
    /// is no such transaction.
    async fn abort(&self, id: &str, none_open: Outcome) -> Outcome {
        if !self.has_topic(TRANSACTION_TOPIC) {
            return none_open;
        }

        let shards = &self.0.context.transactions;
        let Ok(fresh_id) = fresh_producer_id(&self.0.context).await else { return Ok(false) };
        let request = TransactionRequest::Expire { transactional_id: id.to_owned(), fresh_id };
        match shards.ask(id, request).await {
            Ok(TransactionReply::Done) => {}
            Ok(TransactionReply::Refused(ErrorCode::InvalidTxnState)) => return none_open,
            Ok(reply) => return outcome(reply.error()),
            Err(code) => return outcome(code),
        }

        let describe = || TransactionRequest::Describe { transactional_id: id.to_owned() };
        while let Ok(TransactionReply::Describe(described)) = shards.ask(id, describe()).await
            && described.transaction_state == Status::PrepareAbort.name()
        {
            tokio::time::sleep(CHECK).await;
        }
        Ok(true)
    }

    /// Applies retention and compaction to this node's replicas of a topic, as if `ahead` had passed.
    pub async fn expire_topic(&self, topic: &str, ahead: Duration) -> Outcome {
        let ahead_ms = Millis::try_from(ahead.as_millis()).unwrap_or(Millis::MAX);
        let cleaner = wiring::replicas::cleaner_spec(&self.0);
        expiry::expire_topic(&cleaner, topic, ahead_ms).await.map(|()| true)
    }

    /// Does the broker's controlled shutdown, and waits until it is fenced. The node stays in the quorum.
    pub async fn fence_broker(&self) -> Outcome {
        if self.0.features.broker.lifecycle.try_send(BeginShutdown).is_err() {
            return Ok(false);
        }
        let mut standing = self.0.standing.subscribe();
        let mut shown = self.0.context.shown.subscribe();
        // The waits cannot fail: the node's parts own the senders.
        let _ = standing.wait_for(|(state, _)| *state == State::ShuttingDown).await;
        let node_id = self.0.config.node_id();
        let _ = shown.wait_for(|_| !self.0.image.load().cluster.is_alive(node_id)).await;
        Ok(true)
    }

    fn has_topic(&self, name: &str) -> bool {
        self.0.image.load().topics.id(name).is_some()
    }
}

fn outcome(code: ErrorCode) -> Outcome {
    match code {
        ErrorCode::None => Ok(true),
        code if code.is_retriable() => Ok(false),
        code => Err(format!("the coordinator answers {code}")),
    }
}
