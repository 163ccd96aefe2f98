//! The permissions of HTTP clients where Open Policy Agent decides.
//!
//! The registry evaluates a request without waiting. So an attempt notes the decisions that it lacks, its outcome is
//! dropped, and the request is evaluated again once the policy has answered.

use std::sync::Arc;

use crate::effort::CLIENT_ID;
use crate::{Asked, Caller};
use vltava_registry::Answer;
use vltava_requests::api::authorize::java_host_address;
use vltava_requests::api::context::Context;
use vltava_requests::api::decision::Decision;
use vltava_requests::api::policy::{AT_ONCE, Key, Policy, Verdict};
use vltava_security::authorizer::{Action, Rule};
use vltava_security::opa::{self, HTTP, Question, Sender};

/// An HTTP client as the policy knows it.
pub(crate) struct Asker<'a> {
    policy: &'a Arc<Policy>,
    caller: &'a Caller,
    host: String,
    client_id: &'a str,
    login: Key,
    has_groups: bool,
}

/// The response to a request whose permissions are unknown.
pub(crate) fn undecided() -> Answer {
    Answer::error(50002, "Open Policy Agent gives no decision right now: try again")
}

impl<'a> Asker<'a> {
    /// Returns `None` unless a policy decides about `caller`. It does not for super users.
    pub(crate) fn new(
        context: &'a Context,
        caller: &'a Caller,
        client_id: &'a str,
    ) -> Option<Self> {
        let policy = context.policy.as_ref()?;
        if context.authorizer.as_ref()?.is_super_user(caller.principal.as_str()) {
            return None;
        }
        let host = java_host_address(caller.address);
        let login = policy.login_key(&caller.principal);
        let has_groups = context.config.load().authorizer_groups_enable();
        Some(Self { policy, caller, host, client_id, login, has_groups })
    }

    fn key(&self, question: &Question<'_>) -> Key {
        self.policy.key(self.login, [self.host.as_str(), HTTP, self.client_id], question)
    }

    pub(crate) fn ask(&self, action: Action<'_>) -> Decision<Verdict> {
        let question = Question::from_action(action);
        let sender = Sender::over_http(&self.caller.principal, &self.host, self.client_id);
        let sender = Sender { has_groups: self.has_groups, ..sender };
        self.policy.ask(self.key(&question), &question, || opa::input(&sender, &question))
    }

    /// Returns the policy's decision if it is at hand. Otherwise `call` notes that it is needed.
    pub(crate) fn known(&self, call: &Asked, action: Action<'_>) -> Option<Rule<'static>> {
        let Action { operation, resource_type, name } = action;
        let mut verdicts = call.verdicts.lock();
        *verdicts
            .entry((operation, resource_type, name.to_owned()))
            .or_insert_with(|| self.policy.fresh(self.key(&Question::from_action(action))))
    }
}

/// Asks Open Policy Agent for the decisions that earlier evaluations of `call` needed but did not
/// have. These are the entries of `call.verdicts` without a value. Returns whether there were any,
/// in which case the request must be evaluated again. The error is the HTTP response for the case
/// that the agent gives no decision.
pub(crate) async fn ask_policy(call: &Asked, context: &Context) -> Result<bool, Answer> {
    let Some(asker) = Asker::new(context, &call.caller, CLIENT_ID) else { return Ok(false) };
    let undecided_keys: Vec<_> = {
        let verdicts = call.verdicts.lock();
        verdicts
            .iter()
            .filter(|(_, verdict)| verdict.is_none())
            .map(|(key, _)| key.clone())
            .collect()
    };

    for batch in undecided_keys.chunks(AT_ONCE) {
        // Start all questions of a batch before waiting for any.
        let asked = batch.iter().map(|(operation, resource_type, name)| {
            asker.ask(Action { operation: *operation, resource_type: *resource_type, name })
        });
        let pending: Vec<_> = asked.collect();
        for (key, verdict) in batch.iter().zip(pending) {
            let Some(rule) = verdict.await else {
                // Count the request as undecided in the policy's metrics.
                asker.policy.count(None);
                return Err(undecided());
            };
            call.verdicts.lock().insert(key.clone(), Some(rule));
        }
    }
    Ok(!undecided_keys.is_empty())
}
