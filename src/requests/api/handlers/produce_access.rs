//! The permissions of a Produce request: for its transaction, and for everything where a policy server decides.
//!
//! All are known before the first batch is passed on. So a request that gets no answer has written nothing, and the
//! producer's retry makes no duplicates.

use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};

use smallvec::SmallVec;

use crate::api::answer::Pending;
use crate::api::context::Call;
use crate::api::permissions::{PRODUCE, PRODUCE_SCHEMAS, PRODUCE_TRANSACTION};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::produce::ProduceRequest;
use vltava_protocol::wire::records::BatchHeader;

/// The results of all permission checks of a request.
pub(super) struct Grants {
    /// Whether the caller may write with the request's transactional id.
    pub(super) transaction: bool,
    /// The result for each topic, in the request's order.
    pub(super) topics: SmallVec<[Result<(), ErrorCode>; 8]>,
}

/// Calls `start` once the permissions are known: at once if they are cached. Otherwise the connection's next request
/// waits, so that batches keep their order.
pub(super) fn when_granted(
    call: Call,
    request: ProduceRequest,
    start: impl FnOnce(Call, ProduceRequest, &Grants) -> Pending + 'static,
) -> Pending {
    let session = call.session.clone();
    #[expect(
        clippy::async_yields_async,
        reason = "the next request waits only for the outer future"
    )]
    let mut starting = Box::pin(async move {
        let grants = grants(&call, &request).await;
        call.session.is_long.store(false, Ordering::Relaxed);
        start(call, request, &grants)
    });
    // The connection polls it again with its own waker.
    if let Poll::Ready(started) = starting.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
        return started;
    }
    session.is_long.store(true, Ordering::Relaxed);
    Box::pin(async move { starting.await.await })
}

/// The headers of the request's batches that are in a transaction.
fn transactional(request: &ProduceRequest) -> impl Iterator<Item = BatchHeader> {
    let partitions = request.topic_data.iter().flat_map(|topic| topic.partition_data.iter());
    partitions.filter_map(|partition| match BatchHeader::parse(partition.records.as_deref()?) {
        Ok(Some(header)) if header.is_transactional() => Some(header),
        _ => None,
    })
}

async fn grants(call: &Call, request: &ProduceRequest) -> Grants {
    let mut grants = Grants { transaction: false, topics: SmallVec::new() };
    if let Some(id) = request.transactional_id.as_deref()
        && transactional(request).next().is_some()
    {
        grants.transaction = call.may(&PRODUCE_TRANSACTION, id).await;
    }
    let image = call.context.image();
    let topics = request.topic_data.iter().map(|topic| {
        let name = match call.version {
            13.. => &**image.topics.name(topic.topic_id)?,
            _ => topic.name.as_str(),
        };
        Some((name, topic.partition_data.len()))
    });
    if request.topic_data.len() > 1 {
        call.look_ahead(&PRODUCE, topics.clone().flatten()).await;
    }
    for topic in topics {
        grants.topics.push(match topic {
            Some((name, count)) if call.may_all(&PRODUCE, name, count).await => {
                call.check_schemas_topic(&PRODUCE_SCHEMAS, name).await
            }
            Some(_) => Err(PRODUCE.error),
            // Refused now: the topic may appear while the request waits, and nobody has asked about it.
            None => Err(ErrorCode::UnknownTopicId),
        });
    }
    grants
}

/// Checks the permission for the transaction of the batches, if any, and that they have one producer. Invalid batches
/// are refused later.
pub(super) fn check_transaction(
    call: &Call,
    id: Option<&str>,
    request: &ProduceRequest,
    grants: Option<&Grants>,
) -> Result<(), ErrorCode> {
    let mut any = false;
    let mut producer = None;
    for header in transactional(request) {
        if !any {
            let ask = &PRODUCE_TRANSACTION;
            let id = id.ok_or(ask.error)?;
            if !grants.map_or_else(|| call.may(ask, id).known() == Some(true), |it| it.transaction)
            {
                return Err(ask.error);
            }
            any = true;
        }
        let this = (header.producer_id, header.producer_epoch);
        if header.has_producer_id() && *producer.get_or_insert(this) != this {
            return Err(ErrorCode::InvalidProducerIdMapping);
        }
    }
    Ok(())
}
