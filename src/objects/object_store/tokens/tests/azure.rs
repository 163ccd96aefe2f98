//! Tests of Azure's sources, and of the errors that all servers share.

use super::*;

const IDS: [(&str, &str); 2] = [("AZURE_TENANT_ID", "tenant"), ("AZURE_CLIENT_ID", "app")];
/// For tests that send nothing.
const NOWHERE: &str = "http://127.0.0.1:9";

/// `settings` are without `storage.azure.`.
fn azure(settings: &[(&str, &str)], environment: &[(&str, &str)]) -> Result<Tokens, String> {
    let mut keys = owned(settings);
    let mut take = |key: &str| keys.remove(key.strip_prefix("storage.azure.")?);
    let identity = AzureIdentity::parse("rsm.config.", &mut take)?;
    assert!(keys.is_empty() && !format!("{identity:?}").contains("hush"));
    assert_eq!(identity.is_set(), !settings.is_empty());
    Tokens::azure(&identity, &variables(environment))
}

#[tokio::test]
async fn a_workload_identity_sends_the_current_content_of_its_file() {
    let (_file, path) = file("first\n");
    let rule = |head: &Head, form: &str| {
        assert_eq!((&*head.method, &*head.path), ("POST", "/tenant/oauth2/v2.0/token"));
        assert_eq!(posted(form, "scope"), "https://storage.azure.com/.default");
        assert_eq!(posted(form, "grant_type"), "client_credentials");
        assert!(posted(form, "client_assertion_type").ends_with(":jwt-bearer"));
        granted(&format!("{}-{}", posted(form, "client_id"), posted(form, "client_assertion")))
    };
    with_server(&rule, async |address| {
        let authority = format!("{address}/");
        let own = [("AZURE_FEDERATED_TOKEN_FILE", &*path), ("AZURE_AUTHORITY_HOST", &*authority)];
        let tokens = azure(&[], &[IDS, own].concat()).expect("valid");
        assert_eq!(current(&tokens).await, "app-first");
        std::fs::write(&path, "second").expect("written");
        assert_eq!(current(&tokens).await, "app-first");
        assert_eq!(next(&tokens).await, "app-second");
    })
    .await;
}

#[tokio::test]
async fn a_client_secret_in_the_settings_wins_over_the_environment() {
    let rule = |_: &Head, form: &str| {
        granted(&format!("{}-{}", posted(form, "client_id"), posted(form, "client_secret")))
    };
    with_server(&rule, async |address| {
        let settings =
            [("client.id", "own"), ("client.secret", "hush&+="), ("authority.host", &*address)];
        let environment = [IDS[0], IDS[1], ("AZURE_ACCESS_TOKEN_FILE", "/no/such/file")];
        assert_eq!(current(&azure(&settings, &environment).expect("valid")).await, "own-hush&+=");
    })
    .await;
}

#[tokio::test]
async fn a_managed_identity_is_asked_for_at_the_given_address() {
    let rule = |head: &Head, _: &str| {
        assert_eq!(head.parameter("resource"), Some("https%3A%2F%2Fstorage.azure.com%2F"));
        let parts = [
            Some(&*head.path),
            head.parameter("api-version"),
            head.parameter("client_id"),
            head.header("Metadata"),
            head.header("X-IDENTITY-HEADER"),
        ];
        granted(&parts.map(Option::unwrap_or_default).join(","))
    };
    with_server(&rule, async |address| {
        let endpoint = format!("{address}/msi/token");
        let environment = [("IDENTITY_ENDPOINT", &*endpoint), ("IDENTITY_HEADER", "h")];
        let tokens = azure(&[], &environment).expect("valid");
        assert_eq!(current(&tokens).await, "/msi/token,2019-08-01,,,h");
        let settings = [("managed.identity.url", &*address), ("client.id", "app")];
        let tokens = azure(&settings, &environment).expect("valid");
        assert_eq!(current(&tokens).await, "/metadata/identity/oauth2/token,2018-02-01,app,true,");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_token_file_is_read_again_and_a_broken_one_changes_nothing() {
    let (_file, path) = file("\u{feff}{\"access_token\": \"a\"}\r\n");
    let tokens = azure(&[("access.token.file", &path)], &[]).expect("valid");
    assert_eq!(current(&tokens).await, "a");
    for (text, token) in
        [("{\"acc", "a"), ("", "a"), ("{\"accessToken\":\"b\"}", "b"), ("c\n", "c")]
    {
        std::fs::write(&path, text).expect("written");
        tokio::time::sleep(LONG).await;
        assert_eq!(current(&tokens).await, token);
    }
    let refused = tokens.get().await.expect("a token");
    assert_eq!(tokens.replace(&refused).await, Ok(false));
}

#[tokio::test]
async fn a_failure_names_its_cause_and_no_secret() {
    let quoting = r#"{"error": "invalid_client", "error_description": "not hush/1\nor hush%2F1."}"#;
    let long = format!(r#"{{"access_token": "{}"}}"#, "a".repeat(100_000));
    for (status, body, may_pass, expected) in [
        (401, quoting, false, "401, invalid_client: not [hidden] or [hidden]. Check the ids"),
        (400, "client_secret=hush/1", false, "400, client_secret=[hidden]. Check"),
        (400, r#"{"error": "temporarily_unavailable"}"#, true, "it answers 400"),
        (307, "", false, "a redirection, which is not followed"),
        (429, "", true, "it answers 429"),
        (503, "", true, "it answers 503"),
        (200, "<html>hush</html>", true, "its answer has none"),
        (200, r#"{"access_token": "hush\r\nHost: a"}"#, true, "its answer has none"),
        (200, &*long, true, "too long"),
    ] {
        with_server(&|_, _| (status, body.to_owned()), async |address| {
            // The system may give out a port twice, and a refusal is remembered by its address.
            let host = format!("{address}/{status}-{}", body.len());
            let settings = [("client.secret", "hush/1"), ("authority.host", &*host)];
            let error = azure(&settings, &IDS).expect("valid").get().await.expect_err(expected);
            let text = error.to_string();
            assert!(text.contains(expected) && !text.contains("hush"), "{text}");
            assert!(text.contains(&format!("{address} (rsm.config.storage.azure.authority.host)")));
            assert_eq!(matches!(error, Error::Unavailable(_)), may_pass, "{text}");
        })
        .await;
    }
}

#[tokio::test]
async fn a_refused_secret_is_sent_once_and_another_one_at_once() {
    let requests = std::cell::Cell::new(0);
    let refuse = |_: &Head, _: &str| {
        requests.set(requests.get() + 1);
        (401, String::new())
    };
    with_server(&refuse, async |address| {
        for (secret, sent) in [("old", 1), ("old", 1), ("new", 2)] {
            let settings = [("client.secret", secret), ("authority.host", &*address)];
            let outcome = azure(&settings, &IDS).expect("valid").get().await;
            assert!(matches!(outcome, Err(Error::Refused(_))));
            assert_eq!(requests.get(), sent);
        }
    })
    .await;
}

#[test]
fn wrong_settings_stop_the_start_and_name_the_remedy() {
    let check = |settings: &[(&str, &str)], environment: &[(&str, &str)], expected: &str| {
        let error = azure(settings, environment).err().expect(expected);
        assert!(error.contains(expected) && !error.contains("hush"), "{error}");
    };
    let secret = ("client.secret", "hush");
    let pasted = "hush".repeat(100);
    check(&[], &IDS, "storage.azure.managed.identity.url or IDENTITY_ENDPOINT");
    check(&[secret], &IDS[..1], "client.secret needs storage.azure.client.id or AZURE_CLIENT_ID");
    check(&[secret], &IDS[1..], "AZURE_TENANT_ID");
    check(&[secret, ("tenant.id", "a/b")], &IDS, "tenant.id must be the id or the domain");
    check(&[secret, ("managed.identity.url", NOWHERE)], &[], "exclude each other");
    check(&[secret, ("authority.host", "http://login.invalid")], &IDS, "must begin with https://");
    check(&[("managed.identity.url", "http://me:hush@127.0.0.1")], &[], "without a user");
    check(&[("federated.token.file", "/no/such/file")], &IDS, "/no/such/file of rsm.config.");
    check(&[("access.token.file", &pasted)], &[], "the path of a file, not its content");
    check(&[], &[("IDENTITY_ENDPOINT", NOWHERE), ("IMDS_ENDPOINT", NOWHERE)], "Azure Arc");
}
