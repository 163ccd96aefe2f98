//! Folds the refusals of one period into counts, so that a client that is refused again and again
//! causes few lines in the node's log and few events in the audit log. Pure.
//!
//! The first refusal of its kind is reported at once, and its repetitions are counted. A client
//! whose refusals all differ soon uses up its share. Its further refusals are counted without their
//! resource. No refusal is left out of the counts.

use std::collections::BTreeMap;
use std::mem::take;

use super::Event;
use vltava_protocol::types::Millis;

/// The most different refusals in a period for one client: a user at one address, with one client id.
const CLIENT_MAX: usize = 200;
/// The same for all clients of one user. Failed logins count as one user.
const USER_MAX: usize = 1_000;
/// The same for all users.
const NODE_MAX: usize = 10_000;

/// The refusals of the present period.
#[derive(Debug, Default)]
pub struct Folding {
    /// The refusals without their times, and how many of each are not reported yet.
    unreported: BTreeMap<Event, Unreported>,
    /// The number of entries in `unreported` for each user.
    by_user: BTreeMap<String, usize>,
    /// The number of entries in `unreported` for each user, address and client id.
    by_client: BTreeMap<[String; 3], usize>,
}

#[derive(Debug, Default)]
struct Unreported {
    count: u64,
    last_at: Millis,
}

impl Folding {
    /// Returns the refusal if it is to be reported now. Otherwise counts it.
    pub fn add(&mut self, mut refusal: Event) -> Option<Event> {
        refusal.shorten_texts();
        let timestamp = take(&mut refusal.timestamp);

        if !self.unreported.contains_key(&refusal) {
            let client = [&refusal.principal, &refusal.host, &refusal.client_id].map(String::clone);
            let of_client = self.by_client.get(&client).copied().unwrap_or(0);
            if of_client < CLIENT_MAX && self.user_has_room(&refusal.principal) {
                *self.by_client.entry(client).or_default() += 1;
                self.insert(refusal.clone());
                return Some(Event { timestamp, ..refusal });
            }
            refusal = self.generalised(refusal);
        }

        let unreported = self.unreported.entry(refusal).or_default();
        unreported.count += 1;
        unreported.last_at = timestamp;
        None
    }

    /// Ends the period. Returns an event with a count for each refusal that is not reported yet.
    pub fn into_counts(self) -> Vec<Event> {
        let mut counts = Vec::new();
        for (refusal, Unreported { count, last_at }) in self.unreported {
            if count > 0 {
                counts.push(Event { timestamp: last_at, count: Some(count), ..refusal });
            }
        }
        counts.sort_by_key(|event| event.timestamp);
        counts
    }

    /// A user gets no more entries than are still free, so that some remain for the next user.
    fn user_has_room(&self, principal: &str) -> bool {
        let free = NODE_MAX.saturating_sub(self.unreported.len());
        self.by_user.get(principal).copied().unwrap_or(0) < USER_MAX.min(free)
    }

    fn insert(&mut self, refusal: Event) {
        *self.by_user.entry(refusal.principal.clone()).or_default() += 1;
        self.unreported.insert(refusal, Unreported::default());
    }

    /// Leaves details out of a refusal until there is room for it: first its resource, then its
    /// client, and last its user.
    fn generalised(&mut self, refusal: Event) -> Event {
        let Event { node, event, result, listener, request, operation, .. } = refusal;
        let of_anybody =
            Event { node, event, result, listener, request, operation, ..Event::default() };
        let of_user = Event { principal: refusal.principal, ..of_anybody.clone() };
        let of_client =
            Event { host: refusal.host, client_id: refusal.client_id, ..of_user.clone() };

        if self.unreported.contains_key(&of_client) {
            return of_client;
        }
        if self.user_has_room(&of_client.principal) {
            self.insert(of_client.clone());
            return of_client;
        }
        // Users without room have only a few of these entries, one for each kind of request.
        if self.unreported.contains_key(&of_user) || self.unreported.len() < 2 * NODE_MAX {
            return of_user;
        }
        of_anybody
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(user: &str, client: &str, topic: usize) -> Event {
        Event {
            timestamp: topic as Millis,
            principal: user.to_owned(),
            client_id: client.to_owned(),
            resource: format!("Topic:{topic}"),
            ..Event::default()
        }
    }

    /// Adds the refusals, and returns how many are reported at once.
    fn add(folding: &mut Folding, refusals: impl Iterator<Item = Event>) -> usize {
        refusals.filter_map(|refusal| folding.add(refusal)).count()
    }

    fn counted(events: &[Event]) -> usize {
        events.iter().filter_map(|event| event.count).sum::<u64>() as usize
    }

    #[test]
    fn repetitions_become_one_count_with_the_time_of_the_last() {
        let mut folding = Folding::default();
        let at = |timestamp| Event { timestamp, ..refusal("ann", "a", 0) };
        assert_eq!(folding.add(at(1)), Some(at(1)));
        assert_eq!(add(&mut folding, (2..=100).map(at)), 0);
        assert!(folding.add(refusal("ann", "a", 1)).is_some());
        assert_eq!(folding.into_counts(), [Event { count: Some(99), ..at(100) }]);
    }

    #[test]
    fn a_client_whose_refusals_differ_hides_no_other_client() {
        let mut folding = Folding::default();
        assert_eq!(add(&mut folding, (0..5_000).map(|at| refusal("ann", "a", at))), CLIENT_MAX);
        assert_eq!(add(&mut folding, (0..100).map(|at| refusal("ann", "b", at))), 100);

        let count = Some((5_000 - CLIENT_MAX) as u64);
        let rest = Event { resource: String::new(), count, ..refusal("ann", "a", 4_999) };
        assert_eq!(folding.into_counts(), [rest]);
    }

    #[test]
    fn users_whose_client_ids_differ_hide_no_other_user() {
        let mut folding = Folding::default();
        let flood = (0..40_000).map(|at| refusal(&(at % 20).to_string(), &at.to_string(), at));
        let reported = add(&mut folding, flood);
        assert_eq!(add(&mut folding, (0..100).map(|at| refusal("bob", "b", at))), 100);

        let counts = folding.into_counts();
        assert_eq!((counts.len(), reported + counted(&counts)), (20, 40_000));
    }

    #[test]
    fn any_number_of_users_costs_bounded_memory_and_is_counted() {
        let mut folding = Folding::default();
        let users = 3 * NODE_MAX;
        let reported = add(&mut folding, (0..users).map(|at| refusal(&at.to_string(), "", at)));
        assert_eq!(folding.unreported.len(), 2 * NODE_MAX + 1);
        assert_eq!(reported + counted(&folding.into_counts()), users);
    }
}
