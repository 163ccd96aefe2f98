//! A fetcher's connection to its leader: connects, sends fetch requests, and backs off after
//! failures. Never looks into the records.
//!
//! Usually one request is under way at a time. If the round trip to the leader is long, the link
//! *streams*: it sends further requests before the earlier ones are answered.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;

use super::machine::Machine;
use super::messages::{FETCH_VERSION_MAX, Follower};
use super::pace::{Next, Pace, RESPONSE_BYTES_MAX, UNDER_WAY_MAX};
use super::targets::{FetcherId, Target};
use vltava_client::{ClientError, Connection, Route};
use vltava_config::Config;
use vltava_network::transport::Buffers;
use vltava_protocol::backoff::Backoff;
use vltava_protocol::stream;
use vltava_protocol::types::Millis;
use vltava_protocol::wire::messages::fetch::{FetchRequest, FetchResponse};

/// How long a leader may take to accept a connection, in ms.
const CONNECT_MS: u64 = 2_000;
/// The initial backoff after a lost connection. It doubles with each further failure, up to `replica.fetch.backoff.ms`.
const FIRST_PAUSE_MS: Millis = 10;
/// The delay before the broker's registration is checked again.
const REGISTRATION_MS: Millis = 20;
/// The age at which a request is abandoned if a new partition is not in it. Otherwise it could wait
/// `replica.fetch.wait.max.ms` for records of the other partitions, and so would producers to the new one.
const ABANDON_AFTER_MS: Millis = 50;
/// For so many partitions, that age grows by a millisecond: the leader must read them all for the new session.
const PARTITIONS_PER_MS: usize = 10;

/// After this many failures in a row, the leader counts as refusing the fetcher.
const REFUSED_AFTER_FAILURES: u32 = 5;

/// How far a link is with the check that its target asks for (`Target::check`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Check {
    /// No check is asked for, or it has been reported.
    Settled,
    /// The next request is the check.
    Due,
    /// The request under way is the check.
    Sent,
    /// The leader has answered the check, and so all earlier requests of the connection.
    Passed,
}

/// The result of the one operation that a link waits for.
pub(super) enum Step {
    /// The result of connecting to the leader.
    Connected(Result<Arc<Connection>, ClientError>),
    /// The result of a fetch request.
    Answered(Result<FetchResponse, ClientError>),
    BackoffEnded,
}

/// An operation of a link that has not ended yet.
type Operation = Pin<Box<dyn Future<Output = Step>>>;

/// The age at which a request is abandoned for a new partition. It doubles while none is answered: the leader may be
/// busy rather than waiting, and goes on working for every abandoned request.
fn abandon_after_ms(partitions: usize, abandoned_requests: u32) -> Millis {
    (ABANDON_AFTER_MS + (partitions / PARTITIONS_PER_MS) as Millis) << abandoned_requests.min(10)
}

/// A fetcher's connection to its leader.
pub(super) struct Link {
    id: FetcherId,
    config: Arc<ArcSwap<Config>>,
    /// The epoch of this broker's registration; −1 before it is registered.
    broker_epoch: Arc<dyn Fn() -> i64 + Send + Sync>,
    route: Route,
    /// This broker's identity and limits as a follower.
    pub follower: Follower,
    address: String,
    connection: Option<Arc<Connection>>,
    /// The operation that the link waits for: connecting, the oldest request, or a backoff.
    pending: Option<Operation>,
    /// The time of the request under way.
    asked_at: Option<Millis>,
    /// The later requests of a stream, with their times. The timeout of each begins when it is the oldest.
    later_requests: VecDeque<(Operation, Millis)>,
    leader_can_stream: bool,
    pace: Pace,
    /// Failures since the last answer.
    failures: u32,
    /// Requests that were abandoned since the last answer.
    abandoned_requests: u32,
    /// The number of the check that the target asks for.
    check_number: Option<u64>,
    check: Check,
    /// Whether the leader has given the last request for partitions no fetch session.
    lacks_session: bool,
}

impl Link {
    /// A link without an address.
    pub(crate) fn new(
        id: FetcherId,
        config: Arc<ArcSwap<Config>>,
        broker_epoch: Arc<dyn Fn() -> i64 + Send + Sync>,
        route: Route,
    ) -> Self {
        let follower = Follower::from_config(&config.load());
        Self {
            id,
            config,
            broker_epoch,
            route,
            follower,
            address: String::new(),
            connection: None,
            pending: None,
            asked_at: None,
            later_requests: VecDeque::new(),
            leader_can_stream: false,
            pace: Pace::default(),
            failures: 0,
            abandoned_requests: 0,
            check_number: None,
            check: Check::Settled,
            lacks_session: false,
        }
    }

    /// Switches to the target's address, unless that is the current one, and notes its check.
    pub(crate) fn turn_to(&mut self, target: &Target, machine: &mut Machine) {
        self.leader_can_stream = target.streams;
        if self.check_number != target.check {
            self.check_number = target.check;
            self.check = if target.check.is_some() { Check::Due } else { Check::Settled };
        }
        if self.address != target.address {
            self.address.clone_from(&target.address);
            self.failures = 0;
            self.pace = Pace::default();
            self.disconnect(machine);
        }
    }

    /// The number of the target's check, once, when it has been passed.
    pub(crate) fn take_passed_check(&mut self) -> Option<u64> {
        if self.check != Check::Passed {
            return None;
        }
        self.check = Check::Settled;
        self.check_number
    }

    /// Whether the leader seems to have no room for this fetcher's connection or fetch session.
    pub(crate) const fn is_refused(&self) -> bool {
        self.failures >= REFUSED_AFTER_FAILURES || self.lacks_session
    }

    fn disconnect(&mut self, machine: &mut Machine) {
        self.connection = None;
        self.give_up(machine);
    }

    /// Ignores the responses to all requests under way. The next request is a full one, which also ends a stream.
    fn give_up(&mut self, machine: &mut Machine) {
        self.pending = None;
        self.asked_at = None;
        self.later_requests.clear();
        if self.check == Check::Sent {
            self.check = Check::Due;
        }
        machine.unanswered();
    }

    /// The number of requests that the leader has not answered yet.
    fn under_way(&self) -> usize {
        usize::from(self.asked_at.is_some()) + self.later_requests.len()
    }

    /// The round trip from which the link streams; none if it never does.
    fn stream_min_ms(&self) -> Option<Millis> {
        let min_ms = self.config.load().replica_stream_min_round_trip_ms();
        (self.leader_can_stream && min_ms >= 0).then_some(min_ms.into())
    }

    /// The connection, if it can take another request.
    fn usable_connection(&self) -> Option<Arc<Connection>> {
        self.connection
            .as_ref()
            .filter(|connection| connection.is_open() && !connection.is_late())
            .cloned()
    }

    /// Ends a stream that must not go on.
    fn end_unfit_stream(&mut self, machine: &mut Machine, now: Millis) {
        let is_unfit =
            || !self.pace.is_long(self.stream_min_ms()) || self.usable_connection().is_none();
        let mut stop_reason = machine.take_stop_reason();
        if self.check == Check::Due {
            stop_reason = Some("the number of fetchers changes");
        }
        if stop_reason.is_some() || (machine.streams() && is_unfit()) {
            self.pace.interrupted(now);
            if machine.streams() {
                let why = stop_reason.unwrap_or("the connection is closed, late, or fast enough");
                tracing::debug!(leader = self.id.0, why, "ending the stream of a leader");
                self.give_up(machine);
            }
        }
    }

    /// The connection, while there is one.
    pub(crate) const fn connection(&self) -> Option<&Arc<Connection>> {
        self.connection.as_ref()
    }

    /// When [`Link::begin_next_operation`] must be called next; none if the link only waits for its pending operation.
    pub(crate) fn deadline(&self, machine: &Machine) -> Option<Millis> {
        match self.pending {
            _ if machine.streams() => self.pace.due_at(machine, self.under_way()),
            Some(_) => self.abandon_request_at(machine),
            None => machine.grace_end(),
        }
    }

    /// The time at which the request under way is given up; none if there is no new partition.
    fn abandon_request_at(&self, machine: &Machine) -> Option<Millis> {
        let asked_at = self.asked_at?;
        if !machine.has_unrequested_partition() {
            return None;
        }
        Some(asked_at + abandon_after_ms(machine.partition_count(), self.abandoned_requests))
    }

    /// Begins to connect or to fetch, if that is due. After a failure it begins a backoff instead.
    pub(crate) fn begin_next_operation(&mut self, machine: &mut Machine, now: Millis) {
        // A stream ends if a partition needs more than appends, if the connection is unusable, or
        // if the round trip is no longer long.
        self.end_unfit_stream(machine, now);
        // The leader may hold the current request for long. A new partition must not wait for that,
        // so give the request up, with its connection.
        if self.abandon_request_at(machine).is_some_and(|deadline| deadline <= now) {
            self.abandoned_requests += 1;
            self.disconnect(machine);
        }

        // A stream sends its next request when that is due. Without a stream, wait while an
        // operation is pending, or the leader's address is unknown.
        let waits = if machine.streams() {
            self.deadline(machine).is_none_or(|due| now < due)
        } else {
            self.pending.is_some() || self.address.is_empty()
        };
        if waits {
            return;
        }

        let Some(connection) = self.usable_connection() else {
            self.disconnect(machine);
            let address = self.address.clone();
            let settings = self.settings();
            self.pending = Some(Box::pin(async move {
                Step::Connected(Connection::open(&address, settings).await.map(Arc::new))
            }));
            return;
        };

        if (machine.streams() || machine.may_fetch(now) || self.check == Check::Due)
            && let Err(error) = self.fetch(&connection, machine, now)
        {
            self.disconnect(machine);
            self.failed(&error.to_string());
        }
    }

    /// Sends the next fetch request: an ordinary one, a part of a stream, or a probe, which the
    /// leader answers at once and so shows the length of the round trip.
    fn fetch(
        &mut self,
        connection: &Connection,
        machine: &mut Machine,
        now: Millis,
    ) -> Result<(), ClientError> {
        let broker_epoch = (self.broker_epoch)();
        if broker_epoch < 0 {
            // The broker is not registered yet. Without a broker epoch, the leader could not tell
            // this incarnation of the broker from an earlier one.
            self.give_up(machine);
            self.back_off(REGISTRATION_MS);
            return Ok(());
        }

        let version = connection.version_up_to::<FetchRequest>(FETCH_VERSION_MAX)?;
        let mut wait_ms = Millis::from(self.follower.max_wait_ms);
        if self.check == Check::Due {
            // Other fetchers wait for the answer.
            wait_ms = 0;
            self.check = Check::Sent;
            if machine.partition_count() == 0 {
                // A full request without partitions ends the session, and frees the leader's slot.
                machine.unanswered();
            }
        } else if !machine.streams() {
            // Shorten the leader's wait if a partition that is not in this request is ready soon.
            wait_ms = machine.time_limit_ms(wait_ms, now);
            // `pace` measures the round trip, and chooses the kind of request from it.
            match self.pace.next(self.stream_min_ms(), machine.partition_count(), now) {
                Next::Fetch => {}
                Next::Probe => wait_ms = 0,
                Next::Stream => machine.begin_stream(),
            }
        }

        let mut request = self.follower.fetch(machine.request(), wait_ms, broker_epoch, version);
        if machine.streams() {
            request.max_bytes = request.max_bytes.min(RESPONSE_BYTES_MAX);
            // Mark the request as part of the stream, with the number of unanswered ones before it.
            stream::join(&mut request, u8::try_from(self.under_way()).unwrap_or(u8::MAX));
        }

        let answer = connection.start(&request, version)?;
        let answered: Operation = Box::pin(async move { Step::Answered(answer.wait().await) });
        self.pace.asked(now);
        // Responses come in order, so the link waits only for the oldest request (`pending`). The
        // later ones of a stream queue in `later_requests`.
        if self.pending.is_some() {
            self.later_requests.push_back((answered, now));
        } else {
            self.pending = Some(answered);
            self.asked_at = Some(now);
        }
        Ok(())
    }

    /// The settings of a new connection to the leader.
    fn settings(&self) -> vltava_client::Settings {
        let config = self.config.load();
        let timeout_ms = config.replica_socket_timeout_ms();
        // Unless configured, let the OS size the buffer: Kafka's 64 KiB allows only 64 MB/s at 1 ms
        // RTT.
        let receive = if config.originals().contains_key("replica.socket.receive.buffer.bytes") {
            u32::try_from(config.replica_socket_receive_buffer_bytes()).ok()
        } else {
            None
        };
        vltava_client::Settings {
            client_id: format!("broker-{}-fetcher-{}", config.node_id(), self.id.1),
            connect_timeout_ms: CONNECT_MS,
            in_flight_max: UNDER_WAY_MAX,
            request_timeout_ms: u64::try_from(timeout_ms).unwrap_or(30_000),
            buffers: Buffers { receive, ..Buffers::default() },
            route: self.route.clone(),
            is_local: true,
            ..vltava_client::Settings::default()
        }
    }

    fn back_off(&mut self, pause_ms: Millis) {
        let pause = Duration::from_millis(pause_ms.unsigned_abs());
        self.pending = Some(Box::pin(async move {
            tokio::time::sleep(pause).await;
            Step::BackoffEnded
        }));
    }

    /// Backs off after a failure: the next attempt may fail at once for the same reason.
    fn failed(&mut self, why: &str) {
        let (leader, number) = self.id;
        if self.failures == 0 {
            tracing::info!(leader, number, why, "cannot fetch from a leader; retrying");
        } else {
            tracing::debug!(leader, number, why, "cannot fetch from a leader; retrying");
        }
        let longest_ms = Millis::from(self.config.load().replica_fetch_backoff_ms());
        self.back_off(
            Backoff::new(FIRST_PAUSE_MS, longest_ms).after(self.failures.min(10)).delay_ms(),
        );
        self.failures += 1;
    }

    /// Waits for the pending connect, fetch or backoff to end; for ever if there is none. Cancellation safe.
    pub(crate) async fn step(&mut self) -> Step {
        match &mut self.pending {
            Some(step) => step.await,
            None => std::future::pending().await,
        }
    }

    /// Handles the end of a connect, fetch or backoff. True if the leader has answered a request.
    pub(crate) fn finish_operation(
        &mut self,
        step: Step,
        machine: &mut Machine,
        now: Millis,
    ) -> bool {
        let asked_at = self.asked_at;
        // If several fetches are under way (a stream), the next one becomes the one to wait for.
        let next_request = self.later_requests.pop_front();
        self.asked_at = next_request.as_ref().map(|(_, sent_at)| *sent_at);
        self.pending = next_request.map(|(response, _)| response);

        match step {
            Step::BackoffEnded => {}
            Step::Connected(Ok(connection)) => self.connection = Some(connection),
            Step::Connected(Err(error)) => self.failed(&error.to_string()),
            Step::Answered(Err(error)) => {
                self.disconnect(machine);
                self.failed(&error.to_string());
            }
            Step::Answered(Ok(response)) => {
                if let Some(asked_at) = asked_at {
                    self.pace.answered(now - asked_at);
                }
                self.take_response(response, machine, now);
                return true;
            }
        }
        false
    }

    fn take_response(&mut self, response: FetchResponse, machine: &mut Machine, now: Millis) {
        self.abandoned_requests = 0;
        // A check only tests that the leader answers this link. It can be without partitions, and
        // then rightly gets no fetch session.
        let is_check = self.check == Check::Sent;
        self.lacks_session = !is_check && response.error_code == 0 && response.session_id == 0;
        let answered = machine.answered(response, now);
        if is_check {
            self.check = if answered.is_ok() { Check::Passed } else { Check::Due };
        }
        self.end_unfit_stream(machine, now);
        match answered {
            Ok(()) => self.failures = 0,
            // The first error usually means that the fetch session is gone. The next request begins
            // another, without a backoff.
            Err(_) if self.failures == 0 => self.failures = 1,
            Err(code) => self.failed(code.name()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_gets_more_time_for_a_large_session_and_after_each_abandoned_request() {
        assert_eq!(abandon_after_ms(3, 0), 50);
        assert_eq!(abandon_after_ms(10_000, 0), 1_050);
        assert_eq!(
            [1, 2, 3].map(|abandoned_requests| abandon_after_ms(3, abandoned_requests)),
            [100, 200, 400]
        );
        assert_eq!(abandon_after_ms(3, u32::MAX), 51_200);
    }
}
