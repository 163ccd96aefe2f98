//! The controller client against mock controllers, while the quorum changes its leader.

use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;

use crate::client::{ControllerClient, Origin};
use crate::handle::ControllerHandle;
use crate::testing::{TestQuorum, client};
use vltava_client::testing::{Asked, serve};
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::principal::Principal;
use vltava_protocol::types::Millis;
use vltava_protocol::wire::api_key::ApiKey;
use vltava_protocol::wire::codec::Writer;
use vltava_protocol::wire::exchange;
use vltava_protocol::wire::header::ResponseHeader;
use vltava_protocol::wire::message::Message;
use vltava_protocol::wire::messages::broker_heartbeat::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse,
};
use vltava_protocol::wire::messages::envelope::{EnvelopeRequest, EnvelopeResponse};
use vltava_protocol::wire::messages::unregister_broker::{
    UnregisterBrokerRequest, UnregisterBrokerResponse,
};
use vltava_protocol::wire::stored::principal::DefaultPrincipalData;

const VERSIONS: [(ApiKey, i16); 2] = [(ApiKey::Envelope, 0), (ApiKey::BrokerHeartbeat, 1)];

fn origin() -> Origin<'static> {
    static ALICE: LazyLock<Principal> = LazyLock::new(|| Principal::user("alice"));
    Origin {
        principal: &ALICE,
        address: IpAddr::from([10, 0, 0, 7]),
        client_id: Some("tool"),
        correlation_id: 5,
        version: 0,
    }
}

fn named(name: &str) -> UnregisterBrokerResponse {
    UnregisterBrokerResponse { error_message: Some(name.to_owned()), ..Default::default() }
}

/// Forwards a client's request; the response names the controller that sent it.
async fn forward(client: &ControllerClient, timeout_ms: Millis) -> Result<String, ErrorCode> {
    let request = UnregisterBrokerRequest { broker_id: 9, ..Default::default() };
    let deadline = client.clock.monotonic() + timeout_ms;
    let local = async |_: &ControllerHandle| Ok(named("this node"));
    let response = client.forward_until(deadline, &request, origin(), local).await?;
    Ok(response.error_message.unwrap_or_default())
}

/// The active controller's answer to an envelope.
fn open(asked: &Asked, name: &str) -> Option<Bytes> {
    let envelope: EnvelopeRequest = asked.read();
    let request = UnregisterBrokerRequest { broker_id: 9, ..Default::default() };
    let sent = exchange::encode(&request, 0, 5, Some("tool")).expect("it encodes");
    assert_eq!(envelope.request_data, sent, "the request is the client's, byte for byte");
    assert_eq!(envelope.client_host_address[..], [10, 0, 0, 7]);
    let principal = envelope.request_principal.expect("a principal");
    let (principal, _) = DefaultPrincipalData::decode_versioned(principal).expect("a principal");
    assert_eq!((&*principal.r#type, &*principal.name), ("User", "alice"));

    let mut writer = Writer::new();
    let header = ResponseHeader { correlation_id: 5, ..Default::default() };
    let version = ApiKey::UnregisterBroker.response_header_version(0);
    header.encode(&mut writer, version).expect("it encodes");
    named(name).encode(&mut writer, 0).expect("it encodes");
    let response = EnvelopeResponse { response_data: Some(writer.freeze()), ..Default::default() };
    asked.answer::<EnvelopeRequest>(&response)
}

fn not_controller(asked: &Asked) -> Option<Bytes> {
    let error_code = ErrorCode::NotController.code();
    match asked.key {
        ApiKey::Envelope => {
            asked.answer::<EnvelopeRequest>(&EnvelopeResponse { error_code, ..Default::default() })
        }
        _ => asked.answer::<BrokerHeartbeatRequest>(&BrokerHeartbeatResponse {
            error_code,
            ..Default::default()
        }),
    }
}

fn run(test: impl AsyncFnOnce(Arc<TestQuorum>, ControllerClient)) {
    actix_rt::System::new().block_on(async {
        let quorum = Arc::<TestQuorum>::default();
        let client = client(&quorum, &Clock::System);
        test(quorum, client).await;
    });
}

#[test]
fn a_node_that_leads_answers_itself() {
    run(async |quorum, client| {
        quorum.elect(1, "127.0.0.1:1");
        assert_eq!(forward(&client, 0).await.as_deref(), Ok("this node"));
    });
}

#[test]
fn a_request_too_long_for_a_controller_is_not_forwarded() {
    run(async |quorum, client| {
        let controller = serve(&VERSIONS, |asked| open(asked, "controller")).await;
        quorum.elect(2, &controller);
        let narrow = ControllerClient { request_bytes_max: 1_024, ..client.clone() };
        assert_eq!(forward(&narrow, 60_000).await, Err(ErrorCode::InvalidRequest));
        assert_eq!(forward(&client, 60_000).await.as_deref(), Ok("controller"));
    });
}

#[test]
fn requests_follow_the_leader() {
    run(async |quorum, client| {
        let second = serve(&VERSIONS, |asked| open(asked, "second")).await;
        let next = (quorum.clone(), second.clone());
        // The first leader resigns during the request.
        let first = serve(&VERSIONS, move |asked| {
            next.0.elect(3, &next.1);
            not_controller(asked)
        })
        .await;
        quorum.elect(2, &first);
        assert_eq!(forward(&client, 60_000).await.as_deref(), Ok("second"));
        quorum.elect(1, "127.0.0.1:1");
        assert_eq!(forward(&client, 60_000).await.as_deref(), Ok("this node"));
        quorum.elect(3, &second);
        assert_eq!(forward(&client, 60_000).await.as_deref(), Ok("second"));
    });
}

#[test]
fn a_leader_that_hangs_is_not_waited_for_once_another_is_elected() {
    run(async |quorum, client| {
        let second = serve(&VERSIONS, |asked| open(asked, "second")).await;
        let next = quorum.clone();
        let first = serve(&VERSIONS, move |_| {
            next.elect(3, &second);
            None
        })
        .await;
        quorum.elect(2, &first);
        // Allow 25 s: the client must switch leaders before the old connection's 30 s timeout.
        let answer =
            tokio::time::timeout(std::time::Duration::from_secs(25), forward(&client, 60_000));
        assert_eq!(answer.await.expect("in time").as_deref(), Ok("second"));
    });
}

#[test]
fn without_a_leader_requests_end_at_their_deadline() {
    run(async |quorum, client| {
        assert_eq!(forward(&client, 60).await, Err(ErrorCode::RequestTimedOut));
        // A leader that is gone, and that the quorum has not replaced yet.
        let gone = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = gone.local_addr().expect("an address").to_string();
        drop(gone);
        quorum.elect(2, &address);
        assert_eq!(forward(&client, 60).await, Err(ErrorCode::RequestTimedOut));
    });
}

#[test]
fn a_nodes_own_requests_follow_the_leader_too() {
    run(async |quorum, client| {
        let heartbeat = BrokerHeartbeatRequest { broker_id: 1, ..Default::default() };
        let code = client.send(heartbeat.clone()).await.err();
        assert_eq!(code, Some(ErrorCode::NotController), "there is no leader");
        let standby = serve(&VERSIONS, not_controller).await;
        quorum.elect(2, &standby);
        let code = client.send(heartbeat.clone()).await.err();
        assert_eq!(code, Some(ErrorCode::NotController), "the leader has just resigned");
        let active = serve(&VERSIONS, |asked| {
            let heartbeat: BrokerHeartbeatRequest = asked.read();
            assert_eq!(heartbeat.broker_id, 1);
            let response = BrokerHeartbeatResponse { is_caught_up: true, ..Default::default() };
            asked.answer::<BrokerHeartbeatRequest>(&response)
        })
        .await;
        quorum.elect(3, &active);
        let response = client.send(heartbeat).await;
        assert!(response.is_ok_and(|response| response.is_caught_up));
    });
}
