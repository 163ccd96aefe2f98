//! `kafka-client-metrics`: manages subscriptions to clients' metrics (KIP-714), with Kafka's options, output and exit
//! codes.

use vltava_client::Cluster;
use vltava_client::admin::settings::{self, CLIENT_METRICS, Scope, Setting};
use vltava_protocol::java;
use vltava_protocol::text::OnOneLine;
use vltava_protocol::types::Uuid;
use vltava_protocol::wire::messages::incremental_alter_configs::AlterableConfig;
use vltava_tools::help::commands;
use vltava_tools::options::{Exception, Given, Stop, Usage};
use vltava_tools::{say, say_line, tool};

const USAGE: Usage = Usage::new(&commands::cluster::CLIENT_METRICS);
/// Each command-line option with the subscription setting that it sets, in the order of Java's hash map.
const SETTINGS: [(&str, &str); 3] =
    [("interval", "interval.ms"), ("match", "match"), ("metrics", "metrics")];

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    let given = match options(args) {
        Ok(given) => given,
        Err(stop) => return tool::stopped(stop, &USAGE),
    };
    let work = async {
        let mut cluster = tool::admin_cluster(&given, "bootstrap-server")?;
        if given.has("alter") {
            alter(&mut cluster, &given).await
        } else if given.has("describe") {
            describe(&mut cluster, &given).await
        } else if given.has("delete") {
            delete(&mut cluster, &given).await
        } else {
            list(&mut cluster).await
        }
    };
    let done = tool::run(work).inspect_err(|thrown| thrown.copy_for_kafka("client metrics"));
    done.map_or_else(|thrown| thrown.report(), |()| 0)
}

fn options(args: &[String]) -> Result<Given, Stop> {
    let given = USAGE.parse_some(args)?;
    given.action(
        &["alter", "delete", "describe", "list"],
        "--alter, --delete, --describe or --list.",
    )?;
    let others = ["generate-name", "interval", "match", "metrics"];
    given.exclude("delete", &others)?;
    given.exclude("describe", &others)?;
    given.exclude("list", &["name", "generate-name", "interval", "match", "metrics"])?;

    if given.has("alter") && given.has("name") == given.has("generate-name") {
        return Err(Stop::Throw(Exception::plain(
            "--alter needs either --name or --generate-name.",
        )));
    }
    if given.has("delete") && !given.has("name") {
        return Err(Stop::Throw(Exception::plain("--delete needs --name.")));
    }
    Ok(given)
}

/// Sets the settings that the options give, in the named subscription or in one with a random name.
async fn alter(cluster: &mut Cluster, given: &Given) -> Result<(), Exception> {
    let name = match given.value("name")? {
        Some(name) => name.to_owned(),
        None => Uuid::random().to_string(),
    };
    let mut configs = Vec::new();
    for (option, setting) in SETTINGS {
        if given.has(option) {
            let values: Vec<_> =
                given.values(option).into_iter().flat_map(|list| java::tokens(list, ',')).collect();
            configs.push(change(setting, &values.join(",")));
        }
    }
    settings::alter(cluster, settings::change_by(CLIENT_METRICS, &name, configs)).await?;
    say_line(&format!("Altered client metrics config for {name}."));
    Ok(())
}

/// Builds the config operation that sets `name` to `value`, or deletes the setting if `value` is empty.
fn change(name: &str, value: &str) -> AlterableConfig {
    settings::operation(name, Some(value.to_owned()), value.is_empty())
}

/// Deletes a subscription by deleting all of its settings.
async fn delete(cluster: &mut Cluster, given: &Given) -> Result<(), Exception> {
    let name = given.value("name")?.unwrap_or_default().to_owned();
    let current = settings_of(cluster, &name).await?;
    let configs = current.iter().map(|config| change(&config.name, ""));
    settings::alter(cluster, settings::change_by(CLIENT_METRICS, &name, configs)).await?;
    say_line(&format!("Deleted client metrics config for {name}."));
    Ok(())
}

async fn describe(cluster: &mut Cluster, given: &Given) -> Result<(), Exception> {
    let existing = settings::resources(cluster, CLIENT_METRICS).await?;
    let wanted = match given.value("name")? {
        Some(name) if !existing.iter().any(|subscription| subscription == name) => {
            say_line(&format!(
                "The client metric resource {name} doesn't exist and doesn't have dynamic config."
            ));
            return Ok(());
        }
        Some(name) => vec![name.to_owned()],
        None => existing,
    };

    for name in wanted {
        let mut text = format!("Client metrics configs for {} are:\n", OnOneLine(&name));
        for config in settings_of(cluster, &name).await? {
            let value = config.value.unwrap_or_else(|| "null".to_owned());
            text.push_str(&format!("  {}={}\n", config.name, OnOneLine(&value)));
        }
        say(&text);
    }
    Ok(())
}

async fn list(cluster: &mut Cluster) -> Result<(), Exception> {
    let names = settings::resources(cluster, CLIENT_METRICS).await?;
    let lines = Vec::from_iter(names.iter().map(|name| OnOneLine(name).to_string()));
    say(&format!("{}\n", lines.join("\n")));
    Ok(())
}

async fn settings_of(cluster: &mut Cluster, name: &str) -> Result<Vec<Setting>, Exception> {
    let mut configs = settings::describe(cluster, CLIENT_METRICS, name, Scope::All).await?;
    configs.sort_by(|left, right| left.name.cmp(&right.name));
    Ok(configs)
}
