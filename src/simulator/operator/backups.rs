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

/// How long the commands repeat a request.
const RETRIES_MAX: Duration = Duration::from_secs(15);
/// The delay of a slow store. Most downloads then take longer than a fetch waits for them.
const SLOW: Duration = Duration::from_millis(2_500);
const LOOK: Duration = Duration::from_millis(100);

/// The storage for all backups, and the backups that have reported success.
pub(super) struct Backups {
    place: Memory,
    clock: Clock,
    saved: Rc<RefCell<Vec<Saved>>>,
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

#[derive(Clone)]
struct Partition {
    /// The offsets that the backup claims to have.
    claimed: Range<Offset>,
    records: Vec<(Offset, String)>,
}

impl Backups {
    pub(super) fn new() -> Self {
        let clock = Clock::simulated(BEGINNING, 0);
        Self { place: Memory::new(clock.clone()), clock, saved: Rc::default(), running: None }
    }

    /// The records of a partition that any backup has, among `offsets`.
    pub(super) fn count_saved(&self, place: &TopicPartition, offsets: &[Offset]) -> usize {
        let saved = self.saved.borrow();
        let partitions = || saved.iter().filter_map(|backup| backup.partitions.get(place));
        let has = |offset| partitions().flat_map(|one| &one.records).any(|(at, _)| at == offset);
        offsets.iter().filter(|offset| has(*offset)).count()
    }

    /// Takes one backup, and checks it. The error is the message of the command.
    fn take(&self, shared: &Shared) -> impl Future<Output = Result<Saved, String>> + use<> {
        let place = self.place.clone();
        let saved = self.saved.clone();
        let shared = shared.clone();
        let now = self.clock.now();
        async move {
            let mut cluster = shared.tool(RETRIES_MAX);
            let name = back_up(&mut cluster, &place.store(), ".*", now).await?;
            let backup = Saved::read(&place, &name).ok_or_else(|| {
                let text = format!("the backup {name} has reported success, and cannot be read");
                shared.event_log.find(&text);
                text
            })?;
            shared.event_log.note(format!("the backup {name} is done"));
            shared.event_log.count(Event::Backup, 1);
            shared.event_log.count(Event::IncrementalBackup, usize::from(backup.is_incremental));
            backup.check(&shared);
            saved.borrow_mut().push(backup.clone());
            Ok(backup)
        }
    }
}

impl Saved {
    /// Reads a backup from its storage; none if a file is missing or damaged.
    fn read(place: &Memory, name: &str) -> Option<Self> {
        let manifest = place.object(&format!("backups/{name}.json"))?;
        let manifest: Value = serde_json::from_slice(&manifest).ok()?;
        let mut partitions = BTreeMap::new();
        let mut is_incremental = false;
        for topic in manifest["topics"].as_array()? {
            for (number, partition) in (0..).zip(topic["partitions"].as_array()?) {
                let claimed = partition["start"].as_i64()?..partition["end"].as_i64()?;
                let mut found = Vec::new();
                for file in partition["files"].as_array()? {
                    let file = file["name"].as_str()?;
                    is_incremental |= !file.contains(name);
                    let bytes = place.object(file)?;
                    found.extend(records::parse(&bytes, Vec::new(), claimed.start).ok()?.0);
                }
                let at = TopicPartition::new(topic["name"].as_str()?, number);
                partitions.insert(at, Partition { claimed, records: found });
            }
        }
        Some(Self { name: name.to_owned(), partitions, is_incremental })
    }

    /// Compares the backup with the records that clients know of.
    fn check(&self, shared: &Shared) {
        let reader = format!("the backup {}", self.name);
        for place in topics::partitions(&shared.site) {
            let Some(Partition { claimed, records }) = self.partitions.get(&place) else {
                return shared.event_log.find(format!("{reader} lacks {place}"));
            };
            if !records.is_sorted_by(|one, next| one.0 < next.0) {
                shared
                    .event_log
                    .find(format!("{reader} has records of {place} twice, or out of order"));
            }
            // Checks from offset 0: records before the backup's start must have been deleted by request.
            let offsets = 0..claimed.end;
            if place.topic == LEDGER {
                shared.ledger.borrow_mut().check(&reader, offsets, records);
                continue;
            }
            let mut known = shared.known.borrow_mut();
            for (offset, value) in records {
                known.learn_committed(&place, *offset, value, "backed up");
            }
            let is_missing = |offset: &Offset| {
                offsets.contains(offset)
                    && records.binary_search_by_key(offset, |(at, _)| *at).is_err()
            };
            if let Some(offset) = known.kept(&place).find(is_missing) {
                shared
                    .event_log
                    .find(format!("{reader} lacks {place}@{offset}, and claims {claimed:?}"));
            }
        }
    }
}

impl World {
    /// Begins a backup, which runs alongside the next steps. Its storage may have faults, and a backup that still runs
    /// may be killed.
    pub(crate) fn back_up(&mut self) {
        let backups = &mut self.operator.backups;
        if let Some(running) = backups.running.as_ref().filter(|running| !running.is_finished()) {
            if self.random.below(4) == 0 {
                self.event_log.note("the backup is killed");
                self.event_log.count(Event::FailedBackup, 1);
                running.abort();
            }
            return;
        }
        let faults = match self.random.below(6) {
            0 => Faults { lost_percent: 30, ..Faults::default() },
            1 => Faults { forgetful_percent: 30, ..Faults::default() },
            _ => Faults::default(),
        };
        self.event_log.note(format!("a backup begins, to a storage with {faults:?}"));
        backups.place.set_faults(faults);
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
        if self.is_backing_up() || !self.gather().await {
            return;
        }
        let leader = self.metadata.leader(&TopicPartition::new(INPUT, 0));
        if let Some(node) = self.node_with(leader).filter(|node| self.may_die(*node)) {
            self.stop_node(node).await;
            self.start(node);
        }
        self.event_log.note("the store is slow for all nodes");
        for home in &self.homes {
            home.set_store_faults(Faults { delay_max: SLOW, ..Faults::default() });
        }
        self.event_log.count(Event::SlowBackup, 1);
        self.back_up();
        self.pause(4_000).await;
    }

    fn is_backing_up(&self) -> bool {
        self.operator.backups.running.as_ref().is_some_and(|running| !running.is_finished())
    }

    /// After all faults and the last record: all backups are checked against everything that is known now, and one more
    /// must succeed and have every record.
    pub(crate) async fn back_up_everything(&mut self) {
        self.operator.backups.place.set_faults(Faults::default());
        if let Some(running) = self.operator.backups.running.take()
            && timeout(END_MAX, running).await.is_err()
        {
            return self.event_log.find("a backup does not finish");
        }
        self.operator.backups.saved.borrow().iter().for_each(|saved| saved.check(&self.shared));
        if self.operator.loss.is_some() {
            return;
        }
        // Lets time pass, so that two backups have different timestamps.
        self.pass(LOOK).await;
        let last = timeout(END_MAX, self.operator.backups.take(&self.shared)).await;
        let last = match last.unwrap_or_else(|_| Err("it does not finish".to_owned())) {
            Ok(last) => last,
            Err(why) => {
                return self.event_log.find(format!("a backup fails without faults: {why}"));
            }
        };
        for (place, Partition { claimed, .. }) in &last.partitions {
            let end = self.known_end(place);
            if claimed.end < end {
                self.event_log
                    .find(format!("the last backup has {claimed:?} of {place}, not {end}"));
            }
        }
    }

    /// Switches the cluster off, and restores one of its backups into a new one.
    pub(crate) async fn restore_elsewhere(mut self) {
        let saved = self.operator.backups.saved.take();
        if saved.is_empty() || self.event_log.has_findings() {
            return;
        }
        self.homes.iter_mut().for_each(|home| home.kill(&self.network));
        let features = Features { tiering: self.site.features.tiering, ..Features::default() };
        let mut new =
            Self::new(self.random.next_u64(), features, self.event_log.with_prefix("new: "));
        (0..new.homes.len()).for_each(|node| new.start(node));
        if new.gather().await {
            new.restore(&self.operator.backups, self.random.one(&saved)).await
        } else {
            new.event_log.find("a new cluster does not serve")
        }
    }

    /// Restores a backup, and reads it back. The command may only fail if a node restarts meanwhile.
    async fn restore(&mut self, backups: &Backups, saved: &Saved) {
        self.event_log.note(format!("the backup {} is restored", saved.name));
        let mut cluster = self.shared.tool(RETRIES_MAX);
        let store = backups.place.store();
        let name = saved.name.clone();
        let now = backups.clock.now();
        let restoring = task::spawn(async move {
            restore(&mut cluster, &store, Some(&name), ".*", Some(2), now).await
        });
        let has_fault = self.random.below(3) == 0;
        if has_fault {
            self.pause(300).await;
            self.step(Step::Stop).await;
            self.gather().await;
        }
        match timeout(END_MAX, restoring).await {
            Ok(Ok(Ok(()))) => self.event_log.count(Event::Restore, 1),
            Ok(Ok(Err(why))) if has_fault => {
                return self.event_log.note(format!("the restore fails: {why}"));
            }
            ended => return self.event_log.find(format!("a restore ends with {ended:?}")),
        }
        let mut client = Client::aside("judge", &self.shared);
        let filled = saved.partitions.iter().filter(|(_, one)| !one.records.is_empty());
        for (place, Partition { records, .. }) in filled {
            let read = self.read_up_to(&mut client, place, records.len() as Offset).await;
            let Some(found) = read else { return };
            if !found.values().eq(records.iter().map(|(_, value)| value)) {
                let found = found.len();
                let saved = records.len();
                self.event_log
                    .find(format!("{place} has {found} records, not the {saved} saved ones"));
            }
            self.event_log.count(Event::RestoredRecord, found.len());
        }
    }
}
