//! Whether a peer's certificate is trusted.
//!
//! webpki finds and checks the way from a certificate to an authority. Java accepts more, and people rely on it:
//!
//! * A certificate that is itself in the trust store is accepted as it is, whatever its dates say.
//! * Old certificates (before version 3), and those that are marked as authorities, are accepted if an authority of the
//!   trust store has signed them itself. webpki takes neither for the certificate of a host or a client.
//!
//! As in Java, a certificate in the trust store vouches for others only if it is an authority. Else every client with a
//! certificate of its own there could make certificates for other names.

use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use webpki::{
    EndEntityCert, KeyPurposeId, KeyPurposeIdIter, KeyUsage, RequiredEkuNotFoundContext,
    VerifiedPath, anchor_from_trusted_cert, spki_for_anchor,
};

use super::cause::{Cause, Refusal};
use super::certificate::Certificate;
use super::name;
use super::revocation::Revocations;
use super::signature::ALGORITHMS;
use crate::der::time;

/// The purposes that a certificate may be limited to.
const FOR_SERVERS: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 1];
const FOR_CLIENTS: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 2];
const FOR_ANYTHING: &[u8] = &[0x55, 0x1d, 37, 0];

/// The side whose certificate is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Peer {
    Server,
    Client,
}

impl Peer {
    /// Whether certificates with this purpose are for the peer.
    fn may_have(self, purpose: &[u8]) -> bool {
        purpose == FOR_ANYTHING
            || purpose == if self == Self::Server { FOR_SERVERS } else { FOR_CLIENTS }
    }
}

/// A trust store with the revocation lists beside it.
#[derive(Debug)]
pub(super) struct Trust {
    certificates: Vec<CertificateDer<'static>>,
    /// Those of the certificates that may vouch for others.
    authorities: Vec<TrustAnchor<'static>>,
    revocations: Revocations,
}

impl Trust {
    pub(super) fn new(
        certificates: Vec<CertificateDer<'static>>,
        revocations: Revocations,
    ) -> Self {
        let is_authority = |bytes: &&CertificateDer<'_>| {
            Certificate::read(bytes).is_some_and(|one| one.is_authority())
        };
        let authorities = certificates.iter().filter(is_authority);
        let authorities =
            authorities.filter_map(|bytes| Some(anchor_from_trusted_cert(bytes).ok()?.to_owned()));
        Self { authorities: authorities.collect(), certificates, revocations }
    }

    /// Refuses a revocation list that an authority in the store should have signed, but has not: it would not count.
    pub(super) fn check_lists(&self) -> Result<(), String> {
        let keys = |issuer: &[u8]| {
            let named = self.authorities.iter().filter(|one| one.subject.as_ref() == issuer);
            named.map(|one| spki_for_anchor(one).to_vec()).collect::<Vec<_>>()
        };
        self.revocations.check(keys)
    }

    /// The certificates of the store.
    pub(super) fn certificates(&self) -> &[CertificateDer<'static>] {
        &self.certificates
    }

    /// Checks the certificate of a peer, which may have sent `others` to lead to an authority.
    pub(super) fn check(
        &self,
        peer: Peer,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Refusal> {
        let damaged = || Refusal::new(Cause::BadCertificate, "the peer's certificate is damaged");
        let certificate = Certificate::read(own).ok_or_else(damaged)?;
        if self.certificates.contains(own) {
            return self.check_revocation(&certificate, None);
        }
        if certificate.version < 3 {
            return self.check_directly_signed(peer, &certificate, now);
        }
        let parsed = EndEntityCert::try_from(own).map_err(|error| refusal(&certificate, &error))?;
        let purpose = Purpose(peer);
        match parsed.verify_for_usage(
            ALGORITHMS.all,
            &self.authorities,
            others,
            now,
            purpose,
            None,
            None,
        ) {
            Ok(path) => self.check_path(&certificate, &path),
            Err(webpki::Error::CaUsedAsEndEntity) => {
                self.check_directly_signed(peer, &certificate, now)
            }
            Err(error) => Err(refusal(&certificate, &error)),
        }
    }

    /// Looks for each certificate of a path in the list of the next one.
    fn check_path(&self, own: &Certificate<'_>, path: &VerifiedPath<'_>) -> Result<(), Refusal> {
        let between: Vec<CertificateDer<'_>> =
            path.intermediate_certificates().map(|one| one.der()).collect();
        let between: Vec<Certificate<'_>> =
            between.iter().filter_map(|bytes| Certificate::read(bytes)).collect();
        let anchor = spki_for_anchor(path.anchor());
        let keys = between.iter().map(|one| one.public_key.whole).chain([anchor.as_ref()]);
        for (certificate, key) in std::iter::once(own).chain(&between).zip(keys) {
            self.check_revocation(certificate, Some(key))?;
        }
        Ok(())
    }

    /// Without the issuer's key, every authority in the store with the issuer's name is asked.
    fn check_revocation(
        &self,
        certificate: &Certificate<'_>,
        key: Option<&[u8]>,
    ) -> Result<(), Refusal> {
        let issuer = certificate.issuer;
        let has = |key: &[u8]| self.revocations.has(issuer.whole, key, certificate.serial);
        let is_revoked = match key {
            Some(key) => has(key),
            None => {
                let mut issuers =
                    self.authorities.iter().filter(|one| one.subject.as_ref() == issuer.content);
                issuers.any(|one| has(spki_for_anchor(one).as_ref()))
            }
        };
        if !is_revoked {
            return Ok(());
        }
        let subject = certificate.subject_text();
        Err(Refusal::new(Cause::Revoked, format!("the certificate of {subject} is revoked")))
    }

    /// Checks a certificate that webpki does not read: an authority in the store must have signed it itself.
    fn check_directly_signed(
        &self,
        peer: Peer,
        certificate: &Certificate<'_>,
        now: UnixTime,
    ) -> Result<(), Refusal> {
        let subject = certificate.subject_text();
        let issuer = self.authorities.iter().find(|authority| {
            authority.subject.as_ref() == certificate.issuer.content
                && authority.name_constraints.is_none()
                && certificate.signed.is_by(spki_for_anchor(authority).as_ref())
        });
        let Some(issuer) = issuer else {
            let text = format!(
                "no authority in the trust store has signed the certificate of {subject} itself"
            );
            return Err(Refusal::new(Cause::UnknownAuthority, text));
        };
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        if now > certificate.not_after {
            return Err(expired(&subject, certificate.not_after));
        }
        if now < certificate.not_before {
            return Err(not_yet_valid(&subject, certificate.not_before));
        }
        let purposes = certificate.purposes();
        if !certificate.is_understood()
            || purposes
                .is_some_and(|purposes| !purposes.iter().any(|purpose| peer.may_have(purpose)))
        {
            let text = format!("the certificate of {subject} is for another purpose");
            return Err(Refusal::new(Cause::BadCertificate, text));
        }
        self.check_revocation(certificate, Some(spki_for_anchor(issuer).as_ref()))
    }
}

fn expired(subject: &str, time: i64) -> Refusal {
    Refusal::new(
        Cause::Expired,
        format!("the certificate of {subject} has expired on {}", time::show(time)),
    )
}

fn not_yet_valid(subject: &str, time: i64) -> Refusal {
    Refusal::new(
        Cause::NotYetValid,
        format!("the certificate of {subject} is valid from {} on", time::show(time)),
    )
}

/// The words for an error of webpki.
fn refusal(certificate: &Certificate<'_>, error: &webpki::Error) -> Refusal {
    use webpki::Error as E;
    let subject = certificate.subject_text();
    let seconds = |time: &UnixTime| i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
    match error {
        // The certificate of an authority in between may be the one.
        E::CertExpired { not_after, .. } => expired(&subject, seconds(not_after)),
        E::CertNotValidYet { not_before, .. } => not_yet_valid(&subject, seconds(not_before)),
        E::UnknownIssuer => {
            let issuer = name::shown(&certificate.issuer);
            let text = format!(
                "the certificate of {subject} is signed by {issuer}, which is not in the trust store"
            );
            Refusal::new(Cause::UnknownAuthority, text)
        }
        E::RequiredEkuNotFoundContext(_) => Refusal::new(
            Cause::BadCertificate,
            format!("the certificate of {subject} is for another purpose"),
        ),
        _ => Refusal::new(
            Cause::BadCertificate,
            format!("the certificate of {subject} is not valid: {error}"),
        ),
    }
}

/// The purposes that are enough for a peer. webpki alone would not accept certificates for any purpose.
struct Purpose(Peer);

impl webpki::ExtendedKeyUsageValidator for Purpose {
    fn validate(&self, purposes: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        let (oid, required) = match self.0 {
            Peer::Server => (FOR_SERVERS, KeyUsage::server_auth()),
            Peer::Client => (FOR_CLIENTS, KeyUsage::client_auth()),
        };
        let known = [KeyPurposeId::new(FOR_ANYTHING), KeyPurposeId::new(oid)];
        let mut present = Vec::new();
        for purpose in purposes {
            let purpose = purpose?;
            if known.contains(&purpose) {
                return Ok(());
            }
            present.push(purpose.to_decoded_oid());
        }
        if present.is_empty() {
            return Ok(());
        }
        Err(webpki::Error::RequiredEkuNotFoundContext(RequiredEkuNotFoundContext {
            required,
            present,
        }))
    }
}
