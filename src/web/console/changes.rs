//! Makes each confirmed change once, however often it is sent.
//!
//! A page gives a change a random id. If the answer is lost and the user presses again, the second
//! call gets the outcome of the first.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use serde_json::Value;
use tokio::sync::Mutex;

use super::fault::Fault;

/// The header with the id of a change.
pub(super) const HEADER: &str = "X-Console-Change";
/// How many changes of a session are remembered.
const KEPT_MAX: usize = 64;
const ID_BYTES_MAX: usize = 64;

/// The outcome of a change; none if nothing was changed. It is locked while the change is being made.
type Outcome = Rc<Mutex<Option<Result<Value, Fault>>>>;

/// The latest changes of a session, the oldest first.
#[derive(Default)]
pub(super) struct Changes(RefCell<VecDeque<(String, Outcome)>>);

impl Changes {
    /// Runs `change`, unless a change with this `id` was made, or may have been.
    pub(super) async fn once(
        &self,
        id: &str,
        change: impl Future<Output = Result<Value, Fault>>,
    ) -> Result<Value, Fault> {
        if id.len() > ID_BYTES_MAX {
            return Err(Fault::wrong(format!("{HEADER} has at most {ID_BYTES_MAX} bytes.")));
        }
        let entry = self.entry(id);
        let mut outcome = entry.lock().await;
        if let Some(earlier) = &*outcome {
            return earlier.clone();
        }

        // This stays if the future is dropped before its end.
        *outcome = Some(Err(Fault::late().of_change()));
        let result = change.await.map_err(Fault::of_change);
        let is_refused = result.as_ref().is_err_and(|fault| fault.code != Fault::UNCERTAIN);
        *outcome = if is_refused { None } else { Some(result.clone()) };
        result
    }

    fn entry(&self, id: &str) -> Outcome {
        let mut entries = self.0.borrow_mut();
        if let Some((_, outcome)) = entries.iter().find(|(known, _)| known == id) {
            return outcome.clone();
        }

        if entries.len() >= KEPT_MAX {
            entries.pop_front();
        }
        let outcome = Outcome::default();
        entries.push_back((id.to_owned(), outcome.clone()));
        outcome
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn only_a_refused_change_is_tried_again() {
        let changes = Changes::default();
        let press = async |id: &str, outcome: Result<Value, Fault>| {
            changes.once(id, async { outcome }).await.map_err(|fault| fault.code)
        };
        assert_eq!(press("a", Err(Fault::busy())).await, Err("BUSY"));
        assert_eq!(press("a", Ok(json!(1))).await, Ok(json!(1)));
        assert_eq!(press("a", Ok(json!(2))).await, Ok(json!(1)));
        assert_eq!(press("b", Err(Fault::late())).await, Err(Fault::UNCERTAIN));
        assert_eq!(press("b", Ok(json!(3))).await, Err(Fault::UNCERTAIN));
    }
}
