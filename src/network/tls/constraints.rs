//! Name constraints (RFC 5280, 4.2.1.10): the names that an authority permits and excludes for all below it.
//!
//! A constraint applies only to names of its own kind. A name that cannot be compared with it is refused.

use super::certificate::{AlternativeName, Certificate, DIRECTORY, DNS, EMAIL, IP, URI, extension};
use super::name::{self, Name};
use vltava_protocol::der::{self, Element, Reader};

/// The most comparisons of names with constraints, for one authority and one certificate.
const COMPARISONS_MAX: usize = 100_000;

/// Checks the names of `certificate` against the name constraints of `authority`, which is above it
/// in its chain. With `is_host`, the certificate's common name is checked as a host name too,
/// unless it has alternative names of that kind.
pub(super) fn check(
    authority: &Certificate<'_>,
    certificate: &Certificate<'_>,
    is_host: bool,
) -> Result<(), String> {
    let Some(value) = authority.extension(extension::NAME_CONSTRAINTS) else { return Ok(()) };
    // In these errors, "they" are the constraints, and "it" is the certificate.
    let [permitted, excluded] = read(value).ok_or("they cannot be read")?;
    let names = names(certificate, is_host);
    // Each name is compared with each constraint, so bound the work that a peer can cause.
    if names.len().saturating_mul(permitted.len() + excluded.len()) > COMPARISONS_MAX {
        return Err("there are too many names".to_owned());
    }

    for (tag, content) in &names {
        // Each name is a `GeneralName` of X.509, whose tag tells its kind, such as DNS or IP.
        let name = Element { tag: *tag, content, whole: content };
        if !is_allowed(&name, &permitted, &excluded) {
            return Err(match name.inside().next() {
                Some(directory) if name.tag == DIRECTORY => {
                    format!("it has the name {}", name::shown(&directory))
                }
                _ => format!("it has the name {:.200}", AlternativeName(name).to_string()),
            });
        }
    }
    Ok(())
}

/// Whether `name` is within one of the `permitted` names of its kind, if there are any, and outside
/// all `excluded` ones. A comparison that cannot be decided counts against the name.
fn is_allowed(name: &Element<'_>, permitted: &[Element<'_>], excluded: &[Element<'_>]) -> bool {
    let mut permitted = permitted.iter().filter(|limit| limit.tag == name.tag).peekable();
    let mut excluded = excluded.iter().filter(|limit| limit.tag == name.tag);
    let is_permitted = permitted.peek().is_none()
        || permitted.any(|limit| is_within(name, limit.content, false) == Some(true));
    is_permitted && excluded.all(|limit| is_within(name, limit.content, true) == Some(false))
}

/// The permitted names and the excluded ones; none if any part is not understood.
fn read(value: &[u8]) -> Option<[Vec<Element<'_>>; 2]> {
    let mut limits = [Vec::new(), Vec::new()];
    for list in Reader::new(value).read(der::SEQUENCE)?.parts()? {
        let index = [der::field(0), der::field(1)].iter().position(|tag| *tag == list.tag)?;
        for subtree in list.parts()? {
            // A subtree's minimum and maximum are unused in practice; some authorities write the minimum, which is 0.
            match subtree.parts()?[..] {
                [base] | [base, Element { tag: 0x80, content: [0], .. }] => {
                    limits[index].push(base)
                }
                _ => return None,
            }
        }
    }
    Some(limits)
}

/// All names of a certificate: the tag of each one's kind, and its content.
fn names(certificate: &Certificate<'_>, is_host: bool) -> Vec<(u8, Vec<u8>)> {
    let subject = &certificate.subject;
    let alternative = certificate.alternative_names();
    let mut names: Vec<_> = alternative.map(|name| (name.0.tag, name.0.content.to_vec())).collect();
    if names.is_empty() {
        for address in name::mail_addresses(subject) {
            names.push((EMAIL, address.to_vec()));
        }
    }

    let has_hosts = certificate.alternative_names().any(|name| name.dns().is_some());
    if is_host
        && !has_hosts
        && let Some(common) = name::common_name(subject)
    {
        names.push((DNS, common.into_bytes()));
    }
    if !subject.content.is_empty() {
        names.push((DIRECTORY, subject.whole.to_vec()));
    }
    names
}

/// Whether `name` is within `limit`, a constraint of the same kind. `None` if that cannot be decided.
///
/// `overlap_suffices` matters for a wildcard name, which stands for many hosts. If the constraint
/// excludes names, it is enough that one of those hosts is within it. If it permits names, all must
/// be.
fn is_within(name: &Element<'_>, limit: &[u8], overlap_suffices: bool) -> Option<bool> {
    let text = |bytes: &[u8]| Some(std::str::from_utf8(bytes).ok()?.to_ascii_lowercase());
    Some(match name.tag {
        DNS => is_in_domain(&text(name.content)?, &text(limit)?, overlap_suffices),
        EMAIL => {
            let address = text(name.content)?;
            let limit = text(limit)?;
            // The limit is a whole address, or else a host.
            address == limit || is_host(address.rsplit_once('@')?.1, &limit)
        }
        URI => is_host(host_of(&text(name.content)?)?, &text(limit)?),
        IP => {
            // The limit is a network address followed by its mask.
            let (network, mask) = limit.split_at(limit.len() / 2);
            let mut bytes = name.content.iter().zip(network).zip(mask);
            name.content.len() == network.len()
                && bytes.all(|((byte, network), mask)| byte & mask == network & mask)
        }
        DIRECTORY => {
            let read =
                |bytes: &[u8]| Some(Name::normalize(&Reader::new(bytes).read(der::SEQUENCE)?));
            read(name.content)?.is_below(&read(limit)?)
        }
        _ => return None,
    })
}

/// `a.test` covers itself and all hosts below it, `.a.test` only the hosts below it, and the empty domain everything.
fn is_in_domain(host: &str, domain: &str, in_part: bool) -> bool {
    let mut labels = host.trim_end_matches('.').rsplit('.');
    for domain_label in domain.rsplit('.').filter(|label| !label.is_empty()) {
        let Some(label) = labels.next() else { return false };
        let is_match = label == domain_label || (in_part && label.contains('*'));
        if !is_match {
            return false;
        }
    }
    // A leading dot admits only hosts below the domain, and not the domain itself.
    !domain.starts_with('.') || labels.next().is_some()
}

/// For mail and URIs `a.test` is one host, and `.a.test` has all hosts below it.
fn is_host(host: &str, limit: &str) -> bool {
    let host = host.trim_end_matches('.');
    if limit.is_empty() || limit.starts_with('.') { host.ends_with(limit) } else { host == limit }
}

/// The host of `scheme://user@host:port/path`.
fn host_of(uri: &str) -> Option<&str> {
    let authority = uri.split_once("://")?.1.split(['/', '?', '#']).next()?;
    let host = authority.rsplit('@').next()?.split(':').next()?;
    (!host.is_empty() && !host.contains(['%', '['])).then_some(host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_each_kind_are_compared_with_limits() {
        let network: &[u8] = &[10, 1, 0, 0, 255, 255, 0, 0];
        type Case<'a> = (u8, &'a [u8], &'a [u8], Option<bool>);
        let cases: [Case<'_>; 20] = [
            (DNS, b"A.test", b"a.test", Some(true)),
            (DNS, b"x.a.test.", b"a.test", Some(true)),
            (DNS, b"xa.test", b"a.test", Some(false)),
            (DNS, b"test", b"a.test", Some(false)),
            (DNS, b"a.test", b".a.test", Some(false)),
            (DNS, b"x.a.test", b".a.test", Some(true)),
            (DNS, b"x", b"", Some(true)),
            (DNS, b"*.test", b"a.test", Some(false)),
            (EMAIL, b"ann@a.test", b"ann@a.test", Some(true)),
            (EMAIL, b"ann@a.test", b"a.test", Some(true)),
            (EMAIL, b"ann@x.a.test", b"a.test", Some(false)),
            (EMAIL, b"ann@x.a.test", b".a.test", Some(true)),
            (EMAIL, b"ann", b"a.test", None),
            (URI, b"spiffe://a.test/ann", b"a.test", Some(true)),
            (URI, b"https://a.test@b.test:1/a.test", b"a.test", Some(false)),
            (URI, b"urn:a.test", b"a.test", None),
            (IP, &[10, 1, 2, 3], network, Some(true)),
            (IP, &[10, 2, 2, 3], network, Some(false)),
            (IP, &[10, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1], network, Some(false)),
            (der::field(0), b"x", b"x", None),
        ];
        for (tag, content, limit, expected) in cases {
            let name = Element { tag, content, whole: content };
            assert_eq!(is_within(&name, limit, false), expected, "{}", content.escape_ascii());
        }
        assert!(
            is_in_domain("*.test", "a.test", true),
            "a wildcard may stand for an excluded host"
        );
    }
}
