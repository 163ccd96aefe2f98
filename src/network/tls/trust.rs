//! Whether a peer's certificate is trusted: the search for a path from the trust store to it. `path` checks each path.
//!
//! The rules are Java's, because corporate authorities are built for them. webpki, made for browsers, rejects policies,
//! directory name constraints, old certificates and more.
//!
//! * A certificate that is itself in the trust store is accepted as it is, whatever its dates say.
//! * A certificate in the trust store may sign others only if it is an authority. Otherwise any client whose own
//!   certificate is in the store could issue certificates for other names. Certificates before version 3 cannot say
//!   what they are, and old roots are among them: each one in the store may sign.
//!
//! The search starts at the trust store, so no signature is ever verified with an untrusted key.

use rustls::pki_types::{CertificateDer, UnixTime};

use super::cause::{Cause, Refusal};
use super::certificate::Certificate;
use super::name::{self, Name};
use super::path::{self, Peer};
use super::revocation::Revocations;

/// The most certificates of a peer that are considered, as in Java.
pub(super) const SENT_MAX: usize = 10;
/// The most signatures that are verified for one peer. Only authorities with equal names need more than a few.
const SIGNATURES_MAX: usize = 100;

/// A trust store with the revocation lists beside it.
#[derive(Debug)]
pub(super) struct Trust {
    certificates: Vec<CertificateDer<'static>>,
    /// The subjects of the certificates that may sign others, with their indexes.
    authorities: Vec<(Name, usize)>,
    pub(super) revocations: Revocations,
}

impl Trust {
    pub(super) fn new(
        certificates: Vec<CertificateDer<'static>>,
        revocations: Revocations,
    ) -> Self {
        let authorities = certificates.iter().enumerate().filter_map(|(index, bytes)| {
            let certificate = Certificate::read(bytes)?;
            // Before version 3, a certificate could not say whether it is an authority.
            let may_vouch = certificate.version < 3 || certificate.is_authority();
            may_vouch.then(|| (Name::normalize(&certificate.subject), index))
        });
        Self { authorities: authorities.collect(), certificates, revocations }
    }

    /// Refuses a revocation list that an authority in the store should have signed, but has not: it would not count.
    pub(super) fn check_lists(&self) -> Result<(), String> {
        self.revocations.check(|issuer| {
            self.named(issuer).map(|authority| authority.public_key.whole.to_vec()).collect()
        })
    }

    pub(super) fn certificates(&self) -> &[CertificateDer<'static>] {
        &self.certificates
    }

    /// The authorities of the store with this subject.
    fn named(&self, name: &Name) -> impl Iterator<Item = Certificate<'_>> {
        self.authorities
            .iter()
            .filter(move |(subject, _)| subject == name)
            .filter_map(|(_, index)| Certificate::read(&self.certificates[*index]))
    }

    /// Checks `leaf`, the certificate of a peer. `others` are the further certificates that the peer has
    /// sent, which may lead from it to a trusted authority.
    pub(super) fn check(
        &self,
        peer: Peer,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Refusal> {
        let certificate = Certificate::read(leaf).ok_or_else(|| {
            Refusal::new(Cause::BadCertificate, "the peer's certificate is damaged")
        })?;

        // A certificate that is itself in the trust store is accepted, unless it is revoked.
        // Consult the revocation lists of each trusted authority that has the name of its issuer.
        if self.certificates.contains(leaf) {
            let issuer = Name::normalize(&certificate.issuer);
            return self
                .named(&issuer)
                .try_for_each(|authority| self.check_revocation(&certificate, &authority));
        }

        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        // Check the dates, extensions and purposes of the peer's own certificate.
        path::check_own(peer, &certificate, now)?;

        // Search from each trusted authority that is the issuer of a certificate that the peer has sent.
        let others = others.iter().take(SENT_MAX).filter_map(|bytes| Certificate::read(bytes));
        // Each certificate is paired with the name of its issuer. The leaf comes first.
        let sent: Vec<_> = std::iter::once(certificate.clone())
            .chain(others)
            .map(|sent| (Name::normalize(&sent.issuer), sent))
            .collect();
        // The search counts the `signatures` that it verifies, to bound the work that a peer can
        // cause, and keeps the reason for a `refusal` for the error below.
        let mut search =
            Search { trust: self, peer, now, sent: &sent, signatures: 0, refusal: None };
        let mut issuers = self
            .authorities
            .iter()
            .filter(|(subject, _)| sent.iter().any(|(issuer, _)| issuer == subject))
            .filter_map(|(_, index)| Certificate::read(&self.certificates[*index]));
        if issuers.any(|authority| search.leads_to_peer(&[authority])) {
            return Ok(());
        }

        // If a path was found but refused, give that reason.
        Err(search.refusal.unwrap_or_else(|| {
            let subject = certificate.subject_text();
            let issuer = name::shown(&certificate.issuer);
            let text = format!(
                "the certificate of {subject} is signed by {issuer}, which is not in the trust store"
            );
            Refusal::new(Cause::UnknownAuthority, text)
        }))
    }

    /// The reason why a client that was accepted once is refused now, if a revocation list has one of its certificates.
    pub(super) fn revocation(
        &self,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Option<Refusal> {
        let (own, others) = chain.split_first()?;
        if !chain.iter().any(|certificate| self.revocations.mentions(certificate)) {
            return None;
        }
        // Run the full check: the client may have sent a revoked certificate that its path does not need.
        self.check(Peer::Client, own, others, now).err()
    }

    fn check_revocation(
        &self,
        certificate: &Certificate<'_>,
        issuer: &Certificate<'_>,
    ) -> Result<(), Refusal> {
        if !self.revocations.has(issuer, certificate.serial) {
            return Ok(());
        }
        let subject = certificate.subject_text();
        Err(Refusal::new(Cause::Revoked, format!("the certificate of {subject} is revoked")))
    }
}

/// The search for a valid path to one peer.
struct Search<'a> {
    trust: &'a Trust,
    peer: Peer,
    now: i64,
    /// The peer's certificates with their issuers, its own first.
    sent: &'a [(Name, Certificate<'a>)],
    /// The number of signatures verified so far.
    signatures: usize,
    /// Why the last complete certificate path was refused, or else the first wrong signature.
    refusal: Option<Refusal>,
}

impl<'a> Search<'a> {
    /// Whether a valid path to the peer's certificate begins with `prefix`, in which each certificate has
    /// signed the next. A depth-first search: each certificate that the peer has sent is tried as the next
    /// step, unless it is in the path already.
    fn leads_to_peer(&mut self, prefix: &[Certificate<'a>]) -> bool {
        let Some(last) = prefix.last() else { return false };
        let subject = Name::normalize(&last.subject);
        let sent = self.sent;
        for (index, (issuer, next)) in sent.iter().enumerate() {
            let is_leaf = index == 0;
            let is_same_as_next = |earlier: &Certificate<'_>| {
                earlier.subject.whole == next.subject.whole
                    && earlier.public_key.whole == next.public_key.whole
            };
            // Skip an intermediate certificate that would make a cycle, or that is not an
            // authority. The latter may belong to anybody, so its key must not be trusted to have
            // signed another one.
            let is_useless =
                !is_leaf && (!next.is_authority() || prefix.iter().any(is_same_as_next));
            if *issuer != subject || is_useless || !self.has_signed(last, next) {
                continue;
            }

            let path = [prefix, std::slice::from_ref(next)].concat();
            let is_found = if is_leaf { self.is_valid(&path) } else { self.leads_to_peer(&path) };
            if is_found {
                return true;
            }
        }
        false
    }

    /// Verifies a signature, unless too many have been verified for this peer. Notes the first wrong one.
    fn has_signed(&mut self, issuer: &Certificate<'_>, certificate: &Certificate<'_>) -> bool {
        self.signatures += 1;
        if self.signatures > SIGNATURES_MAX {
            return false;
        }

        let has_signed = certificate.signed.is_by(issuer.public_key.whole);
        if !has_signed && self.refusal.is_none() {
            let text = format!(
                "the certificate of {} is not signed by the trusted key of {}, or by means that are not safe, such as \
                 SHA-1 or RSA with less than 2048 bits",
                certificate.subject_text(),
                issuer.subject_text()
            );
            self.refusal = Some(Refusal::new(Cause::BadCertificate, text));
        }
        has_signed
    }

    /// Checks a complete path and its revocations, and notes why it is refused.
    fn is_valid(&mut self, path: &[Certificate<'_>]) -> bool {
        let checked = path::check(self.peer, path, self.now).and_then(|()| {
            path.windows(2).try_for_each(|pair| self.trust.check_revocation(&pair[1], &pair[0]))
        });
        self.refusal = checked.err();
        self.refusal.is_none()
    }
}
