//! The fuzzer's way past the encryption, which no damaged message passes: it damages the plain text, and this file
//! encrypts it again.

use super::crypto::Key;
use super::gss::{self, Kind, Sender};
use super::kdc_messages::{Content, LOGIN_REPLY, Refusal, Request, TicketRequest};
use super::keytab::{self, Entry};
use super::messages::{ApRep, ApReq, TicketContent, VERSION, seal, usage};
use super::principal::Principal;
use super::{credential, der};
use vltava_protocol::der::application;

/// The owner of a keytab's first key.
pub struct KeyOwner {
    principal: Principal,
    key: Key,
}

impl KeyOwner {
    /// None if the keytab does not begin with a usable key.
    pub fn of(keytab: &[u8]) -> Option<Self> {
        let Entry { principal, key, .. } = keytab::parse(keytab).ok()?.into_iter().next()?;
        Some(Self { principal, key: key.ok()? })
    }

    /// The plain ticket and the plain authenticator in a first message to this service, one behind the other.
    pub fn open_request(&self, message: &[u8]) -> Option<Vec<u8>> {
        let request = ApReq::read(gss::open_frame(message).ok()?.1).ok()?;
        let ticket = request.ticket.sealed.open(&self.key, usage::TICKET)?;
        let authenticator =
            request.authenticator.open(&key_in(&ticket)?, usage::AP_REQ_AUTHENTICATOR)?;
        Some([ticket, authenticator].concat())
    }

    /// The reverse of [`Self::open_request`].
    pub fn seal_request(&self, plain: &[u8]) -> Option<Vec<u8>> {
        let mut plain = der::Reader::new(plain);
        let content = plain.whole().ok()?;
        let authenticator = seal(&key_in(content)?, usage::AP_REQ_AUTHENTICATOR, plain.rest());
        let ticket = der::sequence(&[
            der::field(0, &der::integer(VERSION)),
            der::field(1, &der::text(&self.principal.realm)),
            der::field(2, &self.principal.write()),
            der::field(3, &seal(&self.key, usage::TICKET, content)),
        ]);
        let ticket = der::value(application(1), &ticket);
        Some(gss::frame(Kind::ApReq, &ApReq::write(0, &ticket, &authenticator)))
    }

    /// The plain part of a KDC's reply to this client's login.
    pub fn open_reply(&self, reply: &[u8]) -> Option<Vec<u8>> {
        self.login().outer(reply).ok()?.2.open(&self.key, LOGIN_REPLY)
    }

    /// Reads the bytes as each message or file of a client, and as each plain part of them.
    pub fn read_as_client(&self, bytes: &[u8]) {
        drop(Refusal::read(bytes).map(|refusal| refusal.to_string()));
        drop(self.login().reply(bytes, std::slice::from_ref(&self.key)));
        drop(Content::read(bytes));
        drop(gss::open_frame(bytes).map(|(_, proof)| ApRep::read(proof, &self.key)));
        drop(ApRep::read_content(bytes));
        drop(credential::parse_cache(bytes));
        drop(keytab::parse(bytes));
    }

    /// Reads the bytes as a wrapped message of each side, and again with all but its header encrypted.
    pub fn read_wrapped(&self, bytes: &[u8]) {
        let Some((header, body)) = bytes.split_at_checked(gss::HEADER) else { return };
        for sender in [Sender::Initiator, Sender::Acceptor] {
            let sealed = self.key.encrypt(sender.usage(), &[body, header].concat());
            gss::unwrap(&self.key, sender, bytes);
            gss::unwrap(&self.key, sender, &[header, &sealed].concat());
        }
    }

    fn login(&self) -> Request {
        let request = TicketRequest {
            client: &self.principal,
            server: &self.principal,
            encryptions: &[],
            ends_at_ms: 0,
            is_renewal: false,
            may_be_referred: false,
        };
        request.login(None, 0)
    }
}

/// The plain part of the proof with which a service has answered a request, given by its plain parts.
pub fn open_proof(request: &[u8], proof: &[u8]) -> Option<Vec<u8>> {
    ApRep::sealed(gss::open_frame(proof).ok()?.1).ok()?.open(&key_in(request)?, usage::AP_REP)
}

fn key_in(ticket: &[u8]) -> Option<Key> {
    TicketContent::read(ticket).ok()?.key.key().ok()
}
