//! The handle of a store, and its requests.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::azure::{self, Azure};
use super::backend::{Backend, Found, Page};
use super::directory::{Directory, PRIVATE, SHARED};
use super::gcs::{self, Gcs};
use super::retry::{RetryPolicy, Retrying};
use super::s3::{self, S3, Variables};
use super::{Error, receipt};

/// The most entries of one folder, and the most pages of its list.
const ENTRIES_MAX: usize = 3_000_000;
const PAGES_MAX: usize = 100_000;
/// How deep folders are searched for an object.
const DEPTH_MAX: usize = 8;
/// How often a bulk delete is retried for the objects that a busy store failed to delete.
const DELETION_ROUNDS: u32 = 6;

/// A store. Clones share its connections.
#[derive(Clone)]
pub struct Store(pub(super) Arc<Retrying>);

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Store")
    }
}

/// The kinds of stores that a broker's settings can name.
#[derive(Clone, Debug)]
pub(crate) enum Place {
    Bucket(s3::Settings),
    Azure(Box<azure::Settings>),
    Gcs(Box<gcs::Settings>),
    Directory { root: PathBuf, must_exist: bool },
}

impl Store {
    pub(super) fn new(backend: impl Backend + 'static, retry_policy: RetryPolicy) -> Self {
        let backend = Box::new(backend);
        Self(Arc::new(Retrying { backend, retry_policy, requests: 0.into(), retries: 0.into() }))
    }

    /// The store at `place`. It reads files, and sends nothing.
    pub(crate) fn open(place: &Place, retry_policy: RetryPolicy) -> Result<Self, String> {
        let variables: Variables = Arc::new(|name: &str| std::env::var(name).ok());
        match place {
            Place::Bucket(bucket) => Self::s3(bucket, variables, retry_policy),
            Place::Azure(container) => {
                Ok(Self::new(Azure::new(container, &variables)?, retry_policy))
            }
            Place::Gcs(bucket) => Ok(Self::new(Gcs::new(bucket, &variables)?, retry_policy)),
            Place::Directory { root, must_exist: true } if !root.is_dir() => {
                Err(format!("the store {} is not a directory", root.display()))
            }
            Place::Directory { root, .. } => Ok(Self::directory(root.clone(), retry_policy)),
        }
    }

    /// A store in the directory `root`, which is created with the first write.
    pub fn directory(root: PathBuf, retry_policy: RetryPolicy) -> Self {
        Self::new(Directory::new(root, SHARED), retry_policy)
    }

    /// As [`Store::directory`], but only this user may read what it writes.
    pub fn private_directory(root: PathBuf, retry_policy: RetryPolicy) -> Self {
        Self::new(Directory::new(root, PRIVATE), retry_policy)
    }

    /// The store at `s3://BUCKET/PREFIX`, `az://CONTAINER/PREFIX` or `gs://BUCKET/PREFIX`, configured as the other
    /// tools of its cloud are. It reads files, and sends nothing.
    pub fn at_url(
        url: &str,
        variables: Variables,
        retry_policy: RetryPolicy,
    ) -> Result<Self, String> {
        match url.split_once("://").unwrap_or_default() {
            ("s3", place) => Self::s3(&s3::Settings::for_tools(place)?, variables, retry_policy),
            ("az", place) => {
                let settings = azure::Settings::for_tools(place, &variables)?;
                Ok(Self::new(Azure::new(&settings, &variables)?, retry_policy))
            }
            ("gs", place) => {
                let settings = gcs::Settings::for_tools(place, &variables)?;
                Ok(Self::new(Gcs::new(&settings, &variables)?, retry_policy))
            }
            // The rest of the URL is not shown: it may have a password or a SAS token.
            (scheme, _) => Err(format!(
                "{scheme}://…: the location must be a directory, s3://BUCKET/PREFIX, az://CONTAINER/PREFIX or \
                 gs://BUCKET/PREFIX"
            )),
        }
    }

    pub(crate) fn s3(
        settings: &s3::Settings,
        variables: Variables,
        retry_policy: RetryPolicy,
    ) -> Result<Self, String> {
        Ok(Self::new(S3::new(settings, variables)?, retry_policy))
    }

    /// The number of all attempts, and of the retries among them.
    pub(crate) fn attempts(&self) -> (u64, u64) {
        (self.0.requests.load(Ordering::Relaxed), self.0.retries.load(Ordering::Relaxed))
    }

    /// The address that identifies this store.
    pub(crate) fn address(&self) -> String {
        self.0.backend.address()
    }

    /// Writes an object, in the place of any other of this key.
    pub async fn put(&self, key: &str, body: Bytes) -> Result<(), Error> {
        let must_be_new = false;
        self.0
            .repeat(key, body.len() as u64, &|| {
                receipt::put(&*self.0.backend, key, &body, must_be_new)
            })
            .await
    }

    /// Writes an object unless there is one with other bytes: that is [`Error::Exists`].
    pub async fn put_new(&self, key: &str, body: Bytes) -> Result<(), Error> {
        let must_be_new = true;
        let outcome = self
            .0
            .repeat(key, body.len() as u64, &|| {
                receipt::put(&*self.0.backend, key, &body, must_be_new)
            })
            .await;
        if !matches!(outcome, Err(Error::Exists(_))) {
            return outcome;
        }
        // After a lost response, the retry finds the object that the first attempt wrote.
        match self.find(key, Some(0..body.len() as u64 + 1), body.len() + 1).await? {
            Found::Object(stored) if stored == body => Ok(()),
            _ => outcome,
        }
    }

    /// Fails unless the store shows an object that was just written, with this size.
    pub(crate) async fn confirm(&self, key: &str, size: u64) -> Result<(), Error> {
        self.0.repeat(key, 0, &|| receipt::check_size(&*self.0.backend, key, size)).await
    }

    /// Reads an object of at most `bytes_max`, or a range of it.
    pub async fn find(
        &self,
        key: &str,
        range: Option<Range<u64>>,
        bytes_max: usize,
    ) -> Result<Found, Error> {
        if range.as_ref().is_some_and(Range::is_empty) {
            return Ok(Found::Object(Bytes::new()));
        }
        let bytes = range.as_ref().map_or(0, |range| range.end - range.start);
        self.0.repeat(key, bytes, &|| self.0.backend.get(key, range.clone(), bytes_max)).await
    }

    /// A whole object of at most `bytes_max`.
    pub(crate) async fn get(&self, key: &str, bytes_max: usize) -> Result<Bytes, Error> {
        content(self.find(key, None, bytes_max).await?)
    }

    /// Exactly the bytes of a range.
    pub(crate) async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, Error> {
        let len = (range.end - range.start) as usize;
        let end = range.end;
        let bytes = content(self.find(key, Some(range), len).await?)?;
        if bytes.len() == len {
            Ok(bytes)
        } else {
            Err(Error::Damaged(format!("it ends before byte {end}")))
        }
    }

    pub(crate) async fn size(&self, key: &str) -> Result<u64, Error> {
        self.0.repeat(key, 0, &|| self.0.backend.size(key)).await
    }

    /// The objects and folders whose keys begin with `prefix` and have no further slash.
    pub(crate) async fn list(&self, prefix: &str) -> Result<Page, Error> {
        let page = self.list_as(prefix, prefix).await?;

        // Some stores drop the slashes in front of keys, and then list nothing under such a prefix.
        let bare = prefix.trim_start_matches('/');
        let is_empty = page.objects.is_empty() && page.folders.is_empty();
        if is_empty && bare != prefix && self.drops_slashes(bare).await? {
            self.list_as(bare, prefix).await
        } else {
            Ok(page)
        }
    }

    /// Whether the store drops leading slashes in listings: probes an object below `bare` with a slash in front.
    async fn drops_slashes(&self, bare: &str) -> Result<bool, Error> {
        let mut folder = bare.to_owned();
        for _ in 0..DEPTH_MAX {
            let mut page = self.0.repeat(bare, 0, &|| self.0.backend.list(&folder, None)).await?;
            if let Some(object) = page.objects.first() {
                let found = self.find(&format!("/{}", object.key), Some(0..1), 1).await?;
                return Ok(matches!(found, Found::Object(_) | Found::Archived(_)));
            }
            let Some(inner) = page.folders.pop() else { break };
            folder = inner;
        }
        Ok(false)
    }

    /// Lists the objects and folders below `prefix`, page by page.
    ///
    /// The store is asked for `sent_prefix`. That is `prefix`, or `prefix` without its leading
    /// slashes for a store that drops them from all keys. The returned keys begin with `prefix` in
    /// either case.
    async fn list_as(&self, sent_prefix: &str, prefix: &str) -> Result<Page, Error> {
        let mut listing = Page::default();
        for _ in 0..PAGES_MAX {
            let page_token = listing.next.take();
            let mut page = self
                .0
                .repeat(prefix, 0, &|| self.0.backend.list(sent_prefix, page_token.as_deref()))
                .await?;
            for object in &mut page.objects {
                restore_prefix(&mut object.key, prefix)?;
            }
            for folder in &mut page.folders {
                restore_prefix(folder, prefix)?;
            }
            listing.objects.extend(page.objects);
            listing.folders.extend(page.folders);

            if page.next.is_none() {
                return Ok(listing);
            }
            // A faulty store may repeat a page, or go on for ever.
            if page.next == page_token
                || listing.objects.len() + listing.folders.len() > ENTRIES_MAX
            {
                break;
            }
            listing.next = page.next;
        }
        Err(Error::Damaged("the listing of objects does not end".to_owned()))
    }

    /// Removes a folder if it is empty.
    pub(crate) async fn remove_folder(&self, folder: &str) -> Result<(), Error> {
        self.0.repeat(folder, 0, &|| self.0.backend.remove_folder(folder)).await
    }

    /// Deletes objects, and returns those that are left, each with its error. A missing object
    /// counts as deleted.
    ///
    /// The keys go in batches, and each request is repeated while the store is unavailable. A
    /// successful request may still report single keys as failed because the store was busy. Those
    /// are tried again in later rounds.
    pub async fn delete(&self, mut keys: Vec<String>) -> BTreeMap<String, Error> {
        let mut undeleted = BTreeMap::new();
        for round in 1..=DELETION_ROUNDS {
            let mut rest = keys.as_slice();
            let mut to_retry = Vec::new();
            while let Some(first) = rest.first() {
                let (batch, later) = rest.split_at(rest.len().min(self.0.backend.deletions_max()));
                let failed = match self.0.repeat(first, 0, &|| self.0.backend.delete(batch)).await {
                    Ok(failed) => failed,
                    // The store is unavailable, so give up: each further request would time out too.
                    Err(error @ Error::Unavailable(_)) => {
                        to_retry.extend_from_slice(rest);
                        undeleted.extend(to_retry.into_iter().map(|key| (key, error.clone())));
                        return undeleted;
                    }
                    // The store has refused this whole batch for good.
                    Err(error) => batch.iter().map(|key| (key.clone(), error.clone())).collect(),
                };
                for (key, error) in failed {
                    if matches!(error, Error::Unavailable(_)) && round < DELETION_ROUNDS {
                        to_retry.push(key);
                    } else {
                        undeleted.insert(key, error);
                    }
                }
                rest = later;
            }

            if to_retry.is_empty() {
                break;
            }
            keys = to_retry;
            tokio::time::sleep(self.0.retry_policy.pause(round)).await;
        }
        undeleted
    }
}

/// Makes a listed key begin with the prefix that was asked for. Some stores drop the slashes in front of all keys.
fn restore_prefix(key: &mut String, prefix: &str) -> Result<(), Error> {
    if key.starts_with(prefix) {
        return Ok(());
    }
    let rest = key.strip_prefix(prefix.trim_start_matches('/')).ok_or_else(|| {
        Error::Refused("the store lists keys without their prefix: does it change keys?".to_owned())
    })?;
    *key = format!("{prefix}{rest}");
    Ok(())
}

fn content(found: Found) -> Result<Bytes, Error> {
    match found {
        Found::Object(bytes) => Ok(bytes),
        Found::Missing => Err(Error::missing()),
        Found::Denied(why) | Found::Archived(why) => Err(Error::Refused(why)),
    }
}
