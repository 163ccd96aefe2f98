//! `vltava clients`: who uses the cluster or a topic, and what each client costs.

use std::cmp::{Ordering, Reverse};
use std::time::Duration;

use super::command::{self, Failure, UNANSWERED};
use super::units::{size, span};
use vltava_client::Cluster;
use vltava_client::usage::{self, Rates, Usage};
use vltava_operations::clients::{is_clusters_own, json};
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

/// Compares two clients by one column.
type Order = fn(&(Identity, Rates), &(Identity, Rates)) -> Ordering;

/// The columns for `--sort`. Figures come with the highest first, and names in alphabetical order.
const BY_IDENTITY: [(&str, Order); 5] = [
    ("user", |(a, _), (b, _)| a.user.cmp(&b.user)),
    ("client-id", |(a, _), (b, _)| a.client_id.cmp(&b.client_id)),
    ("library", |(a, _), (b, _)| a.software.cmp(&b.software)),
    ("address", |(a, _), (b, _)| a.address.cmp(&b.address)),
    ("connections", |(_, a), (_, b)| b.connections.cmp(&a.connections)),
];
const BY_COST: [(&str, Order); 5] = [
    ("requests", |(_, a), (_, b)| b.requests.total_cmp(&a.requests)),
    ("in", |(_, a), (_, b)| b.bytes_in.total_cmp(&a.bytes_in)),
    ("out", |(_, a), (_, b)| b.bytes_out.total_cmp(&a.bytes_out)),
    ("thread", |(_, a), (_, b)| b.thread_percent.total_cmp(&a.thread_percent)),
    ("throttled", |(_, a), (_, b)| b.throttled_ms.total_cmp(&a.throttled_ms)),
];
const BY_USE: [(&str, Order); 2] = [
    ("last-write", |(_, a), (_, b)| b.wrote.cmp(&a.wrote)),
    ("last-read", |(_, a), (_, b)| b.read.cmp(&a.read)),
];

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
    let order = read_order(parsed)?;

    // The table of a topic has no rates, so there is no need to wait.
    let needs_rates = topic.is_none() || parsed.has("json");
    let time = Duration::from_secs(if needs_rates { seconds } else { 0 });
    let mut usage = match (usage::watch(cluster, topic.map(str::to_owned), time).await, topic) {
        (Err(error), Some(topic)) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
            return Err(Failure::unknown_topic(cluster, topic).await);
        }
        (usage, _) => usage?,
    };

    // After a switch to another cluster, brokers redirect their clients to it, and `sent_on` is
    // when that last happened to a client.
    let has_redirects = usage.clients.iter().any(|(_, rates)| rates.sent_on.is_some());
    match order {
        Some(order) => usage.clients.sort_by(order),
        None if parsed.has("json") => {}
        None if topic.is_some() => {
            usage.clients.sort_by_key(|(_, rates)| Reverse(rates.wrote.max(rates.read)));
        }
        None => usage.clients.sort_by_key(|(_, rates)| Reverse(rates.sent_on)),
    }

    if parsed.has("json") {
        say(&format!("{}\n", json(&usage)));
    } else if let Some(topic) = topic {
        say(&topic_report(&usage, topic, top));
    } else {
        let with_own = usage.clients.len();
        usage.clients.retain(|(who, _)| parsed.has("all") || !is_clusters_own(who));
        say(&costs_report(&usage, top, has_redirects));
        if usage.clients.len() < with_own {
            let left_out = with_own - usage.clients.len();
            say(&format!("And {left_out} of the cluster itself: --all shows them.\n"));
        }
    }

    for (broker, why) in &usage.unknown {
        complain(&format!("The clients of broker {broker} are missing: {why}\n"));
    }
    Ok(if usage.unknown.is_empty() { 0 } else { UNANSWERED })
}

/// Reads `--sort`, which takes a column of the table as its header or the help writes it.
fn read_order(parsed: &Parsed) -> Result<Option<Order>, Failure> {
    let Some(typed) = parsed.value("sort") else { return Ok(None) };
    let figures: &[_] = if parsed.has("topic") { &BY_USE } else { &BY_COST };
    let columns = || figures.iter().chain(&BY_IDENTITY);

    let wanted = typed.to_lowercase();
    match columns().find(|(name, _)| *name == wanted.trim_end_matches("/s")) {
        Some((_, order)) => Ok(Some(*order)),
        None => {
            let names = command::list(columns().map(|(name, _)| name));
            Err(Failure::misread(format!("--sort takes one of {names}, not '{typed}'")))
        }
    }
}

fn costs_report(usage: &Usage, top: usize, has_redirects: bool) -> String {
    if !has_redirects {
        return table(usage, top, &COSTS, costs);
    }
    let heads = [&COSTS[..], &["LAST-SENT-ON"]].concat();
    table(usage, top, &heads, |rates| [costs(rates), vec![moment(rates.sent_on)]].concat())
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
