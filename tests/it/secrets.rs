//! No secret leaves a node: not in its log, its answers, its metrics or its files, whatever goes wrong.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::cluster::{Cluster, free_ports, text, vltava};
use super::encryption::files;
use super::live::until;
use super::secured::{Certificates, port};

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";

// The secrets. Each is a text that nothing else has.
const STORE: &str = "store-5c1f0a";
const VALUE_OF_PROVIDER: &str = "provided-93e7d2";
const USER: &str = "user-7b20c4";
const SCRAM_USER: &str = "scram-e81d36";
const WRONG: &str = "guess-40fa9b";
const TOKEN_KEY: &str = "token-key-d2c65e";
const CLIENT_SECRET: &str = "client-secret-0e77ab";
const DYNAMIC: &str = "dynamic-b3914f";
const REFUSED: &str = "refused-66d8e0";
/// A master key, as it stands in its file.
const MASTER: &str = "6d61737465722d6b65792d6f662d33322d62797465732d61732d69742d697321";

/// Everything that a node has output or stored, by where it was found.
struct Found(Vec<(String, String)>);

impl Found {
    fn add(&mut self, place: &str, said: String) {
        self.0.push((place.to_owned(), said));
    }

    /// The places with this text, as it is or in base64.
    fn places(&self, secret: &str) -> Vec<&str> {
        let encoded = STANDARD.encode(secret);
        // The last letters of base64 depend on what follows.
        let encoded = encoded.trim_end_matches('=').split_at(encoded.len() - 4).0;
        let has = |text: &str| text.contains(secret) || text.contains(encoded);
        self.0.iter().filter(|(_, text)| has(text)).map(|(place, _)| place.as_str()).collect()
    }
}

/// A client of the listener with logins.
struct Client<'a> {
    address: String,
    certificates: &'a Certificates,
    inputs: &'a Path,
}

impl Client<'_> {
    /// Runs a tool that logs in by `mechanism` with these options of the login module.
    fn run(&self, tool: &str, (mechanism, options): (&str, &str), arguments: &[&str]) -> String {
        let module = if mechanism == "PLAIN" { PLAIN } else { SCRAM };
        let settings = format!(
            "security.protocol=SASL_SSL\nsasl.mechanism={mechanism}\nsasl.jaas.config={module} {options};\n{}",
            self.certificates.settings("client")
        );
        let file = self.inputs.join("client.properties");
        std::fs::write(&file, settings).expect("written");
        let mut command = vltava();
        command.args([tool, "--bootstrap-server", &self.address, "--command-config"]).arg(file);
        text(&command.args(arguments).stdin(Stdio::null()).output().expect("a tool"))
    }
}

/// The settings of a node with a secret in every place that takes one.
fn settings(
    certificates: &Certificates,
    inputs: &Path,
    [plain, quorum, secure, metrics]: [u16; 4],
) -> String {
    let at = inputs.display();
    let store = certificates.dir().join("node.p12");
    std::fs::write(inputs.join("provided"), format!("jaas={VALUE_OF_PROVIDER}\nstore={STORE}\n"))
        .expect("written");
    std::fs::write(inputs.join("master-keys"), format!("a = {MASTER}\n")).expect("written");
    std::fs::copy(&store, inputs.join("node.p12")).expect("copied");
    format!(
        "listeners=PLAINTEXT://127.0.0.1:{plain},CONTROLLER://127.0.0.1:{quorum},SECURE://127.0.0.1:{secure}\n\
         metrics.prometheus.listener=127.0.0.1:{metrics}\n\
         sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256\n\
         listener.name.secure.plain.sasl.jaas.config={PLAIN} user_orders=\"{USER}\" user_other=\"${{file:{at}/provided:jaas}}\";\n\
         listener.name.secure.scram-sha-256.sasl.jaas.config={SCRAM};\n\
         ssl.keystore.type=PKCS12\nssl.keystore.location={at}/node.p12\n\
         ssl.keystore.password=${{file:{at}/provided:store}}\nssl.key.password={STORE}\n\
         delegation.token.secret.key={TOKEN_KEY}\n\
         sasl.oauthbearer.client.credentials.client.secret={CLIENT_SECRET}\n\
         encryption.keys.location={at}/master-keys\nlog.encryption.key=a\n\
         audit.log.topic=audit\naudit.log.events=all\n"
    )
}

/// The answer of the node's port for metrics.
fn get(port: u16, path: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("a connection");
    stream.write_all(format!("GET {path} HTTP/1.1\r\n\r\n").as_bytes()).expect("sent");
    let mut text = String::new();
    stream.read_to_string(&mut text).expect("an answer");
    text
}

/// Clients that log in and clients that are refused. Returns the secret of a delegation token.
fn be_busy(client: &Client<'_>, found: &mut Found) -> String {
    let by_plain = format!("username=orders password=\"{USER}\"");
    let by_scram = format!("username=orders password=\"{SCRAM_USER}\"");
    for (mechanism, right) in [("PLAIN", &by_plain), ("SCRAM-SHA-256", &by_scram)] {
        let said = client.run("topics", (mechanism, right), &["--create", "--topic", mechanism]);
        assert!(said.contains("Created topic"), "{said}");
        found.add("the answer to a client", said);
        let wrong = format!("username=orders password=\"{WRONG}\"");
        let said = client.run("topics", (mechanism, &wrong), &["--list"]);
        assert!(said.contains("SaslAuthenticationException"), "{said}");
        found.add("the answer to a refused client", said);
    }
    let provided = format!("username=other password=\"{VALUE_OF_PROVIDER}\"");
    let create = ["--create", "--max-life-time-period", "-1"];
    let said = client.run("delegation-tokens", ("PLAIN", &provided), &create);
    assert!(said.contains("Created delegation token"), "{said}");
    // The owner is told the secret, and nobody else.
    let said = client.run("delegation-tokens", ("PLAIN", &provided), &["--describe"]);
    let row =
        said.lines().find(|line| line.contains("User:other")).unwrap_or_else(|| panic!("{said}"));
    let [id, secret] = row.split_whitespace().take(2).collect::<Vec<_>>()[..] else {
        panic!("{said}")
    };
    let token = format!("username=\"{id}\" password=\"{secret}\" tokenauth=true");
    let said = client.run("topics", ("SCRAM-SHA-256", &token), &["--list"]);
    assert!(said.contains("PLAIN"), "{said}");
    secret.to_owned()
}

#[test]
fn no_secret_is_in_anything_that_a_busy_node_lets_out() {
    let certificates = Certificates::with_password(STORE);
    let inputs = tempfile::tempdir().expect("a folder");
    let inputs = inputs.path();
    let map =
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SECURE:SASL_SSL";
    let mut cluster = Cluster::combined(1, &[map]);
    let [secure, metrics] = free_ports(2)[..] else { unreachable!("two were asked for") };
    let ports = [port(&cluster, 1, "PLAINTEXT"), port(&cluster, 1, "CONTROLLER"), secure, metrics];
    cluster.change(1, &settings(&certificates, inputs, ports));
    cluster.stop(1);
    cluster.start(1);
    let alter = |kind: &str, name: &str, change: &str| {
        let who = ["--alter", "--entity-type", kind, "--entity-name", name, "--add-config", change];
        cluster.tool("configs", &who, "")
    };
    let said = alter("broker-loggers", "1", "root=TRACE");
    assert!(said.contains("Completed updating"), "{said}");
    let said = alter("users", "orders", &format!("SCRAM-SHA-256=[password={SCRAM_USER}]"));
    assert!(said.contains("Completed updating"), "{said}");

    let mut found = Found(Vec::new());
    let client =
        Client { address: format!("127.0.0.1:{secure}"), certificates: &certificates, inputs };
    let token = be_busy(&client, &mut found);

    // Users that are added while the node runs, and users that cannot be read.
    let key = "listener.name.secure.plain.sasl.jaas.config";
    let users = format!("{PLAIN} user_orders=\"{USER}\" user_new=\"{DYNAMIC}\";");
    let said = alter("brokers", "1", &format!("{key}=[{users}]"));
    assert!(said.contains("Completed updating"), "{said}");
    let new = format!("username=new password=\"{DYNAMIC}\"");
    until("the new user may log in", || {
        client.run("topics", ("PLAIN", &new), &["--list"]).contains("PLAIN")
    });
    let said = alter("brokers", "1", &format!("{key}=[{PLAIN} user_new=\"a\"{REFUSED};]"));
    assert!(said.contains("JAAS config"), "{said}");
    // Files that become invalid while the node runs.
    std::fs::write(inputs.join("master-keys"), format!("a = {MASTER}\nb = {MASTER}00\n"))
        .expect("written");
    std::fs::copy(
        Certificates::with_password("another").dir().join("node.p12"),
        inputs.join("node.p12"),
    )
    .expect("copied");
    until("the node says so", || {
        let log = cluster.log(1);
        log.contains("changed certificates cannot be used")
            && log.contains("cannot reload the master keys")
    });

    let describe = ["--describe", "--all", "--entity-type", "brokers", "--entity-name", "1"];
    found.add("the settings", cluster.tool("configs", &describe, ""));
    found.add("the metrics", get(metrics, "/metrics"));
    found.add("the status", get(metrics, "/status"));
    let audit = ["--topic", "audit", "--from-beginning", "--timeout-ms", "3000"];
    found.add("the audit log", cluster.tool("console-consumer", &audit, ""));
    cluster.stop(1);
    // The key store has another password by then.
    let server = vltava()
        .arg("server")
        .arg(cluster.dir(1).join("server.properties"))
        .output()
        .expect("a process");
    assert!(!server.status.success());
    found.add("the error of a start", text(&server));
    let mut paths: Vec<PathBuf> = Vec::new();
    files(&cluster.dir(1).join("data"), &mut paths);
    paths.extend((1..=2).map(|life| cluster.dir(1).join(format!("log-{life}"))));
    for path in paths {
        let bytes = std::fs::read(&path).expect("it is there");
        found.add(&path.display().to_string(), String::from_utf8_lossy(&bytes).into_owned());
    }

    // The search finds other texts, in all kinds of places.
    let known = [found.places("orders"), found.places("secure")].concat();
    for place in ["log-2", "the audit log", "__cluster_metadata", "the settings"] {
        assert!(known.iter().any(|found| found.contains(place)), "{place}");
    }
    let secrets = [
        STORE,
        VALUE_OF_PROVIDER,
        USER,
        SCRAM_USER,
        WRONG,
        TOKEN_KEY,
        CLIENT_SECRET,
        REFUSED,
        MASTER,
        &token,
    ];
    for secret in secrets {
        // A dynamic setting with all users has this one too.
        let places: Vec<_> = found.places(secret);
        let places: Vec<_> =
            places.into_iter().filter(|place| secret != USER || !is_metadata(place)).collect();
        assert!(places.is_empty(), "{secret} is in {places:?}");
    }
    assert_eq!(found.places("master-key-of-32-bytes-as-it-is!"), [""; 0]);
    let places = found.places(DYNAMIC);
    assert!(!places.is_empty() && places.iter().all(|place| is_metadata(place)), "{places:?}");
}

/// Whether a file has the cluster's metadata. Dynamic settings are there as they are, as in Kafka.
fn is_metadata(place: &str) -> bool {
    place.contains("__cluster_metadata")
}
