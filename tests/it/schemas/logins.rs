//! The users of the cluster at its registry: passwords, tokens, certificates, and ACLs.

use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::json;

use super::{Client, LISTENER};
use crate::cluster::{Cluster, text};
use crate::live::until;
use crate::secured::Certificates;

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

fn basic(client: &Client, pair: &str) -> Client {
    client.with_header(&format!("Authorization: Basic {}", STANDARD.encode(pair)))
}

/// A token without a signature, as the listener of this test takes them.
fn bearer(client: &Client, user: &str, expires_at: u64) -> Client {
    let parts = [json!({"alg": "none"}), json!({"sub": user, "iat": 1, "exp": expires_at})];
    let [head, claims] = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
    client.with_header(&format!("Authorization: Bearer {head}.{claims}."))
}

#[test]
fn users_log_in_with_passwords_and_tokens_and_keep_their_rights_at_the_leader() {
    let node = "username=\"node\" password=\"n\"";
    let mut cluster = Cluster::split(
        1,
        2,
        &[
            LISTENER,
            "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
            "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,OAUTHBEARER",
            "sasl.mechanism.inter.broker.protocol=PLAIN",
            &format!(
                "listener.name.plaintext.plain.sasl.jaas.config={PLAIN} {node} user_node=\"n\" user_bob=\"b:b\";"
            ),
            "listener.name.plaintext.scram-sha-256.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;",
            "listener.name.plaintext.oauthbearer.sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub=\"node\";",
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users=User:node;User:ANONYMOUS",
        ],
    );
    let login = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={PLAIN} {node};\n"
    );
    cluster.connect_by(&[], &login);
    let tool = |name, line: &str| cluster.tool(name, &line.split(' ').collect::<Vec<_>>(), "");
    tool("configs", "--alter --user alice --add-config SCRAM-SHA-256=[password=a]");
    tool("acls", "--add --allow-principal User:alice --operation Write --topic orders");
    tool(
        "acls",
        "--add --allow-principal User:bob --operation All --topic /subjects/ --resource-pattern-type prefixed",
    );
    tool("acls", "--add --deny-principal User:bob --operation Delete --topic orders");
    tool("acls", "--add --allow-principal User:carol --operation Read --topic /subjects/shared");

    // One of the two forwards its changes.
    for nobody in [1, 2].map(|id| Client::of(&cluster, id)) {
        let alice = basic(&nobody, "alice:a");
        let bob = basic(&nobody, "bob:b:b");
        let carol = bearer(&nobody, "carol", 4_000_000_000);
        until("the ACLs are known", || {
            carol.ask("GET /subjects/shared/versions")["error_code"] != 40301
        });
        for outsider in [
            nobody.clone(),
            basic(&nobody, "alice:b"),
            basic(&nobody, "eve:"),
            bearer(&nobody, "bob", 2),
        ] {
            assert_eq!(outsider.ask("GET /subjects")["error_code"], 40101, "{}", outsider.headers);
        }
        assert_eq!(alice.register("orders-value", "Order")["id"], 1);
        assert_eq!(alice.register("shared", "Shared")["error_code"], 40301);
        assert_eq!(bob.register("shared", "Shared")["id"], 2);
        assert_eq!(carol.ask("GET /subjects"), json!(["shared"]));
        assert_eq!(carol.ask("GET /schemas/ids/1")["error_code"], 40301);
        assert_eq!(bob.ask("DELETE /subjects/orders-value")["error_code"], 40301);
        let full = json!({"compatibility": "FULL"});
        assert_eq!(bob.send("PUT /config/shared", &full), full);
        assert_eq!(bob.send("PUT /config", &full)["error_code"], 40301);
        assert_eq!(basic(&nobody, "node:n").send("PUT /config", &full), full);
    }
}

#[test]
fn a_client_certificate_is_a_login_and_foreign_pages_are_refused() {
    let certificates = Certificates::with_password("changeit");
    let mut cluster = Cluster::combined(1, &[LISTENER]);
    let client = Client::of(&cluster, 1);
    assert_eq!(client.register("open", "A")["id"], 1);
    assert_eq!(
        client.with_header("Origin: http://other.test").register("open", "B")["error_code"],
        40301
    );

    let settings = "schema.registry.security.protocol=SSL\nlistener.name.registry.ssl.client.auth=requested\n\
                    authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
                    ssl.principal.mapping.rules=RULE:^.*CN=([^,]*).*$/$1/\nsuper.users=User:ANONYMOUS";
    cluster.change(1, &format!("{}\n{settings}", certificates.settings("node")));
    cluster.stop(1);
    cluster.start(1);
    let url = format!("https://{}/subjects/open/versions", Client::of(&cluster, 1).address);
    let ask = || {
        let mut curl = Command::new("curl");
        curl.current_dir(certificates.dir()).args([
            "-sS",
            "--noproxy",
            "*",
            "--cacert",
            "trust.pem",
        ]);
        text(&curl.args(["--cert", "client.pem", &url]).output().expect("curl is installed"))
    };
    assert!(ask().contains("40301"), "{}", ask());
    let allow = [
        "--add",
        "--allow-principal",
        "User:client",
        "--operation",
        "Read",
        "--topic",
        "/subjects/open",
    ];
    cluster.tool("acls", &allow, "");
    until("the certificate's user may read", || ask() == "[1]");
}
