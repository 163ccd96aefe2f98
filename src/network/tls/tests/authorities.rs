//! Corporate certificate authorities: with name constraints, policies, and other key types. `stores/make-paths` has the
//! cases.

use std::time::Duration;

use rustls::pki_types::UnixTime;

use super::*;
use crate::tls::path::{self, Peer};
use crate::tls::revocation::Revocations;
use crate::tls::trust::Trust;

/// Each test case: its title, with the expected words of its refusal, and its certificate path.
fn cases() -> impl Iterator<Item = (&'static str, Vec<CertificateDer<'static>>)> {
    include_str!("stores/paths.txt").split("# ").skip(1).map(|case| {
        let (title, text) = case.split_once('\n').expect("a case has a title");
        (title, pem::certificates(text).expect("a case has certificates"))
    })
}

/// Validates the first certificate of `path` an hour after it was made. The last certificate is the trust anchor.
fn check(path: &[CertificateDer<'static>]) -> Result<(), String> {
    let [own, others @ .., trusted] = path else { panic!("a path has two ends") };
    let made = Certificate::read(own).map_or(0, |own| own.not_before.unsigned_abs());
    let now = UnixTime::since_unix_epoch(Duration::from_secs(made + 3600));
    let trust = Trust::new(vec![trusted.clone()], Revocations::default());
    trust.check(Peer::Client, own, others, now).map_err(|refusal| refusal.text)
}

#[test]
fn constraints_of_authorities_reject_only_violations() {
    assert!(cases().count() > 30, "the cases are not read");
    for (title, path) in cases() {
        match (title.split_once(" ! "), check(&path)) {
            (None, checked) => assert_eq!(checked, Ok(()), "{title}"),
            (Some((_, words)), Err(text)) => assert!(text.contains(words), "{title}: {text}"),
            (Some(_), Ok(())) => panic!("accepted: {title}"),
        }
    }
}

#[test]
fn a_peer_may_send_its_authorities_in_any_order_and_with_others() {
    let (_, path) = cases().find(|(title, _)| title.starts_with("a new key")).expect("a case");
    let [own, lower, upper, root] = &path[..] else { panic!("it has four certificates") };
    let (_, others) = cases().next().expect("a case");
    let sent = [own, root, &others[2], upper, &others[1], upper, lower, root].map(Clone::clone);
    assert_eq!(check(&sent), Ok(()));
    assert!(check(&[own, upper, root].map(Clone::clone)).is_err());
}

#[test]
fn a_common_name_that_stands_for_a_host_is_within_the_limits() {
    let (_, case) = cases().find(|(title, _)| title.starts_with("a common name")).expect("a case");
    let chain: Vec<_> = case.iter().rev().filter_map(|bytes| Certificate::read(bytes)).collect();
    let now = chain[2].not_before + 3600;
    let refusal = |peer: Peer| path::check(peer, &chain, now).err().map(|refusal| refusal.text);
    assert_eq!(refusal(Peer::Server), None);
    assert!(refusal(Peer::NamedServer).is_some_and(|text| text.contains("DNS:ann")));
}

#[test]
fn a_changed_certificate_is_refused() {
    let (_, path) = cases().find(|(title, _)| *title == "permitted names").expect("a case");
    // Skips each certificate's first four bytes: the outer DER tag and length, which no signature covers.
    for (which, at) in (0..2).flat_map(|which| (4..path[which].len()).map(move |at| (which, at))) {
        let mut bytes = path[which].to_vec();
        bytes[at] ^= 1 << (at % 8);
        let mut changed = path.clone();
        changed[which] = bytes.into();
        assert!(check(&changed).is_err(), "byte {at} of certificate {which}");
    }
}

#[test]
fn both_sides_may_have_keys_of_p521() {
    let store = file("p521.txt");
    for version in ["TLSv1.2", "TLSv1.3"] {
        let settings = [
            ("ssl.truststore.location", store.as_str()),
            ("ssl.client.auth", "required"),
            ("ssl.enabled.protocols", version),
        ];
        let server = server("p521.txt", &settings);
        let client = client("p521.txt", &settings);
        assert_eq!(connect(&server, &client, "node.test"), Ok("User:CN=node".to_owned()));
    }
}

#[test]
fn webpki_judges_only_https_with_the_authorities_of_the_system() {
    let refusal = |client: Result<Client, String>| {
        connect(&server("node.pem", &[]), &client.expect("valid"), "node.test")
            .expect_err("a stranger")
            .1
    };
    // Only our own check names the certificate.
    let is_ours = |client| refusal(client).starts_with("the certificate of");
    let other = file("other.pem");
    assert!(is_ours(Client::for_https(&lookup(side("", &[("ssl.truststore.location", &other)])))));
    assert!(is_ours(Client::load(&|_| None)));
    assert!(!is_ours(Client::for_https(&|_| None)));

    let webpki =
        crate::tls::verifier::browser_verifier(&certificates("house.pem")).expect("an authority");
    let now = UnixTime::since_unix_epoch(Duration::from_millis(now().unsigned_abs()));
    let accepts = |host: &str| {
        let chain = certificates("node.pem");
        let host = host.try_into().expect("a name");
        webpki.verify_server_cert(&chain[0], &chain[1..], &host, &[], now).is_ok()
    };
    assert_eq!(["node.test", "stranger.example"].map(accepts), [true, false]);
}
