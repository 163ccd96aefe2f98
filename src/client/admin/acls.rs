//! Describes, creates and deletes ACLs.

use std::time::Duration;

use super::settings::{self, BROKER};
use crate::{ClientError, Cluster};
use vltava_protocol::acl::{Acl, tag_resource};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::create_acls::{AclCreation, CreateAclsRequest};
use vltava_protocol::wire::messages::delete_acls::{DeleteAclsFilter, DeleteAclsRequest};
use vltava_protocol::wire::messages::describe_acls::{DescribeAclsRequest, DescribeAclsResponse};
use vltava_protocol::wire::messages::metadata::{MetadataRequest, MetadataRequestTopic};

/// The number that matches every resource type, pattern type, operation or permission.
const ANY: i8 = 1;

/// An ACL filter, for both DeleteAcls and DescribeAcls. A string field that is `None` matches everything.
pub type Filter = DeleteAclsFilter;

/// The filter that matches all ACLs.
pub fn any() -> Filter {
    filter([ANY; 4], [None, None, None])
}

/// The filter that matches only `acl`.
pub fn exactly(acl: Acl) -> Filter {
    filter(acl.codes(), [acl.resource_name, acl.principal, acl.host].map(Some))
}

/// An ACL filter from protocol `codes` and from `texts` (resource, principal, host), ordered as in [`Acl::new`].
pub fn filter(codes: [i8; 4], texts: [Option<String>; 3]) -> Filter {
    let [resource_type_filter, pattern_type_filter, operation, permission_type] = codes;
    let [resource_name_filter, principal_filter, host_filter] = texts;
    Filter {
        resource_type_filter,
        resource_name_filter,
        pattern_type_filter,
        principal_filter,
        host_filter,
        operation,
        permission_type,
        ..Default::default()
    }
}

/// The ACLs that match `filter`.
pub async fn describe(cluster: &mut Cluster, filter: Filter) -> Result<Vec<Acl>, ClientError> {
    Ok(listed(cluster.call(&describe_request(filter)).await?))
}

/// All ACLs, as each broker of the cluster knows them. Fails unless every broker answers within `limit`.
pub async fn at_each_broker(
    cluster: &mut Cluster,
    limit: Duration,
) -> Result<Vec<Vec<Acl>>, ClientError> {
    let ids = cluster.node_ids().await?;
    let mut lists = Vec::new();
    for (_, response) in cluster.ask_each(&ids, &describe_request(any()), limit).await {
        let response = response?;
        ClientError::check(response.error_code, response.error_message.clone())?;
        lists.push(listed(response));
    }
    Ok(lists)
}

fn describe_request(filter: Filter) -> DescribeAclsRequest {
    DescribeAclsRequest {
        resource_type_filter: filter.resource_type_filter,
        resource_name_filter: filter.resource_name_filter,
        pattern_type_filter: filter.pattern_type_filter,
        principal_filter: filter.principal_filter,
        host_filter: filter.host_filter,
        operation: filter.operation,
        permission_type: filter.permission_type,
        ..Default::default()
    }
}

fn listed(response: DescribeAclsResponse) -> Vec<Acl> {
    let mut acls = Vec::new();
    for resource in response.resources {
        acls.extend(resource.acls.into_iter().map(|acl| {
            let codes =
                [resource.resource_type, resource.pattern_type, acl.operation, acl.permission_type];
            Acl::new(codes, [resource.resource_name.clone(), acl.principal, acl.host])
        }));
    }
    acls
}

/// Whether Open Policy Agent decides in the place of ACLs. Fails if the brokers do not show their settings.
pub async fn has_policy(cluster: &mut Cluster) -> Result<bool, ClientError> {
    const KEY: &str = "authorizer.class.name";
    let id = cluster.node_ids().await?.first().copied().unwrap_or_default().to_string();
    let values = settings::values(cluster, BROKER, &id, &[KEY]).await?;
    Ok(values
        .get(KEY)
        .and_then(Option::as_ref)
        .is_some_and(|class| class.ends_with(".OpaAuthorizer")))
}

/// Whether this user may see the fields that `topic` masks (hides) under all of `tags`.
///
/// The right to a tag is the right to read a topic with a special name. So this asks Metadata for the
/// user's authorized operations on those names.
pub async fn may_see_tags(
    cluster: &mut Cluster,
    topic: &str,
    tags: impl Iterator<Item = &str>,
) -> Result<bool, ClientError> {
    /// The bit of the operation Read.
    const READ: i32 = 1 << 3;
    let tags: Vec<_> = tags
        .map(|tag| MetadataRequestTopic {
            name: Some(tag_resource(tag, topic)),
            ..Default::default()
        })
        .collect();
    let count = tags.len();

    let request = MetadataRequest {
        topics: Some(tags),
        allow_auto_topic_creation: false,
        include_topic_authorized_operations: true,
        ..Default::default()
    };

    let answer = cluster.ask(&request).await?;
    let readable = answer.topics.iter().filter(|tag| tag.topic_authorized_operations & READ != 0);
    Ok(readable.count() == count)
}

/// All ACLs; none if the cluster has no authorizer, or one without ACLs.
pub async fn all(cluster: &mut Cluster) -> Result<Option<Vec<Acl>>, ClientError> {
    match describe(cluster, any()).await {
        Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => Ok(None),
        // Kafka's answer with the plug-in of Open Policy Agent.
        Err(error) if error.code() == Some(ErrorCode::UnknownServerError) => {
            if matches!(Box::pin(has_policy(cluster)).await, Ok(true)) {
                Ok(None)
            } else {
                Err(error)
            }
        }
        described => described.map(Some),
    }
}

/// The request that creates `acls`. The response has the results in the same order.
pub fn create_request(acls: impl IntoIterator<Item = Acl>) -> CreateAclsRequest {
    let creations = acls.into_iter().map(|acl| AclCreation {
        resource_type: acl.resource_type,
        resource_name: acl.resource_name,
        resource_pattern_type: acl.pattern_type,
        principal: acl.principal,
        host: acl.host,
        operation: acl.operation,
        permission_type: acl.permission_type,
        ..Default::default()
    });
    CreateAclsRequest { creations: creations.collect(), ..Default::default() }
}

/// Deletes the ACLs that match any of `filters`. Returns each matching ACL, or the error that prevented its deletion.
pub async fn delete(
    cluster: &mut Cluster,
    filters: Vec<Filter>,
) -> Result<Vec<Result<Acl, ClientError>>, ClientError> {
    let response = cluster.call(&DeleteAclsRequest { filters, ..Default::default() }).await?;
    let matching = response.filter_results.into_iter().flat_map(|result| result.matching_acls);
    let deleted = matching.map(|acl| {
        ClientError::check(acl.error_code, acl.error_message)?;
        let codes = [acl.resource_type, acl.pattern_type, acl.operation, acl.permission_type];
        Ok(Acl::new(codes, [acl.resource_name, acl.principal, acl.host]))
    });
    Ok(deleted.collect())
}
