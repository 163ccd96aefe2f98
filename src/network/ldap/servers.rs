//! Chooses the server for a question, and knows whether all are away.

use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

use super::Trouble;
use super::connection::Connection;
use super::settings::Settings;

/// The state of the directory's servers.
#[derive(Default)]
pub(super) struct Servers {
    /// The server that answered last.
    preferred: AtomicUsize,
    /// The errors of the last attempt, if it reached no server.
    outage: Mutex<Option<String>>,
}

/// The attempts for one question: each server gets one.
pub(super) struct Attempts<'a> {
    servers: &'a Servers,
    settings: &'a Settings,
    first: usize,
    tried: usize,
    has_connected: bool,
    /// The caller adds the errors of the connections that it gets.
    pub(super) errors: Vec<String>,
}

impl Servers {
    /// Fails if no server could be reached lately. Logins then do not wait: the background finds the way back.
    pub(super) fn check(&self) -> Result<(), Trouble> {
        self.outage.lock().clone().map_or(Ok(()), |why| Err(Trouble::Outage(why)))
    }

    pub(super) fn attempts<'a>(&'a self, settings: &'a Settings) -> Attempts<'a> {
        let first = self.preferred.load(Ordering::Relaxed);
        Attempts { servers: self, settings, first, tried: 0, has_connected: false, errors: vec![] }
    }
}

impl Attempts<'_> {
    /// Connects to the next server that answers.
    pub(super) async fn connect(&mut self) -> Result<Connection, Trouble> {
        let all = &self.settings.servers;
        while self.tried < all.len() {
            let at = (self.first + self.tried) % all.len();
            self.tried += 1;
            // Set before the attempt: a question that runs out of time leaves the next one a start further on.
            self.servers.preferred.store(at, Ordering::Relaxed);
            let server = &all[at];
            match Connection::open(self.settings, server).await {
                Ok(connection) => {
                    self.has_connected = true;
                    if self.servers.outage.lock().take().is_some() {
                        tracing::info!("the directory answers again");
                    }
                    return Ok(connection);
                }
                Err(why) => {
                    self.errors.push(format!("{}:{}: {}", server.host, server.port, why.text()));
                }
            }
        }
        let why = self.errors.join("; ");
        if !self.has_connected && self.servers.outage.lock().replace(why.clone()).is_none() {
            tracing::warn!(why, "the directory does not answer; its last answers still count");
        }
        Err(Trouble::Outage(why))
    }
}
