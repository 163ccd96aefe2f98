//! Ends open connections whose client certificate has been revoked since their handshake.

use std::time::Duration;

use rustls::pki_types::CertificateDer;

use super::trust::SENT_MAX;

/// The time between two checks of one connection. A check is a look-up of serial numbers.
const CHECK_EVERY: Duration = Duration::from_secs(2);

/// The certificates that a client has shown, kept for as long as its connection is open.
pub struct PeerChain(Vec<CertificateDer<'static>>);

impl PeerChain {
    /// Copies the certificates of a connection, which may have none.
    pub fn new(chain: Option<&[CertificateDer<'static>]>) -> Self {
        Self(chain.unwrap_or_default().iter().take(1 + SENT_MAX).cloned().collect())
    }

    /// Returns the reason as soon as `revocation` has one; never for a client without a certificate. `revocation` calls
    /// [`Server::revocation`](super::Server::revocation) of the listener's current settings.
    pub async fn until_revoked(self, revocation: impl Fn(&Self) -> Option<String>) -> String {
        if self.0.is_empty() {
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
        &self.0
    }
}
