//! The server's side of SCRAM, without channel binding, as in Kafka.
//!
//! An unknown user gets a stable salt that looks like a real one, and fails in the last step like a user with a wrong
//! password. So an outsider cannot learn which users exist.
//!
//! Between the two messages an exchange keeps hashes, not texts: a long message costs memory only while it is read.

use std::collections::HashMap;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use parking_lot::Mutex;
use ring::hmac;
use subtle::ConstantTimeEq;

use super::{Mechanism, ScramCredential, TOKEN_AUTH, secret_of_token};
use crate::sasl::{Evidence, Identity, OTHER_AUTHORIZATION_ID, Refusal, Users};
use vltava_protocol::types::Millis;

/// The most delegation tokens whose keys are cached. Deriving one costs a millisecond.
const TOKENS_MAX: usize = 1_000;

/// The keys that the exchanges of a listener share.
pub(in crate::sasl) struct Keys {
    /// The key from which the salts of unknown users are derived while no user exists.
    unknown: [u8; 16],
    /// `delegation.token.secret.key`. Without it no token is valid.
    token_key: Option<String>,
    /// The credentials of delegation tokens, by their ids.
    tokens: Mutex<HashMap<(Mechanism, String), ScramCredential>>,
}

/// The client's first message.
struct FirstMessage<'a> {
    authorization_id: String,
    user: String,
    nonce: &'a str,
    is_token: bool,
    /// The part of the message that is signed.
    bare: &'a str,
}

/// The state between the client's two messages.
pub(in crate::sasl) struct PendingLogin {
    /// The hash of both nonces.
    nonce: Vec<u8>,
    /// The running client and server signatures over the messages so far.
    signatures: [hmac::Context; 2],
    stored_key: Vec<u8>,
    /// The identity that a correct proof authenticates, or the reason why the login will fail anyway.
    outcome: Result<Identity, String>,
}

impl Keys {
    pub(in crate::sasl) fn new(token_key: Option<String>) -> Self {
        Self { unknown: vltava_protocol::random::entropy(), token_key, tokens: Mutex::default() }
    }

    /// The credential of a delegation token: its password is the token's secret in base64. It uses the salt of the fake
    /// credential `fake`, so that salts do not reveal which tokens exist.
    fn token_credential(
        &self,
        mechanism: Mechanism,
        token_id: &str,
        fake: &ScramCredential,
    ) -> Option<ScramCredential> {
        let key = (mechanism, token_id.to_owned());
        if let Some(credential) = self.tokens.lock().get(&key) {
            return Some(credential.clone());
        }

        let password = STANDARD.encode(secret_of_token(self.token_key.as_ref()?, token_id));
        let iterations = fake.iterations;
        let salted = mechanism.salted_password(&password, &fake.salt, iterations.unsigned_abs());
        let credential = mechanism.credential(&fake.salt, &salted, iterations);

        let mut tokens = self.tokens.lock();
        if tokens.len() >= TOKENS_MAX {
            tokens.clear();
        }
        tokens.insert(key, credential.clone());
        Some(credential)
    }

    /// Makes a fake credential for `name`, which no password matches. An unknown user is sent its
    /// salt and iterations, and must not be able to tell them from real ones.
    ///
    /// So the credential is derived from the name and from `model`, any real user's credential.
    /// That makes it look real, and the same at every attempt and on all brokers.
    fn fake_credential(
        &self,
        mechanism: Mechanism,
        name: &str,
        model: Option<ScramCredential>,
    ) -> ScramCredential {
        // Without any real credential, imitate the salts of Kafka's tools: 25 letters and digits. A
        // random key of this listener stands in for the secret from which the salt is derived.
        let model = model.unwrap_or_else(|| ScramCredential {
            salt: vec![b'a'; 25].into(),
            server_key: self.unknown.to_vec().into(),
            iterations: mechanism.min_iterations(),
            ..Default::default()
        });

        let is_text = model.salt.iter().all(u8::is_ascii_alphanumeric);
        // The salt is a keyed hash of the name, and is sent to anybody. It is not made with the
        // server key itself, because signatures by that key are what authenticates the server to
        // clients.
        let key = mechanism.hmac(&model.server_key, b"salts of unknown users");
        let name_hash = mechanism.hmac(&key, name.as_bytes());

        // The salt has the length and the alphabet of the model's.
        let salt = name_hash.iter().cycle().take(model.salt.len()).map(|byte| {
            if is_text {
                b"0123456789abcdefghijklmnopqrstuvwxyz"[usize::from(*byte) % 36]
            } else {
                *byte
            }
        });
        ScramCredential {
            salt: salt.collect(),
            stored_key: name_hash.clone().into(),
            server_key: name_hash.into(),
            iterations: model.iterations,
        }
    }

    /// Returns the credential to continue the exchange with, and the identity that the client gets if its
    /// proof is right. For an unknown user or token, returns a fake credential and the reason for the log:
    /// the login then fails only in the last step, as with a wrong password.
    fn find(
        &self,
        mechanism: Mechanism,
        first: &FirstMessage<'_>,
        users: &dyn Users,
        now_ms: Millis,
    ) -> (ScramCredential, Result<Identity, String>) {
        let user = &first.user;
        // Computed for every user, so that timing does not reveal which users exist.
        let fake = self.fake_credential(mechanism, user, users.any_scram(mechanism.into()));
        if !first.is_token {
            return match users.scram(mechanism.into(), user) {
                Some(credential) => (credential, Ok(Identity::for_user(user))),
                None => (fake, Err(format!("{user:?} has no credential for {}", mechanism.name()))),
            };
        }

        // With a delegation token, the user name is the token's id. A real token gets the salt and
        // the iterations of `fake`, so that the answer does not reveal which tokens exist.
        let token = users.token(user).filter(|token| now_ms < token.expires_at_ms);
        let credential =
            token.and_then(|token| Some((self.token_credential(mechanism, user, &fake)?, token)));
        let Some((credential, token)) = credential else {
            return (fake, Err(format!("no valid delegation token {user:?}")));
        };
        let identity = Identity {
            principal: token.owner,
            expires_at_ms: Some(token.expires_at_ms),
            by_token: Some(user.clone()),
            groups: Default::default(),
        };
        (credential, Ok(identity))
    }

    /// Answers the client's first message with the nonce, the salt and the number of iterations. Also
    /// returns the state that checking the client's proof needs.
    pub(in crate::sasl) fn first(
        &self,
        mechanism: Mechanism,
        message: &[u8],
        users: &dyn Users,
        now_ms: Millis,
    ) -> Result<(PendingLogin, Vec<u8>), Refusal> {
        let first = FirstMessage::parse(message)
            .ok_or_else(|| Refusal::hidden("the first message of SCRAM is malformed"))?;
        if !first.authorization_id.is_empty() && first.authorization_id != first.user {
            return Err(Refusal::told(OTHER_AUTHORIZATION_ID));
        }

        let (credential, outcome) = self.find(mechanism, &first, users, now_ms);
        let server_nonce = URL_SAFE_NO_PAD.encode(vltava_protocol::random::entropy());
        let nonce = format!("{}{server_nonce}", first.nonce);
        let salt = STANDARD.encode(&credential.salt);
        let answer = format!("r={nonce},s={salt},i={}", credential.iterations);

        // The client's signature (by the stored key) and the server's (by the server key) both
        // cover all three messages. Hash the first two now, so that their texts need not be kept.
        // `bare` is the client's message without its GS2 header.
        let signatures = [&credential.stored_key, &credential.server_key].map(|key| {
            let mut signature =
                hmac::Context::with_key(&hmac::Key::new(mechanism.algorithm(), key));
            for part in [first.bare, ",", &answer, ","] {
                signature.update(part.as_bytes());
            }
            signature
        });

        let stored_key = credential.stored_key.to_vec();
        // The client's last message must repeat the nonce. Its hash is enough to check that.
        let nonce_hash = mechanism.hash(nonce.as_bytes());
        let pending = PendingLogin { nonce: nonce_hash, signatures, stored_key, outcome };
        Ok((pending, answer.into_bytes()))
    }
}

impl PendingLogin {
    /// Whether the login will fail regardless of the client's proof.
    #[cfg(test)]
    pub(in crate::sasl) const fn is_refused(&self) -> bool {
        self.outcome.is_err()
    }

    /// The credential that a right proof shows the client to have.
    pub(in crate::sasl) fn evidence(&self, mechanism: Mechanism) -> Evidence {
        match self.outcome.as_ref().ok().and_then(|identity| identity.by_token.clone()) {
            Some(token_id) => Evidence::Token(token_id),
            None => Evidence::Scram { mechanism, stored_key: self.stored_key.clone() },
        }
    }

    /// Checks the client's proof, and answers with the server's signature.
    pub(in crate::sasl) fn check_proof(
        self,
        mechanism: Mechanism,
        message: &[u8],
    ) -> Result<(Identity, Vec<u8>), Refusal> {
        let (signed, nonce, proof) = parse_last(message)
            .ok_or_else(|| Refusal::hidden("the last message of SCRAM is malformed"))?;
        if mechanism.hash(nonce.as_bytes()) != self.nonce {
            return Err(Refusal::hidden("the last message of SCRAM has a wrong nonce"));
        }

        // Complete the signatures, which cover the first two messages already.
        let [client_signature, server_signature] = self.signatures.map(|mut signature| {
            signature.update(signed.as_bytes());
            signature.sign().as_ref().to_vec()
        });
        if proof.len() != client_signature.len() {
            return Err(Refusal::hidden("the proof of SCRAM has a wrong length"));
        }

        // The proof is the client's key XOR its signature, and the stored key is the hash of that key.
        let client_key: Vec<u8> = proof
            .iter()
            .zip(&client_signature)
            .map(|(proof, signature)| proof ^ signature)
            .collect();
        let is_right = bool::from(mechanism.hash(&client_key).ct_eq(&self.stored_key));

        // An unknown user fails only here, after the same work as a known one.
        let identity = self.outcome.map_err(Refusal::hidden)?;
        if !is_right {
            let who = &identity.principal;
            return Err(Refusal::hidden(format!("a wrong password, {who:?}")));
        }
        Ok((identity, format!("v={}", STANDARD.encode(server_signature)).into_bytes()))
    }
}

impl<'a> FirstMessage<'a> {
    /// Reads `n,[a=ID],n=USER,r=NONCE[,KEY=VALUE...]`. `m=` announces a mandatory extension; none is supported.
    fn parse(message: &'a [u8]) -> Option<Self> {
        let text = std::str::from_utf8(message).ok()?;
        let (authorization_id, bare) = text.strip_prefix("n,")?.split_once(',')?;
        let authorization_id = match authorization_id {
            "" => String::new(),
            id => name(id.strip_prefix("a=")?)?,
        };
        let mut parts = bare.split(',');
        let user = name(parts.next()?.strip_prefix("n=")?)?;
        let nonce = parts.next()?.strip_prefix("r=").filter(|nonce| is_nonce(nonce))?;
        let mut is_token = false;
        for part in parts {
            let (key, value) = extension(part)?;
            is_token |= key == TOKEN_AUTH && value.eq_ignore_ascii_case("true");
        }
        Some(Self { authorization_id, user, nonce, is_token, bare })
    }
}

/// Reads `c=BINDING,r=NONCE[,KEY=VALUE...],p=PROOF`: the part before the proof, the nonce and the proof.
fn parse_last(message: &[u8]) -> Option<(&str, &str, Vec<u8>)> {
    let text = std::str::from_utf8(message).ok()?;
    let (signed, proof) = text.rsplit_once(",p=")?;
    let mut parts = signed.split(',');
    STANDARD.decode(parts.next()?.strip_prefix("c=")?).ok()?;
    let nonce = parts.next()?.strip_prefix("r=").filter(|nonce| is_nonce(nonce))?;
    if !parts.all(|part| extension(part).is_some()) {
        return None;
    }
    Some((signed, nonce, STANDARD.decode(proof).ok()?))
}

/// A user name. It has `=2C` for a comma and `=3D` for an equals sign. RFC 5802 allows all of UTF-8;
/// Kafka takes only ASCII here, although it stores a password for any name.
fn name(encoded: &str) -> Option<String> {
    let mut parts = encoded.split('=');
    let mut name = parts.next()?.to_owned();
    for part in parts {
        let (sign, rest) = match part.get(..2)? {
            "2C" => (',', &part[2..]),
            "3D" => ('=', &part[2..]),
            _ => return None,
        };
        name.push(sign);
        name.push_str(rest);
    }
    (!name.is_empty() && !name.contains('\0')).then_some(name)
}

fn is_nonce(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| matches!(byte, 0x21..=0x7e))
}

fn extension(part: &str) -> Option<(&str, &str)> {
    let (key, value) = part.split_once('=')?;
    let is_key = !key.is_empty() && key.bytes().all(|byte| byte.is_ascii_alphabetic());
    (is_key && !value.is_empty()).then_some((key, value))
}
