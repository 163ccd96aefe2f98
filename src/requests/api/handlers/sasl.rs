//! SaslHandshake (17), versions 0 and 1, and SaslAuthenticate (36), versions 0–2: the login of a client.
//!
//! SaslHandshake chooses a mechanism. Then the mechanism's messages follow: in SaslAuthenticate requests, or after
//! version 0 as bare frames. A refusal comes after `connection.failed.authentication.delay.ms` and ends the connection.
//! It does not tell an unknown user from a wrong password; the log does. A client that should try again with the same
//! credentials gets no answer, only the end of the connection.
//!
//! Errors: UNSUPPORTED_SASL_MECHANISM, with the names of those that the listener has; ILLEGAL_SASL_STATE, also on
//! listeners without SASL; SASL_AUTHENTICATION_FAILED.

use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use tokio::time::Instant;

use crate::api::answer::{Answer, Outgoing, Pending};
use crate::api::authentication::{Attempt, Progress};
use crate::api::context::{Call, Context, Session};
use crate::api::measured::Measured;
use crate::api::table::decode;
use crate::api::{Refusal, frame};
use vltava_metrics::ApiSlot;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::api_key::ApiKey;
use vltava_protocol::wire::codec::Reader;
use vltava_protocol::wire::messages::sasl_authenticate::{
    SaslAuthenticateRequest, SaslAuthenticateResponse,
};
use vltava_protocol::wire::messages::sasl_handshake::{
    SaslHandshakeRequest, SaslHandshakeResponse,
};
use vltava_security::listener::FAILURE_DELAY_DEFAULT;
use vltava_security::users::ClusterUsers;

/// Handles SaslHandshake, which selects the mechanism.
pub(crate) fn handshake(call: Call, reader: Reader) -> Result<Pending, Refusal> {
    let request: SaslHandshakeRequest = decode(&call, reader)?;
    let authentication = &call.session.authentication;
    let begun = authentication.begin(&request.mechanism, call.version >= 1, Instant::now());
    let response = SaslHandshakeResponse {
        error_code: begun.err().unwrap_or(ErrorCode::None).code(),
        mechanisms: authentication.mechanisms(),
        ..Default::default()
    };
    let answer = frame::<SaslHandshakeRequest>(call.head(), &response);

    // A failed handshake closes the connection, unless it needs no SASL or is still authenticated.
    let closes = begun.is_err() && !authentication.is_open(Instant::now());
    Ok(Box::pin(std::future::ready(if closes { then_close(answer) } else { answer })))
}

/// Handles SaslAuthenticate, which carries one message of the selected mechanism.
pub(crate) fn authenticate(call: Call, reader: Reader) -> Result<Pending, Refusal> {
    let request: SaslAuthenticateRequest = decode(&call, reader)?;
    Ok(Box::pin(async move {
        let step = step(&call.context, &call.session, &request.auth_bytes).await;
        let (message, session_ms) = match step {
            Ok(Progress::Continue(message)) => (message, 0),
            Ok(Progress::Done { message, session_ms }) => (message, session_ms),
            // The failure is not the credentials' fault. Closing without an answer makes the client
            // try again with the same ones.
            Ok(Progress::Failed(failure)) if failure.is_temporary => return Answer::Close,
            Ok(Progress::Failed(failure)) => {
                // The delay slows down guessing. `then_close` closes the connection after the answer.
                tokio::time::sleep(failure_delay(&call.session)).await;
                return then_close(refused(
                    &call,
                    ErrorCode::SaslAuthenticationFailed,
                    failure.told,
                ));
            }
            // No exchange is under way. Only a client that is logged in keeps its connection.
            Err(code) => {
                let why = "SaslAuthenticate request received after successful authentication";
                let answer = refused(&call, code, why.to_owned());
                let closes = !call.session.authentication.is_open(Instant::now());
                return if closes { then_close(answer) } else { answer };
            }
        };

        let response = SaslAuthenticateResponse {
            auth_bytes: message.into(),
            session_lifetime_ms: session_ms,
            ..Default::default()
        };
        frame::<SaslAuthenticateRequest>(call.head(), &response)
    }))
}

fn refused(call: &Call, code: ErrorCode, message: String) -> Answer {
    let response = SaslAuthenticateResponse {
        error_code: code.code(),
        error_message: Some(message),
        ..Default::default()
    };
    frame::<SaslAuthenticateRequest>(call.head(), &response)
}

/// Handles a bare SASL frame (after SaslHandshake v0). An error can only be reported by closing the connection.
pub(in crate::api) fn handle_bare_message(
    context: &Arc<Context>,
    session: &Arc<Session>,
    message: Bytes,
    began: Instant,
) -> Result<Measured, Refusal> {
    let context = context.clone();
    let peer = session.clone();
    let delay = failure_delay(session);
    let answer: Pending = Box::pin(async move {
        match step(&context, &peer, &message).await {
            Ok(Progress::Continue(message) | Progress::Done { message, .. }) => {
                // The reply is bare too: its length, and the message.
                let mut frame = BytesMut::with_capacity(4 + message.len());
                frame.put_u32(u32::try_from(message.len()).unwrap_or(u32::MAX));
                frame.put_slice(&message);
                Answer::Frame(Outgoing::from(frame))
            }
            Ok(Progress::Failed(_)) | Err(_) => {
                tokio::time::sleep(delay).await;
                Answer::Close
            }
        }
    });

    // The metrics count a bare frame as SaslAuthenticate.
    let key = ApiKey::SaslAuthenticate;
    let slot = ApiSlot::new(key.code(), key.name(), session.is_on_controller_listener());
    Ok(Measured::new(answer, slot, began, None))
}

/// Passes a message of the client to its login, and reports the outcome if the login ends with it.
async fn step(context: &Context, session: &Session, message: &[u8]) -> Result<Progress, ErrorCode> {
    if let Some(wait) = session.authentication.key_wait(message) {
        Box::pin(wait.finish()).await;
    }
    let users = ClusterUsers { image: context.image(), now_ms: context.clock.now() };
    let (mechanism, progress) = session.authentication.step(message, &users).await?;

    let principal = session.authentication.with_groups();
    let outcome = match &progress {
        Progress::Continue(_) => return Ok(progress),
        Progress::Done { .. } => Ok(&principal),
        Progress::Failed(failure) => Err(failure),
    };
    let Session { listener, peer, host, .. } = session;
    Attempt { listener, peer, host, mechanism: mechanism.name() }.report(context, outcome);
    Ok(progress)
}

fn failure_delay(session: &Session) -> Duration {
    session.authentication.failure_delay().unwrap_or(FAILURE_DELAY_DEFAULT)
}

/// Makes the connection close after this answer.
pub(super) fn then_close(answer: Answer) -> Answer {
    match answer {
        Answer::Frame(outgoing) => Answer::Last(outgoing),
        other => other,
    }
}
