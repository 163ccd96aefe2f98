//! Finds the schema of a topic's value, for the columns of its table.

use crate::masker::MaskedTopic;
use crate::masks::{Masks, Unusable};

use crate::parsing::parse_stored;
use crate::readings::{Origin, Progress, Side};
use crate::scope::Scope;
use crate::state::State;
use crate::validator::Strategy;
use vltava_schemas::Schema;
use vltava_schemas::framing::{Frame, SchemaId};

/// The schemas of the values of one topic.
pub struct ValueSchemas<'a> {
    /// A state that was confirmed after the values were written.
    pub state: &'a State,
    /// The topic.
    pub topic: &'a str,
    /// The source of the values, if a mirror has brought them.
    pub origin: Option<Origin<'a>>,
    /// Whether there are permissions. Then the id of another topic's schema must not show its fields as columns.
    pub is_guarded: bool,
}

impl ValueSchemas<'_> {
    /// The schema that a value names, under any strategy for subjects, or the reason why it cannot be parsed.
    ///
    /// # Errors
    /// The reason why the id names no schema of this topic. That takes little time, and parsing may take long.
    pub fn find(&self, frame: &Frame<'_>) -> Result<Result<Schema, String>, Unusable> {
        let Self { state, origin, .. } = *self;
        let masks = &Masks::default();
        let side = |strategy| {
            let topic = MaskedTopic {
                name: self.topic,
                hidden: &[],
                details: None,
                key_strategy: strategy,
                value_strategy: strategy,
            };
            Side { masks, state, topic, is_key: false, origin }
        };
        let own = side(Strategy::Topic);
        let elsewhere = || {
            let named = [Strategy::TopicRecord, Strategy::Record]
                .into_iter()
                .find_map(|it| side(it).version(frame).ok());
            let any = own.holders(frame).iter().find(|it| it.context() == own.context());
            named.map(|(_, version)| version).or(any.filter(|_| !self.is_guarded))
        };
        let may_come = origin.is_some_and(|it| it.progress != Progress::Stopped)
            || state.mode_in_effect(&own.own_subject()).imports();
        let unusable = if may_come { Unusable::NotYet } else { Unusable::Never };
        let version = match own.version(frame) {
            Ok((_, version)) => version,
            Err((why, _)) => elsewhere().ok_or(unusable(why))?,
        };
        let by_number = matches!(frame.id, SchemaId::Id(_)).then_some(&**version);
        own.check_origin(by_number, &own.family(&[version])).map_err(unusable)?;
        Ok(parse_stored(Scope::whole(state), version).map_err(|fault| fault.message))
    }
}
