//! Decides whether a principal may perform an operation, by the rules of Kafka's StandardAuthorizer.
//!
//! Pure: the ACLs are an immutable part of the metadata image that the caller holds. A decision costs
//! a few look-ups in ordered maps, however many ACLs there are.
//!
//! * Members of `super.users` may do everything, whatever the ACLs say.
//! * An ACL applies to a request if its pattern matches the resource, its principal is the caller's or `User:*`, its
//!   host is the caller's or `*`, and its operation is the requested one or `ALL`. An ACL that allows to read, write,
//!   delete or alter also allows to describe. One that allows to alter settings also allows to describe them. A denial
//!   implies nothing else.
//! * With `authorizer.groups.enable`, the ACLs of the caller's groups and roles apply too: see [`crate::groups`].
//! * `Read` on a topic `/tags/…` shows masked fields. Only a pattern that begins with `/tags/`
//!   allows it, never the default.
//! * To change a [trusted topic](crate::trusted), all but administrators and nodes need an ACL with its name.
//! * One denial wins over all permissions.
//! * If no ACL's pattern matches the resource, `allow.everyone.if.no.acl.found` decides. Otherwise everything that is
//!   not allowed is denied.

use std::collections::BTreeSet;
use std::fmt;

use crate::cidr;
use crate::groups::Membership;
use crate::trusted::{ADMINISTERING, TrustedTopics};
use crate::vocabulary::{
    CLUSTER_NAME, Operation, PermissionType, ResourceType, WILDCARD, WILDCARD_PRINCIPAL, bits,
};
use vltava_config::Config;
use vltava_metadata::Image;
use vltava_metadata::acls::{AclsImage, PREFIXED, Patterns, Rules};
use vltava_protocol::acl::{Acl, TAGS};
use vltava_protocol::principal::Principal;
use vltava_protocol::text::OnOneLine;

/// The principal that sends a request, and its host.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    /// The principal, such as `User:alice`.
    pub principal: &'a str,
    /// The client's IP address, as Java formats it.
    pub host: &'a str,
    /// The groups and roles of the login, from [`Authorizer::membership`] with the image of the decision.
    pub membership: Option<&'a Membership>,
}

impl Subject<'_> {
    /// The group or role through which `rule` applies; none if it applies directly.
    pub fn through(&self, rule: &Rule<'_>) -> Option<String> {
        let Rule::Acl(acl) = rule else { return None };
        self.membership?.through(acl)
    }
}

/// The operation to authorize, and its resource.
#[derive(Clone, Copy, Debug)]
pub struct Action<'a> {
    pub operation: Operation,
    /// The kind of resource.
    pub resource_type: ResourceType,
    /// The name of the resource.
    pub name: &'a str,
}

impl Action<'_> {
    /// Whether this asks for the permission to see masked fields.
    fn is_for_tag(&self) -> bool {
        self.operation == Operation::Read
            && self.resource_type == ResourceType::Topic
            && self.name.starts_with(TAGS)
    }
}

/// The reason why an action is allowed or denied.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Rule<'a> {
    /// `super.users` contains the principal.
    SuperUser,
    /// This ACL decides.
    Acl(&'a Acl),
    /// No ACL matches the resource, and `allow.everyone.if.no.acl.found` is set.
    DefaultAllow,
    /// No ACL allows the action.
    DefaultDeny,
    /// This node has not loaded the ACLs yet.
    NotReady,
    /// Open Policy Agent allows the action, or denies it.
    Policy(bool),
    /// Open Policy Agent cannot be reached, and `opa.authorizer.allow.on.error` is set.
    AllowOnError,
}

impl Rule<'_> {
    /// Whether the action is allowed.
    pub fn is_allowed(&self) -> bool {
        match self {
            Self::SuperUser | Self::DefaultAllow | Self::AllowOnError => true,
            Self::Policy(is_allowed) => *is_allowed,
            Self::Acl(acl) => acl.permission_type == PermissionType::Allow.code(),
            Self::DefaultDeny | Self::NotReady => false,
        }
    }
}

/// The text of Kafka's audit log.
impl fmt::Display for Rule<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SuperUser => f.write_str("SuperUser"),
            Self::Acl(acl) => write!(f, "MatchingAcl(acl={})", KafkaAclFormat(acl)),
            Self::DefaultAllow => f.write_str("DefaultAllow"),
            Self::DefaultDeny => f.write_str("DefaultDeny"),
            Self::NotReady => f.write_str("NotReady"),
            Self::Policy(_) => f.write_str("OpaPolicy"),
            Self::AllowOnError => f.write_str("OpaAllowOnError"),
        }
    }
}

/// Formats an ACL as Kafka's `StandardAcl` does.
struct KafkaAclFormat<'a>(&'a Acl);

impl fmt::Display for KafkaAclFormat<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        use crate::vocabulary::PatternType;
        let acl = self.0;
        write!(
            f,
            "StandardAcl(resourceType={}, resourceName={}, patternType={}, principal={}, host={}, operation={}, \
             permissionType={})",
            ResourceType::from_code(acl.resource_type).map_or("UNKNOWN", ResourceType::name),
            OnOneLine(&acl.resource_name),
            PatternType::from_code(acl.pattern_type).map_or("UNKNOWN", PatternType::name),
            OnOneLine(&acl.principal),
            OnOneLine(&acl.host),
            Operation::from_code(acl.operation).map_or("UNKNOWN", Operation::name),
            PermissionType::from_code(acl.permission_type).map_or("UNKNOWN", PermissionType::name),
        )
    }
}

/// The authorizer's configuration.
#[derive(Clone, Debug, Default)]
#[doc(alias = "StandardAuthorizer")]
pub struct Authorizer {
    super_users: BTreeSet<String>,
    allow_everyone_if_no_acl_found: bool,
    has_groups: bool,
    /// Whether Open Policy Agent decides. Stored ACLs then allow nothing.
    ignores_acls: bool,
    trusted: TrustedTopics,
}

/// The result so far of a search through the patterns.
#[derive(Default)]
struct Search<'a> {
    /// Whether only the ACLs of tags can allow the action.
    is_for_tag: bool,
    /// Whether only an ACL with the resource's own name can allow the action.
    needs_name: bool,
    /// Whether some pattern matches the resource, so that `allow.everyone.if.no.acl.found` does not
    /// apply.
    has_matching_pattern: bool,
    allow: Option<&'a Acl>,
    deny: Option<&'a Acl>,
}

impl Authorizer {
    /// The authorizer that a node's configuration names; none if everything is allowed.
    pub fn from_config(config: &Config) -> Option<Self> {
        let users = config.super_users().map(str::to_owned);
        let authorizer = Self::new(users, config.allow_everyone_if_no_acl_found());
        let authorizer = if config.has_opa() {
            Self { ignores_acls: true, ..authorizer }
        } else {
            authorizer.with_groups(config.authorizer_groups_enable())
        };
        let trusted = TrustedTopics::new(
            config.schema_registry_listener().is_some(),
            config.schema_registry_topic(),
            config.audit_log_topic(),
        );
        config.has_authorizer().then_some(authorizer.with_trusted(trusted))
    }

    /// An authorizer with the values of `super.users` and `allow.everyone.if.no.acl.found`.
    pub fn new(super_users: impl IntoIterator<Item = String>, allow_everyone: bool) -> Self {
        Self {
            super_users: super_users.into_iter().collect(),
            allow_everyone_if_no_acl_found: allow_everyone,
            has_groups: false,
            ignores_acls: false,
            trusted: TrustedTopics::default(),
        }
    }

    /// Sets the value of `authorizer.groups.enable`.
    pub fn with_groups(self, has_groups: bool) -> Self {
        Self { has_groups, ..self }
    }

    /// Sets the trusted topics.
    pub fn with_trusted(self, trusted: TrustedTopics) -> Self {
        Self { trusted, ..self }
    }

    /// Whether ACLs for groups and roles apply to their members.
    pub const fn has_groups(&self) -> bool {
        self.has_groups
    }

    /// The groups and roles of a login; `None` if `authorizer.groups.enable` is off. Keep the
    /// result while the ACLs stay the same.
    pub fn membership(&self, image: &Image, who: &Principal, host: &str) -> Option<Membership> {
        self.has_groups.then(|| Membership::new(&image.acls, who, host))
    }

    /// Whether `super.users` has this principal.
    pub fn is_super_user(&self, principal: &str) -> bool {
        self.super_users.contains(principal)
    }

    /// Whether `who` may perform `action`, and why.
    pub fn decide<'a>(&self, image: &'a Image, who: Subject<'a>, action: Action<'_>) -> Rule<'a> {
        if self.is_super_user(who.principal) {
            return Rule::SuperUser;
        }
        // With Open Policy Agent the caller asks the policy instead. Stored ACLs allow nothing.
        if self.ignores_acls {
            return Rule::DefaultDeny;
        }
        // The ACLs are not loaded yet.
        if image.provenance.offset < 0 {
            return Rule::NotReady;
        }

        // A login with groups has a membership, which caches the ACLs that have allowed its
        // frequent actions (`granted`). The cache counts only while the cluster's ACLs are
        // unchanged.
        let granted = who
            .membership
            .filter(|membership| membership.is_for(&image.acls))
            .map(|membership| &membership.granted);
        if let Some(acl) = granted.and_then(|granted| granted.get(action)) {
            return Rule::Acl(acl);
        }

        let rule = self.decide_by_acls(&image.acls, who, action);
        if let Some(granted) = granted
            && let Rule::Acl(acl) = rule
            && rule.is_allowed()
        {
            granted.add(action, acl);
        }
        rule
    }

    fn decide_by_acls<'a>(
        &self,
        acls: &'a AclsImage,
        who: Subject<'_>,
        action: Action<'_>,
    ) -> Rule<'a> {
        let is_for_tag = action.is_for_tag();
        let needs_name =
            self.trusted.is_changed(action.operation, action.resource_type, action.name)
                && !self.administers(acls, who);
        // The default allows neither of the two, so their resource counts as covered from the start.
        let has_matching_pattern = is_for_tag || needs_name;
        let mut search =
            Search { is_for_tag, needs_name, has_matching_pattern, ..Search::default() };
        if let Some(patterns) = acls.patterns(action.resource_type.code()) {
            search.check_matching_patterns(patterns, who, action);
        }
        match search {
            Search { deny: Some(acl), .. } | Search { allow: Some(acl), .. } => Rule::Acl(acl),
            Search { has_matching_pattern: false, .. } if self.allow_everyone_if_no_acl_found => {
                Rule::DefaultAllow
            }
            _ => Rule::DefaultDeny,
        }
    }

    /// Whether Create on the cluster would let `who` create `topic`. As an ACL for all topics does, it
    /// covers a trusted topic only for administrators and nodes.
    pub fn cluster_covers_topic(&self, image: &Image, who: Subject<'_>, topic: &str) -> bool {
        !self.trusted.is_changed(Operation::Create, ResourceType::Topic, topic)
            || self.ignores_acls
            || self.is_super_user(who.principal)
            || self.administers(&image.acls, who)
    }

    /// Whether `who` is an administrator, who could give itself any ACL, or a node.
    fn administers(&self, acls: &AclsImage, who: Subject<'_>) -> bool {
        ADMINISTERING.into_iter().any(|operation| {
            let action =
                Action { operation, resource_type: ResourceType::Cluster, name: CLUSTER_NAME };
            self.decide_by_acls(acls, who, action).is_allowed()
        })
    }

    /// Whether `who` may perform this operation on at least one resource of this kind: some ACL
    /// allows it for a name or a prefix, and no denial covers all of that name or prefix.
    pub fn decide_by_resource_type(
        &self,
        image: &Image,
        who: Subject<'_>,
        operation: Operation,
        resource_type: ResourceType,
    ) -> bool {
        let Some(patterns) = image.acls.patterns(resource_type.code()) else { return false };
        if image.provenance.offset < 0 {
            // The ACLs are not loaded yet.
            return false;
        }
        let denies = |rules: &Rules| has_acl(rules, who, operation, PermissionType::Deny);

        // The wildcard pattern decides for all resources.
        if let Some(wildcard) = patterns.literal(WILDCARD) {
            if denies(wildcard) {
                return false;
            }
            if has_acl(wildcard, who, operation, PermissionType::Allow) {
                return true;
            }
        }

        // Otherwise look for a permission whose whole name or prefix no denial covers.
        let is_denied = |acl: &Acl| {
            let name = &acl.resource_name;
            let is_denied_by_name =
                acl.pattern_type != PREFIXED && patterns.literal(name).is_some_and(denies);
            is_denied_by_name || patterns.prefixes_of(name).any(denies)
        };
        let groups_and_roles = who.membership.into_iter().flat_map(Membership::principals);
        for principal in [who.principal, WILDCARD_PRINCIPAL].into_iter().chain(groups_and_roles) {
            for operation in [operation, Operation::All] {
                let codes = (operation.code(), resource_type.code());
                for (_, acl) in image.acls.for_principal(principal, codes, None) {
                    let allows = acl.permission_type == PermissionType::Allow.code();
                    if allows && matches_host(acl, who.host) && !is_denied(acl) {
                        return true;
                    }
                }
            }
        }
        false
    }

    /// The operations that `who` may perform on a resource, as responses carry them.
    pub fn operations(
        &self,
        image: &Image,
        who: Subject<'_>,
        resource_type: ResourceType,
        name: &str,
    ) -> i32 {
        let allowed = resource_type.operations().iter().copied().filter(|&operation| {
            self.decide(image, who, Action { operation, resource_type, name }).is_allowed()
        });
        bits(allowed)
    }
}

impl<'a> Search<'a> {
    /// Searches the patterns that match the resource's name, until one denies the action: the name
    /// itself, its prefixes, and the wildcard.
    fn check_matching_patterns(
        &mut self,
        patterns: &'a Patterns,
        who: Subject<'_>,
        action: Action<'_>,
    ) {
        if let Some(rules) = patterns.literal(action.name)
            && self.check_pattern(rules, who, action)
        {
            return;
        }
        // The matching prefixes borrow from the ACL patterns, not from the name that is looked up.
        let mut prefixes = patterns.prefixes_of(action.name);
        if prefixes.any(|rules| self.check_pattern(rules, who, action)) {
            return;
        }
        if let Some(rules) = patterns.literal(WILDCARD) {
            self.check_pattern(rules, who, action);
        }
    }

    /// Considers the ACLs of one pattern that matches the resource: first those of the principal
    /// itself, then those of its groups and roles. Notes an ACL that applies in `self.allow` or
    /// `self.deny`. Returns `true` at a denial, which ends the search.
    fn check_pattern(&mut self, rules: &'a Rules, who: Subject<'_>, action: Action<'_>) -> bool {
        // Some pattern matches the resource, so `allow.everyone.if.no.acl.found` does not apply.
        self.has_matching_pattern = true;
        let allowed_before = self.allow;
        // These are the ACLs of the principal, and those of `User:*`.
        for acl in acls_for_principal(rules, who.principal) {
            if !matches_host(acl, who.host) || !covers_operation(acl, action.operation) {
                continue;
            }
            if acl.permission_type == PermissionType::Allow.code() {
                self.allow = Some(acl);
            } else {
                self.deny = Some(acl);
                return true;
            }
        }

        let through_membership = who.membership.and_then(|membership| {
            membership.find(rules, |acl| covers_operation(acl, action.operation))
        });
        match through_membership {
            Some(acl) if acl.permission_type == PermissionType::Allow.code() => {
                self.allow = self.allow.or(Some(acl));
            }
            // A denial, or no ACL at all.
            denial => self.deny = denial,
        }

        // Reading `/tags/…` reveals masked fields, and needs an ACL that names tags. A pattern such
        // as `*` matches that name too, so its permission is taken back.
        if self.is_for_tag && self.allow.is_some_and(|acl| !acl.is_about_masked_fields()) {
            self.allow = allowed_before;
        }
        if self.needs_name && self.allow.is_some_and(|acl| acl.resource_name != action.name) {
            self.allow = allowed_before;
        }
        self.deny.is_some()
    }
}

/// Whether `rules` have an ACL with this `permission` for exactly this operation or for `ALL`,
/// which applies to `who` directly or through a group or a role.
fn has_acl(
    rules: &Rules,
    who: Subject<'_>,
    operation: Operation,
    permission: PermissionType,
) -> bool {
    let is_relevant = |acl: &Acl| {
        acl.permission_type == permission.code()
            && (acl.operation == operation.code() || acl.operation == Operation::All.code())
    };
    acls_for_principal(rules, who.principal)
        .any(|acl| matches_host(acl, who.host) && is_relevant(acl))
        || who.membership.is_some_and(|membership| membership.find(rules, is_relevant).is_some())
}

/// The ACLs of `principal` and those of the wildcard principal, in order.
fn acls_for_principal<'a>(rules: &'a Rules, principal: &str) -> impl Iterator<Item = &'a Acl> {
    let for_principal = rules.about(principal);
    let for_wildcard = rules.about(WILDCARD_PRINCIPAL);
    let (first, second) = match principal.cmp(WILDCARD_PRINCIPAL) {
        std::cmp::Ordering::Less => (for_principal, for_wildcard),
        std::cmp::Ordering::Equal => (for_principal, &for_wildcard[..0]),
        std::cmp::Ordering::Greater => (for_wildcard, for_principal),
    };
    first.iter().chain(second).map(|acl| &**acl)
}

/// Whether the ACL's host is `host`, the wildcard, or a range that contains `host`.
pub(crate) fn matches_host(acl: &Acl, host: &str) -> bool {
    acl.host == WILDCARD || acl.host == host || (acl.host.contains('/') && is_in_range(acl, host))
}

fn is_in_range(acl: &Acl, host: &str) -> bool {
    let Ok(range) = cidr::Range::parse(&acl.host) else { return false };
    host.parse().is_ok_and(|address| range.contains(address))
}

/// Whether the ACL applies to `operation`, directly or by implication.
fn covers_operation(acl: &Acl, operation: Operation) -> bool {
    use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
    if acl.operation == operation.code() || acl.operation == All.code() {
        return true;
    }
    if acl.permission_type != PermissionType::Allow.code() {
        return false;
    }
    match operation {
        Describe => {
            [Read, Write, Delete, Alter].iter().any(|implying| implying.code() == acl.operation)
        }
        DescribeConfigs => acl.operation == AlterConfigs.code(),
        _ => false,
    }
}
