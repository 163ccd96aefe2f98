//! The findings of a switch's plan that are about the source's clients: whether they can log in at the
//! destination ("this cluster"), reach it, and go on there with their transactions and groups.

use std::collections::BTreeSet;

use crate::command::Failure;
use crate::link;
use crate::takeover::check::report::{Findings, list_some};
use vltava_client::admin::groups;
use vltava_client::admin::settings::{self, GROUP, Scope};
use vltava_client::admin::transactions::find_by_producer_ids;
use vltava_client::mirrors::questions::{self, ask_all};
use vltava_client::offsets::committed;
use vltava_client::{ClientError, Cluster};
use vltava_config::describe::ConfigSource;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::mirrors::answers::BrokersAnswer;
use vltava_protocol::mirrors::questions::{AdmitsQuestion, BrokersQuestion, LoginsQuestion};
use vltava_protocol::mirrors::switch::Terms;

/// Adds the reasons why the source's clients could not go on at the destination.
pub(super) async fn judge_clients(
    findings: &mut Findings,
    source: &mut Cluster,
    destination: &mut Cluster,
    terms: &Terms,
) -> Result<(), Failure> {
    // Ask the source how its connected clients have logged in, and the destination whether it would
    // admit them. The clients of `--keep-listener` are not redirected.
    let at_source = ask_all(source, &LoginsQuestion).await;
    let mut logins = at_source.joined.logins;
    logins.retain(|login| !terms.kept_listeners.contains(&login.listener));
    let used_listeners = logins.iter().map(|login| login.listener.clone()).collect();
    judge_addresses(findings, source, destination, &used_listeners).await?;
    let at_destination = ask_all(destination, &AdmitsQuestion(logins)).await;
    for error in at_source.errors.into_iter().chain(at_destination.errors) {
        findings.obstacle(
            "clients",
            "a broker",
            format!("it does not tell about its clients: {error}"),
            "see vltava cluster status",
        );
    }
    for why in at_destination.joined.refusals {
        findings.obstacle(
            "clients",
            "a connected client",
            why,
            "add what is missing, or stop the client: vltava clients shows it",
        );
    }

    // Transactional producers move with their producer ids. Find the ids that belong to different
    // transactional ids in the two clusters. The empty list asks for all producer ids.
    let source_producers = find_by_producer_ids(source, Vec::new()).await?;
    let destination_producers = find_by_producer_ids(destination, Vec::new()).await?;
    let mut colliding = Vec::new();
    for (producer_id, (_, at_destination)) in &destination_producers {
        if let Some((_, at_source)) = source_producers.get(producer_id)
            && at_source.transactional_id != at_destination.transactional_id
        {
            colliding.push(&at_destination.transactional_id);
        }
    }
    let colliding_ids = list_some(colliding);
    if !colliding_ids.is_empty() {
        let cause = "these transactional ids are older than the link, and share their producer ids with some of the source";
        findings.obstacle(
            "clients",
            colliding_ids,
            cause,
            "restart their producers here, or run vltava transactions forceTerminateTransaction",
        );
    }

    if terms.moves_schemas {
        let cause = "HTTP is not sent on: the source's registry still serves schemas, but registers no new ones";
        findings.difference(
            "clients",
            "clients of the schema registry",
            cause,
            "register new schemas at this cluster's address",
        );
    }
    Ok(())
}

/// Adds an obstacle for each address that both clusters advertise on one of the `used_listeners`,
/// as equal releases in two Kubernetes clusters do. A client that is sent there comes back.
async fn judge_addresses(
    findings: &mut Findings,
    source: &mut Cluster,
    destination: &mut Cluster,
    used_listeners: &BTreeSet<String>,
) -> Result<(), Failure> {
    let at_source = questions::ask(source, &BrokersQuestion).await.map_err(link::at_source)?;
    let at_destination = questions::ask(destination, &BrokersQuestion).await?;
    let shared = shared_addresses(&at_source, &at_destination, used_listeners);
    if !shared.is_empty() {
        findings.obstacle(
            "clients",
            list_some(shared),
            "both clusters advertise this address, so clients that are sent on would not arrive here",
            "give this cluster other advertised.listeners, or see --keep-listener",
        );
    }
    Ok(())
}

/// The addresses that brokers of both clusters advertise on the same one of `listeners`.
fn shared_addresses(
    source: &BrokersAnswer,
    destination: &BrokersAnswer,
    listeners: &BTreeSet<String>,
) -> BTreeSet<String> {
    let mut shared = BTreeSet::new();
    for listener in listeners {
        let Some(at_source) = source.endpoints.get(listener) else { continue };
        let Some(at_destination) = destination.endpoints.get(listener) else { continue };
        for address @ (host, port) in at_source.values() {
            if at_destination.values().any(|other| other == address) {
                shared.insert(format!("{host}:{port}"));
            }
        }
    }
    shared
}

/// Names the consumer groups whose members have partitions of the sorted `topics` without a committed
/// offset. A member joins anew after the switch, and then has only `auto.offset.reset` to find its
/// position there. That is an obstacle, unless the group is among the `ignored`.
///
/// The switch cannot commit a position for it, because the broker does not know how far the member
/// has processed the records.
pub(super) async fn judge_members(
    findings: &mut Findings,
    source: &mut Cluster,
    topics: &[String],
    ignored: &[String],
) -> Result<(), ClientError> {
    let mut uncommitted = Vec::new();
    for listed in groups::every_group(source).await? {
        if listed.protocol_type != "consumer" || listed.group_state == "Empty" {
            continue;
        }
        let group = match groups::describe_group(source, &listed.group_id).await {
            // The group has been deleted since it was listed.
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => continue,
            described => described?,
        };

        let offsets = committed(source, &group.name, None).await?;
        let mut assigned = group.members.iter().flat_map(groups::Member::partitions);
        let lacks_offset = assigned.any(|partition| {
            topics.binary_search(&partition.topic).is_ok() && !offsets.contains_key(&partition)
        });
        if lacks_offset {
            uncommitted.push(group.name);
        }
    }

    let (accepted, refused): (Vec<_>, Vec<_>) =
        uncommitted.into_iter().partition(|group| ignored.contains(group));
    let cause = "their members have partitions without a committed offset: with auto.offset.reset=latest they skip \
                 the records that arrive while they join again";
    if !refused.is_empty() {
        let next = "let them commit for all their partitions; --ignore-group accepts a group that resets to earliest, \
                    or may skip records";
        findings.obstacle("offsets", list_some(refused), cause, next);
    }
    if !accepted.is_empty() {
        findings.difference(
            "offsets",
            list_some(accepted),
            cause,
            "pause the producers for the switch",
        );
    }
    Ok(())
}

/// Adds an obstacle for each setting of a group that only the source has. No link copies these
/// settings, and without them a share group could skip records, or get aborted ones.
pub(super) async fn judge_group_settings(
    findings: &mut Findings,
    source: &mut Cluster,
    destination: &mut Cluster,
) -> Result<(), Failure> {
    for group in settings::resources(source, GROUP).await.map_err(link::at_source)? {
        let at_source =
            settings::describe(source, GROUP, &group, Scope::All).await.map_err(link::at_source)?;
        let at_destination = settings::describe(destination, GROUP, &group, Scope::All).await?;

        // Keep only what is set for the group itself, and not the brokers' defaults.
        let group_settings = at_source
            .into_iter()
            .filter(|config| config.config_source == ConfigSource::Group.code());
        for setting in group_settings {
            let is_in_both = at_destination
                .iter()
                .any(|config| config.name == setting.name && config.value == setting.value);
            if !is_in_both {
                let cause = format!(
                    "only the source has {}={}",
                    setting.name,
                    setting.value.unwrap_or_default()
                );
                findings.obstacle(
                    "groups",
                    &group,
                    cause,
                    "set it here too, with vltava configs --alter --group",
                );
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_of_both_clusters_counts_only_on_a_listener_that_clients_use() {
        let brokers = |external: &str| {
            let listener =
                |name: &str, host: &str| (name.to_owned(), [(1, (host.to_owned(), 9092))].into());
            let endpoints =
                [listener("INTERNAL", "vltava-0"), listener("EXTERNAL", external)].into();
            BrokersAnswer { endpoints, ..BrokersAnswer::default() }
        };
        let shared = |listener: &str| {
            shared_addresses(&brokers("east"), &brokers("west"), &[listener.to_owned()].into())
        };

        assert!(shared("EXTERNAL").is_empty());
        assert_eq!(shared("INTERNAL"), ["vltava-0:9092".to_owned()].into());
    }
}
