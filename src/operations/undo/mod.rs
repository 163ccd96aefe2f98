//! Lists destructive changes, called acts, and takes one back. `vltava undo` and the console use it.
//!
//! # The life of a deleted topic
//!
//! 1. The controller stores the act beside the deletion, with the topic's ACLs (`controller::undo`). Each broker keeps
//!    its log (`log::undo`). Each coordinator notes the offsets of its groups, and how open transactions end
//!    (`groups::losses`, `groups::receipts`, `transactions::deleted_topics`).
//! 2. [`Survey::take`] asks all brokers until they have done that, and `acts` makes one list of their answers.
//! 3. [`Plan::for_entry`] chooses the best log of each partition, has the controller check the new topic, and names
//!    each difference between what the act took and what is left.
//! 4. [`Plan::execute`] sends the offsets, and then creates a topic with a new id, whose [`Source`] names the logs.
//!    Only the replica with the best log is in sync. The others begin with their own, and compare them as followers do.
//! 5. If a client has created a topic of the same name since, called a namesake, the controller
//!    deletes it in the same batch. The namesake's records then return under another name, by the
//!    same steps, and no broker gives them up before that.
//!
//! Records that were deleted from the start of a log return in the same way, but in another topic,
//! because a follower never lowers its log start offset.
//! Offsets, settings and ACLs return by ordinary requests.
//!
//! [`Source`]: vltava_protocol::undo::Source

mod acts;
mod choosing;
mod differences;
mod plan;
mod purge;
mod readers;
mod restore;
mod share_groups;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::OnceLock;
use std::time::Duration;

use serde_json::{Value, json};

pub use acts::Entry;
pub use plan::{Names, Plan};
pub use purge::purge;

use vltava_client::{ClientError, Cluster};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::extensions::tag;
use vltava_protocol::json::decode;
use vltava_protocol::text::counted;
use vltava_protocol::types::{Millis, NodeId, OFFSETS_TOPIC, Offset};
use vltava_protocol::undo::{Change, Holdings, Obstacle, Source, Topic, UndoFolder};
use vltava_protocol::wire::messages::describe_log_dirs::DescribeLogDirsRequest;
use vltava_protocol::wire::messages::metadata::MetadataRequest;
use vltava_runtime::pause::Pause;

/// The longest wait for brokers that are still carrying out an act.
const CARRIED_OUT_WITHIN: Duration = Duration::from_secs(10);
/// The time that a broker has to list its folders, and perhaps to search the object store.
const ANSWERED_WITHIN: Duration = Duration::from_secs(30);
/// The time in which a broker must show that it is alive.
const ALIVE_WITHIN: Duration = Duration::from_secs(5);

/// A future in a box is compiled here, and not once more in each crate that awaits it.
type Pending<'a, T> = Pin<Box<dyn Future<Output = Result<T, ClientError>> + 'a>>;

/// What all brokers have kept for undo.
#[derive(Debug, Default)]
pub struct Survey {
    /// The answer of each broker that supports undo. Never empty.
    brokers: BTreeMap<NodeId, Holdings>,
    /// All registered brokers, with the fenced ones last.
    registered: Vec<NodeId>,
    /// The brokers that are drained: all their log directories are cordoned.
    drained: Vec<NodeId>,
    /// A line for each broker or disk whose folders are unknown.
    pub gaps: Vec<String>,
    /// The brokers that run Kafka or an earlier release, and therefore keep nothing.
    unsupported: Vec<NodeId>,
    /// The cluster's share groups, once a plan has asked for them.
    share_groups: OnceLock<share_groups::ShareGroups>,
}

impl Survey {
    /// Asks all brokers what they have kept. If `traced` names a topic, they also search for any
    /// traces of its deleted records.
    ///
    /// Waits for brokers that are still carrying out an act, and names them in `gaps` if they take
    /// too long.
    pub fn take<'a>(cluster: &'a mut Cluster, traced: Option<&'a str>) -> Pending<'a, Self> {
        Box::pin(async move {
            let mut pause = Pause::until(CARRIED_OUT_WITHIN);
            let mut first_offset = None;
            loop {
                let mut survey = Self::ask(cluster, traced).await?;
                // Wait only for the acts that the first round knew of, not for later ones.
                let offset = *first_offset.get_or_insert(survey.newest().offset);
                let late = survey.late(offset);
                if late.is_empty() || !pause.again().await {
                    survey.gaps.extend(late);
                    return Ok(survey);
                }
            }
        })
    }

    /// Returns a line for each reason why the answers may lack something about the acts up to this
    /// `offset` of the metadata log.
    fn late(&self, offset: Offset) -> Vec<String> {
        let mut lines = Vec::new();
        for (id, holdings) in &self.brokers {
            if holdings.is_keeping || holdings.offset < offset {
                lines.push(format!("broker {id} has not caught up with the deletions"));
            }
        }

        // Without an answer from each broker, the plan has a warning already.
        let is_complete = self.brokers.len() == self.registered.len();
        let orphan = self.newest().unasked.iter().find(|partition| {
            is_complete
                && self.brokers.values().all(|holdings| holdings.unasked.contains(partition))
        });
        if let Some(partition) = orphan {
            lines.push(format!("{OFFSETS_TOPIC}-{partition} has no coordinator"));
        }
        lines
    }

    /// Asks each broker once what it has kept for undo. With `traced`, the brokers also report
    /// where they still have deleted records of that topic, which a purge needs to know.
    ///
    /// A broker that does not answer is listed in the survey's `gaps`. Fails if the user lacks the
    /// permission, or if no broker that supports undo answers.
    async fn ask(cluster: &mut Cluster, traced: Option<&str>) -> Result<Self, ClientError> {
        let mut brokers = cluster.registered().await?.brokers;
        // The survey lists the fenced brokers last. They are not asked.
        brokers.sort_by_key(|broker| (broker.is_fenced, broker.broker_id));
        // The question travels in a tagged field of a DescribeLogDirs request for no topics.
        let mut request = DescribeLogDirsRequest { topics: Some(Vec::new()), ..Default::default() };
        request.unknown_tags.push(tag::UNDO, traced.unwrap_or_default().as_bytes());
        let registered = brokers.iter().map(|broker| broker.broker_id).collect();
        let serving = Vec::from_iter(
            brokers.iter().filter(|broker| !broker.is_fenced).map(|broker| broker.broker_id),
        );

        // Reading all its folders can take a broker long, so first find out with a cheap request and
        // a short time limit which brokers are alive.
        let ping = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
        let pinged = cluster.ask_each(&serving, &ping, ALIVE_WITHIN).await.into_iter();
        let alive = Vec::from_iter(pinged.filter(|(_, answer)| answer.is_ok()).map(|(id, _)| id));

        let mut survey = Self { registered, ..Self::default() };
        let mut answers =
            BTreeMap::from_iter(cluster.ask_each(&alive, &request, ANSWERED_WITHIN).await);
        for id in brokers.iter().map(|broker| broker.broker_id) {
            let Some(Ok(answer)) = answers.remove(&id) else {
                survey.gaps.push(format!("broker {id} does not answer"));
                continue;
            };
            ClientError::check(
                answer.error_code,
                Some("undo needs Alter on the cluster".to_owned()),
            )?;
            let mut working_dirs = answer.results.iter().filter(|dir| dir.error_code == 0);
            if working_dirs.all(|dir| dir.is_cordoned) {
                survey.drained.push(id);
            }
            // A response without the tagged field comes from Kafka or an earlier release.
            survey.add(id, answer.unknown_tags.get(tag::UNDO));
        }

        if survey.brokers.is_empty() {
            let summary = "no broker answers that can undo anything".to_owned();
            return Err(refusal(survey.gaps.iter().fold(summary, |text, gap| text + "; " + gap)));
        }
        Ok(survey)
    }

    /// Adds the answer of broker `id`. `field` is its tagged field for undo, which Kafka and earlier
    /// releases do not send.
    fn add(&mut self, id: NodeId, field: Option<&[u8]>) {
        match field.map(decode::<Holdings>) {
            Some(Ok(holdings)) => {
                let unread = holdings.unread.iter();
                self.gaps.extend(unread.map(|dir| format!("broker {id} cannot read {dir}")));
                self.brokers.insert(id, holdings);
            }
            Some(Err(why)) => {
                self.gaps.push(format!("broker {id} sends an unreadable answer ({why})"))
            }
            None => self.unsupported.push(id),
        }
    }

    /// The answer of the broker with the newest metadata.
    fn newest(&self) -> &Holdings {
        self.brokers
            .values()
            .max_by_key(|holdings| holdings.offset)
            .expect("a survey has an answer")
    }

    /// The brokers' time, and `undo.window.ms`.
    pub fn time_and_window(&self) -> (Millis, Millis) {
        (self.newest().now, self.newest().window_ms)
    }

    /// Returns the caveats that are printed with the list of acts: what could not be asked or read,
    /// which purges are unfinished, and which kinds of topic undo does not cover.
    pub fn notes(&self) -> Vec<String> {
        let newest = self.newest();
        let mut notes = self.gaps.clone();
        notes.extend(self.unreadable());
        notes.extend(self.unlisted());
        for id in &self.unsupported {
            notes.push(format!("broker {id} runs Kafka or an earlier release, and keeps nothing"));
        }
        for order in &newest.orders {
            notes.push(format!(
                "the order to purge {order} stands: purge again when all brokers are back"
            ));
        }

        // One example is enough. Internal topics are not covered either, but need no mention.
        let unsupported = newest.topics.iter().find_map(|topic| match &topic.obstacle {
            None | Some(Obstacle::Internal) => None,
            Some(kind) => Some((&topic.name, kind)),
        });
        if let Some((name, kind)) = unsupported {
            notes.push(format!("nothing is kept of tiered, diskless and mirrored topics: {name}, for one, is {kind}"));
        }
        notes
    }

    /// Returns a line for each act that could no longer be undone in full without `brokers`.
    pub fn kept_only_by(&self, brokers: &BTreeSet<NodeId>) -> Vec<String> {
        let mut entries = self.entries();
        entries.retain(|entry| entry.remark.is_none() && entry.needs_one_of(brokers));
        entries.iter().map(|entry| format!("{} {}", entry.id, entry.what)).collect()
    }

    /// Returns the list of acts, with its caveats, as JSON.
    pub fn to_json(&self) -> Value {
        let acts = Vec::from_iter(self.entries().into_iter().map(entry_json));
        json!({"windowMs": self.newest().window_ms, "acts": acts, "notes": self.notes()})
    }

    /// Returns a line for each place that still has deleted records of the topic that was given to
    /// [`Survey::take`].
    pub fn traces(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (id, holdings) in &self.brokers {
            lines.extend(holdings.traces.iter().map(|trace| format!("broker {id} has {trace}")));
        }
        lines
    }

    /// The topics that were restored from the records of topics with this name.
    pub fn restored_from(&self, topic: &str) -> Vec<&str> {
        self.restorations()
            .filter(|(_, name, source)| source.topic == topic && *name != topic)
            .map(|(_, name, _)| name)
            .collect()
    }

    /// Whether any broker knows of an existing or deleted topic with this name.
    pub fn knows(&self, topic: &str) -> bool {
        let mut acts = self.newest().acts.values();
        self.topic(topic).is_some()
            || acts
                .any(|act| matches!(&act.change, Change::Topic(deleted) if deleted.name == topic))
            || !self.traces().is_empty()
    }

    /// Lists each act that has restored records, oldest first: its key in the metadata, the name of
    /// the new topic, and where the records came from.
    fn restorations(&self) -> impl Iterator<Item = (&str, &str, &Source)> {
        let mut restorations = Vec::new();
        for (key, act) in &self.newest().acts {
            if let Change::Restored(name, source) = &act.change {
                restorations.push((act.time, (key.as_str(), name.as_str(), source)));
            }
        }
        restorations.sort_by_key(|(time, _)| *time);
        restorations.into_iter().map(|(_, restoration)| restoration)
    }

    /// Lists every kept folder, with the broker that has it.
    fn folders(&self) -> impl Iterator<Item = (NodeId, &UndoFolder)> {
        self.brokers.iter().flat_map(|(id, holdings)| holdings.held.iter().map(|held| (*id, held)))
    }

    fn topic(&self, name: &str) -> Option<&Topic> {
        self.brokers.values().flat_map(|holdings| &holdings.topics).find(|topic| topic.name == name)
    }
}

fn entry_json(entry: Entry) -> Value {
    let Entry { id, time, who, what, remark, kind, .. } = entry;
    let has_records = !matches!(kind, acts::Kind::Acls(_) | acts::Kind::Offsets(_));
    json!({"id": id, "time": time, "who": who, "what": what, "remark": remark, "hasRecords": has_records})
}

fn refusal(text: impl Into<String>) -> ClientError {
    ClientError::Api(ApiError::new(ErrorCode::InvalidRequest, text.into()))
}

/// The text of an error, without its code if it has a message.
pub fn reason(error: &ClientError) -> String {
    match error {
        ClientError::Api(error) if error.text().is_empty() => error.code.message().to_owned(),
        ClientError::Api(error) => error.text().to_owned(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_is_late_until_it_has_the_metadata_and_has_filled_its_folders() {
        let answer = |offset, is_keeping| Holdings { offset, is_keeping, ..Holdings::default() };
        let brokers = [(1, answer(9, false)), (2, answer(8, false)), (3, answer(10, true))].into();
        let late = Survey { brokers, ..Survey::default() }.late(9);
        assert_eq!(
            late,
            [2, 3].map(|id| format!("broker {id} has not caught up with the deletions"))
        );
    }

    #[test]
    fn a_broker_with_an_unreadable_answer_is_not_taken_for_kafka() {
        let mut survey = Survey::default();
        survey.add(1, Some(br#"{"later":true}"#));
        survey.add(2, None);
        assert_eq!(survey.unsupported, [2]);
        assert!(survey.gaps[0].starts_with("broker 1 sends an unreadable answer"));
    }

    #[test]
    fn a_survey_is_late_until_each_coordinator_has_answered() {
        let late = |second| {
            let answer = |unasked| Holdings { unasked, ..Holdings::default() };
            let brokers = [(1, answer(vec![0, 7])), (2, answer(second))].into();
            Survey { brokers, registered: vec![1, 2], ..Survey::default() }.late(0)
        };
        assert_eq!(late(vec![3]), [""; 0]);
        assert_eq!(late(vec![3, 7]), ["__consumer_offsets-7 has no coordinator"]);
    }
}
