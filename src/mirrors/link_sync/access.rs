//! Copies ACLs and quotas from the cluster that this one mirrors, the *source*. A copy is removed
//! when its original is gone (`origins`), unless a topic needs it whose mirror has stopped (`stopped`).
//!
//! A *grant* is an ALLOW ACL, and a *denial* a DENY ACL. A *group* is a group of users here, not of
//! consumers. Unlike Kafka, Vltava can apply an ACL to the members of a group or role, and it
//! stores the membership in a role as an ACL too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::stopped::LinkTopics;
use super::{BATCH, Ended, Round, RoundReason, at_source, in_this_cluster, machine};
use vltava_client::admin::acls;
use vltava_client::admin::quotas::{self, Quota};
use vltava_client::admin::settings::{self, BROKER};
use vltava_client::{ClientError, Cluster};
use vltava_metadata::mirrors;
use vltava_metadata::quotas::{QuotaEntity, QuotaMap};
use vltava_protocol::acl::Acl;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::json::encode;
use vltava_protocol::mirrors::link_sync::Part;
use vltava_protocol::mirrors::questions::fingerprint;
use vltava_protocol::mirrors::state::{Mirror, Phase};
use vltava_protocol::principal::{ROLE, is_group_or_role};

const DENY: i8 = 2;
/// The most pairs of an ALLOW and a DENY ACL that one sync round compares.
const PAIRS_MAX: usize = 10_000_000;
/// The time that each broker of the source has to list its ACLs.
const CONFIRMATION_MAX: Duration = Duration::from_secs(5);

/// Whether the source may apply ACLs for groups to their members, as Confluent's authorizers do too. Apache Kafka only
/// stores them. A source that does not show its settings may.
async fn may_have_groups(source: &mut Cluster) -> Result<bool, ClientError> {
    const KEYS: [&str; 2] = ["authorizer.groups.enable", "authorizer.class.name"];
    let id = source.node_ids().await?.first().copied().unwrap_or_default().to_string();
    let Ok(values) = settings::values(source, BROKER, &id, &KEYS).await else { return Ok(true) };
    let [enabled, class] = KEYS.map(|key| values.get(key).cloned().flatten().unwrap_or_default());
    Ok(enabled.trim().eq_ignore_ascii_case("true") || class.contains("confluent"))
}

/// The source's ACLs, divided by what the sync does with them.
struct SourceAcls {
    /// The ACLs that the link's filter selects.
    wanted: Vec<Acl>,
    /// The DENY entries that will not hold in this cluster. Grants that they restrict must not be
    /// copied.
    ineffective_denials: Vec<Acl>,
    /// Whether either cluster applies ACLs for groups and roles to their members.
    applies_user_groups: bool,
}

/// Reads the source's ACLs. Finds those to copy, and the denials that will have no effect in this
/// cluster: because they are not copied, or are for a group or role that lacks members here.
async fn read_source_acls(round: &mut Round<'_>) -> Result<SourceAcls, ClientError> {
    let theirs = acls::describe(&mut round.source, acls::any()).await?;
    // Find out whether this cluster, or else the source, applies the ACLs of groups and roles to
    // their members. Apache Kafka only stores such ACLs.
    let applies_groups_here = round.context.config.load().authorizer_groups_enable();
    let has_group_acls = theirs.iter().any(|acl| is_group_or_role(&acl.principal));
    let applies_user_groups = applies_groups_here
        || (has_group_acls && Box::pin(may_have_groups(&mut round.source)).await?);

    let image = round.context.image();
    // The roles that have members at the source which they lack here.
    let incomplete_roles: BTreeSet<String> = theirs
        .iter()
        .filter(|acl| acl.permission_type != DENY && !image.acls.contains(acl))
        .filter_map(Acl::bound_role)
        .map(|role| format!("{ROLE}{role}"))
        .collect();

    let filter = round.link.filter("acls");
    let mut wanted = Vec::new();
    let mut ineffective_denials = Vec::new();
    for acl in theirs {
        // Memberships in roles and rights to masked fields are never copied.
        let is_membership = acl.bound_role().is_some();
        if is_membership || acl.is_about_masked_fields() {
            continue;
        }

        // A denial for a role holds only for those who have the role here too.
        let takes_effect_here = applies_groups_here && !incomplete_roles.contains(&acl.principal);
        if applies_user_groups && acl.is_group_denial() && !takes_effect_here {
            ineffective_denials.push(acl.clone());
        }
        if machine::is_acl_wanted(&acl, &filter) {
            round.outcome.seen += 1;
            wanted.push(acl);
        } else if acl.permission_type == DENY && !image.acls.contains(&acl) {
            ineffective_denials.push(acl);
        }
    }
    Ok(SourceAcls { wanted, ineffective_denials, applies_user_groups })
}

/// Compares the source's items, `theirs`, with `ours`. Returns the items to copy, and the copies to
/// remove. `identify` encodes the fields that identify an item.
async fn differences<T>(
    round: &mut Round<'_>,
    part: Part,
    theirs: Vec<T>,
    ours: Vec<T>,
    identify: fn(&T) -> String,
) -> Result<(Vec<T>, Vec<T>), String> {
    let mut theirs = by_fingerprint(theirs, identify);
    let mut ours = by_fingerprint(ours, identify);

    let [missing, gone] = round
        .plan_copies(part, &theirs.keys().cloned().collect(), &ours.keys().cloned().collect())
        .await?;
    let missing = missing.iter().filter_map(|key| theirs.remove(key)).collect();
    let gone = gone.iter().filter_map(|key| ours.remove(key)).collect();
    Ok((missing, gone))
}

fn by_fingerprint<T>(items: Vec<T>, identify: fn(&T) -> String) -> BTreeMap<String, T> {
    items.into_iter().map(|item| (fingerprint(identify(&item).as_bytes()), item)).collect_map()
}

/// Encodes all fields of an ACL, which together identify it.
fn encode_acl(acl: &Acl) -> String {
    encode(&(acl.codes(), [&acl.resource_name, &acl.principal, &acl.host]))
}

fn fingerprint_of(acl: &Acl) -> String {
    fingerprint(encode_acl(acl).as_bytes())
}

/// The link's topics that take writes here, or are about to, and the topics that any link still
/// mirrors from the same source.
fn link_topics(round: &Round<'_>) -> LinkTopics {
    let image = round.context.image();
    let is_own = |mirror: &Mirror| mirror.link == round.link.name;
    let sources: BTreeSet<_> = mirrors::mirrors(&image)
        .filter(|(_, mirror)| is_own(mirror))
        .map(|(_, mirror)| mirror.source_cluster)
        .collect();

    let mut topics = LinkTopics::default();
    for (topic, mirror) in mirrors::mirrors(&image) {
        let is_stopped = matches!(mirror.phase, Phase::Sealing | Phase::Stopped);
        if is_stopped && is_own(&mirror) {
            topics.stopped.insert(topic.name.to_string());
        } else if !is_stopped && sources.contains(&mirror.source_cluster) {
            topics.running.insert(topic.name.to_string());
        }
    }
    topics
}

/// Copies the source's ACLs that the link's filter selects, and removes the copies whose original
/// is gone. The order of the changes makes sure that this cluster never allows more than the
/// source.
pub(super) async fn copy_acls(round: &mut Round<'_>) -> Ended {
    let SourceAcls { wanted, ineffective_denials, applies_user_groups } =
        read_source_acls(round).await.map_err(at_source)?;
    // Every grant is compared with every denial that will not hold here.
    if wanted.len().saturating_mul(ineffective_denials.len()) > PAIRS_MAX {
        return Err("The ACL filter excludes too many of the source's DENY entries.".to_owned());
    }
    let lost_denial = |grant: &Acl| {
        ineffective_denials
            .iter()
            .find(|denial| machine::narrows(denial, grant, applies_user_groups))
    };

    let image = round.context.image();
    let all_here: Vec<_> = image.acls.by_id().values().map(|acl| Acl::clone(acl)).collect();
    let filter = round.link.filter("acls");
    let ours =
        all_here.iter().filter(|acl| machine::is_acl_wanted(acl, &filter)).cloned().collect();
    let recorded = round.recorded(Part::Acls);
    let was_copied = |acl: &Acl| recorded.contains(&fingerprint_of(acl));
    // A denial may come later than the grant that it restricts, which has then been copied.
    let too_wide: Vec<_> = wanted
        .iter()
        .filter(|acl| acl.permission_type != DENY && lost_denial(acl).is_some())
        .filter(|grant| image.acls.contains(grant) && was_copied(grant))
        .cloned()
        .collect();

    // `missing` are the ACLs to copy, and `gone` the copies whose original no longer exists.
    let (mut missing, mut gone) = differences(round, Part::Acls, wanted, ours, encode_acl).await?;
    gone.extend(too_wide);
    let topics = link_topics(round);
    let client_grants = topics.client_grants(&all_here);
    gone.retain(|acl| !topics.has_taken_over(acl, &client_grants));
    // Do not bring back a grant that was revoked in the cluster that serves its topics.
    missing.retain(|acl| {
        acl.permission_type == DENY
            || !was_copied(acl)
            || !topics.has_taken_over(acl, &client_grants)
    });
    keep_for_stopped_topics(round, &topics, &gone).await?;

    let (lifted_denials, revoked_grants): (Vec<_>, Vec<_>) =
        gone.into_iter().partition(|acl| acl.permission_type == DENY);
    let (denials, mut grants): (Vec<_>, Vec<_>) =
        missing.into_iter().partition(|acl| acl.permission_type == DENY);

    // The changes that allow less come first: an ALLOW without the DENY that narrows it would allow
    // more than the source does.
    create_acls(round, &denials).await?;
    delete_acls(round, &revoked_grants).await?;
    if round.outcome.problem.is_some() {
        // A denial may be missing, so nothing else is changed in this round.
        return Ok(());
    }

    // The remaining changes allow more than before, so one broker's word is not enough for them.
    if !is_confirmed(round, &grants, &lifted_denials).await? {
        return Ok(());
    }
    delete_acls(round, &lifted_denials).await?;

    // Hold back each grant that the source restricts by a denial that will not hold here.
    grants.retain(|grant| {
        let denial = lost_denial(grant);
        if let Some(denial) = denial {
            round.fail(&grant.resource_name, why_held_back(denial, applies_user_groups));
        }
        denial.is_none()
    });
    create_acls(round, &grants).await
}

/// Gives the stopped topics ACLs of their own, in the place of the wider ones that are `gone`.
async fn keep_for_stopped_topics(
    round: &mut Round<'_>,
    topics: &LinkTopics,
    gone: &[Acl],
) -> Ended {
    let image = round.context.image();
    let all: BTreeSet<_> = gone.iter().flat_map(|acl| topics.replacements(acl)).collect();
    let new: Vec<_> = all.into_iter().filter(|acl| !image.acls.contains(acl)).collect();
    if new.is_empty() {
        return Ok(());
    }

    // As copies, they are removed if their topic is mirrored again.
    round.record_derived(Part::Acls, &Vec::from_iter(new.iter().map(fingerprint_of))).await?;
    create_acls(round, &new).await
}

/// Whether every broker of the source has the new `grants`, and lacks the `lifted_denials`.
///
/// A broker that has been paused or cut off answers from old metadata. It may lack a recent denial,
/// or still have a grant that is revoked. The other brokers then disagree with it.
async fn is_confirmed(
    round: &mut Round<'_>,
    grants: &[Acl],
    lifted_denials: &[Acl],
) -> Result<bool, String> {
    if grants.is_empty() && lifted_denials.is_empty() {
        return Ok(true);
    }

    let lists =
        acls::at_each_broker(&mut round.source, CONFIRMATION_MAX).await.map_err(at_source)?;
    let all_agree = lists.iter().all(|list| confirms(list, grants, lifted_denials));

    // Brokers also disagree for a moment after each change, and the next regular round mends that.
    if !all_agree && round.occasion != RoundReason::Interval {
        return Err("The source's brokers do not agree on its ACLs yet.".to_owned());
    }
    Ok(all_agree)
}

/// Whether one broker's `list` of ACLs has all `grants`, and none of the `lifted_denials`.
fn confirms(list: &[Acl], grants: &[Acl], lifted_denials: &[Acl]) -> bool {
    let known: BTreeSet<_> = list.iter().map(encode_acl).collect();
    grants.iter().all(|grant| known.contains(&encode_acl(grant)))
        && !lifted_denials.iter().any(|denial| known.contains(&encode_acl(denial)))
}

async fn delete_acls(round: &mut Round<'_>, acls: &[Acl]) -> Ended {
    for chunk in acls.chunks(BATCH) {
        let filters = chunk.iter().cloned().map(acls::exactly).collect();
        let deleted: Vec<_> = acls::delete(&mut round.here, filters)
            .await
            .and_then(|results| results.into_iter().collect())
            .map_err(in_this_cluster)?;
        round.outcome.copied += deleted.len() as u64;
    }
    Ok(())
}

/// Explains why a grant that `denial` restricts is not copied.
fn why_held_back(denial: &Acl, applies_user_groups: bool) -> String {
    let name = &denial.resource_name;
    if applies_user_groups && denial.is_group_denial() {
        format!(
            "The DENY entry of {} on '{name}' restricts this grant, and would have no \
             effect in this cluster. For that, authorizer.groups.enable must be true, the \
             link's ACL filter must include the entry, and a role must have the same members \
             as at the source.",
            denial.principal
        )
    } else {
        format!("The ACL filter excludes the DENY entry on '{name}' that restricts this grant.")
    }
}

async fn create_acls(round: &mut Round<'_>, acls: &[Acl]) -> Ended {
    for chunk in acls.chunks(BATCH) {
        let request = acls::create_request(chunk.to_vec());
        let results = round.here.ask(&request).await.map_err(in_this_cluster)?.results;
        for (acl, result) in chunk.iter().zip(results) {
            round.count(&acl.resource_name, result.error_code, result.error_message);
        }
    }
    Ok(())
}

/// Copies the source's client quotas, and removes the copies whose original is gone. Each limit of
/// an entity, such as a user's `producer_byte_rate`, is compared and copied by itself.
pub(super) async fn copy_quotas(round: &mut Round<'_>) -> Ended {
    let described =
        quotas::describe(&mut round.source, &Default::default()).await.map_err(at_source)?;
    let theirs = described.into_iter().map(|quota| {
        (quota.entity.into_iter().collect_map(), quota.values.into_iter().collect_map())
    });
    let image = round.context.image();
    let ours = image
        .client_quotas
        .iter()
        .map(|(entity, values)| (QuotaEntity::clone(entity), QuotaMap::clone(values)));

    let theirs = machine::single_quotas(theirs);
    let ours = machine::single_quotas(ours);
    let entities: BTreeSet<_> = theirs.iter().map(|(entity, ..)| entity).collect();
    round.outcome.seen = entities.len() as u64;

    let (missing, mut gone) = differences(round, Part::Quotas, theirs, ours, encode).await?;
    // The clients of a stopped topic keep their limits when the old cluster is cleared.
    if !link_topics(round).stopped.is_empty() {
        gone.clear();
    }
    let changes: Vec<_> = machine::quota_changes(missing, gone)
        .into_iter()
        .map(|(entity, values)| Quota {
            entity: entity.into_iter().collect(),
            values: Vec::from_iter(values),
        })
        .collect();

    for chunk in changes.chunks(BATCH) {
        let request = quotas::alter_request(chunk.to_vec());
        for entry in round.here.ask(&request).await.map_err(in_this_cluster)?.entries {
            let name = entry.entity.into_iter().find_map(|part| part.entity_name);
            // Counts the change as copied, or notes its error.
            round.count(
                name.as_deref().unwrap_or("<default>"),
                entry.error_code,
                entry.error_message,
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_that_knows_better_confirms_neither_a_grant_nor_a_lifted_denial() {
        let grant = [Acl { resource_name: "orders".into(), ..Acl::default() }];
        let denial = [Acl { permission_type: DENY, ..grant[0].clone() }];

        assert!(confirms(&grant, &grant, &denial));
        assert!(!confirms(&[], &grant, &[]), "the grant has been revoked");
        assert!(!confirms(&denial, &[], &denial), "the denial still holds");
    }
}
