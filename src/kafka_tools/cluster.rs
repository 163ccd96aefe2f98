//! `kafka-cluster`: prints the cluster id, lists the nodes and their APIs, and unregisters nodes, with Kafka's options,
//! output and exit codes.

use super::broker_api_versions;
use vltava_client::admin::Checked;
use vltava_client::{ClientError, Cluster};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::NodeId;
use vltava_protocol::wire::messages::describe_cluster::DescribeClusterBroker;
use vltava_protocol::wire::messages::unregister_broker::UnregisterBrokerRequest;
use vltava_protocol::wire::messages::unregister_controller::UnregisterControllerRequest;
use vltava_tools::argparse::Parsed;
use vltava_tools::help::commands::cluster::CLUSTER;
use vltava_tools::options::Exception;
use vltava_tools::{say, tool};

/// Runs the tool and returns the exit code. `--help` is a failure, as in Kafka.
pub(crate) fn run(args: &[String]) -> i32 {
    let parsed = CLUSTER.parse(args).and_then(|parsed| {
        let id = CLUSTER.number::<NodeId>(&parsed, "id")?;
        Ok((parsed, id))
    });
    match parsed {
        Ok((parsed, id)) => match execute(&parsed, id) {
            Ok(()) => 0,
            Err(thrown) => thrown.report(),
        },
        Err(stop) => stop.report(1),
    }
}

/// Runs the subcommand. `id` is the node to unregister.
fn execute(parsed: &Parsed, id: Option<NodeId>) -> Result<(), Exception> {
    let mut file = parsed.value("command-config");
    if let Some(old) = parsed.value("config") {
        say(
            "Option --config has been deprecated and will be removed in a future version. Use --command-config instead.\n",
        );
        file = Some(old);
    }

    let mut cluster = tool::cluster_of(parsed, file)?;
    tool::run(async {
        match parsed.command {
            "cluster-id" => cluster_id(&mut cluster, parsed).await,
            "unregister" => unregister(&mut cluster, id.unwrap_or_default()).await,
            "unregister-controller" => {
                unregister_controller(&mut cluster, id.unwrap_or_default()).await
            }
            "api-versions" => {
                broker_api_versions::print(&mut cluster, parsed.has("bootstrap-controller")).await
            }
            _ => list_endpoints(&mut cluster, parsed).await,
        }
    })
}

async fn cluster_id(cluster: &mut Cluster, parsed: &Parsed) -> Result<(), Exception> {
    let described = cluster.describe(parsed.has("bootstrap-controller"), false).await?;
    say(&format!("Cluster ID: {}\n", described.cluster_id));
    Ok(())
}

async fn unregister(cluster: &mut Cluster, broker_id: NodeId) -> Result<(), Exception> {
    let request = UnregisterBrokerRequest { broker_id, ..Default::default() };
    let outcome = cluster.ask(&request).await?.checked().map(drop);
    report_unregistration("Broker", "broker", broker_id, outcome)
}

async fn unregister_controller(
    cluster: &mut Cluster,
    controller_id: NodeId,
) -> Result<(), Exception> {
    let request = UnregisterControllerRequest { controller_id, ..Default::default() };
    report_unregistration(
        "Controller",
        "controller",
        controller_id,
        cluster.call(&request).await.map(drop),
    )
}

/// Prints whether the node was unregistered. A cluster without the API is not a failure. `name` and
/// `kind` are the kind of node, with and without a capital.
fn report_unregistration(
    name: &str,
    kind: &str,
    id: NodeId,
    outcome: Result<(), ClientError>,
) -> Result<(), Exception> {
    match outcome {
        Ok(()) => {
            say(&format!("{name} {id} is no longer registered.\n"));
            Ok(())
        }
        Err(error) if error.code() == Some(ErrorCode::UnsupportedVersion) => {
            say(&format!("The target cluster does not support the {kind} unregistration API.\n"));
            Ok(())
        }
        Err(error) => {
            vltava_tools::output::begin_error("ERROR ");
            Err(error.into())
        }
    }
}

async fn list_endpoints(cluster: &mut Cluster, parsed: &Parsed) -> Result<(), Exception> {
    let controllers = parsed.has("bootstrap-controller");
    let fenced = parsed.has("include-fenced-brokers");
    if controllers && fenced {
        return Err(Exception::plain(
            "The option --include-fenced-brokers is only supported with --bootstrap-server option",
        ));
    }
    let described = cluster.describe(controllers, fenced).await?;
    say(&table(&described.brokers, controllers));
    Ok(())
}

/// The table of `list-endpoints`. That of controllers has no column `STATE`.
fn table(nodes: &[DescribeClusterBroker], controllers: bool) -> String {
    let host_width = nodes.iter().map(|node| node.host.len()).max().unwrap_or(100);
    let racks = nodes.iter().filter_map(|node| node.rack.as_ref());
    let rack_width = racks.map(String::len).max().unwrap_or(10);
    let row = |cells: [&str; 6]| {
        let [id, name, port, rack_name, state, kind] = cells;
        let state = if controllers { String::new() } else { format!("{state:<10} ") };
        format!(
            "{id:<10} {name:<host_width$} {port:<10} {rack_name:<rack_width$} {state}{kind:<15}\n"
        )
    };

    let mut text = row(["ID", "HOST", "PORT", "RACK", "STATE", "ENDPOINT_TYPE"]);
    for node in nodes {
        let id = node.broker_id.to_string();
        let port = node.port.to_string();
        let state = if node.is_fenced { "fenced" } else { "unfenced" };
        let kind = if controllers { "controller" } else { "broker" };
        let rack = node.rack.as_deref().unwrap_or("null");
        text.push_str(&row([&id, &node.host, &port, rack, state, kind]));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_printed_as_tables() {
        let node = DescribeClusterBroker {
            broker_id: 1,
            host: "127.0.0.1".to_owned(),
            port: 9092,
            ..Default::default()
        };
        let lines = table(std::slice::from_ref(&node), false);
        assert_eq!(
            lines.lines().nth(1),
            Some("1          127.0.0.1 9092       null       unfenced   broker         ")
        );
        assert_eq!(
            table(&[node], true).lines().next(),
            Some("ID         HOST      PORT       RACK       ENDPOINT_TYPE  ")
        );
    }
}
