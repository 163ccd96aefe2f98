//! Subscriptions by regular expression.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use vltava_metadata::Image;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::re2::{self, Pattern};
use vltava_protocol::types::{Millis, Offset};

/// Whether the client may see a topic, by the topic's name; none if that is not known yet.
#[derive(Clone)]
pub struct TopicFilter(pub Arc<MaySee>);

type MaySee = dyn Fn(&str) -> Option<bool> + Send + Sync;

impl fmt::Debug for TopicFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TopicFilter")
    }
}

impl Default for TopicFilter {
    /// The client may see all topics.
    fn default() -> Self {
        Self(Arc::new(|_| Some(true)))
    }
}

/// The result of resolving an expression.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Resolved {
    /// The matching topics.
    pub(crate) topics: BTreeSet<String>,
    /// The metadata offset at which the expression was resolved.
    pub(crate) version: Offset,
    /// The time at which the expression was resolved.
    pub(crate) timestamp: Millis,
}

/// Compiles an expression.
///
/// # Errors
/// `INVALID_REGULAR_EXPRESSION`, with Kafka's text.
pub(crate) fn compile(expression: &str) -> Result<Pattern, ApiError> {
    let refuse = |why: &str| {
        ApiError::new(
            ErrorCode::InvalidRegularExpression,
            format!(
                "SubscribedTopicRegex `{expression}` is not a valid regular expression: {why}."
            ),
        )
    };
    re2::compile(expression).map_err(refuse)
}

/// The matching topics that the client may see. Empty if the expression cannot be compiled (an earlier release may have
/// accepted it) or needs too much memory. None while a permission is not known.
///
/// `candidates` are the names that can match, whoever may see them; none if all topics must be tried. Those that do
/// match are left in it.
pub(crate) fn resolve(
    expression: &str,
    candidates: &mut Option<BTreeSet<Arc<str>>>,
    filter: &TopicFilter,
    image: &Image,
) -> Option<BTreeSet<String>> {
    let Ok(pattern) = re2::compile(expression) else { return Some(BTreeSet::new()) };
    let matching = |name: &Arc<str>| match pattern.is_match(name) {
        Ok(is_match) => is_match.then(|| Ok(name.clone())),
        Err(why) => Some(Err(why)),
    };
    let found: Result<_, _> = match candidates.take() {
        None => image.topics.names().filter_map(matching).collect(),
        Some(few) => {
            few.iter().filter(|it| image.topics.id(it).is_some()).filter_map(matching).collect()
        }
    };
    let names = match found {
        Ok(names) => candidates.insert(names),
        Err(why) => {
            tracing::warn!(
                expression,
                why,
                "cannot match a subscription's regular expression; it matches no topics"
            );
            return Some(BTreeSet::new());
        }
    };
    let mut topics = BTreeSet::new();
    let mut is_known = true;
    for name in names.iter() {
        match (filter.0)(name) {
            Some(may_see) => topics.extend(may_see.then(|| name.to_string())),
            // Goes on, so that the filter learns of all topics that the next attempt needs.
            None => is_known = false,
        }
    }
    is_known.then_some(topics)
}
