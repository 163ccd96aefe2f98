//! The token service of a store as a dependency: sorts its failures, and holds a refused credential back.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use crate::object_store::Error;
use vltava_network::dependency::{Dependency, Fingerprint, PAUSE};

/// So many doubtful refusals in a row count as a real one.
const DOUBTS_MAX: u32 = 5;

/// The kinds of failures of a token service.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Setback {
    /// It gives no answer of its own, so its address may be wrong.
    Away,
    Busy,
    /// A refusal that the service also gives when it has trouble itself.
    Doubtful,
    Refused,
}

/// The result of asking a token service. A failure has its reason.
pub(crate) type Asked<T> = Result<T, (Setback, String)>;

/// The source of one store's credentials.
#[derive(Default)]
pub(crate) struct Issuer {
    /// Unset if the credentials need no service.
    dependency: OnceLock<Arc<Dependency>>,
    is_busy: AtomicBool,
    doubts: AtomicU32,
}

impl Issuer {
    /// Runs `requests`, unless the service has lately refused `credential`.
    pub(crate) async fn ask<T>(
        &self,
        credential: Fingerprint,
        requests: impl Future<Output = Asked<T>>,
    ) -> Result<T, Error> {
        let dependency = self.dependency.get_or_init(|| Dependency::on("cloud-credentials"));
        dependency.admit(credential).map_err(Error::Refused)?;
        let outcome = requests.await;
        let is_busy = matches!(outcome, Err((Setback::Busy | Setback::Doubtful, _)));
        self.is_busy.store(is_busy, Ordering::Relaxed);
        let may_pass = |setback| match setback {
            Setback::Away | Setback::Busy => true,
            Setback::Doubtful => self.doubts.fetch_add(1, Ordering::Relaxed) + 1 < DOUBTS_MAX,
            Setback::Refused => false,
        };
        match outcome {
            Ok(issued) => {
                self.doubts.store(0, Ordering::Relaxed);
                dependency.accepted();
                Ok(issued)
            }
            Err((setback, why)) if may_pass(setback) => {
                dependency.unavailable(&why);
                Err(Error::Unavailable(why))
            }
            Err((_, why)) => {
                dependency.refused(credential, PAUSE, &why);
                Err(Error::Refused(why))
            }
        }
    }

    /// Whether the service has last asked for patience.
    pub(crate) fn is_busy(&self) -> bool {
        self.is_busy.load(Ordering::Relaxed)
    }
}
