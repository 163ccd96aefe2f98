//! Ties a delegation token to the places that have its owner and its requester, so that it works
//! only while both users exist. It removes no token: a broker's own list of users may be outdated.

use crate::listener::ListenerSecurity;
use vltava_metadata::Image;
use vltava_metadata::access::{DelegationToken, UserSource};
use vltava_network::ldap::{Kinship, Lease};
use vltava_network::sasl::Failure;
use vltava_protocol::principal::Principal;

pub(crate) const USER_IS_GONE: &str = "the delegation token's owner or requester was removed";

fn user_is_gone() -> Failure {
    let told = "Authentication failed: Invalid username or password".to_owned();
    Failure { is_temporary: false, told, logged: USER_IS_GONE.to_owned() }
}

/// The owner and the requester of a token, each with its source.
fn users_of(token: &DelegationToken) -> impl Iterator<Item = (Principal, UserSource)> {
    [&token.owner, &token.requester]
        .map(|user| Principal::parse(user))
        .into_iter()
        .zip(token.sources)
}

impl ListenerSecurity {
    /// Finds the place that has `user` now. Fails if the directory does not answer.
    pub async fn source_of(&self, user: &Principal, image: &Image) -> Result<UserSource, Failure> {
        let name = user.name();
        if user.kind() != Principal::USER {
            return Ok(UserSource::Unknown);
        }
        if image.scram.count_for(name) > 0 {
            return Ok(UserSource::Scram);
        }
        if self.plain_users.contains(name) {
            return Ok(UserSource::Plain);
        }

        let Some(directory) = &self.directory else { return Ok(UserSource::Unknown) };
        if self.is_reserved(name, image) {
            return Ok(UserSource::Unknown);
        }
        match Box::pin(directory.member(Principal::user(name), Kinship::Proven)).await {
            Ok(_) => Ok(UserSource::Directory),
            Err(failure) if failure.is_temporary => Err(failure),
            Err(_) => Ok(UserSource::Unknown),
        }
    }

    /// Whether a user of `token` is gone, as far as that shows without asking the directory.
    pub(crate) fn has_lost_user(&self, token: &DelegationToken, image: &Image) -> bool {
        users_of(token).any(|(user, source)| match source {
            UserSource::Unknown => false,
            UserSource::Scram => image.scram.count_for(user.name()) == 0,
            UserSource::Plain => !self.plain_users.contains(user.name()),
            UserSource::Directory => self.directory.is_none(),
        })
    }

    /// Fails if the owner or the requester of `token` is removed or disabled. Returns the leases of
    /// the directory's answers about them.
    pub async fn check_users_of(
        &self,
        token: &DelegationToken,
        image: &Image,
    ) -> Result<Vec<Lease>, Failure> {
        if self.has_lost_user(token, image) {
            return Err(user_is_gone());
        }

        let mut leases = Vec::new();
        for (user, source) in Vec::from_iter(users_of(token)) {
            if source == UserSource::Directory
                && let Some(directory) = &self.directory
            {
                match Box::pin(directory.member(user, Kinship::Proven)).await {
                    Ok(member) => leases.extend(member.lease),
                    Err(failure) if failure.is_temporary => return Err(failure),
                    Err(_) => return Err(user_is_gone()),
                }
            }
        }
        Ok(leases)
    }
}
