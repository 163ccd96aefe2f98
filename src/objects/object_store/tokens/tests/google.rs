//! Tests of Google's sources.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{RSA_PKCS1_2048_8192_SHA256, RsaKeyPair, UnparsedPublicKey};
use serde_json::json;

use super::*;

const KEY: &str = include_str!("../../../archive/tests/private.pem");

/// `settings` are without `storage.gcs.`.
fn google(
    settings: &[(&str, &str)],
    environment: &[(&str, &str)],
) -> Result<Option<Tokens>, String> {
    let mut keys = owned(settings);
    let mut take = |key: &str| keys.remove(key.strip_prefix("storage.gcs.")?);
    let identity = GoogleIdentity::parse("rsm.config.", &mut take)?;
    assert!(keys.is_empty() && !format!("{identity:?}").contains("hush"));
    Tokens::google(&identity, &variables(environment))
}

fn valid(settings: &[(&str, &str)], environment: &[(&str, &str)]) -> Tokens {
    google(settings, environment).expect("valid").expect("credentials")
}

#[tokio::test]
async fn a_service_account_signs_an_assertion() {
    let rule = |_: &Head, form: &str| {
        assert_eq!(posted(form, "grant_type"), "urn:ietf:params:oauth:grant-type:jwt-bearer");
        let assertion = posted(form, "assertion");
        let parts: Vec<_> = assertion
            .split('.')
            .map(|part| URL_SAFE_NO_PAD.decode(part).expect("base64"))
            .collect();
        let key = vltava_network::tls::private_key(KEY, None).expect("PEM");
        let key = RsaKeyPair::from_pkcs8(key.secret_der()).expect("RSA");
        let signed = assertion.rsplit_once('.').expect("a signature").0;
        UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, key.public().as_ref())
            .verify(signed.as_bytes(), &parts[2])
            .expect("the signature is right");
        let [header, claims] =
            [0, 1].map(|at| serde_json::from_slice::<Value>(&parts[at]).expect("JSON"));
        assert_eq!(header, json!({"alg": "RS256", "typ": "JWT", "kid": "k"}));
        assert_eq!(claims["aud"], "https://oauth2.googleapis.com/token");
        assert_eq!(claims["scope"], "https://www.googleapis.com/auth/devstorage.read_write");
        assert_eq!(claims["exp"].as_i64(), claims["iat"].as_i64().map(|start| start + 3_600));
        granted(claims["iss"].as_str().expect("an issuer"))
    };
    with_server(&rule, async |address| {
        let account = json!({
            "type": "service_account", "client_email": "node@project", "private_key_id": "k", "private_key": KEY,
            "token_uri": format!("{address}/token"),
        })
        .to_string();
        let (_file, path) = file(&account);
        let as_in_properties = account.replace("\\n", "\n");
        for tokens in [
            valid(&[("credentials.json", &account)], &[]),
            valid(&[("credentials.json", &as_in_properties)], &[]),
            valid(&[("credentials.default", "true")], &[("GOOGLE_APPLICATION_CREDENTIALS", &path)]),
        ] {
            assert_eq!(current(&tokens).await, "node@project");
        }
    })
    .await;
}

#[tokio::test]
async fn the_login_of_gcloud_is_found_and_its_secrets_are_hidden() {
    let rule = |_: &Head, form: &str| match &*posted(form, "refresh_token") {
        "1//good" => granted(&["grant_type", "client_id"].map(|name| posted(form, name)).join(",")),
        _ => (400, json!({"error": "invalid_grant", "error_description": form}).to_string()),
    };
    with_server(&rule, async |address| {
        let home = tempfile::tempdir().expect("a folder");
        let folder = home.path().join(".config/gcloud");
        std::fs::create_dir_all(&folder).expect("a folder");
        let login = |token: &str| {
            let user = json!({
                "type": "authorized_user", "client_id": "cli", "client_secret": "hush1", "refresh_token": token,
                "token_uri": address,
            });
            let path = folder.join("application_default_credentials.json");
            std::fs::write(path, user.to_string()).expect("written");
            valid(&[], &[("HOME", home.path().to_str().expect("a text"))])
        };
        assert_eq!(current(&login("1//good")).await, "refresh_token,cli");
        let error = login("1//hush2").get().await.expect_err("it is revoked").to_string();
        assert!(error.contains("invalid_grant") && !error.contains("hush"), "{error}");
    })
    .await;
}

#[tokio::test]
async fn an_external_account_exchanges_its_token_and_may_impersonate() {
    let rule = |head: &Head, body: &str| {
        if head.path == "/sts" {
            assert!(posted(body, "grant_type").ends_with(":token-exchange"));
            assert_eq!(
                [posted(body, "audience"), posted(body, "subject_token_type")],
                ["//a", "jwt"]
            );
            return granted(&format!("pool-{}", posted(body, "subject_token")));
        }
        let body: Value = serde_json::from_str(body).expect("JSON");
        assert!(body["lifetime"] == "3600s" && body["scope"].is_array(), "{body}");
        let own = head.header("Authorization").and_then(|own| own.strip_prefix("Bearer "));
        (200, json!({"accessToken": format!("account-{}", own.expect("a token"))}).to_string())
    };
    with_server(&rule, async |address| {
        let (_file, path) = file("one\n");
        let mut account = json!({
            "type": "external_account", "audience": "//a", "subject_token_type": "jwt",
            "token_url": format!("{address}/sts"), "credential_source": {"file": path},
        });
        let of = |account: &Value| valid(&[("credentials.json", &account.to_string())], &[]);
        let tokens = of(&account);
        assert_eq!(current(&tokens).await, "pool-one");
        std::fs::write(&path, "two").expect("written");
        assert_eq!(next(&tokens).await, "pool-two");

        let url = format!("{address}/account:generateAccessToken");
        let wrapped = json!({
            "type": "impersonated_service_account", "source_credentials": account,
            "service_account_impersonation_url": url,
        });
        assert_eq!(current(&of(&wrapped)).await, "account-pool-two");

        std::fs::write(&path, r#"{"id": "three"}"#).expect("written");
        account["credential_source"]["format"] =
            json!({"type": "json", "subject_token_field_name": "id"});
        account["service_account_impersonation_url"] = url.into();
        assert_eq!(current(&of(&account)).await, "account-pool-three");
    })
    .await;
}

#[tokio::test]
async fn the_metadata_server_is_asked_at_the_given_address() {
    let rule = |head: &Head, _: &str| {
        assert_eq!(head.path, "/computeMetadata/v1/instance/service-accounts/default/token");
        granted(head.header("Metadata-Flavor").unwrap_or("none"))
    };
    with_server(&rule, async |address| {
        for tokens in [
            valid(&[], &[("GCE_METADATA_HOST", address.trim_start_matches("http://"))]),
            valid(&[("metadata.url", &address), ("credentials.default", "true")], &[]),
        ] {
            assert_eq!(current(&tokens).await, "Google");
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_file_with_an_access_token_is_read_again() {
    let (_file, path) = file(r#"{"access_token": "a"}"#);
    let tokens = valid(&[("credentials.path", &path)], &[]);
    assert_eq!(current(&tokens).await, "a");
    std::fs::write(&path, r#"{"access_token": "b"}"#).expect("written");
    assert_eq!(next(&tokens).await, "b");
    std::fs::write(&path, r#"{"access_token": "c"}"#).expect("written");
    tokio::time::sleep(LONG).await;
    assert_eq!(current(&tokens).await, "c");
}

#[test]
fn credentials_are_left_out_only_on_request() {
    assert!(google(&[("credentials.default", "False")], &[]).expect("valid").is_none());
    assert!(
        Tokens::google(&GoogleIdentity::anonymous(), &variables(&[])).expect("valid").is_none()
    );
    let error = google(&[], &[]).err().expect("there are none");
    assert!(error.contains("storage.gcs.metadata.url or GCE_METADATA_HOST"), "{error}");
}

#[test]
fn wrong_credentials_stop_the_start_and_are_not_quoted() {
    let json = |text| vec![("credentials.json", text)];
    let program = r#"{"type": "external_account", "audience": "a", "subject_token_type": "t",
                      "credential_source": {"executable": {"command": "hush"}}}"#;
    for (settings, expected) in [
        (json("hush"), "storage.gcs.credentials.json are not JSON"),
        (json("[\"hush\"]"), "the field type is missing"),
        (json(r#"{"type": "hush"}"#), "the type must be service_account"),
        (
            json(r#"{"type": "service_account", "client_email": "a", "private_key": "hush"}"#),
            "not an RSA key",
        ),
        (json(program), "credential_source must name a file"),
        (vec![("credentials.path", r#"{"private_key": "hush"}"#)], "not its content"),
        (vec![("credentials.path", "/a"), ("credentials.default", "true")], "exclude each other"),
        (vec![("credentials.default", "yes")], "must be true or false"),
    ] {
        let error = google(&settings, &[]).err().expect(expected);
        assert!(error.contains(expected) && !error.contains("hush"), "{error}");
    }
}
