//! The messages of Kerberos (RFC 4120) that a service and its clients exchange. Those of a KDC are in `kdc_messages`.

use super::crypto::{Encryption, Key};
use super::der::{self, Malformed, Reader, Result};
use super::principal::Principal;
use vltava_protocol::der::application;
use vltava_protocol::types::Millis;

/// The version of the protocol, which most messages begin with.
pub(super) const VERSION: i64 = 5;

/// The number that tells what an encrypted part is for (RFC 4120, section 7.5.1).
pub(super) mod usage {
    pub(crate) const TICKET: u32 = 2;
    pub(crate) const AP_REQ_AUTHENTICATOR: u32 = 11;
    pub(crate) const AP_REP: u32 = 12;
}

/// Opens a message with the application tag `number`, which holds one sequence.
pub(super) fn open(bytes: &[u8], number: u8) -> Result<Reader<'_>> {
    Reader::new(bytes).value(application(number))?.sequence()
}

/// The fields of a message of type `number`, behind the two that name the version and the type.
pub(super) fn open_typed(bytes: &[u8], number: u8, first_field: u8) -> Result<Reader<'_>> {
    let mut fields = open(bytes, number)?;
    let version = fields.field(first_field)?.integer()?;
    let kind = fields.field(first_field + 1)?.integer()?;
    if (version, kind) == (VERSION, i64::from(number)) { Ok(fields) } else { Err(Malformed) }
}

/// An encrypted part of a message.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sealed<'a> {
    /// The number of the encryption type, which may be unknown.
    pub(super) encryption: i64,
    /// The version of a service's or a user's key.
    pub(super) key_version: Option<i64>,
    pub(super) bytes: &'a [u8],
}

impl<'a> Sealed<'a> {
    pub(super) fn read(mut part: Reader<'a>) -> Result<Self> {
        let mut fields = part.sequence()?;
        let encryption = fields.field(0)?.integer()?;
        let key_version = fields.optional_field(1)?.map(|mut field| field.integer()).transpose()?;
        let bytes = fields.field(2)?.octets()?;
        Ok(Self { encryption, key_version, bytes })
    }

    /// Decrypts the content; none if `key` is wrong.
    pub(super) fn open(&self, key: &Key, usage: u32) -> Option<Vec<u8>> {
        if key.encryption().number() == self.encryption {
            key.decrypt(usage, self.bytes)
        } else {
            None
        }
    }
}

/// Encrypts a part of a message.
pub(super) fn seal(key: &Key, usage: u32, plain: &[u8]) -> Vec<u8> {
    der::sequence(&[
        der::field(0, &der::integer(key.encryption().number())),
        der::field(2, &der::octets(&key.encrypt(usage, plain))),
    ])
}

/// A key in a message. Its type may be unknown.
pub(super) struct RawKey {
    encryption: i64,
    bytes: Vec<u8>,
}

impl RawKey {
    pub(super) fn read(mut key: Reader<'_>) -> Result<Self> {
        let mut fields = key.sequence()?;
        Ok(Self {
            encryption: fields.field(0)?.integer()?,
            bytes: fields.field(1)?.octets()?.to_vec(),
        })
    }

    pub(super) fn key(&self) -> std::result::Result<Key, String> {
        Key::new(Encryption::from_number(self.encryption)?, &self.bytes)
    }
}

pub(super) fn write_key(key: &Key) -> Vec<u8> {
    der::sequence(&[
        der::field(0, &der::integer(key.encryption().number())),
        der::field(1, &der::octets(key.bytes())),
    ])
}

/// A ticket as it is sent, with its content still encrypted.
#[derive(Debug)]
pub(super) struct Ticket<'a> {
    pub(super) server: Principal,
    pub(super) sealed: Sealed<'a>,
}

impl<'a> Ticket<'a> {
    pub(super) fn read(bytes: &'a [u8]) -> Result<Self> {
        let mut fields = open(bytes, 1)?;
        if fields.field(0)?.integer()? != VERSION {
            return Err(Malformed);
        }
        let realm = fields.field(1)?.text()?;
        let server = Principal::read(fields.field(2)?, realm)?;
        Ok(Self { server, sealed: Sealed::read(fields.field(3)?)? })
    }
}

/// The part of a ticket that is encrypted for its service.
pub(super) struct TicketContent {
    pub(super) flags: u32,
    pub(super) key: RawKey,
    pub(super) client: Principal,
    pub(super) starts_at_ms: Millis,
    pub(super) ends_at_ms: Millis,
}

impl TicketContent {
    /// The flag of a ticket that the KDC must validate first.
    pub(super) const INVALID: u32 = 1 << (31 - 7);

    pub(super) fn read(bytes: &[u8]) -> Result<Self> {
        let mut fields = open(bytes, 3)?;
        let flags = fields.field(0)?.flags()?;
        let key = RawKey::read(fields.field(1)?)?;
        let realm = fields.field(2)?.text()?;
        let client = Principal::read(fields.field(3)?, realm)?;
        // Skip the realms that the ticket has passed.
        fields.field(4)?;
        let authenticated_at_ms = fields.field(5)?.time()?;
        let starts_at_ms = fields.optional_field(6)?.map(|mut field| field.time()).transpose()?;
        Ok(Self {
            flags,
            key,
            client,
            starts_at_ms: starts_at_ms.unwrap_or(authenticated_at_ms),
            ends_at_ms: fields.field(7)?.time()?,
        })
    }
}

/// A Kerberos authenticator: a time and a sequence number that prove that the client has the ticket's key.
#[derive(Debug)]
pub(super) struct Authenticator {
    pub(super) client: Principal,
    /// The checksum's type and bytes. In GSS-API the bytes hold flags instead of a checksum.
    pub(super) checksum: Option<(i64, Vec<u8>)>,
    pub(super) time_ms: Millis,
    /// The part of the time below a second.
    pub(super) microseconds: i64,
    pub(super) subkey: Option<Key>,
    pub(super) sequence_number: Option<i64>,
}

impl Authenticator {
    pub(super) fn read(bytes: &[u8]) -> std::result::Result<Self, String> {
        let (raw, subkey) = Self::read_raw(bytes).map_err(|_| "the authenticator is malformed")?;
        let subkey = subkey.map(|key| key.key()).transpose()?;
        Ok(Self { subkey, ..raw })
    }

    /// Decodes an `Authenticator` (RFC 4120, 5.5.1), whose field tags are the numbers below. The subkey
    /// is returned separately and unchecked, since its type may be unsupported.
    fn read_raw(bytes: &[u8]) -> Result<(Self, Option<RawKey>)> {
        let application_tag = 2;
        let mut fields = open(bytes, application_tag)?;
        if fields.field(0)?.integer()? != VERSION {
            return Err(Malformed);
        }

        let realm = fields.field(1)?.text()?;
        let client = Principal::read(fields.field(2)?, realm)?;
        let checksum = match fields.optional_field(3)? {
            Some(mut checksum) => {
                let mut fields = checksum.sequence()?;
                Some((fields.field(0)?.integer()?, fields.field(1)?.octets()?.to_vec()))
            }
            None => None,
        };

        let microseconds = fields.field(4)?.integer()?;
        let time_ms = fields.field(5)?.time()?;
        let subkey = fields.optional_field(6)?.map(RawKey::read).transpose()?;
        let sequence_number =
            fields.optional_field(7)?.map(|mut field| field.integer()).transpose()?;
        let raw = Self { client, checksum, time_ms, microseconds, subkey: None, sequence_number };
        Ok((raw, subkey))
    }

    pub(super) fn write(&self) -> Vec<u8> {
        let mut fields = vec![
            der::field(0, &der::integer(VERSION)),
            der::field(1, &der::text(&self.client.realm)),
            der::field(2, &self.client.write()),
        ];
        if let Some((kind, bytes)) = &self.checksum {
            let checksum =
                [der::field(0, &der::integer(*kind)), der::field(1, &der::octets(bytes))];
            fields.push(der::field(3, &der::sequence(&checksum)));
        }

        fields.push(der::field(4, &der::integer(self.microseconds)));
        fields.push(der::field(5, &der::time(self.time_ms)));
        if let Some(subkey) = &self.subkey {
            fields.push(der::field(6, &write_key(subkey)));
        }
        if let Some(number) = self.sequence_number {
            fields.push(der::field(7, &der::integer(number)));
        }
        der::value(application(2), &der::sequence(&fields))
    }
}

/// A client's request to a service.
pub(super) struct ApReq<'a> {
    pub(super) options: u32,
    pub(super) ticket: Ticket<'a>,
    pub(super) authenticator: Sealed<'a>,
}

impl<'a> ApReq<'a> {
    /// The ticket is encrypted with the key of another ticket.
    pub(super) const USE_SESSION_KEY: u32 = 1 << (31 - 1);
    /// The client asks for mutual authentication.
    pub(super) const MUTUAL: u32 = 1 << (31 - 2);

    pub(super) fn read(bytes: &'a [u8]) -> Result<Self> {
        let mut fields = open_typed(bytes, 14, 0)?;
        Ok(Self {
            options: fields.field(2)?.flags()?,
            ticket: Ticket::read(fields.field(3)?.whole()?)?,
            authenticator: Sealed::read(fields.field(4)?)?,
        })
    }

    /// Writes a request with the ticket as the KDC made it.
    pub(super) fn write(options: u32, ticket: &[u8], authenticator: &[u8]) -> Vec<u8> {
        let fields = [
            der::field(0, &der::integer(VERSION)),
            der::field(1, &der::integer(14)),
            der::field(2, &der::flags(options)),
            der::field(3, ticket),
            der::field(4, authenticator),
        ];
        der::value(application(14), &der::sequence(&fields))
    }
}

/// A service's proof that it has the ticket's key: it returns the time of the authenticator.
#[derive(Debug)]
pub(super) struct ApRep {
    pub(super) time_ms: Millis,
    pub(super) microseconds: i64,
    pub(super) subkey: Option<Key>,
    pub(super) sequence_number: Option<i64>,
}

impl ApRep {
    /// Reads a response that is encrypted with the ticket's key.
    pub(super) fn read(bytes: &[u8], key: &Key) -> std::result::Result<Self, String> {
        let sealed = Self::sealed(bytes).map_err(|_| "the server's response is malformed")?;
        let content =
            sealed.open(key, usage::AP_REP).ok_or("the server does not have the ticket's key")?;
        let (raw, subkey) =
            Self::read_content(&content).map_err(|_| "the server's response is malformed")?;
        let subkey = subkey.map(|key| key.key()).transpose()?;
        Ok(Self { subkey, ..raw })
    }

    pub(super) fn sealed(bytes: &[u8]) -> Result<Sealed<'_>> {
        Sealed::read(open_typed(bytes, 15, 0)?.field(2)?)
    }

    pub(super) fn read_content(bytes: &[u8]) -> Result<(Self, Option<RawKey>)> {
        let mut fields = open(bytes, 27)?;
        let time_ms = fields.field(0)?.time()?;
        let microseconds = fields.field(1)?.integer()?;
        let subkey = fields.optional_field(2)?.map(RawKey::read).transpose()?;
        let sequence_number =
            fields.optional_field(3)?.map(|mut field| field.integer()).transpose()?;
        Ok((Self { time_ms, microseconds, subkey: None, sequence_number }, subkey))
    }

    /// Writes the response, encrypted with the ticket's key.
    pub(super) fn write(&self, key: &Key) -> Vec<u8> {
        let mut fields = vec![
            der::field(0, &der::time(self.time_ms)),
            der::field(1, &der::integer(self.microseconds)),
        ];
        if let Some(subkey) = &self.subkey {
            fields.push(der::field(2, &write_key(subkey)));
        }
        if let Some(number) = self.sequence_number {
            fields.push(der::field(3, &der::integer(number)));
        }
        let content = der::value(application(27), &der::sequence(&fields));

        let fields = [
            der::field(0, &der::integer(VERSION)),
            der::field(1, &der::integer(15)),
            der::field(2, &seal(key, usage::AP_REP, &content)),
        ];
        der::value(application(15), &der::sequence(&fields))
    }
}
