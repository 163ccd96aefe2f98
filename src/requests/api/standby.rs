//! Refuses the changes that would be acknowledged by this cluster, and have no effect on the one
//! that serves the clients.
//!
//! A *switch* moves all clients to another cluster, and this one becomes its *standby*, which
//! mirrors it over a *link*. Applications are sent on (`moved`), but tools stay. An ACL that a tool
//! removed here would still hold where it matters, and the link's *sync* would even bring it back.
//!
//! The refusals begin with the switch, because the sync may already have copied the ACLs, quotas and
//! settings for the last time. What no link copies can still be changed: users, the settings of
//! groups and brokers, and those of topics that belong to one cluster, such as throttles.

use super::answer::Answer;
use super::context::Call;
use super::table::decode;
use super::{Refusal, frame, injected};
use vltava_client::admin::settings::TOPIC;
use vltava_client::identity;
use vltava_config::keys::{self, Mark};
use vltava_metadata::{Image, masks, mirrors, switches};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::mirrors::SYNC_CLIENT_PREFIX;
use vltava_protocol::mirrors::switch::Stage;
use vltava_protocol::types::{APPLIED_TOPIC, is_topic_of_nodes};
use vltava_protocol::wire::api_key::ApiKey;
use vltava_protocol::wire::codec::Reader;
use vltava_protocol::wire::message::Request;
use vltava_protocol::wire::messages::{
    alter_client_quotas, alter_configs, alter_share_group_offsets, create_acls, create_topics,
    delete_acls, delete_groups, delete_share_group_offsets, delete_topics,
    incremental_alter_configs, offset_commit, offset_delete,
};

/// The client id with which an operator says that a change is meant for the standby alone.
const STANDBY_CLIENT: &str = "standby";
/// The client id of the Helm chart's Jobs, which by their nature manage one cluster.
const CHART_CLIENT: &str = "helm";

const REFUSED: ErrorCode = ErrorCode::PolicyViolation;

/// Returns the refusal of the request in `reader`, or `None` if it is served.
pub(super) fn refuse_change(
    call: &Call,
    software: &str,
    reader: &Reader,
) -> Result<Option<Answer>, Refusal> {
    use ApiKey::{
        AlterClientQuotas, AlterConfigs, AlterShareGroupOffsets, CreateAcls, CreateTopics,
        DeleteAcls, DeleteGroups, DeleteShareGroupOffsets, DeleteTopics, IncrementalAlterConfigs,
        OffsetCommit, OffsetDelete,
    };

    // Applications on a listener that the switch has kept may commit for groups of their own.
    let is_tool = identity::is_own(software) || call.session.is_on_behalf;
    // The first stage of a switch in which the request is refused.
    let first_stage = match call.api {
        CreateAcls | DeleteAcls | AlterClientQuotas | DeleteTopics => Stage::Leaving,
        AlterConfigs | IncrementalAlterConfigs => Stage::Leaving,
        // During the switch, the controller answers with an error after which clients try again.
        CreateTopics => Stage::Left,
        OffsetCommit | OffsetDelete | DeleteGroups if is_tool => Stage::Left,
        AlterShareGroupOffsets | DeleteShareGroupOffsets if is_tool => Stage::Left,
        _ => return Ok(None),
    };

    let image = call.context.image();
    let Some(why) = explanation(&image, first_stage) else { return Ok(None) };
    let client_id = call.client_id.as_deref().unwrap_or_default();
    let is_meant_for_standby = [STANDBY_CLIENT, CHART_CLIENT].contains(&client_id)
        || client_id.starts_with(SYNC_CLIENT_PREFIX);
    if is_meant_for_standby || call.session.is_on_controller_listener() {
        return Ok(None);
    }

    let change = Change { call, reader, why };
    match call.api {
        CreateTopics => change.refuse_new_topics(&image),
        DeleteTopics => change.refuse_deleted_topics(),
        AlterConfigs => change.refuse_replaced_settings(),
        IncrementalAlterConfigs => change.refuse_changed_settings(),
        CreateAcls => change.refuse_new_acls(),
        DeleteAcls => change.refuse_deleted_acls(),
        AlterClientQuotas => change.refuse_quotas(),
        OffsetCommit => change.refuse_reset(),
        _ => change.refuse_change_of_group(),
    }
}

/// The message that names the cluster that serves, if a switch has come as far as `first_stage`.
fn explanation(image: &Image, first_stage: Stage) -> Option<String> {
    let (switch, state, remedy) = match switches::moved(image) {
        Some(switch) => (switch, "has switched", "Make the change there."),
        None if first_stage == Stage::Leaving => {
            let switch = switches::leaving(image).filter(|switch| switch.terms.moves_clients)?;
            (switch, "is switching", "Try again when the switch is finished or taken back.")
        }
        None => return None,
    };

    let link = mirrors::link(image, &switch.link).unwrap_or_default();
    Some(format!(
        "This cluster {state} its clients to the cluster '{}' at {}. {remedy} To change only this \
         cluster, give the tool the property client.id={STANDBY_CLIENT}.",
        switch.link,
        link.bootstrap()
    ))
}

/// A request that may have to be refused, and the message for that.
struct Change<'a> {
    call: &'a Call,
    reader: &'a Reader,
    why: String,
}

type Refused = Result<Option<Answer>, Refusal>;

impl Change<'_> {
    fn request<R: Request>(&self) -> Result<R, Refusal> {
        decode(self.call, self.reader.clone())
    }

    fn respond<R: Request>(&self, response: &R::Response) -> Refused {
        Ok(Some(frame::<R>(self.call.head(), response)))
    }

    fn message(&self) -> Option<String> {
        Some(self.why.clone())
    }

    fn refuse_new_topics(&self, image: &Image) -> Refused {
        use create_topics::{CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse};
        let request: CreateTopicsRequest = self.request()?;

        // Each cluster needs its own internal topics. An existing topic gets its usual error.
        let config = self.call.context.config.load();
        let own_topics = [APPLIED_TOPIC, config.schema_registry_topic(), config.audit_log_topic()];
        let is_harmless = |name: &str| {
            is_topic_of_nodes(name) || own_topics.contains(&name) || image.topics.id(name).is_some()
        };
        if request.topics.iter().all(|topic| is_harmless(&topic.name)) {
            return Ok(None);
        }

        let topics = request.topics.into_iter().map(|topic| CreatableTopicResult {
            name: topic.name,
            error_code: REFUSED.code(),
            error_message: self.message(),
            ..Default::default()
        });
        let response = CreateTopicsResponse { topics: topics.collect(), ..Default::default() };
        self.respond::<CreateTopicsRequest>(&response)
    }

    fn refuse_deleted_topics(&self) -> Refused {
        use delete_topics::{DeletableTopicResult, DeleteTopicsRequest, DeleteTopicsResponse};
        let request: DeleteTopicsRequest = self.request()?;

        // A request has one of the two lists, by its version.
        let named = request.topic_names.into_iter().map(|name| (Some(name), Default::default()));
        let identified = request.topics.into_iter().map(|topic| (topic.name, topic.topic_id));
        let results = named.chain(identified).map(|(name, topic_id)| DeletableTopicResult {
            name,
            topic_id,
            error_code: REFUSED.code(),
            error_message: self.message(),
            ..Default::default()
        });
        let response = DeleteTopicsResponse { responses: results.collect(), ..Default::default() };
        self.respond::<DeleteTopicsRequest>(&response)
    }

    /// AlterConfigs replaces all settings of a resource, and so also those that a link copies.
    fn refuse_replaced_settings(&self) -> Refused {
        use alter_configs::{
            AlterConfigsRequest, AlterConfigsResourceResponse, AlterConfigsResponse,
        };
        let request: AlterConfigsRequest = self.request()?;
        if request.resources.iter().all(|resource| resource.resource_type != TOPIC) {
            return Ok(None);
        }

        let results = request.resources.into_iter().map(|resource| AlterConfigsResourceResponse {
            resource_type: resource.resource_type,
            resource_name: resource.resource_name,
            error_code: REFUSED.code(),
            error_message: self.message(),
            ..Default::default()
        });
        let response = AlterConfigsResponse { responses: results.collect(), ..Default::default() };
        self.respond::<AlterConfigsRequest>(&response)
    }

    fn refuse_changed_settings(&self) -> Refused {
        use incremental_alter_configs::{
            AlterConfigsResourceResponse, IncrementalAlterConfigsRequest,
            IncrementalAlterConfigsResponse,
        };
        let request: IncrementalAlterConfigsRequest = self.request()?;

        let changes_what_clients_see = request
            .resources
            .iter()
            .filter(|resource| resource.resource_type == TOPIC)
            .flat_map(|resource| &resource.configs)
            .map(|config| config.name.as_str())
            .any(|key| {
                keys::is_marked(keys::TOPIC, key, Mark::Mirrored) || masks::DETAILS.contains(&key)
            });
        if !changes_what_clients_see {
            return Ok(None);
        }

        let results = request.resources.into_iter().map(|resource| AlterConfigsResourceResponse {
            resource_type: resource.resource_type,
            resource_name: resource.resource_name,
            error_code: REFUSED.code(),
            error_message: self.message(),
            ..Default::default()
        });
        let response =
            IncrementalAlterConfigsResponse { responses: results.collect(), ..Default::default() };
        self.respond::<IncrementalAlterConfigsRequest>(&response)
    }

    fn refuse_new_acls(&self) -> Refused {
        use create_acls::{AclCreationResult, CreateAclsRequest, CreateAclsResponse};
        let request: CreateAclsRequest = self.request()?;

        let result = AclCreationResult {
            error_code: REFUSED.code(),
            error_message: self.message(),
            ..Default::default()
        };
        let results = vec![result; request.creations.len()];
        self.respond::<CreateAclsRequest>(&CreateAclsResponse { results, ..Default::default() })
    }

    fn refuse_deleted_acls(&self) -> Refused {
        use delete_acls::{DeleteAclsFilterResult, DeleteAclsRequest, DeleteAclsResponse};
        let request: DeleteAclsRequest = self.request()?;

        let result = DeleteAclsFilterResult {
            error_code: REFUSED.code(),
            error_message: self.message(),
            ..Default::default()
        };
        let filter_results = vec![result; request.filters.len()];
        let response = DeleteAclsResponse { filter_results, ..Default::default() };
        self.respond::<DeleteAclsRequest>(&response)
    }

    fn refuse_quotas(&self) -> Refused {
        use alter_client_quotas::{
            AlterClientQuotasRequest, AlterClientQuotasResponse, EntryDataResponse,
        };
        let request: AlterClientQuotasRequest = self.request()?;

        let entries = request.entries.into_iter().map(|entry| EntryDataResponse {
            entity: entry.entity,
            error_code: REFUSED.code(),
            error_message: self.message(),
            ..Default::default()
        });
        let response =
            AlterClientQuotasResponse { entries: entries.collect(), ..Default::default() };
        self.respond::<AlterClientQuotasRequest>(&response)
    }

    /// Refuses a commit that comes from no member, which is how tools reset a group. The response
    /// has no field for a message.
    fn refuse_reset(&self) -> Refused {
        let request: offset_commit::OffsetCommitRequest = self.request()?;
        // Consumers with assigned partitions commit in the same way. Those of the REST proxy, and
        // console consumers without `--group`, are reading this cluster's own copy of the records.
        let is_reader = self.call.client_id.as_deref() == Some(injected::REST_CLIENT_ID)
            || request.group_id.starts_with("console-consumer-");
        let is_reset = request.generation_id_or_member_epoch < 0 && !is_reader;
        if !is_reset {
            return Ok(None);
        }
        injected::refuse_whole(self.call, self.reader, REFUSED).map(Some)
    }

    /// Refuses to delete groups or their offsets, and to reset share groups.
    fn refuse_change_of_group(&self) -> Refused {
        use alter_share_group_offsets::{
            AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse,
        };
        use delete_groups::{DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse};
        use delete_share_group_offsets::{
            DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse,
        };
        use offset_delete::{OffsetDeleteRequest, OffsetDeleteResponse};

        let error_code = REFUSED.code();
        let error_message = self.message();
        match self.call.api {
            ApiKey::DeleteGroups => {
                let request: DeleteGroupsRequest = self.request()?;
                let results =
                    request.groups_names.into_iter().map(|group_id| DeletableGroupResult {
                        group_id,
                        error_code,
                        error_message: error_message.clone(),
                        ..Default::default()
                    });
                let response =
                    DeleteGroupsResponse { results: results.collect(), ..Default::default() };
                self.respond::<DeleteGroupsRequest>(&response)
            }
            ApiKey::AlterShareGroupOffsets => {
                self.respond::<AlterShareGroupOffsetsRequest>(&AlterShareGroupOffsetsResponse {
                    error_code,
                    error_message,
                    ..Default::default()
                })
            }
            ApiKey::DeleteShareGroupOffsets => {
                self.respond::<DeleteShareGroupOffsetsRequest>(&DeleteShareGroupOffsetsResponse {
                    error_code,
                    error_message,
                    ..Default::default()
                })
            }
            _ => self.respond::<OffsetDeleteRequest>(&OffsetDeleteResponse {
                error_code,
                ..Default::default()
            }),
        }
    }
}
