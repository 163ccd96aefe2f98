//! Starts the mirrors of the source's new topics, and copies the settings of mirrored ones.

use super::fence::is_current;
use super::machine::{self, PORTABLE};
use super::{BATCH, Ended, Mirrored, Round, at_home, at_source};
use crate::client::ClientError;
use crate::client::mirrors::{TOPIC, resource_with};
use crate::metadata::configs::ResourceType;
use crate::metadata::mirrors;
use crate::wire::messages::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use crate::wire::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};

/// The source of a value in DescribeConfigs that nobody has set.
const DEFAULT: i8 = 5;
/// The most starts in a round, so that the offsets of groups do not wait for long.
const STARTS_MAX: u64 = 500;

async fn alter(round: &mut Round<'_>, resources: Vec<AlterConfigsResource>) -> Ended {
    if resources.is_empty() {
        return Ok(());
    }
    let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
    for one in round.here.ask(&request).await.map_err(at_home)?.responses {
        round.count(&one.resource_name, one.error_code, one.error_message);
    }
    Ok(())
}

/// Starts the topics that match the filter and are missing here. An existing one would become read-only.
pub(super) async fn start_new(round: &mut Round<'_>) -> Ended {
    let filter = round.link.filter("topics");
    let topics = round.source.metadata(None, false).await.map_err(at_source)?.topics;
    let names = topics.into_iter().filter(|it| it.error_code == 0).filter_map(|it| it.name);
    // Such topics hold the state of a cluster, or of its registry.
    for name in names.filter(|name| !name.starts_with('_') && filter.matches(name)) {
        round.outcome.seen += 1;
        let image = round.context.image();
        if let Some(id) = image.topics.id(&name) {
            round.outcome.skipped += u64::from(mirrors::mirror_of(&image, id).is_none());
        } else if round.outcome.copied < STARTS_MAX {
            let link = [("link", Some(round.link.name.clone()))];
            alter(round, vec![resource_with((TOPIC, &name), "start", link)]).await?;
        }
    }
    Ok(())
}

pub(super) async fn copy_settings(round: &mut Round<'_>, topics: &[Mirrored]) -> Ended {
    let (filter, resource_type) = (round.link.filter("topic.properties"), ResourceType::TOPIC.0);
    let confirmed = round.confirmed(topics).await?;
    for some in confirmed.chunks(BATCH) {
        let resources = some.iter().map(|(topic, _)| DescribeConfigsResource {
            resource_type,
            resource_name: topic.name.to_string(),
            configuration_keys: Some(PORTABLE.map(str::to_owned).into()),
            ..Default::default()
        });
        let request =
            DescribeConfigsRequest { resources: resources.collect(), ..Default::default() };
        let results = round.source.ask(&request).await.map_err(at_source)?.results;
        let (image, mut changed, mut touched) = (round.context.image(), Vec::new(), Vec::new());
        for result in results {
            let resource_name = result.resource_name;
            // The source may name any topic, and a topic may have been stopped since.
            let meant = some.iter().find(|(topic, _)| *topic.name == *resource_name);
            let Some(meant) = meant.filter(|it| is_current(round.context, it)) else { continue };
            round.outcome.seen += 1;
            if let Err(error) = ClientError::check(result.error_code, result.error_message) {
                round.fail(&resource_name, at_source(error));
                continue;
            }
            let theirs = result.configs.into_iter().map(|config| {
                let is_set = config.config_source != DEFAULT;
                (config.name, config.value.filter(|_| is_set))
            });
            let ours = image.configs.topic(&resource_name).map(|ours| &**ours);
            let changes = machine::setting_changes(theirs.collect(), ours, &filter);
            let config = |(name, value): (String, Option<String>)| {
                let config_operation = i8::from(value.is_none());
                AlterableConfig { name, config_operation, value, ..Default::default() }
            };
            let configs: Vec<_> = changes.into_iter().map(config).collect();
            if !configs.is_empty() {
                touched.push(meant);
                changed.push(AlterConfigsResource {
                    resource_type,
                    resource_name,
                    configs,
                    ..Default::default()
                });
            }
        }
        round.fence.pass(round.context, &touched).await?;
        alter(round, changed).await?;
    }
    Ok(())
}
