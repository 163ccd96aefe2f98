//! The two requests by which a broker acts for one of its HTTP clients at another broker.
//!
//! Both requests are an Envelope (58), which has a client's principal and address. Kafka serves it only on controllers.
//! Here the inter-broker listener also takes it, from a principal with `ClusterAction`, if its content begins with a
//! number that is no API key. So the brokers need no other address, login or certificate. ApiVersions does not list it,
//! and a Kafka node closes the connection.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::{Buf, Bytes};

use super::Caller;
use super::change::{Asked, Failure, Written};
use crate::api::answer::Pending;
use crate::api::context::{Call, Context, Session};
use crate::api::table::{Row, decode};
use crate::api::{Refusal, frame, handlers, permissions};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::extensions::envelope::{ACT, CHANGE};
use vltava_protocol::wire::api_key::ApiKey;
use vltava_protocol::wire::codec::Reader;
use vltava_protocol::wire::message::Message;
use vltava_protocol::wire::messages::envelope::{EnvelopeRequest, EnvelopeResponse};
use vltava_registry::{Answer, Request};

/// The API table row for a request that this listener does not normally serve, if it may be a registry envelope.
pub(in crate::api) fn row(
    context: &Context,
    session: &Session,
    api_key: i16,
) -> Option<&'static Row> {
    static ROW: Row = Row { key: ApiKey::Envelope, serve };
    let is_between_brokers =
        || *session.listener == *context.config.load().inter_broker_listener_name();
    (api_key == ApiKey::Envelope.code() && is_between_brokers()).then_some(&ROW)
}

/// Wraps `content` in an envelope with the principal and the address of `caller`.
fn enclose(caller: &Caller, content: Vec<u8>) -> EnvelopeRequest {
    let principal = caller.principal.to_wire();
    EnvelopeRequest {
        request_data: content.into(),
        // Without a principal the other broker refuses the request.
        request_principal: principal.encode_versioned(0).ok(),
        client_host_address: match caller.address.to_canonical() {
            IpAddr::V4(ip) => Bytes::copy_from_slice(&ip.octets()),
            IpAddr::V6(ip) => Bytes::copy_from_slice(&ip.octets()),
        },
        ..Default::default()
    }
}

/// The request that gives a connection the identity of `caller`.
pub fn acting_for(caller: &Caller) -> EnvelopeRequest {
    enclose(caller, ACT.to_vec())
}

/// The request that has the leader decide and write a change.
pub fn change(call: &Asked) -> EnvelopeRequest {
    let Request { method, target, body, takes_new_fields } = &call.request;
    let head = serde_json::json!([method, target, takes_new_fields]).to_string();
    enclose(&call.caller, [CHANGE, head.as_bytes(), b"\n", body].concat())
}

/// The result of a [`change`], from the leader's response.
pub fn written(response: Result<EnvelopeResponse, ApiError>) -> Written {
    let response = response.map_err(|error| Failure {
        is_uncertain: error.code != ErrorCode::LeaderNotAvailable,
        error,
    })?;
    let code = ErrorCode::from_code(response.error_code).unwrap_or(ErrorCode::UnknownServerError);
    match (code, response.response_data) {
        // The data are the offset after the change's records, the HTTP status, and the body.
        (ErrorCode::None, Some(mut data)) if data.len() >= 10 => {
            let end = data.get_i64();
            let status = data.get_u16();
            Ok((Answer { status, body: data.to_vec() }, end))
        }
        (ErrorCode::None | ErrorCode::RequestTimedOut, _) => {
            Err(Failure::uncertain(ErrorCode::RequestTimedOut))
        }
        (code, _) => Err(code.into()),
    }
}

/// Serves an envelope in which another broker acts for one of its HTTP clients.
///
/// If the content is [`ACT`], the connection's further requests get that client's identity. Any
/// other content is a change of the schema registry, which is written here in the client's name.
fn serve(call: Call, reader: Reader) -> Result<Pending, Refusal> {
    let envelope: EnvelopeRequest = decode(&call, reader)?;
    // `request` is the change of the schema registry, or `None` for `ACT`.
    let request = if envelope.request_data == ACT {
        None
    } else {
        let unsupported =
            Refusal::Unsupported { api_key: ApiKey::Envelope.code(), version: call.version };
        Some(read_change(&envelope.request_data).ok_or(unsupported)?)
    };

    Ok(Box::pin(async move {
        let granted = call.check_cluster(&permissions::ENVELOPE).await;
        let session = granted.and_then(|()| handlers::envelope::session(&call, &envelope));
        drop(envelope);

        let answered = match (session, request) {
            (Err(code), _) => Err(code),
            (Ok(session), None) => act_for(&call, session).map(|()| Bytes::new()),
            (Ok(session), Some(request)) => {
                let caller = Caller {
                    principal: session.authentication.with_groups(),
                    address: session.peer.ip(),
                };
                write(&call.context, Asked::new(caller, request)).await
            }
        };

        let response = match answered {
            Ok(data) => EnvelopeResponse { response_data: Some(data), ..Default::default() },
            Err(code) => EnvelopeResponse { error_code: code.code(), ..Default::default() },
        };
        frame::<EnvelopeRequest>(call.head(), &response)
    }))
}

/// Makes the connection of `call` serve all further requests with the identity in `session`. It can
/// do that only once.
fn act_for(call: &Call, session: Session) -> Result<(), ErrorCode> {
    let successor =
        Session { misdirected: None, is_on_behalf: true, software: Default::default(), ..session };
    if call.session.software.only_looks() {
        successor.software.note_only_looks();
    }
    call.session.successor.set(Arc::new(successor)).map_err(|_| ErrorCode::InvalidRequest)
}

/// Decodes the content of an envelope that [`change`] has made.
fn read_change(data: &[u8]) -> Option<Request> {
    let data = data.strip_prefix(CHANGE)?;
    let end = data.iter().position(|byte| *byte == b'\n')?;
    let (method, target, takes_new_fields) = serde_json::from_slice(&data[..end]).ok()?;
    Some(Request { method, target, body: data[end + 1..].to_vec(), takes_new_fields })
}

/// Writes a forwarded change, and returns the response. After `REQUEST_TIMED_OUT` the change may be stored; after any
/// other error it is not.
async fn write(context: &Context, call: Asked) -> Result<Bytes, ErrorCode> {
    let written =
        context.schemas.submit(Arc::new(call), false).ok_or(ErrorCode::NotLeaderOrFollower)?;
    let (answer, end) = match written.await.map_err(|_| ErrorCode::RequestTimedOut)? {
        Ok(written) => written,
        Err(failure) if failure.is_uncertain => return Err(ErrorCode::RequestTimedOut),
        Err(failure) if failure.error.code == ErrorCode::RequestTimedOut => {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        Err(failure) if failure.error.code.is_retriable() => return Err(failure.error.code),
        Err(failure) => (failure.answer(), 0),
    };
    Ok([&end.to_be_bytes()[..], &answer.status.to_be_bytes(), &answer.body].concat().into())
}
