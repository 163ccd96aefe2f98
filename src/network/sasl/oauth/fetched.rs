//! The keys of an issuer that come over HTTP. They are fetched from time to time, and when a token has an unknown key.
//!
//! Listeners with the same JWKS URL start with the same keys, so a reconfigured listener has them at once.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until, timeout};

use super::keys::Keys;
use crate::dependency::Dependency;
use crate::http::{self, Endpoint, Request};

/// The shortest time between two requests in the background.
const REFRESH_MIN: Duration = Duration::from_secs(10);
/// The shortest interval between key requests triggered by logins. Tokens with made-up key ids must not cause a flood
/// of requests.
const PAUSE: Duration = Duration::from_secs(2);
/// How long a login waits for keys.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// How long after a login's key request the keys count as current, so that a missing key is one that the issuer does
/// not have.
const CURRENT_FOR: Duration = Duration::from_secs(1);

/// The cache of one issuer's keys for one listener.
pub(super) struct Fetched {
    endpoint: Endpoint,
    dependency: Arc<Dependency>,
    refresh: Duration,
    cached: Mutex<CachedKeys>,
    /// Whether a token has arrived that the known keys could not verify.
    is_wanted: AtomicBool,
    /// Locked while a background request for the issuer's keys is under way.
    refreshing: tokio::sync::Mutex<()>,
    /// The start of the last key request triggered by a login. Locked while such a request is under way.
    asked: tokio::sync::Mutex<Option<Instant>>,
}

#[derive(Default)]
struct CachedKeys {
    keys: Arc<Keys>,
    /// The start time of the request that fetched the current keys.
    since: Option<Instant>,
    /// The same for keys that were taken over from another listener.
    inherited_since: Option<Instant>,
    /// The end of the last key request triggered by a login, if it succeeded.
    confirmed: Option<Instant>,
}

/// A login's wait for the current keys of the issuer.
pub struct KeyWait(pub(super) Arc<Fetched>);

impl KeyWait {
    /// Completes when the issuer has been asked, or after a few seconds. Either way, the exchange then processes the
    /// message.
    pub async fn finish(self) {
        let fetched = self.0;
        let arrived = Instant::now();
        let ask = async {
            let mut asked = fetched.asked.lock().await;
            // One request for the keys serves all logins that arrived before it started.
            if asked.is_some_and(|time| time > arrived) {
                return;
            }

            sleep_until(asked.map_or(arrived, |time| time + PAUSE)).await;
            *asked = Some(Instant::now());
            fetched.cached.lock().confirmed = None;
            if fetched.fetch().await {
                fetched.cached.lock().confirmed = Some(Instant::now());
            }
        };
        // Ignores a timeout: the token check then finds that the keys are not current.
        let _ = timeout(WAIT_MAX, ask).await;
    }
}

impl Fetched {
    /// Creates a cache for the keys at `endpoint`, which are to be fetched every `refresh`.
    ///
    /// If another listener has a cache for the same URL, the new one starts with that cache's keys,
    /// so that it can check tokens before its first fetch. From then on the two are independent.
    pub(super) fn shared(endpoint: Endpoint, refresh: Duration) -> Arc<Self> {
        static CACHES: Mutex<Vec<Weak<Fetched>>> = Mutex::new(Vec::new());
        let mut caches = CACHES.lock();
        caches.retain(|cache| cache.strong_count() > 0);
        let other = caches
            .iter()
            .filter_map(Weak::upgrade)
            .find(|cache| cache.endpoint.url == endpoint.url);

        // The keys are taken over with the time at which they were received, so they keep their
        // age.
        let inherited_since = other.as_ref().and_then(|other| other.received_at());
        let keys = other.map(|other| other.keys()).unwrap_or_default();
        let cached = CachedKeys { keys, inherited_since, ..CachedKeys::default() };
        let fetched = Arc::new(Self {
            endpoint,
            dependency: Dependency::on("oauth-keys"),
            refresh,
            cached: Mutex::new(cached),
            is_wanted: AtomicBool::new(false),
            refreshing: tokio::sync::Mutex::default(),
            asked: tokio::sync::Mutex::default(),
        });
        caches.push(Arc::downgrade(&fetched));
        fetched
    }

    pub(super) fn keys(&self) -> Arc<Keys> {
        self.cached.lock().keys.clone()
    }

    /// Whether the issuer has just confirmed the keys.
    pub(super) fn is_current(&self) -> bool {
        self.cached.lock().confirmed.is_some_and(|time| time.elapsed() < CURRENT_FOR)
    }

    /// Whether the issuer has last sent its keys longer ago than `age`.
    pub(super) fn is_older_than(&self, age: Duration) -> bool {
        self.received_at().is_some_and(|since| since.elapsed() > age)
    }

    fn received_at(&self) -> Option<Instant> {
        let cached = self.cached.lock();
        cached.since.or(cached.inherited_since)
    }

    /// Makes the next [`refresh`](Self::refresh) fetch the keys, with a longer timeout than a login has.
    pub(super) fn want(&self) {
        self.is_wanted.store(true, Ordering::Release);
    }

    /// Fetches the keys if it is time to. After a failure the next call tries again.
    pub(super) async fn refresh(&self) {
        let Ok(_refreshing) = self.refreshing.try_lock() else { return };
        let is_wanted = self.is_wanted.load(Ordering::Acquire);
        let pause = if is_wanted { REFRESH_MIN } else { self.refresh.max(REFRESH_MIN) };
        let since = self.cached.lock().since;
        if since.is_none_or(|since| since.elapsed() >= pause) {
            self.fetch().await;
        }
    }

    /// Fetches the keys, and returns whether that succeeded.
    async fn fetch(&self) -> bool {
        let began = Instant::now();
        let keys = match self.request().await {
            Ok(keys) => Arc::new(keys),
            Err(error) => {
                let url = &self.endpoint.url;
                tracing::warn!("cannot fetch the keys of OAUTHBEARER from {url}: {error}");
                self.dependency.unavailable(&format!("{url}: {error}"));
                return false;
            }
        };

        self.dependency.answered();
        let mut cached = self.cached.lock();
        // A slow response must not overwrite the response to a later request.
        if cached.since <= Some(began) {
            cached.keys = keys;
            cached.since = Some(began);
            self.is_wanted.store(false, Ordering::Release);
        }
        true
    }

    async fn request(&self) -> Result<Keys, String> {
        let request = Request { headers: &[("Accept", "application/json")], body: None };
        let response = self.endpoint.send(&request, [http::TIMEOUT; 2]).await?;
        if response.status != 200 {
            return Err(format!("status {}", response.status));
        }
        Keys::parse(
            &String::from_utf8(response.body).map_err(|_| "the response is not UTF-8 text")?,
        )
    }
}
