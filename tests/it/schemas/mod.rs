//! The schema registry of real brokers, by HTTP: failures, its topic, validation of records, and logins.

mod failures;
mod logins;
mod topic;
mod validation;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::{Value, json};

use super::cluster::Cluster;

/// The setting that gives each broker a registry on a free port.
const LISTENER: &str = "schema.registry.listener=127.0.0.1:0";

/// A client of one broker's registry.
#[derive(Clone)]
struct Client {
    address: String,
    /// Further header lines, each with its line end.
    headers: String,
}

impl Client {
    /// A client of the running node `id`.
    fn of(cluster: &Cluster, id: i32) -> Self {
        let log = cluster.log(id);
        let line =
            log.lines().find(|line| line.contains("schema registry url=")).expect("it is logged");
        let address = line.split("://").nth(1).and_then(|rest| rest.split('"').next());
        Self { address: address.expect("an address").to_owned(), headers: String::new() }
    }

    fn with_header(&self, line: &str) -> Self {
        Self { headers: format!("{line}\r\n"), ..self.clone() }
    }

    /// The answer to a line such as `GET /subjects`; null if there is none.
    fn send(&self, line: &str, body: &Value) -> Value {
        let body = body.to_string();
        let headers = &self.headers;
        let head = format!(
            "Host: localhost\r\nConnection: close\r\nContent-Length: {}\r\n{headers}",
            body.len()
        );
        let exchange = || {
            let mut stream = TcpStream::connect(&self.address).ok()?;
            stream.set_read_timeout(Some(Duration::from_secs(60))).ok()?;
            stream.write_all(format!("{line} HTTP/1.1\r\n{head}\r\n{body}").as_bytes()).ok()?;
            let mut answer = String::new();
            stream.read_to_string(&mut answer).ok()?;
            serde_json::from_str(answer.split_once("\r\n\r\n")?.1).ok()
        };
        exchange().unwrap_or_default()
    }

    fn ask(&self, line: &str) -> Value {
        self.send(line, &Value::Null)
    }

    /// Registers an empty Avro record of this name.
    fn register(&self, subject: &str, name: &str) -> Value {
        self.send(&format!("POST /subjects/{subject}/versions"), &json!({"schema": record(name)}))
    }
}

fn record(name: &str) -> String {
    json!({"type": "record", "name": name, "fields": []}).to_string()
}
