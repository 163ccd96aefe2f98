//! Copies ACLs and quotas. None is removed: an entry does not tell whether an operator has made it here.

use super::{BATCH, Ended, Round, at_source, in_this_cluster, machine};
use vltava_client::ClientError;
use vltava_metadata::acls::Acl;
use vltava_metadata::quotas::QuotaEntity;
use vltava_protocol::wire::messages::alter_client_quotas::{
    AlterClientQuotasRequest, EntityData, EntryData, OpData,
};
use vltava_protocol::wire::messages::create_acls::{AclCreation, CreateAclsRequest};
use vltava_protocol::wire::messages::describe_acls::DescribeAclsRequest;
use vltava_protocol::wire::messages::describe_client_quotas::DescribeClientQuotasRequest;

/// The value of a filter's field that matches all ACLs.
const ANY: i8 = 1;
const DENY: i8 = 2;
/// The most comparisons of grants with denials in a round.
const PAIRS_MAX: usize = 10_000_000;

/// The source's ACLs that this cluster lacks: those to copy, and the denials that the filter excludes.
async fn missing_acls(round: &mut Round<'_>) -> Result<(Vec<Acl>, Vec<Acl>), ClientError> {
    let request = DescribeAclsRequest {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
        ..Default::default()
    };
    let response = round.source.ask(&request).await?;
    ClientError::check(response.error_code, response.error_message)?;
    let (image, filter) = (round.context.image(), round.link.filter("acls"));
    let (mut missing, mut left_out) = (Vec::new(), Vec::new());
    for resource in response.resources {
        for entry in resource.acls {
            let acl = Acl {
                resource_type: resource.resource_type,
                resource_name: resource.resource_name.clone(),
                pattern_type: resource.pattern_type,
                principal: entry.principal,
                host: entry.host,
                operation: entry.operation,
                permission_type: entry.permission_type,
            };
            if machine::is_acl_wanted(&acl, &filter) {
                round.outcome.seen += 1;
                missing.extend((!image.acls.contains(&acl)).then_some(acl));
            } else if acl.permission_type == DENY && !image.acls.contains(&acl) {
                left_out.push(acl);
            }
        }
    }
    Ok((missing, left_out))
}

pub(super) async fn copy_acls(round: &mut Round<'_>) -> Ended {
    let (missing, left_out) = missing_acls(round).await.map_err(at_source)?;
    let (denials, mut grants): (Vec<_>, Vec<_>) =
        missing.into_iter().partition(|acl| acl.permission_type == DENY);
    // A grant without the denial that narrows it would allow more than the source does.
    create_acls(round, &denials).await?;
    if round.outcome.problem.is_some() {
        return Ok(());
    }
    if grants.len().saturating_mul(left_out.len()) > PAIRS_MAX {
        return Err("The ACL filter excludes too many of the source's DENY entries.".to_owned());
    }
    grants.retain(|grant| {
        let denial = left_out.iter().find(|denial| machine::narrows(denial, grant));
        if let Some(denial) = denial {
            let name = &denial.resource_name;
            let why = format!(
                "The ACL filter excludes the DENY entry on '{name}' that restricts this grant."
            );
            round.fail(&grant.resource_name, why);
        }
        denial.is_none()
    });
    create_acls(round, &grants).await
}

async fn create_acls(round: &mut Round<'_>, acls: &[Acl]) -> Ended {
    for some in acls.chunks(BATCH) {
        let creations = some.iter().map(|acl| AclCreation {
            resource_type: acl.resource_type,
            resource_name: acl.resource_name.clone(),
            resource_pattern_type: acl.pattern_type,
            principal: acl.principal.clone(),
            host: acl.host.clone(),
            operation: acl.operation,
            permission_type: acl.permission_type,
            ..Default::default()
        });
        let request = CreateAclsRequest { creations: creations.collect(), ..Default::default() };
        let results = round.here.ask(&request).await.map_err(in_this_cluster)?.results;
        for (acl, result) in some.iter().zip(results) {
            round.count(&acl.resource_name, result.error_code, result.error_message);
        }
    }
    Ok(())
}

pub(super) async fn copy_quotas(round: &mut Round<'_>) -> Ended {
    let request = DescribeClientQuotasRequest::default();
    let response = round.source.ask(&request).await.map_err(at_source)?;
    ClientError::check(response.error_code, response.error_message).map_err(at_source)?;
    let (image, mut entries) = (round.context.image(), Vec::new());
    for entry in response.entries.unwrap_or_default() {
        let entity: QuotaEntity =
            entry.entity.into_iter().map(|it| (it.entity_type, it.entity_name)).collect();
        // IP quotas are skipped: the addresses belong to the source's network.
        if entity.contains_key("ip") {
            continue;
        }
        round.outcome.seen += 1;
        let theirs = entry.values.into_iter().map(|it| (it.key, it.value)).collect();
        let ours = image.client_quotas.get(&entity).map(|ours| &**ours);
        let changes = machine::quota_changes(theirs, ours).into_iter();
        let ops: Vec<_> =
            changes.map(|(key, value)| OpData { key, value, ..Default::default() }).collect();
        if !ops.is_empty() {
            let parts = entity.into_iter().map(|(entity_type, entity_name)| EntityData {
                entity_type,
                entity_name,
                ..Default::default()
            });
            entries.push(EntryData { entity: parts.collect(), ops, ..Default::default() });
        }
    }
    for some in entries.chunks(BATCH) {
        let request = AlterClientQuotasRequest { entries: some.to_vec(), ..Default::default() };
        for one in round.here.ask(&request).await.map_err(in_this_cluster)?.entries {
            let name = one.entity.into_iter().find_map(|part| part.entity_name);
            round.count(name.as_deref().unwrap_or("<default>"), one.error_code, one.error_message);
        }
    }
    Ok(())
}
