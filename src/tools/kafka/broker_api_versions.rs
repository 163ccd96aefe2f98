//! `kafka-broker-api-versions`: prints the API versions of every broker, with Kafka's options and output.
//! `kafka-cluster api-versions` prints the same, also of controllers.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use crate::help::commands::cluster::BROKER_API_VERSIONS;
use crate::options::{Exception, Stop, Usage};
use crate::{say, tool};
use vltava_client::Cluster;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::wire::api_key::{ApiKey, ListenerKind};

const USAGE: Usage = Usage::new(&BROKER_API_VERSIONS);

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    tool::outcome(execute(args), &USAGE)
}

fn execute(args: &[String]) -> Result<(), Stop> {
    let given = USAGE.parse_some(args)?;
    given.require(&["bootstrap-server"])?;
    let mut cluster = tool::admin_cluster(&given, "bootstrap-server")?;
    Ok(tool::run(print(&mut cluster, false))?)
}

/// Prints the APIs of every broker, or of every controller.
pub(crate) async fn print(cluster: &mut Cluster, controllers: bool) -> Result<(), Exception> {
    let described = cluster.describe(controllers, false).await?;
    for broker in described.brokers {
        let id = broker.broker_id;
        let head = format!(
            "{}:{} (id: {id} rack: {} isFenced: {}) -> ",
            broker.host,
            broker.port,
            broker.rack.as_deref().unwrap_or("null"),
            broker.is_fenced
        );
        match cluster.node(id).await {
            Ok(connection) => {
                let offered = connection.versions().map(|(key, min, max)| (key, min..=max));
                say(&format!("{head}(\n{}\n)\n", table(&offered.collect_map())));
            }
            Err(error) => {
                crate::output::note_failure();
                say(&format!("{head}ERROR: {}\n", Exception::from(error)))
            }
        }
    }
    Ok(())
}

/// A line for each API that clients may use or that the broker supports.
fn table(offered: &BTreeMap<i16, RangeInclusive<i16>>) -> String {
    let known = ApiKey::all().filter(|key| key.is_served_by(ListenerKind::Broker));
    let mut lines: BTreeMap<i16, String> =
        known.map(|key| (key.code(), line(key, offered.get(&key.code())))).collect_map();
    for (&code, versions) in offered {
        let text = shown(versions);
        lines.entry(code).or_insert_with(|| match ApiKey::from_code(code) {
            Some(key) => line(key, Some(versions)),
            None => format!("\tUNKNOWN({code}): {text}"),
        });
    }
    lines.into_values().collect::<Vec<_>>().join(",\n")
}

fn line(key: ApiKey, offered: Option<&RangeInclusive<i16>>) -> String {
    let name = format!("\t{}({})", key.name(), key.code());
    let Some(offered) = offered else { return format!("{name}: UNSUPPORTED") };
    let ours = key.versions();
    let latest = *offered.end().min(ours.end());
    let usable = match () {
        () if latest >= *offered.start().max(ours.start()) => format!("usable: {latest}"),
        () if offered.end() < ours.start() => "unusable: node too old".to_owned(),
        () => "unusable: node too new".to_owned(),
    };
    format!("{name}: {} [{usable}]", shown(offered))
}

fn shown(versions: &RangeInclusive<i16>) -> String {
    let (min, max) = (versions.start(), versions.end());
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
