//! Tests with key stores that keytool and OpenSSL have written: `stores/make` did so. Handshakes run in memory.

use std::{fs, io};

use rustls::pki_types::CertificateDer;

use super::certificate::Certificate;
use super::{Cause, Client, Server, cause, explain, name, pem, trial};
use vltava_protocol::clock::Clock;
use vltava_protocol::der::Reader;
use vltava_protocol::encoding::from_hex;
use vltava_protocol::types::Millis;

mod authorities;
mod checks;
mod settings;
mod stores;

const HOUR: Millis = 3_600_000;
const DAY: Millis = 24 * HOUR;

/// A marker value that removes a default setting.
const UNSET: &str = "(unset)";

fn file(name: &str) -> String {
    format!("{}/tls/tests/stores/{name}", env!("CARGO_MANIFEST_DIR"))
}

fn certificates(name: &str) -> Vec<CertificateDer<'static>> {
    pem::certificates(&fs::read_to_string(file(name)).expect("it is there"))
        .expect("it has certificates")
}

/// A time one hour after the test certificates were made. One certificate is valid for only a day.
fn now() -> Millis {
    let brief = certificates("brief.pem");
    Certificate::read(&brief[0]).expect("it is one").not_before * 1000 + HOUR
}

/// Settings as a lookup: the last one of a name counts.
fn lookup(settings: Vec<(String, String)>) -> impl Fn(&str) -> Option<String> {
    move |key| {
        let found = settings.iter().rev().find(|(name, _)| name == key);
        found.map(|(_, value)| value.clone()).filter(|value| value != UNSET)
    }
}

type Setting<'a> = (&'a str, &'a str);

/// The settings of a side with the certificate of `store` (a PEM file), which trusts the authority of the tests.
fn side(store: &str, more: &[Setting<'_>]) -> Vec<(String, String)> {
    let mut settings = vec![
        ("ssl.keystore.type".to_owned(), "PEM".to_owned()),
        (
            "ssl.keystore.location".to_owned(),
            if store.is_empty() { UNSET.to_owned() } else { file(store) },
        ),
        ("ssl.truststore.type".to_owned(), "PEM".to_owned()),
        ("ssl.truststore.location".to_owned(), file("house.pem")),
    ];
    settings.extend(more.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
    settings
}

fn server_at(store: &str, more: &[Setting<'_>], clock: Clock) -> Result<Server, String> {
    Server::load_at(&lookup(side(store, more)), clock, false)
}

/// A listener that nodes use among themselves.
fn server_for_nodes(store: &str, more: &[Setting<'_>]) -> Result<Server, String> {
    Server::load_at(&lookup(side(store, more)), Clock::manual(now()), true)
}

fn server(store: &str, more: &[Setting<'_>]) -> Server {
    server_at(store, more, Clock::manual(now())).expect("the settings are valid")
}

fn client_at(store: &str, more: &[Setting<'_>], clock: Clock) -> Result<Client, String> {
    Client::load_at(&lookup(side(store, more)), clock)
}

fn client(store: &str, more: &[Setting<'_>]) -> Client {
    client_at(store, more, Clock::manual(now())).expect("the settings are valid")
}

/// Connects, and gives the client's principal, or why it failed.
fn connect(server: &Server, client: &Client, host: &str) -> Result<String, (Cause, String)> {
    let host = client.server_name(host).expect("it is a name");
    match trial::connect(&server.config(), &client.config(), host) {
        Ok((ended, _)) => {
            Ok(server.principal(ended.peer_certificates()).expect("the default rule is for all"))
        }
        Err(error) => {
            let error = io::Error::new(io::ErrorKind::InvalidData, error);
            Err((cause(&error), explain(&error)))
        }
    }
}

/// The second half of each line is Java's output for the first half.
#[test]
fn names_as_java_writes_them() {
    for line in include_str!("names.txt").lines() {
        let (hex, expected) = line.split_once('\t').expect("there are two columns");
        let bytes = from_hex(hex).expect("it is hexadecimal");
        let element = Reader::new(&bytes).next().expect("it is an element");
        let text = name::java_text(&element).expect("it is a name");
        let text = text.replace('\0', "\\u0000").replace('\r', "\\u000d").replace('\n', "\\u000a");
        assert_eq!(text, expected, "{hex}");
    }
}
