//! Answers IncrementalAlterConfigs and DescribeConfigs for the resources of cluster mirrors (`protocol::mirrors`).
//!
//! A mirror is a read-only copy of a topic of another cluster, the *source*, which a *link*
//! describes. A *switch* moves topics and their clients to the mirroring cluster, and a *fence*
//! makes the source's topic refuse writes. A *report* is a broker's message about a mirror's state.
//!
//! | request | permissions |
//! |---|---|
//! | list, describe | DescribeConfigs on the cluster |
//! | every change, and the preview of a start | AlterConfigs on the cluster |
//! | a change of a topic | AlterConfigs on it too; Create to start it; Delete to truncate it |
//! | the fence of a topic | only AlterConfigs on it |
//! | a switch | Alter on the cluster too |
//! | a broker's report; a start on a controller's listener, which brings its own plan | ClusterAction |

use std::sync::Arc;
use std::time::Duration;

use crate::{following, link_sync, previewing, source, starting, switching};
use vltava_client::identity;
use vltava_metadata::{Image, mirrors};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::extensions::mirror_resource::{LINK, PREVIEW, REPORT, SWITCH, TOPIC};
use vltava_protocol::extensions::tag;
use vltava_protocol::json::decode;
use vltava_protocol::mirrors::link::{OWNER, is_secret};
use vltava_protocol::mirrors::{
    ACTION, SEND_ALONE, SOURCE_NAME, TOPICS_MAX, TRUNCATE, entry_of, resource_with, switch,
};
use vltava_protocol::types::host_port;
use vltava_protocol::wire::api_key::ListenerKind;
use vltava_protocol::wire::codec::UnknownTags;
use vltava_protocol::wire::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
    DescribeConfigsResponse, DescribeConfigsResult,
};
use vltava_protocol::wire::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterConfigsResourceResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};
use vltava_requests::api::context::{Call, Context};
use vltava_requests::api::{forward, permissions};

pub(super) type Entries = Vec<(String, Option<String>)>;

/// How long a node may take to say which software it runs.
const IDENTITY_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn invalid(text: &str) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, text)
}

fn refusal(resource: &AlterConfigsResource, error: &ApiError) -> AlterConfigsResourceResponse {
    AlterConfigsResourceResponse {
        error_code: error.code.code(),
        error_message: Some(error.text().to_owned()),
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.clone(),
        ..Default::default()
    }
}

/// Changes links or mirrored topics.
pub(super) async fn alter(
    call: &Call,
    mut request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let mut responses = Vec::new();
    match try_alter(call, &mut request, &mut responses).await {
        Ok(decided) => responses.extend(decided),
        Err(error) => {
            responses.extend(request.resources.iter().map(|resource| refusal(resource, &error)))
        }
    }
    IncrementalAlterConfigsResponse { responses, ..Default::default() }
}

/// Whether the resources may share a request: mirrored topics with one action and, to start mirroring, one link.
fn are_alike(resources: &[AlterConfigsResource]) -> bool {
    resources.len() <= TOPICS_MAX
        && resources.windows(2).all(|pair| {
            pair.iter().all(|resource| resource.resource_type == TOPIC)
                && [ACTION, "link"]
                    .iter()
                    .all(|name| entry_of(&pair[0], name) == entry_of(&pair[1], name))
        })
}

/// Authorizes the request's resources, plans the starts of mirrors, and forwards the request to the
/// controller. Returns the controller's responses. A resource that this broker refuses is moved
/// from `request` to `refused`.
async fn try_alter(
    call: &Call,
    request: &mut IncrementalAlterConfigsRequest,
    refused: &mut Vec<AlterConfigsResourceResponse>,
) -> Result<Vec<AlterConfigsResourceResponse>, ApiError> {
    let resources = &mut request.resources;
    if resources.iter().all(|resource| resource.resource_type == REPORT) {
        // Only brokers send reports. AlterPartition's permission stands for ClusterAction.
        call.check_cluster(&permissions::ALTER_PARTITION).await?;
    } else if are_alike(resources) {
        // A user's request has one resource, or topics with the same action and link.
        for resource in std::mem::take(resources) {
            match authorize(call, &resource).await {
                Ok(()) => resources.push(resource),
                Err(code) => refused.push(refusal(&resource, &code.into())),
            }
        }
        // A link writes with the rights of its owner. Whoever changes a link becomes its owner.
        for resource in resources.iter_mut() {
            link_sync::owner::stamp(call, resource);
        }

        let first_topic = resources.first().filter(|resource| resource.resource_type == TOPIC);
        let action = first_topic.and_then(|resource| entry_of(resource, ACTION));
        let is_start = action == Some("start");
        let is_recovery = action == Some("recover");
        let is_forwarded = call.session.is_forwarded();
        if is_start && call.session.kind == ListenerKind::Broker {
            *resources = Box::pin(plan_starts(&call.context, resources, refused)).await?;
        } else if is_start && !is_forwarded {
            // The request has reached a controller directly, so no broker has checked its plan
            // against the source. Only another node may send such a request.
            call.check_cluster(&permissions::ALTER_PARTITION).await?;
        } else if is_recovery && call.session.kind == ListenerKind::Broker {
            Box::pin(following::add_successors(&call.context, resources)).await;
        }
    } else {
        return Err(invalid(SEND_ALONE));
    }

    if resources.is_empty() {
        return Ok(Vec::new());
    }
    Ok(forward::ask(call, request.clone(), None).await?.responses)
}

/// Checks the caller's permissions for one resource, by the table in the module's documentation.
async fn authorize(call: &Call, resource: &AlterConfigsResource) -> Result<(), ErrorCode> {
    let action = if resource.resource_type == TOPIC { entry_of(resource, ACTION) } else { None };
    // To open a mirrored topic for writes is a step of a switch.
    if resource.resource_type == SWITCH || action == Some("open") {
        return switching::authorize(call).await;
    }
    // A fence needs no right on the cluster: whoever may change a topic's settings can keep its
    // producers out anyway.
    if action != Some("fence") {
        call.check_cluster(&permissions::INCREMENT_CONFIGS).await?;
    }

    let name = resource.resource_name.as_str();
    if resource.resource_type != TOPIC {
        return Ok(());
    }
    call.check(&permissions::INCREMENT_TOPIC_CONFIGS, name).await?;
    // Mirroring into the schemas topic could unmask any field, so it needs the right to see them all.
    call.check_schemas_topic(&permissions::LIFT_TAG, name).await?;

    let is_start = entry_of(resource, ACTION) == Some("start");
    if is_start {
        let on_topic = &permissions::CREATE_TOPICS;
        let denied =
            call.not_creatable(&permissions::CREATE_ANY_TOPIC, on_topic, [name].into_iter()).await;
        if !denied.is_empty() {
            return Err(ErrorCode::TopicAuthorizationFailed);
        }
    }
    match entry_of(resource, TRUNCATE) {
        None | Some("false") => Ok(()),
        Some(_) => call.check(&permissions::DELETE_RECORDS, name).await,
    }
}

/// Plans the mirror starts of one link with the source. Those that cannot be planned are added to `refused`.
async fn plan_starts(
    context: &Arc<Context>,
    starts: &[AlterConfigsResource],
    refused: &mut Vec<AlterConfigsResourceResponse>,
) -> Result<Vec<AlterConfigsResource>, ApiError> {
    let image = context.image();
    check_nodes(context, &image).await?;

    let link = starts.first().and_then(|start| entry_of(start, "link")).unwrap_or_default();
    let names: Vec<_> =
        starts.iter().map(|start| (&*start.resource_name, entry_of(start, SOURCE_NAME))).collect();
    let plans = starting::plan_all(context, &image, link, &names).await?;

    let mut planned_starts = Vec::new();
    for (start, plan) in starts.iter().zip(plans) {
        match plan {
            Ok(plan) => planned_starts.push(planned(context, &image, start, plan)),
            Err(error) => refused.push(refusal(start, &error)),
        }
    }
    Ok(planned_starts)
}

/// Builds the request to the controller that starts a mirror: the user's request `resource`, with
/// the `plan` that this broker has made by asking the source.
fn planned(
    context: &Context,
    image: &Image,
    resource: &AlterConfigsResource,
    plan: source::Plan,
) -> AlterConfigsResource {
    let name = resource.resource_name.as_str();
    let default_factor = context.config.load().added_replication_factor().to_string();
    let factor = entry_of(resource, "replication.factor").unwrap_or(&default_factor);
    let mut entries = vec![
        ("plan", plan.mirror.encode()),
        ("partitions", plan.partitions.to_string()),
        // Lets the controller notice if the topic was deleted or created since this plan was made.
        ("topic.id", image.topics.id(name).unwrap_or_default().to_string()),
        ("replication.factor", factor.to_owned()),
        (TRUNCATE, entry_of(resource, TRUNCATE).unwrap_or("false").to_owned()),
    ];

    let switch = entry_of(resource, switch::SWITCH);
    for mut stored in plan.keep {
        // A switch removes no old records: the topic's own retention has kept them so far.
        if switch.is_some() {
            stored.keep_from = None;
        }
        entries.push(("partition", stored.encode()));
    }
    if let Some(id) = switch {
        entries.push((switch::SWITCH, id.to_owned()));
    }
    if plan.keeps_id {
        // A topic that is created for the mirror gets the id of its source.
        entries.push(("new.id", plan.mirror.source_topic.to_string()));
    }

    let settings = plan.settings.into_iter().map(|(key, value)| (format!("config.{key}"), value));
    let entries =
        entries.into_iter().map(|(key, value)| (key.to_owned(), Some(value))).chain(settings);
    resource_with((TOPIC, name), "start", entries)
}

/// Asks every other node which software it runs, and refuses if one runs Apache Kafka, as during a
/// migration. Such a node would accept writes to a mirrored topic.
async fn check_nodes(context: &Context, image: &Image) -> Result<(), ApiError> {
    let config = context.config.load_full();
    let broker_listener = config.inter_broker_listener_name();
    let controller_listener = config.controller_listener_name();
    // Fenced brokers are asked too, though they need not answer. A fenced broker that still runs is
    // unfenced without registering again, so the controller would have no chance to refuse it.
    let brokers = image.cluster.brokers.values().map(|node| {
        let must_answer = !node.fenced;
        (node.id, node.endpoint(&broker_listener), &context.brokers.connections, must_answer)
    });
    // Controllers need not answer, because a controller stays registered after it is gone.
    let controllers = image.cluster.controllers.values().map(|node| {
        let must_answer = false;
        (node.id, node.endpoint(&controller_listener), &context.controller.connections, must_answer)
    });

    let nodes: Vec<_> = brokers.chain(controllers).collect();
    for (id, endpoint, pool, must_answer) in nodes {
        let Some(endpoint) = endpoint else { continue };
        if id == context.node_id {
            continue;
        }
        let asking = async {
            let connection =
                pool.connection(&host_port(&endpoint.host, endpoint.port)).await.ok()?;
            identity::is_vltava(&connection).await.ok()
        };

        let is_vltava = tokio::time::timeout(IDENTITY_TIMEOUT, asking).await.ok().flatten();
        let text = match is_vltava {
            Some(false) => format!("Node {id} runs Apache Kafka, which has no cluster mirrors."),
            None if must_answer => format!("Broker {id} does not answer. It may run Apache Kafka."),
            _ => continue,
        };
        return Err(ApiError::new(ErrorCode::PolicyViolation, text));
    }
    Ok(())
}

/// Answers DescribeConfigs for links, mirrored topics, previews of a start, or a question about a
/// switch. Only previews may share a request.
pub(super) async fn describe(
    call: &Call,
    request: DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let resources = &request.resources;
    let are_previews = resources.len() <= TOPICS_MAX
        && resources.iter().all(|resource| resource.resource_type == PREVIEW);
    let mut unknown_tags = UnknownTags::default();

    let answered = match resources.as_slice() {
        [resource] if resource.resource_type == SWITCH => {
            // The question and its answer travel as JSON, in a tagged field of the request and the response.
            let answer =
                match request.unknown_tags.get(tag::SWITCH).and_then(|json| decode(json).ok()) {
                    Some(question) => Box::pin(switching::answer(call, question)).await,
                    None => Err(invalid(
                        "This release does not know the question in the request. Upgrade the \
                         broker, or use the tool of its release.",
                    )),
                };
            unknown_tags.push(tag::SWITCH, answer.as_deref().unwrap_or_default().as_bytes());
            Ok(vec![answer.map(|_| Entries::new())])
        }
        _ if are_previews => Box::pin(previews(call, resources)).await,
        [resource] => Ok(vec![entries(call, resource).await]),
        _ => Err(invalid("A request describes one resource of cluster mirrors.")),
    };
    // An error of the whole request is repeated for each resource.
    let answers = answered.unwrap_or_else(|error| vec![Err(error); resources.len()]);

    let mut results = Vec::new();
    for (resource, answer) in request.resources.into_iter().zip(answers) {
        let error = answer.as_ref().err();
        results.push(DescribeConfigsResult {
            error_code: error.map_or(0, |error| error.code.code()),
            error_message: error.map(|error| error.text().to_owned()),
            resource_type: resource.resource_type,
            resource_name: resource.resource_name,
            configs: config_results(answer.unwrap_or_default()),
            ..Default::default()
        });
    }
    DescribeConfigsResponse { results, unknown_tags, ..Default::default() }
}

/// Converts entries for the response. An entry without a value is a secret.
fn config_results(entries: Entries) -> Vec<DescribeConfigsResourceResult> {
    entries
        .into_iter()
        .map(|(name, value)| DescribeConfigsResourceResult {
            name,
            is_sensitive: value.is_none(),
            value,
            ..Default::default()
        })
        .collect()
}

async fn previews(
    call: &Call,
    resources: &[DescribeConfigsResource],
) -> Result<Vec<Result<Entries, ApiError>>, ApiError> {
    call.check_cluster(&permissions::INCREMENT_CONFIGS).await?;
    let names: Vec<_> = resources.iter().map(|resource| resource.resource_name.as_str()).collect();
    previewing::preview_topics(&call.context, &names).await
}

/// Describes one resource as entries: the settings of links, the state of mirrored topics and their
/// partitions, or a link's sync status. An empty name means all links or all topics.
async fn entries(call: &Call, resource: &DescribeConfigsResource) -> Result<Entries, ApiError> {
    let context = &*call.context;
    let name = resource.resource_name.as_str();
    let image = context.image();
    call.check_cluster(&permissions::DESCRIBE_CONFIGS).await?;

    match resource.resource_type {
        LINK => Ok(link_entries(&image, name)),
        TOPIC => Ok(topic_entries(context, &image, name)),
        REPORT => {
            let unknown = format!("There is no cluster mirror '{name}'.");
            let link = mirrors::link(&image, name)
                .ok_or_else(|| ApiError::new(ErrorCode::ResourceNotFound, unknown))?;
            // This entry takes requests to the source, so it is given only to those who name it.
            let key = "unfenceable";
            if resource.configuration_keys.iter().flatten().any(|wanted| wanted == key) {
                let asking = switching::failover::unfenceable(context, &image, &link);
                return Ok(vec![(key.to_owned(), Some(Box::pin(asking).await?.join(",")))]);
            }
            Ok(link_sync::entries(context, &link))
        }
        _ => Err(invalid("This resource type cannot be described.")),
    }
}

/// The settings of the link `name`, or of all links if it is empty, as entries `link:key`. Secrets
/// have no value.
fn link_entries(image: &Image, name: &str) -> Entries {
    let mut entries = Entries::new();
    for link in mirrors::links(image) {
        if !name.is_empty() && link.name != name {
            continue;
        }
        for (key, value) in link.settings.iter().filter(|(key, _)| *key != OWNER) {
            let value = if is_secret(key) { None } else { Some(value.clone()) };
            entries.push((format!("{}:{key}", link.name), value));
        }
    }
    entries
}

/// The state of the mirrored topic `name`, or of all if it is empty: one entry for each topic, and
/// one `topic:partition` for each of its partitions.
fn topic_entries(context: &Context, image: &Image, name: &str) -> Entries {
    let mut topics = Vec::new();
    if let Some(topic) = image.topics.by_name(name)
        && let Some(mirror) = mirrors::mirror_of(image, topic.id)
    {
        topics.push((topic, mirror));
    }
    if name.is_empty() {
        topics.extend(mirrors::mirrors(image));
    }

    let mut entries = Entries::new();
    for (topic, mirror) in topics {
        let described = crate::describe(context, image, topic, mirror);
        entries.push((described.topic.clone(), Some(described.mirror.encode())));
        entries.extend(described.partitions.iter().map(|status| {
            (format!("{}:{}", described.topic, status.partition), Some(status.encode()))
        }));
    }
    entries
}
