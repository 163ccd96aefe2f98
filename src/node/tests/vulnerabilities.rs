//! Known vulnerabilities of Kafka, by their CVE numbers, tested against a whole node. Other such tests are beside the
//! code that could have them: `grep -r CVE- src` finds all.

use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::builders::describe_brokers;
use super::harness::{Node, session, with_node};
use super::peer::Peer;
use super::requests::{FETCH, PRODUCE, fetch, fetched, produce, produced};
use super::rights::{ACLS, allow, entries, nodes_may_replicate};
use crate::binding::bound_port;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::api_key::ListenerKind;
use vltava_protocol::wire::compression::Codec;
use vltava_protocol::wire::records::{BatchBuilder, BatchHeader, BatchMut};
use vltava_security::vocabulary::{Operation, ResourceType};
use vltava_testing::{eventually, reserved_mib, until};

const LOGIN: [(&str, &str); 4] = [
    ("listeners", "PLAINTEXT://127.0.0.1:0,LOGIN://127.0.0.1:0,CONTROLLER://127.0.0.1:0"),
    (
        "listener.security.protocol.map",
        "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,LOGIN:SASL_PLAINTEXT",
    ),
    ("sasl.enabled.mechanisms", "PLAIN"),
    (
        "listener.name.login.plain.sasl.jaas.config",
        "org.apache.kafka.common.security.plain.PlainLoginModule required user_a=\"x\";",
    ),
];

async fn connect(port: u16) -> TcpStream {
    TcpStream::connect(("127.0.0.1", port)).await.expect("the node accepts")
}

/// CVE-2022-34917: peers that have not logged in claim lengths, and send nothing.
#[test]
fn a_claimed_length_is_no_reason_to_reserve_memory() {
    with_node(&LOGIN, async |node| {
        node.create_topic("t", 1).await;
        let before = reserved_mib();
        let mut open = Vec::new();
        for listener in ["PLAINTEXT", "LOGIN"] {
            let port = bound_port(&node.parts.bound, listener).expect("it is bound");
            for _ in 0..100 {
                let mut stream = connect(port).await;
                // The longest frame that there may be, with the first bytes of a header.
                stream.write_all(&[6, 64, 0, 0, 0, 3]).await.expect("sent");
                // A list of a billion topics: Metadata, version 0.
                let mut other = connect(port).await;
                let topics =
                    [0, 0, 0, 14, 0, 3, 0, 0, 0, 0, 0, 1, 0xff, 0xff, 0x3f, 0xff, 0xff, 0xff];
                // Ignores write errors: the node may have closed the connection already.
                let _ = other.write_all(&topics).await;
                open.extend([stream, other]);
            }
        }
        // Other clients are still served after the node has read all the oversized length claims.
        let client = node.connect("other").await;
        for _ in 0..20 {
            let answer = client.send(&fetch("t", 0, 0), FETCH).await.expect("an answer");
            assert_eq!(fetched(&answer).0, 0);
        }
        let grown = reserved_mib() - before;
        assert!(grown < 2_000, "{grown} MiB");
        drop((open, client));
    });
}

/// CVE-2023-34455: a chunk of snappy that claims to be long, and one that claims to become long.
#[test]
fn the_claimed_size_of_a_compressed_batch_reserves_no_memory() {
    with_node(&[], async |node| {
        node.create_topic("t", 1).await;
        let send = async |payload: &[u8]| {
            let mut builder = BatchBuilder::new().compression(Codec::Snappy);
            builder.append(1_000, None, Some(&payload.repeat(2)));
            let mut batch = builder.build().to_vec();
            batch.truncate(BatchHeader::SIZE);
            batch.extend_from_slice(payload);
            let length = i32::try_from(batch.len() - 12).expect("it is short");
            batch[8..12].copy_from_slice(&length.to_be_bytes());
            BatchMut::parse(&mut batch).expect("a batch").expect("all of it").seal();
            let answer = node.ask(&produce("t", 0, batch.into()), PRODUCE).await;
            produced(&answer.expect("an answer")).error_code
        };
        let before = reserved_mib();
        // The header of snappy-java, and then the length of a chunk.
        let header = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0, 0, 0, 0, 1, 0, 0, 0, 1];
        let two_gib = [0xff, 0xff, 0xff, 0xff, 0x07];
        for claim in
            [&[0x7f, 0xff, 0xff, 0xff][..], &[0xff; 4], &[&[0, 0, 0, 5][..], &two_gib].concat()]
        {
            assert_ne!(send(&[&header[..], claim].concat()).await, 0, "{claim:?}");
        }
        assert_ne!(send(&two_gib).await, 0);
        let grown = reserved_mib() - before;
        assert!(grown < 1_500, "{grown} MiB");
    });
}

/// CVE-2018-1288: a client that calls itself a replica would count as one in sync.
#[test]
fn only_nodes_fetch_as_replicas() {
    with_node(&ACLS, async |node| {
        node.create_topic("t", 1).await;
        let read = allow(ResourceType::Topic, "t", "User:reader", Operation::Read);
        entries(node, &[read, nodes_may_replicate()]).await;
        let reader = session(ListenerKind::Broker, "User:reader");
        let mut request = fetch("t", 0, 0);
        let answer = node.ask_as(&reader, &request, FETCH).await.expect("an answer");
        assert_eq!(fetched(&answer).0, 0);
        request.replica_id = 1;
        let answer = node.ask_as(&reader, &request, FETCH).await.expect("an answer");
        assert_eq!(fetched(&answer).0, ErrorCode::TopicAuthorizationFailed.code());
    });
}

/// CVE-2023-25194 and CVE-2025-27819: somebody who may change settings has the broker load a class from elsewhere.
#[test]
fn dynamic_settings_load_no_login_modules() {
    with_node(&LOGIN, async |node| {
        let socket = std::net::TcpListener::bind("127.0.0.1:0").expect("there is a free port");
        socket.set_nonblocking(true).expect("set");
        let address = socket.local_addr().expect("it is bound");
        for module in ["JndiLoginModule", "LdapLoginModule"] {
            let jaas = format!(
                "com.sun.security.auth.module.{module} required user.provider.url=\"ldap://{address}/x\" \
                 userProvider=\"ldap://{address}/x\";"
            );
            let key = "listener.name.login.plain.sasl.jaas.config";
            let why = node.configure(key, &jaas).await.expect("it is refused");
            assert!(why.contains("No LoginModule found"), "{why}");
            // Kafka accepts settings for listeners that do not exist. They have no effect.
            let key = "listener.name.other.plain.sasl.jaas.config";
            assert_eq!(node.configure(key, &jaas).await, None);
        }
        let protocol = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,LOGIN:PLAINTEXT";
        let why = node.configure("listener.security.protocol.map", protocol).await;
        assert!(why.expect("it is refused").contains("cannot change its security protocol"));
        // Waits until a later setting change is applied, so the earlier ones must have been too.
        assert_eq!(node.configure("message.max.bytes", "1000").await, None);
        until(|| node.parts.current.load().message_max_bytes() == 1000).await;
        assert!(socket.accept().is_err(), "somebody has asked");
    });
}

/// CVE-2024-31141: references to files and variables, in settings that come over the network.
#[test]
fn dynamic_settings_read_no_files() {
    actix_rt::System::new().block_on(async {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("hidden");
        std::fs::write(&file, "bytes=7654321\n").expect("written");
        let node = Node::fresh(&[]).await;
        let reference = format!("${{file:{}:bytes}}", file.display());
        let why = node.configure("message.max.bytes", &reference).await.expect("it is no number");
        assert!(why.contains("${file:") && !why.contains("7654321"), "{why}");
        let key = "listener.name.plaintext.ssl.truststore.location";
        assert_eq!(node.configure(key, &reference).await, None);
        let request = describe_brokers(&["1"]);
        let value = async || {
            let answer = node.answer(&request, 4).await;
            assert!(!format!("{answer:?}").contains("7654321"));
            let found = answer.results[0].configs.iter().find(|one| one.name == key).cloned();
            found.and_then(|one| one.value)
        };
        assert_eq!(eventually(value).await, reference);
        node.stop().await;
    });
}
