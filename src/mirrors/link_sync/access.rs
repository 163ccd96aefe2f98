//! Copies ACLs and quotas. A copy is removed when its original is gone (`origins`).

use std::collections::{BTreeMap, BTreeSet};

use super::{BATCH, Ended, Round, at_source, in_this_cluster, machine};
use vltava_client::admin::acls;
use vltava_client::admin::quotas::{self, Quota};
use vltava_client::admin::settings::{self, BROKER};
use vltava_client::{ClientError, Cluster};
use vltava_metadata::quotas::{QuotaEntity, QuotaMap};
use vltava_protocol::acl::Acl;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::json::encode;
use vltava_protocol::mirrors::link_sync::Part;
use vltava_protocol::mirrors::questions::fingerprint;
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

/// The source's ACLs that the filter wants, and its denials that will not hold here. The flag says
/// whether groups count in either cluster.
async fn wanted_acls(round: &mut Round<'_>) -> Result<(Vec<Acl>, Vec<Acl>, bool), ClientError> {
    let theirs = acls::describe(&mut round.source, acls::any()).await?;
    let has_groups = round.context.config.load().authorizer_groups_enable();
    let names_groups = theirs.iter().any(|acl| is_group_or_role(&acl.principal));
    let groups_count =
        has_groups || (names_groups && Box::pin(may_have_groups(&mut round.source)).await?);
    let image = round.context.image();
    let filter = round.link.filter("acls");
    let mut wanted = Vec::new();
    let mut left_out = Vec::new();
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
            wanted.push(acl);
        } else if acl.permission_type == DENY && !image.acls.contains(&acl) {
            left_out.push(acl);
        }
    }
    Ok((wanted, left_out, groups_count))
}

/// The items to copy, and the copies to remove. `name` gives the parts that make an item.
async fn differences<T>(
    round: &mut Round<'_>,
    part: Part,
    both: [Vec<T>; 2],
    name: fn(&T) -> String,
) -> Result<[Vec<T>; 2], String> {
    let [theirs, ours] = both
        .map(|all| all.into_iter().map(|it| (fingerprint(name(&it).as_bytes()), it)).collect_map());
    let names = |all: &BTreeMap<String, T>| all.keys().cloned().collect();
    let [missing, gone] = round.trace(part, &names(&theirs), &names(&ours)).await?;
    Ok([(theirs, missing), (ours, gone)]
        .map(|(mut all, some)| some.iter().filter_map(|it| all.remove(it)).collect()))
}

pub(super) async fn copy_acls(round: &mut Round<'_>) -> Ended {
    let (wanted, left_out, groups_count) = wanted_acls(round).await.map_err(at_source)?;
    let image = round.context.image();
    let filter = round.link.filter("acls");
    let ours = image.acls.by_id().values().filter(|acl| machine::is_acl_wanted(acl, &filter));
    let name = |acl: &Acl| encode(&(acl.codes(), [&acl.resource_name, &acl.principal, &acl.host]));
    let [missing, mut gone] =
        differences(round, Part::Acls, [wanted, ours.map(|acl| Acl::clone(acl)).collect()], name)
            .await?;
    let (denials, mut grants): (Vec<_>, Vec<_>) =
        missing.into_iter().partition(|acl| acl.permission_type == DENY);
    // Creates DENY ACLs first: an ALLOW without the DENY that narrows it would allow more than the source does.
    create_acls(round, &denials).await?;
    if round.outcome.problem.is_some() {
        return Ok(());
    }
    // For the same reason, grants are removed before denials.
    gone.sort_by_key(|acl| acl.permission_type == DENY);
    for some in gone.chunks(BATCH) {
        let deleted: Vec<_> =
            acls::delete(&mut round.here, some.iter().cloned().map(acls::exactly).collect())
                .await
                .and_then(|all| all.into_iter().collect())
                .map_err(in_this_cluster)?;
        round.outcome.copied += deleted.len() as u64;
    }
    if grants.len().saturating_mul(left_out.len()) > PAIRS_MAX {
        return Err("The ACL filter excludes too many of the source's DENY entries.".to_owned());
    }
    grants.retain(|grant| {
        let denial = left_out.iter().find(|denial| machine::narrows(denial, grant, groups_count));
        if let Some(denial) = denial {
            let name = &denial.resource_name;
            let why = if groups_count && denial.is_group_denial() {
format!(
                    "The DENY entry of {} on '{name}' restricts this grant, and would not hold here. It needs \
                     authorizer.groups.enable, the filter's consent, and for a role the source's members.",
                    denial.principal
                )
} else {
format!(
                    "The ACL filter excludes the DENY entry on '{name}' that restricts this grant."
                )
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
    let theirs = found
        .into_iter()
        .map(|it| (it.entity.into_iter().collect_map(), it.values.into_iter().collect_map()));
    let image = round.context.image();
    let ours = image
        .client_quotas
        .iter()
        .map(|(entity, values)| (QuotaEntity::clone(entity), QuotaMap::clone(values)));
    let both = [machine::single_quotas(theirs), machine::single_quotas(ours)];
    round.outcome.seen = BTreeSet::from_iter(both[0].iter().map(|it| &it.0)).len() as u64;
    let [missing, gone] = differences(round, Part::Quotas, both, encode).await?;
    let each = machine::quota_changes(missing, gone).into_iter();
    let changes = Vec::from_iter(each.map(|(entity, values)| Quota {
        entity: entity.into_iter().collect(),
        values: Vec::from_iter(values),
    }));
    for some in changes.chunks(BATCH) {
        let request = quotas::alter_request(some.to_vec());
        for one in round.here.ask(&request).await.map_err(in_this_cluster)?.entries {
            let name = one.entity.into_iter().find_map(|part| part.entity_name);
            round.count(name.as_deref().unwrap_or("<default>"), one.error_code, one.error_message);
        }
    }
    Ok(())
}
