//! Certificate revocation lists (`ssl.crl.location`).
//!
//! A list counts if its authority has signed it. An outdated list still counts, with a warning in the log: its
//! certificates stay revoked, and a failed download locks nobody else out.

use std::collections::HashSet;
use std::sync::OnceLock;

use super::certificate::{Certificate, Signed};
use super::name::Name;
use super::pem;
use super::settings::{Files, Settings};
use vltava_protocol::der::{self, Element, Reader, significant, time};

const KEY: &str = "ssl.crl.location";
const DELTA: &[u8] = &[0x55, 0x1d, 27];
const DISTRIBUTION_POINT: &[u8] = &[0x55, 0x1d, 28];
/// The field of a distribution point that says: the list has certificates of other authorities.
const INDIRECT: u8 = 0x84;

/// The certificate revocation lists of all authorities.
#[derive(Debug, Default)]
pub(super) struct Revocations(Vec<List>);

#[derive(Debug)]
struct List {
    path: String,
    /// The DER of the whole list.
    bytes: Vec<u8>,
    issuer: Name,
    serials: HashSet<Vec<u8>>,
    /// When the next list is due, in seconds since 1970.
    next_update: Option<i64>,
    /// The key that signed the list, cached because a large list is slow to verify.
    signer: OnceLock<Vec<u8>>,
}

impl Revocations {
    /// Reads the lists in the files of `ssl.crl.location`. A file is one list in DER, or any number in
    /// PEM. `now` is in seconds since 1970.
    pub(super) fn read(settings: &Settings, files: &mut Files, now: i64) -> Result<Self, String> {
        let mut lists = Vec::new();
        for path in settings.list(KEY) {
            let explain = |error: String| format!("{KEY}={path}: {error}");
            let bytes = files.read(KEY, path)?;
            // DER begins with the tag of a sequence. Anything else is taken for PEM.
            let encoded_lists = if bytes.first() == Some(&der::SEQUENCE) {
                vec![bytes]
            } else {
                let text = String::from_utf8_lossy(&bytes);
                let sections = pem::sections(&text).map_err(explain)?;
                let lists = sections.into_iter().filter(|section| section.label.ends_with("CRL"));
                lists.map(|section| section.bytes).collect()
            };
            if encoded_lists.is_empty() {
                return Err(explain("there is no revocation list in it".to_owned()));
            }

            for bytes in encoded_lists {
                let list = List::read(path, bytes).map_err(explain)?;
                // A list is outdated once its successor is due, but is still used.
                if let Some(next_update) = list.next_update.filter(|next_update| *next_update < now)
                {
                    tracing::warn!(
                        "{KEY}={path}: the revocation list has been outdated since {}, but \
                         is still used. Replace it with a current one",
                        time::show(next_update)
                    );
                }
                lists.push(list);
            }
        }
        Ok(Self(lists))
    }

    /// The file of each list, and when its successor is due.
    pub(super) fn due(&self) -> impl Iterator<Item = (&str, i64)> {
        self.0.iter().filter_map(|list| Some((list.path.as_str(), list.next_update?)))
    }

    /// Refuses a list that none of the authorities with its name has signed. `keys` gives the keys of those that are
    /// known, by their name.
    pub(super) fn check(&self, keys: impl Fn(&Name) -> Vec<Vec<u8>>) -> Result<(), String> {
        for list in &self.0 {
            let keys = keys(&list.issuer);
            if !keys.is_empty() && !keys.iter().any(|key| list.is_by(key)) {
                return Err(format!(
                    "{KEY}={}: the list is not signed by the authority that it names",
                    list.path
                ));
            }
        }
        Ok(())
    }

    /// Whether a list that names the certificate's issuer contains its serial number. No signature is checked.
    pub(super) fn mentions(&self, bytes: &[u8]) -> bool {
        if self.0.is_empty() {
            return false;
        }
        let Some(certificate) = Certificate::read(bytes) else { return false };
        self.0.iter().any(|list| {
            list.serials.contains(significant(certificate.serial))
                && list.issuer == Name::normalize(&certificate.issuer)
        })
    }

    /// Whether an authority has revoked the certificate with this number.
    pub(super) fn has(&self, issuer: &Certificate<'_>, serial: &[u8]) -> bool {
        let mut lists = self.0.iter().filter(|list| list.serials.contains(significant(serial)));
        lists.any(|list| {
            list.issuer == Name::normalize(&issuer.subject) && list.is_by(issuer.public_key.whole)
        })
    }
}

impl List {
    fn read(path: &str, bytes: Vec<u8>) -> Result<Self, String> {
        let parsed = Parsed::read(&bytes).ok_or("the revocation list is damaged")?;
        if parsed.is_partial {
            return Err("delta and indirect revocation lists are not supported".to_owned());
        }
        let Parsed { issuer, serials, next_update, .. } = parsed;
        let path = path.to_owned();
        let issuer = Name::normalize(&issuer);
        Ok(Self { path, bytes, issuer, serials, next_update, signer: OnceLock::new() })
    }

    /// Whether the public key `key` has signed the list.
    fn is_by(&self, key: &[u8]) -> bool {
        if let Some(signer) = self.signer.get()
            && signer == key
        {
            return true;
        }
        let is_signer = Signed::read(&self.bytes).is_some_and(|signed| signed.is_by(key));
        if is_signer {
            let _ = self.signer.set(key.to_vec());
        }
        is_signer
    }
}

pub(super) struct Parsed<'a> {
    issuer: Element<'a>,
    serials: HashSet<Vec<u8>>,
    next_update: Option<i64>,
    /// Whether it is a delta list or an indirect list, which do not stand on their own.
    is_partial: bool,
}

impl<'a> Parsed<'a> {
    /// Reads a revocation list (RFC 5280, 5.1). Returns `None` if it is damaged.
    pub(super) fn read(bytes: &'a [u8]) -> Option<Self> {
        let mut parts = Signed::read(bytes)?.body.inside();
        // Skip the version and the algorithm.
        parts.read(der::INTEGER);
        parts.read(der::SEQUENCE)?;
        let issuer = parts.read(der::SEQUENCE)?;

        // The list's own time is followed by that of the next list, which is optional.
        time::read(&parts.next()?)?;
        let next = parts
            .clone()
            .next()
            .filter(|element| matches!(element.tag, der::UTC_TIME | der::GENERALIZED_TIME));
        if next.is_some() {
            parts.next();
        }

        // Each entry begins with the serial number of a revoked certificate. There may be no entries.
        let revoked = parts.read(der::SEQUENCE);
        let serials = revoked
            .into_iter()
            .flat_map(|list| list.inside())
            .map(|entry| Some(significant(entry.inside().read(der::INTEGER)?.content).to_vec()))
            .collect::<Option<_>>()?;

        // A delta list or an indirect list does not stand on its own, and the caller refuses it.
        let extensions =
            parts.read(der::field(0)).and_then(|field| field.inside().read(der::SEQUENCE));
        let is_partial = extensions.into_iter().flat_map(|list| list.inside()).any(makes_partial);
        Some(Self {
            issuer,
            serials,
            next_update: next.and_then(|next| time::read(&next)),
            is_partial,
        })
    }
}

/// Whether `extension` says that its list is a delta list or an indirect list.
fn makes_partial(extension: Element<'_>) -> bool {
    let mut parts = extension.inside();
    let id = parts.read(der::OBJECT_ID).map(|id| id.content);
    let value = parts.find(|part| part.tag == der::OCTET_STRING);
    let point = value.and_then(|value| Reader::new(value.content).read(der::SEQUENCE));
    let mut fields = point.into_iter().flat_map(|point| point.inside());
    id == Some(DELTA)
        || (id == Some(DISTRIBUTION_POINT) && fields.any(|field| field.tag == INDIRECT))
}
