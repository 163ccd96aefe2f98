//! Backups beside the faults, and a restore into a new cluster. A backup may fail. If it reports success, it has each
//! record between the offsets that it names, and the restore brings all of them back.
//!
//! The files are read here as another program would read them, without the code of the restore.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use serde_json::Value;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::clients::{Client, INPUT, LEDGER, Shared, records, topics};
use crate::counts::Event;
use crate::course::{Features, Step};
use crate::home::BEGINNING;
use crate::world::{END_MAX, World};
use vltava_objects::object_store::{Faults, Memory};
use vltava_own_tools::backups::{back_up, restore};
use vltava_protocol::clock::Clock;
use vltava_protocol::types::{Offset, TopicPartition};
use vltava_runtime::task;

/// For how long the backup and restore commands retry a request.
const RETRIES_MAX: Duration = Duration::from_secs(15);
/// The delay of a slow store. Most downloads then take longer than a fetch waits for them.
const SLOW_STORE_DELAY: Duration = Duration::from_millis(2_500);
/// The wait before the last backup, so that it has another timestamp than the one before.
const LAST_BACKUP_DELAY: Duration = Duration::from_millis(100);

/// The storage for all backups, and the backups that have reported success.
pub(super) struct Backups {
    storage: Memory,
    clock: Clock,
    saved: Rc<RefCell<Vec<Saved>>>,
    /// The task of the latest backup, which may have ended.
    running: Option<JoinHandle<()>>,
}

/// The content of one backup.
#[derive(Clone)]
struct Saved {
    name: String,
    partitions: BTreeMap<TopicPartition, Partition>,
    /// Whether the backup reuses files of an earlier one.
    is_incremental: bool,
}

/// What a backup has of one partition.
#[derive(Clone)]
struct Partition {
    /// The offsets that the backup claims to have.
    claimed: Range<Offset>,
    records: Vec<(Offset, String)>,
}

impl Backups {
    pub(super) fn new() -> Self {
        let clock = Clock::simulated(BEGINNING, 0);
        Self { storage: Memory::new(clock.clone()), clock, saved: Rc::default(), running: None }
    }

    /// Counts the `offsets` of a partition whose record is in any backup.
    pub(super) fn count_saved(&self, tp: &TopicPartition, offsets: &[Offset]) -> usize {
        let saved = self.saved.borrow();
        let is_saved = |offset: &Offset| {
            saved
                .iter()
                .filter_map(|backup| backup.partitions.get(tp))
                .flat_map(|partition| &partition.records)
                .any(|(saved_offset, _)| saved_offset == offset)
        };
        offsets.iter().filter(|offset| is_saved(offset)).count()
    }

    /// Returns a future that takes one backup, checks it and adds it to `saved`. Its error is the
    /// message of the command.
    fn take(&self, shared: &Shared) -> impl Future<Output = Result<Saved, String>> + use<> {
        let storage = self.storage.clone();
        let saved = self.saved.clone();
        let shared = shared.clone();
        let now = self.clock.now();

        async move {
            let mut cluster = shared.tool(RETRIES_MAX);
            let name = back_up(&mut cluster, &storage.store(), ".*", now).await?;
            let backup = Saved::read(&storage, &name).ok_or_else(|| {
                let text = format!("the backup {name} has reported success, and cannot be read");
                shared.event_log.report_violation(&text);
                text
            })?;

            shared.event_log.note(format!("the backup {name} is done"));
            shared.event_log.count(Event::Backup, 1);
            shared.event_log.count_if(Event::IncrementalBackup, backup.is_incremental);
            backup.check(&shared);
            saved.borrow_mut().push(backup.clone());
            Ok(backup)
        }
    }
}

impl Saved {
    /// Reads a backup from its storage. Returns `None` if a file is missing or damaged.
    fn read(storage: &Memory, name: &str) -> Option<Self> {
        let manifest = storage.object(&format!("backups/{name}.json"))?;
        let manifest: Value = serde_json::from_slice(&manifest).ok()?;

        let mut partitions = BTreeMap::new();
        let mut is_incremental = false;
        for topic in manifest["topics"].as_array()? {
            for (number, partition) in (0..).zip(topic["partitions"].as_array()?) {
                let claimed = partition["start"].as_i64()?..partition["end"].as_i64()?;
                let mut saved_records = Vec::new();
                for file in partition["files"].as_array()? {
                    let file = file["name"].as_str()?;
                    is_incremental |= !file.contains(name);
                    let bytes = storage.object(file)?;
                    saved_records.extend(records::parse(&bytes, Vec::new(), claimed.start).ok()?.0);
                }
                let tp = TopicPartition::new(topic["name"].as_str()?, number);
                partitions.insert(tp, Partition { claimed, records: saved_records });
            }
        }
        Some(Self { name: name.to_owned(), partitions, is_incremental })
    }

    /// Checks that the backup has every partition, that its records are in order, and that it has
    /// each record that clients know of below the end that it claims.
    fn check(&self, shared: &Shared) {
        let reader = format!("the backup {}", self.name);
        for tp in topics::partitions(&shared.site) {
            let Some(Partition { claimed, records }) = self.partitions.get(&tp) else {
                shared.event_log.report_violation(format!("{reader} lacks {tp}"));
                return;
            };
            if !records.is_sorted_by(|(offset, _), (next_offset, _)| offset < next_offset) {
                shared.event_log.report_violation(format!(
                    "{reader} has records of {tp} twice, or out of order"
                ));
            }

            // Check from offset 0, and not from the start that the backup claims: it may lack
            // earlier records only if a client has asked for their deletion.
            let offsets = 0..claimed.end;
            // The compacted topic has a checker of its own, because it may lack replaced records.
            if tp.topic == LEDGER {
                shared.ledger.borrow_mut().check(&reader, offsets, records);
                continue;
            }

            let mut known = shared.known.borrow_mut();
            for (offset, value) in records {
                known.learn_committed(&tp, *offset, value, "backed up");
            }
            let is_missing = |offset: &Offset| {
                offsets.contains(offset)
                    && records
                        .binary_search_by_key(offset, |(saved_offset, _)| *saved_offset)
                        .is_err()
            };
            if let Some(offset) = known.undeleted_offsets(&tp).find(is_missing) {
                shared.event_log.report_violation(format!(
                    "{reader} lacks {tp}@{offset}, and claims {claimed:?}"
                ));
            }
        }
    }
}

impl World {
    /// Begins a backup, which runs alongside the next steps, to a storage that may have faults. If
    /// the previous backup still runs, sometimes kills that one instead.
    pub(crate) fn back_up(&mut self) {
        let backups = &mut self.operator.backups;
        if let Some(running) = &backups.running
            && !running.is_finished()
        {
            if self.random.below(4) == 0 {
                self.event_log.note("the backup is killed");
                self.event_log.count(Event::FailedBackup, 1);
                running.abort();
            }
            return;
        }

        // The storage loses some of its responses, or confirms some writes without storing
        // anything.
        let faults = match self.random.below(6) {
            0 => Faults { lost_percent: 30, ..Faults::default() },
            1 => Faults { forgetful_percent: 30, ..Faults::default() },
            _ => Faults::default(),
        };
        self.event_log.note(format!("a backup begins, to a storage with {faults:?}"));
        backups.storage.set_faults(faults);

        let backup = backups.take(&self.shared);
        let event_log = self.event_log.clone();
        backups.running = Some(task::spawn(async move {
            if let Err(why) = backup.await {
                event_log.note(format!("the backup fails: {why}"));
                event_log.count(Event::FailedBackup, 1);
            }
        }));
    }

    /// Like `back_up`, while downloads are slow and the leader of a diskless topic has nothing in its cache.
    pub(crate) async fn back_up_slowly(&mut self) {
        if self.is_backing_up() || !self.recover_fully().await {
            return;
        }

        let leader = self.metadata.leader(&TopicPartition::new(INPUT, 0));
        if let Some(node) = self.node_with(leader)
            && self.may_die(node)
        {
            self.stop_node(node).await;
            self.start(node);
        }

        self.event_log.note("the store is slow for all nodes");
        for machine in &self.machines {
            machine.set_store_faults(Faults { delay_max: SLOW_STORE_DELAY, ..Faults::default() });
        }
        self.event_log.count(Event::SlowBackup, 1);
        self.back_up();
        self.pause_up_to(4_000).await;
    }

    fn is_backing_up(&self) -> bool {
        self.operator.backups.running.as_ref().is_some_and(|running| !running.is_finished())
    }

    /// Checks all backups again, against everything that is known at the end of the run. Then takes
    /// one more backup, which must succeed and have every record. All faults and all writes must
    /// have ended.
    pub(crate) async fn back_up_everything(&mut self) {
        self.operator.backups.storage.set_faults(Faults::default());
        if let Some(running) = self.operator.backups.running.take()
            && timeout(END_MAX, running).await.is_err()
        {
            self.event_log.report_violation("a backup does not finish");
            return;
        }
        for saved in self.operator.backups.saved.borrow().iter() {
            saved.check(&self.shared);
        }
        // If the cluster's object store has lost an object, no backup can have every record.
        if self.operator.loss.is_some() {
            return;
        }

        // Wait, so that the last backup has another timestamp than the one before.
        self.run_for(LAST_BACKUP_DELAY).await;
        let last = timeout(END_MAX, self.operator.backups.take(&self.shared)).await;
        let last = match last.unwrap_or_else(|_| Err("it does not finish".to_owned())) {
            Ok(last) => last,
            Err(why) => {
                self.event_log.report_violation(format!("a backup fails without faults: {why}"));
                return;
            }
        };

        for (tp, Partition { claimed, .. }) in &last.partitions {
            let end = self.known_end(tp);
            if claimed.end < end {
                self.event_log.report_violation(format!(
                    "the last backup has {claimed:?} of {tp}, not {end}"
                ));
            }
        }
    }

    /// Switches the cluster off, and restores one of its backups into a new one.
    pub(crate) async fn restore_elsewhere(mut self) {
        let saved = self.operator.backups.saved.take();
        if saved.is_empty() || self.event_log.has_findings() {
            return;
        }
        for machine in &mut self.machines {
            machine.kill(&self.network);
        }

        let features = Features { tiering: self.site.features.tiering, ..Features::default() };
        let mut new_world =
            Self::new(self.random.next_u64(), features, self.event_log.with_prefix("new: "));
        for node in 0..new_world.machines.len() {
            new_world.start(node);
        }
        if new_world.recover_fully().await {
            new_world.restore(&self.operator.backups, self.random.choose(&saved)).await;
        } else {
            new_world.event_log.report_violation("a new cluster does not serve");
        }
    }

    /// Restores the backup `saved` into this new cluster, and checks that each partition has
    /// exactly the saved values. The command may fail only if a node restarts meanwhile.
    async fn restore(&mut self, backups: &Backups, saved: &Saved) {
        self.event_log.note(format!("the backup {} is restored", saved.name));
        let mut cluster = self.shared.tool(RETRIES_MAX);
        let store = backups.storage.store();
        let name = saved.name.clone();
        let now = backups.clock.now();
        let restoring = task::spawn(async move {
            let replication_factor = Some(2);
            restore(&mut cluster, &store, Some(&name), ".*", replication_factor, now).await
        });

        let has_fault = self.random.below(3) == 0;
        if has_fault {
            self.pause_up_to(300).await;
            self.step(Step::Stop).await;
            self.recover_fully().await;
        }

        // The three results are those of the timeout, of the task, and of the command.
        match timeout(END_MAX, restoring).await {
            Ok(Ok(Ok(()))) => self.event_log.count(Event::Restore, 1),
            Ok(Ok(Err(why))) if has_fault => {
                return self.event_log.note(format!("the restore fails: {why}"));
            }
            ended => {
                return self.event_log.report_violation(format!("a restore ends with {ended:?}"));
            }
        }

        let mut client = Client::for_task("judge", &self.shared);
        for (tp, Partition { records, .. }) in &saved.partitions {
            if records.is_empty() {
                continue;
            }
            let read = self.read_up_to(&mut client, tp, records.len() as Offset).await;
            let Some(restored) = read else { return };
            if !restored.values().eq(records.iter().map(|(_, value)| value)) {
                let found = restored.len();
                let saved = records.len();
                self.event_log.report_violation(format!(
                    "{tp} has {found} records, not the {saved} saved ones"
                ));
            }
            self.event_log.count(Event::RestoredRecord, restored.len());
        }
    }
}
