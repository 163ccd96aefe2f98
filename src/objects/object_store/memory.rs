//! A store in memory, with faults on demand. It waits only on the runtime's timers and draws only from `random`, so a
//! simulation decides both.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

use super::backend::{Attempt, Backend, Found, MultipartUpload, Object, Page};
use super::receipt::{Receipt, sha256};
use super::{Error, RetryPolicy, Store};
use vltava_protocol::clock::Clock;
use vltava_protocol::random::{Random, entropy};
use vltava_protocol::types::Millis;

/// The entries per listing page. Small, so that tests get listings of several pages.
const PAGE_ENTRIES: usize = 20;

/// The ways in which a store in memory fails.
#[derive(Clone, Copy, Debug, Default)]
pub struct Faults {
    /// Each request takes up to this time.
    pub delay_max: Duration,
    /// The share of requests that are refused, as with the status 503.
    pub busy_percent: u8,
    /// The share of requests that are carried out, and get no answer.
    pub lost_percent: u8,
    /// The share of requests that a proxy answers in the store's place, with status 200 and a web page. Nothing is
    /// stored.
    pub forgetful_percent: u8,
    /// Whether the store is unreachable.
    pub is_away: bool,
}

/// A store in memory. Clones share objects and faults.
#[derive(Clone)]
pub struct Memory {
    content: Arc<Mutex<Content>>,
    faults: Arc<Mutex<Faults>>,
}

struct Content {
    clock: Clock,
    /// Each object's bytes, and when it was written.
    objects: BTreeMap<String, (Bytes, Millis)>,
    /// The parts of unfinished multipart uploads, by upload id.
    uploads: BTreeMap<String, Vec<Bytes>>,
    requests: u64,
    moved_bytes: usize,
}

impl fmt::Debug for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Memory({} objects)", self.content.lock().objects.len())
    }
}

impl Memory {
    /// An empty store without faults. The clock gives objects their times.
    pub fn new(clock: Clock) -> Self {
        let content = Content {
            clock,
            objects: BTreeMap::new(),
            uploads: BTreeMap::new(),
            requests: 0,
            moved_bytes: 0,
        };
        Self { content: Arc::new(Mutex::new(content)), faults: Arc::default() }
    }

    /// A view of the same objects with its own faults, for one node.
    pub fn apart(&self) -> Self {
        Self { content: self.content.clone(), faults: Arc::default() }
    }

    /// A handle that retries requests as a node does.
    pub fn store(&self) -> Store {
        Store::new(self.clone(), RetryPolicy::NODE)
    }

    /// Like `store`, but a request fails after `total`, so that a short simulation meets failures.
    pub fn hasty_store(&self, total: Duration) -> Store {
        Store::new(self.clone(), RetryPolicy { total, attempt: total, ..RetryPolicy::NODE })
    }

    /// Sets the faults of all later requests.
    pub fn set_faults(&self, faults: Faults) {
        *self.faults.lock() = faults;
    }

    /// The keys of all objects, in order.
    pub fn keys(&self) -> Vec<String> {
        self.content.lock().objects.keys().cloned().collect()
    }

    pub fn object(&self, key: &str) -> Option<Bytes> {
        self.content.lock().objects.get(key).map(|(bytes, _)| bytes.clone())
    }

    /// Writes an object or removes it, without a request.
    pub fn set_object(&self, key: &str, bytes: Option<Bytes>) {
        let mut content = self.content.lock();
        match bytes {
            Some(bytes) => content.insert(key, bytes),
            None => {
                content.objects.remove(key);
            }
        }
    }

    /// Loses one of the objects whose keys are candidates, picked by `choice`, and returns its key.
    pub fn lose(&self, choice: usize, is_candidate: impl Fn(&str) -> bool) -> Option<String> {
        let mut keys = self.keys();
        keys.retain(|key| is_candidate(key));
        let key = keys.swap_remove(choice.checked_rem(keys.len())?);
        self.set_object(&key, None);
        Some(key)
    }

    /// The number of attempts at requests so far.
    pub fn requests(&self) -> u64 {
        self.content.lock().requests
    }

    /// The bytes that were written and read so far.
    pub fn moved_bytes(&self) -> usize {
        self.content.lock().moved_bytes
    }

    #[cfg(test)]
    pub(crate) fn unfinished_uploads(&self) -> usize {
        self.content.lock().uploads.len()
    }

    fn attempt<'a, T: Send + 'a>(
        &'a self,
        work: impl FnOnce(&mut Content) -> Result<T, Error> + Send + 'a,
    ) -> Attempt<'a, T> {
        self.attempt_or(None, work)
    }

    /// Makes one attempt at a request, which `work` carries out. Injects the configured faults at
    /// random: a delay, an unreachable store, a busy store, a "forgetful" store, and a lost
    /// response.
    ///
    /// "Forgetful" stands for a proxy that answers with status 200 in the store's place, so that
    /// `work` is not done. `mistaken_result` is the result that a real client would take such an
    /// answer for, or `None` if it would notice.
    fn attempt_or<'a, T: Send + 'a>(
        &'a self,
        mistaken_result: Option<T>,
        work: impl FnOnce(&mut Content) -> Result<T, Error> + Send + 'a,
    ) -> Attempt<'a, T> {
        Box::pin(async move {
            self.content.lock().requests += 1;
            let faults = *self.faults.lock();
            let mut random = Random::new(u128::from_be_bytes(entropy()) as u64);
            if !faults.delay_max.is_zero() {
                let share = random.below(1_001) as f64 / 1_000.0;
                tokio::time::sleep(faults.delay_max.mul_f64(share)).await;
            }

            let unavailable = |why: &str| Err(Error::Unavailable(why.to_owned()).into());
            if faults.is_away {
                return unavailable("the store is unreachable");
            }
            if random.below(100) < usize::from(faults.busy_percent) {
                return unavailable("the store answers 503, SlowDown");
            }
            let forgetful = usize::from(faults.forgetful_percent);
            if forgetful > 0 && random.below(100) < forgetful {
                return mistaken_result
                    .map_or_else(|| unavailable("the response is not from the store"), Ok);
            }

            // The request takes effect even if its answer is then lost.
            let outcome = work(&mut self.content.lock());
            if random.below(100) < usize::from(faults.lost_percent) {
                return unavailable("the connection closed before the response");
            }
            Ok(outcome?)
        })
    }
}

impl Content {
    fn insert(&mut self, key: &str, bytes: Bytes) {
        self.moved_bytes += bytes.len();
        self.objects.insert(key.to_owned(), (bytes, self.clock.now()));
    }

    /// One page of the listing of `prefix`, from the key `from` on.
    fn list(&self, prefix: &str, from: Option<&str>) -> Page {
        let mut page = Page::default();
        let later = self.objects.range(from.unwrap_or(prefix).to_owned()..);
        for (key, (bytes, modified)) in later.take_while(|(key, _)| key.starts_with(prefix)) {
            // A key with a further slash stands for a folder, which is listed once.
            let folder = key[prefix.len()..].find('/').map(|slash| &key[..=prefix.len() + slash]);
            if folder.is_some() && folder == page.folders.last().map(String::as_str) {
                continue;
            }
            if page.objects.len() + page.folders.len() == PAGE_ENTRIES {
                page.next = Some(key.clone());
                break;
            }

            let size = bytes.len() as u64;
            let modified = *modified;
            match folder {
                Some(folder) => page.folders.push(folder.to_owned()),
                None => page.objects.push(Object { key: key.clone(), size, modified }),
            }
        }
        page
    }
}

fn receipt(body: &[u8]) -> Receipt {
    Receipt { tag: Some(body.len().to_string()), sha256: Some(sha256(body)), ..Receipt::default() }
}

impl Backend for Memory {
    fn address(&self) -> String {
        "memory/".to_owned()
    }

    fn put<'a>(&'a self, key: &'a str, body: Bytes, is_new: bool) -> Attempt<'a, Receipt> {
        self.attempt_or(Some(Receipt::default()), move |content| {
            if is_new && content.objects.contains_key(key) {
                return Err(Error::exists());
            }
            content.insert(key, body.clone());
            Ok(receipt(&body))
        })
    }

    fn get<'a>(
        &'a self,
        key: &'a str,
        range: Option<Range<u64>>,
        bytes_max: usize,
    ) -> Attempt<'a, Found> {
        self.attempt(move |content| {
            let Some((bytes, _)) = content.objects.get(key) else { return Ok(Found::Missing) };
            let Range { start, end } = range.unwrap_or(0..u64::MAX);
            let within = |position: u64| position.min(bytes.len() as u64) as usize;
            let bytes = bytes.slice(within(start)..within(end));
            content.moved_bytes += bytes.len();
            if bytes.len() <= bytes_max {
                Ok(Found::Object(bytes))
            } else {
                Err(Error::too_large(bytes_max))
            }
        })
    }

    fn size<'a>(&'a self, key: &'a str) -> Attempt<'a, u64> {
        self.attempt(move |content| {
            content.objects.get(key).map(|(bytes, _)| bytes.len() as u64).ok_or_else(Error::missing)
        })
    }

    fn list<'a>(&'a self, prefix: &'a str, from: Option<&'a str>) -> Attempt<'a, Page> {
        self.attempt(move |content| Ok(content.list(prefix, from)))
    }

    fn delete<'a>(&'a self, keys: &'a [String]) -> Attempt<'a, Vec<(String, Error)>> {
        self.attempt(move |content| {
            for key in keys {
                content.objects.remove(key);
            }
            Ok(Vec::new())
        })
    }

    fn begin<'a>(&'a self, key: &'a str) -> Attempt<'a, String> {
        self.attempt(move |content| {
            let id = format!("{key}#{}", content.requests);
            content.uploads.insert(id.clone(), Vec::new());
            Ok(id)
        })
    }

    fn part<'a>(&'a self, upload: &'a MultipartUpload, body: Bytes) -> Attempt<'a, Receipt> {
        self.attempt_or(Some(Receipt::default()), move |content| {
            let parts = content.uploads.get_mut(&upload.id).ok_or_else(Error::missing)?;
            parts.truncate(upload.tags.len());
            parts.push(body.clone());
            Ok(receipt(&body))
        })
    }

    fn complete<'a>(&'a self, upload: &'a MultipartUpload) -> Attempt<'a, ()> {
        self.attempt_or(Some(()), move |content| {
            let parts = content.uploads.remove(&upload.id).ok_or_else(Error::missing)?;
            content.insert(&upload.key, parts.concat().into());
            Ok(())
        })
    }

    fn abort<'a>(&'a self, upload: &'a MultipartUpload) -> Attempt<'a, ()> {
        self.attempt(move |content| {
            content.uploads.remove(&upload.id);
            Ok(())
        })
    }
}
