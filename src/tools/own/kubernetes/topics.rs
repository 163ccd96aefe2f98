//! Creates the topics of the plan, and gives them their partitions and settings.
//!
//! A topic or a setting that has left the plan stays as it is: a default may keep records for a shorter time.

use super::plan::Topic;
use super::{Job, ensure};
use crate::own::command::Failure;
use crate::say;
use vltava_client::Cluster;
use vltava_client::admin::{TIMEOUT_MS, settings, topics};
use vltava_protocol::error::ErrorCode;

const MIN_IN_SYNC: &str = "min.insync.replicas";

/// Sets the cluster's `min.insync.replicas`, if the values have it. The controller copies it into the metadata at the
/// first start, and from then on the nodes' files have no effect on it.
pub(super) async fn apply_default(job: &Job, cluster: &mut Cluster) -> Result<(), Failure> {
    let Some((_, value)) = job.plan.settings.iter().find(|(name, _)| name == MIN_IN_SYNC) else {
        return Ok(());
    };
    let change = settings::change(settings::BROKER, "", [(MIN_IN_SYNC, Some(value))]);
    Ok(cluster.retry(async |cluster| settings::alter(cluster, change.clone()).await).await?)
}

/// Applies all topics that it can. The error names each of the others.
pub(super) async fn apply(job: &Job, cluster: &mut Cluster) -> Result<(), Failure> {
    let mut problems = Vec::new();
    for topic in &job.plan.topics {
        if let Err(failure) = apply_one(cluster, topic).await {
            problems.push(format!("topic {}: {}", topic.name, failure.why));
        }
    }
    ensure(problems.is_empty(), || problems.join("\n"))
}

async fn apply_one(cluster: &mut Cluster, topic: &Topic) -> Result<(), Failure> {
    let Topic { name, partitions, replicas, config } = topic;
    let new = topics::new(name, partitions.unwrap_or(-1), replicas.unwrap_or(-1), config.clone());
    let request = topics::create_request(vec![new], TIMEOUT_MS);
    match cluster.retry(async |cluster| cluster.call(&request).await).await {
        Ok(_) => {
            say(&format!("topic {name} is created\n"));
            return Ok(());
        }
        Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => {}
        Err(error) => return Err(error.into()),
    }
    let found = cluster.retry(async |cluster| topics::find(cluster, name).await).await?.partitions;
    let count = i32::try_from(found.len()).unwrap_or(i32::MAX);
    let wanted = partitions.unwrap_or(count);
    ensure(wanted >= count, || format!("it has {count} partitions, and cannot get fewer"))?;
    // A partition that moves has more replicas for a while.
    let factor = found.iter().map(|partition| partition.replica_nodes.len()).min().unwrap_or(0);
    ensure(replicas.is_none_or(|wanted| usize::try_from(wanted) == Ok(factor)), || {
        format!("it has {factor} replicas: change that with 'vltava reassign-partitions' first")
    })?;
    if !config.is_empty() {
        let values = config.iter().map(|(key, value)| (key, Some(value)));
        let change = settings::change(settings::TOPIC, name, values);
        cluster.retry(async |cluster| settings::alter(cluster, change.clone()).await).await?;
    }
    if wanted > count {
        topics::add_partitions(cluster, [(name.clone(), None)], wanted, TIMEOUT_MS).await?;
        say(&format!("topic {name} has {wanted} partitions now\n"));
    }
    Ok(())
}
