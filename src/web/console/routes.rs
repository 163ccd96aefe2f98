//! The calls of the pages, by name. [`super`] has the table with their fields.

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::fault::Fault;
use super::lacks::Lacks;
use super::service::Node;
use super::{
    clients, cluster as brokers, configs, counters, dead_letters, details, emptying, encoding,
    groups, keys, messages, mirrors, partition_sizes, permissions, reassignments, replay, reset,
    rights, schema_changes, schemas, sending, tenants, topics, transactions, undo,
};
use crate::local_registry::Schemas;
use vltava_client::{Cluster, events};
use vltava_protocol::principal::Principal;

/// A call of a page.
pub(super) struct Call<'a> {
    pub(super) name: &'a str,
    pub(super) body: &'a [u8],
    pub(super) node: &'a Node,
    /// The user's view of the schema registry; none if the cluster has no registry.
    pub(super) schemas: Option<&'a Schemas>,
    pub(super) user: &'a Principal,
}

impl Call<'_> {
    fn registry(&self) -> Result<&Schemas, Fault> {
        self.schemas.ok_or_else(|| Fault::unknown("This cluster has no schema registry."))
    }
}

/// Answers a call with the rights of the user that `cluster` acts for.
pub(super) async fn answer(
    call: &Call<'_>,
    cluster: &mut Cluster,
    lacks: &mut Lacks,
) -> Result<Value, Fault> {
    look(call, cluster, lacks).await.map_err(|fault| {
        match needed_permission(call.name, fault.code) {
            Some(permission) => {
                fault.followed_by(&format!("This needs the permission {permission}."))
            }
            None => fault,
        }
    })
}

/// Answers the calls that change nothing, and passes the others on.
async fn look(call: &Call<'_>, cluster: &mut Cluster, lacks: &mut Lacks) -> Result<Value, Fault> {
    let Call { name, body, node, .. } = *call;
    match name {
        // The cluster.
        "cluster" => brokers::describe(cluster, node, lacks).await,
        "disks" => brokers::disks(cluster, lacks).await,
        "troubles" => brokers::problems(cluster).await,
        "health" => brokers::health(cluster).await,
        "load" => node.load.points(cluster, &node.clock).await,
        "reassignments" => reassignments::list(cluster, lacks).await,
        "healer" => brokers::healer(cluster, lacks).await,
        "events" => Ok(events::json(&events::read(cluster, &read(body)?).await?)),
        "actors" => brokers::actors(cluster, node).await,

        // Topics and their settings.
        "topics" => topics::list(cluster).await,
        "topic" => topics::describe(cluster, &read(body)?, lacks).await,
        "topic-details" => details::topic_details(cluster, &read(body)?, lacks).await,
        "topic-usage" => topics::usage(cluster, &read(body)?, lacks).await,
        "undo-window" => details::undo_window(cluster).await,
        "configs" => configs::describe(cluster, &read(body)?).await,
        "amounts" => configs::amounts(read(body)?),

        // Records and dead letters.
        "messages" => messages::search(cluster, read(body)?, call.schemas, lacks).await,
        "message" => messages::whole(cluster, &read(body)?, call.schemas).await,
        "message-schemas" => encoding::offered(cluster, read(body)?, call.schemas).await,
        "message-sample" => encoding::sample(call.registry()?, read(body)?).await,
        "replay-plan" => replay::plan(cluster, &read(body)?).await,
        "dead-letter-queues" => dead_letters::queues(cluster, node).await,
        "dead-letter-spans" => dead_letters::spans(cluster, &read(body)?).await,

        // What makes a partition large.
        "partition-sizes" => partition_sizes::list(cluster, &read(body)?, lacks).await,
        "keys" => keys::begin(call, cluster, &read(body)?).await,
        "keys-step" => keys::step(call, cluster, read(body)?).await,
        "keys-stop" => Ok(keys::stop(call, &read(body)?)),

        // The schema registry.
        "schemas" => schemas::list(call.schemas).await,
        "subject" => schemas::subject(call.registry()?, read(body)?, lacks).await,
        "schema" => schemas::version(call.registry()?, read(body)?).await,
        "schema-owners" => schemas::owners(call.registry()?, read(body)?).await,
        "masks" => schemas::masks(call.schemas, read(body)?).await,
        "schema-check" => schemas::check(call.registry()?, read(body)?).await,

        // Groups, and the plots.
        "groups" => groups::list(cluster, lacks).await,
        "group" => groups::describe(cluster, &read(body)?, lacks).await,
        "group-why" => groups::explain(cluster, &read(body)?).await,
        "group-details" => details::group_details(cluster, &read(body)?, lacks).await,
        "group-reset" => reset::preview(cluster, &read(body)?, lacks).await,
        // `history` needs the user's counters too: they decide which part of the history the user
        // may see. The caller then makes the points of the plot.
        "counters" | "history" => counters::count(cluster, lacks).await,

        // Rights, tenants and quotas.
        "acls" => rights::acls(cluster, node).await,
        "permissions" => permissions::describe(cluster, &read(body)?, node).await,
        "users" => rights::users(cluster).await,
        "tenants" => tenants::list(cluster, lacks).await,
        "quotas" => tenants::quotas(cluster).await,

        "tables" => Ok(json!({"tables": vltava_client::tables::list(cluster).await?})),
        "captures" => Ok(json!({"captures": vltava_client::captures::list(cluster).await?})),
        "clients" => clients::list(cluster, read(body)?, lacks).await,
        "transactions" => transactions::list(cluster, node.clock.now(), lacks).await,
        "acts" => undo::list(cluster, lacks).await,
        "mirrors" => mirrors::list(cluster).await,

        _ => Box::pin(change(call, cluster)).await,
    }
}

/// Answers the calls that change something.
async fn change(call: &Call<'_>, cluster: &mut Cluster) -> Result<Value, Fault> {
    let Call { name, body, .. } = *call;
    let now = call.node.clock.now();
    match name {
        "topic-create" => topics::create(cluster, read(body)?).await,
        "topic-delete" => topics::delete(cluster, &read(body)?).await,
        "topic-extend" => topics::extend(cluster, read(body)?).await,
        "topic-empty" => emptying::empty(cluster, &read(body)?).await,
        "configs-alter" => configs::alter(cluster, read(body)?).await,

        "message-send" => sending::send(cluster, read(body)?, call.schemas, now).await,
        "message-send-again" => sending::send_again(cluster, &read(body)?, now).await,
        "replay-steps" => replay::steps(cluster, read(body)?, call.schemas, &call.node.clock).await,
        "dead-letter-step" => dead_letters::step(cluster, read(body)?, call.schemas, now).await,

        "schema-register" => schema_changes::register(call.registry()?, read(body)?).await,
        "schema-delete" => schema_changes::delete(call.registry()?, read(body)?).await,
        "schema-configure" => schema_changes::configure(call.registry()?, read(body)?).await,

        "group-commit" => reset::commit(cluster, &read(body)?).await,
        "group-delete" => groups::delete(cluster, &read(body)?).await,

        "acl-create" => rights::create_acl(cluster, &read(body)?).await,
        "acl-delete" => rights::delete_acl(cluster, &read(body)?).await,
        "acl-preset" => rights::grant_preset(cluster, &read(body)?).await,
        "user-set" => rights::set_user(cluster, read(body)?).await,
        "user-delete" => rights::delete_user(cluster, read(body)?, call.user).await,
        "quota-alter" => tenants::alter_quota(cluster, read(body)?).await,

        "transaction-abort" => transactions::abort(cluster, &read(body)?, now).await,
        "transaction-end" => transactions::end(cluster, &read(body)?, now).await,
        "act-undo" => undo::undo(cluster, &read(body)?).await,
        "mirror-change" => mirrors::change(cluster, &read(body)?).await,

        _ => Err(Fault::unknown(format!("There is no call {name:?}."))),
    }
}

/// The permission that the call `name` needs on the resource that the error `code` is about. Kafka's
/// errors name only the type of the resource.
fn needed_permission(name: &str, code: &str) -> Option<String> {
    let resource = code.strip_suffix("_AUTHORIZATION_FAILED")?;
    let operation = match (resource, name) {
        // The calls for these have their own words, or need several permissions.
        (_, "actors" | "acts" | "act-undo" | "dead-letter-step" | "mirror-change") => return None,
        (_, "replay-plan" | "replay-steps") => return None,
        ("TOPIC", "topic-create") => "Create",
        (_, "topic-delete" | "topic-empty" | "group-delete") => "Delete",
        ("TOPIC", "messages" | "message") | (_, "group-commit") => "Read",
        ("TOPIC", "message-send") | ("TRANSACTIONAL_ID", "transaction-end") => "Write",
        ("TOPIC", "keys" | "keys-step") => "Read",
        ("TOPIC", "message-send-again") => "Read and Write",
        ("TOPIC", "topic-extend")
        | ("CLUSTER", "acl-create" | "acl-delete" | "acl-preset" | "user-set" | "user-delete")
        | ("CLUSTER", "transaction-abort") => "Alter",
        (_, "configs" | "quotas") => "DescribeConfigs",
        (_, "configs-alter" | "quota-alter") => "AlterConfigs",
        ("TOPIC", "transactions" | "transaction-abort" | "transaction-end") => "Read",
        _ => "Describe",
    };
    Some(format!("{operation} on the {}", resource.to_lowercase().replace('_', " ")))
}

/// The body size limit of a call. A call that produces a record may have a few MB.
pub(super) fn bytes_max(name: &str) -> usize {
    match name {
        "message-send" | "schema-check" | "schema-register" | "topic-create" | "configs-alter"
        | "amounts" | "group-commit" => 8 << 20,
        "topic-empty" | "act-undo" | "replay-steps" => 512 << 10,
        _ => 64 << 10,
    }
}

/// The bytes of memory that the call `name` may need besides those for its body.
pub(super) fn memory(name: &str) -> usize {
    match name {
        "messages" | "message" | "schemas" | "schema" | "schema-check" | "permissions" | "acts"
        | "act-undo" | "masks" | "message-send" | "message-send-again" | "message-schemas"
        | "message-sample" | "clients" | "tables" | "events" | "group-why" | "reassignments"
        | "dead-letter-step" | "captures" | "group-reset" => 24 << 20,
        "keys" | "keys-step" | "topic-usage" => 24 << 20,
        "replay-steps" => 32 << 20,
        _ => 2 << 20,
    }
}

pub(super) fn read<T: DeserializeOwned>(body: &[u8]) -> Result<T, Fault> {
    serde_json::from_slice(body).map_err(|error| Fault::wrong(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_the_permission() {
        for (name, code, permission) in [
            ("topic-delete", "TOPIC_AUTHORIZATION_FAILED", Some("Delete on the topic")),
            ("configs-alter", "CLUSTER_AUTHORIZATION_FAILED", Some("AlterConfigs on the cluster")),
            ("group", "GROUP_AUTHORIZATION_FAILED", Some("Describe on the group")),
            ("topic-delete", "TIMEOUT", None),
        ] {
            assert_eq!(needed_permission(name, code).as_deref(), permission);
        }
    }
}
