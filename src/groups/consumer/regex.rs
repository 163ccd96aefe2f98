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
    re2::compile(expression).map_err(|why| {
        ApiError::new(
            ErrorCode::InvalidRegularExpression,
            format!(
                "SubscribedTopicRegex `{expression}` is not a valid regular expression: {why}."
            ),
        )
    })
}

/// Those of `names` that match `pattern`. Fails at the first name that cannot be matched.
fn matching_names<'a>(
    pattern: &Pattern,
    names: impl Iterator<Item = &'a Arc<str>>,
) -> Result<BTreeSet<Arc<str>>, &'static str> {
    let mut matches = BTreeSet::new();
    for name in names {
        if pattern.is_match(name)? {
            matches.insert(name.clone());
        }
    }
    Ok(matches)
}

/// Returns the topics that match `expression` and that the client may see, or `None` while a
/// permission is not known yet. No topic matches if the expression needs too much memory or cannot
/// be compiled (an earlier release may have accepted it).
///
/// `candidates` is a cache that saves trying all topics each time. On entry it has the only names
/// that can match, or `None` to try all. Afterwards it has the names that do match, whoever may see
/// them. `filter` asks the authorizer, which may need time to answer.
pub(crate) fn resolve(
    expression: &str,
    candidates: &mut Option<BTreeSet<Arc<str>>>,
    filter: &TopicFilter,
    image: &Image,
) -> Option<BTreeSet<String>> {
    let Ok(pattern) = re2::compile(expression) else { return Some(BTreeSet::new()) };

    let matches = match candidates.take() {
        None => matching_names(&pattern, image.topics.names()),
        // A candidate may have been deleted since.
        Some(names) => {
            matching_names(&pattern, names.iter().filter(|name| image.topics.id(name).is_some()))
        }
    };
    let names = match matches {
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

    let TopicFilter(may_see) = filter;
    let mut topics = BTreeSet::new();
    let mut are_permissions_known = true;
    for name in names.iter() {
        match may_see(name) {
            Some(true) => {
                topics.insert(name.to_string());
            }
            Some(false) => {}
            // The authorizer has no answer yet, so the caller must try again. Still ask about the
            // remaining topics, so that the filter learns of all that the next attempt needs.
            None => are_permissions_known = false,
        }
    }
    are_permissions_known.then_some(topics)
}
