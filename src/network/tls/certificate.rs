//! The parts of an X.509 certificate that this module decides by. `trust` leaves the rest to webpki.

use super::name;
use crate::der::{self, Element, Reader, time};

const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 19];
const KEY_USAGE: &[u8] = &[0x55, 0x1d, 15];
const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 0x1d, 37];
const ALTERNATIVE_NAMES: &[u8] = &[0x55, 0x1d, 17];

/// The bit of the key usage that allows to sign certificates.
const SIGNS_CERTIFICATES: u8 = 0x04;

/// A certificate, read in place. Nothing about it is checked.
#[derive(Clone, Debug)]
pub(super) struct Certificate<'a> {
    /// 1 to 3. Only version 3 has extensions.
    pub(super) version: u32,
    pub(super) serial: &'a [u8],
    pub(super) issuer: Element<'a>,
    pub(super) subject: Element<'a>,
    /// Seconds since 1970.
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
    /// Reads a certificate; none where the bytes are not one.
    pub(super) fn read(bytes: &'a [u8]) -> Option<Self> {
        let signed = Signed::read(bytes)?;
        let mut parts = signed.body.inside();
        let version = match parts.read(der::field(0)) {
            Some(version) => version.inside().read(der::INTEGER)?.number()?.checked_add(1)?,
            None => 1,
        };
        let serial = parts.read(der::INTEGER)?.content;
        parts.read(der::SEQUENCE)?;
        let issuer = parts.read(der::SEQUENCE)?;
        let mut validity = parts.read(der::SEQUENCE)?.inside();
        let (not_before, not_after) =
            (time::read(&validity.next()?)?, time::read(&validity.next()?)?);
        let subject = parts.read(der::SEQUENCE)?;
        let public_key = parts.read(der::SEQUENCE)?;
        let extensions = parts.find(|part| part.tag == der::field(3));
        let extensions = extensions.and_then(|field| field.inside().read(der::SEQUENCE));
        let extensions = extensions.map_or(Reader::new(&[]), |list| list.inside());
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

    fn extension(&self, id: &[u8]) -> Option<&'a [u8]> {
        self.extensions().find(|extension| extension.id == id).map(|extension| extension.value)
    }

    /// Whether certificates that this one has signed count. Java's rule: before version 3 nothing in a certificate
    /// could say so, and since then it must.
    pub(super) fn is_authority(&self) -> bool {
        if self.version < 3 {
            return true;
        }
        let constraints = self
            .extension(BASIC_CONSTRAINTS)
            .and_then(|value| Reader::new(value).read(der::SEQUENCE));
        let flag = constraints.and_then(|constraints| constraints.inside().read(der::BOOLEAN));
        let usage =
            self.extension(KEY_USAGE).and_then(|value| Reader::new(value).read(der::BIT_STRING));
        flag.is_some_and(|flag| flag.content != [0])
            && usage.is_none_or(|usage| {
                usage.content.get(1).is_some_and(|bits| bits & SIGNS_CERTIFICATES != 0)
            })
    }

    /// Whether every extension that must be understood is one of those that this module reads.
    pub(super) fn is_understood(&self) -> bool {
        let known = [BASIC_CONSTRAINTS, KEY_USAGE, EXTENDED_KEY_USAGE, ALTERNATIVE_NAMES];
        self.extensions().all(|extension| !extension.is_critical || known.contains(&extension.id))
    }

    /// The purposes that the certificate is limited to; none if it has no such limit.
    pub(super) fn purposes(&self) -> Option<Vec<&'a [u8]>> {
        let value = self.extension(EXTENDED_KEY_USAGE)?;
        let list = Reader::new(value).read(der::SEQUENCE);
        Some(
            list.into_iter()
                .flat_map(|list| list.inside())
                .map(|purpose| purpose.content)
                .collect(),
        )
    }

    /// The names beside the subject.
    pub(super) fn alternative_names(&self) -> impl Iterator<Item = AlternativeName<'a>> {
        let list = self
            .extension(ALTERNATIVE_NAMES)
            .and_then(|value| Reader::new(value).read(der::SEQUENCE));
        list.into_iter().flat_map(|list| list.inside()).map(AlternativeName)
    }

    /// The subject, for messages.
    pub(super) fn subject_text(&self) -> String {
        name::shown(&self.subject)
    }
}

/// A name beside the subject.
#[derive(Clone, Copy, Debug)]
pub(super) struct AlternativeName<'a>(Element<'a>);

impl<'a> AlternativeName<'a> {
    pub(super) fn dns(&self) -> Option<&'a str> {
        (self.0.tag == 0x82)
            .then_some(self.0.content)
            .and_then(|name| std::str::from_utf8(name).ok())
    }

    /// The four or sixteen bytes of an address.
    pub(super) fn ip(&self) -> Option<&'a [u8]> {
        (self.0.tag == 0x87).then_some(self.0.content)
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
                0x81 => "email",
                0x82 => "DNS",
                0x86 => "URI",
                _ => "other",
            };
            write!(f, "{kind}:{}", content.escape_ascii())
        }
    }
}
