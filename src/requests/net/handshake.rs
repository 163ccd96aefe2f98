//! The setup of a connection before its first request: the TLS handshake, and the identity in the peer's certificate.
//!
//! A handshake costs a millisecond of CPU time, a thousand times the work of a small request. So each thread computes
//! one at a time, and serves its other connections in between. A handshake that waits for its peer does not block the
//! others.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::ready;
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::time::{Instant, timeout_at};

use super::listener_actor::ListenerSpec;
use super::{closing, proxy};
use crate::api::authentication::Authentication;
use vltava_network::transport::Stream;
use vltava_network::{proxy_header, tls};
use vltava_protocol::principal::Principal;
use vltava_runtime::turns::Turn;
use vltava_security::listener::ListenerSecurity;

/// How long a peer has for its handshake.
const HANDSHAKE_MAX: Duration = Duration::from_secs(30);

/// The security settings of a listener, which can change at run time.
pub type CurrentSecurity = Arc<ArcSwap<ListenerSecurity>>;

/// The reason why a handshake has not led to a connection.
pub(super) enum HandshakeError {
    /// The peer has left, or has never sent a byte, as health checks do. Nobody was refused.
    Gone,
    /// The peer was refused, for the reason in this sentence for the log.
    Refused(String),
}

impl From<String> for HandshakeError {
    fn from(why: String) -> Self {
        Self::Refused(why)
    }
}

/// Waits for the peer's next bytes, and leaves them unread. Bytes that have not arrived are zeros.
/// Returns `None` if the peer has left.
pub(super) async fn first_bytes(stream: &Stream) -> Option<[u8; 4]> {
    let mut first = [0; 4];
    if let Some(socket) = stream.as_tcp() {
        socket.peek(&mut first).await.ok().filter(|count| *count > 0)?;
    }
    Some(first)
}

/// Performs the listener's TLS handshake, if it has one. Returns the stream, and the peer's
/// identity, or on a listener with SASL the state before its login.
pub(super) async fn greet(
    mut stream: Stream,
    spec: &ListenerSpec,
) -> Result<(Stream, Authentication), HandshakeError> {
    let security = spec.security.load_full();
    let mut principal = Principal::anonymous();
    let metrics = &spec.context.metrics.authentication;

    if let Some(tls) = &security.tls {
        let deadline = Instant::now() + HANDSHAKE_MAX.min(spec.idle_max);
        // Keep the first bytes. If the handshake fails, they show whether the peer has sent the
        // PROXY header of a load balancer instead.
        let first_received = timeout_at(deadline, first_bytes(&stream))
            .await
            .ok()
            .flatten()
            .ok_or(HandshakeError::Gone)?;
        stream = accept_tls_until(stream, tls, deadline).await.map_err(|error| {
            let cause = tls::cause(&error);
            if cause == tls::Cause::Closed {
                metrics.abandoned_handshake(&spec.name, cause.label());
                return HandshakeError::Gone;
            }
            metrics.failed_handshake(&spec.name, cause.label());
            if proxy_header::begins(first_received) {
                proxy::UNEXPECTED.to_owned().into()
            } else {
                tls::explain(&error).into()
            }
        })?;

        metrics.handshake(&spec.name);
        let chain = stream.peer_certificates();
        principal = Principal::parse(&tls.principal(chain)?).in_groups(tls.groups(chain)?);
    }

    if security.logins.is_some() {
        return Ok((stream, Authentication::by_login(spec.security.clone())));
    }

    // Without SASL the principal is final. An LDAP directory may still add its groups, or refuse
    // it.
    let is_from_directory = false;
    let member = security.member(principal, is_from_directory, &spec.context.image()).await;
    let member = member.map_err(|failure| failure.logged)?;
    if security.tls.is_some() {
        metrics.succeeded(&spec.name);
    }
    let authentication = Authentication::known(member.principal);
    // The connection ends when the directory's answer about the user changes or expires.
    authentication.hold(member.lease);
    Ok((stream, authentication))
}

/// Makes the TLS handshake before `deadline`.
async fn accept_tls_until(
    stream: Stream,
    tls: &tls::Server,
    deadline: Instant,
) -> io::Result<Stream> {
    match timeout_at(deadline, in_turn(stream.accept_tls(tls.config()))).await {
        Ok(Ok(stream)) => Ok(stream),
        Ok(Err((error, stream))) => {
            // The peer has to see the alert that names the reason.
            closing::close(stream, closing::DRAIN_MAX).await;
            Err(error)
        }
        Err(_) => Err(io::ErrorKind::TimedOut.into()),
    }
}

/// Polls `work` only in this thread's turns for long work.
async fn in_turn<T>(work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    let mut turn = Turn::default();
    poll_fn(move |cx| {
        ready!(turn.poll_take(cx));
        work.as_mut().poll(cx)
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::task::Context;

    use super::*;

    #[tokio::test]
    async fn a_waiting_handshake_does_not_block_others() {
        let silent = in_turn(std::future::pending::<()>());
        let mut silent = pin!(silent);
        let mut cx = Context::from_waker(std::task::Waker::noop());
        assert!(silent.as_mut().poll(&mut cx).is_pending());
        assert_eq!(in_turn(async { 7 }).await, 7);
    }
}
