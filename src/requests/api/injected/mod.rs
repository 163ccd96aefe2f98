//! The faults that a test asks of `vltava dev --test`: errors, delays, and lost requests and answers.
//!
//! Only a node of that command calls [`enable`]. No request and no setting does, so a server never has faults.
//!
//! `rule` parses a rule. `rules` shares the rules and their hits between the nodes. `errors` builds error responses.

mod errors;
mod rule;
mod rules;

use std::sync::OnceLock;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use super::Refusal;
use super::answer::{Answer, Pending};
use super::context::Call;
use super::table::Row;
use rule::Action;
pub use rule::{Rule, parse_period};
use rules::Hit;
pub use rules::{Listed, Rules};
use vltava_client::membership::Stage;
use vltava_protocol::wire::api_key::ApiKey;
use vltava_protocol::wire::codec::Reader;

/// The listener that the nodes of a test cluster use among themselves. Rules never apply to it.
pub const INTERNAL_LISTENER: &str = "INTERNAL";
/// How often a request that is held back checks whether its rule still exists.
const CHECK: Duration = Duration::from_millis(20);

static RULES: OnceLock<Rules> = OnceLock::new();

/// Applies these rules to the clients' requests of this process from now on.
pub fn enable(rules: Rules) {
    RULES.get_or_init(|| rules);
}

/// Starts a request: by the handler of `row`, unless a rule says otherwise.
#[inline]
pub(super) fn serve(row: &'static Row, call: Call, reader: Reader) -> Result<Pending, Refusal> {
    match RULES.get() {
        None => (row.serve)(call, reader),
        Some(rules) => serve_by_rules(rules, row, call, reader),
    }
}

#[cold]
fn serve_by_rules(
    rules: &'static Rules,
    row: &'static Row,
    call: Call,
    reader: Reader,
) -> Result<Pending, Refusal> {
    if call.session.is_controllers() || &*call.session.listener == INTERNAL_LISTENER {
        return (row.serve)(call, reader);
    }
    if let Some(hit) = find(rules, row, &call, &reader) {
        return apply(hit, row, call, reader);
    }
    if row.key != ApiKey::Fetch {
        return (row.serve)(call, reader);
    }
    // A fetch that is already waiting when a rule is added must not deliver the records that come after it.
    let again = call.copy();
    let fetching = (row.serve)(call, reader.clone())?;
    Ok(Box::pin(async move {
        let answer = fetching.await;
        match find(rules, row, &again, &reader) {
            Some(hit) => finish(apply(hit, row, again, reader)).await,
            None => answer,
        }
    }))
}

/// The first rule that applies to a request. Counts the hit.
fn find(rules: &Rules, row: &Row, call: &Call, reader: &Reader) -> Option<Hit> {
    rules.hit(|rule| {
        let is_client = |client: &str| call.client_id.as_deref().unwrap_or_default() == client;
        let has_topic = |topic: &str| errors::names_topic(row.key, call, reader.clone(), topic);
        rule.api == row.key
            && rule.client.as_deref().is_none_or(is_client)
            && rule.topic.as_deref().is_none_or(has_topic)
    })
}

fn apply(hit: Hit, row: &'static Row, call: Call, reader: Reader) -> Result<Pending, Refusal> {
    tracing::info!(rule = hit.id, api = row.key.name(), "a rule of the test applies to a request");
    let time = match hit.rule.action {
        Action::Error(code) => return errors::refuse(row, call, reader, &hit.rule, code),
        Action::Lose => {
            let working = (row.serve)(call, reader)?;
            return Ok(Box::pin(async move {
                working.await;
                Answer::Close
            }));
        }
        Action::Delay(time) => time,
        // The connection is not read meanwhile, so it would never notice that its client has gone.
        Action::Drop => {
            let idle_ms = call.context.config.load().connections_max_idle_ms();
            Duration::from_millis(u64::try_from(idle_ms).unwrap_or(u64::MAX))
        }
    };
    // Later Produce requests of the connection must not overtake this one.
    call.session.is_long.store(true, Ordering::Relaxed);
    Ok(Box::pin(async move {
        let is_stopping = || *call.context.stage.lock() == Stage::Leaving;
        let began = Instant::now();
        while began.elapsed() < time && hit.has_rule() && !is_stopping() {
            tokio::time::sleep(CHECK.min(time.saturating_sub(began.elapsed()))).await;
        }
        if hit.rule.action == Action::Drop {
            return Answer::Close;
        }
        call.session.is_long.store(false, Ordering::Relaxed);
        finish((row.serve)(call, reader)).await
    }))
}

/// The answer of a request that was started late. One that cannot be decoded closes the connection, as always.
async fn finish(started: Result<Pending, Refusal>) -> Answer {
    match started {
        Ok(pending) => pending.await,
        Err(_) => Answer::Close,
    }
}
