//! Settings that are wrong, and files that change.

use super::*;

const PEM: Setting<'_> = ("ssl.keystore.type", "PEM");

#[test]
fn wrong_settings() {
    let jks = file("java-ec.jks");
    let p12 = file("openssl-trust.p12");
    for (settings, words) in [
        (&[("ssl.keystore.location", UNSET)][..], "set ssl.keystore.location"),
        (&[("ssl.keystore.location", "/nowhere")], "ssl.keystore.location=/nowhere: No such file"),
        (&[("ssl.keystore.location", "/dev/zero")], "larger than 64 MiB"),
        (&[("ssl.keystore.type", "JKS")], "ssl.keystore.password is not"),
        (&[("ssl.keystore.type", "JKS"), ("ssl.keystore.password", "x")], "this is a PEM file"),
        (
            &[("ssl.keystore.type", "BCFKS"), ("ssl.keystore.password", "x")],
            "type BCFKS are not supported",
        ),
        (&[PEM, ("ssl.keystore.password", "secret")], "a PEM store has no password"),
        (&[("ssl.keystore.key", "x")], "ssl.keystore.certificate.chain is not"),
        (&[("ssl.keystore.key", "x"), ("ssl.keystore.certificate.chain", "x")], "only one of"),
        (
            &[("ssl.keystore.location", UNSET), ("ssl.keystore.password", "secret")],
            "but ssl.keystore.location is not",
        ),
        (&[("ssl.truststore.location", &jks)], "there is no certificate"),
        (
            &[("ssl.truststore.type", "JKS"), ("ssl.truststore.location", &p12)],
            "its password is not set",
        ),
        (&[("ssl.truststore.certificates", "x")], "only one of"),
        (&[("ssl.client.auth", "maybe")], "ssl.client.auth=maybe"),
        (&[("ssl.protocol", "TLSv9")], "ssl.protocol=TLSv9"),
        (&[("ssl.enabled.protocols", "TLSv1.1,TLSv1")], "too old"),
        (
            &[
                ("ssl.enabled.protocols", "TLSv1.2"),
                ("ssl.cipher.suites", "TLS_AES_256_GCM_SHA384"),
            ],
            "has no suite for",
        ),
        (
            &[("ssl.cipher.suites", "TLS_RSA_WITH_AES_128_CBC_SHA")],
            "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
        ),
        (
            &[("ssl.principal.mapping.rules", "RULE:a")],
            "ssl.principal.mapping.rules: Invalid rule: `RULE:a`",
        ),
        (&[("ssl.crl.location", &file("house.pem"))], "there is no revocation list"),
    ] {
        let error = server_at("node.pem", settings, Clock::System).err().expect(words);
        assert!(error.contains(words) && !error.contains("secret"), "{error}");
    }
    let error =
        client_at("", &[("ssl.endpoint.identification.algorithm", "ldaps")], Clock::System).err();
    assert!(error.expect("it is not known").contains("=ldaps is not known"));
}

#[test]
fn suites_and_versions_that_are_partly_supported() {
    let suites = "TLS_RSA_WITH_AES_128_CBC_SHA,TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
    let server = server(
        "node.pem",
        &[("ssl.cipher.suites", suites), ("ssl.enabled.protocols", "TLSv1.2,TLSv1.1")],
    );
    let client = client("", &[]);
    let name = client.server_name("node.test").expect("it is a name");
    let (ended, _) =
        trial::connect(&server.config(), &client.config(), name).expect("they have one in common");
    let suite = ended.negotiated_cipher_suite().expect("the handshake is over").suite();
    assert_eq!(suite, rustls::CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256);
}

#[test]
fn a_node_that_cannot_connect_to_itself() {
    assert!(server_for_nodes("node.pem", &[("ssl.client.auth", "required")]).is_ok());
    let trust = file("elsewhere.pem");
    let error = server_for_nodes("node.pem", &[("ssl.truststore.location", &trust)])
        .err()
        .expect("it is a stranger");
    assert!(error.contains("signed by CN=house,O=Test"), "{error}");
}

/// The files of nodes change one after the other. A change that would disconnect nodes from each other is refused.
#[test]
fn changed_files_of_nodes() {
    let folder = tempfile::tempdir().expect("a folder");
    let at = |name: &str| folder.path().join(name).display().to_string();
    let put = |name: &str, files: &[&str]| {
        let texts = files.iter().map(|one| fs::read_to_string(file(one)).expect("it is there"));
        fs::write(at(name), texts.collect::<String>()).expect("written");
    };
    put("key", &["node.pem"]);
    put("trust", &["house.pem"]);
    let key = at("key");
    let trust = at("trust");
    let settings = [
        ("ssl.keystore.location", key.as_str()),
        ("ssl.truststore.location", trust.as_str()),
        ("ssl.client.auth", "required"),
        ("ssl.allow.dn.changes", "true"),
        ("ssl.allow.san.changes", "true"),
    ];
    let server = server_for_nodes("", &settings).expect("the settings are valid");
    let refused = |words: &str| {
        let error = server.reload().expect_err(words);
        assert!(error.contains(words), "{error}");
    };
    // Nobody trusts the new authority yet.
    put("key", &["stranger.pem"]);
    refused("a client with these ssl settings cannot connect");
    // Trusting only the new authority would disconnect nodes that still have their old certificates.
    put("trust", &["elsewhere.pem"]);
    refused("First add the new authority to the trust stores");
    for (key, trust) in [
        ("node.pem", &["house.pem", "elsewhere.pem"][..]),
        ("stranger.pem", &["house.pem", "elsewhere.pem"]),
        ("stranger.pem", &["elsewhere.pem"]),
    ] {
        put("key", &[key]);
        put("trust", trust);
        assert_eq!(server.reload(), Ok(true), "{key} {trust:?}");
    }
    // Both at once are refused, since no other node may have the authority.
    put("key", &["node.pem"]);
    put("trust", &["house.pem", "elsewhere.pem"]);
    refused("First add the new authority to the trust stores");
}

#[test]
fn changed_files() {
    let path = std::env::temp_dir().join(format!("vltava-key-{}", std::process::id()));
    let location = path.display().to_string();
    let put = |name| fs::copy(file(name), &path).expect("the directory can be written");
    let names = |server: &Server| {
        let client = client("", &[("ssl.endpoint.identification.algorithm", "")]);
        let name = client.server_name("x").expect("any name will do");
        let (_, ended) = trial::connect(&server.config(), &client.config(), name)
            .expect("they trust each other");
        let certificate = ended.peer_certificates().expect("the server has shown one")[0].clone();
        Certificate::read(&certificate).expect("it is one").alternative_names().count()
    };
    put("node.pem");
    let server = server("node.pem", &[("ssl.keystore.location", &location)]);
    assert_eq!((server.reload(), names(&server)), (Ok(false), 4));
    put("renewed.pem");
    assert_eq!((server.reload(), names(&server)), (Ok(true), 5));
    assert_eq!(server.reload(), Ok(false));
    for (file, words) in [
        ("node.pem", "ssl.allow.san.changes"),
        ("other.pem", "ssl.allow.dn.changes"),
        ("house.crl", "there is no private key"),
    ] {
        put(file);
        let error = server.reload().expect_err(words);
        assert!(error.contains(words), "{error}");
        assert_eq!(names(&server), 5);
    }
    put("node.pem");
    let allowed = [("ssl.keystore.location", location.as_str()), ("ssl.allow.san.changes", "true")];
    assert_eq!(server.check_change(&self::server("node.pem", &allowed)), Ok(()));
    fs::remove_file(&path).expect("it was written");
    assert!(server.reload().is_err());
}
