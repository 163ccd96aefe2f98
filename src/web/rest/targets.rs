//! Looks up the topics that calls write to.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

use super::failure::{Failure, check};
use vltava_client::Cluster;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Offset, PartitionId};
use vltava_runtime::pause::Pause;

/// How long a missing topic is waited for: the broker may be creating it.
const CREATION_MAX: Duration = Duration::from_secs(2);
/// How long an answer is used again. It may have come from a broker that was behind this one.
const REUSE_MAX: Duration = Duration::from_secs(1);

/// A topic that the user may see.
pub(super) struct Target<'a> {
    pub(super) name: &'a str,
    pub(super) partitions: u32,
}

impl<'a> Target<'a> {
    /// Looks a topic up. As for any producer, the broker creates it if its settings and the user's rights allow that.
    async fn find(cluster: &mut Cluster, name: &'a str) -> Result<Self, Failure> {
        let mut pause = Pause::until(CREATION_MAX);
        loop {
            let topics = cluster.metadata(Some(&[name.to_owned()]), true).await?.topics;
            let topic = topics.first().ok_or_else(|| Failure::missing("The topic"))?;
            let is_pending =
                ErrorCode::from_code(topic.error_code).is_some_and(ErrorCode::is_retriable);
            if !is_pending || !pause.again().await {
                check(topic.error_code, None)?;
                return Ok(Self {
                    name,
                    partitions: u32::try_from(topic.partitions.len()).unwrap_or(0).max(1),
                });
            }
        }
    }

    pub(super) fn check_partition(&self, partition: PartitionId) -> Result<PartitionId, Failure> {
        if u32::try_from(partition).is_ok_and(|partition| partition < self.partitions) {
            Ok(partition)
        } else {
            Err(Failure::new(
                40402,
                format!("The topic {} has no partition {partition}.", self.name),
            ))
        }
    }
}

/// The topics that one client has just looked up. A Metadata request costs as much as a small write.
#[derive(Default)]
pub(super) struct Targets {
    /// The offset of this broker's metadata at the first of the look-ups, and their expiry.
    since: Option<(Offset, Instant)>,
    partitions: HashMap<String, u32>,
}

impl Targets {
    /// Looks a topic up again if anything has changed: `version` is the offset of this broker's
    /// metadata, which has the partitions, their leaders and the ACLs.
    pub(super) async fn find<'a>(
        &mut self,
        cluster: &mut Cluster,
        name: &'a str,
        version: Offset,
    ) -> Result<Target<'a>, Failure> {
        let now = Instant::now();
        if self.since.is_none_or(|(seen, expiry)| seen != version || now >= expiry) {
            self.since = Some((version, now + REUSE_MAX));
            self.partitions.clear();
        }
        if let Some(&partitions) = self.partitions.get(name) {
            return Ok(Target { name, partitions });
        }

        let target = Target::find(cluster, name).await?;
        self.partitions.insert(name.to_owned(), target.partitions);
        Ok(target)
    }
}
