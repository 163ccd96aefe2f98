//! The permissions of a Produce request: for its transaction, and, if a policy server decides, for
//! its topics too.
//!
//! With a policy server, all decisions are known before the first batch is passed on. So a request
//! for which the server does not answer has written nothing, and the producer's retry makes no
//! duplicates.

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
        let grants = check_all(&call, &request).await;
        // `start` passes the batches on, or else blocks the next request itself.
        call.session.blocks_next_request.store(false, Ordering::Relaxed);
        start(call, request, &grants)
    });

    // Poll once, to find out whether the decisions are cached. If not, the connection polls again
    // with its own waker.
    if let Poll::Ready(started) = starting.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
        return started;
    }

    // The policy server must be asked. The connection starts no further request until `starting`
    // has its decisions, and clears this flag.
    session.blocks_next_request.store(true, Ordering::Relaxed);
    Box::pin(async move {
        let response = starting.await;
        response.await
    })
}

/// The headers of the request's batches that are in a transaction.
fn transactional(request: &ProduceRequest) -> impl Iterator<Item = BatchHeader> {
    let partitions = request.topic_data.iter().flat_map(|topic| topic.partition_data.iter());
    partitions.filter_map(|partition| match BatchHeader::parse(partition.records.as_deref()?) {
        Ok(Some(header)) if header.is_transactional() => Some(header),
        _ => None,
    })
}

/// Asks the policy server for every permission that `request` needs: for its transaction, and for
/// each of its topics in order.
async fn check_all(call: &Call, request: &ProduceRequest) -> Grants {
    let mut grants = Grants { transaction: false, topics: SmallVec::new() };
    if let Some(id) = request.transactional_id.as_deref()
        && transactional(request).next().is_some()
    {
        grants.transaction = call.may(&PRODUCE_TRANSACTION, id).await;
    }

    // Each topic's name and its number of batches; `None` for an unknown id.
    let image = call.context.image();
    let topics = request.topic_data.iter().map(|topic| {
        let name = match call.version {
            13.. => &**image.topics.name(topic.topic_id)?,
            _ => topic.name.as_str(),
        };
        Some((name, topic.partition_data.len()))
    });
    if request.topic_data.len() > 1 {
        call.prefetch_decisions(&PRODUCE, topics.clone().flatten()).await;
    }

    for topic in topics {
        grants.topics.push(match topic {
            Some((name, count)) if call.may_with_references(&PRODUCE, name, count).await => {
                // The schema registry's topic also needs the right to see all masked fields.
                call.check_schemas_topic(&PRODUCE_SCHEMAS, name).await
            }
            Some(_) => Err(PRODUCE.error),
            // Refused at once: the topic may appear while the request waits, and its permission was
            // not checked.
            None => Err(ErrorCode::UnknownTopicId),
        });
    }
    grants
}

/// If the request has transactional batches, checks the permission for the transactional `id`, and
/// that all these batches are from one producer. Batches whose header cannot be read are skipped
/// here, and refused later.
///
/// `grants` are the decisions of a policy server. Without them the ACLs decide, which need no wait.
pub(super) fn check_transaction(
    call: &Call,
    id: Option<&str>,
    request: &ProduceRequest,
    grants: Option<&Grants>,
) -> Result<(), ErrorCode> {
    let mut is_authorized = false;
    let mut first_producer = None;
    for header in transactional(request) {
        // The permission is checked only once, at the first transactional batch.
        if !is_authorized {
            let id = id.ok_or(PRODUCE_TRANSACTION.error)?;
            is_authorized = match grants {
                Some(grants) => grants.transaction,
                None => call.may(&PRODUCE_TRANSACTION, id).known() == Some(true),
            };
            if !is_authorized {
                return Err(PRODUCE_TRANSACTION.error);
            }
        }

        let producer = (header.producer_id, header.producer_epoch);
        if header.has_producer_id() && *first_producer.get_or_insert(producer) != producer {
            return Err(ErrorCode::InvalidProducerIdMapping);
        }
    }
    Ok(())
}
