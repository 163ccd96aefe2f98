//! Adds and removes nodes. A node's pod may go only when it has no replica and no vote; else the Job fails, and the
//! upgrade with it.

use std::collections::BTreeSet;

use super::api::{PODS, name};
use super::plan::Members;
use super::{Job, ensure, until};
use crate::own::brokers::{look, moving};
use crate::own::command::{Failure, counted, list};
use crate::{complain, say};
use vltava_client::admin::{quorum, settings};
use vltava_client::{ClientError, Cluster};
use vltava_planner::layout::Layout;
use vltava_planner::{Goal, Plan};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::NodeId;
use vltava_protocol::wire::messages::remove_raft_voter::RemoveRaftVoterRequest;
use vltava_protocol::wire::messages::unregister_broker::UnregisterBrokerRequest;
use vltava_protocol::wire::messages::unregister_controller::UnregisterControllerRequest;

type Ids = BTreeSet<NodeId>;

/// The most partitions that a message names.
const NAMED_MAX: usize = 5;
/// How often brokers are emptied: a topic may be created while they are being cordoned.
const ROUNDS_MAX: usize = 3;

fn brokers(members: &Members) -> Ids {
    members.values().filter(|one| one.identity.broker).map(|one| one.id).collect()
}

fn controllers(members: &Members) -> Ids {
    members.values().filter(|one| one.identity.controller).map(|one| one.id).collect()
}

/// Takes replicas and votes away from the nodes that leave. Changes nothing if it is clear that this cannot succeed.
pub(super) async fn release(
    job: &Job,
    cluster: &mut Cluster,
    leaving: &Members,
) -> Result<(), Failure> {
    let (brokers, voters) = (brokers(leaving), controllers(leaving));
    let layout = idle_layout(job, cluster).await?;
    moves_off(job, &layout, &brokers)?;
    check_voters(&layout, &voters)?;
    let is_open = |id: &NodeId| layout.serves(*id) && !layout.cordoned.contains(id);
    let open: Ids = brokers.iter().copied().filter(is_open).collect();
    let outcome = async {
        for id in &open {
            let is_cordoned = moving::cordon(cluster, *id, true).await?;
            ensure(is_cordoned, || format!("broker {id} cannot be kept from getting new topics"))?;
        }
        empty(job, cluster, &brokers).await?;
        remove_voters(job, cluster, &voters).await
    }
    .await;
    for id in open.iter().filter(|_| outcome.is_err()) {
        if !moving::cordon(cluster, *id, false).await.unwrap_or(false) {
            complain(&format!("broker {id} may still be cordoned: 'vltava drain --undo {id}'\n"));
        }
    }
    outcome
}

/// The layout, as soon as no partition moves.
async fn idle_layout(job: &Job, cluster: &mut Cluster) -> Result<Layout, Failure> {
    until(job.timeout(), async || {
        moving::check_idle(cluster).await?;
        Ok(look::layout_with_sizes(cluster).await?)
    })
    .await
}

/// The moves that empty brokers, if all of their replicas can leave.
fn moves_off(job: &Job, layout: &Layout, brokers: &Ids) -> Result<Plan, Failure> {
    if brokers.is_empty() {
        return Ok(Plan::default());
    }
    let goal =
        Goal { off: brokers.clone(), ignores_racks: job.plan.ignore_racks, ..Goal::default() };
    let moves = vltava_planner::plan(layout, &goal);
    ensure(moves.stuck.is_empty(), || {
        format!(
            "the brokers {} cannot be removed: {} cannot leave them, such as {}. Either it has no leader, or every \
             other broker has a replica, lacks the space, or would put too many replicas into one rack \
             (scaling.ignoreRacks)",
            list(brokers),
            counted(moves.stuck.len(), "partition"),
            list(moves.stuck.iter().take(NAMED_MAX))
        )
    })?;
    Ok(moves)
}

/// Moves all replicas off brokers, and makes sure that they have none.
async fn empty(job: &Job, cluster: &mut Cluster, brokers: &Ids) -> Result<(), Failure> {
    for _ in 0..ROUNDS_MAX {
        let layout = idle_layout(job, cluster).await?;
        if brokers.iter().all(|id| layout.hosted(*id).next().is_none()) {
            return Ok(());
        }
        let targets = moves_off(job, &layout, brokers)?.targets;
        say(&format!("moving {} off {}\n", counted(targets.len(), "partition"), list(brokers)));
        moving::carry_out(cluster, &layout, &targets, job.plan.throttle).await?;
    }
    Err(Failure::new(format!("the brokers {} keep getting replicas", list(brokers))))
}

/// Fails unless the voters that stay can carry the quorum alone.
pub(super) fn check_voters(layout: &Layout, leaving: &Ids) -> Result<(), Failure> {
    if leaving.is_empty() {
        return Ok(());
    }
    let staying = || layout.voters.iter().filter(|(id, _)| !leaving.contains(id));
    ensure(staying().next().is_some(), || "no voter of the quorum would be left".to_owned())?;
    match staying().find(|(_, follows)| !**follows) {
        Some((id, _)) => {
            Err(Failure::new(format!("controller {id} is down, so no other can leave")))
        }
        None => Ok(()),
    }
}

/// Removes voters one by one: first those that are down, and the active controller last.
async fn remove_voters(job: &Job, cluster: &mut Cluster, leaving: &Ids) -> Result<(), Failure> {
    until(job.timeout(), async || {
        loop {
            let (layout, quorum) = (look::layout(cluster).await?, quorum::describe(cluster).await?);
            let voters = quorum.current_voters.iter().filter(|it| leaving.contains(&it.replica_id));
            let order = |id: NodeId| (layout.voters.get(&id).copied(), id == quorum.leader_id);
            let Some(voter) = voters.min_by_key(|voter| order(voter.replica_id)) else {
                return Ok(());
            };
            check_voters(&layout, leaving)?;
            let request = RemoveRaftVoterRequest {
                cluster_id: None,
                voter_id: voter.replica_id,
                voter_directory_id: voter.replica_directory_id,
                ..Default::default()
            };
            cluster.call(&request).await?;
            say(&format!("controller {} is no voter any more\n", voter.replica_id));
        }
    })
    .await
}

/// Waits until each planned broker is registered, and each planned controller votes. They need not run.
pub(super) async fn await_members(job: &Job, cluster: &mut Cluster) -> Result<(), Failure> {
    let members = job.plan.members();
    until(job.timeout(), async || {
        let layout = look::layout(cluster).await?;
        ensure(!layout.voters.is_empty(), || "no controller is active".to_owned())?;
        for (pod, member) in &members {
            let is_missing = member.identity.broker && !layout.brokers.contains_key(&member.id);
            ensure(!is_missing, || format!("{pod} is not registered as a broker"))?;
            let is_missing = member.identity.controller && !layout.voters.contains_key(&member.id);
            ensure(!is_missing, || {
                format!("{pod} is no voter; a controller that was removed joins when it restarts")
            })?;
        }
        Ok(())
    })
    .await
}

/// Unregisters the nodes that the plan has dropped, once their pods are gone.
pub(super) async fn unregister_departed(job: &Job, cluster: &mut Cluster) -> Result<(), Failure> {
    let members = job.plan.members();
    let controllers = &mut job.client(&job.plan.controllers)?.of_controllers();
    let (brokers, voters) = until(job.timeout(), async || {
        for pod in job.kubernetes.list(PODS, &job.plan.selector).await? {
            ensure(members.contains_key(name(&pod)), || format!("{} still exists", name(&pod)))?;
        }
        let brokers = departed(job, cluster, false).await?;
        Ok((brokers, departed(job, controllers, true).await?))
    })
    .await?;
    // A node may have restarted after it was released, or was removed without the Job before the upgrade.
    if !brokers.is_empty() {
        empty(job, cluster, &brokers).await?;
    }
    if !voters.is_empty() {
        remove_voters(job, cluster, &voters).await?;
    }
    for broker_id in brokers {
        until(job.timeout(), async || {
            // The setting would outlive the registration, and keep replicas away from the next broker with this id.
            let change =
                settings::change(settings::BROKER, broker_id, [(look::CORDON, None::<String>)]);
            let request = UnregisterBrokerRequest { broker_id, ..Default::default() };
            unless_unknown(settings::alter(controllers, change).await)?;
            unless_unknown(cluster.call(&request).await.map(drop))
        })
        .await?;
        say(&format!("broker {broker_id} is unregistered\n"));
    }
    for controller_id in voters {
        let request = UnregisterControllerRequest { controller_id, ..Default::default() };
        until(job.timeout(), async || unless_unknown(cluster.call(&request).await.map(drop)))
            .await?;
        say(&format!("controller {controller_id} is unregistered\n"));
    }
    Ok(())
}

/// The registered brokers, or controllers, that the plan has dropped.
async fn departed(job: &Job, cluster: &mut Cluster, controllers: bool) -> Result<Ids, Failure> {
    let nodes = cluster.describe(controllers, !controllers).await?.brokers.into_iter();
    let dropped = nodes.filter(|node| job.plan.has_dropped(node.broker_id, &node.host));
    Ok(dropped.map(|node| node.broker_id).collect())
}

/// Accepts the answers that an attempt gets after an earlier one has succeeded, and that of an old `metadata.version`.
fn unless_unknown(outcome: Result<(), ClientError>) -> Result<(), Failure> {
    use ErrorCode::{BrokerIdNotRegistered, ControllerIdNotRegistered, UnsupportedVersion};
    match outcome.as_ref().err().and_then(ClientError::code) {
        Some(BrokerIdNotRegistered | ControllerIdNotRegistered | UnsupportedVersion) => Ok(()),
        _ => Ok(outcome?),
    }
}

/// The brokers with less than a quarter of the average number of replicas. A new one gets a few with each new topic.
pub(super) fn nearly_empty(layout: &Layout, brokers: &Ids) -> Ids {
    let count = |id: &NodeId| layout.hosted(*id).count();
    let total: usize = brokers.iter().map(count).sum();
    brokers.iter().copied().filter(|id| count(id) * 4 * brokers.len() < total).collect()
}

/// Gives the brokers that are nearly empty their share, unless they are cordoned.
pub(super) async fn fill_new_brokers(job: &Job, cluster: &mut Cluster) -> Result<(), Failure> {
    if !job.plan.fill_new_brokers {
        return Ok(());
    }
    let new = until(job.timeout(), async || {
        let layout = look::layout(cluster).await?;
        let new = nearly_empty(&layout, &brokers(&job.plan.members()));
        match new.iter().find(|id| !layout.serves(**id)) {
            Some(id) => Err(Failure::new(format!("broker {id} does not serve"))),
            None => Ok(new),
        }
    })
    .await?;
    if new.is_empty() {
        return Ok(());
    }
    let layout = idle_layout(job, cluster).await?;
    let goal = Goal { onto: &new - &layout.cordoned, ..Goal::default() };
    if goal.onto.is_empty() {
        return Ok(());
    }
    let targets = vltava_planner::plan(&layout, &goal).targets;
    if targets.is_empty() {
        return Ok(());
    }
    say(&format!("moving {} to {}\n", counted(targets.len(), "partition"), list(&goal.onto)));
    moving::carry_out(cluster, &layout, &targets, job.plan.throttle).await?;
    moving::elect(cluster, &targets.into_keys().collect()).await
}
