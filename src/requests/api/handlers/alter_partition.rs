//! AlterPartition (56), versions 2-3: a leader proposes its in-sync set (KIP-497). v3 adds broker epochs (KIP-903).
//!
//! Errors: FENCED_LEADER_EPOCH, INVALID_UPDATE_VERSION (the proposal is based on an older state),
//! INELIGIBLE_REPLICA, NEW_LEADER_ELECTED.

use crate::api::context::Call;
use crate::api::forward;
use crate::api::permissions;
use vltava_protocol::wire::messages::alter_partition::{
    AlterPartitionRequest, AlterPartitionResponse,
};

pub(crate) async fn handle(call: Call, request: AlterPartitionRequest) -> AlterPartitionResponse {
    let answer = match call.check_cluster(&permissions::ALTER_PARTITION) {
        Ok(()) => forward::ask(&call, request, None).await,
        Err(code) => Err(code),
    };
    answer.unwrap_or_else(|code| AlterPartitionResponse {
        error_code: code.code(),
        ..Default::default()
    })
}
