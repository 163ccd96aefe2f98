//! Ends open connections whose client certificate has been revoked or is no longer trusted.

use std::sync::Weak;
use std::time::Duration;

use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;

use super::trust::{SENT_MAX, Trust};

/// The time between two checks of one connection. A check is a look-up of serial numbers.
const CHECK_EVERY: Duration = Duration::from_secs(2);

/// The certificates that a client has shown, kept for as long as its connection is open.
pub struct PeerChain {
    certificates: Vec<CertificateDer<'static>>,
    /// The trust store that has last accepted them, and until when that holds, in seconds since 1970.
    pub(super) accepted: Mutex<(Weak<Trust>, i64)>,
}

impl PeerChain {
    /// Copies the certificates of a connection, which may have none.
    pub fn new(chain: Option<&[CertificateDer<'static>]>) -> Self {
        let certificates = chain.unwrap_or_default().iter().take(1 + SENT_MAX).cloned().collect();
        Self { certificates, accepted: Mutex::default() }
    }

    /// Returns the reason as soon as `revocation` has one; never for a client without a certificate. `revocation` calls
    /// [`Server::distrust`](super::Server::distrust) or its like, with the listener's current settings.
    pub async fn until_revoked(self, revocation: impl Fn(&Self) -> Option<String>) -> String {
        if self.certificates.is_empty() {
            return std::future::pending().await;
        }
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            if let Some(why) = revocation(&self) {
                return why;
            }
        }
    }

    pub(super) fn certificates(&self) -> &[CertificateDer<'static>] {
        &self.certificates
    }
}
