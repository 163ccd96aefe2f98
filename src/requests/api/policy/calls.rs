//! Turns the permission checks of a request into questions for the policy.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{AT_ONCE, Key, Policy, Verdict};
use crate::api::context::Call;
use crate::api::decision::Decision;
use crate::api::permissions::{AuditLevel, Permission};
use vltava_metadata::masks;
use vltava_protocol::types::host_port;
use vltava_protocol::wire::api_key::ApiKey;
use vltava_runtime::turns::pause_if_due;
use vltava_security::authorizer::Rule;
use vltava_security::opa::{self, HTTP, Header, Question, Sender};
use vltava_security::vocabulary::{Operation, ResourceType, bits};

/// The question for a check of `permission` on `name`, or without a name on any resource.
fn question<'a>(permission: &Permission, name: Option<&'a str>, references: usize) -> Question<'a> {
    // Kafka logs it when these APIs hide a resource.
    const LOGGED: [ApiKey; 5] = [
        ApiKey::DescribeTransactions,
        ApiKey::ListTransactions,
        ApiKey::ConsumerGroupDescribe,
        ApiKey::ShareGroupDescribe,
        ApiKey::StreamsGroupDescribe,
    ];
    Question {
        operation: permission.operation,
        resource_type: permission.resource_type,
        name,
        references,
        log_if_allowed: true,
        log_if_denied: permission.audit == AuditLevel::Decisive || LOGGED.contains(&permission.api),
    }
}

impl Call {
    /// Whether Kafka would check this request on the controller's listener, and not on this broker's.
    fn is_forwarded(&self) -> bool {
        self.api.is_forwardable() && !self.session.is_on_controller_listener()
    }

    /// Whether Kafka's broker also asks on the client's listener, before it forwards the request.
    fn is_asked_twice(&self, question: &Question<'_>) -> bool {
        let is_asked_early = matches!(
            (question.operation, question.resource_type),
            (Operation::AlterConfigs, ResourceType::Cluster) | (Operation::CreateTokens, _)
        );
        is_asked_early && self.api != ApiKey::AlterClientQuotas && self.is_forwarded()
    }

    /// The listener that the policy sees. `controller_listener` is set if Kafka would check the
    /// request there.
    fn shown_listener<'a>(&'a self, controller_listener: Option<&'a str>) -> &'a str {
        if self.session.is_on_behalf {
            HTTP
        } else {
            controller_listener.unwrap_or(&self.session.listener)
        }
    }

    /// The key of `question` from this caller in the policy's cache.
    fn policy_key(&self, policy: &Policy, question: &Question<'_>, is_forwarded: bool) -> Key {
        let login = self.session.authentication.login_key(policy);
        let controller_listener =
            is_forwarded.then(|| self.context.config.load().controller_listener_name());
        let listener = self.shown_listener(controller_listener.as_deref());
        let client_id = self.client_id.as_deref().unwrap_or_default();
        policy.key(login, [self.session.host.as_str(), listener, client_id], question)
    }

    /// The JSON for `question` from this caller, as Kafka's plug-in would send it. With
    /// `as_if_forwarded`, the request looks as it would on the controller's listener.
    fn policy_input(&self, question: &Question<'_>, as_if_forwarded: bool) -> String {
        let session = &self.session;
        let config = self.context.config.load();
        let controller_listener = as_if_forwarded.then(|| config.controller_listener_name());
        let listener = self.shown_listener(controller_listener.as_deref());
        // A request on behalf of an HTTP client has no security protocol of Kafka.
        let protocol = if session.is_on_behalf { None } else { config.security_protocol(listener) };
        let local_address = config
            .listeners()
            .iter()
            .find(|endpoint| *endpoint.name == *session.listener)
            .map(|endpoint| host_port(&endpoint.host, endpoint.port))
            .unwrap_or_default();
        // The envelope of a forwarded request does not carry the client's software.
        let is_direct = !as_if_forwarded && !session.is_forwarded();
        let software = if is_direct { session.software.get() } else { None };

        let sender = Sender {
            principal: &session.authentication.with_groups(),
            has_groups: config.authorizer_groups_enable(),
            host: &session.host,
            listener,
            security_protocol: protocol.map_or(HTTP, |protocol| protocol.name()),
            // In the form of Kafka's connection ids, with zeros for its thread and its counter.
            connection_id: &format!("{local_address}-{}:{}-0-0", session.host, session.peer.port()),
            software: software.map(|(name, version)| (name.as_str(), version.as_str())),
            client_id: self.client_id.as_deref().unwrap_or_default(),
            header: Header {
                version: self.api.request_header_version(self.version),
                api_key: self.api.code(),
                api_version: self.version,
                correlation_id: self.correlation_id,
            },
        };
        opa::input(&sender, question)
    }

    fn is_super_user(&self) -> bool {
        let principal = self.session.principal().as_str();
        self.context
            .authorizer
            .as_ref()
            .is_some_and(|authorizer| authorizer.is_super_user(principal))
    }

    /// Asks the policy `question` for this caller, on the listeners on which Kafka would ask it.
    /// The verdict is the rule that decides, or `None` if there is no answer.
    fn ask(&self, policy: &Arc<Policy>, question: &Question<'_>) -> Decision<Verdict> {
        if self.is_super_user() {
            return Decision::Known(Some(Rule::SuperUser));
        }
        // `is_forwarded` makes the question look as if it came from the controller's listener.
        let ask_as = |is_forwarded: bool| {
            let key = self.policy_key(policy, question, is_forwarded);
            policy.ask(key, question, || self.policy_input(question, is_forwarded))
        };

        if question.operation == Operation::ClusterAction {
            // `AllowOnError` allows everything while the policy server is down. But a follower gets
            // masked fields in clear, so while any topic has masks, that counts as no answer.
            let context = self.context.clone();
            return ask_as(self.is_forwarded()).map(move |verdict| match verdict {
                Some(Rule::AllowOnError)
                    if masks::masked_topics(&context.image()).next().is_some() =>
                {
                    None
                }
                verdict => verdict,
            });
        }

        if !self.is_asked_twice(question) {
            return ask_as(self.is_forwarded());
        }
        // Kafka's plug-in would be asked on the client's listener, and again on the controller's
        // after forwarding. Both answers must allow it.
        let is_forwarded = true;
        let first = ask_as(!is_forwarded);
        let second = ask_as(is_forwarded);
        Decision::Asked(Box::pin(async move {
            match first.await {
                Some(rule) if rule.is_allowed() => second.await,
                other => other,
            }
        }))
    }

    /// Waits for the rule that decides. If there is no decision, this never returns: it sets
    /// `is_undecided`, upon which the connection is closed.
    async fn wait_for_rule(&self, policy: &Policy, verdict: Decision<Verdict>) -> Rule<'static> {
        if let Some(rule) = verdict.await {
            return rule;
        }
        policy.count(None);
        if let Some(is_undecided) = &self.is_undecided {
            is_undecided.store(true, Ordering::Relaxed);
        }
        std::future::pending().await
    }

    /// Asks whether the caller has the permission for `name`, or without a name for any resource.
    /// The decision is counted in the metrics, and written to the audit log.
    ///
    /// `references` is how often the request names the resource, which is only reported.
    pub(in crate::api) fn may_by_policy(
        &self,
        policy: &Arc<Policy>,
        permission: &Permission,
        name: Option<&str>,
        references: usize,
    ) -> Decision<bool> {
        let verdict = self.ask(policy, &question(permission, name, references));
        let name = name.unwrap_or_default();
        if let Decision::Known(Some(deciding_rule)) = verdict {
            policy.count(Some(deciding_rule));
            let is_allowed = self.audited(permission, name, references, &deciding_rule);
            return Decision::Known(is_allowed);
        }

        // Either the server is being asked, or it is already known that there will be no verdict.
        // Without a verdict `wait_for_rule` never returns, and the connection is closed. The future
        // must own what it uses.
        let call = self.copy();
        let policy = policy.clone();
        let permission = *permission;
        let name = name.to_owned();
        Decision::Asked(Box::pin(async move {
            let deciding_rule = call.wait_for_rule(&policy, verdict).await;
            policy.count(Some(deciding_rule));
            call.audited(&permission, &name, references, &deciding_rule)
        }))
    }

    /// Like `may`, for a caller that cannot wait. Returns `None` while the policy is being asked,
    /// and the caller tries again later.
    pub(in crate::api) fn may_now(&self, permission: &Permission, name: &str) -> Option<bool> {
        let Some(policy) = &self.context.policy else { return self.may(permission, name).known() };
        let question = question(permission, Some(name), 1);
        let key = self.policy_key(policy, &question, self.is_forwarded());
        let now = policy.clock.monotonic();
        let recent = policy.state.lock().cache.recent(key, now).map(Rule::Policy);

        let rule = self.ask(policy, &question).known().flatten().or(recent)?;
        policy.count(Some(rule));
        Some(self.audited(permission, name, 1, &rule))
    }

    /// Asks about many resources, some at a time, so that their checks find the answers in the cache.
    pub(in crate::api) async fn ask_ahead<'a>(
        &self,
        policy: &Arc<Policy>,
        permission: &Permission,
        names: impl Iterator<Item = (&'a str, usize)>,
    ) {
        let room = if self.is_super_user() { 0 } else { policy.state.lock().cache.room_ahead() };
        let mut pending = std::collections::VecDeque::new();
        for (name, references) in names.take(room) {
            match self.ask(policy, &question(permission, Some(name), references)) {
                Decision::Known(Some(_)) => pause_if_due().await,
                verdict => pending.push_back(verdict),
            }
            if pending.len() == AT_ONCE
                && let Some(first) = pending.pop_front()
            {
                self.wait_for_rule(policy, first).await;
            }
        }
        for verdict in pending {
            self.wait_for_rule(policy, verdict).await;
        }
    }

    /// The operations that the policy allows on a resource, as bits (KIP-430). All questions are
    /// sent before any answer is awaited.
    pub(in crate::api) fn operations_by_policy(
        &self,
        policy: &Arc<Policy>,
        resource_type: ResourceType,
        name: &str,
    ) -> Decision<i32> {
        let verdicts: Vec<_> = resource_type
            .operations()
            .iter()
            .map(|&operation| {
                let question = Question {
                    operation,
                    resource_type,
                    name: Some(name),
                    references: 1,
                    log_if_allowed: false,
                    log_if_denied: false,
                };
                (operation, self.ask(policy, &question))
            })
            .collect();

        // The future must own what it uses. If a question gets no answer, `wait_for_rule` never
        // returns, and the connection is closed.
        let call = self.copy();
        let policy = policy.clone();
        Decision::Asked(Box::pin(async move {
            let mut allowed = Vec::new();
            for (operation, verdict) in verdicts {
                if call.wait_for_rule(&policy, verdict).await.is_allowed() {
                    allowed.push(operation);
                }
            }
            bits(allowed)
        }))
    }
}
