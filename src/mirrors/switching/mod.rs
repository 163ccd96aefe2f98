//! A broker's part in a switch between clusters: the answers to [`Question`]. `operations::switch` has the order
//! of the steps.
//!
//! A *switch* is a planned move of topics and their clients to the cluster that mirrors them. The
//! tool that leads it sends both clusters *questions*, some of which also change something.
//!
//! `ends` tells how far partitions are, `producers` moves transactional ids, `logins` checks whether clients can
//! follow, and `peers` reaches the other cluster. `failover` fences a source that was replaced without its consent.

mod ends;
pub(super) mod failover;
mod logins;
pub(super) mod peers;
mod producers;

use std::collections::BTreeMap;

use crate::link_sync::{self, origins};
use crate::requests::invalid;
use crate::source::{Opened, source_error};
use crate::{offering, starting};
use vltava_client::admin;
use vltava_metadata::{Image, mirrors, switches};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::json::encode;
use vltava_protocol::mirrors::answers::{
    AdmitsAnswer, BrokersAnswer, BucketAnswer, Done, LoginsAnswer, MirroredAnswer, OriginsAnswer,
    PeersAnswer, ProbeAnswer, SchemasAnswer, Side, SideAnswer, Topic, TopicsAnswer,
};
use vltava_protocol::mirrors::link_sync::Part;
use vltava_protocol::mirrors::questions::{
    AdmitsQuestion, BrokersQuestion, BucketQuestion, EndsQuestion, ExportQuestion, ImportQuestion,
    LoginsQuestion, MirroredQuestion, OfferQuestion, OriginsQuestion, PeersQuestion, ProbeQuestion,
    Question, RegistryQuestion, SchemasQuestion, SideQuestion, SyncQuestion, TopicsQuestion,
    TypedQuestion,
};
use vltava_protocol::mirrors::state::Phase;
use vltava_protocol::mirrors::switch::{Stage, SwitchId};
use vltava_protocol::types::{APPLIED_TOPIC, TRANSACTION_TOPIC, is_topic_of_nodes};
use vltava_registry_actor::Registry;
use vltava_requests::api::context::{Call, Context};
use vltava_requests::api::schemas::Caller;
use vltava_requests::api::{permissions, problems};

/// Checks the right to switch. It moves every client and transactional id, so it needs the right to grant any right.
pub(super) async fn authorize(call: &Call) -> Result<(), ErrorCode> {
    call.check_cluster(&permissions::INCREMENT_CONFIGS).await?;
    call.check_cluster(&permissions::CREATE_ACLS).await
}

/// Checks the right to ask a question. Questions about what the caller may read anyway need only
/// that right, so that a link's user can ask them. All others need the right to switch.
async fn authorize_question(call: &Call, question: &Question) -> Result<(), ErrorCode> {
    match question {
        // These check each topic, each subject, or the principal of the link.
        Question::Mirrored(_) | Question::Schemas | Question::Offer(_) => Ok(()),
        Question::Topics(_) | Question::Probe(_) => {
            call.check_cluster(&permissions::INCREMENT_CONFIGS).await
        }
        Question::Origins(OriginsQuestion(Part::Acls)) => {
            call.check_cluster(&permissions::DESCRIBE_ACLS).await
        }
        Question::Origins(OriginsQuestion(Part::Schemas)) => {
            let config = call.context.config.load_full();
            call.check(&permissions::FETCH, config.schema_registry_topic()).await
        }
        Question::Brokers | Question::Bucket | Question::Origins(_) => {
            call.check_cluster(&permissions::DESCRIBE_CONFIGS).await
        }
        _ => authorize(call).await,
    }
}

/// Answers a question of a switch or of another cluster's link, and returns the answer's JSON.
pub(super) async fn answer(call: &Call, question: Question) -> Result<String, ApiError> {
    authorize_question(call, &question).await?;
    let context = &*call.context;
    let image = context.image();
    // A `Side` describes one of the two clusters. Some answers need only this cluster's id in it.
    let side_with_id = Side::with_id(context.cluster_id.clone());

    let json = match question {
        // Questions about this cluster and its clients.
        Question::Side => {
            let side = Side { topics: topics(context, &image).collect(), ..side(context, &image) };
            reply::<SideQuestion>(SideAnswer { side })
        }
        Question::Brokers => reply::<BrokersQuestion>(brokers(context, &image)),
        Question::Peers => {
            reply::<PeersQuestion>(PeersAnswer { peers: peers::all(context, &image).await })
        }
        Question::Logins => {
            reply::<LoginsQuestion>(LoginsAnswer { logins: logins::present(context, &image) })
        }
        // Which of the other cluster's logins would fail here.
        Question::Admits(AdmitsQuestion(logins_there)) => {
            let refusals =
                logins_there.iter().filter_map(|login| logins::refusal(context, &image, login));
            reply::<AdmitsQuestion>(AdmitsAnswer { refusals: refusals.collect() })
        }

        // The steps of a switch.
        Question::Ends(EndsQuestion(id)) => {
            reply::<EndsQuestion>(ends::collect(context, &image, &id).await)
        }
        // Export and import carry the transactional ids from the source to the destination.
        Question::Export(ExportQuestion(id)) => {
            reply::<ExportQuestion>(producers::export(context, &id).await)
        }
        Question::Import(ImportQuestion(id, imported)) => {
            reply::<ImportQuestion>(producers::import(context, &id, imported).await)
        }
        Question::Sync(SyncQuestion(link, is_last)) => {
            link_sync::wishes::run(context, &link, is_last).await.map_err(|why| invalid(&why))?;
            reply::<SyncQuestion>(Done {})
        }
        // Makes the schema registry read-only on the side that the clients leave.
        Question::Registry(RegistryQuestion(id, stage)) => {
            set_registry(call, &id, stage).await?;
            reply::<RegistryQuestion>(Done {})
        }

        // Questions for the sync and the connections of a link.
        Question::Origins(OriginsQuestion(part)) => {
            let origins = origins::all(&image, part);
            reply::<OriginsQuestion>(OriginsAnswer { side: side_with_id, origins })
        }
        Question::Mirrored(MirroredQuestion(cluster)) => {
            let mirrored = mirrored_from(call, &image, &cluster).await;
            reply::<MirroredQuestion>(MirroredAnswer { side: side_with_id, mirrored })
        }
        Question::Schemas => {
            let listing = ask_registry(call, "GET", "/copies", "").await;
            let schemas = listing.map_err(|why| invalid(&why))?;
            reply::<SchemasQuestion>(SchemasAnswer { side: side_with_id, schemas })
        }
        Question::Topics(TopicsQuestion(link)) => {
            let mut source = Opened::new(context, &image, &link, &[]).await?.source;
            let topics = admin::topics::names(&mut source).await.map_err(source_error)?;
            reply::<TopicsQuestion>(TopicsAnswer { topics })
        }
        Question::Probe(ProbeQuestion(link)) => {
            let is_silent = Box::pin(failover::is_source_silent(context, &image, &link)).await?;
            reply::<ProbeQuestion>(ProbeAnswer { is_silent })
        }
        Question::Bucket => {
            reply::<BucketQuestion>(BucketAnswer { bucket: starting::own_bucket(context) })
        }
        Question::Offer(OfferQuestion { link, address }) => {
            offering::accept(call, &link, address)?;
            reply::<OfferQuestion>(Done {})
        }
    };
    Ok(json)
}

/// Encodes an answer. Naming the question lets the compiler check that the asker expects this type.
fn reply<Q: TypedQuestion>(answer: Q::Answer) -> String {
    encode(&answer)
}

/// The endpoints of the live brokers by listener, with remarks on the state of switches.
fn brokers(context: &Context, image: &Image) -> BrokersAnswer {
    let mut answer = BrokersAnswer { side: side(context, image), ..BrokersAnswer::default() };
    if let Some(link) = &answer.side.moved_to {
        answer.remarks.push(format!("the cluster sends its clients on to the source of '{link}'"));
    }
    answer.remarks.extend(problems::switch_notice(image));

    for broker in image.cluster.alive_brokers() {
        for listener in &broker.listeners {
            let endpoints = answer.endpoints.entry(listener.name.clone()).or_default();
            endpoints.insert(broker.id, (listener.host.clone(), listener.port));
        }
    }
    answer
}

/// The topics that are mirrored from `cluster`, and that the caller may see. Each has its id at the source, if the
/// offsets of its records are the same there.
async fn mirrored_from(
    call: &Call,
    image: &Image,
    cluster: &str,
) -> BTreeMap<String, Option<String>> {
    let mut mirrored = BTreeMap::new();
    for (topic, mirror) in mirrors::mirrors(image) {
        let is_live = mirror.source_cluster == cluster && mirror.phase != Phase::Stopped;
        if is_live && call.check(&permissions::METADATA_OF_ALL, &topic.name).await.is_ok() {
            let has_same_offsets = mirrors::cuts_checksum(image, topic.id).is_none()
                && mirrors::all_stored(image, topic)
                    .iter()
                    .all(|(_, stored)| stored.keep.is_none() && stored.failure.is_none());
            mirrored.insert(
                topic.name.to_string(),
                has_same_offsets.then(|| mirror.source_topic.to_string()),
            );
        }
    }
    mirrored
}

/// Sends a request to this broker's schema registry as the caller, once the registry has caught up.
/// Returns the body of the response, as an error unless its status is 200.
async fn ask_registry(call: &Call, method: &str, path: &str, body: &str) -> Result<String, String> {
    let registry = Registry::new(call.context.clone());
    registry.state().await.ok_or("This broker cannot catch up with the schemas topic.")?;
    let caller = Caller {
        principal: call.session.authentication.with_groups(),
        address: call.session.peer.ip(),
    };
    let answer =
        registry.call(&caller, vltava_registry::Request::new(method, path, body.into())).await;
    let text = String::from_utf8_lossy(&answer.body).into_owned();
    if answer.status == 200 { Ok(text) } else { Err(text) }
}

/// This cluster's state in all switches, without its topics.
fn side(context: &Context, image: &Image) -> Side {
    let coordinators = image
        .topics
        .by_name(TRANSACTION_TOPIC)
        .into_iter()
        .flat_map(|topic| topic.partitions.iter());
    Side {
        id: context.cluster_id.clone(),
        offset: image.provenance.offset,
        switches: switches::all(image).map(|(peer, switch)| (peer.to_owned(), switch)).collect(),
        moved_to: switches::moved(image).map(|switch| switch.link),
        coordinator_epochs: coordinators.map(|(_, partition)| partition.leader_epoch).collect(),
        ..Side::default()
    }
}

/// The users' topics, with their state in a switch.
fn topics<'a>(
    context: &Context,
    image: &'a Image,
) -> impl Iterator<Item = (String, Topic)> + use<'a> {
    let config = context.config.load_full();
    image.topics.iter().filter_map(move |topic| {
        let name = &*topic.name;
        // Without a registry in this broker, `_schemas` may belong to a separate program.
        let is_of_own_registry = name == config.schema_registry_topic()
            && (config.schema_registry_listener().is_some() || name != "_schemas");
        let is_internal = is_topic_of_nodes(name)
            || name == APPLIED_TOPIC
            || is_of_own_registry
            || name == config.audit_log_topic();
        let is_mirrored = mirrors::is_mirrored(image, name);
        let fence = switches::fence_of(image, topic.id);
        (!is_internal).then(|| {
            (name.to_owned(), Topic { partitions: topic.partitions.len(), is_mirrored, fence })
        })
    })
}

/// Makes the schema registry read-only on the side that the clients leave, and writable otherwise.
/// Only the side that takes writes may give out schema ids.
async fn set_registry(call: &Call, id: &SwitchId, stage: Stage) -> Result<(), ApiError> {
    switches::in_stage(&call.context.image(), id, &[stage])
        .ok_or_else(|| invalid("The switch is in another stage."))?;
    let mode = if stage == Stage::Leaving { "READONLY" } else { "READWRITE" };
    let answer = ask_registry(call, "PUT", "/mode", &format!(r#"{{"mode":"{mode}"}}"#)).await;
    answer.map(drop).map_err(|why| {
        invalid(&format!("The schema registry cannot be set to the mode {mode}: {why}"))
    })
}
