//! Copies partitions from one broker of the source, over one connection and in one fetch session.
//!
//! The fetcher acts as a consumer, so it gets only records below the high watermark, also of open transactions. On each
//! new connection, a partition's log is first compared with that of the source's leader. Each fetch names that leader's
//! epoch, so a new leader refuses it, which triggers a new comparison.
//!
//! The *source* is the cluster from which this one mirrors. To *halt* a partition is to leave it
//! out of the fetches for a while, because of a problem or a report to the controller. Mirroring
//! ends with a *graceful stop*, once all records have arrived, or with a *switch*, which also moves
//! the source's clients to this cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::asking::{self, check};
use crate::checking::OFFSETS;
use crate::comparing;
use crate::copying::append;
use crate::holding;
use crate::leading::{self, Halt, LedPartition};
use crate::masked;
use crate::starts::{Policies, Start};
use crate::stopping;
use crate::tombstones::{Guard, must_report};
use vltava_client::{ClientError, Connection};
use vltava_log::Log;
use vltava_metadata::switches;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::tag;
use vltava_protocol::mirrors::state::Phase;
use vltava_protocol::mirrors::switch::Stage;
use vltava_protocol::types::{
    LeaderEpoch, Millis, NONE, Offset, TopicId, TopicIdPartition, TopicPartition,
};
use vltava_protocol::wire::messages::fetch::{
    FetchPartition, FetchRequest, FetchTopic, ForgottenTopic, PartitionData,
};
use vltava_protocol::wire::messages::incremental_alter_configs::AlterConfigsResource;
use vltava_protocol::wire::messages::metadata::MetadataRequest;
use vltava_replicas::replication::quota::ReplicationQuota;
use vltava_replicas::replication::session::{Asked, Outline, Session};
use vltava_requests::api::context::Context;
use vltava_requests::api::topic_usage::Use;
use vltava_runtime::together::together;

/// How long a fetch waits for records.
const WAIT_MS: i32 = 500;
const RESPONSE_BYTES_MAX: i32 = 16 << 20;
const PARTITION_BYTES_MAX: i32 = 4 << 20;
/// The last version of Fetch that names topics, and the first that has their ids.
const TOPIC_NAMES_VERSION: i16 = 12;
const TOPIC_IDS_VERSION: i16 = 13;
/// The backoff of a partition after a problem, and of the fetcher after a lost connection.
const PAUSE: Duration = Duration::from_millis(250);
/// The backoff of a partition whose records could not be appended. Longer, since each attempt fetches them again.
const RECORDS_PAUSE: Duration = Duration::from_secs(2);
/// The least time from a fetch without progress to the next one. A source may answer without waiting.
const IDLE_FETCH_MIN: Duration = Duration::from_millis(20);
/// The backoff after a refused login, so that retries do not lock the user out.
pub(super) const LOGIN_PAUSE: Duration = Duration::from_secs(5);
/// How long a partition must have received no records before it reports that it is ready for a graceful stop.
const QUIET: Duration = Duration::from_millis(400);
/// The minimum interval between sweeps over all partitions, per partition. So idle partitions take a bounded share of a
/// thread, however often a busy one is fetched.
const SWEEP_EACH: Duration = Duration::from_micros(50);
/// The most appends that run concurrently.
const APPENDS_MAX: usize = 64;

/// The state that all fetchers of a link share.
pub(super) struct Shared {
    pub(super) context: Arc<Context>,
    /// The name of the link.
    pub(super) link: String,
    pub(super) settings: vltava_client::Settings,
    /// Signals that the source's leaders may have changed.
    pub(super) leaders_in_doubt: Notify,
    pub(super) quota: ReplicationQuota,
    /// The link's throttle in bytes per second; `i64::MAX` for no limit.
    pub(super) rate: i64,
    /// Whether topics get the source's masked tags. If not, any of them may have some there.
    pub(super) copies_tags: bool,
}

/// A partition, with its state in the source's metadata.
#[derive(Clone)]
pub(super) struct Job {
    pub(super) led: LedPartition,
    pub(super) source_topic: TopicId,
    pub(super) source_epoch: LeaderEpoch,
    /// See [`holding::stores_in_clear`].
    pub(super) stores_in_clear: bool,
}

impl Job {
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.led.is_same(&other.led)
            && (self.source_topic, self.source_epoch) == (other.source_topic, other.source_epoch)
            && self.stores_in_clear == other.stores_in_clear
    }

    pub(super) fn source_partition(&self) -> TopicPartition {
        TopicPartition::new(self.led.source_name(), self.led.replica.id.partition)
    }
}

/// The fetch state of one partition.
struct Slot {
    job: Job,
    /// The next offset to fetch; none until the log is compared with the source's.
    fetch_offset: Option<Offset>,
    /// The source's high watermark, once a fetch at `fetch_offset` has returned one.
    source_end: Option<Offset>,
    /// What is known of the source's log start offset.
    start: Start,
    /// Detects that a compacted partition may have missed tombstones.
    tombstone_guard: Guard,
    /// The log is not compared again before this time.
    retry_at: Instant,
    /// When the source last sent records.
    records_at: Instant,
}

/// Records that may be appended.
struct Received {
    led: LedPartition,
    /// The offset at which the records were fetched.
    fetch_offset: Offset,
    /// The source's high watermark.
    source_end: Offset,
    records: Bytes,
}

impl Received {
    /// Appends the records in the partition's actor. Returns the new end of the log.
    async fn append(&self, now: Millis) -> Result<Offset, Halt> {
        let Self { fetch_offset, source_end, .. } = *self;
        let records = self.records.clone();
        let work = move |led: &LedPartition, log: &mut Log| {
            append(led, log, fetch_offset, source_end, &records, now)
        };
        let appended =
            self.led.replica.device().unless_stuck(self.led.with_log_for_append(work)).await;
        appended.unwrap_or_else(|_| {
            Err(Halt::Problem("The partition's disk does not respond.".to_owned()))
        })
    }
}

struct Fetcher {
    shared: Arc<Shared>,
    slots: BTreeMap<TopicIdPartition, Slot>,
    /// The partitions whose next offset may differ from the one in the session.
    changed: BTreeSet<TopicIdPartition>,
    /// The local topic ids, by the topic's id and by its name at the source.
    local_id_by_source_id: BTreeMap<TopicId, TopicId>,
    local_id_by_source_name: BTreeMap<String, TopicId>,
    /// The content of [`tag::CLEAR_COPY`], if the requests need it.
    clear_copy: Option<Vec<u8>>,
    /// The time of the next sweep over all partitions.
    sweep_at: Instant,
    session: Session,
    /// The partitions of the last request, with the ids of their topics at the source.
    asked: BTreeMap<TopicIdPartition, TopicId>,
    /// The version of the session's requests.
    version: i16,
    /// The number of full (not incremental) Fetch requests so far, used to rotate the order of partitions.
    full_fetches: usize,
    /// The reports that wait to be sent to the controller.
    reports: Vec<AlterConfigsResource>,
}

/// The task of a fetcher: copies the partitions in `jobs` from the source broker at `address`, and
/// connects again after each failure.
pub(super) async fn run(shared: Arc<Shared>, address: String, mut jobs: watch::Receiver<Vec<Job>>) {
    let mut fetcher = Fetcher {
        shared: shared.clone(),
        slots: BTreeMap::new(),
        changed: BTreeSet::new(),
        local_id_by_source_id: BTreeMap::new(),
        local_id_by_source_name: BTreeMap::new(),
        clear_copy: None,
        sweep_at: Instant::now(),
        session: Session::default(),
        asked: BTreeMap::new(),
        version: 0,
        full_fetches: 0,
        reports: Vec::new(),
    };

    loop {
        fetcher.update_jobs(&mut jobs);
        // `Ok` means that the connection has ended without an error, so connect again at once.
        let Err(error) = fetcher.serve(&address, &mut jobs).await else { continue };

        // The fetch session is lost with the connection. Each partition shows the error.
        fetcher.session.failed(None);
        let ids: Vec<_> = fetcher.slots.keys().copied().collect();
        for id in ids {
            fetcher.halt(id, Halt::Problem(format!("Source broker {address}: {error}")));
        }

        let is_refusal = matches!(error, ClientError::Login(_) | ClientError::Tls(_));
        // Wait longer after a refused login, so that the retries do not lock the user out.
        sleep(if is_refusal { LOGIN_PAUSE } else { PAUSE }).await;
        if is_refusal {
            // Reloads the certificates, which may have been renewed. The next attempt reports any error.
            let security = shared.settings.route.security.clone();
            let _ = vltava_runtime::blocking::spawn_blocking(move || security.reload()).await;
        }
    }
}

impl Fetcher {
    /// Takes over the latest list of jobs, the partitions to fetch. A partition whose job is new or has
    /// changed gets a new [`Slot`], so its log is compared with the source's before it is fetched.
    fn update_jobs(&mut self, jobs: &mut watch::Receiver<Vec<Job>>) {
        let mut old_slots = std::mem::take(&mut self.slots);
        let now = Instant::now();
        for job in jobs.borrow_and_update().iter() {
            let id = job.led.replica.id;
            let slot = match old_slots.remove(&id) {
                Some(slot) if slot.job.is_same(job) => slot,
                old_slot => Slot {
                    job: job.clone(),
                    // Without a fetch offset, the partition waits for the comparison.
                    fetch_offset: None,
                    source_end: None,
                    // What is known of the source's log start holds for as long as its leader
                    // stays.
                    start: old_slot
                        .filter(|slot| slot.job.source_epoch == job.source_epoch)
                        .map_or_else(Start::default, |slot| slot.start),
                    tombstone_guard: Guard::default(),
                    retry_at: now,
                    records_at: now,
                },
            };
            self.slots.insert(id, slot);
        }

        // A copy that was deleted and started again is the same partition for the source. One request
        // would ask for it and tell the source to forget it, and the source would then never send it.
        if !old_slots.is_empty() {
            self.session.failed(None);
        }
        // Both the partitions that have gone and the present ones must be updated in the session.
        self.changed.extend(self.asked.keys().chain(self.slots.keys()));

        // A response names a topic by its id or name at the source.
        self.local_id_by_source_id =
            self.slots.iter().map(|(id, slot)| (slot.job.source_topic, id.topic_id)).collect_map();
        self.local_id_by_source_name = self
            .slots
            .iter()
            .map(|(id, slot)| (slot.job.led.source_name().to_owned(), id.topic_id))
            .collect_map();
        self.clear_copy = holding::clear_copy_tag(self.slots.values().map(|slot| &slot.job));
        // Compare the new logs at once.
        self.sweep_at = now;
    }

    /// Stops fetching a partition for a while. Its log is compared with the source's again before its next fetch.
    fn halt(&mut self, id: TopicIdPartition, halt: Halt) {
        let Some(slot) = self.slots.get_mut(&id) else { return };
        if matches!(halt, Halt::Problem(_)) {
            self.shared.leaders_in_doubt.notify_one();
        }
        slot.fetch_offset = None;
        slot.source_end = None;
        slot.retry_at = Instant::now() + PAUSE;
        self.changed.insert(id);
        slot.job.led.record_halt(halt, &mut self.reports);
    }

    /// Connects to the source broker and fetches in a loop. Returns `Ok` if the connection has closed
    /// or a response was late, so that the caller connects again.
    ///
    /// Work that visits all partitions is done only in some rounds of the loop, called sweeps. A sweep
    /// compares the logs that are not being fetched, deletes the records that the source has deleted,
    /// and notes the progress.
    async fn serve(
        &mut self,
        address: &str,
        jobs: &mut watch::Receiver<Vec<Job>>,
    ) -> Result<(), ClientError> {
        let connection = Connection::open(address, self.shared.settings.clone()).await?;
        // Reads the cluster id on each connection: another cluster may have this address by now.
        let cluster = connection.ask(&MetadataRequest::default()).await?.cluster_id;

        // Begin a new fetch session.
        self.session.failed(None);
        // Forces a new log comparison: the source broker may have restarted with other records in the same epoch.
        for slot in self.slots.values_mut() {
            slot.fetch_offset = None;
            slot.source_end = None;
            slot.start = Start::default();
        }

        loop {
            if jobs.has_changed().unwrap_or(false) {
                self.update_jobs(jobs);
            }

            let mut is_sweep = Instant::now() >= self.sweep_at;
            if is_sweep {
                // The more partitions there are, the rarer the sweeps, which bounds their cost.
                self.sweep_at = Instant::now() + SWEEP_EACH * self.slots.len().min(10_000) as u32;
                self.compare(&connection, cluster.as_deref()).await?;
                // Send the reports that halts have queued for the controller.
                self.report().await;
            }

            if self.slots.values().all(|slot| slot.fetch_offset.is_none()) {
                // No partition can be fetched, so wait for new jobs or for the next sweep.
                if timeout(PAUSE, jobs.changed()).await.is_ok() {
                    self.update_jobs(jobs);
                }
            } else {
                let asked_at = self.shared.context.clock.now();
                self.fetch(&connection).await?;
                is_sweep |= Instant::now() >= self.sweep_at;
                if is_sweep {
                    self.adopt_starts(&connection).await;
                    self.note_contact(&connection, asked_at).await;
                }
                self.report().await;
            }

            if !connection.is_open() || connection.is_late() {
                sleep(PAUSE).await;
                return Ok(());
            }
        }
    }

    async fn report(&mut self) {
        leading::send_reports(&self.shared.context, std::mem::take(&mut self.reports)).await;
    }

    /// Compares the logs that are not being fetched with the source's.
    async fn compare(
        &mut self,
        connection: &Connection,
        cluster: Option<&str>,
    ) -> Result<(), ClientError> {
        let now = Instant::now();
        let due = self
            .slots
            .values()
            .filter(|slot| slot.fetch_offset.is_none() && slot.retry_at <= now)
            .filter(|slot| !slot.job.led.replica.device().is_stuck())
            .map(|slot| slot.job.clone())
            .collect();
        for (id, end) in comparing::compare(&self.shared.context, connection, cluster, due).await? {
            match end {
                Ok(end) => self.begin(id, end),
                Err(halt) => self.halt(id, halt),
            }
        }
        Ok(())
    }

    /// Starts to fetch a partition at `end`, after its log was compared with the source's.
    fn begin(&mut self, id: TopicIdPartition, end: Offset) {
        if let Some(slot) = self.slots.get_mut(&id) {
            slot.fetch_offset = Some(end);
            self.changed.insert(id);
            slot.tombstone_guard = Guard::default();
            // Resets the fetch session: in it, the source omits a partition that it knows at the same offset.
            if self.asked.contains_key(&id) {
                self.session.failed(None);
            }
        }
    }

    /// Builds the next Fetch request of the session, with the partitions whose offsets have
    /// changed. Sets `self.version` to the version in which it must be sent.
    fn request(&mut self, connection: &Connection) -> Result<FetchRequest, ClientError> {
        // Fetch by topic id if the source has ids, so that a re-created topic is never mistaken for
        // the old one. The zero id, which stands for "none", sorts first.
        let lacks_topic_ids =
            self.local_id_by_source_id.keys().next().is_some_and(TopicId::is_zero);
        let version_max = if lacks_topic_ids { TOPIC_NAMES_VERSION } else { TOPIC_IDS_VERSION };
        let version = connection.version_up_to::<FetchRequest>(version_max)?;
        if version != self.version {
            // A session cannot change between topic names and ids, so begin a new one.
            self.version = version;
            self.session.failed(None);
        }
        // A full fetch, unlike an incremental one, lists every partition.
        if self.session.is_full() {
            self.changed.extend(self.slots.keys());
        }

        // Tell the session the new position of each changed partition, or `None` to forget it. For a
        // forgotten partition, the request needs the topic id under which it was last asked for.
        let mut changed_positions = Vec::new();
        let mut former_topic_ids = BTreeMap::new();
        for id in std::mem::take(&mut self.changed) {
            former_topic_ids.extend(self.asked.remove_entry(&id));
            let fetched =
                self.slots.get(&id).and_then(|slot| Some((&slot.job, slot.fetch_offset?)));
            if let Some((job, _)) = fetched {
                self.asked.insert(id, job.source_topic);
            }
            let asked = fetched.map(|(job, fetch_offset)| Asked {
                topic: job.led.source_name().into(),
                leader_epoch: job.source_epoch,
                fetch_offset,
                last_fetched_epoch: NONE,
                log_start_offset: -1,
            });
            changed_positions.push((id, asked));
        }

        let mut outline = self.session.next(changed_positions.into_iter());
        // If the source grants no session, every request is a full fetch.
        let is_full_fetch = outline.session_epoch == 0;
        if is_full_fetch {
            // Rotates the partitions. Without a session, the source fills its response in request order, and only the
            // first partition gets a batch above the size limits.
            let first = self.full_fetches % outline.asked.len().max(1);
            outline.asked.rotate_left(first);
            self.full_fetches = self.full_fetches.wrapping_add(1);
        }
        Ok(fetch_request(outline, &self.asked, &former_topic_ids))
    }

    /// Sends one Fetch request and appends its records. Then pauses if there was no progress, or if
    /// the link's throttle requires it.
    async fn fetch(&mut self, connection: &Connection) -> Result<(), ClientError> {
        let mut request = self.request(connection)?;
        // Ask for at most one second's worth of the throttle rate, so that a throttled link
        // transfers evenly.
        request.max_bytes =
            i32::try_from(self.shared.rate).unwrap_or(i32::MAX).min(RESPONSE_BYTES_MAX);
        if let Some(content) = &self.clear_copy
            && self.version >= TOPIC_IDS_VERSION
        {
            request.unknown_tags.push(tag::CLEAR_COPY, content);
        }

        let sent_at = Instant::now();
        let response = connection.send(&request, self.version).await?;
        if response.error_code != 0 {
            self.session.failed(ErrorCode::from_code(response.error_code));
            return ClientError::check(response.error_code, None);
        }
        self.session.answered(response.session_id);

        let mut bytes = 0;
        let mut received = Vec::new();
        for topic in response.responses {
            let local_id = if self.version >= TOPIC_IDS_VERSION {
                self.local_id_by_source_id.get(&topic.topic_id)
            } else {
                self.local_id_by_source_name.get(&topic.topic)
            };
            // A topic that was not asked for is ignored.
            let Some(&topic_id) = local_id else { continue };
            for data in topic.partitions {
                let id = TopicIdPartition { topic_id, partition: data.partition_index };
                let size = data.records.as_ref().map_or(0, Bytes::len);
                bytes += size;
                match self.check_partition(connection, id, data).await {
                    Ok(records) => received.extend(records),
                    // Each retry would fetch these records again, so the backoff is longer.
                    Err(halt) if size > 0 => self.halt_with_records(id, halt),
                    Err(halt) => self.halt(id, halt),
                }
            }
        }

        let has_grown = self.append_all(&received).await;
        if !has_grown {
            // The source may answer at once although it has nothing. Do not ask it in a tight loop.
            sleep_until(sent_at + IDLE_FETCH_MIN).await;
        }
        let Shared { context, quota, rate, .. } = &*self.shared;
        let is_throttled = *rate < i64::MAX;
        if is_throttled {
            let pause_ms = quota.spend(bytes, *rate, context.clock.monotonic());
            sleep(Duration::from_millis(pause_ms.max(0).unsigned_abs())).await;
        }
        Ok(())
    }

    /// Checks the source's answer for one partition, and returns its records if there are any to
    /// append. An answer for a partition that is not being fetched is ignored.
    async fn check_partition(
        &mut self,
        connection: &Connection,
        id: TopicIdPartition,
        data: PartitionData,
    ) -> Result<Option<Received>, Halt> {
        let Some(slot) = self.slots.get_mut(&id) else { return Ok(None) };
        let Some(end) = slot.fetch_offset else { return Ok(None) };
        let context = &self.shared.context;

        if data.error_code == ErrorCode::OffsetOutOfRange.code() {
            // The source has lost records, or has deleted some before they were mirrored. `realign`
            // ends in a halt either way: its report, or the problem that has interrupted it.
            let halt = slot.start.realign(context, connection, &slot.job, end).await;
            return Err(halt.unwrap_or_else(|halt| halt));
        }
        if data.error_code == ErrorCode::PolicyViolation.code() && slot.job.stores_in_clear {
            return Err(Halt::Problem(holding::NEEDS_KEY.to_owned()));
        }
        check(data.error_code)?;

        let records = data.records.unwrap_or_default();
        let start = data.log_start_offset;
        let source_end = data.high_watermark;
        if !OFFSETS.contains(&source_end) || start > source_end {
            return Err(Halt::Problem(format!(
                "The source reports an invalid log range, from {start} to {source_end}."
            )));
        }

        slot.job.led.progress.lock().source_end = Some(source_end);
        // Notes the source's log start offset before the append: on a full disk, only deleting records makes room.
        slot.start.note_reported(start);
        if records.is_empty() {
            slot.source_end = Some(source_end);
            return Ok(None);
        }

        slot.records_at = Instant::now();

        // Halt if the topic's tenant may not store the records.
        if let Some(why) = context.tenants.refusal(&slot.job.led.replica, &records) {
            return Err(Halt::Problem(why));
        }
        // Halt if they may follow a tombstone that the source has removed before it was mirrored.
        slot.tombstone_guard.check(context, connection, &slot.job.led, end, &records).await?;
        // Halt at the first records in which the source has hidden fields. The controller must note
        // their offset before they are appended.
        masked::check(&self.shared, &slot.job.led, end, &records).await?;

        slot.job.led.replica.traffic().mirrored(records.len());
        self.shared.context.note_replica_use(&slot.job.led.replica, Use::Writes);
        Ok(Some(Received { led: slot.job.led.clone(), fetch_offset: end, source_end, records }))
    }

    /// Appends the received records to their logs, many partitions at once. Returns whether a log
    /// has grown.
    async fn append_all(&mut self, received: &[Received]) -> bool {
        let now = self.shared.context.clock.now();
        let mut has_moved = false;
        for chunk in received.chunks(APPENDS_MAX) {
            let results = together(chunk.iter().map(|received| received.append(now))).await;
            for (received, appended) in chunk.iter().zip(results) {
                let id = received.led.replica.id;
                // A source may list a partition twice, and the other entry may have halted it.
                let slot = self.slots.get_mut(&id).filter(|slot| slot.fetch_offset.is_some());
                match (appended, slot) {
                    (Ok(end), Some(slot)) => {
                        has_moved |= end != received.fetch_offset;
                        slot.fetch_offset = Some(end);
                        slot.source_end = Some(received.source_end);
                        self.changed.insert(id);
                    }
                    (Ok(_), None) => {}
                    (Err(halt), _) => self.halt_with_records(id, halt),
                }
            }
        }
        has_moved
    }

    /// Halts a partition whose records could not be appended. Its backoff is longer than usual, because
    /// each attempt fetches the records again.
    fn halt_with_records(&mut self, id: TopicIdPartition, halt: Halt) {
        self.halt(id, halt);
        if let Some(slot) = self.slots.get_mut(&id) {
            slot.retry_at = Instant::now() + RECORDS_PAUSE;
        }
    }

    /// Deletes the records that the source has deleted. A session reports a new log start offset only once, perhaps
    /// before the records are committed here.
    async fn adopt_starts(&mut self, connection: &Connection) {
        if self.shared.context.partitions.deletions().is_paused() {
            return;
        }

        let unexplained: Vec<_> = self
            .slots
            .values()
            .filter(|slot| slot.start.is_unexplained() && slot.start.is_due(&slot.job.led))
            .map(|slot| &slot.job)
            .collect();
        // After an error nothing is decided, so the next sweep asks again.
        let Ok(ordered_starts) = asking::ordered_starts(connection, &unexplained).await else {
            return;
        };

        let mut policies = Policies::default();
        let mut halts = Vec::new();
        let context = &self.shared.context;
        // One replica for each log directory with a new start.
        let mut unstored = BTreeMap::new();
        for (id, slot) in self.slots.iter_mut().filter(|(_, slot)| slot.start.is_due(&slot.job.led))
        {
            let ordered_start =
                ordered_starts.get(&slot.job.source_partition()).map_or(0, |at| *at);
            let led = &slot.job.led;
            let adopted =
                slot.start.adopt(context, connection, led, ordered_start, &mut policies).await;
            halts.extend(adopted.err().map(|halt| (*id, halt)));
            unstored.insert(led.replica.log_dir(), led.replica.clone());
        }
        // After a failover no source says again where the log starts, so a crash must not lose that.
        if let Some(logs) = &context.logs {
            for replica in unstored.values() {
                // A full disk must not hold the mirror up. The upkeep tries again, and a stop waits for that.
                let _ = replica.store_start(logs).await;
            }
        }
        for (id, halt) in halts {
            self.halt(id, halt);
        }
    }

    /// Notes that the source has answered a fetch sent at `asked_at`, which also speaks for the
    /// partitions that it left out as unchanged. Then checks whether each partition is ready for a
    /// graceful stop or for a switch, if one is under way.
    async fn note_contact(&mut self, connection: &Connection, asked_at: Millis) {
        let context = &self.shared.context;
        let now = context.clock.now();
        let mut halts = Vec::new();
        // The switch over this link, if this cluster is its destination.
        let switch = switches::all(&context.image()).map(|(_, switch)| switch).find(|switch| {
            switch.link == self.shared.link
                && matches!(switch.stage, Stage::Awaiting | Stage::Opening | Stage::Serving)
        });

        for (id, slot) in &mut self.slots {
            let (Some(end), Some(source_end)) = (slot.fetch_offset, slot.source_end) else {
                continue;
            };
            let led = &slot.job.led;
            {
                let mut progress = led.progress.lock();
                progress.contact_at = Some(now);
                progress.problem = None;
                if end >= source_end {
                    progress.last_caught_up_at = now;
                }
            }

            let is_draining = led.mirror.phase == Phase::Draining;
            slot.tombstone_guard.note_source_end(led, source_end, asked_at);
            if led.replica.open_view().is_some() && must_report(led) {
                // Have the controller store when the partition was last caught up, so that a later
                // leader can tell whether it may have missed tombstones.
                halts.push((*id, led.report_progress()));
            } else if is_draining && end == source_end && slot.records_at.elapsed() >= QUIET {
                // A graceful stop waits for this partition, which has all records and gets no more.
                // If nothing is in the way, the halt is the report that the partition has stopped.
                match stopping::check_for_stop(context, connection, &slot.job, &slot.start).await {
                    Ok(why_waiting) => led.progress.lock().problem = Some(why_waiting.to_owned()),
                    Err(halt) => halts.push((*id, halt)),
                }
            } else if let Some(switch) = &switch {
                let checked =
                    stopping::check_for_switch(context, connection, &slot.job, &slot.start, switch);
                halts.extend(checked.await.err().map(|halt| (*id, halt)));
            }
        }

        for (id, halt) in halts {
            self.halt(id, halt);
        }
    }
}

/// Builds the Fetch request that the session has planned in `outline`. `ids` has the source's topic
/// id for each fetched partition, and `former_ids` for each partition that the session forgets.
fn fetch_request(
    outline: Outline,
    ids: &BTreeMap<TopicIdPartition, TopicId>,
    former_ids: &BTreeMap<TopicIdPartition, TopicId>,
) -> FetchRequest {
    let mut topics: Vec<FetchTopic> = Vec::new();
    for (id, asked) in outline.asked {
        // Neighbouring partitions of a topic share one entry of the request.
        if topics.last().is_none_or(|last| last.topic != *asked.topic) {
            let topic_id = ids.get(&id).copied().unwrap_or_default();
            topics.push(FetchTopic {
                topic: asked.topic.to_string(),
                topic_id,
                ..Default::default()
            });
        }
        if let Some(last) = topics.last_mut() {
            last.partitions.push(FetchPartition {
                partition: id.partition,
                current_leader_epoch: asked.leader_epoch,
                fetch_offset: asked.fetch_offset,
                partition_max_bytes: PARTITION_BYTES_MAX,
                ..Default::default()
            });
        }
    }

    let forgotten = outline.forgotten.into_iter().map(|(id, topic)| ForgottenTopic {
        topic: topic.to_string(),
        topic_id: former_ids.get(&id).copied().unwrap_or_default(),
        partitions: vec![id.partition],
        ..Default::default()
    });
    FetchRequest {
        max_wait_ms: WAIT_MS,
        min_bytes: 1,
        session_id: outline.session_id,
        session_epoch: outline.session_epoch,
        topics,
        forgotten_topics_data: forgotten.collect(),
        ..Default::default()
    }
}
