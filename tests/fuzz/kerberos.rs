//! Fuzzes Kerberos logins: any first message of an unauthenticated client gets an answer, and nobody gets in by chance.

use std::sync::LazyLock;

use vltava_network::kerberos::{Acceptor, Step};

use crate::messages::unhex;

/// Recorded logins of real clients.
const LOGINS: &str = include_str!("../../src/network/kerberos/tests/exchanges");

fn lines(word: &str) -> impl Iterator<Item = &'static str> {
    LOGINS.lines().filter_map(move |line| line.strip_prefix(word)?.strip_prefix(' '))
}

pub(crate) fn corpus() -> Vec<Vec<u8>> {
    lines("client").map(|digits| unhex(digits).to_vec()).collect()
}

pub(crate) fn run(input: &[u8]) {
    /// The service of the first login, and the time of that login.
    static SERVICE: LazyLock<(Acceptor, i64)> = LazyLock::new(|| {
        let file = tempfile::NamedTempFile::new().expect("there is room");
        let keytab = lines("keytab").next().map(unhex).expect("it has a keytab");
        std::fs::write(file.path(), keytab).expect("there is room");
        let path = file.path().display().to_string();
        let options = [
            ("useKeyTab", "true"),
            ("keyTab", &path),
            ("principal", "kafka/localhost@TEST.VLTAVA"),
            ("serviceName", "kafka"),
        ];
        let options = options.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let settings = |key: &str| key.starts_with("java.security.krb5.").then(String::new);
        let service = Acceptor::load(&options, &settings).expect("the keytab is right");
        (service, lines("at").next().and_then(|at| at.parse().ok()).expect("it has a time"))
    });
    let (service, now_ms) = &*SERVICE;
    let mut exchange = service.begin();
    for _ in 0..3 {
        let step = exchange.step(input, *now_ms);
        assert!(!matches!(step, Ok(Step::Done(_))), "one message is not enough");
    }
}
