//! The faults that a test asks of `vltava dev --test`: errors, delays, and lost requests and answers.
//!
//! Only a node of that command calls [`enable`]. No request and no setting does, so a server never has faults.
//!
//! `rule` parses a rule. `rules` shares the rules and their hits between the nodes. `errors` builds error responses.
//! `peer` tells whether a client is still connected.

mod errors;
mod peer;
mod rule;
mod rules;

use std::future::poll_fn;
use std::sync::OnceLock;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use tokio::time::Instant;

use super::Refusal;
use super::answer::{Answer, Pending};
use super::context::Call;
use super::table::Row;
pub(super) use errors::refuse_whole;
pub(crate) use peer::watch;
use rule::Action;
pub use rule::{Rule, parse_period};
use rules::Hit;
pub use rules::{Listed, Rules};
use vltava_client::membership::Stage;
use vltava_protocol::wire::codec::Reader;

/// The listener that the nodes of a test cluster use among themselves. Rules apply there only to the REST proxy.
pub const INTERNAL_LISTENER: &str = "INTERNAL";
/// The client id with which the REST proxy acts for its clients.
pub const REST_CLIENT_ID: &str = "rest";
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
    let is_between_nodes = &*call.session.listener == INTERNAL_LISTENER
        && call.client_id.as_deref() != Some(REST_CLIENT_ID);
    if is_between_nodes || call.session.is_on_controller_listener() {
        return (row.serve)(call, reader);
    }
    Subject { rules, row, call, reader, delayed_by: None }.start()
}

/// A client's request, to which rules may apply.
struct Subject {
    rules: &'static Rules,
    row: &'static Row,
    call: Call,
    reader: Reader,
    /// The last rule that has delayed it.
    delayed_by: Option<Hit>,
}

/// What happens to a request instead of its normal handling.
enum Verdict {
    /// This rule applies.
    Hit(Hit),
    /// An incremental fetch does not name its partitions, and a rule needs them.
    NeedsFullFetch,
}

impl Subject {
    /// Applies the first matching rule, or starts the handler and keeps watching for new rules.
    fn start(mut self) -> Result<Pending, Refusal> {
        if let Some(verdict) = self.find_verdict(false) {
            return self.apply(verdict, None);
        }
        let handler = self.start_handler()?;
        Ok(self.watch(handler))
    }

    /// Starts the handler. It gets the original call, which measures time, and `self` keeps a copy.
    fn start_handler(&mut self) -> Result<Pending, Refusal> {
        let copy = self.call.copy();
        (self.row.serve)(std::mem::replace(&mut self.call, copy), self.reader.clone())
    }

    /// Runs `handler`, and applies rules that are added while it waits. They are
    /// checked before the handler continues, so a ShareFetch that fails has acquired no records.
    fn watch(self, mut handler: Pending) -> Pending {
        Box::pin(async move {
            let outcome = poll_fn(|cx| match self.find_verdict(true) {
                Some(verdict) => Poll::Ready(Err(verdict)),
                None => handler.as_mut().poll(cx).map(Ok),
            })
            .await;
            match outcome {
                Ok(answer) => answer,
                Err(verdict) => finish(self.apply(verdict, Some(handler))).await,
            }
        })
    }

    /// Finds the first rule that applies to this request, and counts the hit. `has_begun` tells
    /// that the request's handler is already running, because the rule was added while it waited.
    fn find_verdict(&self, has_begun: bool) -> Option<Verdict> {
        let key = self.row.key;
        let client = self.call.client_id.as_deref().unwrap_or_default();
        // An error or a dropped request promises that the request has no effect, but a write that
        // has begun takes effect. So such a rule is left for the next request, unless this one is a
        // long poll, which only waits.
        let can_fail = !has_begun || super::LONG_POLLS.contains(&key);

        for candidate in self.rules.candidates(key) {
            let rule = &candidate.rule;
            let is_for_client = rule.client.as_deref().is_none_or(|wanted| wanted == client);
            let lets_request_take_effect = matches!(rule.action, Action::Lose | Action::Delay(_));
            // A request that a rule has delayed is checked again, but only against later rules.
            let is_next =
                self.delayed_by.as_ref().is_none_or(|delay| delay.is_followed_by(&candidate));
            if !(is_for_client && (can_fail || lets_request_take_effect) && is_next) {
                continue;
            }

            // An incremental fetch does not name all its partitions, so it cannot be matched
            // against a rule for a topic. Its session is ended, and the client sends a full fetch.
            if rule.needs_partitions() && errors::is_incremental_fetch(self) {
                return Some(Verdict::NeedsFullFetch);
            }
            if rule.needs_partitions() && !errors::names_target(self, rule) {
                continue;
            }

            // A rule with `times` hits only so many requests. A client that has gone would never
            // see the fault, so its request is hit only by a rule without that limit.
            let goes_unseen = peer::has_gone(&self.call.session) && errors::expects_response(self);
            let applies = if goes_unseen { rule.times.is_none() } else { candidate.try_use() };
            if applies {
                return Some(Verdict::Hit(candidate));
            }
        }
        None
    }

    /// Gives the request the fault of the rule that has matched it: an error, a lost response, a
    /// dropped request or a delay. `handler` is the request's handler, if that has already begun.
    fn apply(mut self, verdict: Verdict, handler: Option<Pending>) -> Result<Pending, Refusal> {
        let hit = match verdict {
            Verdict::Hit(hit) => hit,
            // The rule is for a topic, and can only be matched against a fetch that names them all.
            Verdict::NeedsFullFetch => {
                return Ok(Box::pin(std::future::ready(errors::end_fetch_session(&self.call))));
            }
        };
        let api = self.row.key.name();
        tracing::info!(rule = hit.id, api, "a rule of the test applies to a request");

        let session = self.call.session.clone();
        let is_unstarted = handler.is_none();
        let answer: Pending = match hit.rule.action {
            Action::Error(code) => return errors::refuse(self, &hit.rule, code),
            Action::Lose => {
                // The request takes effect, but the connection closes instead of the response.
                let handler = handler.map_or_else(|| self.start_handler(), Ok)?;
                Box::pin(async move {
                    handler.await;
                    Answer::Close
                })
            }
            Action::Drop => Box::pin(async move {
                // The client gets no response until it leaves, the rule is removed, or the
                // connection would be closed as idle.
                let idle_ms = self.call.context.config.load().connections_max_idle_ms();
                let idle = Duration::from_millis(u64::try_from(idle_ms).unwrap_or(u64::MAX));
                self.hold(idle, || hit.has_rule() && !peer::has_gone(&self.call.session)).await;
                Answer::Close
            }),
            Action::Delay(time) => Box::pin(async move {
                // Wait for `time`, or until the rule is removed. Then the request goes on, and
                // later rules may still apply to it.
                self.hold(time, || hit.has_rule()).await;
                self.delayed_by = Some(hit);
                if let Some(handler) = handler {
                    return self.watch(handler).await;
                }
                // The request starts now, so the next one can no longer overtake it.
                self.call.session.blocks_next_request.store(false, Ordering::Relaxed);
                finish(self.start()).await
            }),
        };

        // A later Produce request must not overtake a request that has not started. It must not
        // start behind a lost response either, where it would use up a rule's limited hits.
        session.blocks_next_request.fetch_or(is_unstarted, Ordering::Relaxed);
        Ok(answer)
    }

    /// Sleeps for `time`, or until `goes_on` turns false or the node stops.
    async fn hold(&self, time: Duration, goes_on: impl Fn() -> bool) {
        let is_stopping = || *self.call.context.stage.lock() == Stage::Leaving;
        let began = Instant::now();
        while began.elapsed() < time && goes_on() && !is_stopping() {
            tokio::time::sleep(CHECK.min(time.saturating_sub(began.elapsed()))).await;
        }
    }
}

/// The answer of a request that was started late. One that cannot be decoded closes the connection, as always.
async fn finish(started: Result<Pending, Refusal>) -> Answer {
    match started {
        Ok(pending) => pending.await,
        Err(_) => Answer::Close,
    }
}
