//! Reports the node's state to the service manager: whether it serves, stops or has failed, and that it is alive.
//!
//! The protocol is systemd's: datagrams with lines of `KEY=VALUE`, sent to the socket that `NOTIFY_SOCKET` names.
//! Without that variable nothing is sent. Sending never blocks: each keep-alive repeats the important state.

mod watchdog;

use std::cell::Cell;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::time::Duration;

use socket2::{Domain, SockAddr, Socket, Type};

pub(super) use watchdog::attend;

/// The longest interval between two keep-alives.
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// The shortest interval between two keep-alives. A watchdog that expects more is misconfigured.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// How much each keep-alive extends the timeout of a start or a stop: as long as the watchdog timeout in the systemd
/// units.
const MORE_TIME: Duration = Duration::from_secs(180);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Starting,
    Serving,
    Stopping,
}

/// Sends notifications to the service manager.
#[derive(Debug)]
pub(super) struct Notifier {
    /// The socket for sending, and the service manager's address. `None` for a node that was
    /// started without a service manager.
    manager: Option<(Socket, SockAddr)>,
    /// The time after which the service manager restarts a node that sends no keep-alive.
    watchdog: Option<Duration>,
    phase: Cell<Phase>,
}

impl Notifier {
    /// Creates the notifier from the environment variables of this process.
    pub(super) fn from_environment() -> Self {
        Self::new(|name| std::env::var_os(name), std::process::id())
    }

    /// Creates a notifier. `variable` looks up an environment variable.
    fn new(variable: impl Fn(&str) -> Option<OsString>, process_id: u32) -> Self {
        let manager = variable("NOTIFY_SOCKET").and_then(|name| match open(&name) {
            Ok(manager) => Some(manager),
            Err(error) => {
                tracing::warn!(name = %name.display(), %error, "cannot open the service manager's socket; no notifications are sent");
                None
            }
        });

        let number = |name: &str| variable(name)?.to_str()?.parse::<u64>().ok();
        // `WATCHDOG_PID` tells whether systemd's watchdog is meant for this process or for a parent process.
        let is_ours = number("WATCHDOG_PID").is_none_or(|id| id == u64::from(process_id));
        let watchdog =
            if is_ours { number("WATCHDOG_USEC").map(Duration::from_micros) } else { None };
        Self { manager, watchdog, phase: Cell::new(Phase::Starting) }
    }

    /// The interval between two keep-alives; none without a service manager.
    fn pause(&self) -> Option<Duration> {
        let pause = self.watchdog.map_or(PAUSE_MAX, |watchdog| watchdog / 3);
        self.manager.is_some().then(|| pause.clamp(PAUSE_MIN, PAUSE_MAX))
    }

    /// Notifies the service manager that the node is serving.
    pub(super) fn serving(&self, addresses: &[(String, std::net::SocketAddr)]) {
        self.phase.set(Phase::Serving);
        let addresses = addresses
            .iter()
            .map(|(name, address)| format!("{name} on {address}"))
            .collect::<Vec<_>>()
            .join(", ");
        self.send(&format!("READY=1\nSTATUS=Serves {addresses}"));
    }

    /// Notifies the service manager that the node is stopping.
    pub(super) fn stopping(&self) {
        self.phase.set(Phase::Stopping);
        self.send("STOPPING=1\nSTATUS=Hands over its work and closes its logs");
    }

    /// Notifies the service manager that the node is exiting with an error.
    pub(super) fn failed(&self, why: &str) {
        // Replaces line breaks, which would begin another `KEY=VALUE` line of the notification.
        self.send(&format!("STATUS={}", why.replace('\n', " ")));
    }

    /// Sends keep-alives for a node that has no actors yet, because its disk is empty. Never ends.
    pub(super) async fn unformatted(&self) {
        while let Some(pause) = self.pause() {
            self.alive("the first controllers, to format its disk");
            tokio::time::sleep(pause).await;
        }
        std::future::pending().await
    }

    /// Sends a keep-alive. During startup, `waits_for` says what the node is waiting for.
    fn alive(&self, waits_for: &str) {
        let more = format!("EXTEND_TIMEOUT_USEC={}", MORE_TIME.as_micros());
        match self.phase.get() {
            Phase::Starting => {
                self.send(&format!("WATCHDOG=1\n{more}\nSTATUS=Starts: waits for {waits_for}"));
            }
            Phase::Serving => self.send("READY=1\nWATCHDOG=1"),
            Phase::Stopping => self.send(&format!("STOPPING=1\nWATCHDOG=1\n{more}")),
        }
    }

    fn send(&self, message: &str) {
        let Some((socket, manager)) = &self.manager else { return };
        if let Err(error) = socket.send_to(message.as_bytes(), manager) {
            tracing::warn!(%error, message, "cannot notify the service manager");
        }
    }
}

/// Opens a socket for sending to the socket called `name`.
fn open(name: &OsStr) -> io::Result<(Socket, SockAddr)> {
    let address = match name.as_bytes() {
        [b'/', ..] => SockAddr::unix(name)?,
        // An abstract name, which has no file: a zero byte marks it.
        [b'@', rest @ ..] => SockAddr::unix(OsString::from_vec([b"\0", rest].concat()))?,
        _ => return Err(io::Error::new(io::ErrorKind::InvalidInput, "not a socket's name")),
    };
    let socket = Socket::new(Domain::UNIX, Type::DGRAM, None)?;
    socket.set_nonblocking(true)?;
    Ok((socket, address))
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    /// The messages that arrive at a socket of this name.
    fn messages(name: &str, path: &str, tell: impl FnOnce(&Notifier)) -> Vec<String> {
        let socket = Socket::new(Domain::UNIX, Type::DGRAM, None).expect("a socket");
        socket.bind(&SockAddr::unix(path).expect("a short name")).expect("it is free");
        let variable = |wanted: &str| (wanted == "NOTIFY_SOCKET").then(|| OsString::from(name));
        tell(&Notifier::new(variable, 1));
        socket.set_nonblocking(true).expect("set");
        let mut found = Vec::new();
        let mut buffer = [0; 500];
        while let Ok(length) = (&socket).read(&mut buffer) {
            found.push(String::from_utf8_lossy(&buffer[..length]).into_owned());
        }
        found
    }

    #[test]
    fn a_whole_run_sends_the_expected_messages() {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join("notify").display().to_string();
        let address = "127.0.0.1:9092".parse().expect("an address");
        let told = messages(&path, &path, |notifier| {
            notifier.alive("a leader");
            notifier.serving(&[("PLAINTEXT".to_owned(), address)]);
            notifier.alive("nothing");
            notifier.stopping();
            notifier.alive("nothing");
            notifier.failed("one\ntwo");
        });
        let expected = [
            "WATCHDOG=1\nEXTEND_TIMEOUT_USEC=180000000\nSTATUS=Starts: waits for a leader",
            "READY=1\nSTATUS=Serves PLAINTEXT on 127.0.0.1:9092",
            "READY=1\nWATCHDOG=1",
            "STOPPING=1\nSTATUS=Hands over its work and closes its logs",
            "STOPPING=1\nWATCHDOG=1\nEXTEND_TIMEOUT_USEC=180000000",
            "STATUS=one two",
        ];
        assert_eq!(told, expected);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn abstract_sockets_are_supported() {
        let name = format!("vltava-notify-{}", std::process::id());
        let told = messages(&format!("@{name}"), &format!("\0{name}"), |one| one.failed("x"));
        assert_eq!(told, ["STATUS=x"]);
    }

    #[test]
    fn keep_alives_follow_the_watchdog_timeout() {
        let pause = |socket: &'static str, watchdog: &'static str, id: &'static str| {
            let variable = move |name: &str| match name {
                "NOTIFY_SOCKET" => Some(OsString::from(socket)),
                "WATCHDOG_USEC" => Some(OsString::from(watchdog)),
                _ => Some(OsString::from(id)),
            };
            Notifier::new(variable, 7).pause().map(|pause| pause.as_millis())
        };
        assert_eq!(pause("/s", "3000000", "7"), Some(1_000));
        assert_eq!(pause("/s", "180000000", "7"), Some(10_000));
        assert_eq!(pause("/s", "0", "7"), Some(10));
        assert_eq!(pause("/s", "soon", "7"), Some(10_000), "there is no watchdog");
        assert_eq!(pause("/s", "3000000", "8"), Some(10_000), "it watches another process");
        assert_eq!(pause("vsock:2:1", "3000000", "7"), None, "it cannot be reached");
        assert_eq!(Notifier::new(|_| None, 7).pause(), None);
    }
}
