//! Fetch (1), versions 4–18.
//!
//! Records are read through the partitions' views, without a message to their actors. If there are
//! fewer than `min_bytes`, the request waits until the views grow or `max_wait_ms` is over. The
//! records stay in their files until they are sent.
//!
//! v7 adds sessions (KIP-227); v12 diverging epochs (KIP-595) and leader hints; v13 topic ids
//! (KIP-516); v16 the endpoints of leaders.
//!
//! The steps of a fetch:
//!
//! 1. `FetchSessions::begin` determines the partitions to read, from the session or from the request alone.
//! 2. A client over its quota gets a response without partitions, and `throttle_time_ms`.
//! 3. [`fetch_rounds::gather`] reads until there are `min_bytes`, or an error, or a reader whose log has diverged:
//!    those are reported at once.
//! 4. [`clearance`] masks the fields that a consumer may not see. The bytes are charged to the client's quota.
//! 5. `FetchSessions::finish` selects the partitions of the response: with a session only those that have changed.
//! 6. [`fetch_answer::build`] encodes the response.
//!
//! Errors of the whole request: UNKNOWN_SERVER_ERROR for an isolation level that does not exist, and those of sessions:
//! FETCH_SESSION_ID_NOT_FOUND, INVALID_FETCH_SESSION_EPOCH and FETCH_SESSION_TOPIC_ID_ERROR, upon which a client begins
//! a new session. Errors of a partition: UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION, TOPIC_AUTHORIZATION_FAILED,
//! NOT_LEADER_OR_FOLLOWER and FENCED_LEADER_EPOCH (both with the current leader), UNKNOWN_LEADER_EPOCH,
//! OFFSET_OUT_OF_RANGE (the client resets, as `auto.offset.reset` says), and KAFKA_STORAGE_ERROR. For records in remote
//! storage (`fetch_remote`): REPLICA_NOT_AVAILABLE, and for a follower OFFSET_MOVED_TO_TIERED_STORAGE.
//!
//! A tool may ask why a partition has no records: see `client::consumer::gap`.
//!
//! A fetch with a replica id is a follower's (`fetch_follower`, `fetch_stream`). Consumers may read from followers,
//! and leaders send them to a replica in their rack (`fetch_nearby`).

use std::sync::atomic::Ordering;
use std::time::Duration;

use smallvec::SmallVec;

use super::fetch_follower::Follower;
use super::fetch_read::{Limits, Read};
use super::{fetch_access, fetch_answer, fetch_nearby, fetch_rounds, fetch_stream};
use crate::api::answer::{Answer, Pending};
use crate::api::clients::Use;
use crate::api::context::Call;
use crate::api::fetch_session::{Plan, SessionRequest, TopicRef, Wanted};
use crate::api::masks::clearance;
use crate::api::table::decode;
use crate::api::{Refusal, frame, isolation};
use vltava_client::consumer::gap;
use vltava_config::Config;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::tag;
use vltava_protocol::stream;
use vltava_protocol::types::{Millis, NONE};
use vltava_protocol::wire::codec::Reader;
use vltava_protocol::wire::messages::fetch::{FetchRequest, FetchResponse};
use vltava_quotas::Kind;
use vltava_runtime::turns::pause_among;

/// The longest time for which a session skips an idle partition. Twice that in large sessions.
const REVIEW_MS: Millis = 5_000;
/// How long a new high watermark for a follower is held back, to be sent together with records. Sent alone, it costs as
/// much as a record.
const ROUTINE_MS: Millis = 100;

/// Starts a Fetch: copies what it needs out of the request, and returns the future that finds the
/// fetch session, reads the partitions and builds the response.
///
/// A Vltava follower can keep several fetches under way on one connection, which is called a
/// stream. The arrival of any fetch begins, continues or ends the stream of its connection.
pub(crate) fn handle(call: Call, reader: Reader) -> Result<Pending, Refusal> {
    let request: FetchRequest = decode(&call, reader)?;
    if let Err(code) = isolation::is_read_committed(request.isolation_level) {
        // The isolation level does not exist. Like any fetch that is not part of a stream, this one
        // ends the connection's stream.
        call.session.stream.end();
        let answer = refuse_all(&call, &request, code);
        return Ok(Box::pin(async move { answer }));
    }

    let limits = fetch_limits(&call, &request);
    let mut wanted = wanted_partitions(&call, &request);
    // A request that continues a stream names partitions only to confirm what the follower has
    // written. The stream takes them out of `wanted`, so that they do not change the fetch session.
    let continues_stream = call.session.stream.advance(&call, limits.follower, &mut wanted);
    let forgotten =
        if continues_stream { Vec::new() } else { forgotten_partitions(&call, &request) };
    let session_request = session_request(&call, &request, &limits, continues_stream);
    // The metrics count the fetches of followers and of consumers separately.
    call.session.by_follower.store(session_request.from_follower, Ordering::Relaxed);
    // A tool may ask why a partition has no records.
    let explains_gaps = gap::is_asked(&request);
    let clear_copy = request.unknown_tags.get(tag::CLEAR_COPY).map(<[u8]>::to_vec);
    // Free the request: the fetch may wait for long, and would keep its frame in memory (`api::is_long_poll`).
    drop(request);

    Ok(Box::pin(async move {
        // A follower's stream, in which several fetches are under way, ends at its first error.
        if limits.streams() && !call.session.stream.is_intact() {
            return refuse(&call, fetch_stream::ENDED);
        }
        pause_among(wanted.len() + forgotten.len()).await;

        let now = call.context.clock.monotonic();
        // The session's epoch changes before anything is read, so that a repeated request is detected.
        let sessions = &call.context.fetch_sessions;
        let connection = &call.session.alive;
        let plan = sessions.begin(session_request, wanted, &forgotten, connection, now);
        drop(forgotten);
        match plan {
            Ok(mut plan) => {
                serve(
                    &call,
                    &limits,
                    session_request,
                    &mut plan,
                    explains_gaps,
                    clear_copy.as_deref(),
                )
                .await
            }
            Err(code) => {
                call.session.stream.break_off();
                refuse(&call, code)
            }
        }
    }))
}

/// Reads the partitions of `plan`, waiting for records if there are too few, and builds the
/// response. `explains_gaps` is set for a tool that asks why a partition has no records.
/// `clear_copy` is a mirror's [`tag::CLEAR_COPY`].
async fn serve(
    call: &Call,
    limits: &Limits,
    session: SessionRequest,
    plan: &mut Plan,
    explains_gaps: bool,
    clear_copy: Option<&[u8]>,
) -> Answer {
    pause_among(plan.wanted.len()).await;
    if limits.follower.is_none()
        && let Some(throttle_ms) = throttle_if_over_quota(call)
    {
        return throttled_response(call, plan, throttle_ms);
    }

    let mut reads = fetch_rounds::gather(call, plan, limits).await;
    if let Some(exempt_ids) = clear_copy {
        fetch_access::withhold_encrypted(call, &plan.wanted, &mut reads, exempt_ids);
    }
    let mut reads = clearance::mask_all(call, limits, &plan.wanted, reads).await;
    if explains_gaps {
        reads.explain_gaps(&plan.wanted);
    }

    if limits.follower.is_none() {
        charge_quotas(call, reads.iter().map(Read::bytes).sum());
        note_topics(call, &plan.wanted, &reads);
    }

    pause_among(plan.wanted.len()).await;
    let replication_metrics =
        limits.follower.is_some().then_some(&call.context.metrics.replication);
    for read in reads.iter() {
        read.count(replication_metrics);
    }

    // The fetch session chooses the partitions that the response includes.
    // The block frees `outcomes` before the next `await`, so that they do not enlarge the future.
    let (session_id, included) = {
        let outcomes: SmallVec<[_; 8]> = reads.iter().map(Read::outcome).collect();
        if limits.streams() {
            // An error in any partition ends a follower's stream of overlapping fetches.
            call.session.stream.note_response(outcomes.iter().any(|outcome| outcome.error));
        }
        call.context.fetch_sessions.finish(plan, session, &outcomes, call.context.clock.monotonic())
    };

    let answer = fetch_answer::build(call, session_id, &plan.wanted, reads, &included).await;
    // A plan without a session still has its subscriptions to partitions (`interests`). There may
    // be many, so they are dropped one by one, and other tasks get their turn in between.
    while plan.interests.pop().is_some() {
        pause_among(plan.wanted.len()).await;
    }
    answer
}

/// Notes for `vltava clients` the topics of which the client gets records.
fn note_topics(call: &Call, wanted: &[Wanted], reads: &[Read]) {
    let mut previous = None;
    for (Wanted { topic, .. }, read) in wanted.iter().zip(reads) {
        // The partitions of a topic usually follow each other, and one note is enough for them.
        if read.bytes() == 0 || previous == Some(topic) {
            continue;
        }
        previous = Some(topic);

        let id = match topic {
            TopicRef::Id(id) => Some(*id),
            TopicRef::Name(name) => call.context.image.load().topics.id(name),
        };
        if let Some(id) = id {
            call.note_use(id, Use::Reads);
        }
    }
}

fn has_quotas(call: &Call) -> bool {
    [Kind::Fetch, Kind::Request].into_iter().any(|kind| call.context.quotas.enabled(kind))
}

/// If earlier fetches have put the client over its quota, mutes it and returns the throttle time.
/// It gets no records until that time is over.
pub(in crate::api) fn throttle_if_over_quota(call: &Call) -> Option<Millis> {
    if !has_quotas(call) {
        return None;
    }
    let quotas = &call.context.quotas;
    let now = call.context.clock.monotonic();
    let kinds = [Kind::Fetch, Kind::Request];
    let owed = kinds.map(|kind| (kind, quotas.owed(kind, call.quota_client(), now)));
    let (kind, throttle_ms) = owed.into_iter().max_by_key(|(_, throttle_ms)| *throttle_ms)?;
    call.mute(kind, throttle_ms);
    (throttle_ms > 0).then_some(throttle_ms)
}

/// Charges the bytes and the thread time to the client's quotas. The client is throttled at its next fetch.
pub(in crate::api) fn charge_quotas(call: &Call, bytes: usize) {
    if !has_quotas(call) {
        return;
    }
    let quotas = &call.context.quotas;
    let now = call.context.clock.monotonic();
    if quotas.enabled(Kind::Fetch) {
        quotas.record(Kind::Fetch, call.quota_client(), bytes as f64, now);
    }
    if let Some(meter) = &call.meter {
        quotas.record(Kind::Request, call.quota_client(), meter.percent(), now);
    }
}

/// The response for a throttled client: no partitions, and an unchanged session.
fn throttled_response(call: &Call, plan: &Plan, throttle_ms: Millis) -> Answer {
    let response = FetchResponse {
        throttle_time_ms: i32::try_from(throttle_ms).unwrap_or(i32::MAX),
        session_id: plan.session_id(),
        ..Default::default()
    };
    frame::<FetchRequest>(call.head(), &response)
}

/// The response to a request that fails as a whole, without partitions.
fn refuse(call: &Call, code: ErrorCode) -> Answer {
    let response = FetchResponse { error_code: code.code(), ..Default::default() };
    frame::<FetchRequest>(call.head(), &response)
}

/// The response to an invalid request. Before version 13 clients look for the error at each partition.
fn refuse_all(call: &Call, request: &FetchRequest, code: ErrorCode) -> Answer {
    let responses = if call.version < 13 {
        fetch_answer::refuse_each_partition(request, code)
    } else {
        Vec::new()
    };
    let response = FetchResponse {
        error_code: code.code(),
        session_id: if call.version >= 7 { request.session_id } else { 0 },
        responses,
        ..Default::default()
    };
    frame::<FetchRequest>(call.head(), &response)
}

/// Collects what the fetch session needs to know of a request. In a stream, a follower has several
/// fetches under way.
fn session_request(
    call: &Call,
    request: &FetchRequest,
    limits: &Limits,
    continues_stream: bool,
) -> SessionRequest {
    // Before version 7 there are no sessions, and these two numbers mean a fetch without one.
    let (id, epoch) =
        if call.version >= 7 { (request.session_id, request.session_epoch) } else { (0, -1) };
    let config = call.context.config.load();
    SessionRequest {
        id,
        epoch,
        uses_ids: call.version >= 13,
        from_follower: limits.follower.is_some(),
        continues_stream,
        read_committed: limits.read_committed,
        // The interval at which idle partitions are read all the same. Each read reports the
        // follower to the leader, and a follower counts as caught up only as of its last report. So
        // the interval must be far shorter than `replica.lag.time.max.ms`.
        review_ms: REVIEW_MS.min(config.replica_lag_time_max_ms() / 6),
        // How long a minor change, such as a new high watermark without records, may be held back.
        // With rack-aware reads, consumers of the follower wait for its high watermark, so it is
        // sent at once.
        routine_ms: if limits.follower.is_some() && !config.has_rack_aware_selector() {
            ROUTINE_MS
        } else {
            0
        },
    }
}

/// The follower that sends `request`, or `None` for a consumer.
fn identify_follower(call: &Call, request: &FetchRequest) -> Option<Follower> {
    let state = &request.replica_state;
    let (id, broker_epoch) = match call.version {
        15.. => (state.replica_id, state.replica_epoch),
        _ => (request.replica_id, NONE.into()),
    };
    let session = (request.session_id, request.session_epoch);
    (id >= 0).then(|| Follower::new(call, id, broker_epoch, session, stream::unanswered(request)))
}

/// Works out who reads, how much the response may hold, and how long the request may wait.
fn fetch_limits(call: &Call, request: &FetchRequest) -> Limits {
    let follower = identify_follower(call, request);
    let config = call.context.config.load();

    let mut max_bytes = usize::try_from(request.max_bytes)
        .unwrap_or(0)
        .min(usize::try_from(config.fetch_max_bytes()).unwrap_or(0));
    // One response never exceeds the bytes of one quota window, or the client would be muted for
    // minutes.
    if follower.is_none()
        && let Some(burst) = call.context.quotas.burst(Kind::Fetch, call.quota_client())
    {
        max_bytes = max_bytes.min(burst as usize);
    }

    Limits {
        max_bytes,
        min_bytes: usize::try_from(request.min_bytes).unwrap_or(0).min(max_bytes),
        max_wait: max_wait(call, request.max_wait_ms, &config),
        read_committed: request.isolation_level == 1,
        // From version 11 on, consumers may read from followers (KIP-392).
        from_any_replica: follower.is_none() && call.version >= 11,
        rack: if follower.is_none() { fetch_nearby::rack(call, request) } else { None },
        follower,
    }
}

/// Limits the wait that a client asks for to `connections.max.idle.ms`. A client that disappears
/// while its fetch waits is noticed only afterwards, so a fetch waits no longer than an idle
/// connection may stay open. Nor does it wait for records that are written after its login has expired.
pub(in crate::api) fn max_wait(call: &Call, asked_ms: i32, config: &Config) -> Duration {
    let asked_ms = u64::try_from(asked_ms).unwrap_or(0);
    let idle_ms = u64::try_from(config.connections_max_idle_ms()).unwrap_or(u64::MAX);
    Duration::from_millis(asked_ms.min(idle_ms)).min(call.session.authentication.time_left())
}

/// The partitions that `request` names, with their offsets and limits.
fn wanted_partitions(call: &Call, request: &FetchRequest) -> Vec<Wanted> {
    let mut wanted = Vec::new();
    for topic in &request.topics {
        let reference = topic_ref(call, &topic.topic_id, &topic.topic);
        wanted.extend(topic.partitions.iter().map(|partition| Wanted {
            topic: reference.clone(),
            partition: partition.partition,
            fetch_offset: partition.fetch_offset,
            max_bytes: partition.partition_max_bytes,
            leader_epoch: if call.version >= 9 { partition.current_leader_epoch } else { NONE },
            last_fetched_epoch: if call.version >= 12 {
                partition.last_fetched_epoch
            } else {
                NONE
            },
            log_start_offset: partition.log_start_offset,
        }));
    }
    wanted
}

/// The partitions that `request` removes from its session.
fn forgotten_partitions(call: &Call, request: &FetchRequest) -> Vec<(TopicRef, i32)> {
    let mut forgotten = Vec::new();
    for topic in &request.forgotten_topics_data {
        let reference = topic_ref(call, &topic.topic_id, &topic.topic);
        forgotten.extend(topic.partitions.iter().map(|partition| (reference.clone(), *partition)));
    }
    forgotten
}

fn topic_ref(call: &Call, id: &vltava_protocol::types::Uuid, name: &str) -> TopicRef {
    if call.version >= 13 { TopicRef::Id(*id) } else { TopicRef::Name(name.into()) }
}
