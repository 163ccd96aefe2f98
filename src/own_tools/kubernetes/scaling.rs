//! Adds and removes nodes. A node's pod may go only when it has no replica and no vote; else the Job fails, and the
//! upgrade with it.
//!
//! This runs in the Helm chart's Jobs around an upgrade. The *plan* is the state that the chart's
//! values ask for, and the *record* is what earlier Jobs have noted of their changes. A *cordoned*
//! broker gets no new replicas.

use serde_json::Value;

use super::api::name;
use super::factors::Factors;
use super::moves::{self, idle_layout};
use super::plan::{Ids, Members, brokers, controllers};
use super::{Job, ensure, evicting, topics, until};
use crate::brokers::{look, moving};
use crate::command::{Failure, counted, list};
use vltava_client::admin::{TIMEOUT_MS, quorum};
use vltava_client::{ClientError, Cluster};
use vltava_planner::layout::{Assignment, Layout};
use vltava_planner::{Goal, Plan};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::NodeId;
use vltava_protocol::wire::messages::add_raft_voter::{AddRaftVoterRequest, Listener};
use vltava_protocol::wire::messages::remove_raft_voter::RemoveRaftVoterRequest;
use vltava_protocol::wire::messages::unregister_broker::UnregisterBrokerRequest;
use vltava_protocol::wire::messages::unregister_controller::UnregisterControllerRequest;
use vltava_tools::say;

/// The most partitions that a message names.
const NAMED_MAX: usize = 5;
/// How often brokers are emptied: a topic may be created while they are being cordoned.
const ROUNDS_MAX: usize = 3;
/// The time without a fetch after which an observer is taken to have stopped.
const SILENT_MS: i64 = 2_000;

/// Fails if it is clear that the `leaving` nodes cannot hand over their replicas and votes. Changes
/// nothing.
pub(super) async fn check_decommission(
    job: &Job,
    cluster: &mut Cluster,
    leaving: &Members,
) -> Result<(), Failure> {
    let factors = Factors::new(&job.plan, &job.record());
    // Retry until the cluster can be asked at all.
    let Rehearsal { verdict, are_all_up } = until(job.timeout(), async || {
        rehearse_decommission(job, cluster, leaving, &factors).await.map_err(|Failure { why, .. }| {
            Failure::new(format!(
                "nodes can leave only a cluster that works: repair it with the present replicas first. {}. ({why})",
                job.plan.how_to_begin_again()
            ))
        })
    })
    .await?;
    if verdict.is_ok() || are_all_up {
        return verdict;
    }
    // The verdict is negative while a node is down. That node may only be restarting, so judge
    // again for a while.
    until(job.patience(), async || {
        rehearse_decommission(job, cluster, leaving, &factors).await?.verdict
    })
    .await
}

/// The result of simulating the departure of nodes.
struct Rehearsal {
    /// Whether the nodes can leave, or else why not.
    verdict: Result<(), Failure>,
    /// Whether all brokers and voters are up at the moment.
    are_all_up: bool,
}

/// Simulates the departure of the `leaving` nodes. Fails only if the cluster cannot be asked.
async fn rehearse_decommission(
    job: &Job,
    cluster: &mut Cluster,
    leaving: &Members,
    factors: &Factors,
) -> Result<Rehearsal, Failure> {
    let layout = layout_without_earlier_jobs(job, cluster).await?;
    let are_all_up = layout.brokers.values().all(|broker| broker.serves)
        && layout.voters.values().all(|follows| *follows);

    // Partitions first drop their surplus replicas, and only the rest must move.
    let without_surplus = factors.plan_lowering(&layout);
    let layout = moves::moved(layout, without_surplus);
    let can_move_replicas = moves_off(job, &layout, &brokers(leaving));
    let can_keep_quorum = check_voters(&layout, &controllers(leaving));
    Ok(Rehearsal { verdict: can_move_replicas.and(can_keep_quorum), are_all_up })
}

/// Reads the layout that there will be after the present moves, but without what an earlier Job has
/// done and this one can take back: its cordons, and the votes taken from controllers that stay.
async fn layout_without_earlier_jobs(job: &Job, cluster: &mut Cluster) -> Result<Layout, Failure> {
    let record = job.record();
    let staying = controllers(&job.plan.members());

    let mut layout = moves::final_layout(cluster).await?;
    layout.cordoned = &layout.cordoned - &record.cordoned;
    for observer in quorum::describe(cluster).await?.observers {
        if staying.contains(&observer.replica_id) {
            let follows_leader = true;
            layout.voters.entry(observer.replica_id).or_insert(follows_leader);
        }
    }
    Ok(layout)
}

/// Takes replicas and votes away from the nodes that leave. If that fails, the brokers that it has
/// cordoned are uncordoned again.
pub(super) async fn decommission(
    job: &Job,
    cluster: &mut Cluster,
    leaving: &Members,
) -> Result<(), Failure> {
    let brokers = brokers(leaving);
    moves::take_over(job, cluster, &brokers).await?;
    evicting::await_steady(job, leaving).await;

    let layout = idle_layout(job, cluster).await?;
    let to_cordon: Ids = brokers
        .iter()
        .copied()
        .filter(|id| layout.serves(*id) && !layout.cordoned.contains(id))
        .collect();
    let mut outcome = moves::cordon(job, cluster, &to_cordon).await;
    if outcome.is_ok() {
        outcome = hand_over_replicas_and_votes(job, cluster, &layout, leaving).await;
    }

    if outcome.is_err() {
        // If this fails too, the next Job finds them in the record.
        drop(moves::uncordon(job, &to_cordon).await);
    }
    outcome
}

/// Empties the `leaving` brokers, which are cordoned, and removes the `leaving` voters. Before that
/// it lowers `min.insync.replicas` and the replication factors to what the remaining brokers allow.
async fn hand_over_replicas_and_votes(
    job: &Job,
    cluster: &mut Cluster,
    layout: &Layout,
    leaving: &Members,
) -> Result<(), Failure> {
    let leaving_brokers = brokers(leaving);
    let may_rise = false;
    topics::apply_default(job, cluster, may_rise).await?;
    let without_surplus = if leaving_brokers.is_empty() {
        Assignment::new()
    } else {
        Factors::new(&job.plan, &job.record()).plan_lowering(layout)
    };
    moves::carry_out(job, cluster, layout, &without_surplus).await?;
    empty_brokers(job, cluster, &leaving_brokers).await?;

    // The controllers that stay should vote before the others give up their votes.
    job.try_for_a_while(async || return_votes(job, cluster).await).await;
    remove_voters(job, cluster, &controllers(leaving)).await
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

/// Moves all replicas off `brokers`, and makes sure that they have none. It takes several rounds if
/// topics are created meanwhile.
async fn empty_brokers(job: &Job, cluster: &mut Cluster, brokers: &Ids) -> Result<(), Failure> {
    for _ in 0..ROUNDS_MAX {
        let layout = idle_layout(job, cluster).await?;
        if brokers.iter().all(|id| layout.hosted(*id).next().is_none()) {
            return Ok(());
        }

        let (layout, targets) = match moves_off(job, &layout, brokers) {
            Ok(moves) => (layout, moves.targets),
            // A rolling update may just be restarting the only broker that can take a replica.
            Err(_) => {
                until(job.patience(), async || {
                    let layout = idle_layout(job, cluster).await?;
                    let targets = moves_off(job, &layout, brokers)?.targets;
                    Ok((layout, targets))
                })
                .await?
            }
        };
        say(&format!("moving {} off {}\n", counted(targets.len(), "partition"), list(brokers)));
        moves::carry_out(job, cluster, &layout, &targets).await?;
    }
    Err(Failure::new(format!("the brokers {} keep getting replicas", list(brokers))))
}

/// Fails unless the voters that stay can carry the quorum alone.
pub(super) fn check_voters(layout: &Layout, leaving: &Ids) -> Result<(), Failure> {
    if !layout.voters.is_empty() && leaving.iter().all(|id| !layout.voters.contains_key(id)) {
        return Ok(());
    }
    let mut staying = layout.voters.iter().filter(|(id, _)| !leaving.contains(id)).peekable();
    ensure(staying.peek().is_some(), || "no voter of the quorum would be left".to_owned())?;
    match staying.find(|(_, follows)| !**follows) {
        Some((id, _)) => {
            Err(Failure::new(format!("controller {id} is down, so no other can leave")))
        }
        None => Ok(()),
    }
}

/// Removes the `leaving` controllers from the quorum's voters, one by one: first those that are down,
/// and the active controller last.
async fn remove_voters(job: &Job, cluster: &mut Cluster, leaving: &Ids) -> Result<(), Failure> {
    until(job.timeout(), async || {
        loop {
            let layout = look::layout(cluster).await?;
            let quorum = quorum::describe(cluster).await?;
            let voters =
                quorum.current_voters.iter().filter(|voter| leaving.contains(&voter.replica_id));
            let next = voters.min_by_key(|voter| {
                // `false` sorts first: a voter that is down, and then one that is not active.
                let is_up = layout.voters.get(&voter.replica_id).copied();
                let is_active = voter.replica_id == quorum.leader_id;
                (is_up, is_active)
            });
            let Some(voter) = next else { return Ok(()) };

            // Before each removal, check that the voters that stay can carry the quorum alone.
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

/// Adds to the voters each planned controller that runs, but is only an observer. A controller that
/// has lost its vote does not ask for it again.
async fn return_votes(job: &Job, cluster: &mut Cluster) -> Result<(), Failure> {
    let quorum = quorum::describe(cluster).await?;
    // The leader reports its own clock as its last fetch, which is thus the latest one.
    let now_ms =
        quorum.current_voters.iter().map(|voter| voter.last_fetch_timestamp).max().unwrap_or(0);
    let voters: Ids = quorum.current_voters.iter().map(|voter| voter.replica_id).collect();
    let missing = &controllers(&job.plan.members()) - &voters;

    for observer in
        quorum.observers.iter().filter(|observer| missing.contains(&observer.replica_id))
    {
        // A voter needs an address, which the controller's registration has.
        let of_controllers = true;
        let with_fenced = false;
        let nodes = job.controllers()?.describe(of_controllers, with_fenced).await?.brokers;
        let node = nodes.into_iter().find(|node| node.broker_id == observer.replica_id);
        let Some(node) = node else { continue };
        // A voter that does not run would weaken the quorum.
        if now_ms - observer.last_fetch_timestamp >= SILENT_MS {
            continue;
        }

        let name = "CONTROLLER".to_owned();
        let port = node.port.try_into().unwrap_or_default();
        let request = AddRaftVoterRequest {
            cluster_id: None,
            timeout_ms: TIMEOUT_MS,
            voter_id: observer.replica_id,
            voter_directory_id: observer.replica_directory_id,
            listeners: vec![Listener { name, host: node.host, port, ..Default::default() }],
            ..Default::default()
        };
        cluster.call(&request).await?;
        say(&format!("controller {} is a voter\n", observer.replica_id));
    }
    Ok(())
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
            if member.identity.controller && !layout.voters.contains_key(&member.id) {
                return_votes(job, cluster).await?;
                return Err(Failure::new(format!("{pod} is no voter")));
            }
        }
        Ok(())
    })
    .await
}

/// Unregisters the nodes that the plan has dropped, once their pods are gone, and records that their
/// volumes are no longer needed. Any votes or replicas that they still have are moved away first.
pub(super) async fn unregister_departed(job: &Job, cluster: &mut Cluster) -> Result<(), Failure> {
    let members = job.plan.members();
    let controller_client = &mut job.controllers()?;
    let (brokers, controllers) = until(job.timeout(), async || {
        let pods = job.pods().await?;
        // A controller that restarts takes its vote again, even if it is about to leave. Do not wait
        // for its pod to go before removing that vote: the quorum may need the node to agree to it.
        let controllers = departed_controllers(job, controller_client).await?;
        remove_voters(job, cluster, &controllers).await?;

        check_only_planned_pods_exist(&pods, &members)?;
        Ok((departed_brokers(job, cluster).await?, controllers))
    })
    .await?;

    // A broker still has replicas if the first Job was skipped when its pod was removed.
    if !brokers.is_empty() {
        moves::take_over(job, cluster, &brokers).await?;
        empty_brokers(job, cluster, &brokers).await?;
    }

    for id in brokers {
        unregister_broker(job, cluster, id).await?;
    }
    for id in controllers {
        unregister_controller(job, cluster, id).await?;
    }

    job.note(|record| {
        record.departed =
            record.volumes.keys().filter(|pod| !members.contains_key(*pod)).cloned().collect()
    })
    .await
}

/// Fails while a pod exists that is not among the planned `members`.
fn check_only_planned_pods_exist(pods: &[Value], members: &Members) -> Result<(), Failure> {
    for pod in pods {
        ensure(members.contains_key(name(pod)), || format!("{} still exists", name(pod)))?;
    }
    Ok(())
}

/// Removes a broker's registration. It may be gone already, since an earlier attempt may have succeeded.
async fn unregister_broker(
    job: &Job,
    cluster: &mut Cluster,
    broker_id: NodeId,
) -> Result<(), Failure> {
    // A cordon would outlive the registration, and keep replicas away from the next broker with this id.
    moves::uncordon(job, &[broker_id].into()).await?;
    let request = UnregisterBrokerRequest { broker_id, ..Default::default() };
    until(job.timeout(), async || unless_unknown(cluster.call(&request).await.map(drop))).await?;
    say(&format!("broker {broker_id} is unregistered\n"));
    Ok(())
}

/// Removes a controller's registration, which may be gone already.
async fn unregister_controller(
    job: &Job,
    cluster: &mut Cluster,
    controller_id: NodeId,
) -> Result<(), Failure> {
    let request = UnregisterControllerRequest { controller_id, ..Default::default() };
    until(job.timeout(), async || unless_unknown(cluster.call(&request).await.map(drop))).await?;
    say(&format!("controller {controller_id} is unregistered\n"));
    Ok(())
}

/// The registered brokers that the plan does not have.
async fn departed_brokers(job: &Job, cluster: &mut Cluster) -> Result<Ids, Failure> {
    let of_controllers = false;
    departed(job, cluster, of_controllers).await
}

/// The registered controllers that the plan does not have.
async fn departed_controllers(job: &Job, controller_client: &mut Cluster) -> Result<Ids, Failure> {
    let of_controllers = true;
    departed(job, controller_client, of_controllers).await
}

/// The registered brokers, or controllers, that the plan has dropped.
async fn departed(job: &Job, cluster: &mut Cluster, controllers: bool) -> Result<Ids, Failure> {
    let nodes = cluster.describe(controllers, !controllers).await?.brokers.into_iter();
    let dropped = nodes.filter(|node| job.plan.has_dropped(node.broker_id, &node.host));
    Ok(dropped.map(|node| node.broker_id).collect())
}

/// Ignores the errors that say that a node is not registered, which a retry gets after an earlier
/// attempt has succeeded, and the error of a `metadata.version` that is too old.
pub(super) fn unless_unknown(outcome: Result<(), ClientError>) -> Result<(), Failure> {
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

/// Records the brokers that are nearly empty. A Job that is interrupted may leave them half full.
pub(super) async fn note_new_brokers(job: &Job, cluster: &mut Cluster) -> Result<(), Failure> {
    let layout = until(job.timeout(), async || Ok(look::layout(cluster).await?)).await?;
    let brokers = if job.plan.fill_new_brokers { job.plan.broker_ids() } else { Ids::new() };
    job.note(|record| {
        record.filling = &(&record.filling & &brokers) | &nearly_empty(&layout, &brokers)
    })
    .await
}

/// Moves their share of the replicas to the brokers that the record lists as new, unless a person has
/// cordoned them.
pub(super) async fn fill_new_brokers(job: &Job, cluster: &mut Cluster) -> Result<(), Failure> {
    let filling = job.record().filling;
    if filling.is_empty() {
        return Ok(());
    }

    // Plan once to see whether anything must move, and again after the pods are replaced.
    let (_, targets) =
        until(job.timeout(), async || plan_filling(job, cluster, &filling).await).await?;
    if !targets.is_empty() {
        evicting::await_replaced(job).await?;
        let (layout, targets) =
            until(job.timeout(), async || plan_filling(job, cluster, &filling).await).await?;
        say(&format!("moving {} to {}\n", counted(targets.len(), "partition"), list(&filling)));
        moves::carry_out(job, cluster, &layout, &targets).await?;
        moving::elect(cluster, &targets.into_keys().collect()).await?;
    }
    job.note(|record| record.filling.clear()).await
}

/// Returns the layout, and the moves that fill the uncordoned brokers among `filling`. Fails if one of
/// `filling` does not run.
async fn plan_filling(
    job: &Job,
    cluster: &mut Cluster,
    filling: &Ids,
) -> Result<(Layout, Assignment), Failure> {
    let layout = idle_layout(job, cluster).await?;
    for id in filling {
        ensure(layout.serves(*id), || format!("broker {id} does not serve"))?;
    }
    let goal = Goal { onto: filling - &layout.cordoned, ..Goal::default() };
    let moves =
        if goal.onto.is_empty() { Plan::default() } else { vltava_planner::plan(&layout, &goal) };
    Ok((layout, moves.targets))
}
