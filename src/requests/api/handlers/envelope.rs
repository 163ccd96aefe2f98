//! Envelope (58), version 0: a client's request that a broker forwards to the controller (KIP-590).
//!
//! The inner request is served as if the client had sent it here: its principal and address determine its permissions.
//! If this node is not the active controller, that is an error of the envelope, so that the broker looks for the new
//! controller.
//!
//! A sender of envelopes can act for any client, so it needs `ClusterAction` on the cluster. Only requests that KIP-590
//! forwards can be enclosed: no other envelope, and no request that brokers answer themselves.
//!
//! Errors of the envelope: CLUSTER_AUTHORIZATION_FAILED; NOT_CONTROLLER; INVALID_REQUEST and UNSUPPORTED_VERSION for
//! the inner request; PRINCIPAL_DESERIALIZATION_FAILURE; REQUEST_TIMED_OUT if Open Policy Agent does not answer.
//! All others are in the inner response.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use tokio::time::Instant;

use crate::api::answer::{Answer, Outgoing, Part, Pending};
use crate::api::authentication::Authentication;
use crate::api::context::{Call, Session};
use crate::api::table::decode;
use crate::api::{Refusal, dispatch, frame, permissions};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::principal::Principal;
use vltava_protocol::wire::api_key::ApiKey;
use vltava_protocol::wire::codec::Reader;
use vltava_protocol::wire::message::Message;
use vltava_protocol::wire::messages::envelope::{EnvelopeRequest, EnvelopeResponse};
use vltava_protocol::wire::stored::principal::DefaultPrincipalData;

/// Serves the inner request, and wraps its response.
pub(crate) fn handle(call: Call, reader: Reader) -> Result<Pending, Refusal> {
    let request: EnvelopeRequest = decode(&call, reader)?;
    Ok(Box::pin(async move {
        let response = match open(&call, request).await {
            Ok((pending, session)) => {
                let answer = pending.await;
                let is_misdirected =
                    session.misdirected.as_ref().is_some_and(|flag| flag.load(Ordering::Acquire));
                if is_misdirected {
                    // For example, this node has won the election but is not the active controller
                    // yet.
                    refused(ErrorCode::NotController)
                } else if matches!(answer, Answer::Close) && call.context.policy.is_some() {
                    // The policy has not answered. Closing would fail all requests that the broker forwards.
                    refused(ErrorCode::RequestTimedOut)
                } else {
                    enclosed(answer)
                }
            }
            Err(code) => refused(code),
        };
        frame::<EnvelopeRequest>(call.head(), &response)
    }))
}

/// Checks the sender and the envelope, and starts the inner request. Returns its answer and the
/// session it runs in.
async fn open(call: &Call, request: EnvelopeRequest) -> Result<(Pending, Arc<Session>), ErrorCode> {
    let leader = call.context.quorum.leader_and_epoch().leader_id;
    // Before the metadata are loaded nobody has a permission.
    let is_loaded = call.context.image.load().provenance.offset >= 0;
    if leader != Some(call.context.node_id) || !is_loaded {
        return Err(ErrorCode::NotController);
    }
    call.check_cluster(&permissions::ENVELOPE).await?;

    let api = request.request_data.first_chunk().map(|code| i16::from_be_bytes(*code));
    if !api.and_then(ApiKey::from_code).is_some_and(ApiKey::is_forwardable) {
        return Err(ErrorCode::InvalidRequest);
    }

    let session = Arc::new(session(call, &request)?);
    match dispatch(&call.context, &session, request.request_data, Instant::now()) {
        Ok(answer) => Ok((Box::pin(answer.answered(call.context.metrics.clone())), session)),
        Err(Refusal::Unsupported { .. }) => Err(ErrorCode::UnsupportedVersion),
        Err(_) => Err(ErrorCode::InvalidRequest),
    }
}

/// Builds the session of the client on whose behalf a broker sends requests. The principal and the
/// address are the client's, from the envelope. The listener is that of the broker's connection.
pub(in crate::api) fn session(
    call: &Call,
    request: &EnvelopeRequest,
) -> Result<Session, ErrorCode> {
    let ip = address(&request.client_host_address).ok_or(ErrorCode::InvalidRequest)?;
    let principal = request.request_principal.clone().unwrap_or_default();
    let principal = DefaultPrincipalData::decode_versioned(principal)
        .ok()
        .and_then(|(data, _)| Principal::from_wire(&data))
        .ok_or(ErrorCode::PrincipalDeserializationFailure)?;
    // The envelope has no port. It is not needed: nothing is sent to the client from here, and ACLs only use
    // addresses. A throttle time is in the response, and the client's broker applies it.
    let peer = SocketAddr::new(ip, 0);
    let broker = &call.session;
    Ok(Session {
        // The broker's software name and version: the envelope does not carry the client's.
        software: broker.software.clone(),
        // A flag that is set if the inner request finds no active controller on this node.
        misdirected: Some(Arc::default()),
        watched: broker.watched.clone(),
        ..Session::new(broker.listener.clone(), broker.kind, peer, Authentication::known(principal))
    })
}

/// Reads an IPv4 or IPv6 address from its 4 or 16 bytes.
fn address(bytes: &Bytes) -> Option<IpAddr> {
    if let Ok(v4) = <[u8; 4]>::try_from(&bytes[..]) {
        return Some(Ipv4Addr::from(v4).into());
    }
    <[u8; 16]>::try_from(&bytes[..]).ok().map(|v6| Ipv6Addr::from(v6).into())
}

/// Wraps the answer to the inner request.
fn enclosed(answer: Answer) -> EnvelopeResponse {
    match answer {
        Answer::Frame(outgoing) => match without_length(outgoing) {
            Some(bytes) => {
                EnvelopeResponse { response_data: Some(bytes), ..EnvelopeResponse::default() }
            }
            None => refused(ErrorCode::UnknownServerError),
        },
        Answer::Last(_) | Answer::Nothing | Answer::Close => refused(ErrorCode::UnknownServerError),
    }
}

/// The frame without its length. Responses of controllers are in memory, never in files.
fn without_length(outgoing: Outgoing) -> Option<Bytes> {
    let mut bytes = outgoing.head;
    for part in outgoing.tail {
        match part {
            Part::Bytes(more) => bytes.extend_from_slice(&more),
            Part::Shared(more) => bytes.extend_from_slice(&more),
            Part::File(_) => return None,
        }
    }
    let mut bytes = bytes.freeze();
    (bytes.len() >= 4).then(|| bytes.split_off(4))
}

fn refused(code: ErrorCode) -> EnvelopeResponse {
    EnvelopeResponse { error_code: code.code(), ..EnvelopeResponse::default() }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;

    #[test]
    fn the_length_of_an_address_determines_its_family() {
        let v4 = Bytes::from_static(&[10, 0, 0, 1]);
        assert_eq!(address(&v4), Some("10.0.0.1".parse().unwrap()));
        let v6 = Bytes::copy_from_slice(&Ipv6Addr::LOCALHOST.octets());
        assert_eq!(address(&v6), Some("::1".parse().unwrap()));
        assert_eq!(address(&Bytes::from_static(&[10, 0, 0])), None);
        assert_eq!(address(&Bytes::new()), None);
    }

    #[test]
    fn an_answer_is_enclosed_without_its_length() {
        let outgoing = Outgoing {
            head: BytesMut::from(&[0, 0, 0, 3, 1][..]),
            tail: vec![Part::Shared(Bytes::from_static(&[2, 3]))],
            errors: Vec::new(),
        };
        let enclosed = enclosed(Answer::Frame(outgoing));
        assert_eq!(
            (enclosed.error_code, enclosed.response_data.as_deref()),
            (0, Some(&[1, 2, 3][..]))
        );
        assert_ne!(super::enclosed(Answer::Close).error_code, 0);
    }
}
