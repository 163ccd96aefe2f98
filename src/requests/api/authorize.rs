//! Permission checks for handlers, and the audit log. Without an authorizer everything is allowed, at the cost of one
//! branch. The decisions are made in `security`, or by a [`policy`](super::policy).

use std::collections::BTreeSet;
use std::sync::Arc;

use super::context::{Call, Context};
use super::decision::Decision;
use super::permissions::{AuditLevel, Permission};
use super::refusals;
use vltava_metadata::Image;
use vltava_observers::audit::{Event, Kind};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::text::OnOneLine;
use vltava_protocol::types::Millis;
use vltava_runtime::turns::pause_if_due;
use vltava_security::authorizer::{Action, Authorizer, Rule, Subject};
pub use vltava_security::cidr::java_host_address;
use vltava_security::vocabulary::{CLUSTER_NAME, Operation, ResourceType, bits};

/// The log target of decisions, named like Kafka's logger: denials at info, grants at debug, probes at trace.
pub(super) const AUDIT: &str = "kafka.authorizer.logger";

/// How long a waiting request relies on a decision of a policy, whose changes a node is not told of.
const POLICY_DECISION_MS: Millis = 5_000;

/// What the permissions of a request were checked against. A request that waits for records must
/// not get those that are written after its permission was taken away.
pub(super) enum Rights {
    /// The node has no authorizer.
    All,
    /// The ACLs of this image.
    Acls(Arc<Image>),
    /// The policy at this time of the monotonic clock.
    Policy(Millis),
}

impl Rights {
    /// Whether a check of the caller's permissions could have another result by now.
    pub(super) fn may_have_changed(&self, call: &Call) -> bool {
        match self {
            Self::All => false,
            Self::Acls(image) => !image.acls.is_unchanged(&call.context.image.load().acls),
            Self::Policy(at_ms) => call.context.clock.monotonic() - at_ms > POLICY_DECISION_MS,
        }
    }
}

impl Call {
    /// What permissions are checked against now. Call this before the checks.
    pub(super) fn rights(&self) -> Rights {
        if !self.has_authorizer() {
            Rights::All
        } else if self.context.policy.is_some() {
            Rights::Policy(self.context.clock.monotonic())
        } else {
            Rights::Acls(self.context.image())
        }
    }

    /// Calls `decide` with the current metadata, and with the caller's principal, groups and roles.
    fn with_subject<T>(
        &self,
        authorizer: &Authorizer,
        decide: impl FnOnce(&Image, Subject<'_>) -> T,
    ) -> T {
        let image = self.context.image.load();
        let host = self.session.host.as_str();
        let membership = self.session.authentication.membership(authorizer, &image, host);
        let principal = self.session.principal().as_str();
        decide(&image, Subject { principal, host, membership: membership.as_deref() })
    }

    /// Whether the node checks permissions at all.
    pub(crate) fn has_authorizer(&self) -> bool {
        self.context.authorizer.is_some()
    }

    /// Fails with a message for the client if ACLs have no effect on this node. `missing` is
    /// Kafka's message for a node without an authorizer.
    pub(crate) fn check_has_acls(&self, missing: &'static str) -> Result<(), &'static str> {
        if self.context.policy.is_some() {
            return Err(
                "Open Policy Agent decides about permissions, so ACLs have no effect: change its policy.",
            );
        }
        if self.has_authorizer() { Ok(()) } else { Err(missing) }
    }

    /// Whether the caller has the given permission for `name`.
    pub(crate) fn may(&self, permission: &Permission, name: &str) -> Decision<bool> {
        self.may_with_references(permission, name, 1)
    }

    /// Like `may`, for a resource that the request names `references` times. The number is only
    /// reported, as Kafka's `resourceRefCount`.
    pub(crate) fn may_with_references(
        &self,
        permission: &Permission,
        name: &str,
        references: usize,
    ) -> Decision<bool> {
        let Some(authorizer) = &self.context.authorizer else { return Decision::Known(true) };
        if let Some(policy) = &self.context.policy {
            return self.may_by_policy(policy, permission, Some(name), references);
        }

        let action = Action {
            operation: permission.operation,
            resource_type: permission.resource_type,
            name,
        };
        Decision::Known(self.with_subject(authorizer, |image, subject| {
            let rule = authorizer.decide(image, subject, action);
            self.audit(permission, subject, action, references, &rule);
            rule.is_allowed()
        }))
    }

    /// Asks the policy server, if there is one, about many resources at once, so that the checks
    /// that follow need not wait one by one. Each name comes with the number of its references.
    pub(crate) async fn prefetch_decisions<'a>(
        &self,
        permission: &Permission,
        names: impl Iterator<Item = (&'a str, usize)>,
    ) {
        if let Some(policy) = &self.context.policy {
            Box::pin(self.ask_ahead(policy, permission, names)).await;
        }
    }

    /// Returns the names for which the caller lacks the permission.
    pub(crate) async fn denied<'a>(
        &self,
        permission: &Permission,
        names: impl Iterator<Item = &'a str> + Clone,
    ) -> BTreeSet<String> {
        let mut denied = BTreeSet::new();
        if self.has_authorizer() {
            self.prefetch_decisions(permission, names.clone().map(|name| (name, 1))).await;
            for name in names {
                pause_if_due().await;
                if !self.may(permission, name).await {
                    denied.insert(name.to_owned());
                }
            }
        }
        denied
    }

    /// Returns the topics that the caller may not create. That right is given on the cluster, or on
    /// each topic.
    pub async fn not_creatable<'a>(
        &self,
        on_cluster: &Permission,
        on_topic: &Permission,
        names: impl Iterator<Item = &'a str>,
    ) -> BTreeSet<String> {
        let Some(authorizer) = &self.context.authorizer else { return BTreeSet::new() };
        let mut names = Vec::from_iter(names);
        if self.may_cluster(on_cluster).await {
            self.with_subject(authorizer, |image, subject| {
                names.retain(|name| !authorizer.cluster_covers_topic(image, subject, name));
            });
        }
        self.denied(on_topic, names.iter().copied()).await
    }

    /// Whether the caller has the permission for each of `names`.
    pub(crate) async fn may_each<'a>(
        &self,
        permission: &Permission,
        names: impl Iterator<Item = &'a str>,
    ) -> bool {
        for name in names {
            if !self.may(permission, name).await {
                return false;
            }
        }
        true
    }

    /// Whether the caller has the given permission for the cluster.
    pub(crate) fn may_cluster(&self, permission: &Permission) -> Decision<bool> {
        self.may(permission, CLUSTER_NAME)
    }

    /// Fails with the permission's error code if the caller lacks the permission for `name`.
    pub fn check(&self, permission: &Permission, name: &str) -> Decision<Result<(), ErrorCode>> {
        let error = permission.error;
        self.may(permission, name).map(move |may| if may { Ok(()) } else { Err(error) })
    }

    /// Fails with the permission's error code if the caller lacks the permission for the cluster.
    pub fn check_cluster(&self, permission: &Permission) -> Decision<Result<(), ErrorCode>> {
        self.check(permission, CLUSTER_NAME)
    }

    /// Like `check_cluster`, but the error has a message.
    pub(crate) async fn check_cluster_with_message(
        &self,
        permission: &Permission,
    ) -> Result<(), ApiError> {
        self.check_cluster(permission)
            .await
            .map_err(|code| ApiError::new(code, permission.refusal()))
    }

    /// Whether the caller may have the permission for any resource at all.
    pub(crate) async fn may_any(&self, permission: &Permission) -> bool {
        // Kafka checks for a grant to all resources with a name that no rule is made for.
        const UNMATCHED_NAME: &str = "hardcode";
        let Some(authorizer) = &self.context.authorizer else { return true };
        if let Some(policy) = &self.context.policy {
            return self.may_by_policy(policy, permission, None, 0).await;
        }

        // These checks only probe and are not the final decision, so a denial is not logged as one.
        let probe = Permission { audit: AuditLevel::Probe, ..*permission };
        if self.may_with_references(&probe, UNMATCHED_NAME, 0).await {
            return true;
        }
        let is_allowed = self.with_subject(authorizer, |image, subject| {
            authorizer.decide_by_resource_type(
                image,
                subject,
                permission.operation,
                permission.resource_type,
            )
        });
        // Kafka logs nothing here, although the client gets an error that names no resource.
        is_allowed || self.audited(permission, "", 0, &Rule::DefaultDeny)
    }

    /// The operations that the caller may do on a resource, as bits (KIP-430).
    pub(crate) fn operations(&self, resource_type: ResourceType, name: &str) -> Decision<i32> {
        if let Some(policy) = &self.context.policy {
            return self.operations_by_policy(policy, resource_type, name);
        }
        Decision::Known(match &self.context.authorizer {
            None => bits(resource_type.operations().iter().copied()),
            Some(authorizer) => self.with_subject(authorizer, |image, subject| {
                authorizer.operations(image, subject, resource_type, name)
            }),
        })
    }

    /// The operations that the caller may do on the cluster, as bits. Returns 0 if the caller lacks
    /// `permission`.
    pub(crate) async fn cluster_operations(&self, permission: &Permission) -> i32 {
        if self.may_cluster(permission).await {
            self.operations(ResourceType::Cluster, CLUSTER_NAME).await
        } else {
            0
        }
    }

    /// Logs a decision that `rule` has made without ACLs. Returns whether the action is allowed.
    pub(super) fn audited(
        &self,
        permission: &Permission,
        name: &str,
        references: usize,
        rule: &Rule<'_>,
    ) -> bool {
        let principal = self.session.principal().as_str();
        let host = self.session.host.as_str();
        let subject = Subject { principal, host, membership: None };
        let action = Action {
            operation: permission.operation,
            resource_type: permission.resource_type,
            name,
        };
        self.audit(permission, subject, action, references, rule);
        rule.is_allowed()
    }

    /// Writes a decision to the audit topic and to the authorizer's log.
    fn audit(
        &self,
        permission: &Permission,
        subject: Subject<'_>,
        action: Action<'_>,
        references: usize,
        rule: &Rule<'_>,
    ) {
        let line = AuditLine {
            subject,
            listener: &self.session.listener,
            client_id: self.client_id.as_deref().unwrap_or_default(),
            request: permission.api.name(),
            action,
            references,
            rule,
            needs: if rule.is_allowed() { None } else { permission.needs() },
        };
        line.report(&self.context, permission.audit);
    }
}

/// An authorization decision. It is displayed as a line of the authorizer's log, in Kafka's format.
pub struct AuditLine<'a> {
    /// Who has sent the request.
    pub subject: Subject<'a>,
    /// The listener at which it has arrived.
    pub listener: &'a str,
    pub client_id: &'a str,
    /// The name of its API.
    pub request: &'a str,
    /// What was checked.
    pub action: Action<'a>,
    /// How often the request names the resource.
    pub references: usize,
    /// The rule that has decided.
    pub rule: &'a Rule<'a>,
    /// The permission that a refused client should be given, if `action` does not say it.
    pub needs: Option<&'a str>,
}

impl AuditLine<'_> {
    /// Writes the decision to the authorizer's log and to the audit topic.
    pub fn report(&self, context: &Context, level: AuditLevel) {
        if self.rule.is_allowed() {
            tracing::debug!(target: AUDIT, "{self}");
            // Allowed requests between nodes are routine, and very frequent.
            if let Some(audit) = &context.audit
                && self.action.operation != Operation::ClusterAction
                && audit.wants(self.rule.is_allowed(), self.action.name)
            {
                audit.record(self.event(context));
            }
            return;
        }

        // A probe only finds out what the caller may do: its denial fails no request.
        if level == AuditLevel::Probe {
            return tracing::trace!(target: AUDIT, "{self}");
        }
        let log = || tracing::info!(target: AUDIT, "{self}");
        if refusals::report(context, self.event(context), log) == refusals::Outcome::Counted {
            tracing::debug!(target: AUDIT, "{self}");
        }
    }

    /// A further permission helps only where ACLs decide, and none of them denies the request.
    fn helpful_permission(&self) -> Option<&str> {
        if *self.rule == Rule::DefaultDeny { self.needs } else { None }
    }

    fn event(&self, context: &Context) -> Event {
        let event = Event {
            timestamp: context.clock.now(),
            node: context.node_id,
            event: Kind::Authorization,
            result: Event::result(self.rule.is_allowed()),
            principal: self.subject.principal.to_owned(),
            host: self.subject.host.to_owned(),
            listener: self.listener.to_owned(),
            client_id: self.client_id.to_owned(),
            request: self.request.to_owned(),
            operation: self.action.operation.name(),
            needs: self.helpful_permission().unwrap_or_default().to_owned(),
            resource: format!("{}:{}", self.action.resource_type.spelled(), self.action.name),
            ..Event::default()
        };
        event.decided_by(self.subject, self.rule)
    }
}

impl std::fmt::Display for AuditLine<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Subject { principal, host, .. } = self.subject;
        let verdict = if self.rule.is_allowed() { "Allowed" } else { "Denied" };
        write!(
            f,
            "Principal = {} is {verdict} operation = {} from host = {host} on resource = {}:LITERAL:{} \
             for request = {} with resourceRefCount = {} based on rule {}",
            OnOneLine(principal),
            self.action.operation.name(),
            self.action.resource_type.spelled(),
            OnOneLine(self.action.name),
            self.request,
            self.references,
            self.rule,
        )?;
        if let Some(through) = self.subject.through(self.rule) {
            write!(f, " through {}", OnOneLine(&through))?;
        }
        if let Some(needs) = self.helpful_permission() {
            write!(f, "; it needs {needs}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_inject_log_lines() {
        let line = |principal, name| {
            let permission = &crate::api::permissions::PRODUCE;
            let operation = permission.operation;
            let resource_type = permission.resource_type;
            AuditLine {
                subject: Subject { principal, host: "10.0.0.1", membership: None },
                listener: "",
                client_id: "",
                request: permission.api.name(),
                needs: permission.needs(),
                action: Action { operation, resource_type, name },
                references: 1,
                rule: &Rule::DefaultDeny,
            }
            .to_string()
        };
        assert_eq!(
            line("User:a\nb", "t\n\u{1b}[2KPrincipal = User:b"),
            "Principal = User:a\\nb is Denied operation = WRITE from host = 10.0.0.1 on resource = \
             Topic:LITERAL:t\\n\\u{1b}[2KPrincipal = User:b for request = Produce with resourceRefCount = 1 based on \
             rule DefaultDeny"
        );
    }

    #[test]
    fn addresses_are_formatted_as_in_java() {
        let host = |text: &str| java_host_address(text.parse().expect("an address"));
        assert_eq!(host("127.0.0.1"), "127.0.0.1");
        assert_eq!(host("::ffff:10.0.0.1"), "10.0.0.1");
        assert_eq!(host("::1"), "0:0:0:0:0:0:0:1");
        assert_eq!(host("2001:db8::a:0:1"), "2001:db8:0:0:0:a:0:1");
    }
}
