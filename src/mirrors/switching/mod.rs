//! A broker's part in a switch between clusters: the answers to [`Question`]. `operations::switch` has the order
//! of the steps.
//!
//! `ends` tells how far partitions are, `producers` moves transactional ids, `logins` checks whether clients can
//! follow, and `peers` reaches the other cluster. `failover` fences a source that was replaced without its consent.

mod ends;
pub(super) mod failover;
mod logins;
pub(super) mod peers;
mod producers;

use crate::link_sync::{self, origins};
use crate::offering;
use crate::requests::invalid;
use crate::source::{Opened, unanswered};
use vltava_client::admin;
use vltava_metadata::{Image, mirrors, switches};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::mirrors::link_sync::Part;
use vltava_protocol::mirrors::questions::{Answer, Question, Side, Topic};
use vltava_protocol::mirrors::state::Phase;
use vltava_protocol::mirrors::switch::{Stage, SwitchId};
use vltava_protocol::types::TRANSACTION_TOPIC;
use vltava_registry_actor::Registry;
use vltava_requests::api::context::{Call, Context};
use vltava_requests::api::schemas::Caller;
use vltava_requests::api::{permissions, problems};

/// Checks the right to switch. It moves every client and transactional id, so it needs the right to grant any right.
pub(super) async fn authorize(call: &Call) -> Result<(), ErrorCode> {
    call.check_cluster(&permissions::INCREMENT_CONFIGS).await?;
    call.check_cluster(&permissions::CREATE_ACLS).await
}

/// A link's user may ask about what it may read anyway.
async fn authorize_question(call: &Call, question: &Question) -> Result<(), ErrorCode> {
    match question {
        // These check each topic, each subject, or the principal of the link.
        Question::Mirrored(_) | Question::Schemas | Question::Offer { .. } => Ok(()),
        Question::Topics(_) => call.check_cluster(&permissions::INCREMENT_CONFIGS).await,
        Question::Origins(Part::Acls) => call.check_cluster(&permissions::DESCRIBE_ACLS).await,
        Question::Origins(Part::Schemas) => {
            let config = call.context.config.load_full();
            call.check(&permissions::FETCH, config.schema_registry_topic()).await
        }
        Question::Brokers | Question::Origins(_) => {
            call.check_cluster(&permissions::DESCRIBE_CONFIGS).await
        }
        _ => authorize(call).await,
    }
}

pub(super) async fn answer(call: &Call, question: Question) -> Result<Answer, ApiError> {
    authorize_question(call, &question).await?;
    let context = &*call.context;
    let (image, mut answer) = (context.image(), Answer::default());
    answer.side.id.clone_from(&context.cluster_id);
    match question {
        Question::Side => {
            answer.side =
                Side { topics: topics(context, &image).collect(), ..side(context, &image) }
        }
        Question::Brokers => {
            answer.side = side(context, &image);
            let moved =
                answer.side.moved_to.iter().map(|link| {
                    format!("the cluster sends its clients on to the source of '{link}'")
                });
            answer.remarks = moved.chain(problems::of_switches(&image)).collect();
            for broker in image.cluster.alive_brokers() {
                for one in &broker.listeners {
                    answer
                        .endpoints
                        .entry(one.name.clone())
                        .or_default()
                        .insert(broker.id, (one.host.clone(), one.port));
                }
            }
        }
        Question::Peers => answer.peers = peers::all(context, &image).await,
        Question::Logins => answer.logins = logins::present(context, &image),
        Question::Admits(all) => {
            answer.remarks =
                all.iter().filter_map(|it| logins::refusal(context, &image, it)).collect()
        }
        Question::Ends(id) => ends::add(context, &image, &id, &mut answer).await,
        Question::Export(id) => producers::export(context, &id, &mut answer).await,
        Question::Import(id, all) => producers::import(context, &id, all, &mut answer).await,
        Question::Sync(link, is_last) => {
            link_sync::wishes::run(context, &link, is_last).await.map_err(|why| invalid(&why))?
        }
        Question::Registry(id, stage) => set_registry(call, &id, stage).await?,
        Question::Origins(part) => answer.origins = origins::all(&image, part),
        Question::Mirrored(cluster) => add_mirrored(call, &image, &cluster, &mut answer).await,
        Question::Schemas => {
            answer.schemas =
                ask_registry(call, "GET", "/copies", "").await.map_err(|why| invalid(&why))?
        }
        Question::Topics(link) => {
            let mut source = Opened::new(context, &image, &link, &[]).await?.source;
            answer.topics = admin::topics::names(&mut source).await.map_err(unanswered)?;
        }
        Question::Offer { link, address } => offering::accept(call, &link, address)?,
    }
    Ok(answer)
}

async fn add_mirrored(call: &Call, image: &Image, cluster: &str, answer: &mut Answer) {
    for (topic, mirror) in mirrors::mirrors(image) {
        let is_live = mirror.source_cluster == cluster && mirror.phase != Phase::Stopped;
        if is_live && call.check(&permissions::METADATA_OF_ALL, &topic.name).await.is_ok() {
            let is_same = mirrors::cut(image, topic.id, 0).is_none()
                && mirrors::all_stored(image, topic)
                    .iter()
                    .all(|(_, it)| it.keep.is_none() && it.failure.is_none());
            answer
                .mirrored
                .insert(topic.name.to_string(), is_same.then(|| mirror.source_topic.to_string()));
        }
    }
}

/// The body of the answer that the caller gets from the registry, once that has caught up.
async fn ask_registry(call: &Call, method: &str, path: &str, body: &str) -> Result<String, String> {
    let registry = Registry::of(call.context.clone());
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

fn side(context: &Context, image: &Image) -> Side {
    let coordinators =
        image.topics.by_name(TRANSACTION_TOPIC).into_iter().flat_map(|it| it.partitions.iter());
    Side {
        id: context.cluster_id.clone(),
        offset: image.provenance.offset,
        switches: switches::all(image).map(|(peer, switch)| (peer.to_owned(), switch)).collect(),
        moved_to: switches::moved(image).map(|switch| switch.link),
        coordinator_epochs: coordinators.map(|(_, partition)| partition.leader_epoch).collect(),
        ..Side::default()
    }
}

fn topics<'a>(
    context: &Context,
    image: &'a Image,
) -> impl Iterator<Item = (String, Topic)> + use<'a> {
    let config = context.config.load_full();
    image.topics.iter().filter_map(move |topic| {
        let name = &*topic.name;
        let is_own = name.starts_with("__")
            || name == vltava_protocol::types::APPLIED_TOPIC
            || name == config.schema_registry_topic()
            || name == config.audit_log_topic();
        let (is_mirrored, fence) =
            (mirrors::is_mirrored(image, name), switches::fence_of(image, topic.id));
        (!is_own).then(|| {
            (name.to_owned(), Topic { partitions: topic.partitions.len(), is_mirrored, fence })
        })
    })
}

/// Lets only the side that takes writes give out ids of schemas.
async fn set_registry(call: &Call, id: &SwitchId, stage: Stage) -> Result<(), ApiError> {
    switches::in_stage(&call.context.image(), id, &[stage])
        .ok_or_else(|| invalid("The switch is in another stage."))?;
    let mode = if stage == Stage::Leaving { "READONLY" } else { "READWRITE" };
    let answer = ask_registry(call, "PUT", "/mode", &format!(r#"{{"mode":"{mode}"}}"#)).await;
    answer
        .map(drop)
        .map_err(|why| invalid(&format!("The schema registry does not become {mode}: {why}")))
}
