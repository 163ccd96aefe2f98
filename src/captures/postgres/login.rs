//! Opens a connection to PostgreSQL: the socket, TLS, the login, and the settings of the session.

use std::time::Duration;

use md5::{Digest, Md5};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::connection::{Connection, Incoming, Outgoing, silence};
use super::literal;
use super::scram::Scram;
use super::wire::{self, Fields, MESSAGE_BYTES_MAX};
use crate::failure::{Failure, Result};
use crate::settings::database::{ChannelBinding, Database, Tls};
use vltava_network::tls;
use vltava_network::transport::{Buffers, Stream, Transport};
use vltava_protocol::encoding::hex;
use vltava_protocol::types::{Uuid, host_port};
use vltava_runtime::blocking::spawn_blocking;

/// The time for the connection, the handshake of TLS and the login together.
const LOGIN_MAX: Duration = Duration::from_secs(10);
/// The limit of a message before the login has succeeded.
const LOGIN_BYTES_MAX: usize = 16 << 10;
/// The first message has one of these two numbers.
const PROTOCOL_VERSION: u32 = 3 << 16;
const TLS_REQUEST: u32 = 80_877_103;

/// The settings of every session. They override those of the database and of the user, on which the
/// texts of values would otherwise depend.
const SESSION: [(&str, &str); 14] = [
    ("client_encoding", "UTF8"),
    ("DateStyle", "ISO, YMD"),
    ("IntervalStyle", "iso_8601"),
    ("TimeZone", "UTC"),
    ("bytea_output", "hex"),
    ("extra_float_digits", "3"),
    ("lc_monetary", "C"),
    ("standard_conforming_strings", "on"),
    // Row security would hide rows from a snapshot in silence. This makes it an error.
    ("row_security", "off"),
    // Compiling a query of the catalog would take far longer than running it.
    ("jit", "off"),
    ("statement_timeout", "0"),
    ("idle_in_transaction_session_timeout", "0"),
    // A snapshot writes its marks to the log, and they need not wait for a standby.
    ("default_transaction_read_only", "off"),
    ("synchronous_commit", "local"),
];

/// Further settings, which not each version of PostgreSQL has.
const WHERE_KNOWN: [(&str, &str); 5] = [
    ("idle_session_timeout", "0"),
    ("transaction_timeout", "0"),
    // Within a transaction of which it sends nothing, the server answers after half of this time.
    ("wal_sender_timeout", "60s"),
    ("quote_all_identifiers", "off"),
    ("exit_on_error", "off"),
];

/// What a connection is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Queries,
    Replication,
}

/// Connects and logs in. The database shows the connection under the name `application`.
pub(crate) async fn open(
    database: &Database,
    purpose: Purpose,
    application: &str,
) -> Result<Connection> {
    let opening = async {
        let stream = connect(database).await?;
        let certificate =
            stream.peer_certificates().and_then(|chain| Some(chain.first()?.to_vec()));
        let (reader, writer) = stream.into_split();
        let incoming = Incoming::new(reader, LOGIN_BYTES_MAX);
        let mut connection = Connection { incoming, outgoing: Outgoing(writer) };

        connection.outgoing.send(None, &startup(database, purpose, application)).await?;
        log_in(&mut connection, database, certificate.as_deref()).await?;
        connection.query(&set_session(purpose)).await?;
        connection.incoming.bytes_max = MESSAGE_BYTES_MAX;
        Ok(connection)
    };
    timeout(LOGIN_MAX, opening).await.map_err(|_| silence())?
}

/// Opens the socket, and agrees on TLS.
async fn connect(database: &Database) -> Result<Stream> {
    let address = host_port(&database.host, database.port);
    let (mut stream, attempt) = Transport::Tcp.connect(&address, Buffers::default()).await?;
    attempt.answered();
    if database.tls == Tls::Off {
        return Ok(stream);
    }

    // Only one byte is read, so nothing that was sent in clear can pass for a part of the session.
    stream.write_all(&wire::frame(None, &TLS_REQUEST.to_be_bytes())).await?;
    match stream.read_u8().await? {
        b'S' => secure(stream, database).await,
        b'N' if database.tls == Tls::IfOffered => Ok(stream),
        b'N' => Err(Failure::Refused(
            "the database offers no TLS. Turn it on there, or set database.sslmode=disable"
                .to_owned(),
        )),
        _ => Err(Failure::protocol("a first answer that is not PostgreSQL's")),
    }
}

/// Makes the handshake of TLS. The server's certificate is always verified.
async fn secure(stream: Stream, database: &Database) -> Result<Stream> {
    let settings = database.tls_settings();
    let load = move || tls::Client::load(&|key| settings.get(key).cloned());
    let loaded = spawn_blocking(load).await.unwrap_or_else(|error| Err(error.to_string()));
    let client = loaded.map_err(|why| {
        let hint = if database.has_authorities_on_brokers() {
            ". A file of authorities with more than 16 KiB must be on each broker, under this path"
        } else {
            ""
        };
        Failure::Refused(format!("the certificates of database.ssl… cannot be used: {why}{hint}"))
    })?;

    let name = client.server_name(&database.host).map_err(Failure::Refused)?;
    stream.connect_tls(client.config(), name).await.map_err(|error| {
        Failure::Refused(format!(
            "TLS with the database has failed: {}. database.sslrootcert names the authority to trust",
            tls::explain(&error)
        ))
    })
}

fn lock_timeout(purpose: Purpose) -> (&'static str, &'static str) {
    match purpose {
        // The stream stands still during a query, so a query must not wait long for a lock.
        Purpose::Queries => ("lock_timeout", "1000"),
        // The creation of a slot waits for the locks of running transactions.
        Purpose::Replication => ("lock_timeout", "0"),
    }
}

/// The statement that gives a session its settings. A proxy may have dropped those of the first message.
fn set_session(purpose: Purpose) -> String {
    let settings = SESSION.into_iter().chain(WHERE_KNOWN).chain([lock_timeout(purpose)]);
    let rows = settings.map(|(name, value)| format!("({}, {})", literal(name), literal(value)));
    format!(
        "SELECT set_config(name, wanted, false) FROM (VALUES {}) settings (name, wanted)
         WHERE current_setting(name, true) IS NOT NULL",
        Vec::from_iter(rows).join(", ")
    )
}

/// The body of the first message. It has the settings too, so that a pooler refuses the connection: that
/// would lose them whenever it gives the capture another session.
fn startup(database: &Database, purpose: Purpose, application: &str) -> Vec<u8> {
    let mut parameters = vec![
        ("user", database.user.as_str()),
        ("database", database.name.as_str()),
        ("application_name", application),
    ];
    parameters.extend(SESSION);
    parameters
        .push(("replication", if purpose == Purpose::Replication { "database" } else { "false" }));

    let mut body = PROTOCOL_VERSION.to_be_bytes().to_vec();
    for (name, value) in parameters {
        body.extend([name.as_bytes(), &[0], value.as_bytes(), &[0]].concat());
    }
    body.push(0);
    body
}

/// Answers the server's requests for a password, and waits until it is ready. `certificate` is the
/// server's, if the connection has TLS.
async fn log_in(
    connection: &mut Connection,
    database: &Database,
    certificate: Option<&[u8]>,
) -> Result<()> {
    const ACCEPTED: u32 = 0;
    const CLEAR_PASSWORD: u32 = 3;
    const MD5_PASSWORD: u32 = 5;
    const SASL: u32 = 10;

    let mut lacks_binding = database.channel_binding == ChannelBinding::Required;
    loop {
        let (method, request) = next_request(connection).await?;
        if lacks_binding && method != SASL {
            return Err(without_binding());
        }
        let answer = match method {
            ACCEPTED => break,
            SASL => {
                scram(connection, database, &request.0, certificate).await?;
                lacks_binding = false;
                continue;
            }
            CLEAR_PASSWORD if certificate.is_some() => database.password()?.to_owned(),
            CLEAR_PASSWORD => {
                let why = "the database asks for the password in clear, which needs TLS";
                return Err(Failure::Refused(why.to_owned()));
            }
            MD5_PASSWORD => {
                let stored = hex(&Md5::digest([database.password()?, &database.user].concat()));
                format!("md5{}", hex(&Md5::digest([stored.as_bytes(), &request.0].concat())))
            }
            _ => {
                let why = "the database asks for another login than by a password or a certificate";
                return Err(Failure::Refused(why.to_owned()));
            }
        };
        connection.outgoing.send(Some(b'p'), &[answer.as_bytes(), &[0]].concat()).await?;
    }

    loop {
        let mut message = connection.incoming.next().await?;
        match message.kind {
            b'Z' => return Ok(()),
            b'E' => return Err(message.fields.failure()),
            _ => {}
        }
    }
}

/// The next message of the login: the number of its step, and the rest.
async fn next_request(connection: &mut Connection) -> Result<(u32, Fields)> {
    let mut message = connection.incoming.next().await?;
    match message.kind {
        b'R' => Ok((message.fields.int()?, message.fields)),
        b'E' => Err(message.fields.failure()),
        _ => Err(Failure::protocol("a first answer that is not PostgreSQL's")),
    }
}

fn without_binding() -> Failure {
    let why = "database.channel_binding is require, and the database offers no login with SCRAM that \
               is bound to its certificate";
    Failure::Refused(why.to_owned())
}

/// Logs in with SCRAM, in which the server also proves that it knows the password.
async fn scram(
    connection: &mut Connection,
    database: &Database,
    offered: &[u8],
    certificate: Option<&[u8]>,
) -> Result<()> {
    const CHALLENGE: u32 = 11;
    const PROOF: u32 = 12;
    let unproven = || {
        let why =
            "the login with SCRAM has failed: the server has not proved that it knows the password";
        Failure::Refused(why.to_owned())
    };

    let password = database.password()?;
    let certificate = certificate.filter(|_| database.channel_binding != ChannelBinding::Off);
    let nonce = hex(Uuid::random().as_bytes());
    let exchange = Scram::new(offered, certificate.and_then(tls::end_point_hash), nonce);
    if database.channel_binding == ChannelBinding::Required && !exchange.is_bound() {
        return Err(without_binding());
    }

    connection.outgoing.send(Some(b'p'), &exchange.first()).await?;
    let (CHALLENGE, challenge) = next_request(connection).await? else { return Err(unproven()) };
    let (answer, expected_proof) = exchange.answer(&challenge.0, password).ok_or_else(unproven)?;

    connection.outgoing.send(Some(b'p'), answer.as_bytes()).await?;
    match next_request(connection).await? {
        (PROOF, proof) if proof.0.starts_with(expected_proof.as_bytes()) => Ok(()),
        _ => Err(unproven()),
    }
}
