//! SCRAM credentials and delegation tokens, as data. Decisions about them are in `security`.
//!
//! Secrets stay out of the log: these types do not print them.

use std::sync::Arc;

use imbl::OrdMap;

use vltava_protocol::extensions::tag;
use vltava_protocol::types::{Millis, ScramCredential};
use vltava_protocol::wire::codec::UnknownTags;
use vltava_protocol::wire::stored::metadata::DelegationTokenRecord;

/// Every SCRAM credential, by the mechanism's number and the user's name.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ScramImage {
    mechanisms: OrdMap<i8, Users>,
}

/// The credentials of one mechanism, by the user's name.
type Users = OrdMap<Arc<str>, (Arc<ScramCredential>, Tenure)>;

/// Stands for the time from a credential's creation to its deletion, across changes of the password.
/// It exists only in memory, and makes no difference to whether two images are equal.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Tenure(Arc<()>);

impl Tenure {
    /// Whether the credential was never deleted between this look at it and the `other`.
    pub fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl ScramImage {
    /// The credential of `user` for `mechanism`.
    pub fn get(&self, mechanism: i8, user: &str) -> Option<&Arc<ScramCredential>> {
        self.mechanisms.get(&mechanism)?.get(user).map(|(credential, _)| credential)
    }

    /// The tenure of that credential.
    pub fn tenure(&self, mechanism: i8, user: &str) -> Option<&Tenure> {
        self.mechanisms.get(&mechanism)?.get(user).map(|(_, tenure)| tenure)
    }

    /// The number of mechanisms for which `user` has a credential.
    pub fn count_for(&self, user: &str) -> usize {
        self.mechanisms.values().filter(|users| users.contains_key(user)).count()
    }

    /// Whether there are no credentials.
    pub fn is_empty(&self) -> bool {
        self.mechanisms.is_empty()
    }

    /// Every credential, by mechanism and user.
    pub fn iter(&self) -> impl Iterator<Item = (i8, &Arc<str>, &Arc<ScramCredential>)> {
        self.mechanisms.iter().flat_map(|(&mechanism, users)| {
            users.iter().map(move |(user, (c, _))| (mechanism, user, c))
        })
    }

    /// Sets the credential of a user for a mechanism.
    pub(crate) fn insert(&mut self, mechanism: i8, user: &str, credential: ScramCredential) {
        let tenure = self.tenure(mechanism, user).cloned().unwrap_or_default();
        let users = self.mechanisms.entry(mechanism).or_default();
        users.insert(user.into(), (Arc::new(credential), tenure));
    }

    /// Removes the credential of a user. Returns whether there was one.
    pub(crate) fn remove(&mut self, mechanism: i8, user: &str) -> bool {
        let Some(users) = self.mechanisms.get_mut(&mechanism) else { return false };
        let removed = users.remove(user).is_some();
        if users.is_empty() {
            self.mechanisms.remove(&mechanism);
        }
        removed
    }
}

/// The place that had a user when a delegation token was created.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum UserSource {
    /// None that a broker can ask, such as an identity provider. Or the creator did not record it.
    #[default]
    Unknown = 0,
    /// The SCRAM credentials.
    Scram = 1,
    /// The JAAS entry of a listener.
    Plain = 2,
    /// The LDAP directory.
    Directory = 3,
}

impl UserSource {
    /// Reads the sources of a token's owner and requester from tagged fields.
    pub fn read(tags: &UnknownTags) -> [Self; 2] {
        let codes = tags.get(tag::USER_SOURCES).unwrap_or_default();
        [0, 1].map(|index| match codes.get(index) {
            Some(1) => Self::Scram,
            Some(2) => Self::Plain,
            Some(3) => Self::Directory,
            _ => Self::Unknown,
        })
    }

    /// The tagged fields from which [`read`](Self::read) gets these `sources`.
    pub fn tags(sources: [Self; 2]) -> UnknownTags {
        let mut tags = UnknownTags::default();
        if sources != [Self::Unknown; 2] {
            tags.push(tag::USER_SOURCES, &sources.map(|source| source as u8));
        }
        tags
    }
}

/// One delegation token (KIP-48), without its secret, which follows from the id.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DelegationToken {
    pub token_id: String,
    /// The principal that the token stands for.
    pub owner: String,
    /// The principal that requested the token.
    pub requester: String,
    /// The principals that may renew the token, besides the owner.
    pub renewers: Vec<String>,
    /// The time at which the token was issued.
    pub issue_timestamp: Millis,
    /// The time beyond which the token cannot be renewed.
    pub max_timestamp: Millis,
    /// The time at which the token expires unless it is renewed.
    pub expiration_timestamp: Millis,
    /// The sources of the owner and of the requester.
    pub sources: [UserSource; 2],
}

impl From<&DelegationToken> for DelegationTokenRecord {
    fn from(token: &DelegationToken) -> Self {
        Self {
            owner: token.owner.clone(),
            requester: token.requester.clone(),
            renewers: token.renewers.clone(),
            issue_timestamp: token.issue_timestamp,
            max_timestamp: token.max_timestamp,
            expiration_timestamp: token.expiration_timestamp,
            token_id: token.token_id.clone(),
            unknown_tags: UserSource::tags(token.sources),
        }
    }
}

/// Every delegation token, by id.
pub type DelegationTokensImage = OrdMap<String, Arc<DelegationToken>>;
