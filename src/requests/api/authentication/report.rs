//! Reports the outcome of a login to the log, the metrics and the audit log, for listeners of any protocol.

use std::fmt::Display;
use std::sync::Arc;

use crate::api::context::Context;
use vltava_network::sasl::Failure;
use vltava_observers::audit::Event;
use vltava_protocol::principal::Principal;
use vltava_protocol::text::OnOneLine;

/// The details of one login attempt, for reporting.
pub(in crate::api) struct Attempt<'a> {
    pub(in crate::api) listener: &'a Arc<str>,
    pub(in crate::api) peer: &'a dyn Display,
    /// The address of the peer, as ACLs write it.
    pub(in crate::api) host: &'a str,
    pub(in crate::api) mechanism: &'a str,
}

impl Attempt<'_> {
    /// Reports the attempt, which has authenticated a principal or has failed. A temporary failure
    /// is not counted as a failed login in the metrics.
    pub(in crate::api) fn report(&self, context: &Context, outcome: Result<&Principal, &Failure>) {
        let Self { listener, peer, host, mechanism } = *self;
        match outcome {
            Ok(principal) => {
                let groups = principal.groups().principals();
                let principal = OnOneLine(principal.as_str());
                tracing::debug!(%listener, %peer, mechanism, %principal, ?groups, "logged in");
                context.metrics.authentication.succeeded(listener);
            }
            Err(failure) => {
                let why = &failure.logged;
                tracing::info!(%listener, %peer, mechanism, why, "login failed");
                if !failure.is_temporary {
                    context.metrics.authentication.failed(listener);
                }
            }
        }

        let is_allowed = outcome.is_ok();
        let Some(audit) = &context.audit else { return };
        // A login is about no resource.
        let resource_name = "";
        if !audit.wants(is_allowed, resource_name) {
            return;
        }

        audit.record(Event {
            timestamp: context.clock.now(),
            node: context.node_id,
            event: "authentication",
            result: Event::result(is_allowed),
            principal: outcome.map(Principal::as_str).unwrap_or_default().to_owned(),
            host: host.to_owned(),
            listener: listener.to_string(),
            request: mechanism.to_owned(),
            reason: outcome.err().map(|failure| failure.logged.clone()).unwrap_or_default(),
            groups: outcome
                .map(|principal| principal.groups().principals().join(", "))
                .unwrap_or_default(),
            ..Event::default()
        });
    }
}
