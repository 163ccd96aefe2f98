//! Tests of the SASL client against the server, and of exchanges with fixed bytes.

use std::collections::HashMap;
use std::sync::LazyLock;

use super::*;
use vltava_config::JAAS_FILE;

const NOW: Millis = 1_800_000_000_000;

/// The test's users: Alice with the password `wonder,land=`, and one delegation token.
#[derive(Clone, Default)]
pub(super) struct Known {
    scram: HashMap<(Mechanism, String), ScramCredential>,
}

impl Known {
    /// The keys are derived once: that is slow in a test.
    pub(super) fn new() -> Self {
        static KNOWN: LazyLock<Known> = LazyLock::new(Known::derive);
        KNOWN.clone()
    }

    fn derive() -> Self {
        let mut known = Self::default();
        for mechanism in [scram::Mechanism::Sha256, scram::Mechanism::Sha512] {
            for (user, password) in [("alice", "wonder,land="), ("a,b=c", "x")] {
                let salted = mechanism.salted_password(password, b"salt5678", 4096);
                let credential = mechanism.credential(b"salt5678", &salted, 4096);
                known.scram.insert((mechanism.into(), user.to_owned()), credential);
            }
        }
        known
    }
}

impl Users for Known {
    fn scram(&self, mechanism: Mechanism, user: &str) -> Option<ScramCredential> {
        self.scram.get(&(mechanism, user.to_owned())).cloned()
    }

    fn any_scram(&self, mechanism: Mechanism) -> Option<ScramCredential> {
        self.scram(mechanism, "alice")
    }

    fn token(&self, token_id: &str) -> Option<Token> {
        let token = Token { owner: "User:owen".to_owned(), expires_at_ms: NOW + 1000 };
        (token_id == "t1").then_some(token)
    }
}

/// The end of an exchange: the identity, or the text for the client, or the client's own error.
#[derive(PartialEq, Debug)]
pub(super) enum End {
    In(Identity),
    Refused(Failure),
    ClientRefuses(String),
}

fn server(jaas: &str) -> Server {
    let jaas = jaas.to_owned();
    let settings = |_: Mechanism, key: &str| match key {
        "sasl.jaas.config" => Some(jaas.clone()),
        "delegation.token.secret.key" => Some("key".to_owned()),
        _ => None,
    };
    Server::load(&[Mechanism::Plain, Mechanism::ScramSha256, Mechanism::ScramSha512], &settings)
        .expect("the configuration is right")
}

fn plain_server() -> Server {
    server(&format!("{PLAIN_MODULE} required user_alice=\"wonder,land=\" user_é=\"ü\";"))
}

fn login(mechanism: Mechanism, options: &str) -> Login {
    let module = if mechanism == Mechanism::Plain { PLAIN_MODULE } else { SCRAM_MODULE };
    let jaas = format!("{module} required {options};");
    let settings = |_: Mechanism, key: &str| (key == "sasl.jaas.config").then(|| jaas.clone());
    Login::load(mechanism, &settings).expect("the configuration is right")
}

/// Runs an exchange to its end. `change` sees the messages of both sides and may replace them.
pub(super) async fn run(
    server: &Server,
    login: &Login,
    now_ms: Millis,
    mut change: impl FnMut(Vec<u8>) -> Vec<u8>,
) -> End {
    let users = Known::new();
    let mut client = login.begin("localhost").await.expect("there are random numbers");
    let mut exchange = server.begin(login.mechanism()).expect("the server has the mechanism");
    let mut message = client.first().expect("the first message needs no server");
    loop {
        let (answer, identity) = match exchange.step(&change(message), &users, now_ms) {
            Step::Challenge(answer) => (answer, None),
            Step::Done { message, identity } => (message, Some(identity)),
            Step::Failed(failure) => return End::Refused(failure),
        };
        message = match (client.step(&change(answer)), identity) {
            (Err(error), _) => return End::ClientRefuses(error),
            (Ok(None), Some(identity)) => return End::In(identity),
            (Ok(Some(message)), None) => message,
            (Ok(answer), identity) => panic!("one side is done: {answer:?} {identity:?}"),
        };
    }
}

const MECHANISMS: [Mechanism; 3] =
    [Mechanism::Plain, Mechanism::ScramSha256, Mechanism::ScramSha512];

#[tokio::test]
async fn right_passwords_let_in() {
    let server = plain_server();
    for mechanism in MECHANISMS {
        let login = login(mechanism, "username=\"alice\" password=\"wonder,land=\"");
        let end = run(&server, &login, NOW, |message| message).await;
        assert_eq!(end, End::In(Identity::for_user("alice")), "{mechanism:?}");
    }
    let odd = login(Mechanism::ScramSha512, "username=\"a,b=c\" password=x");
    assert_eq!(
        run(&server, &odd, NOW, |message| message).await,
        End::In(Identity::for_user("a,b=c"))
    );
}

#[tokio::test]
async fn wrong_passwords_and_unknown_users_look_the_same() {
    let server = plain_server();
    for mechanism in MECHANISMS {
        let mut told = Vec::new();
        for (user, cause) in [("alice", "a wrong password"), ("mallory", "mallory")] {
            let login = login(mechanism, &format!("username={user} password=secret"));
            let mut shapes = Vec::new();
            let end = run(&server, &login, NOW, |message| {
                shapes.push(message.len() - user.len() * usize::from(shapes.is_empty()));
                message
            });
            let End::Refused(failure) = end.await else { panic!("{mechanism:?} lets {user} in") };
            assert!(failure.logged.contains(cause), "{failure:?}");
            assert!(!failure.logged.contains("secret"), "{failure:?}");
            told.push((shapes, failure.told));
        }
        assert_eq!(told[0], told[1]);
    }
}

#[test]
fn the_salt_of_an_unknown_user_stays() {
    let ask = |user: &str, users: &Known| {
        let mut exchange = plain_server().begin(Mechanism::ScramSha256).expect("it is there");
        let step = exchange.step(format!("n,,n={user},r=abc").as_bytes(), users, NOW);
        let Step::Challenge(challenge) = step else { panic!("{step:?}") };
        let text = String::from_utf8(challenge).expect("a challenge is text");
        text.split_once(",s=").expect("it has a salt").1.to_owned()
    };
    let users = Known::new();
    // Each call has a server of its own, as if the client had gone to another broker.
    assert_eq!(ask("mallory", &users), ask("mallory", &users));
    assert_ne!(ask("mallory", &users), ask("trudy", &users));
    assert_eq!(ask("mallory", &users).len(), ask("alice", &users).len());
    assert!(ask("mallory", &Known::default()).ends_with(",i=4096"));
}

#[tokio::test]
async fn tokens_stand_for_their_owners() {
    use base64::Engine;
    let secret = scram::secret_of_token("key", "t1");
    let secret = base64::engine::general_purpose::STANDARD.encode(secret);
    let server = plain_server();
    let options = format!("username=t1 password=\"{secret}\" tokenauth=true");
    for _ in 0..2 {
        let end =
            run(&server, &login(Mechanism::ScramSha256, &options), NOW, |message| message).await;
        let identity = Identity {
            principal: "User:owen".to_owned(),
            expires_at_ms: Some(NOW + 1000),
            by_token: Some("t1".to_owned()),
            groups: Default::default(),
        };
        assert_eq!(end, End::In(identity));
    }
    for options in [options.replace("t1", "t2"), options.replace("true", "false")] {
        let end =
            run(&server, &login(Mechanism::ScramSha256, &options), NOW, |message| message).await;
        assert!(matches!(end, End::Refused(_)), "{options}");
    }
    let mut late = server.begin(Mechanism::ScramSha256).expect("it is there");
    late.step(b"n,,n=t1,r=abc,tokenauth=true", &Known::new(), NOW + 1000);
    let State::ScramLast(_, begun) = &late.state else { panic!("the exchange goes on") };
    assert!(begun.is_refused());
}

/// CVE-2017-12610: no user may act as another (`bob` here, and in the next test).
#[test]
fn plain_answers_with_kafkas_messages() {
    const ID: &str = OTHER_AUTHORIZATION_ID;
    const WRONG: &str = "Authentication failed: Invalid username or password";
    let parts = |count: u8| format!("Invalid SASL/PLAIN response: expected 3 tokens, got {count}");
    let server = plain_server();
    for (message, told) in [
        ("", parts(1)),
        ("\0", parts(2)),
        ("\0\0", "Authentication failed: username not specified".to_owned()),
        ("alice\0wonder,land=", parts(2)),
        ("bob\0alice\0wonder,land=", ID.to_owned()),
        ("bob\0alice\0wrong", WRONG.to_owned()),
        ("\0nobody\0x", WRONG.to_owned()),
        ("\0alice\0", "Authentication failed: password not specified".to_owned()),
        ("\0alice\0wonder,land=\0", parts(4)),
        ("\0alice\0wonder,land=\0x\0y\0z", parts(4)),
    ] {
        let mut exchange = server.begin(Mechanism::Plain).expect("it is there");
        let step = exchange.step(message.as_bytes(), &Known::new(), NOW);
        let Step::Failed(failure) = step else { panic!("{message:?}: {step:?}") };
        assert_eq!(failure.told, told, "{message:?}");
    }
    for message in ["\0é\0ü", "é\0é\0ü"] {
        let mut exchange = server.begin(Mechanism::Plain).expect("it is there");
        let step = exchange.step(message.as_bytes(), &Known::new(), NOW);
        assert_eq!(step, Step::Done { message: Vec::new(), identity: Identity::for_user("é") });
    }
}

#[test]
fn a_long_name_makes_no_long_line_in_the_log() {
    let mut exchange = plain_server().begin(Mechanism::Plain).expect("it is there");
    let message = format!("\0{}\0x", "é".repeat(100_000));
    let step = exchange.step(message.as_bytes(), &Known::new(), NOW);
    let Step::Failed(failure) = step else { panic!("{step:?}") };
    assert!(failure.logged.starts_with("an unknown user, \"é"), "{failure:?}");
    assert_eq!(failure.logged.chars().count(), LOGGED_MAX + 1);
}

#[test]
fn first_messages_of_scram() {
    let server = plain_server();
    for (message, is_taken) in [
        ("n,,n=alice,r=abc", true),
        ("n,a=alice,n=alice,r=abc", true),
        ("n,a=bob,n=alice,r=abc", false),
        ("n,a=,n=alice,r=abc", false),
        ("n,,n=a=2Cb=3Dc,r=abc,x=y=z", true),
        ("n,,n=a=2cb,r=abc", false),
        ("n,,n=a=,r=abc", false),
        ("y,,n=alice,r=abc", false),
        ("p=tls-unique,,n=alice,r=abc", false),
        ("n,,m=x,n=alice,r=abc", false),
        ("n,,n=alice,r=abc,tokenauth=", false),
        ("n,,n=é,r=abc", true),
        ("n,,n=a\0b,r=abc", false),
        ("n,,n=,r=abc", false),
        ("n,,n=a,r=", false),
        ("n,,n=a,r=a b", false),
        ("n,,n=a,r=abc,", false),
        ("n,,n=a b,r=a=b", true),
        ("", false),
    ] {
        let mut exchange = server.begin(Mechanism::ScramSha256).expect("it is there").again();
        match exchange.step(message.as_bytes(), &Known::new(), NOW) {
            Step::Challenge(_) => assert!(is_taken, "{message}"),
            Step::Done { .. } => panic!("{message} alone lets in"),
            Step::Failed(failure) => {
                assert!(!is_taken, "{message}");
                let general = "Authentication failed during re-authentication due to invalid credentials with SASL \
                               mechanism SCRAM-SHA-256";
                assert!([general, OTHER_AUTHORIZATION_ID].contains(&&*failure.told), "{failure:?}");
            }
        }
    }
}

/// CVE-2024-56128: the last message must repeat both nonces. The test always sends a proof that matches the message.
#[test]
fn the_last_message_of_scram_repeats_the_servers_nonce() {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    let server = plain_server();
    let scram = scram::Mechanism::Sha256;
    let salted = scram.salted_password("wonder,land=", b"salt5678", 4096);
    let client_key = scram.hmac(&salted, b"Client Key");
    let stored_key = scram.hash(&client_key);
    let mut earlier = String::new();
    let mut say = |nonce: &dyn Fn(&str, &str) -> String| {
        let mut exchange = server.begin(Mechanism::ScramSha256).expect("it is there");
        let first = "n=alice,r=abc";
        let step = exchange.step(format!("n,,{first}").as_bytes(), &Known::new(), NOW);
        let Step::Challenge(challenge) = step else { panic!("{step:?}") };
        let challenge = String::from_utf8(challenge).expect("a challenge is text");
        let own = challenge
            .split(',')
            .next()
            .and_then(|part| part.strip_prefix("r="))
            .expect("it begins with the nonce");
        let signed = format!("c=biws,r={}", nonce(own, &earlier));
        earlier = own.to_owned();
        let signature = scram.hmac(&stored_key, format!("{first},{challenge},{signed}").as_bytes());
        let proof: Vec<u8> = client_key.iter().zip(signature).map(|(a, b)| a ^ b).collect();
        let last = format!("{signed},p={}", STANDARD.encode(proof));
        matches!(exchange.step(last.as_bytes(), &Known::new(), NOW), Step::Done { .. })
    };
    assert!(say(&|own, _| own.to_owned()));
    assert!(!say(&|_, earlier| earlier.to_owned()), "a nonce of another exchange");
    assert!(!say(&|_, _| "abc".to_owned()), "the client's nonce alone");
    assert!(!say(&|own, _| format!("{own}x")), "a longer nonce");
    assert!(!say(&|own, _| own[..own.len() - 1].to_owned()), "a shorter nonce");
    assert!(say(&|own, _| own.to_owned()));
}

/// CVE-2023-25194, CVE-2025-27818 and CVE-2025-27819: such login modules contact a server named in the settings, and
/// load code from it.
#[test]
fn login_modules_that_ask_other_servers_do_not_exist() {
    let socket = std::net::TcpListener::bind("127.0.0.1:0").expect("there is a free port");
    socket.set_nonblocking(true).expect("set");
    let address = socket.local_addr().expect("it is bound");
    for module in ["JndiLoginModule", "LdapLoginModule"] {
        let jaas = format!(
            "com.sun.security.auth.module.{module} required user.provider.url=\"ldap://{address}/x\" \
             username=alice password=x user_alice=x useFirstPass=true;"
        );
        let settings = |_: Mechanism, key: &str| (key == "sasl.jaas.config").then(|| jaas.clone());
        for mechanism in Mechanism::ALL {
            assert!(Server::load(&[mechanism], &settings).is_err(), "{module} {mechanism:?}");
            assert!(Login::load(mechanism, &settings).is_err(), "{module} {mechanism:?}");
        }
    }
    assert!(socket.accept().is_err(), "somebody has asked");
}

#[tokio::test]
async fn a_node_logs_in_by_the_section_of_its_listener() {
    let folder = tempfile::tempdir().expect("there is room");
    let path = folder.path().join("jaas.conf");
    let section = |name: &str, user: &str| {
        let own = format!("username={user} password=x");
        let own = if user.is_empty() { "" } else { own.as_str() };
        format!("{name} {{ {PLAIN_MODULE} required {own} user_a=x user_b=x user_c=x; }};")
    };
    let server = section("KafkaServer", "a");
    let client = section("KafkaClient", "c");
    for (text, is_node, user) in [
        (format!("{server} Client {{}};"), true, "a"),
        (format!("{client}{server}"), true, "a"),
        (format!("{client}{server}"), false, "c"),
        (format!("{server}{}", section("inner.KafkaServer", "b")), true, "b"),
        (format!("{server}{}", section("outer.KafkaServer", "b")), true, "a"),
        (format!("{server} inner.KafkaServer {{ }};"), true, "a"),
    ] {
        std::fs::write(&path, [&b"// f\xfcr alle\r\n"[..], text.as_bytes()].concat())
            .expect("there is room");
        let settings = |_: Mechanism, key: &str| match key {
            JAAS_FILE => Some(format!("=file://{}", path.display())),
            LISTENER if is_node => Some("inner".to_owned()),
            _ => None,
        };
        let login = Login::load(Mechanism::Plain, &settings).expect(&text);
        let message = login.begin("").await.and_then(|mut exchange| exchange.first());
        assert_eq!(message, Ok(format!("\0{user}\0x").into_bytes()), "{text}");
        assert!(Server::load(&[Mechanism::Plain], &settings).is_ok(), "{text}");
    }

    // The section of clients is for tools, whose user may have other rights than a node's.
    std::fs::write(&path, client + &section("KafkaServer", "")).expect("there is room");
    let settings = |_: Mechanism, key: &str| match key {
        JAAS_FILE => Some(path.display().to_string()),
        LISTENER => Some("inner".to_owned()),
        _ => None,
    };
    assert!(Login::load(Mechanism::Plain, &settings).is_err());
}

/// Damaged variants of a message: truncated, with a flipped bit, and with a part repeated.
fn damaged(message: &[u8], at: usize) -> [Vec<u8>; 4] {
    let mut damaged = [(); 4].map(|()| message.to_vec());
    damaged[0].truncate(at);
    damaged[1][at] ^= 1;
    damaged[2][at] ^= 0x80;
    damaged[3].extend_from_within(at..);
    damaged
}

#[tokio::test]
async fn damaged_messages_let_nobody_in() {
    // The server draws the same random numbers in each run, so that the client's messages can be replayed.
    let seed = || vltava_protocol::random::seed_thread(7);
    let server = plain_server();
    for mechanism in MECHANISMS {
        let login = login(mechanism, "username=\"alice\" password=\"wonder,land=\"");
        seed();
        let mut messages = Vec::new();
        run(&server, &login, NOW, |message| {
            messages.push(message.clone());
            message
        })
        .await;
        let said: Vec<Vec<u8>> = messages.into_iter().step_by(2).collect();
        let say = |said: &[Vec<u8>]| {
            seed();
            let mut exchange = server.begin(mechanism).expect("it is there");
            let users = Known::new();
            said.iter().map(|message| exchange.step(message, &users, NOW)).last()
        };
        assert!(matches!(say(&said), Some(Step::Done { .. })), "{mechanism:?}");
        for (number, message) in said.iter().enumerate() {
            for at in 0..message.len() {
                for damaged in damaged(message, at) {
                    let mut said = said.clone();
                    said[number] = damaged;
                    let end = say(&said);
                    assert!(matches!(end, Some(Step::Failed(_))), "{mechanism:?}: {said:?}");
                }
            }
        }
    }
}

#[tokio::test]
async fn clients_trust_no_damaged_message() {
    let server = plain_server();
    let login = login(Mechanism::ScramSha256, "username=\"alice\" password=\"wonder,land=\"");
    for number in [1, 3] {
        for at in (0..60).step_by(11) {
            for kind in 0..4 {
                let mut count = 0;
                let end = run(&server, &login, NOW, |message| {
                    count += 1;
                    if count != number + 1 {
                        return message;
                    }
                    damaged(&message, at.min(message.len() - 1))[kind].clone()
                });
                let end = end.await;
                assert!(!matches!(end, End::In(_)), "message {number}, byte {at}, kind {kind}");
            }
        }
    }
}
