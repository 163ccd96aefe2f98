//! Applies the rules for topics before a request is forwarded to a controller that does not know them: one of Kafka,
//! or one whose file lacks a rule of this broker's file, or a default that a rule tests.
//!
//! The checks are the controller's own, on this broker's metadata and file. Any other controller is left to make them
//! itself: it has the latest state. While no controller answers, a broker never reports a violation,
//! because the defaults in its file may differ from those by which the controller will judge.

use std::sync::Arc;

use super::config_changes::current_config;
use super::context::Context;
use super::handlers::create_topics::refused_topic;
use super::topic_defaults;
use vltava_config::topic_rules::{Topic, TopicRules};
use vltava_config::{Config, safety};
use vltava_controller::topic_rules::{check_new_topic, check_partition_count, check_reassignment};
use vltava_metadata::Image;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::extensions::feature;
use vltava_protocol::wire::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartitionResponse, ReassignableTopicResponse,
};
use vltava_protocol::wire::messages::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsTopicResult,
};
use vltava_protocol::wire::messages::create_topics::{
    CreatableTopic, CreatableTopicResult, CreateTopicsRequest,
};

/// The metadata and the configuration by which this broker applies the rules.
struct LocalRules {
    image: Arc<Image>,
    config: Arc<Config>,
    /// Whether an active controller has just answered.
    has_controller: bool,
}

impl LocalRules {
    /// Returns `None` if there are no rules, or if the controller applies them.
    async fn find(context: &Context) -> Option<Self> {
        let image = context.image();
        let config = current_config(context, &image);
        let rules = TopicRules::from_config(&config)?;

        let runs_vltava = context.controller.runs_vltava().await;
        // A request waits for the next active controller, which is one of the registered ones.
        let knows_rules = runs_vltava.unwrap_or_else(|| all_controllers_run_vltava(&image));
        let lacks_some = topic_defaults::controller_file(context).is_some_and(|file| {
            safety::has_own_rules(&config, &file)
                || safety::has_own_defaults(&config, &rules, &file)
        });
        if knows_rules && !lacks_some {
            return None;
        }
        Some(Self { image, config, has_controller: runs_vltava.is_some() })
    }

    /// Runs `check`. Without a controller, its refusal becomes an error that clients retry.
    fn judge(
        &self,
        check: impl FnOnce(&Image, &Config) -> Result<(), ApiError>,
    ) -> Result<(), ApiError> {
        let verdict = check(&self.image, &self.config);
        if verdict.is_err() && !self.has_controller {
            let why =
                "No controller answers, so the rules for topics cannot be checked. Try again.";
            return Err(ApiError::new(ErrorCode::RequestTimedOut, why));
        }
        verdict
    }
}

/// Whether controllers are registered, and each of them as a node of Vltava.
fn all_controllers_run_vltava(image: &Image) -> bool {
    let controllers = &image.cluster.controllers;
    !controllers.is_empty()
        && controllers.values().all(|controller| {
            controller.supported_features.iter().any(|(name, _)| name == feature::NODE)
        })
}

/// Removes the items that `check` refuses, and returns their results.
fn take_refused<T, R>(
    items: &mut Vec<T>,
    check: impl Fn(&T) -> Result<(), ApiError>,
    result: impl Fn(&T, ApiError) -> R,
) -> Vec<R> {
    let mut refused = Vec::new();
    items.retain(|item| match check(item) {
        Ok(()) => true,
        Err(error) => {
            refused.push(result(item, error));
            false
        }
    });
    refused
}

/// Removes from `request` the topics that would break one of the operator's rules for topics, and
/// returns their results. Does nothing if the controller checks the rules itself.
pub(super) async fn take_out_refused_topics(
    context: &Context,
    request: &mut CreateTopicsRequest,
) -> Vec<CreatableTopicResult> {
    let Some(rules) = LocalRules::find(context).await else { return Vec::new() };
    let is_new = |topic: &CreatableTopic| rules.image.topics.by_name(&topic.name).is_none();
    let new_topics = request.topics.iter().filter(|topic| is_new(topic));
    let own_defaults = (rules.config.num_partitions(), rules.config.default_replication_factor());
    let (default_partitions, default_replicas) =
        topic_defaults::of_controller(context, new_topics).await.unwrap_or(own_defaults);

    let check = |topic: &CreatableTopic| {
        // Clients rely on TOPIC_ALREADY_EXISTS for a topic that is older than the rule.
        if !is_new(topic) {
            return Ok(());
        }
        let (partitions, replicas) = match topic.assignments.first() {
            Some(first) => (topic.assignments.len(), first.broker_ids.len()),
            None => (
                count_or_default(topic.num_partitions, default_partitions),
                count_or_default(topic.replication_factor.into(), default_replicas),
            ),
        };
        let settings = topic
            .configs
            .iter()
            .filter_map(|setting| Some((setting.name.clone(), setting.value.clone()?)))
            .collect_map();
        let new_topic = Topic { name: &topic.name, partitions, replicas, settings: &settings };
        rules.judge(|_, config| check_new_topic(config, new_topic))
    };
    take_refused(&mut request.topics, check, |topic, error| {
        refused_topic(topic.name.clone(), error)
    })
}

/// A number of partitions or replicas from a request, in which −1 stands for the default.
fn count_or_default(given: i32, default: i32) -> usize {
    usize::try_from(if given == -1 { default } else { given }).unwrap_or(0)
}

/// Removes the topics that would break a rule with more partitions, and returns their results.
pub(super) async fn refuse_partitions(
    context: &Context,
    request: &mut CreatePartitionsRequest,
) -> Vec<CreatePartitionsTopicResult> {
    let Some(rules) = LocalRules::find(context).await else { return Vec::new() };
    take_refused(
        &mut request.topics,
        |topic| {
            rules.judge(|image, config| {
                check_partition_count(image, config, &topic.name, topic.count)
            })
        },
        |topic, error| CreatePartitionsTopicResult {
            name: topic.name.clone(),
            error_code: error.code.code(),
            error_message: error.message,
            ..Default::default()
        },
    )
}

/// Removes the reassignments that would break a rule, and returns their results.
pub(super) async fn refuse_reassignments(
    context: &Context,
    request: &mut AlterPartitionReassignmentsRequest,
) -> Vec<ReassignableTopicResponse> {
    let Some(rules) = LocalRules::find(context).await else { return Vec::new() };
    let mut refused = Vec::new();
    for topic in &mut request.topics {
        let name = topic.name.clone();
        let partitions = take_refused(
            &mut topic.partitions,
            |partition| {
                let target = partition.replicas.as_deref();
                rules.judge(|image, config| {
                    check_reassignment(image, config, (&name, partition.partition_index), target)
                })
            },
            |partition, error| ReassignablePartitionResponse {
                partition_index: partition.partition_index,
                error_code: error.code.code(),
                error_message: error.message,
                ..Default::default()
            },
        );
        if !partitions.is_empty() {
            refused.push(ReassignableTopicResponse { name, partitions, ..Default::default() });
        }
    }
    refused
}

/// Applies the rules to new settings. `results` has an entry for each of `resources`; each entry
/// that has no error yet is replaced by the result of `check`.
pub(super) async fn refuse_settings<R>(
    context: &Context,
    resources: &[R],
    mut results: Vec<Result<(), ApiError>>,
    check: fn(&Image, &Config, &R) -> Result<(), ApiError>,
) -> Vec<Result<(), ApiError>> {
    let Some(rules) = LocalRules::find(context).await else { return results };
    for (resource, result) in resources.iter().zip(&mut results) {
        if result.is_ok() {
            *result = rules.judge(|image, config| check(image, config, resource));
        }
    }
    results
}
