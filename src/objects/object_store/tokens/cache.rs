//! Keeps a credential, and renews it when requests need it: one renewal at a time, after half of the lifetime.
//!
//! A renewal is a task of its own. So a slow token server delays no request while the old credential is valid, and a
//! request with a short deadline does not cancel the renewal.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::object_store::Error;

/// The time after which a file is read again, and the shortest time between two renewals of a credential in use.
const REREAD: Duration = Duration::from_secs(10);
/// How long requests that have no credential get the latest error, before the source is asked again.
const ERROR_KEPT: Duration = Duration::from_secs(1);
/// The lifetime of a credential whose server states none.
const LIFETIME_USUAL: Duration = Duration::from_secs(15 * 60);
const LIFETIME_MAX: Duration = Duration::from_secs(12 * 3_600);

/// A new credential.
pub(crate) struct Issued<T> {
    value: T,
    /// None for a credential from a file or a setting.
    lifetime: Option<Duration>,
}

impl<T> Issued<T> {
    /// A credential from a server, which may have stated its lifetime.
    pub(crate) fn expiring(value: T, lifetime: Option<Duration>) -> Self {
        Self { value, lifetime: Some(lifetime.unwrap_or(LIFETIME_USUAL).min(LIFETIME_MAX)) }
    }

    /// A credential from a file or a setting.
    pub(crate) const fn local(value: T) -> Self {
        Self { value, lifetime: None }
    }

    pub(super) const fn value(&self) -> &T {
        &self.value
    }
}

type Fetching<T> = Pin<Box<dyn Future<Output = Result<Issued<T>, Error>> + Send>>;

/// A credential with its source.
pub(crate) struct Cache<T> {
    fetch: Box<dyn Fn() -> Fetching<T> + Send + Sync>,
    state: Arc<Mutex<State<T>>>,
    /// Held during a renewal.
    renewal_lock: Arc<tokio::sync::Mutex<()>>,
}

struct State<T> {
    /// The credential, or why there is none.
    current: Result<Arc<T>, Error>,
    /// When the source is asked again.
    renewal: Instant,
    /// From when requests wait for the renewal; none for a credential from a file or a setting.
    expiry: Option<Instant>,
}

fn not_renewed() -> Error {
    Error::Unavailable("the renewal of the credentials was interrupted".to_owned())
}

impl<T: PartialEq + Send + Sync + 'static> Cache<T> {
    /// `fetch` must end in bounded time. `first` serves until it has succeeded.
    pub(crate) fn new<F>(first: Option<T>, fetch: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Issued<T>, Error>> + Send + 'static,
    {
        let current = first.map(Arc::new).ok_or_else(not_renewed);
        let state = Arc::new(Mutex::new(State { current, renewal: Instant::now(), expiry: None }));
        let fetch = Box::new(move || -> Fetching<T> { Box::pin(fetch()) });
        Self { fetch, state, renewal_lock: Arc::default() }
    }

    /// Returns the credential for a request, and starts a renewal if one is due. It waits for the
    /// renewal only if there is no valid credential, or if that comes from a file.
    ///
    /// A credential that has expired and cannot be renewed is returned all the same. The store then
    /// decides, since its clock may differ.
    pub(crate) async fn get(&self) -> Result<Arc<T>, Error> {
        let (is_valid, is_from_file) = {
            let state = self.state.lock();
            let now = Instant::now();
            if now < state.renewal {
                return state.current.clone();
            }
            // Only a credential from a token service has an expiry. One from a file or a setting
            // has none.
            let has_expired = state.expiry.is_some_and(|expiry| expiry <= now);
            (state.current.is_ok() && !has_expired, state.expiry.is_none())
        };

        // Only one renewal runs at a time. With a valid credential, do not wait for a renewal that
        // another request has begun.
        let guard = if is_valid {
            self.renewal_lock.clone().try_lock_owned().ok()
        } else {
            Some(self.renewal_lock.clone().lock_owned().await)
        };
        let renewal = guard.and_then(|guard| self.renew_if_due(guard));
        // Wait if there is nothing valid to use. Also wait for a file: it is read quickly, and
        // nothing tells whether its old content has long expired.
        if let Some(renewal) = renewal
            && (!is_valid || is_from_file)
        {
            renewal.await.map_err(|_| not_renewed())?;
        }
        self.state.lock().current.clone()
    }

    /// Drops a credential that the store has refused, unless it is replaced already, and returns the next one. That
    /// may be the same again.
    pub(crate) async fn replace(&self, refused: &T) -> Result<Arc<T>, Error> {
        {
            let mut state = self.state.lock();
            if state.current.as_ref().is_ok_and(|current| **current == *refused) {
                state.current = Err(not_renewed());
                state.renewal = Instant::now();
            }
        }
        self.get().await
    }

    /// Starts a renewal, which holds `guard` until it ends. Returns `None` if another request has
    /// renewed meanwhile.
    fn renew_if_due(&self, guard: OwnedMutexGuard<()>) -> Option<JoinHandle<()>> {
        if Instant::now() < self.state.lock().renewal {
            return None;
        }
        let fetching = (self.fetch)();
        let state = self.state.clone();
        Some(tokio::spawn(async move {
            let outcome = fetching.await;
            state.lock().record(outcome, Instant::now());
            drop(guard);
        }))
    }
}

impl<T> State<T> {
    /// Applies the outcome of a renewal. After a failure, an old credential stays in use.
    fn record(&mut self, outcome: Result<Issued<T>, Error>, now: Instant) {
        match outcome {
            Ok(Issued { value, lifetime }) => {
                self.current = Ok(Arc::new(value));
                self.renewal = now + REREAD.max(lifetime.unwrap_or_default() / 2);
                // A request needs time to arrive.
                self.expiry = lifetime.map(|lifetime| now + lifetime * 9 / 10);
            }
            Err(error) if self.current.is_ok() => {
                tracing::warn!(
                    "cannot renew the credentials for the store; the old ones stay in use: {error}"
                );
                self.renewal = now + REREAD;
            }
            Err(error) => {
                self.current = Err(error);
                self.renewal = now + ERROR_KEPT;
            }
        }
    }
}
