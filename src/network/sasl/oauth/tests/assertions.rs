//! Clients that prove their name to a token endpoint by an assertion, with an endpoint that notes the requests.

use base64::engine::general_purpose::STANDARD;
use ring::rsa::PublicKeyComponents;
use ring::signature::RsaKeyPair;

use super::*;
use crate::sasl::JAVA_ALLOWED_FILES;

/// A private key of RSA, for this test alone.
const RSA_KEY: &str = include_str!("assertion-key.pem");
const ISS: &str = "sasl.oauthbearer.assertion.claim.iss";
const KEY_FILE: &str = "sasl.oauthbearer.assertion.private.key.file";
const RETRIEVER: (&str, &str) = (
    "sasl.oauthbearer.jwt.retriever.class",
    "org.apache.kafka.common.security.oauthbearer.JwtBearerJwtRetriever",
);

/// A new key for the curve P-256, in PEM, and its public half.
fn elliptic_key() -> (String, Keys) {
    let kind = &ECDSA_P256_SHA256_FIXED_SIGNING;
    let random = SystemRandom::new();
    let bytes = EcdsaKeyPair::generate_pkcs8(kind, &random).expect("a key");
    let text = STANDARD.encode(bytes.as_ref());
    let key = EcdsaKeyPair::from_pkcs8(kind, bytes.as_ref(), &random).expect("it is right");
    let point = key.public_key().as_ref();
    let x = BASE64.encode(&point[1..33]);
    let y = BASE64.encode(&point[33..]);
    let set = json!({"keys": [{"kty": "EC", "kid": "k", "crv": "P-256", "x": x, "y": y}]});
    let pem = format!("-----BEGIN PRIVATE KEY-----\n{text}\n-----END PRIVATE KEY-----\n");
    (pem, Keys::parse(&set.to_string()).expect("a key set"))
}

fn rsa_keys() -> Keys {
    let key = crate::tls::private_key(RSA_KEY, None).expect("it is a key");
    let key = RsaKeyPair::from_pkcs8(key.secret_der()).expect("it is of RSA");
    let PublicKeyComponents { n, e } = PublicKeyComponents::<Vec<u8>>::from(key.public());
    let set =
        json!({"keys": [{"kty": "RSA", "kid": "k", "n": BASE64.encode(n), "e": BASE64.encode(e)}]});
    Keys::parse(&set.to_string()).expect("a key set")
}

/// Logs in by `settings`, and returns the body of the only request for a token.
async fn body(issuer: &Issuer, mut settings: Settings) -> String {
    let exp = Clock::default().now() / 1000 + 600;
    let token = issuer.token("one", &json!({"sub": "x", "exp": exp}));
    let (url, mut requests) =
        endpoint(vec![answer(200, &json!({"access_token": token}).to_string())]).await;
    let allowed = settings.get(ALLOWED_URLS).cloned().unwrap_or_default();
    settings.extend([
        ("sasl.oauthbearer.token.endpoint.url", url.clone()),
        (ALLOWED_URLS, format!("{allowed},{url}")),
    ]);
    let login = login(&settings).expect("the settings are right");
    let first = login.begin("localhost").await.expect("a token").first().expect("a message");
    assert!(String::from_utf8_lossy(&first).contains(&token));
    let request = requests.recv().await.expect("a request");
    let (head, body) = request.split_once("\r\n\r\n").expect("it has a body");
    assert!(!head.contains("Authorization"), "{head}");
    body.to_owned()
}

fn field<'a>(body: &'a str, name: &str) -> Option<&'a str> {
    body.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

#[tokio::test]
async fn a_client_signs_its_assertions() {
    let issuer = Issuer::new();
    let (elliptic, elliptic_keys) = elliptic_key();
    for (algorithm, pem, keys) in
        [("es256", &*elliptic, elliptic_keys), ("RS256", RSA_KEY, rsa_keys())]
    {
        let key = issuer.file("key.pem", pem);
        let template = issuer.file(
            "template.json",
            r#"{"header": {"kid": "k"}, "payload": {"iss": "over", "iat": 1}}"#,
        );
        let path = |url: &str| url.trim_start_matches("file://").to_owned();
        let mut settings = unsecured("clientId=\"me & you\" scope=\"a b\"");
        settings.extend([
            (ISS, "me".to_owned()),
            ("sasl.oauthbearer.assertion.claim.aud", "issuer".to_owned()),
            ("sasl.oauthbearer.assertion.claim.jti.include", "true".to_owned()),
            ("sasl.oauthbearer.assertion.algorithm", algorithm.to_owned()),
            (KEY_FILE, path(&key)),
            ("sasl.oauthbearer.assertion.template.file", path(&template)),
            (ALLOWED_URLS, format!("{key}, {template}")),
        ]);
        let sent = body(&issuer, settings.clone()).await;
        assert_eq!(
            field(&sent, "client_assertion_type"),
            Some("urn%3Aietf%3Aparams%3Aoauth%3Aclient-assertion-type%3Ajwt-bearer")
        );
        assert!(
            sent.ends_with("&grant_type=client_credentials&client_id=me+%26+you&scope=a+b"),
            "{sent}"
        );
        let assertion =
            Jwt::parse(field(&sent, "client_assertion").expect("it has one")).expect("a token");
        assert_eq!(keys.check(&assertion), Ok(()));
        assert_eq!((assertion.header("typ"), assertion.header("kid")), (Some("JWT"), Some("k")));
        let text = |name: &str| assertion.claim(name).and_then(|value| value.as_str());
        assert_eq!((text("iss"), text("aud")), (Some("over"), Some("issuer")));
        assert!(text("jti").is_some());
        let [begins, issued, ends] = ["nbf", "iat", "exp"]
            .map(|name| assertion.time_ms(name).expect("a number").expect("it is there"));
        assert_eq!((issued - begins, ends - issued), (60_000, 300_000));
        assert!((Clock::default().now() - issued).abs() < 60_000);

        // The assertion itself stands for the user.
        settings.extend([
            (RETRIEVER.0, RETRIEVER.1.to_owned()),
            ("sasl.oauthbearer.scope", "c".to_owned()),
        ]);
        let sent = body(&issuer, settings).await;
        assert_eq!(
            field(&sent, "grant_type"),
            Some("urn%3Aietf%3Aparams%3Aoauth%3Agrant-type%3Ajwt-bearer")
        );
        assert_eq!(field(&sent, "scope"), Some("c"));
        let assertion =
            Jwt::parse(field(&sent, "assertion").expect("it has one")).expect("a token");
        assert_eq!(keys.check(&assertion), Ok(()));
    }
}

#[tokio::test]
async fn an_assertion_from_a_file() {
    let issuer = Issuer::new();
    let assertion = issuer.token("one", &json!({"iss": "me"}));
    let path = issuer.file("assertion.jwt", &format!("{assertion}\n")).replace("file://", "");
    let mut settings = unsecured("");
    settings
        .extend([("sasl.oauthbearer.assertion.file", path.clone()), (JAVA_ALLOWED_FILES, path)]);
    let sent = body(&issuer, settings).await;
    assert_eq!(field(&sent, "client_assertion"), Some(assertion.as_str()));
}

#[test]
fn errors_name_the_setting() {
    let issuer = Issuer::new();
    let key = issuer.file("key.pem", RSA_KEY);
    let path = key.replace("file://", "");
    let stores = concat!(env!("CARGO_MANIFEST_DIR"), "/tls/tests/stores/encrypted-keys.txt");
    let keys = std::fs::read_to_string(stores).expect("it is there");
    let end = "-----END ENCRYPTED PRIVATE KEY-----\n";
    let locked = &keys[..keys.find(end).expect("it has a key") + end.len()];
    let locked = issuer.file("locked.pem", locked);
    let mut right = by_endpoint("http://127.0.0.1:1/");
    right.extend([
        (ISS, "me".to_owned()),
        (KEY_FILE, path),
        (ALLOWED_URLS, format!("http://127.0.0.1:1/,{key},{locked}")),
    ]);
    assert!(login(&right).is_ok());
    let locked = locked.replace("file://", "");
    for (change, words) in [
        (&[(KEY_FILE, "")][..], "sasl.oauthbearer.assertion.private.key.file value is required"),
        (&[(ALLOWED_URLS, "http://127.0.0.1:1/")], "is not allowed"),
        (
            &[("sasl.oauthbearer.assertion.algorithm", "none")],
            "Unsupported signing algorithm: none",
        ),
        (&[("sasl.oauthbearer.assertion.algorithm", "ES256")], "cannot be used for ES256"),
        (&[(KEY_FILE, &*locked)], "private.key.passphrase is not set"),
        (&[(RETRIEVER.0, "com.example.Mine")], "com.example.Mine"),
        (&[(RETRIEVER.0, "FileJwtRetriever")], "does not suit the class"),
        (&[("sasl.oauthbearer.jwt.validator.class", "com.example.Strict")], "com.example.Strict"),
    ] {
        let mut settings = right.clone();
        settings.extend(change.iter().map(|(key, value)| (*key, (*value).to_owned())));
        let error = login(&settings).err().expect(words);
        assert!(error.contains(words), "{error}");
    }
    let mut settings = right;
    settings.extend([
        (KEY_FILE, locked),
        ("sasl.oauthbearer.assertion.private.key.passphrase", "key000".to_owned()),
        ("sasl.oauthbearer.assertion.algorithm", "ES256".to_owned()),
    ]);
    assert_eq!(login(&settings).err(), None);
}
