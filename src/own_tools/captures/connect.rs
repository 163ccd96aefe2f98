//! One connector in Kafka Connect, through Connect's REST interface. Stopping a connector and
//! changing its offset need Connect 3.6 or later.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::connector_file::read_connector;
use crate::command::Failure;
use vltava_network::http::{Endpoint, Message, TIMEOUT, Url};
use vltava_protocol::captures::Settings;
use vltava_protocol::text::OnOneLine;
use vltava_tools::argparse::Parsed;
use vltava_tools::clients::registry::{basic, without_user};
use vltava_tools::tool::read_properties;

pub(super) const RUNNING: &str = "RUNNING";
pub(super) const STOPPED: &str = "STOPPED";
const PAUSED: &str = "PAUSED";
const FAILED: &str = "FAILED";
/// How long Connect may take for a request, or for a change of the connector's state.
const WAIT_MAX: Duration = Duration::from_secs(90);
const PAUSE: Duration = Duration::from_millis(200);
const ANSWER_BYTES_MAX: usize = 1 << 20;

pub(super) struct Connector {
    pub(super) name: String,
    endpoint: Endpoint,
    /// The value of the header `Authorization`.
    login: Option<String>,
}

/// The states of a connector and of its tasks, in Connect's words.
pub(super) struct States {
    pub(super) connector: String,
    tasks: Vec<String>,
}

impl States {
    pub(super) fn has_failed(&self) -> bool {
        self.connector == FAILED || self.tasks.iter().any(|state| state == FAILED)
    }
}

impl Connector {
    /// The connector `name` in the Connect at `url`. This sends no request yet.
    pub(super) fn new(parsed: &Parsed, url: &str, name: &str) -> Result<Self, Failure> {
        let file = parsed.value("connect-config");
        let properties =
            BTreeMap::from_iter(file.map(read_properties).transpose()?.unwrap_or_default());
        let (url, user) = without_user(url);
        let login = properties.get("basic.auth.user.info").or(user.as_ref()).map(|it| basic(it));

        let no_url = || Failure::misread("Kafka Connect's address has the form http://HOST:8083");
        let endpoint = Endpoint::new(Url::parse(&url).ok_or_else(no_url)?, &properties);
        let endpoint = endpoint.map_err(Failure::misread)?.for_logins();

        // The name becomes a part of the requests' paths.
        if !name.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-".contains(letter)) {
            let why = "the connector's name becomes the capture's, and so may have only letters, \
                       digits, dots, underscores and dashes";
            return Err(Failure::misread(why));
        }
        Ok(Self { name: name.to_owned(), endpoint, login })
    }

    pub(super) async fn settings(&self) -> Result<Settings, Failure> {
        let config = self.call("GET", "config", None).await?;
        let (_, settings) = read_connector(&config.to_string()).map_err(|why| {
            Failure::new(format!("the settings of the connector {}: {why}", self.name))
        })?;
        Ok(settings)
    }

    pub(super) async fn states(&self) -> Result<States, Failure> {
        let status = self.call("GET", "status", None).await?;
        let state_of = |part: &Value| part["state"].as_str().unwrap_or_default().to_owned();
        let tasks = status["tasks"].as_array().into_iter().flatten().map(state_of).collect();
        Ok(States { connector: state_of(&status["connector"]), tasks })
    }

    /// The stored offset for the database with this `topic_prefix`; null if there is none.
    pub(super) async fn offset(&self, topic_prefix: &str) -> Result<Value, Failure> {
        let answer = self.call("GET", "offsets", None).await?;
        let mut offsets = answer["offsets"].as_array().into_iter().flatten();
        let own = offsets.find(|entry| entry["partition"]["server"] == topic_prefix);
        Ok(own.map(|entry| entry["offset"].clone()).unwrap_or_default())
    }

    /// Replaces the offset of a stopped connector, and waits until Connect shows the new one.
    pub(super) async fn set_offset(
        &self,
        topic_prefix: &str,
        offset: &Value,
    ) -> Result<(), Failure> {
        let entry = json!({"partition": {"server": topic_prefix}, "offset": offset});
        self.call("PATCH", "offsets", Some(json!({"offsets": [entry]}))).await?;
        self.wait_until("stored the offset", async || {
            Ok(self.offset(topic_prefix).await? == *offset)
        })
        .await
    }

    /// Stops the connector, and waits until it has no tasks.
    pub(super) async fn stop(&self) -> Result<(), Failure> {
        self.call("PUT", "stop", None).await?;
        let has_stopped = async || {
            let states = self.states().await?;
            Ok(states.connector == STOPPED && states.tasks.is_empty())
        };
        self.wait_until("stopped", has_stopped).await
    }

    /// Resumes the connector, and waits until it has a task that runs.
    pub(super) async fn resume(&self) -> Result<(), Failure> {
        self.call("PUT", "resume", None).await?;
        let runs = async || {
            let states = self.states().await?;
            if states.has_failed() {
                let why = format!("the connector {} has failed: its status says why", self.name);
                return Err(Failure::new(why));
            }
            Ok(states.connector == RUNNING && states.tasks.iter().any(|state| state == RUNNING))
        };
        self.wait_until("started", runs).await
    }

    /// Gives a stopped connector the state again that it has had `before`.
    pub(super) async fn restore(&self, before: &States) -> Result<(), Failure> {
        match before.connector.as_str() {
            STOPPED => Ok(()),
            PAUSED => self.call("PUT", "pause", None).await.map(drop),
            _ => self.resume().await,
        }
    }

    /// Waits for a `condition`. `what` continues the sentence "the connector has not".
    pub(super) async fn wait_until(
        &self,
        what: &str,
        mut condition: impl AsyncFnMut() -> Result<bool, Failure>,
    ) -> Result<(), Failure> {
        let deadline = Instant::now() + WAIT_MAX;
        while !condition().await? {
            if Instant::now() > deadline {
                let seconds = WAIT_MAX.as_secs();
                let why = format!("the connector {} has not {what} within {seconds} s", self.name);
                return Err(Failure::new(why));
            }
            sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Sends a request for a `resource` of the connector, and returns the answer.
    async fn call(
        &self,
        method: &str,
        resource: &str,
        body: Option<Value>,
    ) -> Result<Value, Failure> {
        let base = self.endpoint.url.path().trim_end_matches('/');
        let path = format!("{base}/connectors/{}/{resource}", self.name);
        let mut headers = vec![("Content-Type", "application/json")];
        headers.extend(self.login.as_deref().map(|login| ("Authorization", login)));
        let body = body.map(|json| json.to_string().into());
        let message =
            Message { method, path: &path, headers: &headers, body, answer_max: ANSWER_BYTES_MAX };

        let origin = self.endpoint.url.origin();
        let deadline = Instant::now() + WAIT_MAX;
        loop {
            let response =
                self.endpoint.call(&message, [TIMEOUT, WAIT_MAX]).await.map_err(|error| {
                    Failure::new(format!("Kafka Connect at {origin} does not answer: {error}"))
                })?;
            let answer: Value = serde_json::from_slice(&response.body).unwrap_or_default();
            match response.status {
                200..300 => return Ok(answer),
                // The workers are dividing their tasks anew.
                409 if Instant::now() < deadline => sleep(PAUSE).await,
                status => {
                    let why = OnOneLine(answer["message"].as_str().unwrap_or("it gives no reason"));
                    return Err(Failure::new(format!(
                        "Kafka Connect at {origin} answers {method} {path} with {status}: {why}"
                    )));
                }
            }
        }
    }
}
