//! The responses with which a cluster refuses changes, once its clients move to another one.

use std::collections::BTreeSet;

use crate::api::answer::Answer;
use crate::api::context::Call;
use crate::api::table::decode;
use crate::api::{Refusal, frame, injected};
use vltava_client::admin::settings::{BROKER, CLIENT_METRICS, GROUP, TOPIC};
use vltava_metadata::{Image, client_settings, mirrors, switches};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{APPLIED_TOPIC, is_topic_of_nodes};
use vltava_protocol::wire::api_key::ApiKey;
use vltava_protocol::wire::codec::Reader;
use vltava_protocol::wire::message::Request;
use vltava_protocol::wire::messages::{
    alter_client_quotas, alter_configs, alter_share_group_offsets, alter_user_scram_credentials,
    create_acls, create_delegation_token, create_partitions, create_topics, delete_acls,
    delete_groups, delete_records, delete_share_group_offsets, delete_topics,
    incremental_alter_configs, offset_commit, offset_delete, renew_delegation_token,
};

const REFUSED: ErrorCode = ErrorCode::PolicyViolation;

/// Whether the setting `key` of a resource of this type is there only for clients to feel.
fn is_felt(resource_type: i8, key: &str) -> bool {
    match resource_type {
        TOPIC => client_settings::is_of_topic(key),
        BROKER => client_settings::is_of_broker(key) && !client_settings::is_safeguard(key),
        GROUP | CLIENT_METRICS => true,
        _ => false,
    }
}

/// A request that may have to be refused, and the message for that.
pub(super) struct Change<'a> {
    pub(super) call: &'a Call,
    pub(super) reader: &'a Reader,
    pub(super) why: String,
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

    pub(super) fn refuse_new_topics(&self, image: &Image) -> Refused {
        use create_topics::{CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse};
        let request: CreateTopicsRequest = self.request()?;

        // Each cluster needs its own internal topics. An existing topic gets its usual error.
        let config = self.call.context.config.load();
        let own_topics = [APPLIED_TOPIC, config.schema_registry_topic(), config.audit_log_topic()];
        let is_harmless = |name: &str| {
            is_topic_of_nodes(name) || own_topics.contains(&name) || image.topics.id(name).is_some()
        };
        // A broker asks the controller for these itself, and may have other names for them.
        let session = &self.call.session;
        let is_for_broker = session.is_on_controller_listener() && !session.is_forwarded();
        if is_for_broker || request.topics.iter().all(|topic| is_harmless(&topic.name)) {
            return Ok(None);
        }

        let code = super::refusal_of_new_topics(image).unwrap_or(REFUSED);
        let topics = request.topics.into_iter().map(|topic| CreatableTopicResult {
            name: topic.name,
            error_code: code.code(),
            error_message: self.message(),
            ..Default::default()
        });
        let response = CreateTopicsResponse { topics: topics.collect(), ..Default::default() };
        self.respond::<CreateTopicsRequest>(&response)
    }

    pub(super) fn refuse_deleted_topics(&self) -> Refused {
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

    pub(super) fn refuse_new_partitions(&self) -> Refused {
        use create_partitions::{
            CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopicResult,
        };
        let request: CreatePartitionsRequest = self.request()?;

        let results = request.topics.into_iter().map(|topic| CreatePartitionsTopicResult {
            name: topic.name,
            error_code: REFUSED.code(),
            error_message: self.message(),
            ..Default::default()
        });
        let response =
            CreatePartitionsResponse { results: results.collect(), ..Default::default() };
        self.respond::<CreatePartitionsRequest>(&response)
    }

    /// The response has no field for a message. Other clients than tools, such as Kafka Streams, get
    /// an error after which they look for the leader again, and so find the other cluster.
    pub(super) fn refuse_deleted_records(&self, is_tool: bool) -> Refused {
        use delete_records::{
            DeleteRecordsPartitionResult, DeleteRecordsRequest, DeleteRecordsResponse,
            DeleteRecordsTopicResult,
        };
        let request: DeleteRecordsRequest = self.request()?;

        // Only topics that move, or have moved, have an original in the other cluster.
        let image = self.call.context.image();
        let has_moved = |name: &str| {
            switches::leaving(&image).is_some()
                || switches::is_fenced(&image, name)
                || mirrors::is_mirrored(&image, name)
        };
        if !request.topics.iter().any(|topic| has_moved(&topic.name)) {
            return Ok(None);
        }

        let code = if is_tool { REFUSED } else { ErrorCode::NotLeaderOrFollower };
        let topics = request.topics.into_iter().map(|topic| {
            let partitions =
                topic.partitions.iter().map(|partition| DeleteRecordsPartitionResult {
                    partition_index: partition.partition_index,
                    low_watermark: -1,
                    error_code: code.code(),
                    ..Default::default()
                });
            let partitions = partitions.collect();
            DeleteRecordsTopicResult { name: topic.name, partitions, ..Default::default() }
        });
        let response = DeleteRecordsResponse { topics: topics.collect(), ..Default::default() };
        self.respond::<DeleteRecordsRequest>(&response)
    }

    /// AlterConfigs replaces all settings of a resource, and so also those that it does not name.
    pub(super) fn refuse_replaced_settings(&self) -> Refused {
        use alter_configs::{
            AlterConfigsRequest, AlterConfigsResourceResponse, AlterConfigsResponse,
        };
        let request: AlterConfigsRequest = self.request()?;
        let changes_what_clients_see = request.resources.iter().any(|resource| {
            let kind = resource.resource_type;
            matches!(kind, TOPIC | GROUP | CLIENT_METRICS)
                || resource.configs.iter().any(|config| is_felt(kind, &config.name))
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
        let response = AlterConfigsResponse { responses: results.collect(), ..Default::default() };
        self.respond::<AlterConfigsRequest>(&response)
    }

    pub(super) fn refuse_changed_settings(&self) -> Refused {
        use incremental_alter_configs::{
            AlterConfigsResourceResponse, IncrementalAlterConfigsRequest,
            IncrementalAlterConfigsResponse,
        };
        let request: IncrementalAlterConfigsRequest = self.request()?;

        let changes_what_clients_see = request.resources.iter().any(|resource| {
            resource.configs.iter().any(|config| is_felt(resource.resource_type, &config.name))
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

    pub(super) fn refuse_new_acls(&self) -> Refused {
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

    pub(super) fn refuse_deleted_acls(&self) -> Refused {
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

    pub(super) fn refuse_quotas(&self) -> Refused {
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

    pub(super) fn refuse_users(&self) -> Refused {
        use alter_user_scram_credentials::{
            AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
            AlterUserScramCredentialsResult,
        };
        let request: AlterUserScramCredentialsRequest = self.request()?;

        // The response has one result for each user, however many of its credentials change.
        let deleted = request.deletions.into_iter().map(|deletion| deletion.name);
        let changed = request.upsertions.into_iter().map(|upsertion| upsertion.name);
        let users: BTreeSet<_> = deleted.chain(changed).collect();
        let results = users.into_iter().map(|user| AlterUserScramCredentialsResult {
            user,
            error_code: REFUSED.code(),
            error_message: self.message(),
            ..Default::default()
        });
        let response =
            AlterUserScramCredentialsResponse { results: results.collect(), ..Default::default() };
        self.respond::<AlterUserScramCredentialsRequest>(&response)
    }

    /// Refuses to create or renew a delegation token. The responses have no field for a message.
    pub(super) fn refuse_token(&self) -> Refused {
        use create_delegation_token::{
            CreateDelegationTokenRequest, CreateDelegationTokenResponse,
        };
        use renew_delegation_token::{RenewDelegationTokenRequest, RenewDelegationTokenResponse};

        let error_code = REFUSED.code();
        if self.call.api == ApiKey::CreateDelegationToken {
            let response = CreateDelegationTokenResponse { error_code, ..Default::default() };
            self.respond::<CreateDelegationTokenRequest>(&response)
        } else {
            let response = RenewDelegationTokenResponse { error_code, ..Default::default() };
            self.respond::<RenewDelegationTokenRequest>(&response)
        }
    }

    /// Refuses a commit that comes from no member, which is how tools reset a group. The response
    /// has no field for a message.
    pub(super) fn refuse_reset(&self) -> Refused {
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
    pub(super) fn refuse_change_of_group(&self) -> Refused {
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
