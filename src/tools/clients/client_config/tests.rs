//! Tests of the table of settings, and of how user-supplied values are parsed.

use super::*;

fn config(client: Client, text: &str) -> Result<ClientConfig, Exception> {
    let pairs = text
        .split(';')
        .chain(["bootstrap.servers=127.0.0.1:1"])
        .filter_map(|pair| pair.split_once('='));
    let properties = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    ClientConfig::new(client, &properties)
}

fn says(client: Client, text: &str) -> String {
    config(client, text).expect_err("it is refused").message
}

#[test]
fn the_table_matches_kafkas_settings() {
    let count = |client: Client| KEYS.iter().filter(|key| key.clients & client as u8 != 0).count();
    assert_eq!([Client::Producer, Client::Consumer, Client::Admin].map(count), [120, 120, 95]);
    assert_eq!(count(Client::ShareConsumer), count(Client::Consumer));
    assert!(KEYS.is_sorted_by_key(|key| key.name));
    for key in KEYS {
        assert_eq!(key.default_value().is_some(), matches!(key.default, Fallback::Value(_)));
    }
    for pair in KEYS.windows(2) {
        let [one, other] = pair else { continue };
        assert!(one.name != other.name || one.clients & other.clients == 0, "{}", one.name);
    }
}

#[test]
fn values_are_trimmed_and_read_as_kafka_reads_them() {
    let text = "enable.auto.commit= FALSE ;group.id=orders  ;session.timeout.ms=\t7000";
    let config = config(Client::Consumer, text).expect("it makes sense");
    assert!(!config.enable_auto_commit());
    assert_eq!((config.group_id(), config.session_timeout_ms()), (Some("orders"), 7000));
    assert!(config.is_given("group.id") && !config.is_given("client.id"));
    assert_eq!(config.client_id("x"), "x");
}

#[test]
fn values_that_cannot_be_read_are_refused() {
    for (text, why) in [
        ("session.timeout.ms=10s", "Not a number of type INT"),
        ("fetch.min.bytes=1KB", "Not a number of type INT"),
        ("request.timeout.ms=\"5000\"", "Not a number of type INT"),
        ("auto.commit.interval.ms=1,000", "Not a number of type INT"),
        ("enable.auto.commit=no", "It is neither true nor false"),
        ("max.poll.records=0", "Value must be at least 1"),
        ("isolation.level=dirty", "String must be one of: read_committed, read_uncommitted"),
        ("interceptor.classes=a.B", NO_CLASSES),
    ] {
        let (name, value) = text.split_once('=').expect("a pair");
        let message = format!("Invalid value {value} for configuration {name}: {why}");
        assert_eq!(says(Client::Consumer, text), message);
    }
    // A setting of another kind of client is not validated.
    assert!(config(Client::Admin, "session.timeout.ms=10s").is_ok());
}

const NO_CLASSES: &str = "There are no Java classes to load.";

#[test]
fn secrets_do_not_go_in_clear_text_by_mistake() {
    for client in [Client::Producer, Client::Consumer, Client::Admin] {
        for text in [
            "security.protocol=nonsense",
            "security.protocol=",
            "ssl.truststore.location=/there",
            "ssl.keystore.password=secret",
            "sasl.mechanism=PLAIN",
            "sasl.jaas.config=secret",
            "sasl.login.connect.timeout.ms=soon",
        ] {
            let message = says(client, text);
            assert!(message.contains(text.split('=').next().expect("a name")), "{message}");
            assert!(!message.contains("secret"), "{message}");
        }
        for text in [
            "security.protocol=plaintext",
            "security.protocol=PLAINTEXT;ssl.truststore.location=/there",
            "security.protocol= ssl ",
            "ssl.endpoint.identification.algorithm=",
            "ssl.protocol=TLSv1.3;sasl.mechanism=GSSAPI",
        ] {
            assert!(config(client, text).is_ok(), "{text}");
        }
    }
}

#[test]
fn bootstrap_servers_are_checked_at_once() {
    let new = |client, servers: &str| {
        let server = ("bootstrap.servers".to_owned(), servers.to_owned());
        let config = ClientConfig::new(client, &vec![server]);
        config.map(|config| config.bootstrap).map_err(|thrown| thrown.message)
    };
    let wanted = Ok(vec!["127.0.0.1:1".to_owned(), "[::1]:2".to_owned()]);
    assert_eq!(new(Client::Admin, " PLAINTEXT://127.0.0.1:1 , [::1]:2 "), wanted);
    for (client, servers, cause) in [
        (Client::Producer, "h", "Invalid url"),
        (Client::Consumer, "h", "Invalid url"),
        (Client::Admin, "h", "Invalid url"),
        (Client::Admin, "", "You must set either"),
    ] {
        let message = new(client, servers).expect_err("it is refused");
        assert!(message.contains(cause), "{message}");
    }
    assert!(new(Client::Admin, "h:1,").is_err() && new(Client::Producer, "").is_err());
    let missing = ClientConfig::new(Client::Producer, &Vec::new()).expect_err("it is refused");
    assert!(missing.message.starts_with("The setting \"bootstrap.servers\" is required"));
}

#[test]
fn the_admin_api_timeout_covers_the_request_timeout() {
    let deadline = |text| {
        let cluster = config(Client::Admin, text).and_then(|config| config.admin_cluster("x"));
        cluster.map(|cluster| cluster.deadline().as_secs())
    };
    assert_eq!((deadline(""), deadline("request.timeout.ms=70000")), (Ok(60), Ok(70)));
    assert!(deadline("default.api.timeout.ms=5").is_err());
}

#[test]
fn references_are_resolved_only_with_config_providers() {
    let group = |text| {
        let config = config(Client::Consumer, text).expect("it makes sense");
        config.group_id().map(str::to_owned)
    };
    assert_eq!(group("group.id=${env:PATH}").as_deref(), Some("${env:PATH}"));
    let class =
        "config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider";
    let text = format!("config.providers=env;{class};group.id=${{env:PATH}}");
    assert_eq!(group(&text), std::env::var("PATH").ok());
}
