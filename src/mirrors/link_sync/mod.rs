//! The sync of a mirror link: replicates everything except records. It runs on the live broker with the lowest id.
//!
//! A *link* describes the cluster from which this one mirrors topics, the *source*, and that broker
//! is the *link coordinator*. Mirroring ends with a *graceful stop* once all records have arrived,
//! with a *failover* at once, or with a *switch*, a planned move of all clients. A *failback* then
//! mirrors in the opposite direction, after truncating what the two logs do not share.
//!
//! A sync round has independent parts: `groups` (offsets, using `coordinators`), `schemas`,
//! `topics` and `access`. `machine` computes the differences between the clusters, and `owner` is
//! the identity that writes them. `masks` runs on any broker whose readers wait for schemas.
//! `wishes` runs the rounds that a switch asks for, and `handover` marks offsets after one. `ahead`
//! deals with groups that have read further here than at the source, and `outputs` keeps offsets
//! from arriving before the records that their applications have written.
//!
//! # Invariants
//!
//! * All changes are made as requests of the link's owner. So a link gives nobody additional permissions.
//! * A graceful stop becomes final only after a sync round has compared all groups' offsets with the final logs.
//! * No offset is written for a topic whose phase has changed since the round began. `fence` asks the controller.
//! * A topic never gets settings with which it retains less than its source. While it is paused, has failed or fails
//!   over, it gets none with which it retains less than before.
//! * Nothing returns to the cluster that it comes from (`origins`). Only copies are deleted, and a schema only
//!   softly, in a switch.
//! * A link whose topics have all taken the place of their source copies nothing more.

mod access;
mod ahead;
mod coordinators;
mod fence;
mod groups;
mod growth;
mod handover;
mod machine;
mod masks;
pub(super) mod origins;
mod outputs;
pub(super) mod owner;
pub(super) mod schemas;
mod stopped;
mod topics;
pub(super) mod wishes;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout_at};

use self::fence::Fence;
use crate::source::{self, Missing};
use crate::{Mirrors, link_coordinator};
use vltava_client::{ClientError, Cluster};
use vltava_metadata::topics::TopicImage;
use vltava_metadata::{Image, mirrors, switches};
use vltava_protocol::mirrors::link::{Link, QUOTAS, SCHEMAS, SYNC_MS};
use vltava_protocol::mirrors::link_sync::{Outcome, Part};
use vltava_protocol::mirrors::state::{Mirror, Phase, plain_reason};
use vltava_protocol::mirrors::switch::Stage;
use vltava_protocol::mirrors::{SOURCE_USER, SYNC_CLIENT_PREFIX};
use vltava_protocol::types::Millis;
use vltava_registry_actor::Registry;
use vltava_requests::api::context::Context;
use vltava_requests::api::masks::Doubts;

/// The time limit for one part of a sync round, such as offsets or ACLs. The next round does the remaining work.
const PART_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a failover waits for the source, and for this cluster's coordinators.
const FAIL_OVER_MAX: Duration = Duration::from_secs(5);
/// After this long without contact, a source gets only [`SILENT_CONNECT_MAX`] to connect during a failover.
const SILENT_MS: Millis = 3_000;
const SILENT_CONNECT_MAX: Duration = Duration::from_secs(1);
/// The interval between checks whether a sync round is due.
const TICK: Duration = Duration::from_secs(1);
/// The pause after a failure to fetch the schemas that readers wait for. Regular rounds go on
/// meanwhile.
const READERS_PAUSE: Duration = Duration::from_secs(15);
/// The most groups, topics, ACLs or quotas in one request.
const BATCH: usize = 100;

/// A mirrored topic of the link, as it was when a sync round began.
pub(super) type Mirrored = (Arc<TopicImage>, Mirror);
/// The last outcome and the number of failed sync rounds, by link and by what is synced (offsets, ACLs and so on).
pub(super) type Outcomes = BTreeMap<(String, Part), (Outcome, u64)>;

/// The reason for a sync round.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RoundReason {
    Interval,
    /// The logs of existing topics have been compared with the source's, so all their settings can follow.
    Alignment,
    /// A switch tries the sync, before it holds up any client.
    Rehearsal,
    GracefulStop,
    FailOver,
}

/// What the sync means for a graceful stop or a failover of its topics.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Clearance {
    Proceed,
    Wait,
}

/// One sync round: its two clusters, and the counts for the kind of data that it is syncing now.
struct Round<'a> {
    context: &'a Arc<Context>,
    link: &'a Link,
    occasion: RoundReason,
    source: Cluster,
    /// A client for this cluster, with the permissions of the link's owner.
    here: Cluster,
    fence: Fence,
    outcome: Outcome,
    /// Whether a graceful stop would lose masked fields, and nobody has agreed.
    lacks_consent: bool,
    source_offsets: Arc<parking_lot::Mutex<ahead::SourceOffsets>>,
    waiting: Arc<parking_lot::Mutex<[Option<outputs::Waiting>; 2]>>,
}

/// The result of one part of a sync round, such as offsets or ACLs. The error says why the part ended early.
type Ended = Result<(), String>;

fn at_source(error: ClientError) -> String {
    format!("At the source: {error}")
}

fn in_this_cluster(error: ClientError) -> String {
    format!("In this cluster: {error}")
}

impl Round<'_> {
    /// Records that one item (a group, topic or ACL) failed to sync. The sync continues with the other items.
    fn fail(&mut self, name: &str, why: impl Display) {
        self.outcome.problem.get_or_insert_with(|| format!("'{name}': {why}"));
    }

    /// Counts a change as done or failed, by the error code of its response.
    fn count(&mut self, name: &str, code: i16, message: Option<String>) {
        match ClientError::check(code, message) {
            Ok(()) => self.outcome.copied += 1,
            Err(error) => self.fail(name, in_this_cluster(error)),
        }
    }

    /// Those of `topics` that still exist at the source, and were not re-created there under the same name.
    async fn existing_at_source(&mut self, topics: &[Mirrored]) -> Result<Vec<Mirrored>, String> {
        let mut confirmed = Vec::new();
        for chunk in topics.chunks(BATCH) {
            let names: Vec<_> = chunk.iter().map(name_at_source).collect();
            let metadata = self
                .source
                .metadata(Some(&names), false)
                .await
                .map_err(|error| at_source(self.source.with_cause(error)))?;
            for (topic, mirror) in chunk {
                match source::find(&metadata, &topic.name, mirror) {
                    Ok(_) => confirmed.push((topic.clone(), mirror.clone())),
                    Err(Missing::Transient(why) | Missing::Permanent(why)) => {
                        self.fail(&topic.name, why);
                    }
                }
            }
        }
        Ok(confirmed)
    }
}

fn name_at_source(mirrored: &Mirrored) -> String {
    let (topic, mirror) = mirrored;
    mirror.name_at_source(&topic.name).to_owned()
}

fn is_running(mirror: &Mirror) -> bool {
    mirror.phase != Phase::Paused
}

/// Whether the link's settings enable this part of the sync.
fn is_on(link: &Link, part: Part) -> bool {
    match part {
        Part::Groups => !link.filter("groups").is_empty(),
        Part::Schemas => link.is_on(SCHEMAS),
        Part::Settings => true,
        Part::Acls => !link.filter("acls").is_empty(),
        Part::Quotas => link.is_on(QUOTAS),
        Part::Topics => !link.filter("topics").is_empty(),
        Part::Fence | Part::Offers => false,
    }
}

/// The entries of the response to `client::mirrors::copier_status`.
pub(super) fn entries(context: &Context, link: &Link) -> Vec<(String, Option<String>)> {
    let mut entries =
        vec![("owner".to_owned(), Some(owner::caller(link).principal.as_str().into()))];
    entries.extend(source::user(link).map(|user| (SOURCE_USER.to_owned(), Some(user))));

    let outcomes = Mirrors::from_context(context).copied.lock();
    for part in Part::ALL {
        let is_shown = matches!(part, Part::Fence | Part::Offers) || is_on(link, part);
        // A rewind of groups can fail although the link copies none.
        if let Some((outcome, _)) = outcomes.get(&(link.name.clone(), part))
            && (is_shown || outcome.problem.is_some())
            && outcome.at != 0
        {
            entries.push((part.name().to_owned(), Some(outcome.encode())));
        }
    }
    entries
}

/// The sync of one link. It lives until the link's settings change.
pub(super) struct LinkSync<'a> {
    context: &'a Arc<Context>,
    link: &'a Link,
    /// The offsets synced so far. The lock keeps two rounds from writing offsets at once.
    copied_offsets: Mutex<machine::Written>,
    /// The offsets that the last rounds have read at the source.
    source_offsets: Arc<parking_lot::Mutex<ahead::SourceOffsets>>,
    /// The offsets that wait for records, in the mirrored topics and in this cluster's own.
    waiting: Arc<parking_lot::Mutex<[Option<outputs::Waiting>; 2]>>,
    schemas: Mutex<schemas::Reading>,
    refused: parking_lot::Mutex<growth::Refused>,
}

impl<'a> LinkSync<'a> {
    pub(super) fn new(context: &'a Arc<Context>, link: &'a Link) -> Self {
        // The outcomes of rounds with the link's previous settings do not apply to the new ones.
        let mut outcomes = Mirrors::from_context(context).copied.lock();
        for ((name, _), (outcome, _)) in outcomes.iter_mut() {
            if *name == link.name {
                *outcome = Outcome::default();
            }
        }

        Self {
            context,
            link,
            copied_offsets: Mutex::default(),
            source_offsets: Arc::default(),
            waiting: Arc::default(),
            schemas: Mutex::default(),
            refused: parking_lot::Mutex::default(),
        }
    }

    /// Records, for each topic that was compared with the source, why it cannot get more partitions, if so.
    pub(super) fn note_growth(&self, outcomes: Vec<(&TopicImage, Option<String>)>) {
        let image = self.context.image();
        let mut refused = self.refused.lock();
        for (topic, why) in outcomes {
            refused.note(topic.id, topic.partitions.len(), why);
        }
        refused.retain(|id| mirrors::mirror_of(&image, id).is_some());
    }

    /// Records source partitions that cannot be mirrored as a problem in the sync round's outcome.
    fn report_missing_partitions(&self, round: &mut Round<'_>, topics: &[Mirrored]) {
        let refused = self.refused.lock();
        for (topic, _) in topics {
            if let Some(why) = refused.reason(topic.id, topic.partitions.len()) {
                round.fail(
                    &topic.name,
                    format!("The source has more partitions, which cannot be added here: {why}"),
                );
            }
        }
    }

    /// Records an attempt to fence the source.
    pub(super) fn note_fencing(&self, error: Option<&ClientError>) {
        let problem = error.map(|error| format!("The source may still take writes: {error}"));
        self.note(Part::Fence, Outcome { problem, ..Outcome::default() });
    }

    fn live_topics(&self, image: &Image) -> Vec<Mirrored> {
        let live = mirrors::mirrors(image).filter(|(_, mirror)| {
            mirror.link == self.link.name
                && matches!(mirror.phase, Phase::Mirroring | Phase::Paused | Phase::Draining)
        });
        live.map(|(topic, mirror)| (topic.clone(), mirror)).collect()
    }

    /// Whether the regular rounds are suspended: a switch asks for the rounds itself, or all topics
    /// have taken the place of their source.
    fn is_at_rest(&self, image: &Image) -> bool {
        switches::arriving(image, &self.link.name).is_some() || self.has_taken_over(image)
    }

    /// Whether all topics of the link have taken the place of their source, or a switch has decided
    /// that they will. Clients may then change things here, which no round must undo.
    fn has_taken_over(&self, image: &Image) -> bool {
        let switch = switches::arriving(image, &self.link.name);
        let mut own =
            mirrors::mirrors(image).filter(|(_, mirror)| mirror.link == self.link.name).peekable();
        switch.is_some_and(|(_, switch)| switch.stage == Stage::Opening)
            || (own.peek().is_some()
                && own.all(|(_, mirror)| {
                    mirror.handover.is_some() && mirror.phase != Phase::Draining
                }))
    }

    /// Runs `work`, unless this broker's metadata meets the condition `is_outdated` first.
    async fn unless<T>(
        &self,
        is_outdated: impl Fn(&Image) -> bool,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let mut metadata_changes = self.context.shown.subscribe();
        let outdated = async {
            while !is_outdated(&self.context.image()) && metadata_changes.changed().await.is_ok() {}
        };
        tokio::select! {
            biased;
            () = outdated => None,
            result = work => Some(result),
        }
    }

    /// Runs a sync round at each interval, for ever, while this broker is the link coordinator.
    pub(super) async fn run(&self) {
        let interval = Duration::from_millis(self.link.number(SYNC_MS).unsigned_abs());
        let mut last_round_at = None::<Instant>;
        // The first check comes at once.
        let mut pause = Duration::ZERO;
        loop {
            sleep(pause).await;
            pause = interval.min(TICK);

            let image = self.context.image();
            if !link_coordinator::is_here(self.context, &image) {
                // Another broker reads newer offsets now.
                self.source_offsets.lock().clear();
                *self.waiting.lock() = [None, None];
                continue;
            }
            // The regular rounds rest while a switch asks for rounds itself, and after all topics
            // have taken the place of their source.
            if self.is_at_rest(&image) {
                continue;
            }

            let topics = self.live_topics(&image);
            let is_due = last_round_at.is_none_or(|last| last.elapsed() >= interval);
            // After a failback's truncation, the groups' offsets must be moved back soon, before
            // consumers make new progress here. So these topics do not wait for the next round.
            let truncated: Vec<_> = topics
                .iter()
                .filter(|(topic, mirror)| {
                    is_running(mirror) && groups::awaits_rewind(&image, topic)
                })
                .cloned()
                .collect();
            drop(image);

            // Without a sync of groups, no round rewinds.
            let rewinds_first = !truncated.is_empty() && !is_on(self.link, Part::Groups);
            if rewinds_first {
                self.rewind(&truncated, &machine::Written::default()).await;
            }

            if is_due {
                // A slow round must not write what it has read after a switch has copied newer state.
                let has_switch =
                    |image: &Image| switches::arriving(image, &self.link.name).is_some();
                self.unless(has_switch, Box::pin(self.round(RoundReason::Interval, &topics))).await;
                last_round_at = Some(Instant::now());
            } else if !truncated.is_empty() {
                // A sync round holds this lock while it copies offsets. Skip the rewind then: that
                // round rewinds by itself, and the offsets that it copies must not be moved back.
                if !rewinds_first && let Ok(copied_offsets) = self.copied_offsets.try_lock() {
                    self.rewind(&truncated, &copied_offsets).await;
                }
                // These logs agree with the source's now, so they can get all of its settings.
                self.round(RoundReason::Alignment, &truncated).await;
            }
        }
    }

    /// Copies the source's schemas at once whenever readers of masked fields on this broker wait
    /// for them.
    pub(super) async fn serve_readers(&self) {
        while self.link.is_on(SCHEMAS) {
            sleep(TICK).await;
            let doubts = Doubts::in_context(self.context).take(self.context, &self.link.name);
            if doubts.is_empty() {
                continue;
            }

            let settling = Box::pin(async {
                let source = self.connect_to_source(RoundReason::Interval, &[]).await?;
                let mut round = self.begin(RoundReason::Interval, source);
                masks::copy_schemas_for_readers(&mut round, &mut *self.schemas.lock().await, doubts)
                    .await
            });
            if let Err(why) = until(Instant::now() + PART_TIMEOUT, settling).await {
                tracing::warn!(link = %self.link.name, why = %plain_reason(&why), "readers of masked fields wait for schemas");
                sleep(READERS_PAUSE).await;
            }
        }
    }

    /// The last sync round for topics that have all source records, before they stop gracefully.
    pub(super) async fn before_seal(&self, topics: &[Mirrored]) -> Clearance {
        let image = self.context.image();
        let awaits_rewind = topics.iter().any(|(topic, _)| groups::awaits_rewind(&image, topic));
        if awaits_rewind && !is_on(self.link, Part::Groups) {
            return Clearance::Wait;
        }
        self.round(RoundReason::GracefulStop, topics).await
    }

    /// Runs the last sync round for topics that fail over. It ends soon, even without a source.
    ///
    /// The failover must wait if the controller has not confirmed the rewind of the groups' offsets,
    /// because some of them may then still be beyond the stop.
    pub(super) async fn before_fail_over(&self, topics: &[Mirrored]) -> Clearance {
        if topics.is_empty() {
            return Clearance::Proceed;
        }

        // A sync round stuck on a dead source may hold the lock. It writes no more offsets for these topics.
        let copied_offsets = self.copied_offsets.try_lock().ok();
        let none = machine::Written::default();
        let written = copied_offsets.as_deref().unwrap_or(&none);
        if self.rewind(topics, written).await == Clearance::Wait {
            return Clearance::Wait;
        }
        drop(copied_offsets);

        self.round(RoundReason::FailOver, topics).await;

        let mut here = self.here();
        let mut fence = Fence::default();
        let remembered = &self.source_offsets;
        let work =
            ahead::take_back(self.context, self.link, &mut here, &mut fence, topics, remembered);
        if let Err(why) = until(Instant::now() + FAIL_OVER_MAX, Box::pin(work)).await {
            self.note(Part::Groups, Outcome { problem: Some(why), ..Outcome::default() });
        }
        fence.clearance()
    }

    /// Whether no partition of `topics` that this broker leads has heard from the source lately.
    fn is_silent(&self, topics: &[Mirrored]) -> bool {
        let since = self.context.clock.now() - SILENT_MS;
        let progress = Mirrors::from_context(self.context).progress.lock();
        let ids = topics.iter().flat_map(|(topic, _)| topic.registrations().map(|(id, _)| id));
        let last = ids.filter_map(|id| progress.get(&id)?.lock().contact_at).max();
        last.is_none_or(|last| last < since)
    }

    /// Returns a client of the source cluster for a sync round. It usually connects at its first
    /// request. For a failover it connects at once, with a short time limit, since the source of
    /// `topics` is probably down.
    async fn connect_to_source(
        &self,
        occasion: RoundReason,
        topics: &[Mirrored],
    ) -> Result<Cluster, String> {
        let settings = source::settings(self.context, self.link).await?;
        if occasion == RoundReason::FailOver {
            // A source that has been silent gets less time. It is still tried, since the silence may
            // only mean that the topics are paused, or have other leaders.
            let limit = if self.is_silent(topics) { SILENT_CONNECT_MAX } else { FAIL_OVER_MAX };
            let connecting = Box::pin(source::connect_to_any(self.link, settings));
            return timeout_at(Instant::now() + limit, connecting)
                .await
                .map_err(|_| "The source does not answer.".to_owned())?
                .map_err(at_source);
        }

        let mut source = source::cluster(self.link, settings);
        // Without topics, the sync may never contact the source, and a wrong address or password would go unnoticed.
        let is_used = mirrors::mirrors(&self.context.image())
            .any(|(_, mirror)| mirror.link == self.link.name);
        if !is_used && let Err(error) = Box::pin(source.node_ids()).await {
            return Err(at_source(source.with_cause(error)));
        }
        Ok(source)
    }

    /// A client for this cluster that acts as the link's owner.
    fn here(&self) -> Cluster {
        let client_id = format!("{SYNC_CLIENT_PREFIX}{}", self.link.name);
        Registry::new(self.context.clone()).cluster(&owner::caller(self.link), client_id)
    }

    /// Rewinds the groups' offsets that are beyond a truncation or a stop. This needs no source.
    /// A stop must wait if the controller was asked to confirm the topics' state, and has not.
    async fn rewind(&self, topics: &[Mirrored], copied_offsets: &machine::Written) -> Clearance {
        let mut here = self.here();
        let mut fence = Fence::default();
        let work = Box::pin(groups::rewind(
            self.context,
            self.link,
            &mut here,
            &mut fence,
            topics,
            copied_offsets,
        ));
        let problem = until(Instant::now() + FAIL_OVER_MAX, work).await.err();
        // Without a sync of groups, no round would take an earlier problem back.
        if problem.is_some() || !is_on(self.link, Part::Groups) {
            self.note(Part::Groups, Outcome { problem, ..Outcome::default() });
        }
        fence.clearance()
    }

    fn begin(&self, occasion: RoundReason, source: Cluster) -> Round<'a> {
        Round {
            context: self.context,
            link: self.link,
            occasion,
            source,
            here: self.here(),
            fence: Fence::default(),
            outcome: Outcome::default(),
            lacks_consent: false,
            source_offsets: self.source_offsets.clone(),
            waiting: self.waiting.clone(),
        }
    }

    /// Runs the parts of one sync round for `topics`, and notes the outcome of each. A graceful
    /// stop must wait if the source cannot be reached, offsets were not synced, or masked fields
    /// would be lost.
    async fn round(&self, occasion: RoundReason, topics: &[Mirrored]) -> Clearance {
        let link = self.link;
        let began = Instant::now();
        let parts: Vec<_> = Part::ALL
            .into_iter()
            .filter(|part| match occasion {
                RoundReason::Interval => is_on(link, *part),
                // After a failback's truncation, only the topics' settings have to follow.
                RoundReason::Alignment => *part == Part::Settings,
                // The last round of a stop or a switch must not start mirrors of new topics.
                _ => is_on(link, *part) && *part != Part::Topics,
            })
            .collect();

        let source = match self.connect_to_source(occasion, topics).await {
            Ok(source) => source,
            Err(why) => {
                for part in parts {
                    self.note(part, Outcome { problem: Some(why.clone()), ..Outcome::default() });
                }
                return Clearance::Wait;
            }
        };

        let mut round = self.begin(occasion, source);
        for part in parts {
            // In a failover, all parts share one short time limit.
            let deadline = match occasion {
                RoundReason::FailOver => began + FAIL_OVER_MAX,
                _ => Instant::now() + PART_TIMEOUT,
            };
            let ended = until(deadline, Box::pin(self.copy(part, &mut round, topics))).await;

            let mut outcome = std::mem::take(&mut round.outcome);
            outcome.problem = ended.err().or(outcome.problem);
            // `lacks_consent` says that masked fields would be lost, and nobody has agreed to that.
            let blocks_stop =
                (part == Part::Groups && outcome.problem.is_some()) || round.lacks_consent;
            self.note(part, outcome);
            if blocks_stop && occasion == RoundReason::GracefulStop {
                return Clearance::Wait;
            }
        }
        Clearance::Proceed
    }

    /// Runs one part of a sync round.
    async fn copy(&self, part: Part, round: &mut Round<'_>, topics: &[Mirrored]) -> Ended {
        // Some parts compare the source with this broker's metadata.
        let needs_fresh_metadata = match (part, round.occasion) {
            // A failover has no time to wait.
            (_, RoundReason::FailOver) => false,
            // An error here would skip the check that a graceful stop loses no masked fields.
            (Part::Settings, RoundReason::GracefulStop) => false,
            _ => matches!(part, Part::Settings | Part::Acls | Part::Quotas),
        };
        if needs_fresh_metadata {
            fence::catch_up(self.context, &self.link.name).await?;
        }

        match part {
            Part::Groups => {
                let running: Vec<_> =
                    topics.iter().filter(|(_, mirror)| is_running(mirror)).cloned().collect();
                groups::copy(round, &running, &mut *self.copied_offsets.lock().await).await
            }
            Part::Schemas => {
                schemas::copy_and_hand_over(round, &mut *self.schemas.lock().await).await
            }
            Part::Settings => {
                self.report_missing_partitions(round, topics);
                topics::copy_settings(round, topics).await
            }
            Part::Acls => access::copy_acls(round).await,
            Part::Quotas => access::copy_quotas(round).await,
            Part::Topics => topics::start_new(round).await,
            Part::Fence | Part::Offers => Ok(()),
        }
    }

    /// Stores the outcome of a part for the link's status, and logs a new problem.
    pub(super) fn note(&self, part: Part, mut outcome: Outcome) {
        outcome.problem = outcome.problem.as_deref().map(plain_reason);
        outcome.at = self.context.clock.now();
        let links = mirrors::links(&self.context.image());
        let name = &self.link.name;

        let mut outcomes = Mirrors::from_context(self.context).copied.lock();
        outcomes.retain(|(link_name, _), _| links.iter().any(|link| link.name == *link_name));
        let (last, failures) = outcomes.entry((name.clone(), part)).or_default();
        if let Some(why) = outcome.problem.as_ref()
            && last.problem != outcome.problem
        {
            tracing::warn!(link = %name, part = part.name(), %why, "a part of a mirror's sync failed");
        }
        *failures += u64::from(outcome.problem.is_some());
        *last = outcome;
    }
}

async fn until(end: Instant, work: impl Future<Output = Ended>) -> Ended {
    timeout_at(end, work).await.unwrap_or_else(|_| Err("The sync round timed out.".to_owned()))
}
