//! A run with two clusters, east and west, that mirror one topic. Each is a [`World`], with its faults and invariants.
//!
//! Producers write in the east, and the west begins to mirror. The mirror is stopped, gracefully or by a failover, the
//! producers move, and the east mirrors back (failback). Some runs switch a second time. Faults are injected
//! throughout.
//!
//! In two thirds of the runs the operator does more, as drawn in the run's *story*: `history` has
//! clusters with different retentions, `markers` a compacted topic that stands still, and `losses`
//! a source that loses records. A run without any of these is *plain*. The `book` is the model of
//! what the topic must contain.
//!
//! # Invariants
//!
//! * The destination's committed log is a prefix of the source's. It accepts no write, and no partition fails unless
//!   the scenario gives it a cause. With a cause it fails rather than differ from its source, or have less than it had.
//! * Each committed record whose deletion nobody has requested stays readable: in a cluster, or in the backup that a
//!   mirror made before a truncation.
//! * A graceful stop loses nothing that was acknowledged before the source confirmed its end offsets.
//! * Any stop of the mirror loses exactly the records and transactions that it reports, and leaves no transaction open.
//! * No producer of the new primary is taken for one of the old: it is neither fenced nor a duplicate.
//! * Without faults, each start and stop completes. In the end all replicas of both clusters have the same bytes.
//!
//! `switching` is a run of its own, with planned switches. So is `hub`, whose mirror is renamed and tiered.
//!
//! The functions here return `None` after a violated invariant, which ends the run.

pub(super) mod book;
mod changes;
mod checks;
mod history;
mod hub;
mod losses;
mod markers;
mod orders;
mod recovery;
mod steps;
pub(super) mod story;
mod switching;
mod verdict;

#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::Instant;

use self::book::Book;
use self::orders::Order;
use self::steps::NO_FAULTS;
use self::story::Story;
use crate::clients::writers;
use crate::counts::Event;
use crate::course::Features;
use crate::event_log::EventLog;
use crate::home::Site;
use crate::world::World;
use vltava_client::mirrors::Action;
use vltava_metadata::Image;
use vltava_network::transport::memory::Network;
use vltava_protocol::mirrors::state::{Phase, Stop};
use vltava_protocol::random::Random;
use vltava_protocol::types::{Offset, PartitionId};
use vltava_runtime::task;

/// The mirrored topic.
pub(super) const TOPIC: &str = "orders";
/// The number of partitions of the mirrored topic.
pub(super) const PARTITIONS: PartitionId = 2;
/// The subnets of the two clusters, which also serve as their indexes.
const EAST: u8 = 0;
const WEST: u8 = 1;
/// The approximate number of fault periods in a run. The run's steps are divided among them.
const STRETCHES: usize = 8;
/// Like `STRETCHES`, in a run whose story gives the operator more to do.
const STRETCHES_WITH_STORY: usize = 12;
/// Longer than a request takes on the slowest link.
const REQUEST_DELAY_MAX: Duration = Duration::from_secs(2);

/// The name of the mirrored topic in a cluster.
fn topic_in(world: &World) -> &'static str {
    if world.site.features.tiering { hub::TOPIC_AT_HUB } else { TOPIC }
}

/// The state of a run with two clusters.
pub(super) struct Regions {
    event_log: EventLog,
    random: Random,
    story: Story,
    /// The cluster in which the producers write.
    source: World,
    destination: World,
    /// The newest metadata that each cluster has shown, by its subnet.
    images: [Option<Arc<Image>>; 2],
    /// The number of steps in one period with faults.
    steps_per_stretch: usize,
    /// The records that the topic is expected to have.
    book: Rc<RefCell<Book>>,
    writers: Vec<JoinHandle<()>>,
    /// How often producers have started in the source since it became the source.
    writer_starts: i64,
    /// The offsets below which the clusters must agree, by partition. Empty while the mirror starts or stops.
    common_ends: Vec<Offset>,
    /// Whether the source must stay switched off.
    is_source_dead: bool,
    /// Whether the link must stay cut.
    is_link_cut: bool,
    /// Whether a partition of the mirror has a cause to fail.
    may_fail: bool,
    /// Whether the clusters have different records at the same offsets, until the failback.
    has_diverged: bool,
    /// Whether the operator has allowed the mirror's last start to truncate the destination.
    has_truncated: Cell<bool>,
    /// Whether the operator has allowed a recovery to truncate, since the mirror last caught up.
    has_recovered: Cell<bool>,
    /// The end offsets of the old records that were written before the mirror started, by partition.
    history_ends: Vec<Offset>,
    /// Whether each cluster must keep the old records, by its subnet.
    keeps_history: [bool; 2],
}

impl Regions {
    /// Creates both clusters, with their machines switched off. `steps` is the number of faults in
    /// the whole run. Without a `story` the seed draws one.
    pub(super) fn new(seed: u64, steps: usize, story: Option<Story>, event_log: EventLog) -> Self {
        let mut random = Random::new(seed);
        let story = story.unwrap_or_else(|| Story::draw(&mut random));
        event_log.note(format!("{story:?}"));

        let network = Network::new(random.next_u64());
        let [source, destination] = [(EAST, "east: "), (WEST, "west: ")].map(|(subnet, prefix)| {
            let features =
                Features { tiering: story.is_hub && subnet == WEST, ..Features::default() };
            let mut site = Site::new(&mut random, features, subnet);
            story.adjust(subnet, &mut site.defaults);
            let world_random = Random::new(random.next_u64());
            World::in_network(site, network.clone(), world_random, event_log.with_prefix(prefix))
        });

        // The faults are spread over *stretches*, the periods of the run in which they strike.
        let stretches = if story.is_plain() { STRETCHES } else { STRETCHES_WITH_STORY };
        Self {
            book: Rc::new(RefCell::new(Book::new(event_log.clone(), story.is_compacted))),
            event_log,
            random,
            story,
            source,
            destination,
            images: [None, None],
            steps_per_stretch: steps / stretches,
            writers: Vec::new(),
            writer_starts: 0,
            common_ends: Vec::new(),
            is_source_dead: false,
            is_link_cut: false,
            may_fail: false,
            has_diverged: false,
            has_truncated: Cell::new(false),
            has_recovered: Cell::new(false),
            history_ends: vec![0; PARTITIONS as usize],
            keeps_history: [true; 2],
        }
    }

    /// Carries out the whole run: starts the mirror, plays the story, lets the clusters swap their
    /// roles once or twice, and checks the records of both.
    pub(super) async fn run_to_end(mut self) -> Option<()> {
        self.wait_until("healthy clusters", Self::is_fully_in_sync).await?;
        self.reach("a topic and links", Some(Order::SetUp), NO_FAULTS, Self::is_set_up).await?;
        if let Some(history) = self.story.history {
            self.migrate_history(history).await?;
            self.start_writers().await?;
        } else {
            self.start_writers().await?;
            self.start_mirror().await?;
        }

        self.run_mirror().await?;
        if self.story.is_compacted {
            self.outlast_markers().await?;
        }
        if let Some(loss) = self.story.loss {
            self.lose_records(loss).await?;
        }

        // Each swap is followed by a failback, in which the old source mirrors the new one. Only a
        // plain run may swap twice, because a story costs about as much as a second swap.
        let swaps = if self.story.is_plain() { 1 + self.random.below(2) } else { 1 };
        for _ in 0..swaps {
            self.swap_roles().await?;
            self.start_writers().await?;
            // With old records, compaction or diverged logs, the operator follows the manual, and
            // allows truncation only if the preview shows a need. Other runs always allow it.
            if self.story.history.is_some() || self.story.is_compacted || self.has_diverged {
                self.fail_back_with_preview().await?;
            } else {
                self.start_mirror().await?;
                if self.story.is_plain() {
                    self.run_mirror().await?;
                }
            }
        }

        self.end_writers().await?;
        self.wait_until("the same ends on all replicas", Self::is_fully_caught_up).await?;
        // Each cluster compacts at its own times, so compacted logs need not have the same bytes.
        if !self.story.is_compacted {
            self.compare_bytes();
        }
        self.check_survivors();
        self.heal();
        self.read_back(&self.source).await?;
        self.read_back(&self.destination).await
    }

    /// Lets producers write to the source, through some faults, until each one has been served.
    async fn start_writers(&mut self) -> Option<()> {
        self.source.event_log.note("the producers write here");
        let shared = &self.source.shared;
        let earlier = self.writer_starts;
        self.writers = writers::start(&mut self.random, shared, &self.book, earlier);
        self.writer_starts += 1;
        self.inject_faults(self.steps_per_stretch / 2).await?;

        self.wait_until("service for all producers", |regions| {
            let progress = regions.source.shared.progress.borrow();
            writers::NAMES.iter().all(|name| progress.get(name).is_some_and(|count| *count >= 2))
        })
        .await
    }

    /// Tells the producers to end, and waits until they have.
    async fn end_writers(&mut self) -> Option<()> {
        self.source.shared.is_over.set(true);
        self.wait_until("the end of the producers", |regions| {
            regions.writers.iter().all(JoinHandle::is_finished)
        })
        .await
    }

    fn abort_writers(&mut self) {
        for writer in self.writers.drain(..) {
            writer.abort();
        }
    }

    /// Counts a start of the mirror, and suspends the checks of the destination's records, which
    /// the start may truncate.
    fn announce_start(&mut self) {
        self.destination.event_log.note("the mirror starts here");
        let is_way_back = self.event_log.counts().get(Event::MirrorStart) > 0;
        self.event_log.count(Event::MirrorStart, 1);
        self.event_log.count_if(Event::Failback, is_way_back);
        let existing = self.topic_id(&self.destination);
        self.destination.replicas.exempt_topic(existing);
        self.common_ends.clear();
    }

    /// Starts the mirror amid faults, and resumes the checks of the destination's records.
    async fn start_mirror(&mut self) -> Option<()> {
        self.wait_until("healthy clusters", Self::is_fully_in_sync).await?;
        self.announce_start();

        // Injects a fault, so that the start may find a replica down.
        self.inject_faults(self.steps_per_stretch.min(1)).await?;
        self.reach(
            "the start of the mirror",
            Some(Order::Start),
            self.steps_per_stretch,
            Self::is_aligned,
        )
        .await?;

        self.destination.replicas.exempt_topic(None);
        self.common_ends = vec![Offset::MAX; PARTITIONS as usize];
        // Waits for pending requests: a late start request could restart the mirror after the next stop.
        self.await_late_requests().await
    }

    /// Lets the mirror run through a period of faults, perhaps with a pause.
    async fn run_mirror(&mut self) -> Option<()> {
        self.try_write_to_mirror().await?;
        self.inject_faults(self.steps_per_stretch).await?;
        // Runs with additional operator actions have pauses of their own.
        if self.story.is_plain() && self.random.below(3) == 0 {
            self.event_log.count(Event::Pause, 1);
            self.change_phase(Action::Pause, Phase::Paused, NO_FAULTS).await?;
            // Waits, so that no late request to pause arrives after the one to resume.
            self.run_for(REQUEST_DELAY_MAX).await?;
            self.try_write_to_mirror().await?;
            self.inject_faults(self.steps_per_stretch / 2).await?;
            self.change_phase(Action::Resume, Phase::Mirroring, NO_FAULTS).await?;
        }
        Some(())
    }

    /// Stops the mirror, gracefully or by a failover, and checks that exactly the records that the
    /// stop reports are lost. Then the clusters swap their roles.
    async fn swap_roles(&mut self) -> Option<()> {
        // Suspend the comparison of the clusters' logs while the mirror stops.
        self.common_ends.clear();
        // The time of the request for a graceful stop; `None` after a failover.
        let asked_at = if self.random.below(2) == 0 && !self.has_diverged {
            Some(self.stop_gracefully().await?)
        } else {
            self.fail_over_now().await?;
            None
        };
        self.abort_writers();

        let stops = self.stops()?;
        self.destination.event_log.note(format!("the mirror has stopped: {stops:?}"));
        // Resume the comparison: the clusters must agree below the offsets of the stop.
        if !self.has_diverged {
            self.common_ends = stops.iter().map(|stop| stop.at.offset).collect();
        }
        if let Some(asked_at) = asked_at {
            self.book.borrow().check_graceful_stop(&stops, asked_at, self.is_in_order());
        }

        // The mirror must stay stopped despite faults just after the stop.
        self.inject_faults(self.steps_per_stretch.min(2)).await?;
        self.wait_until("the same ends on the new primary's replicas", |regions| {
            checks::are_caught_up(&[&regions.destination])
        })
        .await?;

        // From now on the book expects the losses and aborts that the stop has reported, and no
        // others.
        for (partition, stop) in (0..).zip(&stops) {
            self.check_transactions(partition, stop);
            self.book.borrow_mut().apply_stop(partition, stop);
        }
        self.check_invariants()?;

        self.heal();
        self.read_back(&self.destination).await?;
        std::mem::swap(&mut self.source, &mut self.destination);
        self.is_source_dead = false;
        self.may_fail = false;
        self.writer_starts = 0;
        Some(())
    }

    /// Stops the mirror gracefully, and returns the time before the first request. In most runs the producers end only
    /// after that request.
    async fn stop_gracefully(&mut self) -> Option<Instant> {
        self.event_log.count(Event::GracefulStop, 1);
        let is_over = self.source.shared.is_over.clone();
        if self.random.below(3) == 0 {
            is_over.set(true);
            self.run_for(REQUEST_DELAY_MAX).await?;
        }

        let asked_at = Instant::now();
        let late_ms = self.random.below(8_000) as u64;
        let ending = task::spawn(async move {
            tokio::time::sleep(Duration::from_millis(late_ms)).await;
            is_over.set(true);
        });
        self.change_phase(Action::Stop, Phase::Stopped, self.steps_per_stretch).await?;
        ending.abort();
        Some(asked_at)
    }

    /// Cuts the source off and stops the mirror at once. In most runs all nodes of the source die.
    /// In the others its producers go on.
    async fn fail_over_now(&mut self) -> Option<()> {
        self.event_log.count(Event::Failover, 1);
        // All nodes may die at once only when the source is healthy.
        self.wait_until("a healthy source", |regions| regions.source.is_fully_in_sync()).await?;
        self.cut_link();
        self.source.pause_up_to(3_000).await;
        if self.random.below(4) > 0 {
            self.kill_source();
        }
        self.change_phase(Action::StopNow, Phase::Stopped, self.steps_per_stretch).await
    }

    /// Requests `action` until the mirror is in `phase`, with up to `faults` faults meanwhile.
    async fn change_phase(&mut self, action: Action, phase: Phase, faults: usize) -> Option<()> {
        self.destination.event_log.note(format!("the operator asks for {action:?}"));
        let goal = format!("the phase {} after {action:?}", phase.name());
        self.reach(&goal, Some(Order::Change(action)), faults, |regions| {
            regions.phase() == Some(phase)
        })
        .await
    }

    /// The recorded stop of each partition of a stopped mirror, with the losses that it reports.
    fn stops(&self) -> Option<Vec<Stop>> {
        let stops: Option<Vec<_>> = self.stored().into_iter().map(|stored| stored.stop).collect();
        if stops.is_none() {
            self.event_log
                .report_violation("the mirror is stopped, and a partition does not say where");
        }
        stops
    }
}
