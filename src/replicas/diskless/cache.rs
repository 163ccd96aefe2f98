//! A cache of whole objects from the object store, in which diskless topics keep their records, and
//! the downloads that fill it. The oldest entry leaves first. Time is passed in.
//!
//! A downloaded object stays for a minimum time, even under memory pressure. Otherwise many readers
//! could evict each other's objects before any has taken its records. An object that a reader needs
//! and that finds no room gets priority over all other downloads. Otherwise smaller objects, such
//! as those that the same reader prefetches, could take each bit of room that becomes free.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use vltava_log::reference::ObjectId;
use vltava_objects::archive::Error;

/// The most downloads at a time.
const DOWNLOADS_MAX: usize = 32;
/// The least time in the cache for a downloaded object.
const KEEP_MIN: Duration = Duration::from_millis(250);
/// How long an object keeps its priority after its reader has last asked for it.
const PRIORITY_LASTS: Duration = Duration::from_millis(500);
/// How long readers get the error of a download, before it is tried again.
const FAILURE_LASTS: Duration = Duration::from_secs(1);
/// The memory of an entry besides its bytes, roughly.
const ENTRY_COST: usize = 256;

/// The result of looking up an object in the cache.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Lookup {
    Here(Bytes),
    /// The object is not cached: the caller must download it, and call [`Cache::downloaded`].
    Download,
    /// The object is being downloaded, or there is no capacity for a download now.
    Later,
    Failed(Error),
}

#[derive(Debug, Default)]
pub(super) struct Cache {
    capacity: usize,
    /// The memory of the objects that are cached or being downloaded.
    cost: usize,
    objects: BTreeMap<ObjectId, Bytes>,
    /// The cached objects, oldest first, each with the time from which it may be evicted.
    order: VecDeque<(ObjectId, Instant)>,
    /// The memory reserved for each object that is being downloaded.
    loading: BTreeMap<ObjectId, usize>,
    /// The object that waits for room, and until when no other download begins.
    priority: Option<(ObjectId, Instant)>,
    /// The error of each failed object, and until when its readers get it.
    failed: BTreeMap<ObjectId, (Error, Instant)>,
}

impl Cache {
    pub(super) fn new(capacity: usize) -> Self {
        Self { capacity, ..Self::default() }
    }

    pub(super) const fn bytes(&self) -> usize {
        self.cost
    }

    pub(super) fn peek(&self, object: ObjectId) -> Option<Bytes> {
        self.objects.get(&object).cloned()
    }

    /// Looks up an object of `size` bytes, and reserves room for its download if it is not cached.
    /// `is_needed` means that the reader gets nothing without this object, as opposed to
    /// prefetching.
    pub(super) fn look_up(
        &mut self,
        object: ObjectId,
        size: usize,
        is_needed: bool,
        now: Instant,
    ) -> Lookup {
        if let Some(bytes) = self.peek(object) {
            return Lookup::Here(bytes);
        }
        if let Some((error, _)) = self.failed.get(&object).filter(|(_, until)| now < *until) {
            return Lookup::Failed(error.clone());
        }

        let can_download =
            self.loading.len() < DOWNLOADS_MAX && !self.loading.contains_key(&object);
        let other_has_priority =
            self.priority.is_some_and(|(waiting, until)| waiting != object && now < until);
        if !can_download || other_has_priority {
            return Lookup::Later;
        }
        if !self.reserve(size + ENTRY_COST, now) {
            if is_needed {
                // No other download may take the room that becomes free, until this object fits.
                self.priority = Some((object, now + PRIORITY_LASTS));
            }
            return Lookup::Later;
        }

        self.priority = None;
        self.loading.insert(object, size + ENTRY_COST);
        Lookup::Download
    }

    /// Handles the result of a download.
    pub(super) fn downloaded(
        &mut self,
        object: ObjectId,
        result: Result<Bytes, Error>,
        now: Instant,
    ) {
        self.cost -= self.loading.remove(&object).unwrap_or(0);
        match result {
            Ok(bytes) => {
                self.cost += bytes.len() + ENTRY_COST;
                self.objects.insert(object, bytes);
                self.order.push_back((object, now + KEEP_MIN));
            }
            Err(error) => self.fail(object, error, now),
        }
    }

    /// Adds an object that this broker has written, if there is room. No reference to it exists yet.
    pub(super) fn add_written(&mut self, object: ObjectId, bytes: Bytes, now: Instant) {
        if self.reserve(bytes.len() + ENTRY_COST, now) {
            self.objects.insert(object, bytes);
            self.order.push_back((object, now));
        }
    }

    /// Forgets an object, and gives its readers an error for a while.
    pub(super) fn fail(&mut self, object: ObjectId, error: Error, now: Instant) {
        if let Some(bytes) = self.objects.remove(&object) {
            self.cost -= bytes.len() + ENTRY_COST;
            self.order.retain(|(cached, _)| *cached != object);
        }
        self.failed.retain(|_, (_, until)| now < *until);
        self.failed.insert(object, (error, now + FAILURE_LASTS));
    }

    /// Evicts objects until `cost` fits, and reserves it. An object that is larger than the cache
    /// gets the whole cache. Returns `false` if not enough can be evicted yet.
    fn reserve(&mut self, cost: usize, now: Instant) -> bool {
        while self.cost > 0 && self.cost + cost > self.capacity {
            let oldest =
                self.order.front().copied().filter(|(_, evictable_from)| *evictable_from <= now);
            let Some((object, _)) = oldest else { return false };
            self.order.pop_front();
            self.cost -= self.objects.remove(&object).map_or(0, |bytes| bytes.len() + ENTRY_COST);
        }
        self.cost += cost;
        true
    }
}
