//! Changes dynamic settings of topics, brokers, groups and client metrics subscriptions. A broker has already checked
//! its own settings when its request arrives here.
//!
//! Pure: takes an image and a configuration, returns records and responses. `target` handles one resource; this file
//! has the common parts.

mod target;

#[cfg(test)]
mod tests;

use std::collections::HashMap;

use self::target::{Changes, Target, invalid_request};
use crate::masks;
use crate::requests::{Decision, RequestContext, code_and_message};
use vltava_config::Config;
use vltava_metadata::Image;
use vltava_metadata::configs::ResourceType;
use vltava_protocol::error::ApiError;
use vltava_protocol::wire::messages::alter_configs::{
    self, AlterConfigsRequest, AlterConfigsResponse,
};
use vltava_protocol::wire::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterConfigsResourceResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};
use vltava_raft::events::VersionedRecord;

/// The result for one resource: error code, message, kind and name.
type ResourceResult = (i16, Option<String>, i8, String);

/// The sender of a change: see [`RequestContext`].
#[derive(Clone, Copy, Default)]
pub(crate) struct Asker<'a> {
    pub(crate) is_direct: bool,
    pub(crate) visible_tags: &'a [String],
    pub(crate) may_sync_mirror: bool,
}

impl<'a> Asker<'a> {
    pub(crate) fn of(context: &'a RequestContext) -> Self {
        Self {
            is_direct: context.is_direct,
            visible_tags: &context.visible_tags,
            may_sync_mirror: context.may_sync_mirror,
        }
    }
}

/// Sets and deletes values, and edits lists (KIP-339). Each resource succeeds or fails on its own.
pub(crate) fn incremental_alter(
    image: &Image,
    config: &Config,
    request: &IncrementalAlterConfigsRequest,
    asker: Asker<'_>,
) -> Decision<IncrementalAlterConfigsResponse> {
    let resources = request.resources.iter();
    let named = resources.map(|one| (one.resource_type, &*one.resource_name, &*one.configs));
    let changes = |target: &Target<'_>, configs: &[_]| target.incremental(configs);
    let (records, verdicts) =
        decide_each(image, config, asker, named.collect(), request.validate_only, changes);
    let answer =
        |(error_code, error_message, resource_type, resource_name)| AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type,
            resource_name,
            ..Default::default()
        };
    let responses = verdicts.into_iter().map(answer).collect();
    Decision::atomic(records, IncrementalAlterConfigsResponse { responses, ..Default::default() })
}

/// Replaces all settings of each resource: settings that are not named are deleted (KIP-133).
pub(crate) fn alter(
    image: &Image,
    config: &Config,
    request: &AlterConfigsRequest,
    asker: Asker<'_>,
) -> Decision<AlterConfigsResponse> {
    let resources = request.resources.iter();
    let named = resources.map(|one| (one.resource_type, &*one.resource_name, &*one.configs));
    let changes = |target: &Target<'_>, configs: &[_]| Ok(target.replacement(configs));
    let (records, verdicts) =
        decide_each(image, config, asker, named.collect(), request.validate_only, changes);
    let answer = |(error_code, error_message, resource_type, resource_name)| {
        alter_configs::AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type,
            resource_name,
            ..Default::default()
        }
    };
    let responses = verdicts.into_iter().map(answer).collect();
    Decision::atomic(records, AlterConfigsResponse { responses, ..Default::default() })
}

/// Checks only the rules for topics, for one resource of IncrementalAlterConfigs.
pub fn check_incremental_rules(
    image: &Image,
    config: &Config,
    resource: &AlterConfigsResource,
) -> Result<(), ApiError> {
    let target = Target::new(image, config, false, resource.resource_type, &resource.resource_name);
    target.check_rules(&target.incremental(&resource.configs)?, false)
}

/// Checks only the rules for topics, for one resource of AlterConfigs.
pub fn check_replacement_rules(
    image: &Image,
    config: &Config,
    resource: &alter_configs::AlterConfigsResource,
) -> Result<(), ApiError> {
    let target = Target::new(image, config, false, resource.resource_type, &resource.resource_name);
    target.check_rules(&target.replacement(&resource.configs), false)
}

/// The result of each resource, and the records of those that succeed; no records if the request only validates.
fn decide_each<C>(
    image: &Image,
    config: &Config,
    asker: Asker<'_>,
    named: Vec<(i8, &str, &[C])>,
    validate_only: bool,
    changes: impl Fn(&Target<'_>, &[C]) -> Result<Changes, ApiError>,
) -> (Vec<VersionedRecord>, Vec<ResourceResult>) {
    let mut records = Vec::new();
    let mut verdicts = Vec::with_capacity(named.len());
    let mut times: HashMap<(i8, &str), usize> = HashMap::with_capacity(named.len());
    for &(kind, name, _) in &named {
        *times.entry((kind, name)).or_default() += 1;
    }
    let joined = [ResourceType::TOPIC.0, ResourceType::BROKER.0];
    let is_shared = named.iter().filter(|(kind, ..)| joined.contains(kind)).count() > 1;
    for &(kind, name, configs) in &named {
        let target = Target::new(image, config, asker.is_direct, kind, name);
        let result = match times[&(kind, name)] {
            1 => changes(&target, configs)
                .and_then(|changes| {
                    let records = target.decide(changes.clone())?;
                    if is_shared && kind == ResourceType::BROKER.0 {
                        crate::topic_rules::check_beside_others(config, &changes)?;
                    }
                    target.check_rules(&changes, asker.may_sync_mirror).map(|()| records)
                })
                .and_then(|records| masks::check_change(image, config, asker.visible_tags, records))
                .and_then(|records| {
                    crate::tables::check_change(image, config, asker.visible_tags, records)
                })
                .and_then(|records| crate::support::check_change(image, records))
                .and_then(|records| crate::mirrors::check_settings(image, records)),
            _ => Err(invalid_request("Each resource must appear at most once.")),
        };
        let (code, message) = code_and_message(&result.as_ref().map(|_| ()).map_err(Clone::clone));
        records.extend(result.unwrap_or_default());
        verdicts.push((code, message, kind, name.to_owned()));
    }
    if let Err(error) = crate::undo::check_window(image, config.undo_window_ms(), &records) {
        let (code, message) = code_and_message(&Err(error));
        for verdict in verdicts.iter_mut().filter(|verdict| verdict.0 == 0) {
            verdict.0 = code;
            verdict.1 = message.clone();
        }
        records.clear();
    }
    if validate_only {
        records.clear();
    }
    (records, verdicts)
}
