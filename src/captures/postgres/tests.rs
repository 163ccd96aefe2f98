//! Tests the client against servers that play a script. `tests/clients` has those with a real PostgreSQL.

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::alphabet::{Alphabet, Translation};
use super::connection::{Connection, SILENCE_MAX};
use super::login::{self, Purpose};
use super::pgoutput::{self, Change, Event};
use super::wire::{Cell, Fields, MESSAGE_BYTES_MAX, frame};
use super::{identifier, literal, lsn_text, parse_lsn};
use crate::failure::Result;
use crate::testing::options;

const PASSWORD: &str = "a secret";

/// What a server sends that lets everybody in, and takes the settings of the session.
fn welcome() -> Vec<u8> {
    [frame(Some(b'R'), &[0; 4]), frame(Some(b'Z'), b"I").repeat(2)].concat()
}

/// Connects to a server that sends `script`, whatever it is asked, and then waits for the client to leave.
async fn connect(script: Vec<u8>, sslmode: &str) -> Result<Connection> {
    connect_with(script, sslmode, "prefer").await
}

async fn connect_with(script: Vec<u8>, sslmode: &str, binding: &str) -> Result<Connection> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port().to_string();
    actix_rt::spawn(async move {
        let (mut socket, _) = listener.accept().await.unwrap();
        let _ = socket.write_all(&script).await;
        let _ = socket.read_to_end(&mut Vec::new()).await;
    });

    let options = options(&[
        ("database.hostname", "127.0.0.1"),
        ("database.port", &port),
        ("database.password", PASSWORD),
        ("database.sslmode", sslmode),
        ("database.channel_binding", binding),
    ]);
    login::open(&options.database, Purpose::Queries, "test").await
}

/// Why the login fails at a server that sends `script`.
fn login_failure(script: Vec<u8>, sslmode: &str) -> String {
    let outcome = actix_rt::System::new().block_on(connect(script, sslmode));
    outcome.err().expect("the login fails").to_string()
}

/// Why a query fails to which the server sends this `answer`.
fn query_failure(answer: &[u8]) -> String {
    actix_rt::System::new().block_on(async {
        let mut connection = connect([&welcome(), answer].concat(), "disable").await.unwrap();
        connection.query("SELECT 1").await.unwrap_err().to_string()
    })
}

/// Decodes what the plug-in has written.
fn decode(output: &[u8]) -> Result<Event> {
    pgoutput::decode(Fields([&b"w"[..], &[0; 24], output].concat().into()), None)
}

/// The text that a client sends after its first message, of which a proxy may drop the parameters.
fn sent_after_first_message(purpose: Purpose) -> String {
    actix_rt::System::new().block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port().to_string();
        let options = options(&[("database.hostname", "127.0.0.1"), ("database.port", &port)]);
        let client = async { drop(login::open(&options.database, purpose, "test").await.unwrap()) };
        let server = async {
            let (mut socket, _) = listener.accept().await.unwrap();
            socket.write_all(&welcome()).await.unwrap();
            let first_bytes = socket.read_u32().await.unwrap() as usize - size_of::<u32>();
            let mut sent = Vec::new();
            socket.read_to_end(&mut sent).await.unwrap();
            String::from_utf8_lossy(&sent[first_bytes..]).into_owned()
        };
        tokio::join!(client, server).1
    })
}

#[test]
fn the_forms_of_values_are_set_even_behind_a_proxy_that_drops_parameters() {
    for purpose in [Purpose::Queries, Purpose::Replication] {
        let sent = sent_after_first_message(purpose);
        for setting in ["'IntervalStyle', 'iso_8601'", "'TimeZone', 'UTC'", "'bytea_output', 'hex'"]
        {
            assert!(sent.contains(setting), "{sent}");
        }
    }
}

#[test]
fn a_busy_server_is_told_to_answer_before_the_capture_gives_it_up() {
    let sent = sent_after_first_message(Purpose::Replication);
    let (_, rest) = sent.split_once("'wal_sender_timeout', '").expect("the timeout is set");
    let seconds: u64 = rest.split_once("s'").unwrap().0.parse().unwrap();
    assert!((1..SILENCE_MAX.as_secs()).contains(&seconds));
}

#[test]
fn a_message_that_claims_gigabytes_is_refused_before_it_comes() {
    assert_eq!(
        login_failure(b"R\x7f\xff\xff\xff".to_vec(), "disable"),
        "the database has sent a message of 2147483643 bytes, and a capture takes at most 16384"
    );
    assert_eq!(
        query_failure(b"D\xff\xff\xff\xff"),
        "the database has sent a message of 4294967291 bytes, and a capture takes at most 67108864"
    );
    assert!(query_failure(b"D\0\0\0\x03").contains("shorter than its own length"));
}

#[test]
fn a_field_that_claims_more_than_its_message_has_is_refused() {
    let cut_short = "the database has sent a message that ends before its fields";
    assert_eq!(query_failure(&frame(Some(b'D'), b"\0\x01\x7f\xff\xff\xffx")), cut_short);
    assert_eq!(query_failure(&frame(Some(b'D'), b"\xff\xff")), cut_short);

    let long_value = b"I\0\0\0\x01N\0\x01t\x7f\xff\xff\xffx";
    let many_tables = b"T\xff\xff\xff\xff\0\0\0\0\x01";
    for output in [&long_value[..], many_tables] {
        assert_eq!(decode(output).unwrap_err().to_string(), cut_short);
    }
    let many_columns = decode(b"I\0\0\0\x01N\xff\xff").unwrap_err();
    assert_eq!(many_columns.to_string(), "the database has sent a table of 65535 columns");
}

#[test]
fn an_answer_without_an_end_is_cut_off() {
    let row = frame(Some(b'D'), &[&b"\0\x01\0\x10\0\0"[..], &vec![b'x'; 1 << 20]].concat());
    assert_eq!(
        query_failure(&row.repeat(33)),
        "the database has sent an answer of more than 33554432 bytes"
    );
}

#[test]
fn an_error_never_quotes_a_value() {
    let error = |fields: &[u8]| {
        query_failure(&[frame(Some(b'E'), fields), frame(Some(b'Z'), b"I")].concat())
    };
    assert_eq!(
        error(b"C23505\0Mduplicate key\0DKey (mail)=(ann@example.org)\0\0"),
        "the database says: duplicate key"
    );
    assert!(!error(b"C22P02\0Minvalid input: \"ann@example.org\"\0\0").contains("ann@"));
}

#[test]
fn a_password_is_not_sent_in_clear() {
    let failure = login_failure(frame(Some(b'R'), &[0, 0, 0, 3]), "disable");
    assert_eq!(failure, "the database asks for the password in clear, which needs TLS");
    assert!(login_failure(b"N".to_vec(), "require").contains("offers no TLS"));
}

#[test]
fn a_server_that_skips_its_proof_of_the_password_is_refused() {
    let offer = frame(Some(b'R'), b"\0\0\0\x0aSCRAM-SHA-256\0\0");
    let failure = login_failure([offer, welcome()].concat(), "disable");
    assert!(failure.contains("has not proved that it knows the password"), "{failure}");
}

#[test]
fn an_update_takes_an_unchanged_value_from_the_old_row() {
    let old = b"O\0\x02t\0\0\0\x01at\0\0\0\x05large";
    let new = b"N\0\x02t\0\0\0\x01bu";
    let text = |text: &'static str| Cell::Text(Bytes::from(text));
    let expected = Change {
        lsn: 0,
        table: 1,
        is_update: true,
        old: Some(vec![text("a"), text("large")]),
        new: Some(vec![text("b"), text("large")]),
    };
    assert_eq!(decode(&[&b"U\0\0\0\x01"[..], old, new].concat()).unwrap(), Event::Change(expected));
}

#[test]
fn quotes_are_doubled_and_positions_are_read_back() {
    assert_eq!(identifier(r#"a"; --"#), r#""a""; --""#);
    assert_eq!(literal(r"it's \"), r"'it''s \'");
    assert_eq!(parse_lsn("16/B374D848"), Some(0x16_b374_d848));
    assert_eq!(lsn_text(0x16_b374_d848), "16/B374D848");
}

#[test]
fn a_login_that_must_be_bound_takes_no_other_method() {
    let md5 = frame(Some(b'R'), b"\0\0\0\x05salt");
    let unbound = frame(Some(b'R'), b"\0\0\0\x0aSCRAM-SHA-256\0\0");
    for script in [welcome(), md5, unbound] {
        let outcome = actix_rt::System::new().block_on(connect_with(script, "disable", "require"));
        let failure = outcome.err().expect("the login fails").to_string();
        assert!(failure.starts_with("database.channel_binding is require"), "{failure}");
    }
}

#[test]
fn a_row_that_is_too_large_is_skipped_and_tells_its_table() {
    let in_stream = |output: &[u8]| frame(Some(b'd'), &[&b"w"[..], &[0; 24], output].concat());
    let large = [&b"I\0\0\0\x07N"[..], &vec![0; MESSAGE_BYTES_MAX]].concat();
    let script = [welcome(), frame(Some(b'W'), b""), in_stream(&large), in_stream(b"Y")].concat();

    let events = actix_rt::System::new().block_on(async {
        let connection = connect(script, "disable").await.unwrap();
        let (mut stream, _feedback) =
            connection.replicate("slot", "all", 0, Translation::ByServer).await.unwrap();
        let mut events = Vec::new();
        while events.len() < 2 {
            match stream.buffered().unwrap() {
                Some(event) => events.push(event),
                None => stream.fill().await.unwrap(),
            }
        }
        events
    });
    assert_eq!(events, [Event::LargeChange { lsn: 0, table: 7 }, Event::Type]);
}

#[test]
fn a_byte_that_is_no_letter_spoils_only_its_own_value() {
    let alphabet = Alphabet(vec![Some("€".to_owned()), None]);
    let output = b"I\0\0\0\x01N\0\x02t\0\0\0\x025\x80t\0\0\0\x01\x81";
    let fields = Fields([&b"w"[..], &[0; 24], output].concat().into());
    let Event::Change(change) = pgoutput::decode(fields, Some(&alphabet)).unwrap() else {
        panic!("the event is a change")
    };
    let row = change.new.unwrap();
    assert_eq!(row[0].text().unwrap(), Some("5€"));
    assert!(row[1].text().is_err());
}
