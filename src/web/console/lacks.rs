//! What an answer lacks. Each answer has the field `lacks`, and the pages show it without being asked. Pure.
//!
//! The functions that go on without a broker or a partition take a [`Lacks`], so a call cannot leave
//! something out in silence.

use std::collections::BTreeSet;

use serde_json::Value;

use super::fault::Fault;
use super::pulse::Seen;
use vltava_metadata::Image;
use vltava_protocol::types::{OFFSETS_TOPIC, TopicPartition};

/// The most partitions that a sentence names.
const NAMED_MAX: usize = 10;

#[derive(Debug, Default)]
pub(super) struct Lacks {
    /// The nodes that answered when the call began.
    pub(super) seen: Seen,
    /// Whether a partition of the offsets topic has no leader. No broker lists its groups.
    has_offline_groups: bool,
    partitions: BTreeSet<TopicPartition>,
    sentences: Vec<String>,
}

impl Lacks {
    pub(super) fn new(seen: Seen, image: &Image) -> Self {
        let has_offline_groups = image.topics.by_name(OFFSETS_TOPIC).is_some_and(|topic| {
            topic.partitions.iter().any(|(_, partition)| partition.leader().is_none())
        });
        Self { seen, has_offline_groups, ..Self::default() }
    }

    pub(super) fn add(&mut self, sentence: String) {
        if !self.sentences.contains(&sentence) {
            self.sentences.push(sentence);
        }
    }

    /// Notes partitions whose offsets are unknown.
    pub(super) fn add_partitions(&mut self, places: impl IntoIterator<Item = TopicPartition>) {
        self.partitions.extend(places);
    }

    /// Notes that the `things` of the fenced brokers are missing, such as their disks.
    pub(super) fn add_fenced(&mut self, things: &str) {
        for id in self.seen.fenced.clone() {
            self.add(format!("The {things} of broker {id} are missing: it does not serve."));
        }
    }

    /// Notes the groups that have no coordinator, if there may be any.
    pub(super) fn add_offline_groups(&mut self) {
        if self.has_offline_groups {
            let why = format!("a partition of {OFFSETS_TOPIC} has no leader");
            self.add(format!("Some groups may be missing: {why}."));
        }
    }

    /// Whether the call has left nothing out.
    pub(super) fn is_whole(&self) -> bool {
        self.partitions.is_empty() && self.sentences.is_empty()
    }

    /// Fails if a partition is left out. A change is made whole, or not at all.
    pub(super) fn require_partitions(&self) -> Result<(), Fault> {
        if self.partitions.is_empty() {
            return Ok(());
        }
        Err(Fault::unavailable("Nothing is changed, because all partitions are needed."))
    }

    /// Fails at once where a request would wait for the active controller in vain.
    pub(super) fn require_controller(&self) -> Result<(), Fault> {
        if self.seen.lacks_controller {
            return Err(Fault::unavailable("Only the active controller knows this."));
        }
        Ok(())
    }

    fn all_sentences(&self) -> Vec<String> {
        let mut all = self.seen.doubts();
        if !self.partitions.is_empty() {
            let first = self.partitions.iter().take(NAMED_MAX).map(ToString::to_string);
            let mut names = Vec::from_iter(first).join(", ");
            if self.partitions.len() > NAMED_MAX {
                names.push_str(&format!(" and {} more", self.partitions.len() - NAMED_MAX));
            }
            all.push(format!("These partitions are missing, because no leader answers: {names}."));
        }
        all.extend(self.sentences.iter().cloned());
        all
    }

    /// Adds the lacks to an answer, or to an error that they may explain.
    pub(super) fn attach(&self, outcome: Result<Value, Fault>) -> Result<Value, Fault> {
        let sentences = self.all_sentences();
        match outcome {
            Ok(mut answer) => {
                if let Some(fields) = answer.as_object_mut() {
                    fields.insert("lacks".to_owned(), sentences.into());
                }
                Ok(answer)
            }
            Err(fault) if fault.status == 404 || fault.status >= 500 => {
                Err(sentences.iter().fold(fault, |fault, sentence| fault.followed_by(sentence)))
            }
            Err(fault) => Err(fault),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_answer_and_an_error_name_the_missing_partitions() {
        let mut lacks = Lacks::default();
        assert_eq!(lacks.attach(Ok(json!({}))), Ok(json!({"lacks": []})));
        assert_eq!(lacks.require_partitions(), Ok(()));

        lacks.add_partitions((0..12).map(|partition| TopicPartition::new("a", partition)));
        let answer = lacks.attach(Ok(json!({}))).expect("it stays an answer");
        assert!(answer["lacks"][0].as_str().is_some_and(|it| it.ends_with("a-9 and 2 more.")));
        let refused = lacks.attach(lacks.require_partitions().map(|()| Value::Null));
        assert!(refused.is_err_and(|fault| fault.message.contains("a-0, a-1")));
    }
}
