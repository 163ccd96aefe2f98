//! Clients that change offsets, ACLs and topics all through a planned switch between two clusters,
//! and the model of what the cluster that serves must have afterwards.
//!
//! Each request is sent once. After a failure nobody knows whether it has had its effect, so its
//! item is never touched or checked again.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::{Client, Shared};
use crate::counts::Event;
use crate::regions::TOPIC;
use vltava_client::ClientError;
use vltava_client::admin::{Checked, acls, groups, settings, topics};
use vltava_client::offsets::{self, Committer, Positions};
use vltava_protocol::acl::Acl;
use vltava_protocol::random::Random;
use vltava_protocol::types::{NONE, TopicPartition};
use vltava_protocol::wire::message::Request;
use vltava_protocol::wire::messages::delete_acls::DeleteAclsRequest;
use vltava_protocol::wire::messages::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use vltava_runtime::task;

/// The client that a switch sends on, like any application.
pub(super) const APPLICATION: &str = "changing-application";
/// The client that stays with its cluster, like Vltava's tools.
const TOOL: &str = "changing-tool";
/// The beginning of the names of all items.
pub(crate) const PREFIX: &str = "item-";
/// The setting in which a topic has its value.
pub(crate) const SETTING: &str = "min.compaction.lag.ms";
/// The highest value of an item. The first partition has more records before any item is changed.
const VALUE_MAX: usize = 6;
/// The most topics that a run creates. Each makes all of its steps slower.
const TOPICS_MAX: usize = 8;
/// The number of changes that follow each other closely when a switch takes a step.
const BURST: usize = 8;

/// What an item is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A consumer group, whose value is its offset in the first partition of the mirrored topic.
    Group,
    /// An ACL. Its value is always 0.
    Acl,
    /// A topic, whose value is that of its [`SETTING`].
    Topic,
}

/// Something that a client has changed, and whose state is certain.
#[derive(Clone, Debug)]
pub(crate) struct Item {
    pub(crate) kind: Kind,
    pub(crate) name: String,
    /// The value that was acknowledged last; `None` after a deletion.
    pub(crate) value: Option<i64>,
    changes_left: usize,
}

impl Item {
    /// The ACL that an item of this kind stands for: User:reader may read the topic of its name.
    pub(crate) fn acl(&self) -> Acl {
        let topic_literal_read_allow = [2, 3, 3, 3];
        Acl::new(topic_literal_read_allow, [self.name.clone(), "User:reader".into(), "*".into()])
    }
}

/// The state that the changing clients share with the run.
#[derive(Default)]
pub(crate) struct Changes {
    /// All items, but those that are being changed now.
    pub(crate) items: RefCell<Vec<Item>>,
    /// Whether topics may be created and deleted. That would make a switch fail early, if it came
    /// between the operator's list of topics and the switch's first refusals.
    pub(crate) may_change_topics: Cell<bool>,
    /// Set when the clients are to end.
    pub(crate) is_over: Cell<bool>,
    begun_items: Cell<usize>,
    begun_topics: Cell<usize>,
    step: Notify,
}

impl Changes {
    /// Makes the clients change several items at once, because a switch is taking a step.
    pub(crate) fn hurry(&self) {
        self.step.notify_waiters();
    }

    /// Takes an item out of the model for its next change, or makes a new one.
    fn take(&self, random: &mut Random) -> Item {
        let mut items = self.items.borrow_mut();
        let unfinished: Vec<_> =
            (0..items.len()).filter(|at| items[*at].changes_left > 0).collect();
        if !unfinished.is_empty() && random.below(5) < 3 {
            return items.swap_remove(*random.choose(&unfinished));
        }

        let has_room = self.may_change_topics.get() && self.begun_topics.get() < TOPICS_MAX;
        let kind = match random.below(5) {
            0 if has_room => Kind::Topic,
            0..=2 => Kind::Group,
            _ => Kind::Acl,
        };
        self.begun_topics.update(|count| count + usize::from(kind == Kind::Topic));
        self.begun_items.update(|count| count + 1);
        let name = format!("{PREFIX}{}", self.begun_items.get());
        Item { kind, name, value: None, changes_left: 1 + random.below(4) }
    }
}

/// Starts both clients at the cluster of `shared`. They run until `changes` is over.
pub(crate) fn start(
    random: &mut Random,
    shared: &Shared,
    changes: &Rc<Changes>,
) -> [JoinHandle<()>; 2] {
    changes.is_over.set(false);
    [APPLICATION, TOOL]
        .map(|name| task::spawn(run(Client::new(name, random.next_u64(), shared), changes.clone())))
}

async fn run(mut client: Client, changes: Rc<Changes>) {
    let mut burst = 0;
    while !changes.is_over.get() {
        let pause_ms = client.random.below(if burst > 0 { 10 } else { 1_500 });
        let step = timeout(Duration::from_millis(pause_ms as u64), changes.step.notified()).await;
        burst = if step.is_ok() { BURST } else { usize::saturating_sub(burst, 1) };

        let mut item = changes.take(&mut client.random);
        let value = next_value(&item, &changes, &mut client.random);
        if change(&mut client, &item, value).await.is_err() {
            // An application learns in this way that its cluster has moved.
            let _ = client.cluster.node_ids().await;
            continue;
        }

        client.shared.event_log.note(format!("{:?} {} is {value:?}", item.kind, item.name));
        client.shared.event_log.count(Event::AcknowledgedChange, 1);
        item.value = value;
        // A deleted topic's name is not used again, because its mirror would be in the way.
        let is_deleted_topic = item.kind == Kind::Topic && value.is_none();
        item.changes_left = if is_deleted_topic { 0 } else { item.changes_left - 1 };
        changes.items.borrow_mut().push(item);
    }
}

/// The value that an item gets next; `None` deletes it.
fn next_value(item: &Item, changes: &Changes, random: &mut Random) -> Option<i64> {
    let deletes = item.value.is_some()
        && match item.kind {
            Kind::Acl => true,
            Kind::Group => random.below(2) == 0,
            Kind::Topic => changes.may_change_topics.get() && random.below(2) == 0,
        };
    match item.kind {
        _ if deletes => None,
        Kind::Acl => Some(0),
        Kind::Group | Kind::Topic => Some(random.below(VALUE_MAX + 1) as i64),
    }
}

async fn change(client: &mut Client, item: &Item, value: Option<i64>) -> Result<(), ClientError> {
    let name = &item.name;
    match (item.kind, value) {
        (Kind::Group, Some(offset)) => {
            let positions = Positions::from([(TopicPartition::new(TOPIC, 0), (offset, NONE))]);
            let offsets = (&positions, &BTreeMap::new());
            let no_member = Committer::default();
            offsets::commit_once(&mut client.cluster, name, &no_member, offsets, Default::default())
                .await
        }
        (Kind::Group, None) => groups::delete(&mut client.cluster, name).await,
        (Kind::Acl, Some(_)) => send_once(client, &acls::create_request([item.acl()])).await,
        (Kind::Acl, None) => {
            let filters = vec![acls::exactly(item.acl())];
            send_once(client, &DeleteAclsRequest { filters, ..Default::default() }).await
        }
        (Kind::Topic, Some(value)) if item.value.is_none() => {
            let topic = topics::new(name, 1, 3, [(SETTING, value.to_string())]);
            send_once(client, &topics::create_request(vec![topic], 5_000)).await
        }
        (Kind::Topic, Some(value)) => {
            let change =
                settings::change(settings::TOPIC, name, [(SETTING, Some(value.to_string()))]);
            send_once(client, &settings::alter_request(vec![change])).await
        }
        (Kind::Topic, None) => {
            let topics = vec![DeleteTopicState { name: Some(name.clone()), ..Default::default() }];
            send_once(
                client,
                &DeleteTopicsRequest { topics, timeout_ms: 5_000, ..Default::default() },
            )
            .await
        }
    }
}

/// Sends a request to any broker that the client knows, without a second attempt.
async fn send_once<R>(client: &mut Client, request: &R) -> Result<(), ClientError>
where
    R: Request<Response: Checked>,
{
    let mut brokers: Vec<_> = client.cluster.nodes().map(|node| node.id).collect();
    if brokers.is_empty() {
        brokers = client.cluster.node_ids().await?;
    }
    let Some(broker) = brokers.get(client.random.below(brokers.len().max(1))) else {
        return Err(ClientError::Protocol("no broker is alive".to_owned()));
    };
    client.cluster.node(*broker).await?.ask(request).await?.checked().map(drop)
}
