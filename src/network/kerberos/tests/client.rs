//! The client's side, with recorded replies of a real KDC.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, UdpSocket};

use super::{acceptor, bytes, lines};
use crate::kerberos::crypto::Encryption;
use crate::kerberos::kdc_messages::TicketRequest;
use crate::kerberos::principal::Principal;
use crate::kerberos::{Login, Options, Step, credential, keytab};
use vltava_protocol::random;

use vltava_protocol::types::Millis;

/// A recorded exchange that gets a ticket.
#[derive(Default)]
struct Recording {
    client_keytab: Vec<u8>,
    service_keytab: Vec<u8>,
    now_ms: Millis,
    /// The client's requests and the KDC's replies.
    asked: Vec<(Vec<u8>, Vec<u8>)>,
    cache: Vec<u8>,
}

fn recording() -> Recording {
    let mut recording = Recording::default();
    for (word, rest) in lines(include_str!("tickets")) {
        match word {
            "client" => recording.client_keytab = bytes(rest),
            "service" => recording.service_keytab = bytes(rest),
            "at" => recording.now_ms = rest.parse().expect("a time"),
            "ask" => recording.asked.push((bytes(rest), Vec::new())),
            "reply" => recording.asked.last_mut().expect("it answers").1 = bytes(rest),
            _ => recording.cache = bytes(rest),
        }
    }
    recording
}

/// A login of alice with a KDC on `port`.
fn login(folder: &tempfile::TempDir, recording: &Recording, port: u16) -> Arc<Login> {
    let path = |name: &str| folder.path().join(name).display().to_string();
    std::fs::write(path("keytab"), &recording.client_keytab).expect("there is room");
    // A DNS lookup would consume random numbers from the recording's seed.
    let conf = format!(
        "[libdefaults]\ndefault_realm = TEST.VLTAVA\ndns_canonicalize_hostname = false\n\
         [realms]\nTEST.VLTAVA = {{\nkdc = 127.0.0.1:{port}\n}}\n"
    );
    std::fs::write(path("krb5.conf"), conf).expect("there is room");
    let options: Options =
        [("useKeyTab", "true"), ("keyTab", &path("keytab")), ("principal", "alice")]
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into();
    let settings = |key: &str| match key {
        "java.security.krb5.conf" => Some(path("krb5.conf")),
        "sasl.kerberos.service.name" => Some("kafka".to_owned()),
        _ => None,
    };
    Arc::new(Login::load(&options, &settings).expect("the files are right"))
}

#[tokio::test]
async fn a_client_gets_a_ticket_and_logs_in() {
    let recording = recording();
    let now_ms = recording.now_ms;
    let folder = tempfile::tempdir().expect("there is room");
    let kdc = UdpSocket::bind("127.0.0.1:0").await.expect("there is a free port");
    let login = login(&folder, &recording, kdc.local_addr().expect("it is bound").port());
    random::seed_thread(7);
    // A connection that times out leaves its ticket request running for the next one.
    let mut given_up = Box::pin(login.begin("localhost", now_ms));
    let has_begun = |cx: &mut Context<'_>| Poll::Ready(given_up.as_mut().poll(cx).is_pending());
    assert!(poll_fn(has_begun).await);
    drop(given_up);
    let serve = async {
        for (request, reply) in &recording.asked {
            let mut received = vec![0; 4096];
            let (length, client) = kdc.recv_from(&mut received).await.expect("the client asks");
            assert_eq!(&received[..length], request);
            kdc.send_to(reply, client).await.expect("the client waits");
        }
    };
    let (exchange, ()) = tokio::join!(login.begin("localhost", now_ms), serve);
    // The second exchange has the ticket already.
    for mut exchange in [exchange, login.begin("LOCALHOST.", now_ms + 1).await]
        .map(|begun| begun.expect("a ticket"))
    {
        let mut server = acceptor(&recording.service_keytab).begin();
        let mut message = exchange.first().expect("it begins");
        loop {
            match server.step(&message, now_ms).expect("the ticket is right") {
                Step::Challenge(challenge) => {
                    message = exchange
                        .step(&challenge)
                        .expect("the server is right")
                        .expect("it goes on");
                }
                Step::Done(user) => {
                    assert_eq!(exchange.step(b""), Ok(None));
                    assert_eq!(user, "alice");
                    break;
                }
            }
        }
        assert!(exchange.step(b"").is_err());
    }
}

#[tokio::test]
async fn a_reply_too_large_for_a_datagram_comes_by_tcp() {
    let recording = recording();
    let folder = tempfile::tempdir().expect("there is room");
    let tcp = TcpListener::bind("127.0.0.1:0").await.expect("there is a free port");
    let address = tcp.local_addr().expect("it is bound");
    let udp = UdpSocket::bind(address).await.expect("the port is free for datagrams, too");
    let login = login(&folder, &recording, address.port());
    // Turns the pre-authentication error (code 25) into "response too big" (code 52).
    let mut too_long = recording.asked[0].1.clone();
    let code =
        too_long.windows(5).position(|field| field == [0xa6, 3, 2, 1, 25]).expect("it has a code");
    too_long[code + 4] = 52;
    random::seed_thread(7);
    let serve = async {
        for (request, reply) in &recording.asked {
            let mut received = vec![0; 4096];
            let (_, client) = udp.recv_from(&mut received).await.expect("the client asks");
            udp.send_to(&too_long, client).await.expect("the client waits");
            let (mut stream, _) = tcp.accept().await.expect("the client comes");
            let mut received = vec![0; 4 + request.len()];
            stream.read_exact(&mut received).await.expect("the client asks");
            assert_eq!(&received[4..], request);
            stream.write_u32(reply.len() as u32).await.expect("the client waits");
            stream.write_all(reply).await.expect("the client waits");
        }
    };
    let (exchange, ()) = tokio::join!(login.begin("localhost", recording.now_ms), serve);
    assert!(exchange.is_ok());
}

#[tokio::test]
async fn a_refused_key_is_tried_once() {
    let mut recording = recording();
    let folder = tempfile::tempdir().expect("there is room");
    // Other keys, as the refusal holds for the whole process.
    for entry in keytab::parse(&recording.client_keytab).expect("it is right") {
        let key = entry.key.expect("it is supported");
        let at =
            recording.client_keytab.windows(key.bytes().len()).position(|it| it == key.bytes());
        recording.client_keytab[at.expect("it is there")] ^= 1;
    }
    let kdc = UdpSocket::bind("127.0.0.1:0").await.expect("there is a free port");
    let login = login(&folder, &recording, kdc.local_addr().expect("it is bound").port());
    let mut reply = recording.asked[0].1.clone();
    let at = reply.windows(5).position(|field| field == [0xa6, 3, 2, 1, 25]).expect("a code");
    let serve = async move {
        for code in [25, 24] {
            let (_, client) = kdc.recv_from(&mut [0; 4096]).await.expect("the client asks");
            reply[at + 4] = code;
            kdc.send_to(&reply, client).await.expect("the client waits");
        }
    };
    let (first, ()) = tokio::join!(login.begin("localhost", recording.now_ms), serve);
    for outcome in [first, login.begin("localhost", recording.now_ms).await] {
        assert!(outcome.is_err_and(|why| why.contains("create a new keytab")));
    }
}

#[test]
fn changed_replies_do_no_harm() {
    let recording = recording();
    let alice = Principal::parse("alice@TEST.VLTAVA", None).expect("it is right");
    let keys: Vec<_> = keytab::parse(&recording.client_keytab)
        .expect("it is right")
        .into_iter()
        .map(|entry| entry.key.expect("it is supported"))
        .collect();
    let server = Principal::ticket_granting("TEST.VLTAVA", "TEST.VLTAVA");
    let wanted = TicketRequest {
        client: &alice,
        server: &server,
        encryptions: &Encryption::ALL,
        ends_at_ms: recording.now_ms,
        is_renewal: false,
        may_be_referred: false,
    };
    // Resets the random seed, so that the second request has the nonce of the recording.
    random::seed_thread(7);
    wanted.login(None, recording.now_ms);
    let request = wanted.login(keys.first(), recording.now_ms);
    let reply = &recording.asked[1].1;
    let ticket = request.reply(reply, &keys).expect("it is right");
    assert_eq!(ticket.server, server);
    for place in 0..reply.len() {
        assert!(request.reply(&reply[..place], &keys).is_err());
        let mut changed = reply.clone();
        changed[place] ^= 1 << (place % 8);
        // The key and the times are integrity-protected. The ticket itself is checked by the service.
        if let Ok(changed) = request.reply(&changed, &keys) {
            assert_eq!((changed.key, changed.ends_at_ms), (ticket.key.clone(), ticket.ends_at_ms));
        }
    }
}

#[test]
fn ticket_caches_are_read() {
    let recording = recording();
    let cache = credential::parse_cache(&recording.cache).expect("it is right");
    assert_eq!(cache.client.to_string(), "alice@TEST.VLTAVA");
    assert_eq!(cache.server.to_string(), "krbtgt/TEST.VLTAVA@TEST.VLTAVA");
    assert_eq!(cache.ends_at_ms - cache.starts_at_ms, 100_000);
    assert!(cache.renewable_until_ms.is_some());
    for place in 0..recording.cache.len() {
        let mut changed = recording.cache.clone();
        changed[place] ^= 0x81;
        // Parsing a damaged ticket cache must not panic or trust its length fields.
        let _ = credential::parse_cache(&changed);
        let _ = credential::parse_cache(&changed[..place]);
    }
}
