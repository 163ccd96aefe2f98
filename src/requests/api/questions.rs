//! The questions that Vltava's tools and nodes put into the tagged fields of DescribeLogDirs. A request with a
//! [`Question`] gets only the answer to it. Any other gets the directories, with the reports that it asks for.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::context::Call;
use super::permissions::{self, Permission};
use super::{captures, clients, events, problems, tables, tenants, topic_usage, undo, unread};
use vltava_client::problems::attach_services;
use vltava_log::manager::LogManager;
use vltava_log::names::ENCRYPTION_KEYS;
use vltava_protocol::comparison::{self, Subject};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::tag;
use vltava_protocol::json::{Private, decode, encode};
use vltava_protocol::log_ends::{self, Report};
use vltava_protocol::problems::attach;
use vltava_protocol::unread::Position;
use vltava_protocol::wire::codec::UnknownTags;
use vltava_protocol::wire::messages::describe_log_dirs::{
    DescribeLogDirsRequest, DescribeLogDirsResponse,
};
use vltava_replicas::partition::log_ends::Surveyor;
use vltava_replicas::partition::replica::Replica;

/// A question, with its JSON if it has details.
pub(super) enum Question<'a> {
    /// Whether a partition's replicas are equal, or what a broker needs to find that out.
    Comparison(comparison::Question),
    /// What is unread after a group's offsets. Its coordinator asks.
    Unread(&'a [u8]),
    /// What another broker knows of the use of topics.
    SharedUses(&'a [u8]),
    Events(&'a [u8]),
    Tenants,
    Clients(&'a [u8]),
    TopicUsage(&'a [u8]),
    Tables,
    Captures,
    /// The topics that have data keys here.
    Encrypted,
}

impl<'a> Question<'a> {
    /// The request's question. A comparison that this release does not know is an error: if it were
    /// ignored, a later release would mistake this broker for Kafka, which ignores all of them.
    pub(super) fn find(request: &'a DescribeLogDirsRequest) -> Result<Option<Self>, ErrorCode> {
        let comparison = comparison::Question::from_request(request);
        let field = |tag| request.unknown_tags.get(tag);
        let found = [
            comparison.or(Err(ErrorCode::InvalidRequest))?.map(Self::Comparison),
            field(tag::UNREAD).map(Self::Unread),
            field(tag::SHARED_USES).map(Self::SharedUses),
            field(tag::EVENTS).map(Self::Events),
            field(tag::TENANTS).map(|_| Self::Tenants),
            field(tag::CLIENTS).map(Self::Clients),
            field(tag::TOPIC_USAGE).map(Self::TopicUsage),
            field(tag::TABLES).map(|_| Self::Tables),
            field(tag::CAPTURES).map(|_| Self::Captures),
            field(tag::ENCRYPTED).map(|_| Self::Encrypted),
        ];
        Ok(found.into_iter().flatten().next())
    }

    /// The permission on the cluster that the question needs. `None` if the answer leaves out what the
    /// caller may not see.
    fn permission(&self) -> Option<&'static Permission> {
        match self {
            Self::Comparison(question) => Some(match question.subject {
                Subject::Verdict => &permissions::COMPARE_REPLICAS,
                // Only brokers ask these. A digest of few offsets would let its reader guess the records.
                Subject::Extent | Subject::Digest(_) => &permissions::DIGEST_REPLICA,
            }),
            Self::Unread(_) => Some(&permissions::DIGEST_REPLICA),
            Self::SharedUses(_) => Some(&permissions::USAGE_FROM_BROKER),
            Self::Events(_) | Self::Tenants => None,
            Self::Clients(_)
            | Self::TopicUsage(_)
            | Self::Tables
            | Self::Captures
            | Self::Encrypted => Some(&permissions::DESCRIBE_LOG_DIRS),
        }
    }

    /// Checks the permission, and answers in the question's tagged field.
    pub(super) async fn answer(self, call: &Call) -> Result<DescribeLogDirsResponse, ErrorCode> {
        if let Some(permission) = self.permission() {
            call.check_cluster(permission).await?;
        }

        let mut response = DescribeLogDirsResponse::default();
        let (tag, text) = match self {
            Self::Comparison(question) => {
                let Some(comparer) = &call.context.comparer else { return Ok(response) };
                return Ok(comparer.answer(question).await.response());
            }
            Self::Unread(json) => {
                let positions: Vec<Position> = details(json)?;
                (tag::UNREAD, encode(&unread::answer(&call.context, &positions).await))
            }
            Self::SharedUses(json) => {
                let uses = details(json)?;
                call.context.topic_usage.ledger.lock().merge(uses);
                (tag::SHARED_USES, String::new())
            }
            Self::Events(json) => {
                (tag::EVENTS, encode(&events::answer(call, &details(json)?).await))
            }
            Self::Tenants => (tag::TENANTS, encode(&tenants::visible(call).await)),
            Self::Clients(json) => {
                (tag::CLIENTS, encode(&clients::answer(call, details(json)?).await?))
            }
            Self::TopicUsage(json) => {
                (tag::TOPIC_USAGE, encode(&topic_usage::answer(call, &details(json)?).await))
            }
            Self::Tables => (tag::TABLES, encode(&tables::statuses(&call.context))),
            Self::Captures => (tag::CAPTURES, encode(&captures::visible_statuses(call).await?)),
            Self::Encrypted => {
                (tag::ENCRYPTED, Vec::from_iter(topics_with_encrypted_files(call).await?).join(","))
            }
        };
        response.unknown_tags.push(tag, text.as_bytes());
        Ok(response)
    }
}

/// Adds the reports that come with the description of the directories. `is_wanted` accepts the
/// replicas that the request names.
pub(super) async fn add_reports(
    call: &Call,
    logs: &Arc<LogManager>,
    is_wanted: impl Fn(&Replica) -> bool,
    request_tags: &UnknownTags,
    response_tags: &mut UnknownTags,
) -> Result<(), ErrorCode> {
    if request_tags.get(tag::LOG_ENDS).is_some() {
        // The caller asks where the logs of partitions without a leader end.
        let surveyor = Surveyor { table: call.context.partitions.clone(), logs: logs.clone() };
        let mut leaderless = surveyor.leaderless();
        leaderless.retain(|replica| is_wanted(replica));
        // There is no earlier report to reuse. A report that lacks some replicas is sent too.
        let (report, _) = surveyor.survey(&leaderless, &Report::new()).await;
        log_ends::attach(response_tags, &report);
    } else if request_tags.get(tag::REPORT).is_some() {
        // Report the problems that the response has no field for, and the findings of the
        // periodic health checks.
        let mut node_problems = problems::beside_log_dirs(&call.context);
        node_problems.extend(problems::health_check_findings(call, request_tags).await);
        attach(request_tags, response_tags, &node_problems);
    }
    // Add the state of the external services that this node depends on.
    attach_services(response_tags);
    // `vltava undo` may ask for the deleted data that this node can still restore.
    undo::list(call, request_tags, response_tags).await
}

fn details<T: Private>(json: &[u8]) -> Result<T, ErrorCode> {
    decode(json).or(Err(ErrorCode::InvalidRequest))
}

/// The topics that have data keys on this broker, whatever their settings are now. No log is opened.
async fn topics_with_encrypted_files(call: &Call) -> Result<BTreeSet<String>, ErrorCode> {
    let mut topics = BTreeSet::new();
    let Some(logs) = &call.context.logs else { return Ok(topics) };
    for (index, dir) in logs.dirs().iter().enumerate().filter(|(_, dir)| !dir.is_offline()) {
        let mut replicas = call.context.partitions.all();
        replicas.retain(|replica| replica.log_dir() == index);
        let path = dir.path().to_owned();
        let encrypted = dir.device().run(move || {
            replicas.retain(|it| path.join(it.name.to_string()).join(ENCRYPTION_KEYS).exists());
            replicas
        });
        topics.extend(encrypted.await?.iter().map(|replica| replica.name.topic.clone()));
    }
    Ok(topics)
}
