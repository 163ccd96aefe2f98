//! `kafka-broker-api-versions`: prints the API versions of every broker, with Kafka's options and output.
//! `kafka-cluster api-versions` prints the same, also of controllers.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use vltava_client::{ClientError, Cluster};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::wire::api_key::{ApiKey, ListenerKind};
use vltava_tools::help::commands::cluster::BROKER_API_VERSIONS;
use vltava_tools::options::{Exception, Stop, Usage};
use vltava_tools::{say, tool};

const USAGE: Usage = Usage::new(&BROKER_API_VERSIONS);
/// How long Kafka's tool waits for a broker without `request.timeout.ms`. Health checks allow little more.
const WAIT_MS: u64 = 5000;

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    tool::outcome(execute(args), &USAGE)
}

fn execute(args: &[String]) -> Result<(), Stop> {
    let given = USAGE.parse_some(args)?;
    given.require(&["bootstrap-server"])?;
    let properties = tool::properties_given(&given, &["command-config"], &[])?;
    let servers = given.value("bootstrap-server")?.unwrap_or_default();
    let mut cluster = tool::cluster(servers, &properties, "adminclient-1")?;
    let wait_ms =
        tool::property(&properties, "request.timeout.ms").and_then(|ms| ms.trim().parse().ok());
    // This is the usual health check of one broker, so other brokers that do not answer are no failure.
    tool::run(print_each(&mut cluster, false, Duration::from_millis(wait_ms.unwrap_or(WAIT_MS))))?;
    Ok(())
}

/// `cluster api-versions`, for which a node that does not answer is a failure.
pub(crate) async fn print(cluster: &mut Cluster, controllers: bool) -> Result<(), Exception> {
    if !print_each(cluster, controllers, cluster.deadline()).await? {
        vltava_tools::output::note_soft_failure();
    }
    Ok(())
}

/// Prints the APIs of every broker, or of every controller if `controllers` is set. A node that
/// does not answer within `wait` gets an error line. Returns whether all nodes have answered.
async fn print_each(
    cluster: &mut Cluster,
    controllers: bool,
    wait: Duration,
) -> Result<bool, Exception> {
    let mut have_all_answered = true;
    let includes_fenced = false;
    let described = cluster.describe(controllers, includes_fenced).await?;
    for broker in described.brokers {
        let id = broker.broker_id;
        let head = format!(
            "{}:{} (id: {id} rack: {} isFenced: {}) -> ",
            broker.host,
            broker.port,
            broker.rack.as_deref().unwrap_or("null"),
            broker.is_fenced
        );

        let connected = match tokio::time::timeout(wait, cluster.node(id)).await {
            Ok(connected) => connected,
            Err(_) => Err(ClientError::Timeout(format!("No answer in {} ms.", wait.as_millis()))),
        };
        match connected {
            Ok(connection) => {
                // Opening the connection has already asked the node for its API versions.
                let offered = connection.versions().map(|(key, min, max)| (key, min..=max));
                say(&format!("{head}(\n{}\n)\n", table(&offered.collect_map())));
            }
            Err(error) => {
                have_all_answered = false;
                say(&format!("{head}ERROR: {}\n", Exception::from(error)))
            }
        }
    }
    Ok(have_all_answered)
}

/// A line for each API that clients may use or that the broker supports.
fn table(offered: &BTreeMap<i16, RangeInclusive<i16>>) -> String {
    let broker_apis = ApiKey::all().filter(|key| key.is_served_by(ListenerKind::Broker));
    let mut lines: BTreeMap<i16, String> =
        broker_apis.map(|key| (key.code(), line(key, offered.get(&key.code())))).collect_map();
    for (&code, versions) in offered {
        let text = format_range(versions);
        lines.entry(code).or_insert_with(|| match ApiKey::from_code(code) {
            Some(key) => line(key, Some(versions)),
            None => format!("\tUNKNOWN({code}): {text}"),
        });
    }
    lines.into_values().collect::<Vec<_>>().join(",\n")
}

/// The line for one API: the versions that the node offers, and the latest that this tool can use.
fn line(key: ApiKey, offered: Option<&RangeInclusive<i16>>) -> String {
    let name = format!("\t{}({})", key.name(), key.code());
    let Some(offered) = offered else { return format!("{name}: UNSUPPORTED") };
    let ours = key.versions();
    let latest = *offered.end().min(ours.end());
    let usable = if latest >= *offered.start().max(ours.start()) {
        format!("usable: {latest}")
    } else if offered.end() < ours.start() {
        "unusable: node too old".to_owned()
    } else {
        "unusable: node too new".to_owned()
    };
    format!("{name}: {} [{usable}]", format_range(offered))
}

fn format_range(versions: &RangeInclusive<i16>) -> String {
    let min = versions.start();
    let max = versions.end();
    if min == max { min.to_string() } else { format!("{min} to {max}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_api_has_a_line_with_its_versions() {
        assert_eq!(line(ApiKey::Fetch, Some(&(4..=11))), "\tFetch(1): 4 to 11 [usable: 11]");
        assert_eq!(
            line(ApiKey::Fetch, Some(&(0..=3))),
            "\tFetch(1): 0 to 3 [unusable: node too old]"
        );
        assert_eq!(line(ApiKey::OffsetDelete, Some(&(0..=0))), "\tOffsetDelete(47): 0 [usable: 0]");
        assert_eq!(line(ApiKey::Fetch, None), "\tFetch(1): UNSUPPORTED");
        assert!(table(&BTreeMap::from([(999, 0..=1)])).ends_with(",\n\tUNKNOWN(999): 0 to 1"));
    }
}
