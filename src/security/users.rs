//! The cluster's users, as logins need them: SCRAM credentials and delegation tokens from the metadata.

use std::sync::Arc;

use vltava_metadata::Image;
use vltava_network::sasl::{Mechanism, Token, Users};
use vltava_protocol::types::{Millis, ScramCredential};

/// The cluster's SCRAM users and delegation tokens at one moment.
pub struct ClusterUsers {
    /// The cluster's metadata.
    pub image: Arc<Image>,
    /// The current time, for the expiry of tokens.
    pub now_ms: Millis,
}

impl Users for ClusterUsers {
    fn scram(&self, mechanism: Mechanism, user: &str) -> Option<ScramCredential> {
        let id = mechanism.scram()?.id();
        self.image.scram.get(id, user).map(|credential| credential.as_ref().clone())
    }

    fn any_scram(&self, mechanism: Mechanism) -> Option<ScramCredential> {
        let id = mechanism.scram()?.id();
        let (_, _, credential) =
            self.image.scram.iter().find(|(mechanism, ..)| *mechanism == id)?;
        Some(credential.as_ref().clone())
    }

    fn token(&self, token_id: &str) -> Option<Token> {
        let token = self.image.delegation_tokens.get(token_id)?;
        let expires_at_ms = token.expiration_timestamp.min(token.max_timestamp);
        Some(Token { owner: token.owner.clone(), expires_at_ms })
    }
}
