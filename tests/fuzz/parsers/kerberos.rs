//! Fuzzes both sides of Kerberos, also behind the encryption: each message gets an answer, and nobody gets in by chance.
//!
//! The first byte of an input says how the rest is read.

use std::sync::LazyLock;

use vltava_network::kerberos::testing::{KeyOwner, open_proof};
use vltava_network::kerberos::{Acceptor, Step};
use vltava_protocol::encoding::from_hex;

/// Recorded logins of real clients, and the replies of a real KDC.
const LOGINS: &str = include_str!("../../../src/network/kerberos/tests/exchanges");
const TICKETS: &str = include_str!("../../../src/network/kerberos/tests/tickets");

const REQUEST: u8 = 0;
const PLAIN_REQUEST: u8 = 1;
const WRAPPED: u8 = 2;
const FOR_CLIENT: u8 = 3;

/// The service of the first login, the time of that login, and the KDC's client.
struct Realm {
    acceptor: Acceptor,
    service: KeyOwner,
    now_ms: i64,
    client: KeyOwner,
}

static REALM: LazyLock<Realm> = LazyLock::new(|| {
    let file = tempfile::NamedTempFile::new().expect("there is room");
    let keytab = &values(LOGINS, "keytab")[0];
    std::fs::write(file.path(), keytab).expect("there is room");
    let path = file.path().display().to_string();
    let options = [
        ("useKeyTab", "true"),
        ("keyTab", &path),
        ("principal", "kafka/localhost@TEST.VLTAVA"),
        ("serviceName", "kafka"),
    ]
    .map(|(name, value)| (name.to_owned(), value.to_owned()))
    .into();
    let settings = |key: &str| key.starts_with("java.security.krb5.").then(String::new);
    Realm {
        acceptor: Acceptor::load(&options, &settings).expect("the keytab is right"),
        service: KeyOwner::of(keytab).expect("it has a key"),
        now_ms: lines(LOGINS, "at").find_map(|at| at.parse().ok()).expect("it has a time"),
        client: KeyOwner::of(&values(TICKETS, "client")[0]).expect("it has a key"),
    }
});

fn lines<'a>(text: &'a str, word: &str) -> impl Iterator<Item = &'a str> {
    text.lines().filter_map(move |line| line.strip_prefix(word)?.strip_prefix(' '))
}

fn values(text: &str, word: &str) -> Vec<Vec<u8>> {
    lines(text, word).map(|digits| from_hex(digits).expect("they are digits")).collect()
}

pub(super) fn corpus() -> Vec<Vec<u8>> {
    let mut corpus = Vec::new();
    let mut add = |kind: u8, bytes: &[u8]| corpus.push([&[kind], bytes].concat());
    for login in LOGINS.split("\nlogin ").skip(1) {
        let service = KeyOwner::of(&values(login, "keytab")[0]).expect("it has a key");
        let sent = values(login, "client");
        let plain = service.open_request(&sent[0]).expect("the key fits");
        let sealed = REALM.service.seal_request(&plain).expect("it has a ticket");
        REALM.acceptor.begin().step(&sealed, REALM.now_ms).expect("it passes all checks");
        add(REQUEST, &sent[0]);
        add(PLAIN_REQUEST, &plain);
        add(WRAPPED, &sent[sent.len() - 1]);
        let answer = &values(login, "server")[0];
        if let Some(proof) = open_proof(&plain, answer) {
            add(FOR_CLIENT, answer);
            add(FOR_CLIENT, &proof);
        }
    }
    for bytes in ["client", "reply", "cache"].map(|word| values(TICKETS, word)).concat() {
        add(FOR_CLIENT, &bytes);
    }
    add(FOR_CLIENT, &REALM.client.open_reply(&values(TICKETS, "reply")[1]).expect("the key fits"));
    corpus
}

pub(super) fn run(input: &[u8]) {
    let Some((kind, bytes)) = input.split_first() else { return };
    match kind % 4 {
        REQUEST => log_in(bytes),
        PLAIN_REQUEST => log_in(&REALM.service.seal_request(bytes).unwrap_or_default()),
        WRAPPED => REALM.service.read_wrapped(bytes),
        _ => REALM.client.read_as_client(bytes),
    }
}

fn log_in(request: &[u8]) {
    let mut exchange = REALM.acceptor.begin();
    for _ in 0..3 {
        let step = exchange.step(request, REALM.now_ms);
        assert!(!matches!(step, Ok(Step::Done(_))), "one message is not enough");
    }
}
