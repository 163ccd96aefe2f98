//! Creates and deletes ACLs (KIP-140, KIP-290). The API's handler has checked the caller's permission.
//!
//! An ACL is identified by its fields. Its id is internal to the controller, and appears only in records. Creating an
//! ACL that exists writes nothing.

use std::collections::{BTreeSet, HashSet};

use crate::machine::Machine;
use crate::requests::Decision;
use vltava_metadata::MetadataVersion;
use vltava_metadata::records::acl_record;
use vltava_metadata::support::GROUPS;
use vltava_protocol::acl::Acl;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::Uuid;
use vltava_protocol::wire::messages::create_acls::{
    AclCreation, AclCreationResult, CreateAclsRequest, CreateAclsResponse,
};
use vltava_protocol::wire::messages::delete_acls::{
    DeleteAclsFilter, DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsRequest,
    DeleteAclsResponse,
};
use vltava_protocol::wire::stored::metadata::{MetadataRecord, RemoveAccessControlEntryRecord};
use vltava_raft::events::VersionedRecord;
use vltava_security::cidr;
use vltava_security::filter::AclFilter;
use vltava_security::groups;
use vltava_security::vocabulary::{
    CLUSTER_NAME, Operation, PatternType, PermissionType, ResourceType,
};

/// The most ACLs that one request may create or delete.
const RECORDS_MAX: usize = 10_000;

impl Machine {
    /// Creates ACLs, each independently of the others. An ACL that already exists counts as
    /// created. If more than `RECORDS_MAX` ACLs are new, nothing is created, and all are refused.
    pub(crate) fn create_acls(
        &mut self,
        request: &CreateAclsRequest,
    ) -> Decision<CreateAclsResponse> {
        let mut records: Vec<VersionedRecord> = Vec::new();
        let mut new_acls: HashSet<Acl> = HashSet::new();
        let mut results = Vec::with_capacity(request.creations.len());
        let version = self.image().features.metadata_version();
        let node_without_groups = self.node_without_groups();
        for creation in &request.creations {
            // A new DENY for a group of users (not a consumer group) is refused while some node
            // does not know such groups: that node would ignore the ACL, and let their members in.
            let mut verdict = validate(creation, version);
            if let Ok(acl) = &verdict
                && let Some(node) = &node_without_groups
                && acl.is_group_denial()
                && !self.image().acls.contains(acl)
            {
                verdict = Err(groups::ignored_denial(node));
            }
            results.push(creation_result(&verdict));
            let Ok(acl) = verdict else { continue };

            // One ACL over the limit fails the whole request. The rest are still validated, because each needs a
            // result.
            let is_over_limit = new_acls.len() > RECORDS_MAX;
            if is_over_limit || self.image().acls.contains(&acl) || new_acls.contains(&acl) {
                continue;
            }
            let record = acl_record(self.new_acl_id(), &acl);
            let record_version = 0;
            records.push((MetadataRecord::AccessControlEntry(record), record_version));
            new_acls.insert(acl);
        }

        if records.len() > RECORDS_MAX {
            let why = "Unable to perform excessively large batch operation.";
            let refusal = creation_result(&Err(ApiError::new(ErrorCode::PolicyViolation, why)));
            let results = vec![refusal; request.creations.len()];
            return Decision::reply(CreateAclsResponse { results, ..Default::default() });
        }
        Decision::atomic(records, CreateAclsResponse { results, ..Default::default() })
    }

    /// Names a node that would ignore a DENY for a group of users or a role. `None` if there is no
    /// such node, or if `authorizer.groups.enable` is off.
    fn node_without_groups(&self) -> Option<String> {
        if !self.settings.config.authorizer_groups_enable() {
            return None;
        }
        let broker = GROUPS.broker_without(self.image()).map(|id| format!("broker {id}"));
        broker.or_else(|| self.controller_without(&GROUPS))
    }

    /// Deletes the ACLs that match the filters. If they are more than [`RECORDS_MAX`], nothing is
    /// deleted, and every filter is refused.
    pub(crate) fn delete_acls(
        &mut self,
        request: &DeleteAclsRequest,
    ) -> Decision<DeleteAclsResponse> {
        let mut to_delete = BTreeSet::new();
        let mut filter_results = Vec::with_capacity(request.filters.len());
        for filter in &request.filters {
            let matched =
                parse(filter).map(|filter| self.collect_matching_acls(&filter, &mut to_delete));
            if to_delete.len() > RECORDS_MAX {
                let why = format!("One request deletes at most {RECORDS_MAX} ACLs.");
                let refusal = filter_result(Err(invalid(why)));
                let filter_results = vec![refusal; request.filters.len()];
                return Decision::reply(DeleteAclsResponse {
                    filter_results,
                    ..Default::default()
                });
            }
            filter_results.push(filter_result(matched));
        }

        if let Err(error) =
            crate::additions::check_acl_deletion(self.image(), &self.config, &to_delete)
        {
            let filter_results = vec![filter_result(Err(error)); request.filters.len()];
            return Decision::reply(DeleteAclsResponse { filter_results, ..Default::default() });
        }

        let records = to_delete
            .into_iter()
            .map(|id| RemoveAccessControlEntryRecord { id, ..Default::default() })
            .map(|record| (MetadataRecord::RemoveAccessControlEntry(record), 0))
            .collect();
        Decision::atomic(records, DeleteAclsResponse { filter_results, ..Default::default() })
    }

    /// Returns the ACLs that match a filter, and adds their ids to `to_delete`.
    fn collect_matching_acls(
        &self,
        filter: &AclFilter,
        to_delete: &mut BTreeSet<Uuid>,
    ) -> Vec<DeleteAclsMatchingAcl> {
        let mut matched = Vec::new();
        for (id, acl) in filter.find(&self.image().acls) {
            matched.push(to_matching_acl(acl));
            to_delete.insert(id);
            // A request that deletes more than `RECORDS_MAX` ACLs is refused.
            if to_delete.len() > RECORDS_MAX {
                break;
            }
        }
        matched
    }

    /// A random ACL id that is not in use.
    fn new_acl_id(&mut self) -> Uuid {
        loop {
            let id = Uuid::from_random(self.random.bytes());
            if let Some(id) = id.filter(|id| !self.image().acls.by_id().contains_key(id)) {
                return id;
            }
        }
    }
}

fn invalid(why: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, why)
}

fn filter_result(matched: Result<Vec<DeleteAclsMatchingAcl>, ApiError>) -> DeleteAclsFilterResult {
    match matched {
        Ok(matching_acls) => DeleteAclsFilterResult {
            error_code: ErrorCode::None.code(),
            error_message: None,
            matching_acls,
            ..Default::default()
        },
        Err(error) => DeleteAclsFilterResult {
            error_code: error.code.code(),
            error_message: error.message,
            ..Default::default()
        },
    }
}

fn creation_result(verdict: &Result<Acl, ApiError>) -> AclCreationResult {
    match verdict {
        Ok(_) => AclCreationResult::default(),
        Err(error) => AclCreationResult {
            error_code: error.code.code(),
            error_message: error.message.clone(),
            ..Default::default()
        },
    }
}

/// Validates a new ACL with Kafka's checks, in its order. `ANY` and `MATCH` are refused: only filters use them.
fn validate(creation: &AclCreation, version: MetadataVersion) -> Result<Acl, ApiError> {
    let name = creation.resource_name.as_str();
    if creation.resource_type == ResourceType::Cluster.code() && name != CLUSTER_NAME {
        return Err(invalid(format!("In an ACL the cluster is always called {CLUSTER_NAME}")));
    }
    if name.is_empty() {
        return Err(invalid("Invalid empty resource name"));
    }

    match ResourceType::from_code(creation.resource_type) {
        Some(kind) if kind != ResourceType::Any => {}
        kind => return Err(invalid_field("resourceType", kind.map(ResourceType::name))),
    }
    match PatternType::from_code(creation.resource_pattern_type) {
        Some(PatternType::Literal | PatternType::Prefixed) => {}
        pattern => return Err(invalid_field("patternType", pattern.map(PatternType::name))),
    }
    match Operation::from_code(creation.operation) {
        Some(operation) if operation != Operation::Any => {}
        operation => return Err(invalid_field("operation", operation.map(Operation::name))),
    }
    match PermissionType::from_code(creation.permission_type) {
        Some(PermissionType::Deny | PermissionType::Allow) => {}
        permission => {
            return Err(invalid_field("permissionType", permission.map(PermissionType::name)));
        }
    }

    let principal = creation.principal.as_str();
    if !principal.contains(':') {
        return Err(invalid(format!("The principal `{principal}` lacks a type, as in User:alice")));
    }
    check_host(&creation.host, version)?;
    Ok(Acl {
        resource_type: creation.resource_type,
        resource_name: name.to_owned(),
        pattern_type: creation.resource_pattern_type,
        principal: principal.to_owned(),
        host: creation.host.clone(),
        operation: creation.operation,
        permission_type: creation.permission_type,
    })
}

/// A host is an address, a range of addresses, or `*` for all.
fn check_host(host: &str, version: MetadataVersion) -> Result<(), ApiError> {
    if host.is_empty() {
        return Err(invalid("Host pattern cannot be null or empty"));
    }
    if !host.contains('/') {
        return Ok(());
    }
    if !version.is_cidr_acl_supported() {
        let why = "A range of addresses in an ACL needs metadata.version 4.4-IV1 or later.";
        return Err(ApiError::new(ErrorCode::UnsupportedVersion, why));
    }
    let range = cidr::Range::parse(host);
    range.map(drop).map_err(|why| invalid(format!("Invalid CIDR notation '{host}': {why}")))
}

/// The error for a field with a value that an ACL cannot have; `value` is `None` if it is unknown.
fn invalid_field(what: &str, value: Option<&str>) -> ApiError {
    invalid(format!("Invalid {what} {}", value.unwrap_or("UNKNOWN")))
}

fn parse(filter: &DeleteAclsFilter) -> Result<AclFilter, ApiError> {
    let resource_type = ResourceType::from_code(filter.resource_type_filter)
        .ok_or_else(|| invalid("Unknown patternFilter."))?;
    let pattern_type = PatternType::from_code(filter.pattern_type_filter)
        .ok_or_else(|| invalid("Unknown patternFilter."))?;
    Ok(AclFilter {
        resource_type,
        name: filter.resource_name_filter.clone(),
        pattern_type,
        principal: filter.principal_filter.clone(),
        host: filter.host_filter.clone(),
        operation: Operation::from_code(filter.operation)
            .ok_or_else(|| invalid("Unknown entryFilter."))?,
        permission_type: PermissionType::from_code(filter.permission_type)
            .ok_or_else(|| invalid("Unknown entryFilter."))?,
    })
}

fn to_matching_acl(acl: &Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        error_code: ErrorCode::None.code(),
        error_message: None,
        resource_type: acl.resource_type,
        resource_name: acl.resource_name.clone(),
        pattern_type: acl.pattern_type,
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation,
        permission_type: acl.permission_type,
        ..Default::default()
    }
}
