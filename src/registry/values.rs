//! Finds the schema of a topic's key or value, for the columns of its table.

use crate::content::Version;
use crate::masker::MaskedTopic;
use crate::masks::{Masks, Unusable};
use crate::parsing::parse_stored;
use crate::readings::{Origin, Progress, Side};
use crate::scope::Scope;
use crate::state::State;
use crate::validator::Strategy;
use vltava_schemas::Schema;
use vltava_schemas::framing::{Frame, SchemaId};

/// The schemas of the keys or the values of one topic.
pub struct TopicSchemas<'a> {
    /// A state that was confirmed after the records were written.
    pub state: &'a State,
    pub topic: &'a str,
    /// Whether the keys are meant.
    pub is_key: bool,
    /// The strategy for subjects that the topic's settings name.
    pub strategy: Strategy,
    /// The source of the records, if a mirror has brought them.
    pub origin: Option<Origin<'a>>,
}

pub struct TopicSchema {
    /// The schema id, in the context where the schema was found.
    pub id: i32,
    /// The schema, or the reason why it cannot be parsed.
    pub parsed: Result<Schema, String>,
    /// Whether nothing ties it to this topic, so that the id may be another registry's.
    pub is_guessed: bool,
}

impl<'a> TopicSchemas<'a> {
    const fn side(&self, masks: &'a Masks, strategy: Strategy) -> Side<'a> {
        let topic = MaskedTopic {
            name: self.topic,
            hidden: &[],
            details: None,
            key_strategy: strategy,
            value_strategy: strategy,
        };
        Side { masks, state: self.state, topic, is_key: self.is_key, origin: self.origin }
    }

    fn parse(&self, version: &Version, is_guessed: bool) -> TopicSchema {
        let parsed = parse_stored(Scope::whole(self.state), version).map_err(|fault| fault.message);
        TopicSchema { id: version.id, parsed, is_guessed }
    }

    /// Whether the topic's subject or its settings say that there are schemas.
    pub fn are_expected(&self) -> bool {
        self.strategy != Strategy::Topic
            || self.side(&Masks::default(), self.strategy).has_own_subject()
    }

    /// The newest version of the topic's subject, if that is a JSON Schema.
    pub fn newest_json_schema(&self) -> Option<TopicSchema> {
        let subject =
            self.state.unaliased(self.side(&Masks::default(), self.strategy).own_subject());
        let newest = self.state.live(&subject).next_back()?;
        (newest.content.kind == "JSON").then(|| self.parse(newest, false))
    }

    /// Finds and parses the schema that `frame` names. It must be registered under a subject of
    /// this topic by one of the three name strategies, which are tried in turn.
    ///
    /// # Errors
    /// The reason why the id names no schema of this topic. That takes little time, and parsing may take long.
    pub fn find(&self, frame: &Frame<'_>) -> Result<TopicSchema, Unusable> {
        // The look-up of ids is shared with masking, whose `Side` is the keys or the values of a
        // topic under one strategy. Nothing is masked here, so its cache of plans is a throwaway.
        let masks = &Masks::default();
        let topic_side = self.side(masks, Strategy::Topic);
        let version_by = |strategy| {
            let (_, version) = self.side(masks, strategy).version(frame).ok()?;
            Some((version, strategy))
        };

        // A missing schema may still arrive while a mirror or an import is under way.
        let may_come = self.origin.is_some_and(|origin| origin.progress != Progress::Stopped)
            || self.state.mode_in_effect(&topic_side.own_subject()).imports();
        let unusable = if may_come { Unusable::NotYet } else { Unusable::Never };

        let (version, strategy) = match topic_side.version(frame) {
            Ok((_, version)) => (version, Strategy::Topic),
            Err((why, _)) => version_by(Strategy::TopicRecord)
                .or_else(|| version_by(Strategy::Record))
                .ok_or(unusable(why))?,
        };

        // A record that a mirror has copied has its source's id, which must mean the same schema
        // here.
        let is_numeric_id = matches!(frame.id, SchemaId::Id(_));
        let numbered_version = is_numeric_id.then_some(&**version);
        topic_side
            .check_origin(numbered_version, &topic_side.family(&[version]))
            .map_err(unusable)?;

        // A guid is certain, but a numeric id is only a guess in two cases. It may mean another
        // schema in another context. Or it was found only under the record's name, a subject that
        // any topic may use, although this topic has another strategy.
        let has_rival =
            topic_side.meanings(version).iter().any(|other| other.content != version.content);
        let is_unrelated = strategy == Strategy::Record && self.strategy != strategy;
        let is_guess = is_numeric_id && (has_rival || is_unrelated);
        Ok(self.parse(version, is_guess))
    }
}
