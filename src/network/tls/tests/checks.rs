//! Peers that may connect and peers that may not, and the cause of each failure.

use super::*;
use vltava_protocol::der;

const REQUIRED: Setting<'_> = ("ssl.client.auth", "required");
const REQUESTED: Setting<'_> = ("ssl.client.auth", "requested");
/// Settings that turn the check of names off.
const ANY_NAME: Setting<'_> = ("ssl.endpoint.identification.algorithm", "");

/// Runs a handshake that must fail, asserts that its explanation contains the given words, and returns the cause.
fn refused(server: &Server, client: &Client, host: &str, words: &str) -> Cause {
    let (cause, sentence) = connect(server, client, host).expect_err(words);
    assert!(sentence.contains(words), "{sentence}");
    cause
}

#[test]
fn clients_and_their_certificates() {
    let known = "User:CN=client,O=Guide\\, Inc.,C=CZ";
    let anonymous = "User:ANONYMOUS";
    for (mode, store, principal) in [
        ("none", "client.pem", Some(anonymous)),
        ("requested", "client.pem", Some(known)),
        ("requested", "", Some(anonymous)),
        // A client does not present a certificate from an authority that the server does not list.
        ("requested", "stranger.pem", Some(anonymous)),
        ("REQUIRED", "client.pem", Some(known)),
        ("required", "", None),
        ("required", "stranger.pem", None),
    ] {
        for version in ["TLSv1.2", "TLSv1.3"] {
            let server = server(
                "node.pem",
                &[("ssl.client.auth", mode), ("ssl.enabled.protocols", version)],
            );
            let result = connect(&server, &client(store, &[]), "node.test");
            match principal {
                Some(principal) => assert_eq!(result, Ok(principal.to_owned()), "{mode} {store}"),
                None => {
                    assert_eq!(result.expect_err(mode).0, Cause::NoCertificate, "{mode} {store}")
                }
            }
        }
    }
}

#[test]
fn hosts() {
    let server = server("node.pem", &[]);
    let checking = client("", &[]);
    for host in ["node.test", "x.wild.test", "127.0.0.1", "::1", "[::1]", "node.test.", "NODE.test"]
    {
        assert!(connect(&server, &checking, host).is_ok(), "{host}");
    }
    for host in ["node", "wild.test", "127.0.0.2", "::2"] {
        assert_eq!(refused(&server, &checking, host, "is not for the host"), Cause::HostName);
    }
    let careless = client("", &[ANY_NAME]);
    for host in ["elsewhere.test", "10.0.0.1", "fe80::1%eth0", "a b", ""] {
        assert!(connect(&server, &careless, host).is_ok(), "{host}");
    }
    assert!(checking.server_name("a b").is_err());
}

#[test]
fn certificates_that_only_java_accepts() {
    let trusting = client("", &[]);
    // An X.509 version 1 certificate with the host as its common name, and a server certificate marked as a CA.
    for (store, host) in [("old.pem", "old.test"), ("marked.pem", "marked.test")] {
        for version in ["TLSv1.2", "TLSv1.3"] {
            let server = server(store, &[("ssl.enabled.protocols", version)]);
            assert!(connect(&server, &trusting, host).is_ok(), "{store} {version}");
            assert_eq!(
                refused(&server, &trusting, "x.test", "is not for the host"),
                Cause::HostName
            );
            let elsewhere = client("", &[("ssl.truststore.location", &file("elsewhere.pem"))]);
            assert_eq!(
                refused(&server, &elsewhere, host, "not in the trust store"),
                Cause::UnknownAuthority
            );
        }
        let late = client_at("", &[], Clock::manual(now() + 40_000 * DAY))
            .expect("the settings are valid");
        assert_eq!(refused(&server(store, &[]), &late, host, "has expired on"), Cause::Expired);
    }
    // A certificate that is itself in the trust store, whatever its dates say.
    let pinned = [ANY_NAME, ("ssl.truststore.location", &file("brief.pem"))];
    let late =
        client_at("", &pinned, Clock::manual(now() + 2 * DAY)).expect("the settings are valid");
    assert!(connect(&server("brief.pem", &[]), &late, "brief").is_ok());
}

#[test]
fn a_trusted_client_cannot_vouch_for_others() {
    let path = file("lone.pem");
    let server = server("node.pem", &[REQUIRED, ("ssl.truststore.location", &path)]);
    assert_eq!(
        connect(&server, &client("lone.pem", &[]), "node.test"),
        Ok("User:CN=lone".to_owned())
    );
    assert_eq!(
        refused(&server, &client("forged.pem", &[]), "node.test", "CN=admin"),
        Cause::UnknownAuthority
    );
}

#[test]
fn causes() {
    let any_authority = [REQUIRED, ("ssl.truststore.location", &file("elsewhere.pem"))];
    let checking = client("", &[]);
    let brief = server("brief.pem", &[]);
    let at = |time| client_at("", &[], Clock::manual(time)).expect("the settings are valid");
    assert_eq!(
        refused(&brief, &at(now() + 2 * DAY), "node.test", "CN=brief has expired on"),
        Cause::Expired
    );
    assert_eq!(
        refused(&brief, &at(now() - DAY), "node.test", "is not valid before"),
        Cause::NotYetValid
    );
    let outsider = server("stranger.pem", &[]);
    assert_eq!(
        refused(&outsider, &checking, "x", "signed by CN=elsewhere,O=Test"),
        Cause::UnknownAuthority
    );
    assert_eq!(
        refused(&server("client.pem", &[]), &checking, "x", "another purpose"),
        Cause::BadCertificate
    );
    let strict = server("node.pem", &any_authority);
    assert_eq!(
        refused(&strict, &client("client.pem", &[]), "node.test", "no certificate"),
        Cause::NoCertificate
    );

    let only = |key, value| (server("node.pem", &[(key, value)]), client("", &[(key, value)]));
    let (new_server, new_client) = only("ssl.enabled.protocols", "TLSv1.3");
    let (old_server, old_client) = only("ssl.enabled.protocols", "TLSv1.2");
    for (server, client) in [(&new_server, &old_client), (&old_server, &new_client)] {
        assert_eq!(refused(server, client, "node.test", ""), Cause::NoCommonVersion);
    }
    let (a, _) = only("ssl.cipher.suites", "TLS_AES_256_GCM_SHA384");
    let (_, b) = only("ssl.cipher.suites", "TLS_AES_128_GCM_SHA256");
    assert_eq!(refused(&a, &b, "node.test", "cipher"), Cause::NoCommonCipher);
}

/// Tests the causes of stream errors that an in-memory handshake cannot produce.
#[test]
fn causes_of_streams() {
    let tls = |error: rustls::Error| io::Error::new(io::ErrorKind::InvalidData, error);
    let alert = |alert| tls(rustls::Error::AlertReceived(alert));
    for (error, expected, words) in [
        (
            tls(rustls::InvalidMessage::InvalidContentType.into()),
            Cause::NotTls,
            "does not speak TLS",
        ),
        (alert(rustls::AlertDescription::UnknownCA), Cause::RefusedByPeer, "does not accept"),
        (
            alert(rustls::AlertDescription::CertificateRequired),
            Cause::NoCertificate,
            "wants a certificate",
        ),
        (
            alert(rustls::AlertDescription::HandshakeFailure),
            Cause::NoCommonCipher,
            "HandshakeFailure",
        ),
        (io::ErrorKind::UnexpectedEof.into(), Cause::Closed, "closed the connection"),
        (io::ErrorKind::TimedOut.into(), Cause::Timeout, "too long"),
        (io::Error::other("x"), Cause::Other, "x"),
    ] {
        assert_eq!(cause(&error), expected);
        assert!(explain(&error).contains(words), "{}", explain(&error));
    }
    let mut server =
        rustls::ServerConnection::new(server("node.pem", &[]).config()).expect("it begins");
    server
        .read_tls(&mut b"\0\0\0\x20\0\x12\0\x04\0\0\0\0".as_slice())
        .expect("memory does not fail");
    let error = server.process_new_packets().expect_err("this is Kafka's protocol");
    assert_eq!(cause(&tls(error)), Cause::NotTls);
    let labels: std::collections::HashSet<_> =
        Cause::ALL.iter().map(|cause| cause.label()).collect();
    assert_eq!(labels.len(), Cause::ALL.len());
}

#[test]
fn revoked_certificates() {
    let lists = format!("{}, {}", file("house.crl"), file("between.crl"));
    let list = ("ssl.crl.location", lists.as_str());
    let strict = server("node.pem", &[REQUESTED, list]);
    let revoked = "the certificate of CN=client,O=Guide\\, Inc.,C=CZ is revoked";
    assert_eq!(refused(&strict, &client("client.pem", &[]), "node.test", revoked), Cause::Revoked);
    let strict = client("", &[list]);
    for (store, host) in [("far.pem", "node.test"), ("old.pem", "old.test")] {
        assert!(connect(&server(store, &[]), &client("", &[]), host).is_ok(), "{store}");
        assert_eq!(refused(&server(store, &[]), &strict, host, "revoked"), Cause::Revoked);
    }
    assert!(connect(&server("node.pem", &[]), &strict, "node.test").is_ok());
    // The certificate itself is trusted, but its authority has revoked it.
    let both = std::env::temp_dir().join(format!("vltava-trust-{}", std::process::id()));
    let text = ["client.pem", "house.pem"]
        .map(|name| fs::read_to_string(file(name)).expect("it is there"));
    fs::write(&both, text.concat()).expect("the directory can be written");
    let path = both.display().to_string();
    let strict = server("node.pem", &[REQUIRED, list, ("ssl.truststore.location", &path)]);
    assert_eq!(refused(&strict, &client("client.pem", &[]), "node.test", revoked), Cause::Revoked);
    fs::remove_file(both).expect("it was written");
}

#[tokio::test(start_paused = true)]
async fn open_connections_end_when_their_certificate_is_revoked() {
    let lists = format!("{}, {}", file("house.crl"), file("between.crl"));
    let lenient = server("node.pem", &[REQUIRED]);
    let strict = server("node.pem", &[REQUIRED, ("ssl.crl.location", &lists)]);
    let chain = |name: &str| crate::tls::PeerChain::new(Some(&certificates(name)));
    assert_eq!(strict.revocation(&chain("node.pem")), None);
    let checks = std::cell::Cell::new(0);
    let revoked = chain("client.pem").until_revoked(|chain| {
        checks.set(checks.get() + 1);
        if checks.get() < 3 { lenient.revocation(chain) } else { strict.revocation(chain) }
    });
    let why = tokio::time::timeout(std::time::Duration::from_secs(60), revoked).await;
    assert!(why.expect("it ends").contains("CN=client,O=Guide\\, Inc.,C=CZ is revoked"));
    assert_eq!(checks.get(), 3);
}

#[test]
fn open_connections_end_when_their_certificate_expires_or_loses_its_authority() {
    let clock = Clock::manual(now());
    let trusting = server_at("node.pem", &[REQUIRED], clock.clone()).expect("valid settings");
    let chain = crate::tls::PeerChain::new(Some(&certificates("client.pem")));
    assert_eq!(trusting.distrust(&chain), None);

    let other_authority = file("stranger.pem");
    let changed = server("node.pem", &[REQUIRED, ("ssl.truststore.location", &other_authority)]);
    assert!(changed.distrust(&chain).expect("it ends").contains("not in the trust store"));

    assert_eq!(trusting.distrust(&chain), None);
    clock.advance(1_000 * 365 * DAY);
    assert!(trusting.distrust(&chain).expect("it ends").contains("expired"));
    assert_eq!(trusting.revocation(&chain), None, "a node's connection stays");
}

#[test]
fn a_forged_revocation_list() {
    let path = std::env::temp_dir().join(format!("vltava-list-{}", std::process::id()));
    let text = fs::read_to_string(file("house.crl")).expect("it is there");
    let mut bytes = pem::sections(&text).expect("it is a list").remove(0).bytes;
    *bytes.last_mut().expect("it is not empty") ^= 1;
    fs::write(&path, bytes).expect("the directory can be written");
    let settings = [("ssl.crl.location", path.to_str().expect("it is text"))];
    let error =
        server_at("node.pem", &settings, Clock::System).err().expect("the signature is wrong");
    assert!(error.contains("not signed by the authority"), "{error}");
    fs::remove_file(&path).expect("it was written");
}

/// Peers choose the names in their certificates, so messages must sanitize them.
#[test]
fn names_in_messages() {
    let name = |text: &str| {
        let value = der::element(der::UTF8_STRING, &[text.as_bytes()]);
        let attribute = der::element(der::SEQUENCE, &[&[der::OBJECT_ID, 3, 0x55, 4, 3], &value]);
        der::element(der::SEQUENCE, &[&der::element(der::SET, &[&attribute])])
    };
    let shown =
        |text: &str| name::shown(&Reader::new(&name(text)).next().expect("it is an element"));
    assert_eq!(shown("a\nERROR b\u{1b}[2J"), "CN=a\\nERROR b\\u{1b}[2J");
    assert_eq!(shown(&"é".repeat(60_000)).chars().count(), 201);
}

/// A client that resumes with a session ticket presents no certificate.
#[test]
fn an_expired_client_cannot_resume_its_session() {
    let clock = Clock::manual(now());
    let server = server_at("node.pem", &[REQUIRED], clock.clone()).expect("the settings are valid");
    let brief = certificates("brief.pem");
    assert_eq!(server.principal(Some(&brief)), Ok("User:CN=brief".to_owned()));
    clock.advance(2 * DAY);
    let error = server.principal(Some(&brief)).expect_err("it has expired");
    assert!(error.contains("has expired on"), "{error}");
}
