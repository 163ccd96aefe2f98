//! Reports the certificates, authorities and revocation lists that expire soon or have expired, as
//! problems of a node. A *user* here is a part of the node that uses TLS, such as a listener, and its
//! *role* says how much depends on it. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rustls::pki_types::{CertificateDer, UnixTime};

use super::certificate::Certificate;
use super::identity::Identities;
use super::name::Name;
use super::path::Peer;
use super::trust::Trust;
use vltava_protocol::der::time;
use vltava_protocol::problems::{AffectedNodes, Code, Problem, Severity};
use vltava_protocol::text::OnOneLine;
use vltava_protocol::types::Millis;

/// A larger trust store is a bundle of public authorities, of which some have always just expired.
const CHOSEN_MAX: usize = 32;

/// What depends on a certificate, from least to most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// A link to another cluster. The node starts without it.
    Link,
    /// Connections that the node makes. Their servers may not ask for a certificate.
    Outbound,
    /// A listener for clients.
    Listener,
    /// A listener for other nodes.
    Nodes,
}

/// Collects the findings of all users of TLS, so that a file which they share is named once.
pub struct ExpiryReport {
    now_s: i64,
    /// A certificate that ends before this time expires soon. Both times are in seconds since 1970.
    soon_s: i64,
    /// By code and text: the users, and the greatest role among them.
    found: BTreeMap<(Code, String), (BTreeSet<String>, Role)>,
    /// By reason: the users, and whether all of them allow a restart.
    refused: BTreeMap<String, (BTreeSet<String>, bool)>,
}

impl ExpiryReport {
    /// An empty report for the time `now`. It will name the certificates that end within
    /// `warning_ms`.
    pub const fn at(now: Millis, warning_ms: Millis) -> Self {
        let soon_s = now.saturating_add(warning_ms) / 1_000;
        Self { now_s: now / 1_000, soon_s, found: BTreeMap::new(), refused: BTreeMap::new() }
    }

    /// Adds changed files or settings that are not in use.
    pub fn add_refusal(&mut self, user: &str, why: &str, allows_restart: bool) {
        let (users, all_allow_restart) =
            self.refused.entry(why.to_owned()).or_insert((BTreeSet::new(), true));
        users.insert(user.to_owned());
        *all_allow_restart &= allows_restart;
    }

    /// Adds the findings about one user's own certificates, its trust store and its revocation lists.
    pub(super) fn add_stores(
        &mut self,
        user: &str,
        role: Role,
        identities: &Identities,
        trust: &Trust,
    ) {
        let mut findings = Vec::from_iter(
            identities.chains().flat_map(|chain| self.check_chain(chain, role, trust)),
        );
        findings.extend(self.check_trusted(identities, trust));
        for (path, due) in trust.revocations.due().filter(|(_, due)| *due < self.now_s) {
            let due = time::show(due);
            let text = format!("the revocation list {path} is outdated: the next was due on {due}");
            findings.push((Code::RevocationListOutdated, text));
        }

        // A finding that several users share is reported once, with the most important of their roles.
        for finding in findings {
            let (users, greatest_role) =
                self.found.entry(finding).or_insert((BTreeSet::new(), role));
            users.insert(user.to_owned());
            *greatest_role = role.max(*greatest_role);
        }
    }

    /// Returns a finding for each certificate in one of the node's own chains that is not valid
    /// now, or expires soon. The finding is `CertificateInvalid` if peers would refuse the chain
    /// because of that certificate, and else only the warning `CertificateExpires`.
    fn check_chain(
        &self,
        chain: &[CertificateDer<'_>],
        role: Role,
        trust: &Trust,
    ) -> Vec<(Code, String)> {
        let Some((leaf, others)) = chain.split_first() else { return Vec::new() };
        let now = UnixTime::since_unix_epoch(Duration::from_secs(self.now_s.unsigned_abs()));
        // The roles below `Listener` make outgoing connections, so their chain is a client's.
        let peer = if role < Role::Listener { Peer::Client } else { Peer::Server };

        let mut findings = Vec::new();
        for bytes in chain {
            let Some(certificate) = Certificate::read(bytes) else { continue };
            let Some(text) = self.describe_expiry(&certificate) else { continue };
            let is_valid_now =
                (certificate.not_before..=certificate.not_after).contains(&self.now_s);
            // Nodes and Java ignore the dates of a root.
            let is_root = bytes != leaf && certificate.is_self_issued();
            // They also ignore those of a certificate that is in the trust store, or that the path
            // to the trust store does not need. So validate the chain as a peer would.
            let is_harmless =
                is_valid_now || is_root || trust.check(peer, leaf, others, now).is_ok();
            let code =
                if is_harmless { Code::CertificateExpires } else { Code::CertificateInvalid };
            findings.push((code, text));
        }
        findings
    }

    /// Returns a finding for each certificate in the trust store that expires soon or has expired,
    /// unless the store has a later one with the same key. In a bundle of public authorities, only the
    /// issuers of the node's own certificates count.
    fn check_trusted(&self, identities: &Identities, trust: &Trust) -> Vec<(Code, String)> {
        let own_issuers: Vec<Name> = identities
            .chains()
            .flatten()
            .filter_map(|bytes| Certificate::read(bytes))
            .map(|certificate| Name::normalize(&certificate.issuer))
            .collect();
        let trusted = Vec::from_iter(
            trust.certificates().iter().filter_map(|bytes| Certificate::read(bytes)),
        );
        // A store with very many authorities is a bundle of public ones, not the operator's choice.
        // Some of those are always about to expire, which is no reason for a warning.
        let is_bundle = trusted.len() > CHOSEN_MAX;

        let mut findings = Vec::new();
        for certificate in &trusted {
            if certificate.not_after >= self.soon_s {
                continue;
            }
            if is_bundle && !own_issuers.contains(&Name::normalize(&certificate.subject)) {
                continue;
            }
            let is_renewed = trusted.iter().any(|other| {
                other.public_key.whole == certificate.public_key.whole
                    && other.not_after > certificate.not_after
            });
            if !is_renewed && let Some(text) = self.describe_expiry(certificate) {
                findings.push((Code::CertificateExpires, text));
            }
        }
        findings
    }

    /// Says that a certificate has expired, is not valid yet, or expires soon. Returns `None` otherwise.
    fn describe_expiry(&self, certificate: &Certificate<'_>) -> Option<String> {
        let (state, date) = if certificate.not_after < self.now_s {
            ("has expired: it was valid until", certificate.not_after)
        } else if certificate.not_before > self.now_s {
            ("is not valid yet: it begins on", certificate.not_before)
        } else if certificate.not_after < self.soon_s {
            ("expires soon: it is valid until", certificate.not_after)
        } else {
            return None;
        };
        let kind = if certificate.is_authority() { "the authority " } else { "" };
        Some(format!(
            "the certificate of {kind}{} {state} {}",
            certificate.subject_text(),
            time::show(date)
        ))
    }

    /// Converts all findings to problems for the node's health report: first those about
    /// certificates and revocation lists, then those about changed files or settings that could not
    /// be loaded.
    ///
    /// A problem's `strands` names the nodes that could not rejoin the cluster after a restart.
    pub fn problems(self) -> Vec<Problem> {
        let problem = |code: Code, text: &str, users: BTreeSet<String>| {
            let users = Vec::from_iter(users).join(", ");
            code.problem(format!(
                "{}. It concerns {users} (docs/secure/certificates.md)",
                OnOneLine(text)
            ))
        };

        let mut problems = Vec::new();
        for ((code, text), (users, role)) in self.found {
            let mut finding = problem(code, &text, users);
            if code == Code::CertificateInvalid {
                // The node works without its links to other clusters and its other outgoing
                // connections. But with an invalid certificate on a listener for nodes, no node
                // that restarts can connect again.
                match role {
                    Role::Link | Role::Outbound => finding.severity = Severity::Attention,
                    Role::Listener => {}
                    Role::Nodes => finding.strands = Some(AffectedNodes::All),
                }
            }
            problems.push(finding);
        }

        for (why, (users, allows_restart)) in self.refused {
            let text = format!(
                "changed certificates or security settings are refused, and the old ones stay in use: {why}"
            );
            // A restart has no old certificates to fall back on, so it may fail on the refused
            // ones.
            let strands = (!allows_restart).then_some(AffectedNodes::Itself);
            problems.push(Problem { strands, ..problem(Code::RenewalRefused, &text, users) });
        }
        problems
    }
}
