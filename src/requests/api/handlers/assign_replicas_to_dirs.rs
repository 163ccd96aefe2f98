//! AssignReplicasToDirs (73), version 0: a broker reports the log directories of its replicas (KIP-858).

use crate::api::context::Call;
use crate::api::forward;
use crate::api::permissions;
use vltava_protocol::wire::messages::assign_replicas_to_dirs::{
    AssignReplicasToDirsRequest, AssignReplicasToDirsResponse,
};

pub(crate) async fn handle(
    call: Call,
    request: AssignReplicasToDirsRequest,
) -> AssignReplicasToDirsResponse {
    let answer = match call.check_cluster(&permissions::ASSIGN_REPLICAS_TO_DIRS) {
        Ok(()) => forward::ask(&call, request, None).await,
        Err(code) => Err(code),
    };
    answer.unwrap_or_else(|code| AssignReplicasToDirsResponse {
        error_code: code.code(),
        ..Default::default()
    })
}
