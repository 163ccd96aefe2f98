//! Finds the quota of a client: the first that is set of Kafka's eight levels.
//!
//! User and client id; user and default client id; user; default user and client id; default user and default client
//! id; default user; client id; default client id.
//!
//! The maps share their unchanged parts with their clones, so a change costs the same however many quotas exist.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use imbl::HashMap;

use crate::{Client, Kind, keys};
use vltava_metadata::quotas::{ClientQuotasImage, QuotaEntity};

/// The quota of a client, and the clients that share it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Quota<'a> {
    /// The user whose usage is added up; empty for all users.
    pub(super) user: &'a str,
    /// The client id whose usage is added up; empty for all client ids.
    pub(super) client_id: &'a str,
    /// The limit, per second; none if no quota applies.
    pub(super) limit: Option<f64>,
    /// Whether the quota is a user's, or is set for this very client id or address. No client can invent such names.
    pub(super) is_explicit: bool,
}

#[derive(Clone, Debug)]
pub(super) struct AddressQuota {
    ip: String,
    is_explicit: bool,
    pub(super) limit: Option<f64>,
}

impl AddressQuota {
    /// This quota in the form that sensors are found by, with the address as the client id.
    pub(super) fn as_quota(&self) -> Quota<'_> {
        Quota { user: "", client_id: &self.ip, limit: self.limit, is_explicit: self.is_explicit }
    }
}

/// Quotas by client id, with a default.
#[derive(Clone, Debug, Default)]
struct Clients {
    /// The limits of named client ids; per second, like all limits here.
    named: HashMap<String, f64>,
    default: Option<f64>,
}

impl Clients {
    /// The quota of `client_id`, which is measured together with `user`. An empty client id has
    /// none.
    fn find<'a>(&self, user: &'a str, client_id: &'a str) -> Option<Quota<'a>> {
        if client_id.is_empty() {
            return None;
        }

        let named = self.named.get(client_id).copied();
        let limit = named.or(self.default)?;
        Some(Quota { user, client_id, limit: Some(limit), is_explicit: named.is_some() })
    }

    /// Sets or removes the limit of the client id `name`, or the default one. Returns the former limit.
    fn set(&mut self, name: Option<&String>, limit: Option<f64>) -> Option<f64> {
        match (name, limit) {
            (Some(name), Some(limit)) => self.named.insert(name.clone(), limit),
            (Some(name), None) => self.named.remove(name),
            (None, _) => std::mem::replace(&mut self.default, limit),
        }
    }
}

/// The quotas of one user, or of the default user.
#[derive(Clone, Debug, Default)]
struct User {
    /// The user's limit for any client id.
    any_client: Option<f64>,
    clients: Clients,
}

impl User {
    /// Like [`Clients::set`]. Without a `client` it sets the limit for any client id.
    fn set(&mut self, client: Option<&Option<String>>, limit: Option<f64>) -> Option<f64> {
        match client {
            Some(client) => self.clients.set(client.as_ref(), limit),
            None => std::mem::replace(&mut self.any_client, limit),
        }
    }

    fn is_empty(&self) -> bool {
        self.any_client.is_none() && self.clients.default.is_none() && self.clients.named.is_empty()
    }
}

/// All quotas of one [`Kind`].
#[derive(Clone, Debug, Default)]
struct KindLimits {
    users: HashMap<String, User>,
    default_user: User,
    /// The quotas for client ids, whatever the user.
    clients: Clients,
    /// How many quotas there are for users, for users with client ids, and for client ids.
    levels: [usize; 3],
}

impl KindLimits {
    /// Sets or removes the limit of an entity: a user, a client id, or both. A part without a name
    /// is the default.
    fn set(&mut self, entity: &QuotaEntity, limit: Option<f64>) {
        let client = entity.get(keys::CLIENT_ID);
        let level_of_user = usize::from(client.is_some());
        let (level, former) = match (entity.get(keys::USER), client) {
            (None, None) => return,
            (None, Some(client)) => (2, self.clients.set(client.as_ref(), limit)),
            (Some(None), _) => (level_of_user, self.default_user.set(client, limit)),
            (Some(Some(name)), _) => {
                let mut user = self.users.remove(name).unwrap_or_default();
                let former = user.set(client, limit);
                if !user.is_empty() {
                    self.users.insert(name.clone(), user);
                }
                (level_of_user, former)
            }
        };
        self.levels[level] += usize::from(limit.is_some());
        self.levels[level] -= usize::from(former.is_some());
    }

    /// The first quota that is set for `client`, in the order of the module's header.
    fn find<'a>(&self, client: Client<'a>) -> Quota<'a> {
        let Client { user, client_id } = client;
        for level in self.users.get(user).into_iter().chain([&self.default_user]) {
            if let Some(quota) = level.clients.find(user, client_id) {
                return quota;
            }
            if let Some(limit) = level.any_client {
                return Quota { user, client_id: "", limit: Some(limit), is_explicit: true };
            }
        }
        if let Some(quota) = self.clients.find("", client_id) {
            return quota;
        }

        // No quota applies to this client. The quota levels in use decide how its usage is grouped in metrics.
        match self.levels.map(|count| count > 0) {
            [true, false, false] => Quota { user, client_id: "", limit: None, is_explicit: false },
            [false, true, false] => Quota { user, client_id, limit: None, is_explicit: false },
            _ => Quota { user: "", client_id, limit: None, is_explicit: false },
        }
    }
}

/// Limits that all clients of a broker share, in the place of the quotas of users and client ids.
#[derive(Debug, Default)]
pub struct SharedLimits {
    /// The limits of [`Kind::Produce`], [`Kind::Fetch`] and [`Kind::Request`].
    pub limits: [Option<f64>; 3],
    /// The users without limits.
    pub excluded: Vec<String>,
}

impl SharedLimits {
    fn limit(&self, kind: Kind) -> Option<f64> {
        // A limit of 0 would make a client wait for ever.
        self.limits.get(kind as usize).copied().flatten().map(|limit| limit.max(1.0))
    }

    pub(super) fn excludes(&self, client: Client<'_>) -> bool {
        self.excluded.iter().any(|user| user == client.user)
    }
}

/// All quotas of a node, arranged for look-ups.
#[derive(Clone, Debug, Default)]
pub(super) struct Limits {
    /// If set, these replace the quotas of `kinds`.
    pub(super) shared: Option<Arc<SharedLimits>>,
    kinds: [KindLimits; 4],
    /// The limits of each address, by its spelling in the metadata. The last spelling counts.
    addresses: HashMap<IpAddr, BTreeMap<String, f64>>,
    default_address: Option<f64>,
    /// The quotas from which the other fields were made.
    image: ClientQuotasImage,
}

impl Limits {
    /// Changes the limits to those of `image`.
    pub(super) fn update(&mut self, image: &ClientQuotasImage) {
        let before = std::mem::replace(&mut self.image, image.clone());
        for entity in before.differing(image) {
            let quotas = image.get(entity);
            // Kafka accepts NaN, and may have written this metadata.
            let limit = |key| quotas?.get(key).copied().filter(|limit: &f64| !limit.is_nan());
            if let Some(ip) = entity.get(keys::IP) {
                self.set_address(ip.as_deref(), limit(keys::CONNECTION_CREATION_RATE));
                continue;
            }

            for kind in Kind::ALL {
                self.kinds[kind as usize].set(entity, limit(kind.key()));
            }
        }
    }

    /// Sets or removes the connection rate of the address `spelling`, or the default one.
    fn set_address(&mut self, spelling: Option<&str>, limit: Option<f64>) {
        let Some(spelling) = spelling else {
            self.default_address = limit;
            return;
        };
        // A quota for a host name applies to no client, because names are not resolved.
        let Ok(ip) = spelling.parse::<IpAddr>() else { return };

        let mut limits = self.addresses.remove(&ip.to_canonical()).unwrap_or_default();
        match limit {
            Some(limit) => limits.insert(spelling.to_owned(), limit),
            None => limits.remove(spelling),
        };
        if !limits.is_empty() {
            self.addresses.insert(ip.to_canonical(), limits);
        }
    }

    /// Whether any quota of this kind is set.
    pub(super) fn has(&self, kind: Kind) -> bool {
        match &self.shared {
            Some(shared) => shared.limit(kind).is_some(),
            None => self.kinds[kind as usize].levels != [0; 3],
        }
    }

    pub(super) fn has_addresses(&self) -> bool {
        self.default_address.is_some() || !self.addresses.is_empty()
    }

    pub(super) fn find<'a>(&self, kind: Kind, client: Client<'a>) -> Quota<'a> {
        match &self.shared {
            Some(shared) if shared.excludes(client) => {
                Quota { user: client.user, client_id: "", limit: None, is_explicit: false }
            }
            Some(shared) => {
                Quota { user: "", client_id: "", limit: shared.limit(kind), is_explicit: true }
            }
            None => self.kinds[kind as usize].find(client),
        }
    }

    pub(super) fn find_address(&self, ip: IpAddr) -> AddressQuota {
        let own = self.addresses.get(&ip).and_then(|limits| limits.values().next_back()).copied();
        let limit = own.or(self.default_address);
        AddressQuota { ip: ip.to_string(), is_explicit: own.is_some(), limit }
    }
}
