//! The memory of refused credentials, and the state of a service by its latest answers. Pure: time is passed in.

use vltava_protocol::backoff::Backoff;
use vltava_protocol::types::Millis;

/// The most refusals in one memory. The oldest make room.
const REFUSALS_MAX: usize = 32;
/// How long a refusal or an outage is reported if nothing has needed the service since.
const SETBACK_MS: Millis = 600_000;
/// How long the failure of a single request is shown.
const FAILURE_MS: Millis = 60_000;
/// How long before its expiry a credential is reported.
pub(super) const WARNING_MS: Millis = 14 * 86_400_000;

/// The keyed hash of a credential and of the place where it is valid.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Fingerprint(pub(super) [u8; 32]);

struct Refusal {
    credential: Fingerprint,
    why: String,
    /// The number of earlier refusals, which lengthens the pause.
    count: u32,
    until: Millis,
}

/// Credentials that must not be sent for a while.
#[derive(Default)]
pub(crate) struct Refusals(Vec<Refusal>);

impl Refusals {
    /// The reason why the credential was refused, while its pause lasts.
    pub(crate) fn find(&self, credential: Fingerprint, now: Millis) -> Option<&str> {
        self.0
            .iter()
            .find(|refusal| refusal.credential == credential && now < refusal.until)
            .map(|refusal| refusal.why.as_str())
    }

    /// Holds `credential` back for the next delay of `pause`.
    pub(crate) fn add(&mut self, credential: Fingerprint, why: &str, pause: Backoff, now: Millis) {
        let earlier = self.0.iter().find(|refusal| refusal.credential == credential);
        let count = earlier.map_or(0, |refusal| refusal.count.saturating_add(1));
        self.forget(credential);
        let until = now + pause.after(count).delay_ms();
        self.0.insert(0, Refusal { credential, why: why.to_owned(), count, until });
        self.0.truncate(REFUSALS_MAX);
    }

    pub(crate) fn forget(&mut self, credential: Fingerprint) {
        self.0.retain(|refusal| refusal.credential != credential);
    }
}

/// The state of a service, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// Nothing has needed it yet, or since a setback long ago.
    Idle,
    /// It has answered.
    Working,
    /// It answers, but a request has failed lately.
    Erring,
    /// It answers, but the node's credential will end, and cannot be replaced.
    Expiring,
    /// It cannot be reached, or is busy.
    Unavailable,
    /// It refuses the node's credential.
    Refusing,
}

impl State {
    /// The word in reports. `client::problems` knows it too.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Working => "working",
            Self::Erring => "erring",
            Self::Expiring => "expiring",
            Self::Unavailable => "unavailable",
            Self::Refusing => "refusing",
        }
    }
}

/// A reason with a time.
type Event = Option<(String, Millis)>;

/// Returns `summary` with the reason of `event`, if that happened within the last `age_max`.
fn reason_if_recent(event: &Event, age_max: Millis, summary: &str, now: Millis) -> Option<String> {
    let (why, _) = event.as_ref().filter(|(_, time)| now - time < age_max)?;
    Some(format!("{summary}: {why}"))
}

/// The latest events of a service.
#[derive(Default)]
pub(super) struct Events {
    pub(super) has_answered: bool,
    pub(super) unavailable: Event,
    pub(super) refused: Event,
    pub(super) failed: Event,
    /// The credential's name and its end.
    pub(super) expiry: Event,
    /// The credential of the latest refusal.
    pub(super) credential: Option<Fingerprint>,
    pub(super) failures: u64,
}

impl Events {
    /// Returns the name and the end of the credential if it expires soon, or has expired.
    pub(super) fn imminent_expiry(&self, now: Millis) -> Option<&(String, Millis)> {
        self.expiry.as_ref().filter(|(_, time)| time - now < WARNING_MS)
    }

    /// Returns the worst state that applies to an external service that this node depends on, with
    /// the reasons of all states that apply, for reports to the operator.
    pub(super) fn state(&self, now: Millis) -> (State, String) {
        // Warn if the node's credential for the service expires within `WARNING_MS`, or has
        // expired.
        let expiry = self.imminent_expiry(now).map(|(name, time)| match (time - now) / 1_000 {
            ..0 => format!("{name} has expired"),
            seconds @ 0..7_200 => format!("{name} expires in {seconds} s"),
            seconds => format!("{name} expires in {} hours", seconds / 3_600),
        });

        // A state applies if it has a reason. `SETBACK_MS` and `FAILURE_MS` say for how long an
        // event is reported, so that an old one does not show for ever on a service that is rarely
        // used.
        let worst_first = [
            (
                State::Refusing,
                reason_if_recent(&self.refused, SETBACK_MS, "it refuses this node", now),
            ),
            (
                State::Unavailable,
                reason_if_recent(&self.unavailable, SETBACK_MS, "it is unavailable", now),
            ),
            (State::Expiring, expiry),
            (
                State::Erring,
                reason_if_recent(&self.failed, FAILURE_MS, "a request has failed", now),
            ),
        ];
        let worst = worst_first.iter().find(|(_, why)| why.is_some()).map(|(state, _)| *state);
        let reasons: Vec<_> = worst_first.into_iter().filter_map(|(_, why)| why).collect();

        // A refusal or an outage that is too old to report leaves the service idle: nothing has
        // shown since that it works.
        let is_working = self.has_answered && self.refused.is_none() && self.unavailable.is_none();
        let otherwise = if is_working { State::Working } else { State::Idle };
        (worst.unwrap_or(otherwise), reasons.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_refused_credential_pauses_and_longer_each_time() {
        let mut refusals = Refusals::default();
        let [old, new] = [[1; 32], [2; 32]].map(Fingerprint);
        for (now, end) in [(0, 10), (10, 30), (30, 55)] {
            refusals.add(old, "no", Backoff::new(10, 25), now);
            assert_eq!([end - 1, end].map(|now| refusals.find(old, now)), [Some("no"), None]);
            assert_eq!(refusals.find(new, now), None);
        }
    }

    #[test]
    fn an_old_setback_proves_neither_an_outage_nor_its_end() {
        let unavailable = Some(("sealed".to_owned(), 0));
        let events = Events { has_answered: true, unavailable, ..Events::default() };
        assert_eq!(
            [1, SETBACK_MS].map(|now| events.state(now).0),
            [State::Unavailable, State::Idle]
        );
    }
}
