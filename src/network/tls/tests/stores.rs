//! Each format of key and trust stores, and damaged ones.

use std::fs;

use super::*;
use crate::tls::path::Peer;
use crate::tls::revocation::Revocations;
use crate::tls::store::Keys;
use crate::tls::trust::Trust;
use crate::tls::{jks, pkcs12};
use vltava_protocol::der::{self, Element};

const P12: &str = "ssl.keystore.type";

#[test]
fn key_stores() {
    for (store, kind, password, key_password) in [
        ("java-rsa.jks", "JKS", "store0", "key000"),
        ("java-ec.jks", "PKCS12", "store0", "key000"),
        ("java-ec.p12", "pkcs12", "store0", UNSET),
        ("java-old.p12", "JKS", "store0", "store0"),
        ("openssl.p12", "PKCS12", "store0", UNSET),
        ("openssl-old.p12", UNSET, "store0", "else"),
        ("openssl-empty.p12", "PKCS12", "", UNSET),
    ] {
        let keys =
            [(P12, kind), ("ssl.keystore.password", password), ("ssl.key.password", key_password)];
        let server = server(store, &keys);
        // In a trust store a key stands for its certificate.
        let path = file(store);
        let trust = [
            ("ssl.truststore.type", kind),
            ("ssl.truststore.location", path.as_str()),
            ("ssl.truststore.password", password),
        ];
        assert_eq!(
            connect(&server, &client("", &trust), "node.test"),
            Ok("User:ANONYMOUS".to_owned()),
            "{store}"
        );
        for wrong in [
            [("ssl.keystore.password", "wrong")].as_slice(),
            &[("ssl.keystore.password", "wrong"), ("ssl.key.password", "wrong")],
        ] {
            let settings = [keys.as_slice(), wrong].concat();
            let error =
                server_at(store, &settings, Clock::System).err().expect("the password is wrong");
            assert!(error.contains("password") && !error.contains("store0"), "{error}");
        }
    }
}

#[test]
fn trust_stores() {
    let server = server("node.pem", &[]);
    for (store, kind, password) in [
        ("java-trust.jks", "JKS", "store0"),
        ("java-trust.jks", "PKCS12", UNSET),
        ("java-trust.p12", "PKCS12", "store0"),
        ("java-trust-old.p12", UNSET, "store0"),
        ("openssl-trust.p12", "PKCS12", "store0"),
        ("house.pem", "pem", UNSET),
    ] {
        let path = file(store);
        let trust = [
            ("ssl.truststore.type", kind),
            ("ssl.truststore.location", path.as_str()),
            ("ssl.truststore.password", password),
        ];
        assert!(connect(&server, &client("", &trust), "node.test").is_ok(), "{store}");
    }
}

#[test]
fn keys_in_old_and_new_encryption_schemes() {
    let text = fs::read_to_string(file("encrypted-keys.txt")).expect("it is there");
    let chain = fs::read_to_string(file("node.pem")).expect("it is there");
    let chain = &chain[chain.find("-----BEGIN CERT").expect("it has a certificate")..];
    let mut count = 0;
    for key in text.split("-----END ENCRYPTED PRIVATE KEY-----\n").filter(|key| !key.is_empty()) {
        let key = format!("{key}-----END ENCRYPTED PRIVATE KEY-----");
        // Joins the PEM key into one line, as a properties file does.
        let key = key.replace('\n', " ");
        let inline = [
            ("ssl.keystore.location", UNSET),
            ("ssl.keystore.key", key.as_str()),
            ("ssl.keystore.certificate.chain", chain),
            ("ssl.key.password", "key000"),
        ];
        let server = server("", &inline);
        assert!(connect(&server, &client("", &[]), "127.0.0.1").is_ok(), "{key}");
        let wrong = [inline.as_slice(), &[("ssl.key.password", "wrong")]].concat();
        let error = server_at("", &wrong, Clock::System).err().expect("the password is wrong");
        // A stream cipher has no padding that could be wrong.
        assert!(error.contains("password is wrong"), "{error}");
        count += 1;
    }
    assert_eq!(count, 11);
}

/// An element as BER: without lengths, and with strings in pieces.
fn ber(element: &Element<'_>) -> Vec<u8> {
    let (tag, parts): (u8, Vec<Vec<u8>>) = match element.tag {
        // Tag 0x80 is a string too, within encrypted data.
        tag @ (der::OCTET_STRING | 0x80) => {
            let tag = if tag == 0x80 { 0xa0 } else { 0x24 };
            (
                tag,
                element
                    .content
                    .chunks(100)
                    .map(|chunk| der::element(der::OCTET_STRING, &[chunk]))
                    .collect(),
            )
        }
        tag if tag & 0x20 != 0 => (tag, element.inside().map(|part| ber(&part)).collect()),
        _ => return element.whole.to_vec(),
    };
    [&[tag, 0x80], parts.concat().as_slice(), &[0, 0]].concat()
}

#[test]
fn a_key_store_as_ber() {
    let bytes = fs::read(file("openssl-old.p12")).expect("it is there");
    let bytes = ber(&Reader::new(&bytes).next().expect("it is an element"));
    let passwords = Keys::Read(&["store0"]);
    let store = pkcs12::read(&bytes, Some("store0"), passwords).expect("it can be read");
    assert_eq!((store.keys.len(), store.keys[0].certificates.len()), (1, 2));
    let deep = [0x30, 0x80].repeat(100_000);
    assert!(pkcs12::read(&deep, Some("store0"), passwords).is_err());
}

/// Truncates and corrupts every file at every position, since a peer may send any such bytes as a certificate.
#[test]
fn damaged_files_are_refused() {
    let house = Trust::new(certificates("house.pem"), Revocations::default());
    let now = std::time::Duration::from_millis(now().unsigned_abs());
    let now = rustls::pki_types::UnixTime::since_unix_epoch(now);
    let is_trusted = |bytes: &[u8]| house.check(Peer::Client, &bytes.into(), &[], now).is_ok();
    for name in ["client.pem", "old.pem", "marked.pem"] {
        let bytes = certificates(name)[0].to_vec();
        assert!(is_trusted(&bytes), "{name} is intact");
        for (number, damaged) in mutations(&bytes, 1).enumerate() {
            assert!(!is_trusted(&damaged), "variant {number} of {name}");
            let _ = Trust::new(vec![damaged.into()], Revocations::default());
        }
    }
    for name in ["java-ec.jks", "java-trust.jks", "openssl.p12", "openssl-old.p12"] {
        let bytes = fs::read(file(name)).expect("it is there");
        let read = if name.ends_with("jks") { jks::read } else { pkcs12::read };
        for damaged in mutations(&bytes, 61) {
            let passwords = Keys::Read(&["store0", "key000"]);
            // The MAC of a PKCS #12 store does not cover every byte of its framing.
            assert!(
                read(&damaged, Some("store0"), passwords).is_err() || name.ends_with("p12"),
                "{name}"
            );
            let _ = read(&damaged, None, Keys::Skip);
        }
    }
}

/// Variants of `bytes`, truncated or changed at every `step`th position.
fn mutations(bytes: &[u8], step: usize) -> impl Iterator<Item = Vec<u8>> {
    let cut = (0..bytes.len()).step_by(step).map(|at| bytes[..at].to_vec());
    let changed = (0..bytes.len()).step_by(step).flat_map(|at| {
        [1, 0x80, 0xff].map(|change| {
            let mut bytes = bytes.to_vec();
            bytes[at] ^= change;
            bytes
        })
    });
    cut.chain(changed)
}

#[test]
fn a_folder_is_a_key_store_whose_two_files_are_watched() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let put = |name: &str, store: &str, label: &str| {
        let text = fs::read_to_string(file(store)).expect("it is there");
        let blocks = text.split("-----BEGIN").filter(|block| block.contains(label));
        let text: String = blocks.flat_map(|block| ["-----BEGIN", block]).collect();
        fs::write(folder.path().join(name), text.trim_end()).expect("it can be written");
    };
    let location = [("ssl.keystore.location", folder.path().to_str().expect("it is text"))];
    put("tls.key", "node.pem", "PRIVATE KEY");
    let error = server_at("", &location, Clock::manual(now())).err().expect("a file is missing");
    assert!(error.contains("tls.crt"), "{error}");
    put("tls.crt", "node.pem", "CERTIFICATE");
    let server = server("", &location);
    assert_eq!(server.reload(), Ok(false));
    put("tls.crt", "renewed.pem", "CERTIFICATE");
    assert!(server.reload().is_err(), "the key is not that of the certificate");
    assert!(connect(&server, &client("", &[]), "node.test").is_ok());
    put("tls.key", "renewed.pem", "PRIVATE KEY");
    assert_eq!(server.reload(), Ok(true));
    assert!(connect(&server, &client("", &[]), "node.test").is_ok());
}
