//! Sends requests to the KDCs of a realm: by UDP if the request is short, as most are, and by TCP otherwise.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

use super::kdc_messages::Refusal;
use crate::dial;
use vltava_protocol::types::split_authority;

const PORT: u16 = 88;
/// Longer requests go by TCP: a datagram of this length passes every network in one piece.
const DATAGRAM_MAX: usize = 1_400;
const REPLY_MAX: u32 = 1 << 20;
/// The time for the answer to a datagram. It is sent twice, because it may get lost.
const DATAGRAM_TIMEOUT: Duration = Duration::from_secs(1);
const TCP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for one KDC before the next is asked in parallel.
const LEAD: Duration = Duration::from_secs(1);

/// Asks the KDCs until one answers. One that was silent is asked last, because a login has little time.
pub(super) async fn ask(realm: &str, kdcs: &[String], request: &[u8]) -> Result<Vec<u8>, String> {
    let names: Vec<&str> = kdcs.iter().map(String::as_str).collect();
    let errors = match dial::first(names, LEAD, &|kdc| Box::pin(ask_host(kdc, request))).await {
        Ok((reply, attempt)) => {
            attempt.answered();
            return Ok(reply);
        }
        Err(errors) => errors,
    };
    if errors.is_empty() {
        return Err(format!(
            "krb5.conf names no kdc for the realm {realm}: add one in its section [realms]"
        ));
    }
    let causes: Vec<_> = errors.iter().map(|(kdc, error)| format!("{kdc}: {error}")).collect();
    Err(format!("no KDC of the realm {realm} answers ({})", causes.join("; ")))
}

/// Asks all addresses of one host name. A domain's name resolves to all of its domain controllers.
async fn ask_host(kdc: &str, request: &[u8]) -> io::Result<Vec<u8>> {
    let addresses = timeout(TCP_TIMEOUT, dial::addresses(address(kdc))).await??;
    let asked =
        dial::first(addresses, LEAD, &|address| Box::pin(ask_address(address, request))).await;
    let (reply, attempt) = asked.map_err(dial::main_error)?;
    attempt.answered();
    Ok(reply)
}

/// Asks one KDC: by UDP if the request is short, and by TCP if it is long or UDP brings no answer.
async fn ask_address(kdc: SocketAddr, request: &[u8]) -> io::Result<Vec<u8>> {
    if request.len() <= DATAGRAM_MAX {
        for _ in 0..2 {
            match timeout(DATAGRAM_TIMEOUT, by_udp(kdc, request)).await {
                Ok(Ok(reply)) if needs_tcp(&reply) => break,
                Ok(Ok(reply)) => return Ok(reply),
                // Nothing listens on UDP, but the KDC may listen on TCP.
                Ok(Err(_)) => break,
                Err(_) => {}
            }
        }
    }

    timeout(TCP_TIMEOUT, by_tcp(kdc, request))
        .await
        .unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, "no answer in time")))
}

/// Whether the KDC says that its answer does not fit into a datagram.
fn needs_tcp(reply: &[u8]) -> bool {
    Refusal::read(reply).is_some_and(|refusal| refusal.code == Refusal::TOO_LONG)
}

/// The host and the port of `host`, `host:port` or `[address]:port`. Java's protocol prefix is dropped.
fn address(kdc: &str) -> (&str, u16) {
    let kdc = kdc.strip_prefix("tcp/").or_else(|| kdc.strip_prefix("udp/")).unwrap_or(kdc);
    let (host, port) = split_authority(kdc);
    (host, port.and_then(|port| port.parse().ok()).unwrap_or(PORT))
}

async fn by_udp(address: SocketAddr, request: &[u8]) -> io::Result<Vec<u8>> {
    let socket = UdpSocket::bind(if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).await?;
    socket.connect(address).await?;
    socket.send(request).await?;
    let mut reply = vec![0; 1 << 16];
    let length = socket.recv(&mut reply).await?;
    reply.truncate(length);
    Ok(reply)
}

async fn by_tcp(address: SocketAddr, request: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(address).await?;
    let length = u32::try_from(request.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), request].concat()).await?;

    let length = stream.read_u32().await?;
    if length > REPLY_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the answer is too long"));
    }
    let mut reply = Vec::new();
    stream.take(length.into()).read_to_end(&mut reply).await?;
    if reply.len() as u64 == u64::from(length) {
        Ok(reply)
    } else {
        Err(io::ErrorKind::UnexpectedEof.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_silent_kdc_holds_up_only_the_first_request() {
        let silent = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
        let live = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
        let kdcs = [&silent, &live].map(|kdc| kdc.local_addr().expect("it is bound").to_string());
        for request in [b"1", b"2"] {
            let answering = async {
                let (_, client) = live.recv_from(&mut [0; 8]).await.expect("a request");
                live.send_to(b"ticket", client).await.expect("the client waits");
            };
            let (reply, ()) = tokio::join!(ask("R", &kdcs, request), answering);
            assert_eq!(reply, Ok(b"ticket".to_vec()));
        }
        let mut request = [0];
        silent.recv(&mut request).await.expect("it was asked first");
        while silent.try_recv(&mut request).is_ok() {}
        assert_eq!(&request, b"1");
    }

    #[test]
    fn addresses_have_ports() {
        for (kdc, expected) in [
            ("kdc.a", ("kdc.a", 88)),
            ("kdc.a:750", ("kdc.a", 750)),
            ("tcp/kdc.a:750", ("kdc.a", 750)),
            ("[::1]:750", ("::1", 750)),
            ("::1", ("::1", 88)),
        ] {
            assert_eq!(address(kdc), expected);
        }
    }
}
