//! Tells which share groups lose their positions with a deleted topic. Their coordinators drop that
//! state at the deletion, so an undo cannot give it back.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Survey;
use super::plan::Plan;
use vltava_client::Cluster;
use vltava_protocol::wire::messages::list_groups::ListGroupsRequest;
use vltava_protocol::wire::messages::share_group_describe::ShareGroupDescribeRequest;

/// The time that a coordinator has for each answer.
const ANSWERED_WITHIN: Duration = Duration::from_secs(10);

/// The share groups of a cluster. The plans of one survey ask for them only once.
#[derive(Debug, Default)]
pub(super) struct ShareGroups {
    /// The groups with members, each with the topics to which these subscribe.
    subscriptions: Vec<(String, BTreeSet<String>)>,
    /// The groups that have no members, or could not be described.
    unknown: Vec<String>,
}

impl ShareGroups {
    async fn ask(cluster: &mut Cluster, survey: &Survey) -> Self {
        let brokers = Vec::from_iter(survey.brokers.keys().copied());
        let request = ListGroupsRequest::default();
        let mut groups = Self::default();
        for (broker, answer) in cluster.ask_each(&brokers, &request, ANSWERED_WITHIN).await {
            let listed = answer.map(|response| response.groups).unwrap_or_default();
            let shared =
                listed.into_iter().filter(|group| group.group_type.eq_ignore_ascii_case("share"));
            let group_ids = Vec::from_iter(shared.map(|group| group.group_id));
            if group_ids.is_empty() {
                continue;
            }

            groups.unknown.extend(group_ids.iter().cloned());
            let request = ShareGroupDescribeRequest { group_ids, ..Default::default() };
            let answers = cluster.ask_each(&[broker], &request, ANSWERED_WITHIN).await;
            let responses = answers.into_iter().filter_map(|(_, answer)| answer.ok());
            for group in responses.flat_map(|response| response.groups) {
                if group.members.is_empty() {
                    continue;
                }
                groups.unknown.retain(|id| *id != group.group_id);
                let topics =
                    group.members.into_iter().flat_map(|member| member.subscribed_topic_names);
                groups.subscriptions.push((group.group_id, topics.collect()));
            }
        }
        groups
    }
}

impl Plan {
    /// Adds a warning for the share groups that subscribe to the deleted `topic`, and a line for
    /// those of which nobody can tell any more whether they have read it.
    pub(super) async fn name_share_groups(
        &mut self,
        cluster: &mut Cluster,
        survey: &Survey,
        topic: &str,
    ) {
        let groups = match survey.share_groups.get() {
            Some(groups) => groups,
            None => {
                let asked = ShareGroups::ask(cluster, survey).await;
                survey.share_groups.get_or_init(|| asked)
            }
        };
        let subscribers = groups.subscriptions.iter().filter(|(_, topics)| topics.contains(topic));
        let readers = Vec::from_iter(subscribers.map(|(group, _)| group.as_str()));
        let unknown = &groups.unknown;

        let advice = "They begin anew as share.auto.offset.reset says, by default after the \
                      restored records. `vltava share-groups --reset-offsets` moves a stopped group";
        if !readers.is_empty() {
            let groups = readers.join(", ");
            self.doubts.push(format!(
                "these share groups have lost their positions in {topic}: {groups}. {advice}"
            ));
        }
        if !unknown.is_empty() {
            let groups = unknown.join(", ");
            self.lines.push(format!(
                "If these share groups have read {topic}, their positions do not return: {groups}. {advice}."
            ));
        }
    }
}
