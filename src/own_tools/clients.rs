//! `vltava clients`: who uses the cluster or a topic, and what each client costs.

use std::time::Duration;

use super::command::{self, Failure, UNANSWERED};
use super::units::{size, span};
use vltava_client::Cluster;
use vltava_client::usage::{self, Rates, Usage};
use vltava_protocol::calendar::iso;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::Millis;
use vltava_protocol::usage::Identity;
use vltava_tools::argparse::Parsed;
use vltava_tools::help::commands::cluster::CLIENTS as TOOL;
use vltava_tools::{complain, say, tool};

const SECONDS: i64 = 3;
const TOP: i64 = 20;
const WHO: [&str; 5] = ["USER", "CLIENT-ID", "LIBRARY", "ADDRESS", "CONNECTIONS"];
const COSTS: [&str; 5] = ["REQUESTS/S", "IN/S", "OUT/S", "THREAD", "THROTTLED"];
const USES: [&str; 2] = ["LAST-WRITE", "LAST-READ"];

/// Runs the command and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    command::run(&TOOL, args, clients)
}

/// Watches the brokers for some seconds, and prints a table of their clients with their rates. With
/// `--topic` it prints when each client last wrote or read that topic. If clients are redirected to
/// another cluster, it also prints when that last happened. Returns the exit code.
async fn clients(parsed: &Parsed, cluster: &mut Cluster) -> Result<i32, Failure> {
    let seconds = command::number(parsed, "seconds")?.unwrap_or(SECONDS).unsigned_abs();
    let top = usize::try_from(command::number(parsed, "top")?.unwrap_or(TOP)).unwrap_or(usize::MAX);
    let topic = parsed.value("topic");

    // The table of a topic has no rates, so there is no need to wait.
    let needs_rates = topic.is_none() || parsed.has("json");
    let time = Duration::from_secs(if needs_rates { seconds } else { 0 });
    let mut usage = match (usage::watch(cluster, topic.map(str::to_owned), time).await, topic) {
        (Err(error), Some(topic)) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
            let known = cluster.metadata(None, false).await?.topics;
            return Err(Failure::no_topic(topic, known.iter().filter_map(|it| it.name.as_deref())));
        }
        (usage, _) => usage?,
    };

    let output = match topic {
        _ if parsed.has("json") => format!("{}\n", usage.json()),
        Some(topic) => {
            // Show first the clients that have written or read the topic most recently.
            usage.clients.sort_by_key(|(_, rates)| std::cmp::Reverse(rates.wrote.max(rates.read)));
            topic_report(&usage, topic, top)
        }
        // After a switch to another cluster, brokers redirect their clients to it, and `sent_on`
        // is when that last happened to a client. Show the most recently redirected clients first.
        None if usage.clients.iter().any(|(_, rates)| rates.sent_on.is_some()) => {
            usage.clients.sort_by_key(|(_, rates)| std::cmp::Reverse(rates.sent_on));
            let heads = [&COSTS[..], &["LAST-SENT-ON"]].concat();
            table(&usage, top, &heads, |rates| [costs(rates), vec![moment(rates.sent_on)]].concat())
        }
        None => table(&usage, top, &COSTS, costs),
    };
    say(&output);

    for (broker, why) in &usage.unknown {
        complain(&format!("The clients of broker {broker} are missing: {why}\n"));
    }
    Ok(if usage.unknown.is_empty() { 0 } else { UNANSWERED })
}

fn costs(rates: &Rates) -> Vec<String> {
    vec![
        format!("{:.0}", rates.requests),
        size(rates.bytes_in as u64),
        size(rates.bytes_out as u64),
        format!("{:.1} %", rates.thread_percent),
        format!("{:.0} ms/s", rates.throttled_ms),
    ]
}

fn moment(time: Option<Millis>) -> String {
    time.map_or("-".to_owned(), |ms| iso(ms / 1_000))
}

fn topic_report(usage: &Usage, topic: &str, top: usize) -> String {
    let since = moment(Some(usage.since));
    match (usage.clients.is_empty(), usage.unknown.is_empty()) {
        (true, true) => format!(
            "No client has written or got records of {topic} since {since}, which is {} ago.\n\
             Earlier uses are unknown, and a consumer that only waits for records does not count.\n",
            span(Clock::System.now() - usage.since)
        ),
        (true, false) => format!("It is unknown whether a client uses {topic}.\n"),
        (false, _) => {
            let rows =
                table(usage, top, &USES, |rates| vec![moment(rates.wrote), moment(rates.read)]);
            format!("{rows}Uses before {since} may be missing.\n")
        }
    }
}

/// Formats the first `top` clients. `more` has the headers of the columns that `cells` fills.
fn table(
    usage: &Usage,
    top: usize,
    more: &[&str],
    cells: impl Fn(&Rates) -> Vec<String>,
) -> String {
    let row = |(who, rates): &(Identity, Rates)| {
        let user = if who.user.is_empty() { "(others)" } else { &who.user };
        let names = [user, &who.client_id, &who.software, &who.address]
            .map(|name| if name.is_empty() { "-" } else { name }.to_owned());
        [&names[..], &[rates.connections.to_string()], &cells(rates)].concat()
    };
    let rows = Vec::from_iter(usage.clients.iter().take(top).map(row));
    let text = tool::table(&[&WHO, more].concat(), &rows);
    match usage.clients.len() - rows.len() {
        0 => text,
        left => format!("{text}And {left} more: --top and --json show them.\n"),
    }
}
