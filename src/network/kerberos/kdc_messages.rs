//! The messages between a client and a KDC (RFC 4120): requests for tickets, their replies, and errors.

use super::credential::Credential;
use super::crypto::{Encryption, Key};
use super::der::{self, Malformed, Reader};
use super::messages::{ApReq, Authenticator, RawKey, Sealed, VERSION, open, open_typed, seal};
use super::principal::Principal;
use vltava_protocol::der::application;
use vltava_protocol::random;
use vltava_protocol::types::Millis;

// The key usage numbers of the encrypted parts (RFC 4120, section 7.5.1).
const TIMESTAMP: u32 = 1;
pub(super) const LOGIN_REPLY: u32 = 3;
const TICKET_REQUEST_CHECKSUM: u32 = 6;
const TICKET_REQUEST_AUTHENTICATOR: u32 = 7;
const TICKET_REPLY: u32 = 8;

/// The message type of AS-REQ; its reply has the next number.
const LOGIN: u8 = 10;
/// The message type of TGS-REQ.
const TICKET: u8 = 12;

// The types of pre-authentication data.
const PA_TGS_REQ: i64 = 1;
const PA_ENC_TIMESTAMP: i64 = 2;

/// A KDC's refusal.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Refusal {
    pub(super) code: i64,
    text: Option<String>,
    /// The types of the client's keys that the KDC has, the preferred one first.
    pub(super) encryptions: Vec<i64>,
}

impl Refusal {
    /// The error code for an option that the KDC does not support.
    pub(super) const BAD_OPTION: i64 = 13;
    /// The error code for a wrong key. The KDC counts it towards a lock.
    pub(super) const WRONG_KEY: i64 = 24;
    /// The error code that demands pre-authentication.
    pub(super) const PROOF_REQUIRED: i64 = 25;
    /// The error code for a response that does not fit into a datagram.
    pub(super) const TOO_LONG: i64 = 52;

    /// Reads a KRB-ERROR. Returns `None` for any other message.
    pub(super) fn read(bytes: &[u8]) -> Option<Self> {
        let mut fields = open_typed(bytes, 30, 0).ok()?;
        let mut refusal = Self { code: 0, text: None, encryptions: Vec::new() };
        for number in 2..=12 {
            let Some(mut field) = fields.optional_field(number).ok()? else { continue };
            match number {
                6 => refusal.code = field.integer().ok()?,
                // Keep the error code even if the text is malformed.
                11 => refusal.text = field.text().ok(),
                12 => refusal.encryptions = encryptions(field).unwrap_or_default(),
                _ => {}
            }
        }
        Some(refusal)
    }
}

/// The types of keys in the data of a refusal (RFC 4120, 5.2.7.4 and 5.2.7.5).
fn encryptions(mut data: Reader<'_>) -> Result<Vec<i64>, Malformed> {
    const TYPES_OF_KEYS: [i64; 2] = [11, 19];
    let mut methods = Reader::new(data.octets()?).sequence()?;
    let mut encryptions = Vec::new();
    while !methods.is_empty() {
        let mut method = methods.sequence()?;
        if TYPES_OF_KEYS.contains(&method.field(1)?.integer()?) {
            let mut keys = Reader::new(method.field(2)?.octets()?).sequence()?;
            while !keys.is_empty() {
                encryptions.push(keys.sequence()?.field(0)?.integer()?);
            }
        }
    }
    Ok(encryptions)
}

impl std::fmt::Display for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let meaning = match self.code {
            6 => "the KDC does not know the client's principal",
            7 => "the KDC does not know the service's principal",
            14 => "the KDC has no key of a common encryption type",
            18 => "the client's principal is locked, or has expired",
            23 => "the client's key has expired",
            24 => "the KDC has a different key for the client: create a new keytab",
            32 => "the ticket has expired",
            37 => "the clocks of this node and of the KDC are too far apart",
            68 => "the principal belongs to another realm",
            _ => "the KDC refused the request",
        };

        write!(f, "{meaning} (error {}", self.code)?;
        if let Some(text) = &self.text {
            write!(f, ": {}", text.trim_end_matches('\0'))?;
        }
        f.write_str(")")
    }
}

/// The content of a ticket request to a KDC.
pub(super) struct TicketRequest<'a> {
    pub(super) client: &'a Principal,
    pub(super) server: &'a Principal,
    pub(super) encryptions: &'a [Encryption],
    pub(super) ends_at_ms: Millis,
    /// Whether the request renews a renewable ticket.
    pub(super) is_renewal: bool,
    /// Whether the KDC may answer with a ticket for another realm's KDC.
    pub(super) may_be_referred: bool,
}

/// An encoded request, with the values that its reply must match.
pub(super) struct Request {
    pub(super) bytes: Vec<u8>,
    kind: u8,
    nonce: i64,
    client: Principal,
}

impl TicketRequest<'_> {
    /// Builds an AS-REQ. With a key, it includes pre-authentication.
    pub(super) fn login(&self, key: Option<&Key>, now_ms: Millis) -> Request {
        let proof = key.map(|key| {
            let time = [
                der::field(0, &der::time(now_ms)),
                der::field(1, &der::integer(now_ms.rem_euclid(1000) * 1000)),
            ];
            (PA_ENC_TIMESTAMP, seal(key, TIMESTAMP, &der::sequence(&time)))
        });
        let (nonce, body) = self.body(true);
        Request {
            bytes: request(LOGIN, proof, &body),
            kind: LOGIN,
            nonce,
            client: self.client.clone(),
        }
    }

    /// Builds a TGS-REQ with the ticket-granting ticket `granting`.
    pub(super) fn ticket(&self, granting: &Credential, now_ms: Millis) -> Request {
        let (nonce, body) = self.body(false);
        let key = &granting.key;
        let checksum = key.checksum(TICKET_REQUEST_CHECKSUM, &[&body]);
        let authenticator = Authenticator {
            client: self.client.clone(),
            checksum: Some((key.encryption().checksum_number(), checksum)),
            time_ms: now_ms,
            microseconds: microseconds(now_ms),
            subkey: None,
            sequence_number: None,
        };
        let authenticator = seal(key, TICKET_REQUEST_AUTHENTICATOR, &authenticator.write());
        let proof = ApReq::write(0, &granting.ticket, &authenticator);
        let bytes = request(TICKET, Some((PA_TGS_REQ, proof)), &body);
        Request { bytes, kind: TICKET, nonce, client: self.client.clone() }
    }

    /// Returns a new nonce, which the reply must repeat, and the body of the request with that nonce.
    /// Only the body of a login (AS-REQ) names the client. In a request for a further ticket
    /// (TGS-REQ), the KDC takes the client from the ticket-granting ticket.
    fn body(&self, is_login: bool) -> (i64, Vec<u8>) {
        // The bits of `KDCOptions`, which RFC 4120 counts from the highest one.
        const RENEWABLE: u32 = 1 << (31 - 8);
        const MAY_BE_REFERRED: u32 = 1 << (31 - 15);
        const RENEW: u32 = 1 << (31 - 30);
        let options = if self.is_renewal {
            RENEWABLE | RENEW
        } else if self.may_be_referred {
            MAY_BE_REFERRED
        } else {
            0
        };

        let [a, b, c, d, ..] = random::entropy();
        // Only 31 random bits, because some KDCs read the nonce as signed.
        let nonce = i64::from(u32::from_be_bytes([a, b, c, d]) >> 1);

        let encryptions: Vec<_> =
            self.encryptions.iter().map(|encryption| der::integer(encryption.number())).collect();
        // The numbers are the field tags of `KDC-REQ-BODY` (RFC 4120, 5.4.1).
        let mut fields = vec![der::field(0, &der::flags(options))];
        if is_login {
            fields.push(der::field(1, &self.client.write_as_user()));
        }
        fields.push(der::field(2, &der::text(&self.server.realm)));
        fields.push(der::field(3, &self.server.write()));
        fields.push(der::field(5, &der::time(self.ends_at_ms)));
        fields.push(der::field(7, &der::integer(nonce)));
        fields.push(der::field(8, &der::sequence(&encryptions)));
        (nonce, der::sequence(&fields))
    }
}

/// Encodes a request of the message type `kind`. `proof` is its pre-authentication, with its type.
fn request(kind: u8, proof: Option<(i64, Vec<u8>)>, body: &[u8]) -> Vec<u8> {
    let mut fields =
        vec![der::field(1, &der::integer(VERSION)), der::field(2, &der::integer(i64::from(kind)))];
    if let Some((proof_type, proof)) = proof {
        let proof = [der::field(1, &der::integer(proof_type)), der::field(2, &der::octets(&proof))];
        fields.push(der::field(3, &der::sequence(&[der::sequence(&proof)])));
    }
    fields.push(der::field(4, body));
    der::value(application(kind), &der::sequence(&fields))
}

/// The microseconds of a timestamp. The digits below a millisecond are random, so that two requests never look the
/// same.
pub(super) fn microseconds(now_ms: Millis) -> i64 {
    let [random, ..] = random::entropy();
    now_ms.rem_euclid(1000) * 1000 + i64::from(random)
}

impl Request {
    /// Decrypts the KDC's reply with one of `keys`, checks that it answers this very request, and returns
    /// its ticket with the session key.
    pub(super) fn reply(&self, reply: &[u8], keys: &[Key]) -> Result<Credential, String> {
        let malformed = |_: Malformed| "the KDC's reply is malformed".to_owned();
        // The outer layer of the reply is in clear text. `sealed` is its encrypted part, which has
        // the session key, the nonce and the ticket's times.
        let (client, ticket, sealed) = self.outer(reply).map_err(malformed)?;
        if client != self.client {
            return Err(format!("the KDC's reply is for {client}"));
        }

        // The key usage number, from which the key is derived, differs between AS-REP and TGS-REP.
        let usage = if self.kind == LOGIN { LOGIN_REPLY } else { TICKET_REPLY };
        let Some(content) = keys.iter().find_map(|key| sealed.open(key, usage)) else {
            return Err(format!("the KDC has a different key for {client}: create a new keytab"));
        };
        let content = Content::read(&content).map_err(malformed)?;
        if content.nonce != self.nonce {
            return Err("the KDC's reply belongs to another request".to_owned());
        }

        Ok(Credential {
            client,
            server: content.server,
            key: content.key.key()?,
            ticket: ticket.to_vec(),
            starts_at_ms: content.starts_at_ms,
            ends_at_ms: content.ends_at_ms,
            renewable_until_ms: content.renewable_until_ms,
        })
    }

    /// Reads the parts of a reply without decrypting it: the client, its ticket, and the encrypted part.
    pub(super) fn outer<'a>(
        &self,
        reply: &'a [u8],
    ) -> Result<(Principal, &'a [u8], Sealed<'a>), Malformed> {
        let mut fields = open_typed(reply, self.kind + 1, 0)?;
        fields.optional_field(2)?;
        let realm = fields.field(3)?.text()?;
        let client = Principal::read(fields.field(4)?, realm)?;
        let ticket = fields.field(5)?.whole()?;
        Ok((client, ticket, Sealed::read(fields.field(6)?)?))
    }
}

/// The part of a reply that is encrypted for the client.
pub(super) struct Content {
    key: RawKey,
    nonce: i64,
    starts_at_ms: Millis,
    ends_at_ms: Millis,
    renewable_until_ms: Option<Millis>,
    server: Principal,
}

impl Content {
    /// Reads an EncKDCRepPart (RFC 4120, section 5.4.2), and skips the fields that are not needed.
    pub(super) fn read(bytes: &[u8]) -> Result<Self, Malformed> {
        // Some KDCs tag the encrypted part of an AS-REP as that of a TGS-REP.
        let mut fields = open(bytes, 25).or_else(|_| open(bytes, 26))?;
        // The numbers are the tags of `EncKDCRepPart` (RFC 4120, 5.4.2). Skipped are the times of the
        // last requests (1), the expiry of the client's key (3), and the ticket's flags (4).
        let key = RawKey::read(fields.field(0)?)?;
        fields.field(1)?;
        let nonce = fields.field(2)?.integer()?;
        fields.optional_field(3)?;
        fields.field(4)?;

        let authenticated_at_ms = fields.field(5)?.time()?;
        let mut optional_time =
            |number| fields.optional_field(number)?.map(|mut field| field.time()).transpose();
        let starts_at_ms = optional_time(6)?.unwrap_or(authenticated_at_ms);
        let ends_at_ms = optional_time(7)?.ok_or(Malformed)?;
        let renewable_until_ms = optional_time(8)?;

        let realm = fields.field(9)?.text()?;
        let server = Principal::read(fields.field(10)?, realm)?;
        Ok(Self { key, nonce, starts_at_ms, ends_at_ms, renewable_until_ms, server })
    }
}
