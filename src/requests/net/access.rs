//! Watches whether the peer of an open connection may still be there: its certificate, and what its login rests on.
//!
//! A fetch may wait for as long as its client likes, so a check at the next request is not enough. The checks run
//! beside the connection, and cost its requests nothing. A connection without a certificate or a login has none.

use std::sync::Arc;
use std::time::Duration;

use super::handshake::CurrentSecurity;
use crate::api::context::{Context, Session};
use vltava_network::tls::PeerChain;
use vltava_security::authorizer::{Action, Subject};
use vltava_security::users::ClusterUsers;
use vltava_security::vocabulary::{CLUSTER_NAME, Operation, ResourceType};

/// The time between two checks of one login.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Waits until the peer has lost its access, and returns the reason.
pub(super) async fn until_lost(
    chain: PeerChain,
    security: CurrentSecurity,
    context: Arc<Context>,
    session: Arc<Session>,
) -> String {
    let check_certificate = |chain: &PeerChain| {
        let security = security.load();
        let tls = security.tls.as_ref()?;
        // While a node's certificate has expired, the open connections keep the cluster running.
        if is_node(&context, &session) { tls.revocation(chain) } else { tls.distrust(chain) }
    };
    tokio::select! {
        biased;
        why = chain.until_revoked(check_certificate) => why,
        why = until_login_ends(&security, &context, &session) => why.to_owned(),
    }
}

async fn until_login_ends(
    security: &CurrentSecurity,
    context: &Context,
    session: &Session,
) -> &'static str {
    let can_end = security.load().logins.is_some() || security.load().directory.is_some();
    if !can_end {
        return std::future::pending().await;
    }
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let users = ClusterUsers { image: context.image(), now_ms: context.clock.now() };
        if let Some(why) = session.authentication.end(&users, || is_node(context, session)) {
            return why;
        }
    }
}

/// Whether the peer may be a node of this cluster. Clients can share a listener with the nodes.
fn is_node(context: &Context, session: &Session) -> bool {
    if !context.config.load().is_for_nodes(&session.listener) {
        return false;
    }
    let principal = session.principal();
    let Some(authorizer) = &context.authorizer else {
        let own_login = context.brokers.connections.password_user();
        return session.is_on_controller_listener()
            || own_login.is_none_or(|(user, _)| user == principal.name());
    };

    let image = context.image();
    let host = session.host.as_str();
    let membership = session.authentication.membership(authorizer, &image, host);
    let subject =
        Subject { principal: principal.as_str(), host, membership: membership.as_deref() };
    let action = Action {
        operation: Operation::ClusterAction,
        resource_type: ResourceType::Cluster,
        name: CLUSTER_NAME,
    };
    authorizer.decide(&image, subject, action).is_allowed()
}
