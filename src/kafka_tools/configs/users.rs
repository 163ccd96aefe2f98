//! Quotas of users, clients and addresses (KIP-546), and SCRAM credentials of users (KIP-554).

use serde_json::{Map, Value, json};

use super::options::{Kind, Options};
use crate::hash_order;
use vltava_client::admin::quotas::{self, Quota};
use vltava_client::admin::users;
use vltava_client::{ClientError, Cluster};
use vltava_config::java_double;
use vltava_network::sasl::scram::Mechanism;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::java;
use vltava_protocol::principal::user_name;
use vltava_protocol::wire::messages::describe_client_quotas::{
    ComponentData, DescribeClientQuotasRequest,
};
use vltava_protocol::wire::messages::describe_user_scram_credentials::{
    DescribeUserScramCredentialsRequest, UserName,
};
use vltava_quotas::keys;
use vltava_tools::options::Exception;
use vltava_tools::say_line;
use vltava_tools::tool::{self, Properties};

/// The match types of DescribeClientQuotas.
const MATCH_EXACT: i8 = 0;
const MATCH_DEFAULT: i8 = 1;
const MATCH_ANY: i8 = 2;

/// The default number of iterations for hashing a password.
const ITERATIONS: i32 = 4096;

/// Takes a user that is named as lists show it, `User:alice`, for the user `alice`, whose quotas and
/// credentials go by that name. What is already stored under the long name can still be shown and deleted.
pub(super) async fn resolve_user(cluster: &mut Cluster, options: &mut Options) {
    let Some(at) = options.entities.iter().position(|(kind, _)| *kind == Kind::Users) else {
        return;
    };
    let Some(typed) = options.entities[at].1.clone() else { return };
    let name = user_name(&typed);
    if name == typed {
        return;
    }

    let adds = options.given.has("add-config") || options.given.has("add-config-file");
    if !adds && is_stored(cluster, options, &typed).await {
        return;
    }
    options.entities[at].1 = Some(name.to_owned());
    options.entity.clone_from(&options.entities[0].1);
}

/// Whether the entities of `options` have quotas, or `user` has credentials. A failure counts as no:
/// the command's own request reports it.
async fn is_stored(cluster: &mut Cluster, options: &Options, user: &str) -> bool {
    if fetch_quotas(cluster, options).await.is_ok_and(|quotas| !quotas.is_empty()) {
        return true;
    }
    let users = vec![UserName { name: user.to_owned(), ..Default::default() }];
    let request = DescribeUserScramCredentialsRequest { users: Some(users), ..Default::default() };
    let answer = cluster.call(&request).await;
    answer.is_ok_and(|answer| answer.results.iter().any(|it| !it.credential_infos.is_empty()))
}

/// Sets the keys `added` and removes the keys `deleted`, which are either quotas or SCRAM
/// credentials.
pub(super) async fn alter(
    cluster: &mut Cluster,
    options: &Options,
    added: &Properties,
    deleted: &[String],
) -> Result<(), Exception> {
    check_keys(options, added, deleted)?;
    let mut names = added.iter().map(|(name, _)| name).chain(deleted);
    let is_address = options.kind == Kind::Ips;
    if is_address || names.any(|name| keys::names(is_address).any(|quota| quota == name)) {
        return alter_quotas(cluster, options, added, deleted).await;
    }
    let user = options.entity.clone().unwrap_or_default();
    alter_credentials(cluster, &user, added, deleted).await
}

/// Refuses the keys in `added` and `deleted` that the entities cannot have: an IP address has only
/// a quota of connections, a client has quotas, and a user also has SCRAM credentials. The checks
/// come in Kafka's order, so that the same error wins.
fn check_keys(options: &Options, added: &Properties, deleted: &[String]) -> Result<(), Exception> {
    let is_address = options.kind == Kind::Ips;
    // The quotas of addresses differ from those of users and clients. A credential's key is the
    // name of its mechanism, such as `SCRAM-SHA-256`.
    let is_quota = |key: &str| keys::names(is_address).any(|quota| quota == key);
    let is_scram = |key: &str| Mechanism::from_name(key).is_some();
    let added: Vec<&str> = added.iter().map(|(name, _)| name.as_str()).collect();
    let deleted: Vec<&str> = deleted.iter().map(String::as_str).collect();
    let all_keys = || added.iter().chain(&deleted).copied();

    if is_address {
        let unknown: Vec<&str> = all_keys().filter(|key| !is_quota(key)).collect();
        if unknown.is_empty() {
            return Ok(());
        }
        return Err(Exception::plain(format!(
            "An address takes only connection_creation_rate, not {}",
            unknown.join(", ")
        )));
    }

    // Only a user on its own can have credentials: not a client, and not a user together with a
    // client.
    let with_client = options.kind == Kind::Clients || options.entities.len() == 2;
    let (what, whose) =
        if with_client { ("quota", "clients") } else { ("quota and SCRAM credential", "users") };
    let is_allowed = |key: &str| is_quota(key) || (!with_client && is_scram(key));
    for (names, verb) in [(&added, "added"), (&deleted, "deleted")] {
        let unknown: Vec<&str> = names.iter().copied().filter(|key| !is_allowed(key)).collect();
        if !unknown.is_empty() {
            return Err(Exception::plain(format!(
                "Only {what} configs can be {verb} for '{whose}' using --bootstrap-server. Unexpected config names: {}",
                unknown.join(",")
            )));
        }
    }

    // The remaining rules are for credentials.
    if with_client || !all_keys().any(is_scram) {
        return Ok(());
    }
    let is_default_user = options.entities.iter().any(|(_, name)| name.as_deref() == Some(""));
    if is_default_user {
        return Err(Exception::plain(
            "A SCRAM credential belongs to one user, and cannot be a default.",
        ));
    }
    if all_keys().any(is_quota) {
        return Err(Exception::plain("Change quotas and SCRAM credentials in separate commands."));
    }
    Ok(())
}

/// The entity type in the protocol.
fn entity_type(kind: Kind) -> &'static str {
    match kind {
        Kind::Users => keys::USER,
        Kind::Clients => keys::CLIENT_ID,
        _ => keys::IP,
    }
}

/// Sets the quotas `added` and removes the quotas `deleted`, in one request.
async fn alter_quotas(
    cluster: &mut Cluster,
    options: &Options,
    added: &Properties,
    deleted: &[String],
) -> Result<(), Exception> {
    let entries = fetch_quotas(cluster, options).await?;
    let current = entries.first().map_or(&[][..], |entry| &entry.values);
    // Deleting a key that is not set is an error, reported before anything changes.
    let unset: Vec<&str> = deleted
        .iter()
        .filter(|key| !current.iter().any(|(name, _)| name == *key))
        .map(String::as_str)
        .collect();
    if !unset.is_empty() {
        let names = unset.join(",");
        return Err(Exception::plain(format!("Invalid config(s): {names}")));
    }

    let mut values = Vec::new();
    for (key, text) in added {
        let value = java::parse_double(text).ok_or_else(|| {
            Exception::plain(format!("Cannot parse quota configuration value for {key}: {text}"))
        })?;
        values.push((key.clone(), Some(value)));
    }
    for key in deleted {
        values.push((key.clone(), None));
    }

    // In the request, a quota without a value is removed, and an entity without a name is the
    // default.
    let entity = options
        .entities
        .iter()
        .map(|(kind, name)| {
            (entity_type(*kind).to_owned(), name.clone().filter(|name| !name.is_empty()))
        })
        .collect();
    let quota = Quota { entity, values };
    cluster.call(&quotas::alter_request([quota])).await.map(drop).map_err(Exception::from)
}

async fn alter_credentials(
    cluster: &mut Cluster,
    user: &str,
    added: &Properties,
    deleted: &[String],
) -> Result<(), Exception> {
    let deleted: Vec<_> = deleted.iter().filter_map(|name| Mechanism::from_name(name)).collect();
    let mut set = Vec::new();
    for (name, text) in added {
        if let Some(mechanism) = Mechanism::from_name(name) {
            set.push(parse_credential(mechanism, text)?);
        }
    }
    users::alter(cluster, user, &deleted, &set).await.map_err(Exception::from)
}

/// Parses `[iterations=N,]password=P` into the mechanism, the password and the iterations.
fn parse_credential(mechanism: Mechanism, text: &str) -> Result<(Mechanism, &str, i32), Exception> {
    let name = mechanism.name();
    let parsed = match text.strip_prefix("iterations=") {
        Some(rest) => rest.split_once(",password="),
        // Without `iterations=`, -1 stands for the default.
        None => text.strip_prefix("password=").map(|password| ("-1", password)),
    };
    let is_number = |text: &str| {
        text.strip_prefix('-').unwrap_or(text).chars().all(|digit| digit.is_ascii_digit())
    };
    let Some((iterations, password)) = parsed.filter(|(iterations, _)| is_number(iterations))
    else {
        let name = name.replace('-', "_");
        // The text is not repeated: it is most likely a password.
        return Err(Exception::plain(format!(
            "Invalid credential property {name}: it takes [iterations=N,password=P]"
        )));
    };

    let iterations = match iterations {
        // Kafka's tool also treats an explicit -1 as the default.
        "-1" => ITERATIONS,
        text => text.parse().map_err(|_| Exception::not_a_number(text))?,
    };
    let least = mechanism.min_iterations();
    if iterations < least {
        return Err(Exception::plain(format!(
            "{name} needs at least {least} iterations, not {iterations}"
        )));
    }
    if password.is_empty() {
        let class = tool::exception_class(ErrorCode::UnacceptableCredential);
        return Err(Exception::new(&class, "Password must not be empty"));
    }
    Ok((mechanism, password, iterations))
}

/// Fetches the quotas of exactly the entities that the options name.
async fn fetch_quotas(cluster: &mut Cluster, options: &Options) -> Result<Vec<Quota>, Exception> {
    let components = options
        .entities
        .iter()
        .map(|(kind, name)| ComponentData {
            entity_type: entity_type(*kind).to_owned(),
            // An empty name is the default entity; no name matches every entity.
            match_type: match name.as_deref() {
                Some("") => MATCH_DEFAULT,
                Some(_) => MATCH_EXACT,
                None => MATCH_ANY,
            },
            r#match: name.clone().filter(|name| !name.is_empty()),
            ..Default::default()
        })
        .collect();
    let request = DescribeClientQuotasRequest { components, strict: true, ..Default::default() };
    quotas::describe(cluster, &request).await.map_err(Exception::from)
}

/// Prints the quotas of the entities, and for users also their SCRAM credentials.
pub(super) async fn describe(cluster: &mut Cluster, options: &Options) -> Result<(), Exception> {
    let mut described = options.given.has("json").then(Vec::new);
    for entry in fetch_quotas(cluster, options).await? {
        match &mut described {
            Some(entries) => entries.push(entity_json(entry.entity, entry.values)),
            None => say_line(&format_quota(entry)),
        }
    }
    let with_users = options.kind == Kind::Users && options.entities.len() == 1;
    if with_users && options.entity.as_deref() != Some("") {
        describe_credentials(cluster, options.entity.as_deref(), described.as_mut()).await?;
    }
    if let Some(entries) = described {
        tool::say_json(entries);
    }
    Ok(())
}

/// Formats quotas or credentials as JSON, in the same form as settings.
fn entity_json(
    entity: impl IntoIterator<Item = (String, Option<String>)>,
    values: impl IntoIterator<Item = (String, impl ToString)>,
) -> Value {
    let entity: Map<_, _> = entity.into_iter().map(|(kind, name)| (kind, json!(name))).collect();
    let configs =
        values.into_iter().map(|(name, value)| json!({"name": name, "value": value.to_string()}));
    json!({"entity": entity, "configs": Value::from_iter(configs)})
}

fn format_quota(entry: Quota) -> String {
    let kinds = [(keys::USER, "user-principal"), (keys::CLIENT_ID, "client-id"), (keys::IP, "ip")];
    let parts = kinds.iter().filter_map(|(kind, called)| {
        let (_, name) = entry.entity.iter().find(|(entity_type, _)| entity_type == kind)?;
        Some(match name {
            Some(name) => format!("{called} '{name}'"),
            None => format!("the default {called}"),
        })
    });
    let entity = parts.collect::<Vec<_>>().join(", ");

    let mut values = entry.values;
    let expected = values.len();
    hash_order::sort_by_text(&mut values, expected, |(key, _)| key);
    let values = values.iter().map(|(key, value)| format!("{key}={}", java_double(*value)));
    format!("Quota configs for {entity} are {}", values.collect::<Vec<_>>().join(", "))
}

/// Prints the SCRAM credentials of `user`, or of all users. With `--json`, `json_entries` is the
/// list of JSON entries that the caller prints, and they are added to that instead.
async fn describe_credentials(
    cluster: &mut Cluster,
    user: Option<&str>,
    mut json_entries: Option<&mut Vec<Value>>,
) -> Result<(), Exception> {
    let users = user
        .into_iter()
        .map(|name| UserName { name: name.to_owned(), ..Default::default() })
        .collect();
    let request = DescribeUserScramCredentialsRequest { users: Some(users), ..Default::default() };

    for result in cluster.call(&request).await.map_err(Exception::from)?.results {
        let user = &result.user;
        match ClientError::check(result.error_code, result.error_message.clone()) {
            Ok(()) => {}
            // A user without credentials may still have quotas.
            Err(error) if error.code() == Some(ErrorCode::ResourceNotFound) => continue,
            // The line below must not be mixed into JSON.
            Err(error) if json_entries.is_some() => return Err(error.into()),
            Err(error) => {
                let thrown = Exception::from(error);
                say_line(&format!(
                    "Error retrieving SCRAM credential configs for user-principal '{user}': {thrown}"
                ));
                // Kafka's tool still exits with 0 after this. Under Vltava's own conventions the
                // tool fails.
                vltava_tools::output::note_soft_failure();
                continue;
            }
        }

        let credentials = result.credential_infos.iter().map(|info| {
            let name = Mechanism::from_id(info.mechanism).map_or("UNKNOWN", Mechanism::name);
            (name.to_owned(), format!("iterations={}", info.iterations))
        });
        if let Some(entries) = &mut json_entries {
            let entity = [(keys::USER.to_owned(), Some(user.clone()))];
            entries.push(entity_json(entity, credentials));
            continue;
        }
        let credentials = credentials
            .map(|(name, value)| format!("{name}={value}"))
            .collect::<Vec<_>>()
            .join(", ");
        say_line(&format!(
            "SCRAM credential configs for user-principal '{user}' are {credentials}"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_read_as_kafka_reads_them() {
        let read = |text: &str| match parse_credential(Mechanism::Sha256, text) {
            Ok((_, _, iterations)) => iterations.to_string(),
            Err(thrown) => thrown.message,
        };
        assert_eq!(read("password=x"), "4096");
        assert_eq!(read("iterations=-1,password=x"), "4096");
        assert_eq!(read("iterations=8192,password=x,y"), "8192");
        assert_eq!(
            read("iterations=8192"),
            "Invalid credential property SCRAM_SHA_256: it takes [iterations=N,password=P]"
        );
        assert_eq!(
            read("iterations=5,password=x"),
            "SCRAM-SHA-256 needs at least 4096 iterations, not 5"
        );
    }
}
