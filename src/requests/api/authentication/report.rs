//! Reports the outcome of a login to the log, the metrics and the audit log, for listeners of any protocol.

use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;

use crate::api::authorize::java_host_address;
use crate::api::context::Context;
use crate::api::refusals;
use vltava_network::sasl::Failure;
use vltava_observers::audit::{Event, Kind};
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
        let event = || Event {
            timestamp: context.clock.now(),
            node: context.node_id,
            event: Kind::Authentication,
            result: Event::result(outcome.is_ok()),
            host: host.to_owned(),
            listener: listener.to_string(),
            request: mechanism.to_owned(),
            ..Event::default()
        };

        match outcome {
            Ok(login) => {
                let groups = login.groups().principals();
                let principal = OnOneLine(login.as_str());
                tracing::debug!(%listener, %peer, mechanism, %principal, ?groups, "logged in");
                context.metrics.authentication.succeeded(listener);

                // A login is about no resource.
                let resource_name = "";
                if let Some(audit) = &context.audit
                    && audit.wants(outcome.is_ok(), resource_name)
                {
                    let principal = login.as_str().to_owned();
                    audit.record(Event { principal, groups: groups.join(", "), ..event() });
                }
            }
            Err(failure) => {
                let why = &failure.logged;
                refusals::report(context, Event { reason: why.clone(), ..event() }, || {
                    tracing::info!(%listener, %peer, mechanism, why, "login failed");
                });
                if !failure.is_temporary {
                    context.metrics.authentication.failed(listener);
                }
            }
        }
    }
}

/// Reports a failed handshake of TLS to the log.
pub(crate) fn report_handshake(context: &Context, listener: &str, peer: SocketAddr, why: &str) {
    let is_allowed = false;
    let refusal = Event {
        timestamp: context.clock.now(),
        node: context.node_id,
        event: Kind::Handshake,
        result: Event::result(is_allowed),
        host: java_host_address(peer.ip()),
        listener: listener.to_owned(),
        request: "TLS".to_owned(),
        reason: why.to_owned(),
        ..Event::default()
    };
    refusals::report(context, refusal, || {
        tracing::info!(%listener, %peer, why, "a TLS handshake has failed");
    });
}
