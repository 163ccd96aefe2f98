//! Asks the active controller for the state of its healer, the self-healing service for replicas.

use crate::admin::quorum;
use crate::{ClientError, Cluster};
use vltava_protocol::extensions::tag;
use vltava_protocol::healer::{Line, read};

/// The state of the healer, for a user who may describe the cluster.
pub async fn ask(cluster: &mut Cluster) -> Result<Vec<Line>, ClientError> {
    let mut request = quorum::request();
    request.unknown_tags.push(tag::HEALER_STATE, &[]);
    Ok(read(&cluster.call(&request).await?.unknown_tags))
}
