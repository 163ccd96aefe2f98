//! The service's side of GSSAPI: the client presents a ticket, both agree on no SASL security layer (Kafka offers TLS
//! instead), and the client's principal is mapped to a user name.
//!
//! | client sends | service answers |
//! |---|---|
//! | the request with its ticket | proof that it has the ticket's key, if the client wants that |
//! | nothing | the layers of security that it offers: none |
//! | the chosen layer: none | |

use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;

use super::crypto::Key;
use super::gss::{self, Kind, NO_LAYER, Sender};
use super::keytab::Keytab;
use super::krb5_conf::Krb5Conf;
use super::messages::{ApRep, ApReq, Authenticator, TicketContent, usage};
use super::names::ShortNamer;
use super::principal::Principal;
use super::replays::{Refusal, Replays};
use super::{Lookup, Options, is_on};
use vltava_protocol::random;
use vltava_protocol::types::Millis;

/// A service that clients log in to.
#[derive(Clone)]
pub struct Acceptor(Arc<Service>);

struct Service {
    principal: Principal,
    keytab: Keytab,
    names: ShortNamer,
    clock_skew_ms: Millis,
    replays: Mutex<Replays>,
}

impl Acceptor {
    /// Reads the keytab of a service, and checks that it has a usable key of the service's principal.
    /// `options` are those of `Krb5LoginModule`.
    pub fn load(options: &Options, settings: Lookup<'_>) -> Result<Self, String> {
        let conf = Krb5Conf::load(settings)?;
        // Only checks that a service name is configured.
        super::service_name(options, settings)?;
        let Some(principal) = options.get("principal") else {
            return Err(
                "Krb5LoginModule needs the option principal, such as kafka/HOST@REALM".to_owned()
            );
        };
        let principal = Principal::parse(principal, conf.default_realm())?;

        if !is_on(options, "useKeyTab") {
            return Err("Krb5LoginModule of a server needs the options useKeyTab=true and keyTab"
                .to_owned());
        }
        let path = super::keytab_path(options, &conf);
        let keytab = Keytab::load(Path::new(&path))?;

        let entries = keytab.entries();
        let mut keys = entries.iter().filter(|entry| entry.principal == principal).peekable();
        if keys.peek().is_none() {
            return Err(format!("the keytab {path} has no key of {principal}"));
        }
        // Keys of unsupported types do no harm, unless there is no other key.
        if let Some(cause) = keys.clone().find_map(|entry| entry.key.as_ref().err())
            && keys.all(|entry| entry.key.is_err())
        {
            return Err(format!(
                "the keytab {path} has no key of {principal} that can be used: {cause}"
            ));
        }

        // The rules that map a client's principal to a user name, as in Kafka.
        let rules = settings("sasl.kerberos.principal.to.local.rules");
        let names = ShortNamer::parse(
            conf.default_realm().unwrap_or(&principal.realm),
            rules.as_deref().unwrap_or("DEFAULT"),
        )?;
        let clock_skew_ms = conf.clock_skew_ms();
        Ok(Self(Arc::new(Service {
            principal,
            keytab,
            names,
            clock_skew_ms,
            replays: Mutex::default(),
        })))
    }

    /// Begins an exchange with a client.
    pub fn begin(&self) -> AcceptorExchange {
        AcceptorExchange { service: self.0.clone(), state: State::First, ticket_end_ms: 0 }
    }
}

/// One client's attempt to authenticate.
pub struct AcceptorExchange {
    service: Arc<Service>,
    state: State,
    ticket_end_ms: Millis,
}

/// The answer to a client's message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    /// A challenge for the client; the exchange continues with its reply.
    Challenge(Vec<u8>),
    /// The client is authenticated as this user.
    Done(String),
}

/// The reason why a client is refused. It is only logged, never sent.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rejection {
    /// Why the client was refused, for the log.
    pub cause: String,
    /// Whether the same client may succeed at its next attempt.
    pub is_temporary: bool,
}

impl<T: Into<String>> From<T> for Rejection {
    fn from(cause: T) -> Self {
        Self { cause: cause.into(), is_temporary: false }
    }
}

impl Rejection {
    fn temporary(cause: String) -> Self {
        Self { cause, is_temporary: true }
    }
}

enum State {
    First,
    /// The service has authenticated itself, and expects an empty message from the client.
    Proven(Box<Context>),
    /// The service has sent its list of security layers.
    Offered(Box<Context>),
    Over,
}

/// The security context of a client with a valid ticket.
struct Context {
    client: Principal,
    /// The key for GSS-API wrapped messages. `is_acceptors_key` tells whether this service generated it.
    key: Key,
    is_acceptors_key: bool,
    sequence: u64,
}

impl Context {
    /// The offer of security layers: only "none", with a maximum message length of 0.
    fn offer(&self) -> Vec<u8> {
        gss::wrap(
            &self.key,
            self.is_acceptors_key,
            Sender::Acceptor,
            self.sequence,
            &[NO_LAYER, 0, 0, 0],
        )
    }
}

impl AcceptorExchange {
    /// The last time at which the client's ticket is accepted; 0 until it has shown a valid one.
    pub(crate) const fn ticket_end_ms(&self) -> Millis {
        self.ticket_end_ms
    }

    /// Answers the client's next message.
    pub fn step(&mut self, message: &[u8], now_ms: Millis) -> Result<Step, Rejection> {
        match std::mem::replace(&mut self.state, State::Over) {
            State::First => self.accept_ticket(message, now_ms),
            State::Proven(context) if message.is_empty() => {
                let offer = context.offer();
                self.state = State::Offered(context);
                Ok(Step::Challenge(offer))
            }
            State::Proven(_) => Err("an empty message was expected".into()),
            State::Offered(context) => Ok(self.accept_layer(&context, message)?),
            State::Over => Err("a message after the end of the exchange".into()),
        }
    }

    /// Checks the client's first message, which has its ticket. Answers with the service's proof if
    /// the client wants mutual authentication, and else at once with the offer of security layers.
    fn accept_ticket(&mut self, message: &[u8], now_ms: Millis) -> Result<Step, Rejection> {
        let Ok((Kind::ApReq, request)) = gss::open_frame(message) else {
            return Err("the message is not a Kerberos AP-REQ".into());
        };
        let request = ApReq::read(request).map_err(|_| "the request is malformed")?;
        let (authenticator, key, ends_at_ms) = self.service.check(&request, now_ms)?;
        self.ticket_end_ms = ends_at_ms.saturating_add(self.service.clock_skew_ms);
        let (mut context, proof) = establish_context(authenticator, key)?;

        let Some((mut proof, ticket_key)) = proof else {
            let offer = context.offer();
            self.state = State::Offered(Box::new(context));
            return Ok(Step::Challenge(offer));
        };

        // With a fresh subkey, an attacker who only replays a client's messages cannot complete the exchange.
        let subkey = Key::random(context.key.encryption());
        proof.subkey = Some(subkey.clone());
        context.key = subkey;
        context.is_acceptors_key = true;
        self.state = State::Proven(Box::new(context));
        Ok(Step::Challenge(gss::frame(Kind::ApRep, &proof.write(&ticket_key))))
    }

    /// Checks the client's last message, which chooses the security layer, and maps the client's
    /// principal to a user name.
    fn accept_layer(&self, context: &Context, message: &[u8]) -> Result<Step, String> {
        let chosen = gss::unwrap(&context.key, Sender::Initiator, message)
            .ok_or("the choice of security layer is not protected with the client's key")?;
        // An authorization id after the layer is ignored, as in Kafka: the ticket identifies the client.
        let [layer, _, _, _, ..] = chosen[..] else {
            return Err("the choice of security layer is malformed".to_owned());
        };
        if layer & NO_LAYER == 0 {
            return Err(format!(
                "the client wants security layer {layer}, but only 1 (none) is offered"
            ));
        }
        self.service.names.name(&context.client).map(Step::Done)
    }
}

/// The service's AP-REP, with the ticket's key that encrypts it.
type Proof = (ApRep, Key);

/// Builds the security context (key and sequence number) for a request that has passed its checks.
///
/// If the client wants mutual authentication, this also returns the service's proof: the AP-REP,
/// and the key with which to encrypt it.
fn establish_context(
    authenticator: Authenticator,
    ticket_key: Key,
) -> Result<(Context, Option<Proof>), String> {
    /// The checksum type that holds GSS-API flags instead of a checksum (RFC 4121, 4.1.1).
    const FLAGS: i64 = 0x8003;
    /// The flag for mutual authentication.
    const WANTS_PROOF: u8 = 2;
    let flags = match &authenticator.checksum {
        // The flags follow 20 bytes of channel bindings, lowest byte first.
        Some((FLAGS, bytes)) if bytes.len() >= 24 => bytes[20],
        _ => return Err("the authenticator has no flags for GSS-API".to_owned()),
    };

    // Sequence numbers have 32 bits, and some clients send them signed.
    let clients_sequence = authenticator.sequence_number.unwrap_or_default() & 0xffff_ffff;
    // The remaining messages are protected with the subkey that the client has proposed, or else
    // with the ticket's key. This service never proposes a key of its own, hence
    // `is_acceptors_key: false`.
    let key = authenticator.subkey.clone().unwrap_or_else(|| ticket_key.clone());
    let mut context = Context {
        client: authenticator.client,
        key,
        is_acceptors_key: false,
        sequence: clients_sequence.unsigned_abs(),
    };
    if flags & WANTS_PROOF == 0 {
        // Without mutual authentication, both sides count from the client's sequence number.
        return Ok((context, None));
    }

    let [a, b, c, d, ..] = random::entropy();
    // 30 random bits, since some peers read the number as signed.
    let sequence = u32::from_be_bytes([a, b, c, d]) >> 2;
    context.sequence = sequence.into();
    let proof = ApRep {
        time_ms: authenticator.time_ms,
        microseconds: authenticator.microseconds,
        subkey: None,
        sequence_number: Some(sequence.into()),
    };
    Ok((context, Some((proof, ticket_key))))
}

impl Service {
    /// Checks a client's AP-REQ, and returns its authenticator, and the ticket's session key and end.
    ///
    /// 1. The service's key from the keytab must decrypt the ticket.
    /// 2. The session key in the ticket must decrypt the authenticator, which must name the same
    ///    client.
    /// 3. The authenticator's time must be within the allowed clock skew, and the ticket valid now.
    /// 4. The authenticator must not have been seen before, or else the request is a replay.
    ///
    /// A rejection is `temporary` if the same client may succeed at its next attempt.
    fn check(
        &self,
        request: &ApReq<'_>,
        now_ms: Millis,
    ) -> Result<(Authenticator, Key, Millis), Rejection> {
        let skew_ms = self.clock_skew_ms;
        let server = &request.ticket.server;
        if request.options & ApReq::USE_SESSION_KEY != 0 {
            return Err("the ticket is encrypted for a user, not for a service".into());
        }

        // `open` decrypts and checks the integrity. The server's name in a ticket is not protected,
        // so it is used only for the error message.
        let ticket =
            self.keytab.open(&self.principal, &request.ticket.sealed).map_err(|cause| {
                if *server == self.principal {
                    cause
                } else {
                    format!("the ticket is for {server}: {cause}")
                }
            })?;
        let ticket = TicketContent::read(&ticket).map_err(|_| "the ticket is malformed")?;
        let client = &ticket.client;

        let key = ticket.key.key()?;
        let authenticator = request
            .authenticator
            .open(&key, usage::AP_REQ_AUTHENTICATOR)
            .ok_or_else(|| format!("{client} does not have the key of its ticket"))?;
        let authenticator = Authenticator::read(&authenticator)?;
        if authenticator.client != *client {
            return Err(format!("{} shows the ticket of {client}", authenticator.client).into());
        }

        let clock_difference_ms = now_ms.saturating_sub(authenticator.time_ms);
        if clock_difference_ms.abs() > skew_ms {
            return Err(format!(
                "the clocks of {client} and of this node are {} s apart",
                clock_difference_ms / 1000
            )
            .into());
        }
        if ticket.flags & TicketContent::INVALID != 0 || ticket.starts_at_ms > now_ms + skew_ms {
            return Err(Rejection::temporary(format!("the ticket of {client} is not valid yet")));
        }
        if ticket.ends_at_ms < now_ms - skew_ms {
            return Err(format!("the ticket of {client} has expired").into());
        }

        // Look the authenticator up among those seen lately, and add it. It is remembered for twice
        // the allowed skew, because a timestamp that is ahead by the skew passes the check above
        // for that long.
        let remembered_ms = 2 * skew_ms;
        let seen = self.replays.lock().check(
            &client.to_string(),
            request.authenticator.bytes,
            now_ms,
            remembered_ms,
        );
        match seen {
            Ok(()) => Ok((authenticator, key, ticket.ends_at_ms)),
            Err(Refusal::Replayed) => {
                Err(Rejection::temporary(format!("the request of {client} was used before")))
            }
            Err(Refusal::TooMany) => Err(Rejection::temporary(format!(
                "too many requests of {client} within {} s",
                remembered_ms / 1000
            ))),
        }
    }
}
