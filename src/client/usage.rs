//! The clients of a whole cluster and their rates, from two reports of each broker ([`vltava_protocol::usage`]).

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};

use crate::{ClientError, Cluster};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::tag;
use vltava_protocol::json::{decode, encode};
use vltava_protocol::types::{Millis, NodeId};
use vltava_protocol::usage::{Client, Identity, Question, Report};
use vltava_protocol::wire::messages::describe_log_dirs::DescribeLogDirsRequest;

/// The time that each broker has to accept a connection and a login, and to answer.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// One client, summed up over the brokers. The rates are per second.
#[derive(Clone, Debug, Default)]
pub struct Rates {
    /// Its open connections.
    pub connections: u64,
    pub requests: f64,
    /// The bytes of its requests.
    pub bytes_in: f64,
    /// The bytes of its responses.
    pub bytes_out: f64,
    /// The brokers' work for it, in percent of one thread, as `request_percentage` counts.
    pub thread_percent: f64,
    /// The delays by quotas, in ms.
    pub throttled_ms: f64,
    /// When it has last written to the topic.
    pub wrote: Option<Millis>,
    /// When it has last got records of the topic.
    pub read: Option<Millis>,
    /// When it was last sent on to another cluster.
    pub sent_on: Option<Millis>,
}

impl Rates {
    /// Adds the rates between two reports of one broker about a client, taken `seconds` apart.
    fn add(&mut self, now: &Client, before: &Client, seconds: f64) {
        let rate =
            |count: fn(&Client) -> u64| count(now).saturating_sub(count(before)) as f64 / seconds;
        self.connections += now.connections;
        self.requests += rate(|client| client.requests);
        self.bytes_in += rate(|client| client.bytes_in);
        self.bytes_out += rate(|client| client.bytes_out);
        self.thread_percent += rate(|client| client.busy_ns) / 1e7;
        self.throttled_ms += rate(|client| client.throttled_ms);
        self.sent_on = self.sent_on.max(now.sent_on);
        self.wrote = self.wrote.max(now.wrote);
        self.read = self.read.max(now.read);
    }
}

/// The usage of a cluster by its clients, as its brokers have reported it.
#[derive(Debug, Default)]
pub struct Usage {
    /// The clients, the most expensive one first.
    pub clients: Vec<(Identity, Rates)>,
    /// The time since which all brokers that have answered know every use of a topic.
    pub since: Millis,
    /// The brokers whose clients are missing, with the reason.
    pub unknown: BTreeMap<NodeId, String>,
}

impl Usage {
    /// The usage as JSON, for programs and the console.
    pub fn json(&self) -> Value {
        let rows = self.clients.iter().map(|(identity, rates)| {
            let mut row = json!(identity);
            row["connections"] = json!(rates.connections);
            row["requestsPerSecond"] = json!(rates.requests.round());
            row["bytesInPerSecond"] = json!(rates.bytes_in.round());
            row["bytesOutPerSecond"] = json!(rates.bytes_out.round());
            row["threadPercent"] = json!((rates.thread_percent * 100.0).round() / 100.0);
            row["throttledMsPerSecond"] = json!(rates.throttled_ms.round());
            row["lastWrite"] = json!(rates.wrote);
            row["lastRead"] = json!(rates.read);
            row["lastSentOn"] = json!(rates.sent_on);
            row
        });
        let clients: Vec<_> = rows.collect();
        json!({"clients": clients, "since": self.since, "unknownBrokers": self.unknown})
    }
}

/// Measures the clients' rates from two reports of each broker, `time` apart. The result has all
/// clients that are connected or active, or with a `topic` all that have ever used it.
pub async fn watch(
    cluster: &mut Cluster,
    topic: Option<String>,
    time: Duration,
) -> Result<Usage, ClientError> {
    let mut usage = Usage::default();
    let mut brokers = Vec::new();
    let question = Question { topic };
    for broker in cluster.registered().await?.brokers {
        if broker.is_fenced {
            usage.unknown.insert(broker.broker_id, "it is down".to_owned());
        } else {
            brokers.push(broker.broker_id);
        }
    }

    // A report has running totals, so a rate is the difference between two of them.
    let first_reports = ask(cluster, &brokers, &question, &mut usage).await?;
    tokio::time::sleep(time).await;
    let answering = Vec::from_iter(first_reports.keys().copied());

    let mut clients: BTreeMap<Identity, Rates> = BTreeMap::new();
    for (broker, report) in ask(cluster, &answering, &question, &mut usage).await? {
        let earlier = &first_reports[&broker];
        let seconds = (report.taken_ms - earlier.taken_ms).max(1) as f64 / 1e3;
        let before =
            BTreeMap::from_iter(earlier.clients.iter().map(|client| (&client.identity, client)));
        // A client that is missing in the first report has begun at zero.
        let unseen = Client::default();
        for client in &report.clients {
            let before = before.get(&client.identity).copied().unwrap_or(&unseen);
            clients.entry(client.identity.clone()).or_default().add(client, before, seconds);
        }
        // Each broker has recorded the use of topics since some time. From the latest of these
        // times on, the result is complete.
        usage.since = usage.since.max(report.since);
    }

    // Without a topic, keep only the clients that are connected or active, and those that were
    // redirected to another cluster (`sent_on`).
    clients.retain(|_, rates| {
        question.topic.is_some()
            || rates.connections > 0
            || rates.requests > 0.0
            || rates.sent_on.is_some()
    });
    usage.clients.extend(clients);
    usage.clients.sort_by(|(_, a), (_, b)| b.thread_percent.total_cmp(&a.thread_percent));
    Ok(usage)
}

/// Asks `brokers` for their reports. A broker without one is noted in `usage.unknown`, with the
/// reason. An error code in a response fails the whole call.
async fn ask(
    cluster: &mut Cluster,
    brokers: &[NodeId],
    question: &Question,
    usage: &mut Usage,
) -> Result<BTreeMap<NodeId, Report>, ClientError> {
    // The question travels in a tagged field of DescribeLogDirs, which Kafka's brokers ignore.
    let mut request = DescribeLogDirsRequest { topics: Some(Vec::new()), ..Default::default() };
    request.unknown_tags.push(tag::CLIENTS, encode(question).as_bytes());

    let mut reports = BTreeMap::new();
    for (broker, answer) in cluster.ask_each(brokers, &request, ANSWER_MAX).await {
        let report = match answer {
            Ok(answer) if answer.error_code != ErrorCode::None.code() => {
                return Err(ClientError::api(answer.error_code, None));
            }
            Ok(answer) => match answer.unknown_tags.get(tag::CLIENTS) {
                Some(json) => {
                    decode(json).map_err(|why| format!("its answer is unreadable: {why}"))
                }
                None => Err("it runs Apache Kafka, or Vltava before 0.3.0".to_owned()),
            },
            Err(error) => Err(error.to_string()),
        };
        match report {
            Ok(report) => {
                reports.insert(broker, report);
            }
            Err(why) => {
                usage.unknown.insert(broker, why);
            }
        }
    }
    Ok(reports)
}
