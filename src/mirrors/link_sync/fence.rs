//! Prevents the mirror sync from writing while this broker's metadata is stale.
//!
//! The sync copies offsets and settings from another cluster in rounds, on one broker, which is
//! called the link coordinator.
//!
//! A broker that is cut off from the controller still believes that it is the link coordinator, and that its topics are
//! mirrored. Another broker may have finished stopping them. The group coordinators cannot detect that, so the
//! controller confirms the state first.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::{BATCH, Clearance, Ended, Mirrored};
use vltava_client::admin::settings::alter_request;
use vltava_metadata::mirrors;
use vltava_protocol::extensions::mirror_resource::REPORT;
use vltava_protocol::extensions::tag;
use vltava_protocol::mirrors::resource_with;
use vltava_protocol::types::{Offset, TopicId};
use vltava_protocol::wire::messages::incremental_alter_configs::IncrementalAlterConfigsResponse;
use vltava_requests::api::context::Context;

/// How long the controller's confirmation is valid. Far less than it takes to replace the link coordinator.
const LEASE: Duration = Duration::from_millis(500);
/// The timeout for the controller's confirmation.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether this broker's metadata has the topic in the same mirror state as at the start of the sync round.
pub(super) fn is_current(context: &Context, mirrored: &Mirrored) -> bool {
    let (topic, mirror) = mirrored;
    mirrors::mirror_of(&context.image(), topic.id).as_ref() == Some(mirror)
}

/// Waits until this broker's metadata has all that the controller has now, and so all that earlier
/// rounds of the sync of `link` have written.
///
/// A round that missed a recent copy of an ACL would not remove it with its original. It would even
/// forget that it is a copy, and a link in the other direction would bring the ACL back.
pub(super) async fn catch_up(context: &Context, link: &str) -> Ended {
    let catching_up = async {
        // A report without entries changes nothing.
        let request = alter_request(vec![resource_with::<&str>((REPORT, link), "copies", [])]);
        let response = context.controller.send(request).await.ok()?;
        reach_offset_of(&response, &context.shown).await
    };
    let caught_up = timeout(CONFIRM_TIMEOUT, catching_up).await.ok().flatten();
    caught_up.ok_or_else(|| "This broker's metadata is not known to be up to date.".to_owned())
}

/// Waits until `shown`, the last offset in this broker's metadata, has reached the offset at which
/// the controller has decided its `response`. Returns `None` if that offset cannot be read.
async fn reach_offset_of(
    response: &IncrementalAlterConfigsResponse,
    shown: &watch::Sender<Offset>,
) -> Option<()> {
    // A controller of an earlier release does not tell its offset.
    let Some(bytes) = response.unknown_tags.get(tag::DECIDED_AT) else { return Some(()) };
    let offset = Offset::from_be_bytes(bytes.try_into().ok()?);
    shown.subscribe().wait_for(|shown| *shown >= offset).await.ok().map(drop)
}

/// The controller's confirmations during one sync round.
#[derive(Default)]
pub(super) struct Fence {
    valid_until: BTreeMap<TopicId, Instant>,
    /// Whether the last confirmation request was refused, or got no response.
    has_failed: bool,
}

impl Fence {
    /// A stop must wait while a confirmation is missing: offsets may have been left unwritten.
    pub(super) const fn clearance(&self) -> Clearance {
        if self.has_failed { Clearance::Wait } else { Clearance::Proceed }
    }

    /// Fails unless the controller has all `topics` in the same mirror states as at the start of
    /// the sync round. A topic that was confirmed within the last [`LEASE`] is not asked about
    /// again.
    pub(super) async fn confirm(&mut self, context: &Context, topics: &[&Mirrored]) -> Ended {
        let now = Instant::now();
        let mut unconfirmed = BTreeMap::new();
        for (topic, mirror) in topics.iter().copied() {
            if self.valid_until.get(&topic.id).is_none_or(|end| *end <= now) {
                unconfirmed.entry(topic.id).or_insert_with(|| mirror.encode());
            }
        }

        for chunk in Vec::from_iter(unconfirmed).chunks(BATCH) {
            let resources = chunk.iter().map(|(id, state)| {
                let state = [("state", Some(state.clone()))];
                resource_with((REPORT, &id.to_string()), "confirm", state)
            });
            let request = alter_request(resources.collect());

            // Set the flag before the request, so that it also stays set if the caller's timeout
            // cancels this function.
            self.has_failed = true;
            let Ok(Ok(answer)) = timeout(CONFIRM_TIMEOUT, context.controller.send(request)).await
            else {
                return Err("No controller has confirmed the state of the topics.".to_owned());
            };
            if answer.responses.iter().any(|response| response.error_code != 0) {
                return Err(
                    "A topic has changed, and this broker's metadata is not up to date yet."
                        .to_owned(),
                );
            }
            self.has_failed = false;
            self.valid_until.extend(chunk.iter().map(|(id, _)| (*id, now + LEASE)));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_round_waits_for_the_metadata_that_the_controller_has() {
        let shown = watch::Sender::new(6);
        let mut response = IncrementalAlterConfigsResponse::default();
        assert_eq!(reach_offset_of(&response, &shown).await, Some(()), "an earlier release");

        response.unknown_tags.push(tag::DECIDED_AT, &Offset::to_be_bytes(7));
        let behind = timeout(CONFIRM_TIMEOUT, reach_offset_of(&response, &shown)).await;
        assert!(behind.is_err(), "the copy of an ACL may be at offset 7");

        shown.send_replace(7);
        assert_eq!(reach_offset_of(&response, &shown).await, Some(()));
    }
}
