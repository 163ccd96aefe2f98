//! Tells the cluster that owns the objects in a store from a copy of its disks, which has the same
//! cluster id and lists the same objects. Only the owner may delete or replace them.
//!
//! The owner keeps renewing a *claim* in the store, which names the processes of its brokers. No
//! process of a copy is ever among them. A broker that starts becomes an owner in one of four ways:
//!
//! * The store has no claim yet.
//! * Another broker of its cluster names it. That needs nothing of its disks.
//! * Its disks have recorded the claim, and nobody renews it any more: the whole cluster has
//!   restarted. The record does not count in a directory whose files were copied from another.
//! * The operator adopts the claim by its id. That id changes for as long as its cluster runs.
//!
//! `machine` decides, and this file reads and writes.

mod machine;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::object_store::{Error, Found, Store, run_blocking};
pub use machine::Facts;
use machine::{Claim, Machine, Standing};
use vltava_log::files::{Durability, Files, replace};
use vltava_protocol::types::{Millis, Uuid};

/// How often a broker looks whether it has something to do.
const TICK: Duration = Duration::from_millis(100);
/// The bounds for the time between two renewals.
const INTERVAL_MS: [Millis; 2] = [500, 30_000];
/// The longest time between two reads of a broker that has no standing yet.
const UNSETTLED_INTERVAL_MS: Millis = 2_000;
/// The largest claim that is read.
const CLAIM_BYTES_MAX: usize = 1 << 20;
/// The most claims that the disks record. A write whose answer was lost may arrive late.
const RECORDED_MAX: usize = 8;

/// The file in each log directory that records the latest claims. Its first line has the times at
/// which the directories were created, and each further line the id of a claim.
#[derive(Clone)]
pub struct Record {
    /// The file system.
    pub files: Arc<dyn Files>,
    /// The log directories.
    pub dirs: Vec<PathBuf>,
    /// The name of the file.
    pub name: &'static str,
}

impl Record {
    /// The ids in the files, except of those that were copied from another directory. Blocks.
    fn read(&self) -> Vec<Uuid> {
        let mut ids = Vec::new();
        for dir in &self.dirs {
            let bytes = self.files.read(&dir.join(self.name)).unwrap_or_default();
            let text = String::from_utf8_lossy(&bytes);
            let mut lines = text.lines();
            let times = lines.next().unwrap_or_default().split_whitespace();
            let times: Vec<Millis> = times.filter_map(|time| time.parse().ok()).collect();
            let is_copy = !times.is_empty()
                && self.files.created(dir).is_some_and(|time| !times.contains(&time));
            if !is_copy {
                ids.extend(lines.filter_map(|line| line.parse::<Uuid>().ok()));
            }
        }
        ids
    }

    /// Writes the files. Returns whether any is written: a directory may be offline. Blocks.
    fn write(&self, ids: &[Uuid]) -> bool {
        let times = self.dirs.iter().filter_map(|dir| self.files.created(dir));
        let times: Vec<_> = times.map(|time| time.to_string()).collect();
        let ids: String = ids.iter().map(|id| format!("{id}\n")).collect();
        let text = format!("{}\n{ids}", times.join(" "));

        let mut is_written = false;
        for dir in &self.dirs {
            let path = dir.join(self.name);
            is_written |= replace(&*self.files, &path, text.as_bytes(), Durability::All).is_ok();
        }
        is_written
    }
}

/// Whether a broker's cluster owns its objects in one store.
pub struct Ownership {
    /// The name of the claim's object.
    name: String,
    incarnation_id: Uuid,
    record: Record,
    facts: Box<dyn Fn() -> Facts + Send + Sync>,
    standing: Mutex<Standing>,
}

impl Ownership {
    /// The ownership of a broker that has just started. `facts` tells what it knows of its cluster.
    pub fn new(
        cluster_id: &str,
        incarnation_id: Uuid,
        record: Record,
        facts: impl Fn() -> Facts + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self {
            name: format!("owner-{cluster_id}"),
            incarnation_id,
            record,
            facts: Box::new(facts),
            standing: Mutex::new(Standing::Undecided),
        })
    }

    /// Whether this broker may delete and replace objects now.
    pub fn is_owner(&self) -> bool {
        *self.standing.lock() == Standing::Owner
    }

    /// Whether the objects may belong to another cluster that is running. New objects would then
    /// be mixed with those of that cluster.
    pub fn is_contested(&self) -> bool {
        matches!(*self.standing.lock(), Standing::Undecided | Standing::Rival)
    }

    /// Waits until it is decided whether this broker may delete and replace objects.
    ///
    /// # Errors
    /// The reason why it may not.
    pub async fn confirm(&self) -> Result<(), String> {
        while !self.is_settled() {
            sleep(TICK).await;
        }
        if let Standing::Unreachable(why) = &*self.standing.lock() {
            return Err(why.clone());
        }
        self.conflict().map_or(Ok(()), Err)
    }

    /// Describes for the operator that the objects belong to another cluster, if they do.
    pub fn conflict(&self) -> Option<String> {
        match &*self.standing.lock() {
            Standing::Rival => Some(
                "another running cluster with this cluster id owns the objects, so one of the two \
                 is a copy of the other's disks. Give the copy a store of its own"
                    .to_owned(),
            ),
            Standing::Abandoned(id) => Some(format!(
                "the objects belong to other disks with this cluster id, of which these may be a \
                 copy. If those will never run again, run vltava configs --alter --entity-type \
                 brokers --entity-default --add-config object.store.adopted.claims={id}"
            )),
            _ => None,
        }
    }

    fn is_settled(&self) -> bool {
        !matches!(*self.standing.lock(), Standing::Undecided | Standing::Successor)
    }

    fn facts(&self) -> Facts {
        let mut facts = (self.facts)();
        facts.interval_ms = facts.interval_ms.clamp(INTERVAL_MS[0], INTERVAL_MS[1]);
        facts
    }

    /// Follows and renews the claim under `prefix` in `store`. Never returns.
    pub async fn keep(self: Arc<Self>, store: Store, prefix: String) {
        let record = self.record.clone();
        let recorded = run_blocking(move || Ok(record.read())).await.unwrap_or_default();
        let mut keeper = Keeper {
            ownership: &self,
            store,
            key: prefix + &self.name,
            machine: Machine::default(),
            recorded,
            began: Instant::now(),
        };

        loop {
            let facts = self.facts();
            let standing = match keeper.round(&facts).await {
                Ok(standing) => standing,
                // An outage of the store proves nothing about the owner.
                Err(_) if self.is_owner() => Standing::Owner,
                Err(error) => Standing::Unreachable(error.about(&self.name).to_string()),
            };
            let is_unreachable = matches!(standing, Standing::Unreachable(_));
            *self.standing.lock() = standing;

            let mut pause_ms = facts.interval_ms;
            if is_unreachable || !self.is_settled() {
                pause_ms = pause_ms.min(UNSETTLED_INTERVAL_MS);
            }
            // A broker that has just registered is named at once.
            let due = keeper.now() + pause_ms;
            while keeper.now() < due && self.facts() == facts {
                sleep(TICK).await;
            }
        }
    }
}

/// The state of [`Ownership::keep`].
struct Keeper<'a> {
    ownership: &'a Ownership,
    store: Store,
    key: String,
    machine: Machine,
    /// The ids in the [`Record`], the newest last.
    recorded: Vec<Uuid>,
    began: Instant,
}

impl Keeper<'_> {
    fn now(&self) -> Millis {
        self.began.elapsed().as_millis() as Millis
    }

    /// Reads the claim, and renews it if that is this broker's turn.
    async fn round(&mut self, facts: &Facts) -> Result<Standing, Error> {
        let claim = match self.store.find(&self.key, None, CLAIM_BYTES_MAX).await? {
            // A damaged claim names nobody, and can be adopted.
            Found::Object(bytes) => Claim::decode(&bytes).unwrap_or_default(),
            Found::Archived(why) => return Err(Error::Refused(why)),
            Found::Missing => {
                let first = self.next_claim(None, facts).await;
                self.store.put(&self.key, first.encode().into()).await?;
                self.machine.renewed(first.id, self.now());
                return Ok(Standing::Owner);
            }
            // Without the right to list, that is also the answer for a missing object.
            Found::Denied(_) => {
                let first = self.next_claim(None, facts).await;
                self.store.put_new(&self.key, first.encode().into()).await?;
                self.machine.renewed(first.id, self.now());
                return Ok(Standing::Owner);
            }
        };

        let own = self.ownership.incarnation_id;
        let now = self.now();
        let (standing, is_due) = self.machine.judge(&claim, own, facts, &self.recorded, now);
        if is_due {
            let next = self.next_claim(Some(claim.id), facts).await;
            self.store.put(&self.key, next.encode().into()).await?;
            self.machine.renewed(next.id, self.now());
        } else if standing == Standing::Owner {
            // After a restart of all brokers, any of them can then go on.
            self.record(vec![claim.id]).await;
        }
        Ok(standing)
    }

    /// Returns the claim that follows the one with the id `present`. The disks record it first.
    async fn next_claim(&mut self, present: Option<Uuid>, facts: &Facts) -> Claim {
        let next = Uuid::random();
        let is_recorded = self.record(present.into_iter().chain([next]).collect()).await;
        // With full disks the id stays, so that they still know it after a restart.
        let id = if is_recorded { next } else { present.unwrap_or(next) };
        let mut brokers = facts.brokers.clone();
        brokers.insert(self.ownership.incarnation_id);
        Claim { id, interval_ms: facts.interval_ms, brokers }
    }

    /// Adds `newest` to the ids on the disks. Returns whether that has succeeded.
    async fn record(&mut self, newest: Vec<Uuid>) -> bool {
        let mut ids = self.recorded.clone();
        ids.retain(|id| !newest.contains(id));
        ids.extend(newest);
        let ids = ids.split_off(ids.len().saturating_sub(RECORDED_MAX));

        let record = self.ownership.record.clone();
        let to_write = ids.clone();
        let is_written = run_blocking(move || Ok(record.write(&to_write))).await == Ok(true);
        if is_written {
            self.recorded = ids;
        }
        is_written
    }
}
