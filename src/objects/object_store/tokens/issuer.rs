//! Tracks the health of a store's token service. Sorts its failures into temporary and lasting
//! ones, and does not send a credential again soon after the service has refused it.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use crate::object_store::Error;
use vltava_network::dependency::{Dependency, Fingerprint, PAUSE};

/// This many `Setback::Doubtful` refusals without a success in between count as a real refusal.
const DOUBTS_MAX: u32 = 5;

/// The kinds of failures of a token service.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Setback {
    /// The service itself did not answer, so its address may be wrong.
    Unreachable,
    /// The service answered, and asks to try again later.
    Busy,
    /// A refusal that the service also gives when it has trouble itself.
    Doubtful,
    /// The service rejected the credential.
    Refused,
}

/// The result of a request to a token service. A failure has its kind and a message.
pub(crate) type Asked<T> = Result<T, (Setback, String)>;

/// The source of one store's credentials.
#[derive(Default)]
pub(crate) struct Issuer {
    /// Unset if the credentials need no service.
    dependency: OnceLock<Arc<Dependency>>,
    is_busy: AtomicBool,
    /// The number of doubtful refusals since the last success.
    doubts: AtomicU32,
}

impl Issuer {
    /// Runs `requests` to the token service, and records the outcome for the node's health checks.
    /// A temporary failure becomes `Error::Unavailable`, and a lasting one `Error::Refused`.
    ///
    /// Fails at once, without running them, if the service has recently refused `credential`.
    pub(crate) async fn ask<T>(
        &self,
        credential: Fingerprint,
        requests: impl Future<Output = Asked<T>>,
    ) -> Result<T, Error> {
        let dependency = self.dependency.get_or_init(|| Dependency::on("cloud-credentials"));
        dependency.admit(credential).map_err(Error::Refused)?;

        let outcome = requests.await;
        // A `Doubtful` failure is a refusal that the service also gives when it has trouble itself.
        let is_busy = matches!(outcome, Err((Setback::Busy | Setback::Doubtful, _)));
        self.is_busy.store(is_busy, Ordering::Relaxed);

        match outcome {
            Ok(issued) => {
                self.doubts.store(0, Ordering::Relaxed);
                dependency.accepted();
                Ok(issued)
            }
            Err((setback, why)) => {
                // Doubtful failures are temporary until `DOUBTS_MAX` have come without a success.
                let is_temporary = self.record_setback(setback);
                if is_temporary {
                    dependency.unavailable(&why);
                    Err(Error::Unavailable(why))
                } else {
                    dependency.refused(credential, PAUSE, &why);
                    Err(Error::Refused(why))
                }
            }
        }
    }

    /// Counts a failure, and returns whether it is to be treated as temporary.
    fn record_setback(&self, setback: Setback) -> bool {
        match setback {
            Setback::Unreachable | Setback::Busy => true,
            Setback::Doubtful => self.doubts.fetch_add(1, Ordering::Relaxed) + 1 < DOUBTS_MAX,
            Setback::Refused => false,
        }
    }

    /// Whether the last request failed as `Busy` or `Doubtful`.
    pub(crate) fn is_busy(&self) -> bool {
        self.is_busy.load(Ordering::Relaxed)
    }
}
