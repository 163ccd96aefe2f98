//! Asks another node for its time, and a controller for the safety settings of its file.
//!
//! Question and answer are a tagged field of ApiVersions, which Kafka's nodes and earlier releases skip. The answer is
//! a line with the time, and then lines of `KEY=VALUE`.

use std::collections::BTreeMap;

use crate::{ClientError, Connection, identity};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::extensions::tag;
use vltava_protocol::types::Millis;
use vltava_protocol::wire::codec::UnknownTags;

/// A node's answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The time of its wall clock.
    pub now: Millis,
    /// The safety settings of its file, if it was asked on a controller's listener.
    pub settings: BTreeMap<String, String>,
}

impl Answer {
    /// Adds the answer to the tagged fields of a response.
    pub fn attach(&self, tags: &mut UnknownTags) {
        let mut text = self.now.to_string();
        text.extend(self.settings.iter().map(|(key, value)| format!("\n{key}={value}")));
        tags.push(tag::SURVEY, text.as_bytes());
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let mut lines = std::str::from_utf8(bytes).ok()?.lines();
        let now = lines.next()?.parse().ok().filter(|now| (0..Millis::MAX / 4).contains(now))?;
        let pairs = lines.filter_map(|line| line.split_once('='));
        Some(Self {
            now,
            settings: pairs.map(|(key, value)| (key.into(), value.into())).collect_map(),
        })
    }
}

/// Asks the node at the other end; none if it does not know the question.
pub async fn ask(connection: &Connection) -> Result<Option<Answer>, ClientError> {
    let mut question = UnknownTags::default();
    question.push(tag::SURVEY, &[]);
    let tags = identity::exchange_tags(connection, question).await?;
    Ok(tags.get(tag::SURVEY).and_then(Answer::decode))
}

/// Sends a controller a question about refused credentials; none if it does not know such
/// questions.
pub async fn ask_about_refusals(
    connection: &Connection,
    question: &str,
) -> Result<Option<String>, ClientError> {
    let mut tags = UnknownTags::default();
    tags.push(tag::REFUSALS, question.as_bytes());
    let tags = identity::exchange_tags(connection, tags).await?;
    Ok(tags.get(tag::REFUSALS).map(|text| String::from_utf8_lossy(text).into_owned()))
}
