//! Tickets of a client, and the files that `kinit` keeps them in (ticket caches of the type FILE).

use std::path::Path;

use super::crypto::{Encryption, Key};
use super::principal::Principal;
use crate::fields::Fields;
use vltava_protocol::types::Millis;

/// The size limit of a ticket cache.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// A ticket, with the session key and the times that its client knows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Credential {
    pub(super) client: Principal,
    pub(super) server: Principal,
    pub(super) key: Key,
    /// The ticket as the KDC made it.
    pub(super) ticket: Vec<u8>,
    pub(super) starts_at_ms: Millis,
    pub(super) ends_at_ms: Millis,
    /// The time until which the ticket can be renewed, if it is renewable.
    pub(super) renewable_until_ms: Option<Millis>,
}

impl Credential {
    /// The realm that this ticket grants tickets for, if it is a ticket-granting ticket.
    pub(super) fn granting_realm(&self) -> Option<&str> {
        match &self.server.parts[..] {
            [service, realm] if service == "krbtgt" => Some(realm),
            _ => None,
        }
    }
}

/// Reads the ticket-granting ticket of the user's own realm from a ticket cache.
pub(super) fn read_cache(path: &Path) -> Result<Credential, String> {
    let failed =
        |cause: String| format!("cannot read the ticket cache {}: {cause}", path.display());
    let (_, bytes) =
        super::read_file(path, FILE_BYTES_MAX).map_err(|error| failed(error.to_string()))?;
    parse_cache(&bytes).map_err(failed)
}

/// Finds the ticket-granting ticket of the user's own realm in the contents of a ticket cache.
pub(super) fn parse_cache(bytes: &[u8]) -> Result<Credential, String> {
    let mut rest = Fields(bytes);
    const DAMAGED: &str = "it is damaged";
    match rest.take(2).unwrap_or_default() {
        [5, 4] => {
            // Skips the cache file's header, which holds the KDC's clock offset.
            rest.counted16().ok_or(DAMAGED)?;
        }
        [5, 3] => {}
        _ => return Err("it is not a ticket cache of version 3 or 4".to_owned()),
    }

    let user = rest.principal().ok_or(DAMAGED)?;
    let granting = Principal::ticket_granting(&user.realm, &user.realm);
    while !rest.0.is_empty() {
        let is_version_3 = bytes[1] == 3;
        let (server, credential) = rest.credential(is_version_3).ok_or(DAMAGED)?;
        if server == granting {
            return credential;
        }
    }
    Err(format!("it has no ticket for {granting}"))
}

/// The fields of a ticket cache.
impl Fields<'_> {
    fn text(&mut self) -> Option<String> {
        String::from_utf8(self.counted32()?.to_vec()).ok()
    }

    fn time(&mut self) -> Option<Millis> {
        Some(Millis::from(self.number32()?) * 1000)
    }

    fn principal(&mut self) -> Option<Principal> {
        let _kind = self.number32()?;
        let count = self.number32()?;
        let realm = self.text()?;
        let mut parts = Vec::new();
        for _ in 0..count {
            parts.push(self.text()?);
        }
        Some(Principal { parts, realm })
    }

    /// Reads the next entry of a ticket cache, and returns the server's name and the ticket for it.
    ///
    /// The ticket is an error if its key has an unsupported type. `None` means that the entry is cut off
    /// or malformed. `has_type_twice` is set for version 3 of the format, which repeats each key's type.
    fn credential(
        &mut self,
        has_type_twice: bool,
    ) -> Option<(Principal, Result<Credential, String>)> {
        let client = self.principal()?;
        let server = self.principal()?;
        let encryption = self.number16()?;
        if has_type_twice {
            self.number16()?;
        }
        let key = self.counted32()?;

        let authenticated_at_ms = self.time()?;
        let starts_at_ms = self.time()?;
        let ends_at_ms = self.time()?;
        let renewable_until_ms = self.time()?;
        // Skips the user-to-user marker and the ticket flags.
        self.take(5)?;
        // Skips two lists, the addresses and the authorization data. Each item is a type and bytes.
        for _ in 0..2 {
            for _ in 0..self.number32()? {
                self.number16()?;
                self.counted32()?;
            }
        }

        let ticket = self.counted32()?.to_vec();
        let _second_ticket = self.counted32()?;

        let key = Encryption::from_number(encryption.into())
            .and_then(|encryption| Key::new(encryption, key));
        let credential = key.map(|key| Credential {
            client,
            server: server.clone(),
            key,
            ticket,
            starts_at_ms: if starts_at_ms == 0 { authenticated_at_ms } else { starts_at_ms },
            ends_at_ms,
            renewable_until_ms: (renewable_until_ms > ends_at_ms).then_some(renewable_until_ms),
        });
        Some((server, credential))
    }
}
