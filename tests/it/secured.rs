//! Clusters whose nodes and clients use TLS and log in.

use std::path::Path;
use std::process::Command;

use super::cluster::{Cluster, free_ports, text};
use super::live::Node;

const LISTENERS: &str = "listener.security.protocol.map=\
    PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SECURE:SASL_SSL,QUORUM:SASL_SSL";
const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";

/// The producers' default retries. The producer of the load has none otherwise.
const RETRIES: &str = "retries=2147483647\n";

/// Certificates for nodes and clients on this machine.
pub(super) struct Certificates(tempfile::TempDir);

impl Certificates {
    fn new() -> Self {
        Self::with_password("changeit")
    }

    /// Certificates with another password for the Java key stores.
    pub(super) fn with_password(password: &str) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let mut script = Command::new("scripts/make-certs");
        let made = script
            .env("PASSWORD", password)
            .arg(folder.path())
            .arg("node")
            .output()
            .expect("a script");
        assert!(made.status.success(), "{}", text(&made));
        Self(folder)
    }

    pub(super) fn dir(&self) -> &Path {
        self.0.path()
    }

    /// The settings of a key store and of the authority.
    pub(super) fn settings(&self, name: &str) -> String {
        let file = self.0.path().join(format!("{name}.properties"));
        std::fs::read_to_string(file).expect("its settings")
    }
}

/// The settings by which nodes log in to each other: with SCRAM to brokers, and with PLAIN to controllers, because the
/// users of SCRAM are in the log that controllers keep.
fn logins() -> String {
    format!(
        "sasl.enabled.mechanisms=SCRAM-SHA-512\n\
         listener.name.quorum.sasl.enabled.mechanisms=PLAIN\n\
         sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512\n\
         sasl.mechanism.controller.protocol=PLAIN\n\
         listener.name.secure.scram-sha-512.sasl.jaas.config={SCRAM} required username=\"node\" password=\"n\";\n\
         listener.name.quorum.plain.sasl.jaas.config={PLAIN} required username=\"q\" password=\"q\" user_q=\"q\";\n"
    )
}

/// The settings of a client.
fn client(certificates: &Certificates) -> String {
    format!(
        "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\n\
         sasl.jaas.config={SCRAM} required username=\"orders\" password=\"o\";\n{}",
        certificates.settings("client")
    )
}

/// Restarts every node with further settings, one after the other.
fn roll(cluster: &mut Cluster, settings: impl Fn(i32) -> String) {
    for id in 1..=3 {
        cluster.change(id, &settings(id));
        cluster.stop(id);
        cluster.start(id);
        cluster.await_healthy();
    }
}

#[test]
fn a_cluster_moves_from_clear_text_to_tls_and_logins_under_load() {
    let certificates = Certificates::new();
    let mut cluster = Cluster::combined(3, &[LISTENERS, "min.insync.replicas=2"]);
    for (user, password) in [("node", "n"), ("orders", "o")] {
        let scram = format!("SCRAM-SHA-512=[password={password}]");
        let who = ["--entity-type", "users", "--entity-name", user];
        let said =
            cluster.tool("configs", &[&["--alter", "--add-config", &scram], &who[..]].concat(), "");
        assert!(said.contains("Completed updating"), "{said}");
    }
    cluster.create("t", 3, 3);
    cluster.await_healthy();
    cluster.connect_by(&[], RETRIES);
    let load = cluster.load("t");

    // Secure listeners beside the others.
    let ports = free_ports(6);
    let (brokers, controllers) = ports.split_at(3);
    let at = |id: i32| usize::try_from(id - 1).expect("an index");
    let old = |id| (port(&cluster, id, "PLAINTEXT"), port(&cluster, id, "CONTROLLER"));
    let old: Vec<_> = (1..=3).map(old).collect();
    let both = |id: i32| {
        let (plain, quorum) = &old[at(id)];
        let at = at(id);
        format!(
            "listeners=PLAINTEXT://127.0.0.1:{plain},CONTROLLER://127.0.0.1:{quorum},SECURE://127.0.0.1:{},\
             QUORUM://127.0.0.1:{}\n\
             controller.listener.names=CONTROLLER,QUORUM\n{}{}",
            brokers[at],
            controllers[at],
            logins(),
            certificates.settings("node")
        )
    };
    roll(&mut cluster, both);
    // The nodes use them among themselves.
    let voters: Vec<_> =
        (1..=3).map(|id| format!("{id}@127.0.0.1:{}", controllers[at(id)])).collect();
    let among_nodes = format!(
        "inter.broker.listener.name=SECURE\ncontroller.listener.names=QUORUM,CONTROLLER\n\
         controller.quorum.voters={}",
        voters.join(",")
    );
    roll(&mut cluster, |_| among_nodes.clone());
    let in_clear = load.finish();

    // The clients follow, and then the old listeners close.
    let secure: Vec<_> = (1..=3).map(|id| (id, brokers[at(id)])).collect();
    cluster.connect_by(&secure, &(client(&certificates) + RETRIES));
    let load = cluster.load("t");
    roll(&mut cluster, |id| {
        let at = at(id);
        format!(
            "listeners=SECURE://127.0.0.1:{},QUORUM://127.0.0.1:{}\ncontroller.listener.names=QUORUM",
            brokers[at], controllers[at]
        )
    });
    cluster.kill(1);
    cluster.start(1);
    cluster.await_healthy();
    let mut secured = load.finish();
    assert!(in_clear.errors.is_empty(), "{:?}", in_clear.errors);
    assert!(secured.errors.is_empty(), "{:?}", secured.errors);
    assert!(in_clear.acked.len() > 100 && secured.acked.len() > 100);
    secured.acked.extend(&in_clear.acked);
    cluster.assert_has("t", &secured);
}

/// The port of a node's listener.
pub(super) fn port(cluster: &Cluster, id: i32, listener: &str) -> u16 {
    let file = cluster.dir(id).join("server.properties");
    let settings = std::fs::read_to_string(file).expect("its settings");
    let (_, rest) = settings.split_once(&format!("{listener}://127.0.0.1:")).expect("a listener");
    let port: String = rest.chars().take_while(char::is_ascii_digit).collect();
    port.parse().expect("a port")
}

#[test]
fn a_secure_node_for_development_serves_its_user_alone() {
    let node = Node::secure();
    let settings = node.data().join("client.properties");
    let topics = |settings: &Path, action: &[&str]| {
        let settings = settings.to_str().expect("a plain name");
        node.tool("topics", &[&["--command-config", settings], action].concat(), "")
    };
    let made = topics(&settings, &["--create", "--topic", "t"]);
    assert!(made.contains("Created topic t"), "{made}");
    let right = std::fs::read_to_string(&settings).expect("settings");
    let wrong = right.replace("password=\"", "password=\"x");
    let password = right.split("password=\"").nth(1).and_then(|rest| rest.split('"').next());
    let other = node.data().join("other.properties");
    std::fs::write(&other, wrong).expect("written");
    let refused = topics(&other, &["--list"]);
    assert!(refused.contains("SaslAuthenticationException"), "{refused}");

    // The failed login is in the audit log, without the password.
    let settings = settings.to_str().expect("a plain name");
    let read =
        ["--topic", "audit", "--from-beginning", "--max-messages", "1", "--timeout-ms", "30000"];
    let event =
        node.tool("console-consumer", &[&["--command-config", settings], &read[..]].concat(), "");
    assert!(event.contains("\"event\":\"authentication\",\"result\":\"denied\""), "{event}");
    assert!(!event.contains(password.expect("a password")), "{event}");
}
