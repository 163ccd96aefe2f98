//! Certificate policies (RFC 5280, 6.1). As in Java, no particular policy is required, but an authority may demand that
//! all certificates of a path share one.
//!
//! Only the lowest level of RFC 5280's policy tree decides if a path is valid, so only that level is kept.

use std::collections::BTreeSet;

use super::certificate::{Certificate, extension};
use vltava_protocol::der::{self, Element, Reader};

const ANY_POLICY: &[u8] = &[0x55, 0x1d, 32, 0];

/// Checks the policies of a peer's own certificate and of the authorities above it, the highest first.
pub(super) fn check(
    between: &[Certificate<'_>],
    own: &Certificate<'_>,
) -> Result<(), &'static str> {
    match has_policy_or_needs_none(between, own) {
        Some(true) => Ok(()),
        Some(false) => Err("has none of the policies that its authorities demand"),
        None => Err("has unreadable policies, or one of its authorities has"),
    }
}

/// Walks down the path, and returns whether some policy holds for all of it or none is required.
/// Returns `None` if a certificate's policies cannot be read.
fn has_policy_or_needs_none<'a>(
    between: &[Certificate<'a>],
    own: &Certificate<'a>,
) -> Option<bool> {
    let mut state = State {
        valid: BTreeSet::from([ANY_POLICY]),
        until_required: u32::MAX,
        until_no_mapping: u32::MAX,
        until_no_any: u32::MAX,
    };
    for authority in between {
        // A self-issued certificate, as in a key rollover, does not count towards the limits.
        let is_step = !authority.is_self_issued();
        state.narrow(authority, state.until_no_any > 0 || !is_step)?;
        state.map(authority)?;
        state.count(authority, is_step)?;
    }

    state.narrow(own, state.until_no_any > 0)?;
    state.count(own, true)?;
    Some(state.until_required > 0 || !state.valid.is_empty())
}

/// The policies on the way down a path. Each method gives none if the certificate cannot be read.
struct State<'a> {
    /// The policies that all certificates so far share, as mapped for the next certificate.
    valid: BTreeSet<&'a [u8]>,
    /// How many more certificates may follow before a policy is required, before policy mapping is inhibited, and
    /// before `anyPolicy` is inhibited.
    until_required: u32,
    until_no_mapping: u32,
    until_no_any: u32,
}

impl<'a> State<'a> {
    /// Keeps only the policies that `certificate` has too. If it has `anyPolicy` and `any_counts`, that
    /// is all of them.
    fn narrow(&mut self, certificate: &Certificate<'a>, any_counts: bool) -> Option<()> {
        let mut narrowed = BTreeSet::new();
        let mut has_any = false;
        for policy in list(certificate, extension::POLICIES)? {
            let id = policy.inside().read(der::OBJECT_ID)?.content;
            if id == ANY_POLICY {
                has_any = true;
            } else if self.valid.contains(id) || self.valid.contains(ANY_POLICY) {
                narrowed.insert(id);
            }
        }
        if has_any && any_counts {
            narrowed.append(&mut self.valid);
        }
        self.valid = narrowed;
        Some(())
    }

    /// Applies the policy mappings of `authority`. If mapping is inhibited, the mapped policies are dropped.
    fn map(&mut self, authority: &Certificate<'a>) -> Option<()> {
        let mut renamed = BTreeSet::new();
        let mut kept = self.valid.clone();
        for mapping in list(authority, extension::POLICY_MAPPINGS)? {
            let [from, to] = mapping.parts()?[..] else { return None };
            if from.content == ANY_POLICY || to.content == ANY_POLICY {
                return None;
            }
            kept.remove(from.content);
            let is_valid = self.valid.contains(from.content) || self.valid.contains(ANY_POLICY);
            if is_valid && self.until_no_mapping > 0 {
                renamed.insert(to.content);
            }
        }
        kept.append(&mut renamed);
        self.valid = kept;
        Some(())
    }

    /// Counts one certificate of the path, and applies any tighter limits that `certificate` sets.
    fn count(&mut self, certificate: &Certificate<'a>, is_step: bool) -> Option<()> {
        for left in [&mut self.until_required, &mut self.until_no_mapping, &mut self.until_no_any] {
            *left = left.saturating_sub(is_step.into());
        }

        for limit in list(certificate, extension::POLICY_CONSTRAINTS)? {
            let left = match limit.tag {
                0x80 => &mut self.until_required,
                0x81 => &mut self.until_no_mapping,
                _ => return None,
            };
            *left = limit.number()?.min(*left);
        }
        if let Some(value) = certificate.extension(extension::INHIBIT_ANY_POLICY) {
            let limit = Reader::new(value).read(der::INTEGER)?.number()?;
            self.until_no_any = limit.min(self.until_no_any);
        }
        Some(())
    }
}

/// The elements of an extension that is a list; empty if the certificate does not have it.
fn list<'a>(certificate: &Certificate<'a>, id: &[u8]) -> Option<Vec<Element<'a>>> {
    match certificate.extension(id) {
        Some(value) => Reader::new(value).read(der::SEQUENCE)?.parts(),
        None => Some(Vec::new()),
    }
}
