//! Consumer groups: their members, the members' partitions, and lags.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::links::{Links, Place};
use crate::members;
use crate::rest::call::{Answer, Call, number};
use crate::rest::failure::Failure;
use vltava_client::Cluster;
use vltava_client::admin::groups::{self, Member};
use vltava_client::admin::topics;
use vltava_client::offsets::{LATEST, committed, list_offsets};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::types::{NodeId, Offset, TopicPartition};
use vltava_protocol::wire::messages::list_groups::ListedGroup;

struct Group {
    listed: ListedGroup,
    coordinator: NodeId,
    place: Place,
    state: String,
    assignor: String,
    members: Vec<Member>,
}

/// The committed offset and the end of a partition.
type Lags = BTreeMap<TopicPartition, (Offset, Offset)>;

/// Share groups, streams groups and the groups of Connect are not among the consumer groups.
fn is_consumer_group(group: &ListedGroup) -> bool {
    matches!(&*group.protocol_type, "consumer" | "")
}

/// Answers a call below `/consumer-groups`. `path` has the segments after that.
pub(super) async fn route(call: &Call<'_>, path: &[&str]) -> Result<Answer, Failure> {
    let links = &Links::new(call);
    let mut client = call.client().await?;
    let cluster = client.cluster();
    let [id, path @ ..] = path else { return list(links, cluster).await };
    let group = match members::find(cluster, id).await? {
        (coordinator, listed) if is_consumer_group(&listed) => {
            let with_partitions = true;
            Group::describe(cluster, coordinator, listed, with_partitions).await?
        }
        _ => return Err(Failure::missing("The consumer group")),
    };

    // Begins the response for a list of resources of `kind`, whose URL is the group's followed by
    // `name`. `finish_with` adds the resources.
    let list = |kind, name| links.list(kind, &group.place.only(name).path);
    match path {
        [] => Ok(group.to_json(links).into()),
        ["consumers"] => list("KafkaConsumer", "consumers")
            .finish_with(group.members.iter().map(|member| group.member(links, member))),
        ["consumers", id, path @ ..] => group.route_member(links, id, path),
        ["lag-summary"] => Ok(group.summary(links, &group.lags(cluster).await?)?.into()),
        ["lags"] => {
            let lags = group.lags(cluster).await?;
            list("KafkaConsumerLag", "lags")
                .finish_with(lags.iter().map(|(place, lag)| group.lag(links, place, *lag)))
        }
        ["lags", topic, "partitions", partition] => {
            let place = TopicPartition::new(*topic, number(partition)?);
            let lag = group
                .lags(cluster)
                .await?
                .remove(&place)
                .ok_or_else(|| Failure::missing(format!("An offset in {place}")))?;
            Ok(group.lag(links, &place, lag).into())
        }
        _ => Err(Failure::no_route()),
    }
}

async fn list(links: &Links, cluster: &mut Cluster) -> Result<Answer, Failure> {
    let mut list = links.list("KafkaConsumerGroup", "/consumer-groups");
    for (coordinator, groups) in groups::listed(cluster).await? {
        for listed in groups.into_iter().filter(is_consumer_group) {
            match Group::describe(cluster, coordinator, listed, false).await {
                // Skip groups that are gone or denied: a user who may describe the cluster gets all groups listed.
                Err(Failure { code: Failure::DENIED | 404, .. }) => {}
                group => list.extend([group?.to_json(links)])?,
            }
        }
    }
    list.finish_with([])
}

/// Converts `PreparingRebalance` to `PREPARING_REBALANCE`.
fn to_upper_snake_case(word: &str) -> String {
    let mut converted = String::new();
    for (index, letter) in word.char_indices() {
        if index > 0 && letter.is_ascii_uppercase() {
            converted.push('_');
        }
        converted.push(letter.to_ascii_uppercase());
    }
    converted
}

impl Group {
    async fn describe(
        cluster: &mut Cluster,
        coordinator: NodeId,
        listed: ListedGroup,
        with_partitions: bool,
    ) -> Result<Self, Failure> {
        let groups::Group { state, assignor, members, .. } =
            members::describe(cluster, &listed, with_partitions).await?;
        let place = Place::default().child("consumer-group", &listed.group_id);
        Ok(Self { listed, coordinator, place, state, assignor, members })
    }

    fn to_json(&self, links: &Links) -> Value {
        let classic = self.members.iter().filter(|member| member.is_classic).count();
        let fields = json!({
            "consumer_group_id": self.listed.group_id,
            "is_simple": self.listed.protocol_type.is_empty(),
            "partition_assignor": self.assignor,
            "state": to_upper_snake_case(&self.state),
            "type": to_upper_snake_case(&self.listed.group_type),
            "is_mixed_consumer_group": (1..self.members.len()).contains(&classic),
            "coordinator": links.related(&Place::broker(self.coordinator).path),
            "consumers": links.below(&self.place, "consumers"),
            "lag_summary": links.below(&self.place, "lag-summary"),
        });
        links.resource("KafkaConsumerGroup", &self.place, fields)
    }

    fn member(&self, links: &Links, member: &Member) -> Value {
        let place = self.place.child("consumer", &member.id);
        let fields = json!({
            "consumer_group_id": self.listed.group_id,
            "consumer_id": member.id,
            "instance_id": member.instance_id,
            "client_id": member.client_id,
            "assignments": links.below(&place, "assignments"),
        });
        links.resource("KafkaConsumer", &place, fields)
    }

    /// Answers a call for the member `id`, or for its assignments. `path` has the segments after
    /// the id.
    fn route_member(&self, links: &Links, id: &str, path: &[&str]) -> Result<Answer, Failure> {
        let member = self
            .members
            .iter()
            .find(|member| member.id == id)
            .ok_or_else(|| Failure::missing("The consumer"))?;
        // A `Place` is the URL path and the resource name of a REST resource, and `links` turns it
        // into full URLs. Here `place` is also used for a partition.
        let member_place = self.place.child("consumer", id);
        let assignment = |place: &TopicPartition| {
            let fields = json!({
                "consumer_group_id": self.listed.group_id,
                "consumer_id": id,
                "topic_name": place.topic,
                "partition_id": place.partition,
                "partition": links.related(&Place::partition(&place.topic, place.partition).path),
                "lag": links.related(&self.lag_place(place).path),
            });
            let place =
                member_place.child("assignment", &place.topic).child("partition", place.partition);
            links.resource("KafkaConsumerAssignment", &place, fields)
        };

        match path {
            [] => Ok(self.member(links, member).into()),
            ["assignments"] => links
                .list("KafkaConsumerAssignment", &member_place.only("assignments").path)
                .finish_with(member.partitions().map(|place| assignment(&place))),
            ["assignments", topic, "partitions", partition] => {
                let place = TopicPartition::new(*topic, number(partition)?);
                if !member.owns(&place) {
                    return Err(Failure::missing("The assignment"));
                }
                Ok(assignment(&place).into())
            }
            _ => Err(Failure::no_route()),
        }
    }

    /// Returns the lags in the partitions in which the group has an offset. A partition whose end
    /// is unknown is an error: without it the sum would look better than it is.
    async fn lags(&self, cluster: &mut Cluster) -> Result<Lags, Failure> {
        let committed = committed(cluster, &self.listed.group_id, None).await?;
        topics::refresh(cluster, committed.keys()).await?;
        let times = committed
            .keys()
            .filter(|place| cluster.has(place))
            .map(|place| (place.clone(), LATEST))
            .collect_map();

        let mut lags = Lags::new();
        for (place, end) in list_offsets(cluster, &times, 0).await? {
            let end = end?;
            lags.extend(committed.get(&place).map(|committed| (place, (committed.offset, end))));
        }
        Ok(lags)
    }

    fn lag_place(&self, place: &TopicPartition) -> Place {
        self.place.child("lag", &place.topic).child("partition", place.partition)
    }

    fn owner(&self, place: &TopicPartition) -> Option<&Member> {
        self.members.iter().find(|member| member.owns(place))
    }

    fn lag(&self, links: &Links, place: &TopicPartition, (offset, end): (Offset, Offset)) -> Value {
        let owner = self.owner(place);
        let fields = json!({
            "consumer_group_id": self.listed.group_id,
            "topic_name": place.topic,
            "partition_id": place.partition,
            "consumer_id": owner.map_or("", |member| &member.id),
            "instance_id": owner.and_then(|member| member.instance_id.as_ref()),
            "client_id": owner.map_or("", |member| &member.client_id),
            "current_offset": offset,
            "log_end_offset": end,
            "lag": (end - offset).max(0),
        });
        links.resource("KafkaConsumerLag", &self.lag_place(place), fields)
    }

    /// The group's total lag, and the partition and the member with the largest lag.
    fn summary(&self, links: &Links, lags: &Lags) -> Result<Value, Failure> {
        let lags = || lags.iter().map(|(place, (offset, end))| (place, (end - offset).max(0)));
        let (place, max) = lags()
            .max_by_key(|(_, lag)| *lag)
            .ok_or_else(|| Failure::missing("An offset of the group"))?;
        let owner = self.owner(place);
        let id = owner.map_or("", |member| &member.id);
        let fields = json!({
            "consumer_group_id": self.listed.group_id,
            "max_lag_consumer_id": id,
            "max_lag_instance_id": owner.and_then(|member| member.instance_id.as_ref()),
            "max_lag_client_id": owner.map_or("", |member| &member.client_id),
            "max_lag_topic_name": place.topic,
            "max_lag_partition_id": place.partition,
            "max_lag": max,
            "total_lag": lags().map(|(_, lag)| lag).sum::<i64>(),
            "max_lag_consumer": links.related(&self.place.child("consumer", id).path),
            "max_lag_partition": links.related(&Place::partition(&place.topic, place.partition).path),
        });
        Ok(links.resource("KafkaConsumerGroupLagSummary", &self.place.only("lag-summary"), fields))
    }
}
