//! Operators' orders for tables, from their arrival until their sender has the outcome.
//!
//! They are only in memory, so the values that are to be erased are stored nowhere.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::context::Call;
use super::permissions;
use vltava_metadata::tables;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::json::decode_all;
use vltava_protocol::tables::{ORDER_BYTES_MAX, Order, Outcome, Task};

const ORDERS_MAX: usize = 16;
/// An order is given up when its sender has not repeated it for so long.
const SILENCE_MAX: Duration = Duration::from_secs(15);

struct Taken {
    order: Arc<Order>,
    outcome: Outcome,
    asked_at: Instant,
}

/// At most one order for each table, by the table's name.
#[derive(Default)]
pub struct Orders {
    all: Mutex<BTreeMap<String, Taken>>,
    /// Wakes the writers when an order arrives or is repeated.
    pub arrivals: Notify,
}

impl Orders {
    /// The orders that have no outcome yet.
    pub fn open(&self) -> BTreeMap<String, Arc<Order>> {
        let mut all = self.all.lock();
        all.retain(|_, it| it.asked_at.elapsed() < SILENCE_MAX);
        let open = all.iter().filter(|(_, it)| it.outcome.is_none());
        open.map(|(name, it)| (name.clone(), it.order.clone())).collect()
    }

    /// Keeps the outcome of an order for its sender.
    pub fn end(&self, name: &str, order: &Order, outcome: Outcome) {
        if let Some(taken) = self.all.lock().get_mut(name).filter(|it| it.order.id == order.id) {
            taken.outcome = outcome;
        }
    }

    /// An order that finds no room is taken when it is repeated later.
    fn give(&self, name: &str, order: Order) -> Outcome {
        let (mut all, asked_at) = (self.all.lock(), Instant::now());
        let has_room = all.len() < ORDERS_MAX;
        match all.get_mut(name) {
            Some(taken) if taken.order.id != order.id => {}
            Some(Taken { outcome: Some(_), .. }) => return all.remove(name)?.outcome,
            Some(taken) => taken.asked_at = asked_at,
            None => all.extend(has_room.then(|| {
                (name.to_owned(), Taken { order: order.into(), outcome: None, asked_at })
            })),
        }
        self.arrivals.notify_waiters();
        None
    }
}

/// Takes an order, or answers with its outcome.
pub(super) async fn answer(call: &Call, name: &str, json: &[u8]) -> Result<Outcome, ApiError> {
    call.check_cluster(&permissions::ALTER_TABLE).await?;
    let invalid = |why: &str| ApiError::new(ErrorCode::InvalidRequest, why);
    let order =
        Some(json).filter(|it| it.len() <= ORDER_BYTES_MAX).and_then(|it| decode_all(it).ok());
    let order: Order =
        order.ok_or_else(|| invalid("The order is too large, or needs a later release."))?;
    let own = &call.context.tables;
    let image = call.context.image();
    let entry = tables::entry(&image, name).ok_or_else(|| invalid("There is no such table."))?;
    own.lake.get().ok_or_else(|| invalid("This broker has no iceberg.location."))?;
    // The outcome tells whether the table has a value.
    if matches!(order.task, Task::Erase { .. })
        && !call.may(&permissions::BEGIN_TABLE, &entry.topic).await
    {
        let why = format!("An erasure needs Read on {}.", entry.topic);
        return Err(ApiError::new(ErrorCode::TopicAuthorizationFailed, why));
    }
    Ok(own.orders.give(name, order))
}
