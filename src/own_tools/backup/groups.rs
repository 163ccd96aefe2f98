//! Reads what a backup has of groups: their offsets and their settings. What cannot be read is
//! taken from the previous backup.

use std::collections::BTreeMap;

use super::leaders::is_led;
use super::manifest::{Groups, Manifest, Position};
use super::{group_settings, share_groups};
use vltava_client::admin::groups::every_group;
use vltava_client::offsets::committed;
use vltava_client::partition::no_leader;
use vltava_client::{ClientError, Cluster};
use vltava_metadata::configs::ConfigMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{OFFSETS_TOPIC, TopicPartition};
use vltava_tools::options::Exception;
use vltava_tools::tool::IncludeList;

/// The groups of a backup.
#[derive(Default)]
pub(super) struct SavedGroups {
    /// The committed offsets of consumer groups and streams groups.
    pub(super) committed: Groups,
    /// The start offsets of share groups.
    pub(super) shared: Groups,
    pub(super) configs: BTreeMap<String, ConfigMap>,
    /// Why groups may be missing from the cluster's list.
    pub(super) offsets_error: Option<ClientError>,
    /// A line for each share group's offsets, and each group's settings, that cannot be read.
    pub(super) failures: Vec<String>,
}

/// Reads the groups for one backup.
pub(super) struct GroupReader<'a> {
    pub(super) cluster: &'a mut Cluster,
    /// The topics whose offsets are saved.
    pub(super) topics: &'a IncludeList,
    /// Whether the user has selected the topics. Only their groups' settings are saved then.
    pub(super) is_chosen: bool,
    pub(super) previous: &'a Manifest,
}

impl GroupReader<'_> {
    pub(super) async fn read(mut self) -> Result<SavedGroups, Exception> {
        // A group is silently missing from the list if it has no coordinator, or if its coordinator
        // cannot read its partition. So wait for the coordinators, and then check that the groups
        // of the previous backup that are not listed are really gone.
        let offsets_error = await_coordinators(self.cluster).await.err();
        let mut saved = SavedGroups { offsets_error, ..SavedGroups::default() };
        self.read_offsets(&mut saved).await?;

        let kinds = [
            (&saved.committed, &self.previous.groups),
            (&saved.shared, &self.previous.share_groups),
        ];
        for (groups, before) in kinds {
            if saved.offsets_error.is_none() {
                saved.offsets_error = look_for_unlisted(self.cluster, groups, before).await.err();
            }
        }
        if saved.offsets_error.is_some() {
            add_unlisted_groups(&mut saved.committed, &self.previous.groups);
            add_unlisted_groups(&mut saved.shared, &self.previous.share_groups);
        }

        self.read_settings(&mut saved).await?;
        Ok(saved)
    }

    /// Reads the offsets that the listed groups have in the backup's topics.
    async fn read_offsets(&mut self, saved: &mut SavedGroups) -> Result<(), Exception> {
        for group in every_group(self.cluster).await? {
            let name = group.group_id;
            let (all, groups) = if group.group_type.eq_ignore_ascii_case("share") {
                (self.start_offsets(&name, &mut saved.failures).await, &mut saved.shared)
            } else {
                (committed_offsets(self.cluster, &name).await?, &mut saved.committed)
            };

            for position in all {
                if self.topics.includes(&position.topic)? {
                    groups.entry(name.clone()).or_default().push(position);
                }
            }
        }
        Ok(())
    }

    /// The start offsets of a share group, or those of the previous backup and a line in `failures`.
    async fn start_offsets(&mut self, group: &str, failures: &mut Vec<String>) -> Vec<Position> {
        // After one failure, do not wait again: each wait takes a minute, and there may be hundreds.
        let read = if failures.is_empty() {
            self.cluster.retry(async |cluster| share_groups::read(cluster, group).await).await
        } else {
            share_groups::read(self.cluster, group).await
        };
        read.unwrap_or_else(|error| {
            failures.push(format!("{group}: its offsets cannot be read: {error}"));
            self.previous.share_groups.get(group).cloned().unwrap_or_default()
        })
    }

    async fn read_settings(&mut self, saved: &mut SavedGroups) -> Result<(), ClientError> {
        for group in group_settings::names(self.cluster).await? {
            let has_offsets =
                saved.committed.contains_key(&group) || saved.shared.contains_key(&group);
            if self.is_chosen && !has_offsets {
                continue;
            }

            let configs = match group_settings::read(self.cluster, &group).await {
                Ok(configs) => configs,
                Err(error) if error.code() == Some(ErrorCode::GroupAuthorizationFailed) => {
                    saved.failures.push(format!(
                        "{group}: its settings cannot be read: this user lacks the permission DescribeConfigs on it"
                    ));
                    self.previous.group_configs.get(&group).cloned().unwrap_or_default()
                }
                Err(error) => return Err(error),
            };
            if !configs.is_empty() {
                saved.configs.insert(group, configs);
            }
        }
        Ok(())
    }
}

async fn committed_offsets(
    cluster: &mut Cluster,
    group: &str,
) -> Result<Vec<Position>, ClientError> {
    let positions = committed(cluster, group, None).await?.into_iter().map(|(place, commit)| {
        let TopicPartition { topic, partition } = place;
        Position { topic, partition, offset: commit.offset, metadata: commit.metadata }
    });
    Ok(positions.collect())
}

/// Waits until each group has a coordinator: a group without one is not listed.
async fn await_coordinators(cluster: &mut Cluster) -> Result<(), ClientError> {
    let led = cluster.retry(async |cluster| {
        if is_led(cluster, OFFSETS_TOPIC).await? { Ok(()) } else { Err(no_leader()) }
    });
    led.await
}

/// Fails if groups of the previous backup, `before`, may only seem to be gone. A coordinator that
/// cannot read its partition lists no groups, although the partition has a leader.
async fn look_for_unlisted(
    cluster: &mut Cluster,
    groups: &Groups,
    before: &Groups,
) -> Result<(), ClientError> {
    for group in before.keys().filter(|group| !groups.contains_key(*group)) {
        match committed(cluster, group, None).await {
            Err(error) if error.is_retriable() => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Adds the groups of the previous backup that are not listed now.
fn add_unlisted_groups(groups: &mut Groups, before: &Groups) {
    for (group, positions) in before {
        groups.entry(group.clone()).or_insert_with(|| positions.clone());
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use vltava_client::{Settings, testing};
    use vltava_protocol::wire::api_key::ApiKey;
    use vltava_protocol::wire::messages::find_coordinator::{
        FindCoordinatorRequest, FindCoordinatorResponse,
    };
    use vltava_protocol::wire::messages::metadata::{
        MetadataRequest, MetadataResponse, MetadataResponsePartition, MetadataResponseTopic,
    };

    #[tokio::test]
    async fn groups_without_a_coordinator_stay_in_the_backup() {
        let mut leaders = vec![1, -1];
        let versions = [(ApiKey::Metadata, 9)];
        let address = testing::serve(&versions, move |asked| {
            let leader_id = leaders.pop().unwrap_or(1);
            let partition = MetadataResponsePartition { leader_id, ..Default::default() };
            let topic = MetadataResponseTopic {
                name: Some(OFFSETS_TOPIC.to_owned()),
                partitions: vec![partition],
                ..Default::default()
            };
            let answer = MetadataResponse { topics: vec![topic], ..Default::default() };
            asked.answer::<MetadataRequest>(&answer)
        });
        let mut cluster = Cluster::new(&address.await, Settings::default(), Duration::ZERO);
        assert!(await_coordinators(&mut cluster).await.is_err());
        assert!(await_coordinators(&mut cluster).await.is_ok());

        let at = |offset| vec![Position { offset, ..Position::default() }];
        let mut groups = Groups::from([("a".to_owned(), at(2))]);
        let before = Groups::from([("a".to_owned(), at(1)), ("b".to_owned(), at(1))]);
        add_unlisted_groups(&mut groups, &before);
        assert_eq!(groups, Groups::from([("a".to_owned(), at(2)), ("b".to_owned(), at(1))]));
    }

    #[tokio::test]
    async fn a_group_is_gone_only_if_its_coordinator_says_so() {
        let address = testing::serve(&[(ApiKey::FindCoordinator, 3)], |asked| {
            let error_code = ErrorCode::CoordinatorNotAvailable.code();
            let answer = FindCoordinatorResponse { error_code, ..Default::default() };
            asked.answer::<FindCoordinatorRequest>(&answer)
        });
        let mut cluster = Cluster::new(&address.await, Settings::default(), Duration::ZERO);
        let before = Groups::from([("a".to_owned(), Vec::new())]);
        assert!(look_for_unlisted(&mut cluster, &before, &before).await.is_ok());
        assert!(look_for_unlisted(&mut cluster, &Groups::new(), &before).await.is_err());
    }
}
