//! ShareFetch (78), versions 1-2: a member of a share group acquires records, and acknowledges others (KIP-932).
//!
//! v2 may renew the locks of records (KIP-1222), and can enforce the record limit exactly (KIP-1206).
//!
//! The steps:
//!
//! 1. The member and its session are checked. The session determines the partitions.
//! 2. The acknowledgements in the request are applied, and persisted.
//! 3. [`share_read`] acquires records, or waits for some.
//! 4. [`share_answer`] joins the results of both.
//!
//! Errors of the whole request: UNSUPPORTED_VERSION, INVALID_REQUEST, GROUP_AUTHORIZATION_FAILED, and those of
//! sessions: SHARE_SESSION_NOT_FOUND, INVALID_SHARE_SESSION_EPOCH and SHARE_SESSION_LIMIT_REACHED, upon which a client
//! begins a new session. Errors of a partition: UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION,
//! TOPIC_AUTHORIZATION_FAILED, NOT_LEADER_OR_FOLLOWER and FENCED_LEADER_EPOCH (both with the current leader),
//! KAFKA_STORAGE_ERROR, and errors of the share coordinator. While the share coordinator is unavailable, there are no
//! records and no error; the same holds while a new leader does not know a new group's start offset. The errors of a
//! partition's acknowledgements are those of ShareAcknowledge.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::fetch;
use super::share_acknowledge::{self, PartitionAcks};
use super::share_answer::{self, ResponseFields};
use super::share_read::{self, Acquirer, FetchOptions, Taken};
use crate::api::answer::{Answer, Pending};
use crate::api::authorize::Rights;
use crate::api::context::Call;
use crate::api::share_access::{self, Topics};
use crate::api::share_session::{Member, Outcome, Plan, Request};
use crate::api::table::decode;
use crate::api::{Refusal, deadline, frame, permissions, share_end};
use vltava_log::news::{News, Slot, Subscription};
use vltava_log::waiters::Watch;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::TopicIdPartition;
use vltava_protocol::wire::codec::Reader;
use vltava_protocol::wire::messages::share_fetch::{ShareFetchRequest, ShareFetchResponse};
use vltava_quotas::Kind;
use vltava_runtime::turns::pause_if_due;

pub(crate) fn handle(call: Call, reader: Reader) -> Result<Pending, Refusal> {
    let request: ShareFetchRequest = decode(&call, reader)?;
    Ok(Box::pin(async move {
        match serve(&call, request).await {
            Ok(answer) => answer,
            Err(code) => {
                let response = ShareFetchResponse { error_code: code.code(), ..Default::default() };
                frame::<ShareFetchRequest>(call.head(), &response)
            }
        }
    }))
}

/// Checks the member and its session, applies the request's acknowledgements, acquires records, and
/// builds the response. An error is one of the whole request.
async fn serve(call: &Call, mut request: ShareFetchRequest) -> Result<Answer, ErrorCode> {
    let group = request.group_id.take();
    let id = request.member_id.take();
    let rights = call.rights();
    let member = share_access::member(call, &permissions::SHARE_FETCH, group, id).await?;
    check_renewal(&request)?;

    let limits = limits(call, &request);
    let is_renewal = request.is_renew_ack;
    let acquire_mode = request.share_acquire_mode;
    let (session_request, acknowledged) = split(request);
    pause_if_due().await;
    // Update the member's share session. Its plan lists the partitions to read.
    let mut plan = begin(call, &member, session_request, limits.max_wait).await?;

    let partitions = plan.partitions.iter().copied().chain(acknowledged.iter().map(|acks| acks.id));
    let topics = Topics::authorize(call, &permissions::SHARE_FETCH_TOPIC, partitions).await;
    let applied = share_acknowledge::apply(call, &member, &topics, is_renewal, acknowledged).await;

    // Acquire records, unless the client is over its quota or only renews its locks.
    let settings = share_access::settings(call, &member);
    let mut fields = ResponseFields {
        throttle_time_ms: 0,
        lock_timeout_ms: settings.record_lock_duration_ms.value,
    };
    let mut taken = Vec::new();
    if let Some(throttle_ms) = fetch::throttle_if_over_quota(call) {
        fields.throttle_time_ms = i32::try_from(throttle_ms).unwrap_or(i32::MAX);
    } else if !is_renewal {
        // Mode 0 acquires whole batches, and mode 1 keeps to the limit of records.
        let is_strict = match acquire_mode {
            0 => false,
            1 => true,
            _ => return Err(ErrorCode::UnknownServerError),
        };
        let options =
            FetchOptions { is_strict, read_committed: settings.is_read_committed, ..limits };
        taken = acquire(call, &member, &mut plan, topics, &rights, &options).await;
        fetch::charge_quotas(call, taken.iter().map(Taken::bytes).sum());
        pause_if_due().await;
        // Note the results in the session, and keep those that the response must include.
        taken = keep_included(call, &member, &plan, taken)?;
    }

    // The member closes its session with this request.
    if plan.is_last() {
        share_end::end(&call.context, &member);
    }
    Ok(share_answer::build(call, fields, taken, &applied).await)
}

/// Acquires records of the plan's partitions, or waits for some.
///
/// A large session leaves idle partitions out of its plan. If one of them changes during the wait,
/// it is added to the plan, and the attempt is repeated.
async fn acquire(
    call: &Call,
    member: &Member,
    plan: &mut Plan,
    mut topics: Topics,
    rights: &Rights,
    options: &FetchOptions,
) -> Vec<Taken> {
    let sessions = &call.context.share_sessions;
    let deadline = Instant::now() + options.max_wait;
    loop {
        let count_before = plan.partitions.len();
        // Add the partitions that have changed. `news` tells of further changes during the wait.
        let news = sessions.lock_shard(member).extend(member, plan);
        if plan.partitions.len() > count_before {
            topics = Topics::authorize(
                call,
                &permissions::SHARE_FETCH_TOPIC,
                plan.partitions.iter().copied(),
            )
            .await;
        }

        // Tells whether the member still waits for the response. If its rights may have changed
        // meanwhile, it gets no records, and its next request is checked anew.
        let is_awaited = || {
            !rights.may_have_changed(call)
                && sessions.lock_shard(member).is_awaited(member, plan, &call.session.alive)
        };
        let acquirer = Acquirer { member, topics: &topics, is_awaited: &is_awaited };
        let taken =
            share_read::take(call, &acquirer, &plan.partitions, options, deadline, news.as_deref())
                .await;
        // `None` means that a partition outside the plan has changed.
        if let Some(taken) = taken {
            return taken;
        }
    }
}

/// Subscribes to a partition's change notifications, if the group has nothing to do there until it changes.
fn subscribe(
    call: &Call,
    member: &Member,
    id: TopicIdPartition,
    news: &Arc<News>,
    slot: Slot,
) -> Option<Subscription> {
    let view = call.context.replica(&id).ok()?.open_view()?;
    // Subscribes before checking, so that no change is missed in between.
    let subscription = Subscription::new(view.waiters(), Watch::HighWatermark, news, slot);
    let share = call.context.share_partitions.opened(&member.group, id)?;
    share.is_done_up_to(view.high_watermark()).then_some(subscription)
}

/// Checks that a request that renews locks acquires nothing.
fn check_renewal(request: &ShareFetchRequest) -> Result<(), ErrorCode> {
    let limits = [request.max_bytes, request.min_bytes, request.max_records, request.max_wait_ms];
    if request.is_renew_ack && limits != [0; 4] {
        return Err(ErrorCode::InvalidRequest);
    }
    Ok(())
}

/// Splits a request into its session fields and its acknowledgements. Nothing else is kept while it waits.
fn split(request: ShareFetchRequest) -> (Request, Vec<PartitionAcks>) {
    let mut named = Vec::new();
    let mut acknowledged = Vec::new();
    for topic in request.topics {
        for partition in topic.partitions {
            let id =
                TopicIdPartition { topic_id: topic.topic_id, partition: partition.partition_index };
            named.push(id);
            if !partition.acknowledgement_batches.is_empty() {
                let batches =
                    partition.acknowledgement_batches.into_iter().map(Into::into).collect();
                acknowledged.push(PartitionAcks { id, batches });
            }
        }
    }

    let forgotten = request.forgotten_topics_data.into_iter().flat_map(|topic| {
        let topic_id = topic.topic_id;
        topic.partitions.into_iter().map(move |partition| TopicIdPartition { topic_id, partition })
    });
    let session = Request {
        epoch: request.share_session_epoch,
        named,
        forgotten: forgotten.collect(),
        has_acknowledgements: !acknowledged.is_empty(),
    };
    (session, acknowledged)
}

/// Begins or continues the session. If no session slot is free, the error is delayed like an empty fetch, or the client
/// would retry at once.
async fn begin(
    call: &Call,
    member: &Member,
    request: Request,
    max_wait: Duration,
) -> Result<Plan, ErrorCode> {
    let sessions_max = call.context.config.load().group_share_max_share_sessions();
    let sessions_max = usize::try_from(sessions_max).unwrap_or(0);
    let begun = {
        let mut sessions = call.context.share_sessions.lock_shard(member);
        sessions.fetch(member, request, &call.session.alive, sessions_max)
    };
    if begun == Err(ErrorCode::ShareSessionLimitReached) {
        deadline::until(Instant::now() + max_wait, std::future::pending::<()>()).await;
    }
    begun
}

/// Records the results in the session, lets its idle partitions sleep, and returns the results that
/// the response includes.
fn keep_included(
    call: &Call,
    member: &Member,
    plan: &Plan,
    taken: Vec<Taken>,
) -> Result<Vec<Taken>, ErrorCode> {
    let outcomes: Vec<Outcome> = taken.iter().map(Taken::outcome).collect();
    let mut sessions = call.context.share_sessions.lock_shard(member);
    let included = sessions.finish(member, plan, &outcomes)?;
    sessions.let_sleep(member, plan, |id, news, slot| subscribe(call, member, id, news, slot));
    Ok(taken
        .into_iter()
        .zip(included)
        .filter(|(_, included)| *included)
        .map(|(taken, _)| taken)
        .collect())
}

/// The limits of a request. Its mode and its isolation level are filled in later.
fn limits(call: &Call, request: &ShareFetchRequest) -> FetchOptions {
    let config = call.context.config.load();
    let size = |value: i32| usize::try_from(value).unwrap_or(0);
    // One response never exceeds the bytes of one quota window, or the client would be muted for
    // minutes.
    let burst = call.context.quotas.burst(Kind::Fetch, call.quota_client());
    let max_bytes = size(request.max_bytes)
        .min(size(config.fetch_max_bytes()))
        .min(burst.map_or(usize::MAX, |burst| burst as usize));
    FetchOptions {
        max_bytes,
        min_bytes: size(request.min_bytes).min(max_bytes),
        max_wait: fetch::max_wait(call, request.max_wait_ms, &config),
        records_max: size(request.max_records),
        batch_size: size(request.batch_size),
        is_strict: false,
        read_committed: false,
    }
}
