//! The certificates, authorities and revocation lists that end soon or have ended, as problems of a node. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rustls::pki_types::{CertificateDer, UnixTime};

use super::certificate::Certificate;
use super::identity::Identities;
use super::name::Name;
use super::path::Peer;
use super::trust::Trust;
use vltava_protocol::der::time;
use vltava_protocol::problems::{Code, Problem, Severity, Strands};
use vltava_protocol::text::OnOneLine;
use vltava_protocol::types::Millis;

/// How long before its end a certificate is named, in seconds.
const SOON_S: i64 = 14 * 86_400;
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
pub struct Outlook {
    now_s: i64,
    /// By code and text: the users, and the greatest role among them.
    found: BTreeMap<(Code, String), (BTreeSet<String>, Role)>,
    /// By reason: the users, and whether all of them allow a restart.
    refused: BTreeMap<String, (BTreeSet<String>, bool)>,
}

impl Outlook {
    /// No findings yet.
    pub const fn at(now: Millis) -> Self {
        Self { now_s: now / 1_000, found: BTreeMap::new(), refused: BTreeMap::new() }
    }

    /// Adds changed files or settings that are not in use.
    pub fn add_refusal(&mut self, user: &str, why: &str, allows_restart: bool) {
        let known = self.refused.entry(why.to_owned()).or_insert((BTreeSet::new(), true));
        known.0.insert(user.to_owned());
        known.1 &= allows_restart;
    }

    pub(super) fn add_stores(&mut self, user: &str, role: Role, own: &Identities, trust: &Trust) {
        let mut found = Vec::from_iter(own.chains().flat_map(|it| self.of_chain(it, role, trust)));
        found.extend(self.of_trusted(own, trust));
        for (path, due) in trust.revocations.due().filter(|(_, due)| *due < self.now_s) {
            let due = time::show(due);
            let text = format!("the revocation list {path} is outdated: the next was due on {due}");
            found.push((Code::RevocationListOutdated, text));
        }
        for one in found {
            let known = self.found.entry(one).or_insert((BTreeSet::new(), role));
            known.0.insert(user.to_owned());
            known.1 = known.1.max(role);
        }
    }

    fn of_chain(
        &self,
        chain: &[CertificateDer<'_>],
        role: Role,
        trust: &Trust,
    ) -> Vec<(Code, String)> {
        let Some((own, others)) = chain.split_first() else { return Vec::new() };
        let now = UnixTime::since_unix_epoch(Duration::from_secs(self.now_s.unsigned_abs()));
        let peer = if role < Role::Listener { Peer::Client } else { Peer::Server };
        let judge = |bytes: &CertificateDer<'_>| {
            let one = Certificate::read(bytes)?;
            let text = self.ending(&one)?;
            // Nodes and Java ignore the dates of a root, of what the trust store has, and of what no path needs.
            let is_harmless = (one.not_before..=one.not_after).contains(&self.now_s)
                || (bytes != own && one.is_self_issued())
                || trust.check(peer, own, others, now).is_ok();
            Some((
                if is_harmless { Code::CertificateExpires } else { Code::CertificateInvalid },
                text,
            ))
        };
        chain.iter().filter_map(judge).collect()
    }

    fn of_trusted(&self, own: &Identities, trust: &Trust) -> Vec<(Code, String)> {
        let shown = own.chains().flatten().filter_map(|bytes| Certificate::read(bytes));
        let issuers = Vec::from_iter(shown.map(|one| Name::of(&one.issuer)));
        let all =
            Vec::from_iter(trust.certificates().iter().filter_map(|it| Certificate::read(it)));
        let matters = |one: &&Certificate<'_>| {
            let renews = |other: &Certificate<'_>| {
                other.public_key.whole == one.public_key.whole && other.not_after > one.not_after
            };
            one.not_after < self.now_s + SOON_S
                && (all.len() <= CHOSEN_MAX || issuers.contains(&Name::of(&one.subject)))
                && !all.iter().any(renews)
        };
        let texts = all.iter().filter(matters).filter_map(|one| self.ending(one));
        texts.map(|text| (Code::CertificateExpires, text)).collect()
    }

    fn ending(&self, one: &Certificate<'_>) -> Option<String> {
        let (state, at) = if one.not_after < self.now_s {
            ("has expired: it was valid until", one.not_after)
        } else if one.not_before > self.now_s {
            ("is not valid yet: it begins on", one.not_before)
        } else if one.not_after < self.now_s + SOON_S {
            ("expires soon: it is valid until", one.not_after)
        } else {
            return None;
        };
        let kind = if one.is_authority() { "the authority " } else { "" };
        Some(format!("the certificate of {kind}{} {state} {}", one.subject_text(), time::show(at)))
    }

    /// All findings.
    pub fn problems(self) -> Vec<Problem> {
        let problem = |code: Code, text: &str, users: BTreeSet<String>| {
            let users = Vec::from_iter(users).join(", ");
            code.problem(format!("{}. It concerns {users} (docs/certificates.md)", OnOneLine(text)))
        };
        let mut all = Vec::new();
        for ((code, text), (users, role)) in self.found {
            let mut one = problem(code, &text, users);
            match role {
                _ if code != Code::CertificateInvalid => {}
                Role::Link | Role::Outbound => one.severity = Severity::Attention,
                Role::Listener => {}
                Role::Nodes => one.strands = Some(Strands::All),
            }
            all.push(one);
        }
        for (why, (users, allows_restart)) in self.refused {
            let text = format!(
                "changed certificates or security settings are refused, and the old ones stay in use: {why}"
            );
            let strands = (!allows_restart).then_some(Strands::Itself);
            all.push(Problem { strands, ..problem(Code::RenewalRefused, &text, users) });
        }
        all
    }
}
