//! Why a handshake has failed: a label for metrics, and a sentence for the log.

use std::io;
use std::sync::Arc;

use rustls::{AlertDescription, CertificateError, OtherError, PeerIncompatible};

/// The kinds of failures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Cause {
    /// The peer's certificate has expired.
    Expired,
    /// The peer's certificate is not valid yet.
    NotYetValid,
    /// No authority in the trust store has signed the peer's certificate.
    UnknownAuthority,
    /// The peer's certificate is in a revocation list.
    Revoked,
    /// The server's certificate is for another host.
    HostName,
    /// The peer's certificate is damaged, wrongly signed, or made for another purpose.
    BadCertificate,
    /// The client has shown no certificate, but must.
    NoCertificate,
    /// The peer does not accept this side's certificate.
    RefusedByPeer,
    /// The two sides support different versions of TLS.
    NoCommonVersion,
    /// The two sides support different cipher suites, signatures or key exchanges.
    NoCommonCipher,
    /// The peer does not speak TLS.
    NotTls,
    /// The peer has closed the connection.
    Closed,
    /// The handshake took too long.
    Timeout,
    /// The peer has broken the protocol, or anything else.
    Other,
}

impl Cause {
    /// Every cause, so that a metric can begin at 0 for each.
    #[cfg(test)]
    pub(crate) const ALL: [Self; 14] = [
        Self::Expired,
        Self::NotYetValid,
        Self::UnknownAuthority,
        Self::Revoked,
        Self::HostName,
        Self::BadCertificate,
        Self::NoCertificate,
        Self::RefusedByPeer,
        Self::NoCommonVersion,
        Self::NoCommonCipher,
        Self::NotTls,
        Self::Closed,
        Self::Timeout,
        Self::Other,
    ];

    /// The label of a metric.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Expired => "expired",
            Self::NotYetValid => "not_yet_valid",
            Self::UnknownAuthority => "unknown_authority",
            Self::Revoked => "revoked",
            Self::HostName => "host_name",
            Self::BadCertificate => "bad_certificate",
            Self::NoCertificate => "no_certificate",
            Self::RefusedByPeer => "refused_by_peer",
            Self::NoCommonVersion => "no_common_version",
            Self::NoCommonCipher => "no_common_cipher",
            Self::NotTls => "not_tls",
            Self::Closed => "closed",
            Self::Timeout => "timeout",
            Self::Other => "other",
        }
    }
}

/// The refusal of a peer's certificate.
///
/// Kafka sends the same TLS alert (`certificate_unknown`) for every refused certificate, so clients show the same error
/// here as with Kafka. The local log has the actual reason.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{text}")]
pub(super) struct Refusal {
    pub(super) cause: Cause,
    pub(super) text: String,
}

impl Refusal {
    pub(super) fn new(cause: Cause, text: impl Into<String>) -> Self {
        Self { cause, text: text.into() }
    }
}

impl From<Refusal> for rustls::Error {
    fn from(refusal: Refusal) -> Self {
        Self::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(refusal))))
    }
}

/// Why a handshake has failed, by the error of its stream.
pub fn cause(error: &io::Error) -> Cause {
    match tls_error(error) {
        Some(error) => classify(error),
        None => match error.kind() {
            io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock => Cause::Timeout,
            io::ErrorKind::UnexpectedEof
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::ConnectionAborted
            | io::ErrorKind::NotConnected
            | io::ErrorKind::BrokenPipe => Cause::Closed,
            _ => Cause::Other,
        },
    }
}

/// Why a handshake has failed, as a sentence with the relevant names and times.
pub fn explain(error: &io::Error) -> String {
    let Some(tls) = tls_error(error) else {
        return match cause(error) {
            Cause::Closed => "the peer has closed the connection during the handshake".to_owned(),
            Cause::Timeout => "the handshake took too long".to_owned(),
            _ => error.to_string(),
        };
    };

    // A refusal by our own check of certificates has its sentence already.
    if let Some(refusal) = refusal(tls) {
        return refusal.text.clone();
    }

    match (classify(tls), tls) {
        (Cause::NotTls, _) => {
            "the peer does not speak TLS: its settings may have another security.protocol"
                .to_owned()
        }
        (Cause::NoCommonVersion, _) => {
            "the two sides have no version of TLS in common: see ssl.enabled.protocols".to_owned()
        }
        (Cause::NoCommonCipher, _) => {
            format!(
                "the two sides have no cipher suite or signature in common: see ssl.cipher.suites ({tls})"
            )
        }
        (Cause::NoCertificate, rustls::Error::AlertReceived(_)) => {
            "the peer wants a certificate".to_owned()
        }
        (Cause::NoCertificate, _) => "the client has shown no certificate".to_owned(),
        (Cause::RefusedByPeer, rustls::Error::AlertReceived(alert)) => {
            format!("the peer does not accept this side's certificate ({alert:?})")
        }
        // Our own check has been handled above. So this error comes from the verifier of rustls,
        // which serves only HTTPS clients that use the system's trust store.
        (_, rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
            "the authority of the server's certificate is not in the trust store of the system"
                .to_owned()
        }
        _ => tls.to_string(),
    }
}

/// The refusal within an error of TLS.
fn refusal(error: &rustls::Error) -> Option<&Refusal> {
    match error {
        rustls::Error::InvalidCertificate(CertificateError::Other(other)) => other.0.downcast_ref(),
        _ => None,
    }
}

fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

/// Classifies an error of rustls, or an alert that the peer has sent.
fn classify(error: &rustls::Error) -> Cause {
    use rustls::Error as E;
    match error {
        // Errors that this side has found.
        E::InvalidCertificate(_) => {
            refusal(error).map_or(Cause::BadCertificate, |refusal| refusal.cause)
        }
        E::NoCertificatesPresented => Cause::NoCertificate,
        E::PeerIncompatible(
            PeerIncompatible::ServerDoesNotSupportTls12Or13
            | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig
            | PeerIncompatible::SupportedVersionsExtensionRequired
            | PeerIncompatible::Tls12NotOffered
            | PeerIncompatible::Tls12NotOfferedOrEnabled,
        ) => Cause::NoCommonVersion,
        E::PeerIncompatible(_) => Cause::NoCommonCipher,
        E::InvalidMessage(_) | E::PeerSentOversizedRecord => Cause::NotTls,

        // Errors that the peer has found and reported.
        E::AlertReceived(alert) => match alert {
            AlertDescription::ProtocolVersion => Cause::NoCommonVersion,
            AlertDescription::HandshakeFailure | AlertDescription::InsufficientSecurity => {
                Cause::NoCommonCipher
            }
            AlertDescription::CertificateRequired => Cause::NoCertificate,
            AlertDescription::BadCertificate
            | AlertDescription::UnsupportedCertificate
            | AlertDescription::CertificateRevoked
            | AlertDescription::CertificateExpired
            | AlertDescription::CertificateUnknown
            | AlertDescription::UnknownCA
            | AlertDescription::AccessDenied => Cause::RefusedByPeer,
            AlertDescription::CloseNotify | AlertDescription::UserCanceled => Cause::Closed,
            _ => Cause::Other,
        },
        _ => Cause::Other,
    }
}
