//! Counts the members that subscribe to each topic, or by each regular expression.

use std::collections::BTreeMap;

/// The number of subscribers by name. Names without subscribers have no entry.
pub(crate) type Subscribers = BTreeMap<String, usize>;

/// Increments or decrements the subscriber count of `name`.
pub(crate) fn recount(counts: &mut Subscribers, name: &str, is_added: bool) {
    match counts.get_mut(name) {
        Some(count) if is_added => *count += 1,
        Some(count) if *count > 1 => *count -= 1,
        Some(_) => {
            counts.remove(name);
        }
        None if is_added => {
            counts.insert(name.into(), 1);
        }
        None => {}
    }
}
