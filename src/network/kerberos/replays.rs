//! The replay cache: the requests that a service has seen. An eavesdropper could replay one for as long as its
//! timestamp is accepted.
//!
//! A request is remembered until no clock would accept its timestamp. Only clients with a valid ticket get entries. The
//! cache is bounded, and so is each client's share: a client that exceeds it is refused, and no other.

use std::collections::{BTreeSet, HashMap, HashSet};

use ring::digest::{SHA256, digest};

use vltava_protocol::types::Millis;

/// The most requests that are remembered in total.
const REQUESTS_MAX: usize = 500_000;
/// The most requests that are remembered for one client.
const CLIENT_REQUESTS_MAX: u32 = 100_000;

type Fingerprint = [u8; 16];

fn fingerprint(bytes: &[u8]) -> Fingerprint {
    *digest(&SHA256, bytes).as_ref().first_chunk().expect("the hash has 32 bytes")
}

/// The reason why a request is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Refusal {
    Replayed,
    TooMany,
}

#[derive(Default, Debug)]
pub(super) struct Replays {
    seen: HashSet<Fingerprint>,
    /// The expiry time, the fingerprint and the client of each request. Sorted by time, or entries
    /// from a clock that was briefly ahead would delay the expiry of all later ones.
    order: BTreeSet<(Millis, Fingerprint, Fingerprint)>,
    by_client: HashMap<Fingerprint, u32>,
}

impl Replays {
    /// Remembers a request for `keep_ms`. Fails if it was seen already, or if there is no room for it.
    pub(super) fn check(
        &mut self,
        client: &str,
        request: &[u8],
        now_ms: Millis,
        keep_ms: Millis,
    ) -> Result<(), Refusal> {
        self.forget_expired(now_ms);
        let client = fingerprint(client.as_bytes());
        let request = fingerprint(request);

        if self.seen.contains(&request) {
            return Err(Refusal::Replayed);
        }
        let count = self.by_client.get(&client).copied().unwrap_or_default();
        if self.seen.len() >= REQUESTS_MAX || count >= CLIENT_REQUESTS_MAX {
            return Err(Refusal::TooMany);
        }

        self.seen.insert(request);
        self.by_client.insert(client, count + 1);
        self.order.insert((now_ms.saturating_add(keep_ms), request, client));
        Ok(())
    }

    fn forget_expired(&mut self, now_ms: Millis) {
        while self.order.first().is_some_and(|(until_ms, ..)| *until_ms < now_ms)
            && let Some((_, request, client)) = self.order.pop_first()
        {
            self.seen.remove(&request);
            match self.by_client.get_mut(&client) {
                Some(count) if *count > 1 => *count -= 1,
                _ => {
                    self.by_client.remove(&client);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_refused_until_it_is_forgotten() {
        let mut replays = Replays::default();
        assert_eq!(replays.check("alice", b"1", 0, 10), Ok(()));
        assert_eq!(replays.check("alice", b"2", 5, 10), Ok(()));
        assert_eq!(replays.check("alice", b"1", 10, 10), Err(Refusal::Replayed));
        assert_eq!(replays.check("alice", b"1", 11, 10), Ok(()));
        assert_eq!(replays.check("alice", b"2", 11, 10), Err(Refusal::Replayed));
        replays.forget_expired(100);
        assert!(
            replays.seen.is_empty() && replays.order.is_empty() && replays.by_client.is_empty()
        );
    }

    #[test]
    fn a_clock_that_was_ahead_does_not_delay_later_expiries() {
        let mut replays = Replays::default();
        assert_eq!(replays.check("alice", b"1", 1_000_000, 10), Ok(()));
        assert_eq!(replays.check("alice", b"2", 0, 10), Ok(()));
        assert_eq!(replays.check("alice", b"1", 11, 10), Err(Refusal::Replayed));
        assert_eq!((replays.seen.len(), replays.order.len()), (1, 1));
    }

    #[test]
    fn a_client_with_too_many_requests_harms_itself_alone() {
        let mut replays = Replays::default();
        replays.by_client.insert(fingerprint(b"mallory"), CLIENT_REQUESTS_MAX - 1);
        assert_eq!(replays.check("mallory", b"the last one", 0, 10), Ok(()));
        assert_eq!(replays.check("mallory", b"one more", 0, 10), Err(Refusal::TooMany));
        assert_eq!(replays.check("alice", b"one more", 0, 10), Ok(()));
        assert_eq!(replays.check("mallory", b"later", 11, 10), Ok(()));
    }
}
