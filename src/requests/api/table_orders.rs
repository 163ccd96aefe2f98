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

struct HeldOrder {
    order: Arc<Order>,
    /// `None` until the table's writer has carried the order out.
    outcome: Outcome,
    /// When the sender last repeated the order.
    asked_at: Instant,
}

/// At most one order for each table, by the table's name.
#[derive(Default)]
pub struct Orders {
    by_table: Mutex<BTreeMap<String, HeldOrder>>,
    /// Wakes the writers when an order arrives or is repeated.
    pub arrivals: Notify,
}

impl Orders {
    /// Returns the orders that have no outcome yet, and forgets those that their senders have given
    /// up.
    pub fn open(&self) -> BTreeMap<String, Arc<Order>> {
        let mut orders = self.by_table.lock();
        orders.retain(|_, held| held.asked_at.elapsed() < SILENCE_MAX);
        orders
            .iter()
            .filter(|(_, held)| held.outcome.is_none())
            .map(|(name, held)| (name.clone(), held.order.clone()))
            .collect()
    }

    /// Keeps the outcome of an order for its sender.
    pub fn end(&self, name: &str, order: &Order, outcome: Outcome) {
        if let Some(held) = self.by_table.lock().get_mut(name)
            && held.order.id == order.id
        {
            held.outcome = outcome;
        }
    }

    /// Takes a new or repeated order for the table `name`, and returns its outcome if it has one.
    ///
    /// An order is ignored while the table has another one, or while there is no room. Its sender
    /// repeats it until it gets an outcome.
    fn submit(&self, name: &str, order: Order) -> Outcome {
        let mut orders = self.by_table.lock();
        let asked_at = Instant::now();
        let has_room = orders.len() < ORDERS_MAX;
        match orders.get_mut(name) {
            Some(held) if held.order.id != order.id => {}
            Some(HeldOrder { outcome: Some(_), .. }) => return orders.remove(name)?.outcome,
            Some(held) => held.asked_at = asked_at,
            None if has_room => {
                orders.insert(
                    name.to_owned(),
                    HeldOrder { order: order.into(), outcome: None, asked_at },
                );
            }
            None => {}
        }
        self.arrivals.notify_waiters();
        None
    }
}

/// Checks and takes the order in `json` for the table `name`. Returns its outcome once it has one.
pub(super) async fn answer(call: &Call, name: &str, json: &[u8]) -> Result<Outcome, ApiError> {
    call.check_cluster(&permissions::ALTER_TABLE).await?;
    let invalid = |why: &str| ApiError::new(ErrorCode::InvalidRequest, why);
    let order = if json.len() <= ORDER_BYTES_MAX { decode_all(json).ok() } else { None };
    let order: Order =
        order.ok_or_else(|| invalid("The order is too large, or needs a later release."))?;

    let image = call.context.image();
    let entry = tables::entry(&image, name).ok_or_else(|| invalid("There is no such table."))?;
    if call.context.tables.lake.get().is_none() {
        return Err(invalid("This broker has no iceberg.location."));
    }

    // The outcome of an erasure reveals whether the table has a value, so it needs the right to
    // read.
    if matches!(order.task, Task::Erase { .. })
        && !call.may(&permissions::BEGIN_TABLE, &entry.topic).await
    {
        let why = format!("An erasure needs Read on {}.", entry.topic);
        return Err(ApiError::new(ErrorCode::TopicAuthorizationFailed, why));
    }
    Ok(call.context.tables.orders.submit(name, order))
}
