//! The client's side of GSSAPI: presents a ticket, has the service authenticate itself, and chooses no security layer.
//! `acceptor` has the table of the messages.

use super::credential::Credential;
use super::crypto::Key;
use super::gss::{self, Kind, NO_LAYER, Sender};
use super::kdc_messages::{Refusal, microseconds};
use super::messages::{ApRep, ApReq, Authenticator, seal, usage};
use vltava_protocol::random;
use vltava_protocol::types::Millis;

/// One attempt to authenticate to a service.
pub struct InitiatorExchange {
    credential: Credential,
    now_ms: Millis,
    state: State,
}

enum State {
    First,
    /// The AP-REQ is sent. The service must echo its timestamp.
    Asked {
        microseconds: i64,
        subkey: Key,
        sequence: u32,
    },
    /// The service has authenticated itself, and must now offer its security layers.
    Proven {
        key: Key,
        is_acceptors_key: bool,
        sequence: u32,
    },
    /// The client has chosen the SASL security layer. The service's last message is empty.
    Chosen,
    Over,
}

impl InitiatorExchange {
    pub(super) const fn new(credential: Credential, now_ms: Millis) -> Self {
        Self { credential, now_ms, state: State::First }
    }

    /// Builds the first message to the server: an AP-REQ with the ticket and a new authenticator.
    pub(crate) fn first(&mut self) -> Result<Vec<u8>, String> {
        /// The checksum type that holds GSS-API flags instead of a checksum.
        const FLAGS: i64 = 0x8003;
        /// The GSS-API flags for mutual authentication and integrity.
        const WANTS_PROOF_AND_INTEGRITY: u8 = 2 | 32;

        // 24 bytes (RFC 4121, 4.1.1): the length 16, that many zeros for "no channel bindings", and the
        // flags. Numbers have their lowest byte first.
        let mut flags = vec![0; 24];
        flags[0] = 16;
        flags[20] = WANTS_PROOF_AND_INTEGRITY;

        let [a, b, c, d, ..] = random::entropy();
        // Only 30 random bits, because some services read the sequence number as signed.
        let sequence = u32::from_be_bytes([a, b, c, d]) >> 2;
        let key = &self.credential.key;
        // A new key that the client proposes for the remaining messages. The server may choose
        // another.
        let subkey = Key::random(key.encryption());
        let authenticator = Authenticator {
            client: self.credential.client.clone(),
            checksum: Some((FLAGS, flags)),
            time_ms: self.now_ms,
            microseconds: microseconds(self.now_ms),
            subkey: Some(subkey.clone()),
            sequence_number: Some(sequence.into()),
        };

        let sealed = seal(key, usage::AP_REQ_AUTHENTICATOR, &authenticator.write());
        let request = ApReq::write(ApReq::MUTUAL, &self.credential.ticket, &sealed);
        // Remember the microseconds: the server proves its identity by sending them back encrypted.
        self.state = State::Asked { microseconds: authenticator.microseconds, subkey, sequence };
        Ok(gss::frame(Kind::ApReq, &request))
    }

    /// Returns the answer to the server's message `challenge`, or `None` if the exchange is complete.
    pub(crate) fn step(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, String> {
        // The state is `Over` until a step has succeeded, so an error ends the exchange for good.
        match std::mem::replace(&mut self.state, State::Over) {
            // The server proves that it has the ticket's key. The answer to that is empty.
            State::Asked { microseconds, subkey, sequence } => {
                let proof = self.proof(challenge, microseconds)?;
                // If the server (the "acceptor") has proposed a key, it replaces the client's
                // subkey.
                let is_acceptors_key = proof.subkey.is_some();
                let key = proof.subkey.unwrap_or(subkey);
                self.state = State::Proven { key, is_acceptors_key, sequence };
                Ok(Some(Vec::new()))
            }
            // The server offers security layers: a byte of flags, and three for the largest message.
            State::Proven { key, is_acceptors_key, sequence } => {
                let offer = gss::unwrap(&key, Sender::Acceptor, challenge)
                    .ok_or("the server's offer of security layers has a wrong checksum")?;
                if offer.len() != 4 || offer[0] & NO_LAYER == 0 {
                    return Err(
                        "the server requires a SASL security layer, which is not supported"
                            .to_owned(),
                    );
                }

                self.state = State::Chosen;
                let choice = [NO_LAYER, 0, 0, 0];
                Ok(Some(gss::wrap(
                    &key,
                    is_acceptors_key,
                    Sender::Initiator,
                    sequence.into(),
                    &choice,
                )))
            }
            State::Chosen if challenge.is_empty() => Ok(None),
            State::First | State::Chosen | State::Over => {
                Err("the server sent an unexpected extra message".to_owned())
            }
        }
    }

    /// Checks that the service has the ticket's key.
    fn proof(&self, challenge: &[u8], microseconds: i64) -> Result<ApRep, String> {
        let server = &self.credential.server;
        let reply = match gss::open_frame(challenge) {
            Ok((Kind::ApRep, reply)) => reply,
            Ok((Kind::Error, error)) => {
                let cause = Refusal::read(error).map(|refusal| refusal.to_string());
                return Err(format!("{server} refused the ticket: {}", cause.unwrap_or_default()));
            }
            _ => return Err(format!("{server} did not authenticate itself")),
        };
        let proof = ApRep::read(reply, &self.credential.key)?;

        // Messages have the time in seconds and microseconds.
        let sent_second_ms = self.now_ms - self.now_ms.rem_euclid(1000);
        if proof.time_ms != sent_second_ms || proof.microseconds != microseconds {
            return Err(format!("{server} replayed the response of another exchange"));
        }
        Ok(proof)
    }
}
