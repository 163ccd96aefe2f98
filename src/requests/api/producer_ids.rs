//! Gives out producer ids, from blocks that the controller assigns to this node (KIP-730).
//!
//! The lock is held while the controller is asked, so that all callers wait for the same block. Kafka's
//! RPCProducerIdManager fetches the next block early, and answers COORDINATOR_LOAD_IN_PROGRESS if it is late; here that
//! error means that the controller gives no ids. The rest of a block is lost when the node stops.
//!
//! Controllers that run on old metadata assign blocks a second time. So a process skips the ids that its disks have
//! seen in use before its start ([`vltava_log::used_producer_ids`]).

use std::ops::Range;
use std::path::PathBuf;

use tokio::sync::Mutex;

use super::context::Context;
use vltava_log::manager::LogManager;
use vltava_log::used_producer_ids::are_of_different_recoveries;
use vltava_metadata::mirrors::LINKED_PRODUCER_IDS;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::allocate_producer_ids::AllocateProducerIdsRequest;

/// The time limit for the controller.
const ALLOCATE_TIMEOUT_MS: i64 = 30_000;

/// The most blocks that are skipped for one request.
const SKIPPED_MAX: usize = 100;

/// The unused producer ids of this node's current block.
#[derive(Debug, Default)]
pub struct ProducerIds {
    block: Mutex<Range<i64>>,
    /// The lowest id that was not in use at the start, and the file that says so.
    used: Option<(i64, PathBuf)>,
}

impl ProducerIds {
    /// Creates the allocator of a node with these log directories. Reads the used ids from the
    /// disks.
    pub fn new(logs: &LogManager) -> Self {
        Self { block: Mutex::default(), used: logs.used_producer_ids() }
    }

    /// Returns a producer id that no other producer of the cluster has. Asks the controller for a
    /// new block if the current one is used up.
    pub(crate) async fn next(&self, context: &Context) -> Result<i64, ErrorCode> {
        let mut block = self.block.lock().await;
        // `lowest` is the first id that was not in use when this process started, by `file`.
        let (lowest, file) = self.used.clone().unwrap_or_default();

        // When a cluster is first linked to another for mirroring, its ids jump to a random number
        // above `LINKED_PRODUCER_IDS`, so that the two share none. A block from before that may
        // overlap with the other cluster's ids, and is dropped.
        if block.start < LINKED_PRODUCER_IDS
            && context.image().next_producer_id >= LINKED_PRODUCER_IDS
        {
            *block = Range::default();
        }

        for _ in 0..=SKIPPED_MAX {
            if let Some(id) = block.next() {
                return Ok(id);
            }
            *block = request_block(context).await?;
            // Skip the ids that were in use before this process started, which may empty the block.
            // Each recovery of the controllers has a range of ids of its own, so a block from
            // another recovery's range is new even if it is lower.
            if !are_of_different_recoveries(block.start, lowest) {
                block.start = block.start.max(lowest);
            }
        }

        tracing::error!(offered = block.end, lowest, file = %file.display(),
            "the controllers offer producer ids that were used before, so they run on old metadata: see docs/recovery.md");
        Err(ErrorCode::CoordinatorLoadInProgress)
    }
}

/// Asks the controller for a new block of producer ids.
async fn request_block(context: &Context) -> Result<Range<i64>, ErrorCode> {
    let broker_epoch =
        context.image().cluster.broker(context.node_id).map_or(-1, |broker| broker.epoch);
    let request = AllocateProducerIdsRequest {
        broker_id: context.node_id,
        broker_epoch,
        ..Default::default()
    };
    let response =
        context.controller.send_with(request, context.own_request(0, ALLOCATE_TIMEOUT_MS)).await;
    // Whatever is wrong with the controller, the producer should retry.
    let response = response.map_err(|_| ErrorCode::CoordinatorLoadInProgress)?;
    match ErrorCode::from_code(response.error_code) {
        Some(ErrorCode::None) => {
            let start = response.producer_id_start;
            Ok(start..start + i64::from(response.producer_id_len))
        }
        _ => {
            let code = ErrorCode::name_of(response.error_code);
            tracing::warn!(%code, "cannot get producer ids from the controller");
            Err(ErrorCode::CoordinatorLoadInProgress)
        }
    }
}
