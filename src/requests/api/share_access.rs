//! The checks that ShareFetch and ShareAcknowledge share: who asks, and which topics they may read.

use std::collections::HashMap;

use super::context::Call;
use super::permissions::Permission;
use super::share_session::Member;
use vltava_groups::share::settings::ShareSettings;
use vltava_metadata::features::SHARE_VERSION;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{TopicId, TopicIdPartition};
use vltava_runtime::turns::pause_if_due;

/// Whether a member id is valid: not empty, and at most as long as a uuid in its long form.
pub(super) fn is_member_id(id: &str) -> bool {
    (1..=36).contains(&id.encode_utf16().count())
}

/// Identifies the member that sends a request, and checks its permission on the group. The checks
/// are in Kafka's order.
///
/// # Errors
/// `UNSUPPORTED_VERSION` without share groups, `INVALID_REQUEST` without a group or with a wrong member id, and the
/// error of the permission.
pub(super) async fn member(
    call: &Call,
    permission: &Permission,
    group: Option<String>,
    member_id: Option<String>,
) -> Result<Member, ErrorCode> {
    if call.context.image.load().features.level(SHARE_VERSION) < 1 {
        return Err(ErrorCode::UnsupportedVersion);
    }
    let group = group.ok_or(ErrorCode::InvalidRequest)?;
    call.check(permission, &group).await?;
    let id = member_id.filter(|id| is_member_id(id)).ok_or(ErrorCode::InvalidRequest)?;
    Ok(Member { group, id })
}

pub(super) fn settings(call: &Call, member: &Member) -> ShareSettings {
    let config = call.context.config.load();
    let image = call.context.image.load();
    ShareSettings::from_config(&config).with_group_overrides(&image, &member.group)
}

/// A caller's rights to a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Access {
    Unknown,
    Denied,
    Granted,
}

/// The caller's access to each topic of a request. Checked once per topic.
#[derive(Debug, Default)]
pub(super) struct Topics(HashMap<TopicId, Access>);

impl Topics {
    /// Checks the caller's access to the topics of the given partitions.
    pub(super) async fn authorize(
        call: &Call,
        permission: &Permission,
        partitions: impl Iterator<Item = TopicIdPartition>,
    ) -> Self {
        let image = call.context.image();
        let mut counts: HashMap<TopicId, usize> = HashMap::new();
        for id in partitions {
            *counts.entry(id.topic_id).or_default() += 1;
        }

        let mut accesses = HashMap::with_capacity(counts.len());
        for (id, count) in counts {
            pause_if_due().await;
            let access = match image.topics.name(id) {
                None => Access::Unknown,
                Some(name) if call.may_with_references(permission, name, count).await => {
                    Access::Granted
                }
                Some(_) => Access::Denied,
            };
            accesses.insert(id, access);
        }
        Self(accesses)
    }

    /// Whether the topic exists.
    pub(super) fn is_known(&self, id: TopicId) -> bool {
        self.0.get(&id).is_some_and(|access| *access != Access::Unknown)
    }

    /// Whether the caller may use the partition.
    ///
    /// # Errors
    /// `UNKNOWN_TOPIC_ID`, `TOPIC_AUTHORIZATION_FAILED`, `UNKNOWN_TOPIC_OR_PARTITION`.
    pub(super) fn check(&self, call: &Call, id: TopicIdPartition) -> Result<(), ErrorCode> {
        match self.0.get(&id.topic_id) {
            None | Some(Access::Unknown) => Err(ErrorCode::UnknownTopicId),
            Some(Access::Denied) => Err(ErrorCode::TopicAuthorizationFailed),
            Some(Access::Granted) => {
                let image = call.context.image.load();
                let partition = image.topics.partition_by_id(id.topic_id, id.partition);
                partition.map(drop).ok_or(ErrorCode::UnknownTopicOrPartition)
            }
        }
    }
}
