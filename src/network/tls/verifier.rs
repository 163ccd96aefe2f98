//! Adapts [`Trust`] to the certificate verifier traits of rustls.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, RootCertStore, SignatureScheme};

use super::cause::{Cause, Refusal};
use super::certificate::Certificate;
use super::host;
use super::path::Peer;
use super::signature::{ALGORITHMS, is_valid, provider};
use super::trust::Trust;

/// The size limit of the authority list in the server's certificate request. A longer list is omitted, and clients then
/// present any certificate.
const HINT_BYTES_MAX: usize = 60_000;

/// The verifier of webpki; none without any authority that it can read.
pub(super) fn browser_verifier(
    authorities: &[CertificateDer<'static>],
) -> Option<Arc<dyn ServerCertVerifier>> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(authorities.iter().cloned());
    let provider = CryptoProvider { signature_verification_algorithms: *ALGORITHMS, ..provider() };
    Some(WebPkiServerVerifier::builder_with_provider(roots.into(), provider.into()).build().ok()?)
}

/// Verifies the certificates of servers.
#[derive(Debug)]
pub(super) struct ServerCheck {
    pub(super) trust: Arc<Trust>,
    /// Whether the certificate must be for the host.
    pub(super) checks_names: bool,
}

/// Verifies the certificates of clients.
#[derive(Debug)]
pub(super) struct ClientCheck {
    trust: Arc<Trust>,
    is_required: bool,
    authorities: Vec<DistinguishedName>,
}

impl ClientCheck {
    pub(super) fn new(trust: Arc<Trust>, is_required: bool) -> Self {
        let mut authorities: Vec<_> = trust
            .certificates()
            .iter()
            .filter_map(|bytes| Certificate::read(bytes))
            .map(|certificate| DistinguishedName::from(certificate.subject.whole.to_vec()))
            .collect();
        if authorities.iter().map(|name| name.as_ref().len() + 2).sum::<usize>() > HINT_BYTES_MAX {
            authorities.clear();
        }
        Self { trust, is_required, authorities }
    }
}

/// The handshake signature methods that rustls's client and server certificate verifiers have in common.
macro_rules! signature_checks {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            check_tls12(message, certificate, signature)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            verify_tls13_signature_with_raw_key(message, &key(certificate)?, signature, &ALGORITHMS)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            ALGORITHMS.supported_schemes()
        }
    };
}

impl ServerCertVerifier for ServerCheck {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let is_named = self.checks_names && matches!(host, ServerName::DnsName(_));
        let peer = if is_named { Peer::NamedServer } else { Peer::Server };
        self.trust.check(peer, own, others, now)?;
        if self.checks_names {
            let certificate = Certificate::read(own)
                .ok_or(rustls::Error::InvalidCertificate(rustls::CertificateError::BadEncoding))?;
            host::check(&certificate, host)
                .map_err(|error| Refusal::new(Cause::HostName, error))?;
        }
        Ok(ServerCertVerified::assertion())
    }

    signature_checks!();
}

impl ClientCertVerifier for ClientCheck {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.authorities
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.trust.check(Peer::Client, own, others, now)?;
        Ok(ClientCertVerified::assertion())
    }

    signature_checks!();
}

/// The public key of a certificate. rustls itself reads only certificates of version 3.
fn key(certificate: &CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'static>, Refusal> {
    let certificate = Certificate::read(certificate)
        .ok_or_else(|| Refusal::new(Cause::BadCertificate, "the peer's certificate is damaged"))?;
    Ok(SubjectPublicKeyInfoDer::from(certificate.public_key.whole.to_vec()))
}

/// Verifies the signature of a TLS 1.2 handshake, which proves that the peer has its certificate's key.
fn check_tls12(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, rustls::Error> {
    let key = key(certificate)?;

    // A TLS 1.2 signature scheme does not fix the curve, so several algorithms may match it.
    let has_key = ALGORITHMS
        .mapping
        .iter()
        .filter(|(scheme, _)| *scheme == signature.scheme)
        .flat_map(|(_, algorithms)| algorithms.iter())
        .any(|algorithm| is_valid(*algorithm, &key, message, signature.signature()));
    if !has_key {
        return Err(Refusal::new(
            Cause::BadCertificate,
            "the peer does not have the key of its certificate",
        )
        .into());
    }
    Ok(HandshakeSignatureValid::assertion())
}
