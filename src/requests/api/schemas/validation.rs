//! Checks the schema ids in a producer's batch, in the same pass as its other checks.
//!
//! The check never waits. If it would refuse a batch that it might accept later, it returns the data that it lacks. The
//! request then waits for that data, and delays the later requests of its connection.

use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::Store;
use crate::api::context::Context;
use vltava_config::NameStrategy;
use vltava_network::http::Job;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::records::{self, Options, Record, Rejected, Validated};
use vltava_registry::{Strategy, Unparsed, Validator};

/// The data that a check lacks for a final result.
pub(in crate::api) enum Lack {
    /// The newest records of the registry: an id may have been registered a moment ago.
    Latest,
    /// The record type names of these schemas, which must be parsed first.
    Parsing(Vec<Unparsed>),
}

/// Checks a producer's batch as [`records::check`] does, and also the schema id of each key and
/// value. `strategies` name the subjects for keys and for values; `None` means no validation.
///
/// If `lack` is set on return, the error is not final: the caller must get that data and check
/// again. An unknown id is finally refused only if the registry's state `is_latest`.
pub(in crate::api) fn check(
    store: &Store,
    batch: Bytes,
    options: &Options<'_>,
    strategies: [Option<NameStrategy>; 2],
    is_latest: bool,
    lack: &mut Option<Lack>,
) -> Result<Validated, Rejected> {
    let Some(loaded) = store.whole() else {
        // This node has not read the registry yet.
        *lack = Some(Lack::Latest);
        let code = ErrorCode::RequestTimedOut;
        return Err(Rejected {
            code,
            message: String::new(),
            record_errors: Vec::new(),
            fault: None,
        });
    };

    let [key_strategy, value_strategy] = strategies.map(|strategy| {
        strategy.map(|strategy| match strategy {
            NameStrategy::Topic => Strategy::Topic,
            NameStrategy::Record => Strategy::Record,
            NameStrategy::TopicRecord => Strategy::TopicRecord,
        })
    });
    let is_key = true;
    let mut keys =
        key_strategy.map(|strategy| Validator::new(&loaded.state, options.topic, is_key, strategy));
    let mut values = value_strategy
        .map(|strategy| Validator::new(&loaded.state, options.topic, !is_key, strategy));

    let mut has_refused = false;
    let mut check_record = |record: &Record<'_>| {
        let result = check_side(&mut keys, record, record.key)
            .and_then(|()| check_side(&mut values, record, record.value));
        has_refused |= result.is_err();
        result
    };
    let checked = records::check_each(batch, options, Some(&mut check_record));

    // A refusal is not final if a newer state of the registry might know the id, or if a schema
    // must be parsed first.
    if has_refused {
        let validators = [keys, values].into_iter().flatten();
        let (missed, unparsed): (Vec<_>, Vec<_>) =
            validators.map(|validator| (validator.has_missed, validator.unparsed)).unzip();
        if missed.contains(&true) && !is_latest {
            *lack = Some(Lack::Latest);
        } else if unparsed.iter().any(|schemas| !schemas.is_empty()) {
            *lack = Some(Lack::Parsing(unparsed));
        } else {
            store.counts.refused_batches.fetch_add(1, Ordering::Relaxed);
        }
    }
    checked
}

/// Validates the schema id of a key or a value. A null key and a tombstone have no schema, and pass.
#[inline(always)]
fn check_side(
    validator: &mut Option<Validator<'_>>,
    record: &Record<'_>,
    data: Option<&[u8]>,
) -> Result<(), String> {
    let Some(validator) = validator else { return Ok(()) };
    let Some(data) = data else { return Ok(()) };
    if record.headers.is_empty() {
        return validator.check(None, data);
    }
    let name = validator.header().as_bytes();
    let header = record.headers.filter(|header| header.key == name).last();
    validator.check(header.and_then(|header| header.value), data)
}

/// Loads the registry data that one request's checks lack. Catches up once, and again only after a registry reset.
#[derive(Default)]
pub(in crate::api) struct SchemaLoader {
    /// Whether catching up with the schemas topic succeeded; none before the attempt.
    caught_up: Option<bool>,
}

impl SchemaLoader {
    pub(in crate::api) fn has_caught_up(&self) -> bool {
        self.caught_up == Some(true)
    }

    /// Gets the data that a check lacks: catches up with the schemas topic, or parses schemas on
    /// another thread.
    ///
    /// # Errors
    /// `REQUEST_TIMED_OUT`, after which producers try again.
    pub(in crate::api) async fn supply(
        &mut self,
        context: &Context,
        lack: Option<Lack>,
    ) -> Result<(), ErrorCode> {
        let store = &context.schemas;
        let is_supplied = match lack {
            None => true,
            Some(Lack::Latest) => {
                // A request catches up once, and again only if the state has been lost since.
                if self.caught_up.is_none() || (self.has_caught_up() && !store.is_ready()) {
                    self.caught_up = Some(store.catch_up().await);
                }
                self.has_caught_up()
            }
            Some(Lack::Parsing(unparsed)) => {
                // A partly loaded state may lack referenced schemas, and that failure would be cached.
                let loaded = store.whole().ok_or(ErrorCode::RequestTimedOut)?;
                let parse = move |_: &Job| {
                    for schemas in &unparsed {
                        schemas.parse(&loaded.state);
                    }
                };
                // All validations together get the worker threads of one user of the HTTP API.
                store.budget.share("validation").work(parse).await.is_some()
            }
        };
        if is_supplied { Ok(()) } else { Err(ErrorCode::RequestTimedOut) }
    }
}
