//! One connection to a directory server: TLS, simple binds, and paged searches. One request at a time.

use std::time::Duration;

use bytes::BytesMut;
use ldap3_proto::LdapCodec;
use ldap3_proto::control::LdapControl;
use ldap3_proto::proto::{
    LdapBindCred, LdapBindRequest, LdapDerefAliases, LdapExtendedRequest, LdapFilter, LdapMsg,
    LdapOp, LdapResult, LdapResultCode, LdapSearchRequest, LdapSearchResultEntry,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use tokio_util::codec::{Decoder, Encoder};

use super::settings::{Address, Search, Settings};
use super::{Trouble, expiry};
use crate::transport::{Buffers, Stream, Transport};
use vltava_protocol::principal::GROUPS_MAX;

/// The time after which the next server is tried.
const OPEN_MAX: Duration = Duration::from_secs(3);
/// The time limit for each further message, on a connection that is open.
const MESSAGE_MAX: Duration = Duration::from_secs(5);
/// The longest message. Searches ask only for a few short attributes.
const MESSAGE_BYTES_MAX: usize = 16 * 1024;
const START_TLS: &str = "1.3.6.1.4.1.1466.20037";
/// The answer of an OpenLDAP server that is out of service. It says nothing about the account.
const RESTRICTED: &str = "operation restricted";
/// Active Directory refers to these from the root of every domain. They have no groups.
const SYSTEM_PARTS: [&str; 3] =
    ["/dc=domaindnszones,", "/dc=forestdnszones,", "/cn=configuration,"];

/// The answer to a bind.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Bind {
    /// The directory accepts the password.
    Right,
    /// The password is wrong. The directory counts this towards a lock.
    Wrong,
    /// The password was not judged: it is empty, or the account may not bind.
    Barred,
}

pub(super) struct Connection {
    stream: Stream,
    received: BytesMut,
    codec: LdapCodec,
    message_id: i32,
    /// Whether the last request is a bind.
    is_binding: bool,
    /// Set when a search refers to another server.
    pub(super) was_referred: bool,
    /// The remaining time of the last bind's password, if the server has warned of its end.
    pub(super) password_time_left: Option<Duration>,
}

fn outage(error: impl std::fmt::Display) -> Trouble {
    Trouble::Outage(error.to_string())
}

fn unexpected() -> Trouble {
    outage("the server has sent an unexpected message")
}

impl Connection {
    /// Connects to a server, without logging in.
    pub(super) async fn open(settings: &Settings, server: &Address) -> Result<Self, Trouble> {
        let opened = timeout(OPEN_MAX, Self::connect(settings, server)).await;
        opened.unwrap_or_else(|_| Err(outage("no answer in time")))
    }

    /// Opens a TCP connection, and begins TLS at once or by StartTLS if the settings ask for it. Returns
    /// only once the server has answered something.
    async fn connect(settings: &Settings, server: &Address) -> Result<Self, Trouble> {
        let address = format!("{}:{}", server.host, server.port);
        let connected = Transport::Tcp.connect(&address, Buffers::default()).await;
        let (stream, attempt) = connected.map_err(outage)?;
        let mut connection = Self {
            stream,
            received: BytesMut::new(),
            codec: LdapCodec::new(Some(MESSAGE_BYTES_MAX), None),
            message_id: 0,
            is_binding: false,
            was_referred: false,
            password_time_left: None,
        };

        if settings.start_tls && !server.has_tls {
            let request = LdapExtendedRequest { name: START_TLS.to_owned(), value: None };
            connection.send(LdapOp::ExtendedRequest(request), Vec::new()).await?;
            let LdapOp::ExtendedResponse(response) = connection.receive().await?.op else {
                return Err(unexpected());
            };
            // Bytes that were received after the response came in clear text. They are refused,
            // because they would otherwise be read later as if TLS had protected them.
            if response.res.code != LdapResultCode::Success || !connection.received.is_empty() {
                return Err(outage(format!("StartTLS has failed: {:?}", response.res.code)));
            }
        }

        if settings.start_tls || server.has_tls {
            let name = settings.tls.server_name(&server.host).map_err(outage)?;
            let protected = connection.stream.connect_tls(settings.tls.config(), name).await;
            connection.stream = protected.map_err(|error| outage(crate::tls::explain(&error)))?;
        } else {
            // The operating system accepts connections even for a server that hangs. Any answer to an
            // anonymous bind shows that this one does not.
            connection.send_bind("", "").await?;
        }

        // Without this call, the next connection to the host would try this IP address last.
        attempt.answered();
        Ok(connection)
    }

    async fn send(&mut self, op: LdapOp, ctrl: Vec<LdapControl>) -> Result<(), Trouble> {
        self.message_id = self.message_id % i32::MAX + 1;
        self.is_binding = matches!(op, LdapOp::BindRequest(_));
        let mut bytes = BytesMut::new();
        self.codec
            .encode(LdapMsg { msgid: self.message_id, op, ctrl }, &mut bytes)
            .map_err(outage)?;
        self.stream.write_all(&bytes).await.map_err(outage)?;
        self.stream.flush().await.map_err(outage)
    }

    async fn receive(&mut self) -> Result<LdapMsg, Trouble> {
        let received = timeout(MESSAGE_MAX, self.read_message()).await;
        received.unwrap_or_else(|_| Err(outage("no answer in time")))
    }

    /// Reads the next message, which must answer the last request.
    async fn read_message(&mut self) -> Result<LdapMsg, Trouble> {
        loop {
            // The decoder drops the warning about the password's expiry, so it is read beforehand.
            if self.is_binding {
                self.password_time_left = expiry::in_response(&self.received);
            }
            if !self.received.is_empty()
                && let Some(message) = self.codec.decode(&mut self.received).map_err(outage)?
            {
                return if message.msgid == self.message_id {
                    Ok(message)
                } else {
                    Err(unexpected())
                };
            }

            let mut piece = [0; 2048];
            match self.stream.read(&mut piece).await.map_err(outage)? {
                0 => return Err(outage("the server has closed the connection")),
                count => self.received.extend_from_slice(&piece[..count]),
            }
        }
    }

    async fn send_bind(&mut self, name: &str, password: &str) -> Result<LdapResult, Trouble> {
        let cred = LdapBindCred::Simple(password.to_owned());
        let request = LdapBindRequest { version: 3, dn: name.to_owned(), cred };
        let policy = LdapControl::PasswordPolicyRequest { criticality: false };
        let controls = Vec::from_iter((!name.is_empty()).then_some(policy));
        self.send(LdapOp::BindRequest(request), controls).await?;
        match self.receive().await?.op {
            LdapOp::BindResponse(response) => Ok(response.res),
            _ => Err(unexpected()),
        }
    }

    /// Binds as the account for searches. A locked or disabled account is refused as a wrong password is: further
    /// attempts may prolong the lock.
    pub(super) async fn bind(&mut self, name: &str, password: &str) -> Result<Bind, Trouble> {
        Ok(match self.check(name, password).await? {
            Bind::Barred if !name.is_empty() && !password.is_empty() => Bind::Wrong,
            answer => answer,
        })
    }

    /// Binds as the entry `name`, to find out whether `password` is right.
    pub(super) async fn check(&mut self, name: &str, password: &str) -> Result<Bind, Trouble> {
        use LdapResultCode::{
            ConstraintViolation, InappropriateAuthentication, InvalidCredentials, Success,
            UnwillingToPerform,
        };
        // A server may answer these with success, and mean an anonymous login.
        if name.is_empty() || password.is_empty() {
            return Ok(Bind::Barred);
        }

        let answer = self.send_bind(name, password).await?;
        match answer.code {
            Success => Ok(Bind::Right),
            InvalidCredentials => Ok(Bind::Wrong),
            UnwillingToPerform if answer.message == RESTRICTED => {
                Err(outage("the server takes no binds now"))
            }
            InappropriateAuthentication | ConstraintViolation | UnwillingToPerform => {
                Ok(Bind::Barred)
            }
            code => Err(outage(format!("a bind has failed: {code:?}"))),
        }
    }

    /// Returns all entries below `search.base` that have the object class of `search` and meet all
    /// `conditions` that are not `None`. Each has its name attribute and `extra_attributes`.
    ///
    /// The entries are fetched in pages of `page_size`. More than [`GROUPS_MAX`] entries are an
    /// error.
    pub(super) async fn search(
        &mut self,
        search: &Search,
        page_size: i64,
        conditions: &[Option<&LdapFilter>],
        extra_attributes: &[&str],
    ) -> Result<Vec<LdapSearchResultEntry>, Trouble> {
        let attributes = extra_attributes.iter().copied().chain([search.name_attribute.as_str()]);
        let conditions = conditions.iter().copied().flatten().chain([&search.class]);
        let request = LdapSearchRequest {
            base: search.base.clone(),
            scope: search.scope.clone(),
            aliases: LdapDerefAliases::Never,
            sizelimit: 0,
            timelimit: 0,
            typesonly: false,
            filter: LdapFilter::And(conditions.cloned().collect()),
            attrs: attributes.map(str::to_owned).collect(),
        };

        let mut entries = Vec::new();
        let mut cookie = Vec::new();
        // The server's cookie says where the next page begins. An empty one ends the search.
        loop {
            let paging = LdapControl::SimplePagedResults { size: page_size, cookie };
            self.send(LdapOp::SearchRequest(request.clone()), vec![paging]).await?;
            cookie = self.read_page(&search.base, &mut entries).await?;
            if entries.len() > GROUPS_MAX {
                return Err(Trouble::Unusable(format!("more than {GROUPS_MAX} entries match")));
            }
            if cookie.is_empty() {
                return Ok(entries);
            }
        }
    }

    /// Adds one page of results to `entries`. Returns the cookie for the next page, which is empty
    /// after the last.
    async fn read_page(
        &mut self,
        base: &str,
        entries: &mut Vec<LdapSearchResultEntry>,
    ) -> Result<Vec<u8>, Trouble> {
        use LdapResultCode::{
            Busy, OperationsError, Other, Success, TimeLimitExceeded, Unavailable,
            UnwillingToPerform,
        };
        loop {
            let message = self.receive().await?;
            let code = match message.op {
                // There are too many entries, which the caller reports. The page is still read to
                // its end, so that the connection stays usable.
                LdapOp::SearchResultEntry(_) if entries.len() > GROUPS_MAX => continue,
                LdapOp::SearchResultEntry(entry) => {
                    entries.push(entry);
                    continue;
                }
                LdapOp::SearchResultReference(target) => {
                    // A referral to another server is not followed, so `was_referred` notes that
                    // entries may be missing. Referrals to the directory's system partitions are
                    // harmless.
                    let target = target.uris.concat().to_lowercase();
                    let is_harmless = SYSTEM_PARTS.iter().any(|part| target.contains(part));
                    if !is_harmless {
                        self.was_referred = true;
                    }
                    continue;
                }
                LdapOp::SearchResultDone(result) => result.code,
                _ => return Err(unexpected()),
            };

            let why = format!("the search below {base} has failed: {code:?}");
            let cookie = message.ctrl.into_iter().find_map(|control| match control {
                LdapControl::SimplePagedResults { cookie, .. } => Some(cookie),
                _ => None,
            });
            return match code {
                Success => Ok(cookie.unwrap_or_default()),
                // These are problems of one server, and say nothing about the user. After an
                // `Outage` the user's cached groups still count, whereas an `Unusable` answer makes
                // them void.
                Busy | Unavailable | Other | TimeLimitExceeded | OperationsError
                | UnwillingToPerform => Err(Trouble::Outage(why)),
                _ => Err(Trouble::Unusable(why)),
            };
        }
    }
}
