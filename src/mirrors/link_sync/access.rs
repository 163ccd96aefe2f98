//! Copies ACLs and quotas. None is removed: an entry does not tell whether an operator has made it here.

use std::collections::BTreeSet;

use super::{BATCH, Ended, Round, at_source, in_this_cluster, machine};
use vltava_client::admin::acls;
use vltava_client::admin::quotas::{self, Quota};
use vltava_client::admin::settings::{self, BROKER};
use vltava_client::{ClientError, Cluster};
use vltava_metadata::quotas::QuotaEntity;
use vltava_protocol::acl::Acl;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::principal::{ROLE, is_group_or_role};

const DENY: i8 = 2;
/// The most pairs of an ALLOW and a DENY ACL that one sync round compares.
const PAIRS_MAX: usize = 10_000_000;

/// Whether the source may apply ACLs for groups to their members, as Confluent's authorizers do too. Apache Kafka only
/// stores them. A source that does not show its settings may.
async fn may_have_groups(source: &mut Cluster) -> Result<bool, ClientError> {
    const KEYS: [&str; 2] = ["authorizer.groups.enable", "authorizer.class.name"];
    let id = source.node_ids().await?.first().copied().unwrap_or_default().to_string();
    let Ok(found) = settings::values(source, BROKER, &id, &KEYS).await else { return Ok(true) };
    let [enabled, class] = KEYS.map(|key| found.get(key).cloned().flatten().unwrap_or_default());
    Ok(enabled.trim().eq_ignore_ascii_case("true") || class.contains("confluent"))
}

/// The source's ACLs that this cluster lacks: those to copy, and the denials that will not hold here. The flag says
/// whether groups count in either cluster.
async fn missing_acls(round: &mut Round<'_>) -> Result<(Vec<Acl>, Vec<Acl>, bool), ClientError> {
    let theirs = acls::describe(&mut round.source, acls::any()).await?;
    let has_groups = round.context.config.load().authorizer_groups_enable();
    let names_groups = theirs.iter().any(|acl| is_group_or_role(&acl.principal));
    let groups_count =
        has_groups || names_groups && Box::pin(may_have_groups(&mut round.source)).await?;
    let (image, filter) = (round.context.image(), round.link.filter("acls"));
    let (mut missing, mut left_out) = (Vec::new(), Vec::new());
    let lacking =
        theirs.iter().filter(|acl| acl.permission_type != DENY && !image.acls.contains(acl));
    let incomplete_roles: BTreeSet<String> =
        lacking.filter_map(Acl::bound_role).map(|role| format!("{ROLE}{role}")).collect();
    for acl in theirs.into_iter().filter(|acl| acl.bound_role().is_none() && !acl.is_of_tags()) {
        // A denial for a role holds only for those who have the role here too.
        let holds_here = has_groups && !incomplete_roles.contains(&acl.principal);
        if groups_count && acl.is_group_denial() && !holds_here {
            left_out.push(acl.clone());
        }
        if machine::is_acl_wanted(&acl, &filter) {
            round.outcome.seen += 1;
            missing.extend((!image.acls.contains(&acl)).then_some(acl));
        } else if acl.permission_type == DENY && !image.acls.contains(&acl) {
            left_out.push(acl);
        }
    }
    Ok((missing, left_out, groups_count))
}

pub(super) async fn copy_acls(round: &mut Round<'_>) -> Ended {
    let (missing, left_out, groups_count) = missing_acls(round).await.map_err(at_source)?;
    let (denials, mut grants): (Vec<_>, Vec<_>) =
        missing.into_iter().partition(|acl| acl.permission_type == DENY);
    // Creates DENY ACLs first: an ALLOW without the DENY that narrows it would allow more than the source does.
    create_acls(round, &denials).await?;
    if round.outcome.problem.is_some() {
        return Ok(());
    }
    if grants.len().saturating_mul(left_out.len()) > PAIRS_MAX {
        return Err("The ACL filter excludes too many of the source's DENY entries.".to_owned());
    }
    grants.retain(|grant| {
        let denial = left_out.iter().find(|denial| machine::narrows(denial, grant, groups_count));
        if let Some(denial) = denial {
            let name = &denial.resource_name;
            let why = match groups_count && denial.is_group_denial() {
                true => format!(
                    "The DENY entry of {} on '{name}' restricts this grant, and would not hold here. It needs \
                     authorizer.groups.enable, the filter's consent, and for a role the source's members.",
                    denial.principal
                ),
                false => format!(
                    "The ACL filter excludes the DENY entry on '{name}' that restricts this grant."
                ),
            };
            round.fail(&grant.resource_name, why);
        }
        denial.is_none()
    });
    create_acls(round, &grants).await
}

async fn create_acls(round: &mut Round<'_>, acls: &[Acl]) -> Ended {
    for some in acls.chunks(BATCH) {
        let request = acls::create_request(some.to_vec());
        let results = round.here.ask(&request).await.map_err(in_this_cluster)?.results;
        for (acl, result) in some.iter().zip(results) {
            round.count(&acl.resource_name, result.error_code, result.error_message);
        }
    }
    Ok(())
}

pub(super) async fn copy_quotas(round: &mut Round<'_>) -> Ended {
    let found =
        quotas::describe(&mut round.source, &Default::default()).await.map_err(at_source)?;
    let (image, mut changes) = (round.context.image(), Vec::new());
    for quota in found {
        let entity: QuotaEntity = quota.entity.into_iter().collect_map();
        // IP quotas are skipped: the addresses belong to the source's network.
        if entity.contains_key("ip") {
            continue;
        }
        round.outcome.seen += 1;
        let ours = image.client_quotas.get(&entity).map(|ours| &**ours);
        let values =
            Vec::from_iter(machine::quota_changes(quota.values.into_iter().collect_map(), ours));
        if !values.is_empty() {
            changes.push(Quota { entity: entity.into_iter().collect(), values });
        }
    }
    for some in changes.chunks(BATCH) {
        let request = quotas::alter_request(some.to_vec());
        for one in round.here.ask(&request).await.map_err(in_this_cluster)?.entries {
            let name = one.entity.into_iter().find_map(|part| part.entity_name);
            round.count(name.as_deref().unwrap_or("<default>"), one.error_code, one.error_message);
        }
    }
    Ok(())
}
