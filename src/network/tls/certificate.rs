//! The parts of an X.509 certificate that this module checks.

use std::collections::BTreeSet;

use super::name::{self, Name};
use vltava_protocol::der::{self, Element, Reader, time};

/// The identifiers of the extensions that this module reads.
pub(super) mod extension {
    pub(crate) const KEY_USAGE: &[u8] = &[0x55, 0x1d, 15];
    pub(crate) const ALTERNATIVE_NAMES: &[u8] = &[0x55, 0x1d, 17];
    pub(crate) const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 19];
    pub(crate) const NAME_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 30];
    pub(crate) const POLICIES: &[u8] = &[0x55, 0x1d, 32];
    pub(crate) const POLICY_MAPPINGS: &[u8] = &[0x55, 0x1d, 33];
    pub(crate) const POLICY_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 36];
    pub(crate) const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 0x1d, 37];
    pub(crate) const INHIBIT_ANY_POLICY: &[u8] = &[0x55, 0x1d, 54];
    /// The CRL distribution points. Unused: revocation lists come from `ssl.crl.location`.
    const DISTRIBUTION_POINTS: &[u8] = &[0x55, 0x1d, 31];

    pub(super) const UNDERSTOOD: [&[u8]; 10] = [
        KEY_USAGE,
        ALTERNATIVE_NAMES,
        BASIC_CONSTRAINTS,
        NAME_CONSTRAINTS,
        POLICIES,
        POLICY_MAPPINGS,
        POLICY_CONSTRAINTS,
        EXTENDED_KEY_USAGE,
        INHIBIT_ANY_POLICY,
        DISTRIBUTION_POINTS,
    ];
}

/// The bit of the key usage that allows to sign certificates.
const SIGNS_CERTIFICATES: u8 = 0x04;

/// The tags of the kinds of alternative names.
pub(super) const EMAIL: u8 = 0x81;
pub(super) const DNS: u8 = 0x82;
pub(super) const DIRECTORY: u8 = der::field(4);
pub(super) const URI: u8 = 0x86;
pub(super) const IP: u8 = 0x87;

/// A certificate, read in place. Nothing about it is checked.
#[derive(Clone, Debug)]
pub(super) struct Certificate<'a> {
    /// The X.509 version, 1 to 3. Only version 3 has extensions.
    pub(super) version: u32,
    pub(super) serial: &'a [u8],
    pub(super) issuer: Element<'a>,
    pub(super) subject: Element<'a>,
    /// The start of the validity period, in seconds since 1970.
    pub(super) not_before: i64,
    pub(super) not_after: i64,
    /// The SubjectPublicKeyInfo.
    pub(super) public_key: Element<'a>,
    extensions: Reader<'a>,
    pub(super) signed: Signed<'a>,
}

/// Bytes with a signature, as certificates and revocation lists are.
#[derive(Clone, Copy, Debug)]
pub(super) struct Signed<'a> {
    pub(super) body: Element<'a>,
    pub(super) algorithm: Element<'a>,
    pub(super) signature: &'a [u8],
}

impl<'a> Signed<'a> {
    pub(super) fn read(bytes: &'a [u8]) -> Option<Self> {
        let mut parts = Reader::new(bytes).read(der::SEQUENCE)?.inside();
        let body = parts.read(der::SEQUENCE)?;
        let algorithm = parts.read(der::SEQUENCE)?;
        let signature = parts.read(der::BIT_STRING)?.bits()?;
        Some(Self { body, algorithm, signature })
    }
}

/// An extension: its identifier, whether a reader must understand it, and its value.
#[derive(Clone, Copy, Debug)]
struct Extension<'a> {
    id: &'a [u8],
    is_critical: bool,
    value: &'a [u8],
}

impl<'a> Extension<'a> {
    fn read(element: &Element<'a>) -> Option<Self> {
        let mut parts = element.inside();
        let id = parts.read(der::OBJECT_ID)?.content;
        let is_critical = parts.read(der::BOOLEAN).is_some_and(|flag| flag.content != [0]);
        let value = parts.read(der::OCTET_STRING)?.content;
        Some(Self { id, is_critical, value })
    }
}

impl<'a> Certificate<'a> {
    /// Reads a certificate (RFC 5280, 4.1). Returns `None` if the bytes are not one.
    pub(super) fn read(bytes: &'a [u8]) -> Option<Self> {
        let signed = Signed::read(bytes)?;
        let mut parts = signed.body.inside();
        // The encoded version counts from 0, and version 1 leaves it out.
        let version = match parts.read(der::field(0)) {
            Some(version) => version.inside().read(der::INTEGER)?.number()?.checked_add(1)?,
            None => 1,
        };
        let serial = parts.read(der::INTEGER)?.content;
        // Skip the signature's algorithm, which follows the body once more.
        parts.read(der::SEQUENCE)?;
        let issuer = parts.read(der::SEQUENCE)?;
        let mut validity = parts.read(der::SEQUENCE)?.inside();
        let not_before = time::read(&validity.next()?)?;
        let not_after = time::read(&validity.next()?)?;
        let subject = parts.read(der::SEQUENCE)?;
        let public_key = parts.read(der::SEQUENCE)?;

        // The extensions have the tag 3, behind two optional ids that are skipped.
        let extensions = match parts.find(|part| part.tag == der::field(3)) {
            Some(field) => field.inside().read(der::SEQUENCE)?.inside(),
            None => Reader::new(&[]),
        };
        Some(Self {
            version,
            serial,
            issuer,
            subject,
            not_before,
            not_after,
            public_key,
            extensions,
            signed,
        })
    }

    fn extensions(&self) -> impl Iterator<Item = Extension<'a>> {
        self.extensions.clone().filter_map(|element| Extension::read(&element))
    }

    /// The value of an extension.
    pub(super) fn extension(&self, id: &[u8]) -> Option<&'a [u8]> {
        self.extensions().find(|extension| extension.id == id).map(|extension| extension.value)
    }

    fn basic_constraints(&self) -> Option<Reader<'a>> {
        let value = self.extension(extension::BASIC_CONSTRAINTS)?;
        Some(Reader::new(value).read(der::SEQUENCE)?.inside())
    }

    /// Whether the key usage has this bit, or does not limit the key.
    fn allows(&self, bit: u8) -> bool {
        self.extension(extension::KEY_USAGE).is_none_or(|value| {
            let usage = Reader::new(value).read(der::BIT_STRING);
            usage.and_then(|usage| usage.content.get(1)).is_some_and(|bits| bits & bit != 0)
        })
    }

    /// Whether the certificate says that it may sign others.
    pub(super) fn is_authority(&self) -> bool {
        let flag = self.basic_constraints().and_then(|mut parts| parts.read(der::BOOLEAN));
        self.version >= 3
            && flag.is_some_and(|flag| flag.content != [0])
            && self.allows(SIGNS_CERTIFICATES)
    }

    /// The path length constraint: the most authorities between this one and a peer; none without a limit.
    pub(super) fn authorities_below_max(&self) -> Option<usize> {
        let limit = self.basic_constraints()?.find(|part| part.tag == der::INTEGER)?;
        Some(limit.number().map_or(0, |limit| limit as usize))
    }

    /// Whether the subject is also the issuer, as in an authority's key rollover.
    pub(super) fn is_self_issued(&self) -> bool {
        Name::normalize(&self.issuer) == Name::normalize(&self.subject)
    }

    /// Refuses extensions that might hide a constraint: damaged, duplicate, and unknown critical ones.
    pub(super) fn check_extensions(&self) -> Result<(), String> {
        const DAMAGED: &str = "has a damaged extension";
        let mut elements = self.extensions.clone();
        let mut seen = BTreeSet::new();
        for element in elements.by_ref() {
            let parsed = Extension::read(&element).ok_or(DAMAGED)?;
            if !seen.insert(parsed.id) {
                return Err(DAMAGED.to_owned());
            }
            if parsed.is_critical && !extension::UNDERSTOOD.contains(&parsed.id) {
                let id = name::numbers(parsed.id);
                return Err(format!("has the unknown critical extension {id:.100}"));
            }
        }
        // The reader stops at an element that it cannot read.
        if elements.rest().is_empty() { Ok(()) } else { Err(DAMAGED.to_owned()) }
    }

    /// The purposes that the certificate is limited to; none if it has no such limit.
    pub(super) fn purposes(&self) -> Option<Vec<&'a [u8]>> {
        let value = self.extension(extension::EXTENDED_KEY_USAGE)?;
        let list = Reader::new(value).read(der::SEQUENCE);
        Some(
            list.into_iter()
                .flat_map(|list| list.inside())
                .map(|purpose| purpose.content)
                .collect(),
        )
    }

    /// The subject alternative names.
    pub(super) fn alternative_names(&self) -> impl Iterator<Item = AlternativeName<'a>> {
        let list = self
            .extension(extension::ALTERNATIVE_NAMES)
            .and_then(|value| Reader::new(value).read(der::SEQUENCE));
        list.into_iter().flat_map(|list| list.inside()).map(AlternativeName)
    }

    pub(super) fn subject_text(&self) -> String {
        name::shown(&self.subject)
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct AlternativeName<'a>(pub(super) Element<'a>);

impl<'a> AlternativeName<'a> {
    pub(super) fn dns(&self) -> Option<&'a str> {
        if self.0.tag != DNS {
            return None;
        }
        std::str::from_utf8(self.0.content).ok()
    }

    /// The four or sixteen bytes of an address.
    pub(super) fn ip(&self) -> Option<&'a [u8]> {
        (self.0.tag == IP).then_some(self.0.content)
    }
}

impl std::fmt::Display for AlternativeName<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let content = self.0.content;
        if let Ok(address) = <[u8; 4]>::try_from(content)
            && self.ip().is_some()
        {
            write!(f, "IP:{}", std::net::Ipv4Addr::from(address))
        } else if let Ok(address) = <[u8; 16]>::try_from(content)
            && self.ip().is_some()
        {
            write!(f, "IP:{}", std::net::Ipv6Addr::from(address))
        } else {
            let kind = match self.0.tag {
                EMAIL => "email",
                DNS => "DNS",
                URI => "URI",
                _ => "other",
            };
            write!(f, "{kind}:{}", content.escape_ascii())
        }
    }
}
