//! The entries that a command line of `kafka-acls` describes, by resource. Sends no request.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use vltava_client::admin::acls::{self, Filter};
use vltava_protocol::acl::{Acl, ROLES};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::principal::ROLE;
use vltava_protocol::text::OnOneLine;
use vltava_security::presets::{self, Preset};
use vltava_security::vocabulary::{
    CLUSTER_NAME, Operation, PatternType, PermissionType, ResourceType, WILDCARD,
};
use vltava_security::void::why_void;
use vltava_tools::convention;
use vltava_tools::options::{Exception, Given, Stop};

/// The pattern of a resource, or a filter of patterns.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Resource {
    pub(super) resource_type: ResourceType,
    pub(super) name: String,
    pub(super) pattern_type: PatternType,
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = self.resource_type.name();
        let pattern = self.pattern_type.name();
        let name = OnOneLine(&self.name);
        write!(f, "ResourcePattern(resourceType={kind}, name={name}, patternType={pattern})")
    }
}

/// An access control entry, without the resource that it applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Entry {
    pub(super) principal: String,
    pub(super) host: String,
    pub(super) operation: Operation,
    pub(super) permission_type: PermissionType,
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "(principal={}, host={}, operation={}, permissionType={})",
            OnOneLine(&self.principal),
            OnOneLine(&self.host),
            self.operation.name(),
            self.permission_type.name()
        )
    }
}

/// Splits an ACL into its resource and its entry. Returns `None` if one of its codes is unknown.
pub(super) fn read(acl: Acl) -> Option<(Resource, Entry)> {
    let resource = Resource {
        resource_type: ResourceType::from_code(acl.resource_type)?,
        name: acl.resource_name,
        pattern_type: PatternType::from_code(acl.pattern_type)?,
    };
    let operation = Operation::from_code(acl.operation)?;
    let permission_type = PermissionType::from_code(acl.permission_type)?;
    Some((resource, Entry { principal: acl.principal, host: acl.host, operation, permission_type }))
}

impl Resource {
    /// The ACL with this resource and `entry`.
    pub(super) fn acl(&self, entry: Entry) -> Acl {
        let operation = entry.operation.code();
        let permission = entry.permission_type.code();
        let codes = [self.resource_type.code(), self.pattern_type.code(), operation, permission];
        Acl::new(codes, [self.name.clone(), entry.principal, entry.host])
    }

    /// Why the ACL with this resource and `entry` can never match; none if it can.
    pub(super) fn why_void(&self, entry: &Entry) -> Option<String> {
        why_void(&self.acl(entry.clone()))
    }

    /// The filter for all entries of this resource.
    pub(super) fn filter(&self) -> Filter {
        Filter {
            resource_type_filter: self.resource_type.code(),
            resource_name_filter: Some(self.name.clone()),
            pattern_type_filter: self.pattern_type.code(),
            ..acls::any()
        }
    }
}

pub(super) fn to_add(given: &Given) -> Result<BTreeMap<Resource, BTreeSet<Entry>>, Stop> {
    let pattern_type = pattern_type(given)?;
    if matches!(pattern_type, PatternType::Any | PatternType::Match) {
        return Err(Stop::Usage(format!(
            "--add takes the pattern types literal and prefixed, not '{}'.",
            pattern_type.name()
        )));
    }
    let plan = from_options(given)?;
    if plan.values().any(BTreeSet::is_empty) {
        return Err(Stop::Usage("--add needs --allow-principal or --deny-principal.".to_owned()));
    }
    for (resource, entries) in &plan {
        if let Some(why) = entries.iter().find_map(|entry| resource.why_void(entry)) {
            return Err(Stop::Usage(format!("This ACL can never match: {why}.")));
        }
    }
    Ok(plan)
}

/// Whether the command line names stored ACLs exactly as they are, so that one which can never match
/// can be listed and removed too.
fn is_exact(given: &Given) -> bool {
    !given.has("add") && !convention::is_kafkas()
}

/// A name without the spaces around it, as in Kafka's tool, unless it must be exact.
fn trimmed<'a>(given: &Given, name: &'a str) -> &'a str {
    if is_exact(given) { name } else { name.trim() }
}

/// Returns the ACL entries that the command line describes, by resource. The operations come from
/// `--preset`, from `--role`, from `--producer` and `--consumer`, or else from `--operation`.
///
/// A resource has no entries if no principal is named, which for a removal means all of its
/// entries.
pub(super) fn from_options(given: &Given) -> Result<BTreeMap<Resource, BTreeSet<Entry>>, Stop> {
    use Operation::{Create, Describe, IdempotentWrite, Read, Write};
    let resources = resources(given)?;
    if let Some(name) = given.value("preset")? {
        return plan_preset(given, presets::find(name).map_err(Stop::Usage)?, resources);
    }
    if given.has("role") {
        return plan_roles(given, resources);
    }
    if resources.is_empty() {
        return Err(Stop::Usage(
            "Name a resource, such as --topic NAME, --group NAME or --cluster.".to_owned(),
        ));
    }

    // `--producer` and `--consumer` stand for the operations that such a client needs.
    let producer = given.has("producer");
    let consumer = given.has("consumer");
    let mut plan: BTreeMap<Resource, BTreeSet<Entry>> = BTreeMap::new();
    // Adds the entries for `operations` to each named resource of the type `kind`.
    let mut add = |kind: ResourceType, operations: &[Operation]| -> Result<(), Stop> {
        let operations: Vec<_> = operations.iter().copied().map(Some).collect();
        let granted = entries(given, &operations)?;
        for resource in resources.iter().filter(|resource| resource.resource_type == kind) {
            plan.entry(resource.clone()).or_default().extend(granted.iter().cloned());
        }
        Ok(())
    };
    if producer {
        add(ResourceType::Topic, &[Write, Describe, Create])?;
        add(ResourceType::TransactionalId, &[Write, Describe])?;
    }
    if consumer {
        add(ResourceType::Topic, &[Read, Describe])?;
        add(ResourceType::Group, &[Read])?;
    }
    if producer && given.has("idempotent") {
        let cluster = entries(given, &[Some(IdempotentWrite)])?;
        plan.entry(cluster_resource()).or_default().extend(cluster);
    }

    // Otherwise `--operation` names the operations, and the default is all of them.
    if !producer && !consumer {
        let mut names = given.values("operation");
        if names.is_empty() {
            names.push("All");
        }
        let operations: Vec<_> = names.iter().map(|name| operation(name)).collect();
        if !is_exact(given) || operations.contains(&None) {
            check_operations(&resources, &operations)?;
        }
        let entries = entries(given, &operations)?;
        plan = resources.into_iter().map(|resource| (resource, entries.clone())).collect_map();
    }
    Ok(plan)
}

/// Returns the entries that `--preset` stands for. A preset is a named set of operations for each
/// type of resource. It applies to `resources`, or for some presets to everything in the cluster.
fn plan_preset(
    given: &Given,
    preset: &Preset,
    mut resources: BTreeSet<Resource>,
) -> Result<BTreeMap<Resource, BTreeSet<Entry>>, Stop> {
    let name = preset.name;
    if preset.is_for_all {
        if resources.iter().any(|resource| resource.resource_type != ResourceType::Cluster) {
            return Err(Stop::Usage(format!("{name} is for the whole cluster: name no resource.")));
        }
        // The name `*` stands for every resource of its type.
        resources.extend(preset.grants.iter().map(|&(resource_type, _)| match resource_type {
            ResourceType::Cluster => cluster_resource(),
            _ => Resource { resource_type, name: WILDCARD.to_owned(), ..cluster_resource() },
        }));
    } else if resources.is_empty() {
        return Err(Stop::Usage(format!(
            "{name} needs a --topic, a --group or a --transactional-id."
        )));
    }

    let mut plan = BTreeMap::new();
    for resource in resources {
        let kind = resource.resource_type;
        let Some((_, operations)) =
            preset.grants.iter().find(|(granted_on, _)| *granted_on == kind)
        else {
            return Err(Stop::Usage(format!("{name} allows nothing on a {}.", kind.spelled())));
        };
        let operations: Vec<_> = operations.iter().copied().map(Some).collect();
        plan.insert(resource, entries(given, &operations)?);
    }
    Ok(plan)
}

/// The entries of `--role`, which give roles to users and groups, or withhold them.
fn plan_roles(
    given: &Given,
    resources: BTreeSet<Resource>,
) -> Result<BTreeMap<Resource, BTreeSet<Entry>>, Stop> {
    let members = entries(given, &[Some(Operation::Read)])?;
    if given.has("add") && members.iter().any(|member| member.principal.starts_with(ROLE)) {
        return Err(Stop::Usage("A role cannot have a role: name users or groups.".to_owned()));
    }
    if resources.iter().any(|resource| resource.name == ROLES) {
        return Err(Stop::Usage("--role needs a name.".to_owned()));
    }
    Ok(resources.into_iter().map(|resource| (resource, members.clone())).collect_map())
}

/// Returns the operation that `name` spells on a command line, ignoring case.
fn operation(name: &str) -> Option<Operation> {
    let name = name.trim();
    Operation::ALL.iter().copied().find(|operation| operation.spelled().eq_ignore_ascii_case(name))
}

/// Checks that each resource supports every operation. `None` stands for an unknown operation.
fn check_operations(
    resources: &BTreeSet<Resource>,
    operations: &[Option<Operation>],
) -> Result<(), Stop> {
    for resource in resources {
        let mut supported = resource.resource_type.operations().to_vec();
        supported.push(Operation::All);
        let are_supported = operations
            .iter()
            .all(|operation| operation.is_some_and(|operation| supported.contains(&operation)));
        if are_supported {
            continue;
        }

        let mut names: Vec<_> = supported.iter().map(|operation| operation.name()).collect();
        names.sort_unstable();
        return Err(Stop::Usage(format!(
            "ResourceType {} only supports operations [{}]",
            resource.resource_type.name(),
            names.join(", ")
        )));
    }
    Ok(())
}

/// Returns an entry for every combination of the principals and hosts on the command line with
/// `operations`, for both allowing and denying. An operation that is `None` had an unknown name,
/// and is skipped.
fn entries(given: &Given, operations: &[Option<Operation>]) -> Result<BTreeSet<Entry>, Exception> {
    let mut entries = BTreeSet::new();
    for (permission_type, principal_option, host_option) in [
        (PermissionType::Allow, "allow-principal", "allow-host"),
        (PermissionType::Deny, "deny-principal", "deny-host"),
    ] {
        let mut hosts = given.values(host_option);
        if hosts.is_empty() {
            hosts.push(WILDCARD);
        }
        for principal in principals(given, principal_option)? {
            for &operation in operations.iter().flatten() {
                for host in &hosts {
                    let host = trimmed(given, host).to_owned();
                    entries.insert(Entry {
                        principal: principal.clone(),
                        host,
                        operation,
                        permission_type,
                    });
                }
            }
        }
    }
    Ok(entries)
}

pub(super) fn principals(given: &Given, option: &str) -> Result<BTreeSet<String>, Exception> {
    given
        .values(option)
        .into_iter()
        .map(|text| {
            let text = trimmed(given, text);
            if text.contains(':') {
                return Ok(text.to_owned());
            }
            Err(Exception::plain(format!("{text} is not a principal such as User:alice")))
        })
        .collect()
}

/// The kind of pattern given by `--resource-pattern-type`.
fn pattern_type(given: &Given) -> Result<PatternType, Exception> {
    let Some(text) = given.value("resource-pattern-type")? else {
        return Ok(PatternType::Literal);
    };
    PatternType::from_name(text).ok_or_else(|| {
        Exception::plain(format!(
            "--resource-pattern-type takes any, match, literal or prefixed, not '{text}'."
        ))
    })
}

fn cluster_resource() -> Resource {
    Resource {
        resource_type: ResourceType::Cluster,
        name: CLUSTER_NAME.to_owned(),
        pattern_type: PatternType::Literal,
    }
}

/// Returns the resources that `--topic`, `--group`, `--cluster` and the like name.
pub(super) fn resources(given: &Given) -> Result<BTreeSet<Resource>, Exception> {
    let pattern_type = pattern_type(given)?;
    let mut resources = BTreeSet::new();
    for (option, resource_type) in [
        ("topic", ResourceType::Topic),
        ("group", ResourceType::Group),
        ("transactional-id", ResourceType::TransactionalId),
        ("delegation-token", ResourceType::DelegationToken),
        ("user-principal", ResourceType::User),
    ] {
        for name in given.values(option) {
            // All names but transactional ids are trimmed.
            let name = if option == "transactional-id" { name } else { trimmed(given, name) };
            resources.insert(Resource { resource_type, name: name.to_owned(), pattern_type });
        }
    }

    // Kafka's protocol has no type of resource for roles. So the members of a role are stored as
    // ACLs on a topic that is named by the reserved prefix `ROLES` and the role's name. The user
    // may write the role as `NAME` or as `Role:NAME`.
    for role in given.values("role").into_iter().map(str::trim) {
        let name = format!("{ROLES}{}", role.strip_prefix(ROLE).unwrap_or(role));
        resources.insert(Resource { resource_type: ResourceType::Topic, name, pattern_type });
    }

    // `--idempotent` grants an operation on the cluster, which is always a literal resource.
    if pattern_type == PatternType::Literal && (given.has("cluster") || given.has("idempotent")) {
        resources.insert(cluster_resource());
    }
    Ok(resources)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(line: &str) -> Result<String, Stop> {
        let args = crate::testing::words(&format!("-b x --add {line}"));
        let given = super::super::USAGE.parse(&args)?;
        let told = |(resource, entries): (Resource, BTreeSet<Entry>)| {
            let entries: Vec<_> = entries.iter().map(|one| one.operation.spelled()).collect();
            format!("{}: {}", resource.name, entries.join(" "))
        };
        Ok(to_add(&given)?.into_iter().map(told).collect::<Vec<_>>().join("; "))
    }

    fn says(line: &str) -> String {
        match plan(line) {
            Ok(plan) => plan,
            Err(Stop::Usage(why)) => why,
            Err(other) => panic!("{other:?}"),
        }
    }

    #[test]
    fn roles_are_made_of_operations() {
        assert_eq!(
            says("--producer --consumer --idempotent --topic t --group g --allow-principal User:a"),
            "t: Read Write Create Describe; g: Read; kafka-cluster: IdempotentWrite"
        );
        assert_eq!(
            says("--topic t --deny-principal User:a --deny-host 192.0.2.1 --deny-host 192.0.2.2"),
            "t: All All"
        );
    }

    #[test]
    fn incomplete_or_contradictory_options_are_refused() {
        for (line, says_so) in [
            ("--topic t", "--add needs --allow-principal"),
            ("--allow-principal User:a", "Name a resource"),
            ("--topic t --deny-principal user:a", "This ACL can never match: the principal"),
            (
                "--allow-principal User:a --group g --operation Write",
                "ResourceType GROUP only supports operations [ALL, ALTER_CONFIGS, DELETE, DESCRIBE, DESCRIBE_CONFIGS, READ]",
            ),
            (
                "--topic t --allow-principal User:a --resource-pattern-type any",
                "--add takes the pattern types literal and prefixed, not 'ANY'.",
            ),
        ] {
            assert!(says(line).starts_with(says_so), "{line}: {}", says(line));
        }
        assert!(matches!(plan("--topic t --allow-principal a"), Err(Stop::Throw(_))));
        assert!(matches!(plan("--topic t --resource-pattern-type x"), Err(Stop::Throw(_))));
    }
}
