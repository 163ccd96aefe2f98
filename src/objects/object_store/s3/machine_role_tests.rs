//! Tests of the roles of containers and instances, against mock servers on the loopback address.

use std::cell::Cell;
use std::time::Duration;

use serde_json::json;

use super::credentials::{Chain, Credentials, Origin, Source};
use crate::object_store::tokens::Named;
use crate::object_store::tokens::tests::{file, variables, with_server};
use crate::object_store::{Error, RetryPolicy, Store};
use vltava_network::http::Head;
use vltava_protocol::calendar;
use vltava_protocol::clock::Clock;

const FULL_URI: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
const RELATIVE_URI: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
const ENDPOINT: &str = "AWS_EC2_METADATA_SERVICE_ENDPOINT";
/// For tests that send nothing.
const NOWHERE: &str = "http://127.0.0.1:9";

/// An answer with keys that last six hours.
fn issued(id: &str) -> (u16, String) {
    let end = calendar::iso(Clock::System.now() / 1_000 + 6 * 3_600) + "Z";
    let keys = json!({"AccessKeyId": id, "SecretAccessKey": "s", "Token": "t", "Expiration": end});
    (200, keys.to_string())
}

fn usual(environment: &[(&str, &str)]) -> Result<Credentials, String> {
    Credentials::new(&Source::First(Chain::new(Origin::FOR_NODES)), &variables(environment), "r")
}

fn at(origin: Origin, address: &str, environment: &[(&str, &str)]) -> Result<Credentials, String> {
    let source = Source::First(Chain::at(origin, Named::new("the.setting", address)));
    Credentials::new(&source, &variables(environment), "r")
}

async fn id(credentials: &Credentials) -> String {
    credentials.keys().await.expect("keys").id.clone()
}

#[tokio::test]
async fn a_pod_gets_new_keys_with_its_current_token_when_the_store_refuses_the_old_ones() {
    let (_file, path) = file("first\n");
    let rule = |head: &Head, _: &str| {
        let proof = head.header("Authorization").expect("a proof");
        if head.path == "/v1/credentials" {
            return issued(proof);
        }
        assert_eq!(head.header("x-amz-security-token"), Some("t"));
        std::fs::write(&path, "second").expect("written");
        if proof.contains("=second/") {
            (200, "abc".to_owned())
        } else {
            (400, "<Code>ExpiredToken</Code>".to_owned())
        }
    };
    with_server(&rule, async |address| {
        let environment = variables(&[
            ("AWS_ENDPOINT_URL", &address),
            (FULL_URI, &format!("{address}/v1/credentials")),
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", &path),
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "unused"),
        ]);
        let store = Store::at_url("s3://bucket", environment, RetryPolicy::NODE).expect("valid");
        assert_eq!(store.get("a", 9).await, Ok("abc".into()));
    })
    .await;
}

#[tokio::test]
async fn a_relative_uri_needs_a_base_from_the_settings() {
    let relative = [(RELATIVE_URI, "/v2/task"), (ENDPOINT, NOWHERE)];
    assert!(usual(&relative).err().expect("no base").contains("storage.aws.container.url"));
    assert!(at(Origin::Container, NOWHERE, &[(RELATIVE_URI, "1/task")]).is_err());
    with_server(&|head, _| issued(&head.path), async |address| {
        assert_eq!(
            id(&at(Origin::Container, &address, &relative).expect("valid")).await,
            "/v2/task"
        );
    })
    .await;
}

#[tokio::test]
async fn an_instance_opens_a_session_and_keeps_its_keys_for_their_lifetime() {
    let sessions = Cell::new(0);
    let rule = |head: &Head, _: &str| {
        if (&*head.method, &*head.path) == ("PUT", "/latest/api/token") {
            assert!(head.header("X-aws-ec2-metadata-token-ttl-seconds").is_some());
            sessions.set(sessions.get() + 1);
            return (200, format!("session{}==", sessions.get()));
        }
        match head.path.strip_prefix("/latest/meta-data/iam/security-credentials/") {
            Some("") => (200, "broker\n".to_owned()),
            Some("broker") => issued(head.header("X-aws-ec2-metadata-token").expect("a session")),
            _ => (404, String::new()),
        }
    };
    with_server(&rule, async |address| {
        let credentials = usual(&[(ENDPOINT, &format!("{address}/"))]).expect("valid");
        for (hours, expected) in [(0, "session1=="), (2, "session1=="), (4, "session2==")] {
            tokio::time::pause();
            tokio::time::advance(Duration::from_secs(hours * 3_600)).await;
            tokio::time::resume();
            assert_eq!(id(&credentials).await, expected);
        }
        assert_eq!(id(&at(Origin::Instance, &address, &[]).expect("valid")).await, "session3==");
    })
    .await;
}

#[tokio::test]
async fn a_refusal_shows_neither_the_token_nor_the_path() {
    let rule = |head: &Head, _: &str| {
        assert_ne!(head.path, "/latest/meta-data/iam/security-credentials/", "this is IMDSv1");
        (403, json!({"Code": "AccessDenied", "Message": head.header("Authorization")}).to_string())
    };
    with_server(&rule, async |address| {
        let uri = format!("{address}/hush1");
        let container = usual(&[(FULL_URI, &uri), ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "hush2")]);
        for (credentials, name) in
            [(container, FULL_URI), (usual(&[(ENDPOINT, &address)]), ENDPOINT)]
        {
            let Err(Error::Refused(why)) = credentials.expect("valid").keys().await else {
                panic!("it is not refused")
            };
            assert!(
                why.contains(name) && why.contains("AccessDenied") && !why.contains("hush"),
                "{why}"
            );
        }
    })
    .await;
}

#[tokio::test]
async fn the_role_of_the_machine_never_stands_in_for_another_identity() {
    assert!(usual(&[]).err().expect("no address").contains("Vltava has none built in"));
    assert!(usual(&[(ENDPOINT, NOWHERE), ("AWS_EC2_METADATA_DISABLED", "true")]).is_err());
    with_server(&|_, _| issued("machine"), async |address| {
        let (_file, path) = file("[default]\naws_access_key_id=own\naws_secret_access_key=s");
        let environment = [("AWS_SHARED_CREDENTIALS_FILE", &*path), (FULL_URI, &*address)];
        let credentials = usual(&environment).expect("valid");
        std::fs::write(&path, "").expect("written");
        assert_eq!(id(&credentials).await, "own");
        std::fs::write(&path, "[default]\nrole_arn=other").expect("written");
        assert!(usual(&environment).is_err());
    })
    .await;
}
