//! Getting a ticket where hosts have short names, accounts have fewer keys than their keytabs, and there are several
//! realms. One mock KDC serves all realms.

use std::sync::Arc;

use tokio::net::UdpSocket;

use crate::kerberos::crypto::{Encryption, Key};
use crate::kerberos::der::{self, Reader, Result};
use crate::kerberos::messages::{Sealed, open_typed, seal, write_key};
use crate::kerberos::principal::Principal;
use crate::kerberos::{Login, Options};
use vltava_protocol::der::application;
use vltava_protocol::types::Millis;

const NOW: Millis = 1_800_000_000_000;

/// The key of the user `ann@A`, and of all sessions. The keytab lists an AES-256 key before it.
fn key() -> Key {
    Key::new(Encryption::Aes128Sha1, &[7; 16]).expect("it has the length")
}

fn keytab() -> Vec<u8> {
    let entry = |encryption: u8, key: &[u8]| {
        let name = b"\0\x01\0\x01A\0\x03ann\0\0\0\x01\0\0\0\0\x01";
        let entry = [&name[..], &[0, encryption, 0, key.len() as u8], key].concat();
        [&[0, 0, 0, entry.len() as u8][..], &entry].concat()
    };
    [vec![5, 2], entry(18, &[8; 32]), entry(17, key().bytes())].concat()
}

fn message(kind: u8, fields: &[(u8, Vec<u8>)]) -> Vec<u8> {
    let fields: Vec<_> = fields.iter().map(|(number, value)| der::field(*number, value)).collect();
    der::value(application(kind), &der::sequence(&fields))
}

/// A refusal, which names the type of the user's key.
fn refusal(code: i64) -> Vec<u8> {
    let types = der::sequence(&[der::sequence(&[der::field(0, &der::integer(17))])]);
    let method = [der::field(1, &der::integer(19)), der::field(2, &der::octets(&types))];
    let data = der::octets(&der::sequence(&[der::sequence(&method)]));
    message(30, &[(0, der::integer(5)), (1, der::integer(30)), (6, der::integer(code)), (12, data)])
}

/// The answer of a KDC that knows these services.
fn answer(request: &[u8], known: &[&str]) -> Result<Vec<u8>> {
    let is_login = request[0] == application(10);
    let kind = if is_login { 10 } else { 12 };
    let mut fields = open_typed(request, kind, 1)?;
    let Some(mut proofs) = fields.optional_field(3)? else { return Ok(refusal(25)) };
    let mut proof = proofs.sequence()?.sequence()?;
    proof.field(1)?;
    let proof = proof.field(2)?.octets()?;
    if is_login && Sealed::read(Reader::new(proof))?.open(&key(), 1).is_none() {
        return Ok(refusal(24));
    }
    let mut body = fields.field(4)?.sequence()?;
    let options = body.field(0)?.flags()?;
    body.optional_field(1)?;
    let realm = body.field(2)?.text()?;
    let server = Principal::read(body.field(3)?, realm)?;
    if !is_login && !known.contains(&server.to_string().as_str()) {
        return Ok(refusal(7));
    }
    body.field(5)?;
    let nonce = body.field(7)?.integer()?;
    let mut types = body.field(8)?.sequence()?;
    // Apache Directory Server checks the checksum of the body as it would write it, without the types that it lacks.
    while server.realm == "OLD" && !types.is_empty() {
        if types.integer()? > 18 {
            return Ok(refusal(41));
        }
    }
    // It knows no referrals either.
    if server.realm == "OLD" && options != 0 {
        return Ok(refusal(13));
    }
    let content = [
        (0, write_key(&key())),
        (1, der::sequence(&[])),
        (2, der::integer(nonce)),
        (4, der::flags(0)),
        (5, der::time(NOW)),
        (7, der::time(NOW + 60_000)),
        (9, der::text(&server.realm)),
        (10, server.write()),
    ];
    let ann = Principal::parse("ann@A", None).expect("it is right");
    let reply = [
        (0, der::integer(5)),
        (1, der::integer(i64::from(kind) + 1)),
        (3, der::text("A")),
        (4, ann.write()),
        (5, message(1, &[])),
        (6, seal(&key(), if is_login { 3 } else { 8 }, &message(25, &content))),
    ];
    Ok(message(kind + 1, &reply))
}

/// Whether the user gets a ticket for `host`, with these lines in `krb5.conf`.
async fn gets_ticket(host: &str, lines: &str, known: &[&str]) -> bool {
    let kdc = UdpSocket::bind("127.0.0.1:0").await.expect("there is a free port");
    let address = kdc.local_addr().expect("it is bound");
    let folder = tempfile::tempdir().expect("there is room");
    let path = |name: &str| folder.path().join(name).display().to_string();
    let realms =
        ["A", "B", "C", "OLD"].map(|realm| format!("{realm} = {{\nkdc = {address}\n}}\n")).concat();
    let conf = format!("[realms]\n{realms}[libdefaults]\n{lines}");
    for (name, bytes) in [("conf", conf.into_bytes()), ("keytab", keytab()), ("cache", Vec::new())]
    {
        std::fs::write(path(name), bytes).expect("there is room");
    }
    // The cache has no ticket, so the keytab is used.
    let options: Options = [
        ("useTicketCache", "true".to_owned()),
        ("ticketCache", path("cache")),
        ("useKeyTab", "true".to_owned()),
        ("keyTab", path("keytab")),
        ("principal", "ann@A".to_owned()),
        ("serviceName", "kafka".to_owned()),
    ]
    .map(|(name, value)| (name.to_owned(), value))
    .into();
    let settings = |key: &str| (key == "java.security.krb5.conf").then(|| path("conf"));
    let mut login = Login::load(&options, &settings).expect("the files are right");
    login.full_name = |_| Some("One.B.test".to_owned());
    let login = Arc::new(login);
    let serve = async {
        let mut request = vec![0; 4096];
        while let Ok((length, client)) = kdc.recv_from(&mut request).await {
            let reply = answer(&request[..length], known).expect("the request is right");
            kdc.send_to(&reply, client).await.expect("the client waits");
        }
    };
    tokio::select! {
        begun = login.begin(host, NOW) => begun.is_ok(),
        () = serve => panic!("the KDC has ended"),
    }
}

#[tokio::test]
async fn a_service_is_found_by_the_names_that_java_gives_it() {
    let through_c = "default_realm = B\n[capaths]\nA = {\nB = C\n}";
    let cases: [(&str, &str, &[&str], bool); 9] = [
        ("one", "", &["kafka/one.b.test@A"], true),
        ("one", "", &["kafka/one@A"], true),
        ("one", "dns_canonicalize_hostname = false", &["kafka/one.b.test@A"], false),
        // The resolver may only add a domain.
        ("other", "", &["kafka/one.b.test@A"], false),
        ("one", "[domain_realm]\nb.test = B", &["krbtgt/B@A", "kafka/one.b.test@B"], true),
        ("two", "default_realm = B", &["krbtgt/B@A", "kafka/two@B"], true),
        ("two", "default_realm = B", &["kafka/two@A"], true),
        ("two", through_c, &["krbtgt/C@A", "krbtgt/B@C", "kafka/two@B"], true),
        ("two", through_c, &["krbtgt/C@A", "kafka/two@B"], false),
    ];
    for (host, lines, known, expected) in cases {
        assert_eq!(gets_ticket(host, lines, known).await, expected, "{host} {lines} {known:?}");
    }
}

#[tokio::test]
async fn an_old_kdc_is_asked_for_the_configured_encryption_types_and_without_referrals() {
    for (lines, expected) in [
        ("", false),
        ("default_tgs_enctypes=aes128-cts-hmac-sha1-96", true),
        ("default_tgs_enctypes = rc4-hmac, AES256-CTS aes128-sha1\npermitted_enctypes = aes", true),
        ("permitted_enctypes = DEFAULT -aes128-sha2 -aes256-cts-hmac-sha384-192", true),
        ("permitted_enctypes = aes128-cts +aes256-sha2", false),
        // With no type that is supported, all are asked for.
        ("default_tgs_enctypes = rc4-hmac", false),
    ] {
        let lines = format!("default_realm = OLD\n{lines}");
        let known = ["krbtgt/OLD@A", "kafka/two@OLD"];
        assert_eq!(gets_ticket("two", &lines, &known).await, expected, "{lines}");
    }
}
