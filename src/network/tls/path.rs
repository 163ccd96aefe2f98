//! Validates a certificate path whose signatures are correct (RFC 5280, 6.1): dates, purposes, and the constraints that
//! authorities set. `constraints` checks name constraints, and `policies` the policies.
//!
//! As in Java, an authority's extended key usage is not enforced, and only the name and key of a trust anchor count.
//! Unlike in Java, the anchor's name constraints apply too.

use super::cause::{Cause, Refusal};
use super::certificate::Certificate;
use super::{constraints, policies};
use vltava_protocol::der::time;

/// The purposes that a certificate may be limited to.
const FOR_SERVERS: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 1];
const FOR_CLIENTS: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 2];
const FOR_ANYTHING: &[u8] = &[0x55, 0x1d, 37, 0];

/// The side whose certificate is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Peer {
    Server,
    /// A server whose certificate must match a host name. Only then may its common name count as one.
    NamedServer,
    Client,
}

/// Checks the dates, extensions and purposes of the peer's own certificate. Unlike in Java, its key
/// usage is not checked, because earlier releases accepted keys without digitalSignature.
pub(super) fn check_own(peer: Peer, own: &Certificate<'_>, now: i64) -> Result<(), Refusal> {
    check_alone(own, now)?;
    let wanted = [FOR_ANYTHING, if peer == Peer::Client { FOR_CLIENTS } else { FOR_SERVERS }];
    if let Some(purposes) = own.purposes()
        && !purposes.iter().any(|purpose| wanted.contains(purpose))
    {
        return Err(bad(own, "is for another purpose"));
    }
    Ok(())
}

/// Checks the authorities of a path, and the constraints that they set. `path` has the trust
/// anchor, the intermediate authorities, and the peer's certificate, in that order. `now` is in
/// seconds.
pub(super) fn check(peer: Peer, path: &[Certificate<'_>], now: i64) -> Result<(), Refusal> {
    let [_, intermediates @ .., leaf] = path else {
        return Err(Refusal::new(Cause::UnknownAuthority, "the peer has no certificate"));
    };

    for (index, authority) in intermediates.iter().enumerate() {
        // Check the authority's dates, and that it has no unsupported critical extension.
        check_alone(authority, now)?;
        // A self-issued certificate (a key rollover) does not count towards the path length.
        let below = intermediates[index + 1..]
            .iter()
            .filter(|certificate| !certificate.is_self_issued())
            .count();
        if authority.authorities_below_max().is_some_and(|max| below > max) {
            return Err(bad(authority, "does not allow so many authorities below it"));
        }
    }

    // The name constraints of each authority, also of the anchor, apply to all certificates below it.
    let authorities = &path[..path.len() - 1];
    for (index, authority) in authorities.iter().enumerate() {
        let refused = |below: &Certificate<'_>, why: String| {
            bad(below, &format!("is not within the limits of {}: {why}", authority.subject_text()))
        };
        // `path` begins with the anchor, so `intermediates[index]` is the first one below `authority`.
        for below in
            intermediates[index..].iter().filter(|certificate| !certificate.is_self_issued())
        {
            let is_host = false;
            constraints::check(authority, below, is_host).map_err(|why| refused(below, why))?;
        }
        // If the server's host name is verified, the common name may serve as that name. It must
        // then obey the constraints on host names too.
        let is_host = peer == Peer::NamedServer;
        constraints::check(authority, leaf, is_host).map_err(|why| refused(leaf, why))?;
    }

    policies::check(intermediates, leaf).map_err(|why| bad(leaf, why))
}

/// Checks a certificate's dates, and that all its critical extensions are supported.
fn check_alone(certificate: &Certificate<'_>, now: i64) -> Result<(), Refusal> {
    let refused = |cause: Cause, what: String| {
        Err(Refusal::new(
            cause,
            format!("the certificate of {} {what}", certificate.subject_text()),
        ))
    };
    if now > certificate.not_after {
        let end = time::show(certificate.not_after);
        return refused(Cause::Expired, format!("has expired on {end}"));
    }
    if now < certificate.not_before {
        let start = time::show(certificate.not_before);
        return refused(Cause::NotYetValid, format!("is not valid before {start}"));
    }
    certificate.check_extensions().map_err(|why| bad(certificate, &why))
}

fn bad(certificate: &Certificate<'_>, what: &str) -> Refusal {
    let subject = certificate.subject_text();
    Refusal::new(Cause::BadCertificate, format!("the certificate of {subject} {what}"))
}
