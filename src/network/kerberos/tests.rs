//! Tests with recorded logins of real clients, and with invalid logins that must be refused.

mod client;
mod sites;

use std::io::Write;

use super::{Acceptor, AcceptorExchange, Options, Rejection, Step};
use vltava_protocol::random;

use vltava_protocol::encoding::from_hex;
use vltava_protocol::types::Millis;

const PRINCIPAL: &str = "kafka/localhost@TEST.VLTAVA";

struct Login {
    name: String,
    keytab: Vec<u8>,
    /// Each step of the recorded login: its time, the client's message, and the response (none in the last step).
    steps: Vec<(Millis, Vec<u8>, Option<Vec<u8>>)>,
    user: String,
}

fn bytes(digits: &str) -> Vec<u8> {
    from_hex(digits).expect("the file is right")
}

/// The lines of a recording, each as a keyword and its value.
fn lines(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.lines().filter_map(|line| line.split_once(' ')).filter(|(word, _)| *word != "#")
}

fn logins() -> Vec<Login> {
    let mut logins: Vec<Login> = Vec::new();
    for (word, rest) in lines(include_str!("tests/exchanges")) {
        if word == "login" {
            let name = rest.to_owned();
            logins.push(Login { name, keytab: Vec::new(), steps: Vec::new(), user: String::new() });
            continue;
        }
        let login = logins.last_mut().expect("a login begins with its name");
        match word {
            "keytab" => login.keytab = bytes(rest),
            "at" => login.steps.push((rest.parse().expect("a time"), Vec::new(), None)),
            "client" => login.steps.last_mut().expect("a time stands before").1 = bytes(rest),
            "server" => login.steps.last_mut().expect("a time stands before").2 = Some(bytes(rest)),
            _ => login.user = rest.to_owned(),
        }
    }
    logins
}

fn options(keytab: &str) -> Options {
    let options = [
        ("useKeyTab", "true"),
        ("keyTab", keytab),
        ("principal", PRINCIPAL),
        ("serviceName", "kafka"),
    ];
    options.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
}

/// Settings that keep the system's files from affecting a test.
fn settings(key: &str) -> Option<String> {
    match key {
        "java.security.krb5.realm" => Some("TEST.VLTAVA".to_owned()),
        "java.security.krb5.kdc" => Some("127.0.0.1:1".to_owned()),
        _ => None,
    }
}

fn acceptor(keytab: &[u8]) -> Acceptor {
    let mut file = tempfile::NamedTempFile::new().expect("there is room");
    file.write_all(keytab).expect("there is room");
    Acceptor::load(&options(&file.path().display().to_string()), &settings)
        .expect("the keytab is right")
}

/// Begins an exchange and gives it the first messages of a login.
fn after(login: &Login, steps: usize) -> AcceptorExchange {
    random::seed_thread(7);
    let mut exchange = acceptor(&login.keytab).begin();
    for (now_ms, message, answer) in &login.steps[..steps] {
        let expected = answer.clone().expect("the last message is not among the first ones");
        assert_eq!(
            exchange.step(message, *now_ms),
            Ok(Step::Challenge(expected)),
            "{}",
            login.name
        );
    }
    exchange
}

fn refusal(step: Result<Step, Rejection>) -> String {
    step.expect_err("this must not succeed").cause
}

#[test]
fn real_clients_log_in() {
    let logins = logins();
    assert_eq!(logins.len(), 6);
    for login in &logins {
        let before = login.steps.len() - 1;
        let (now_ms, message, _) = &login.steps[before];
        let mut exchange = after(login, before);
        let step = exchange.step(message, *now_ms);
        assert_eq!(step, Ok(Step::Done(login.user.clone())), "{}", login.name);
        assert!(exchange.ticket_end_ms() > *now_ms, "{}", login.name);
    }
}

#[test]
fn changed_messages_are_refused() {
    let logins = logins();
    for login in [&logins[0], &logins[4]] {
        let acceptor = acceptor(&login.keytab);
        for (at, (now_ms, message, _)) in login.steps.iter().enumerate() {
            let is_last = at + 1 == login.steps.len();
            for place in 0..message.len() {
                let mut changed = message.clone();
                changed[place] ^= 1 << (place % 8);
                for wrong in [&message[..place], &changed] {
                    let mut exchange = if at == 0 { acceptor.begin() } else { after(login, at) };
                    let step = exchange.step(wrong, *now_ms);
                    // Some bytes have no meaning: the name of the ticket's service, and two lengths of a wrapped
                    // message, which follow from its type.
                    let has_no_meaning =
                        is_last && (4..8).contains(&place) && wrong.len() == message.len();
                    assert!(
                        has_no_meaning || !matches!(step, Ok(Step::Done(_))),
                        "{}, {at}, {place}",
                        login.name
                    );
                }
            }
        }
    }
}

#[test]
fn a_request_is_accepted_once_and_in_time() {
    let login = &logins()[0];
    let acceptor = acceptor(&login.keytab);
    let (now_ms, request, _) = &login.steps[0];
    let step = |now_ms: Millis| acceptor.begin().step(request, now_ms);
    assert!(refusal(step(now_ms + 301_000)).contains("clocks"));
    assert!(refusal(step(now_ms - 301_000)).contains("clocks"));
    assert!(matches!(step(now_ms - 200_000), Ok(Step::Challenge(_))));
    // The client may have sent two requests within a microsecond: it should try again.
    let again = step(now_ms + 200_000).expect_err("it was used");
    assert!(again.cause.contains("used before") && again.is_temporary, "{again:?}");
}

#[test]
fn a_wrong_order_is_refused() {
    for login in &logins() {
        let (now_ms, request, _) = &login.steps[0];
        let mut exchange = after(login, 1);
        refusal(exchange.step(request, *now_ms));
        assert!(refusal(exchange.step(request, *now_ms)).contains("after the end"));
    }
}

#[test]
fn errors_of_the_configuration_name_their_cause() {
    let folder = tempfile::tempdir().expect("there is room");
    let path = folder.path().join("keytab").display().to_string();
    let load = |options: &Options| Acceptor::load(options, &settings).err().unwrap_or_default();
    assert!(load(&options(&path)).contains("cannot read the keytab"));
    std::fs::write(&path, &logins()[0].keytab).expect("there is room");
    assert_eq!(load(&options(&path)), "");
    let with = |name: &str, value: Option<&str>| {
        let mut options = options(&path);
        options.remove(name);
        options.extend(value.map(|value| (name.to_owned(), value.to_owned())));
        load(&options)
    };
    assert!(
        with("principal", Some("kafka/other")).contains("has no key of kafka/other@TEST.VLTAVA")
    );
    assert!(with("principal", None).contains("principal"));
    assert!(with("useKeyTab", None).contains("useKeyTab"));
    assert_eq!(
        with("serviceName", None),
        "Kerberos needs sasl.kerberos.service.name, or serviceName in the JAAS \
         entry"
    );
}

#[test]
fn a_new_keytab_is_read_when_a_key_is_missing() {
    let logins = logins();
    let old = &logins[0];
    let new = &logins[2];
    let folder = tempfile::tempdir().expect("there is room");
    let path = folder.path().join("keytab");
    std::fs::write(&path, &old.keytab).expect("there is room");
    let acceptor =
        Acceptor::load(&options(&path.display().to_string()), &settings).expect("it is right");
    let (now_ms, request, _) = &new.steps[0];
    assert!(
        refusal(acceptor.begin().step(request, *now_ms))
            .contains("needs key version 1 of kafka/localhost")
    );
    std::fs::write(&path, &new.keytab).expect("there is room");
    assert!(matches!(acceptor.begin().step(request, *now_ms), Ok(Step::Challenge(_))));
}
