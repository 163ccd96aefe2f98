//! Delegation tokens (KIP-48, KIP-373): creates, renews and removes them.
//!
//! A token has a public id, and a secret that follows from the id and from `delegation.token.secret.key`, which all
//! nodes have. So the records contain no secret.
//!
//! A token expires at its expiration time unless it is renewed, and at its maximum lifetime in any case. Expired tokens
//! are removed every `delegation.token.expiry.check.interval.ms`. Those of a deleted user are removed by
//! [`scram`](crate::scram) if it had a SCRAM password, and else refused by the brokers (`security::tokens`).

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use crate::machine::Machine;
use crate::requests::{ControllerReply, Decision, RequestContext};
use vltava_config::Config;
use vltava_metadata::access::{DelegationToken, UserSource};
use vltava_network::sasl::scram::secret_of_token;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::principal::Principal;
use vltava_protocol::types::{Millis, Uuid};
use vltava_protocol::wire::messages::create_delegation_token::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse,
};
use vltava_protocol::wire::messages::expire_delegation_token::{
    ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
};
use vltava_protocol::wire::messages::renew_delegation_token::{
    RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};
use vltava_protocol::wire::stored::metadata::{MetadataRecord, RemoveDelegationTokenRecord};
use vltava_raft::events::VersionedRecord;

/// The most expired tokens that one pass removes.
const REMOVED_MAX: usize = 1_000;

/// The settings of tokens. The key is not printed.
#[derive(Clone, Default)]
pub struct TokenSettings {
    /// `delegation.token.secret.key`. Without it there are no tokens.
    key: Option<Arc<str>>,
    /// `delegation.token.max.lifetime.ms`.
    lifetime_max_ms: Millis,
    /// `delegation.token.expiry.time.ms`.
    renewal_ms: Millis,
    /// `delegation.token.expiry.check.interval.ms`; none without a key.
    pub(crate) check_interval_ms: Option<Millis>,
}

impl fmt::Debug for TokenSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TokenSettings(enabled: {})", self.key.is_some())
    }
}

impl TokenSettings {
    /// The settings of this configuration.
    pub(crate) fn new(config: &Config) -> Self {
        let key = config.delegation_token_secret_key().map(Arc::from);
        let interval = config.delegation_token_expiry_check_interval_ms();
        Self {
            check_interval_ms: key.is_some().then_some(interval),
            key,
            lifetime_max_ms: config.delegation_token_max_lifetime_ms(),
            renewal_ms: config.delegation_token_expiry_time_ms(),
        }
    }

    fn secret(&self, token_id: &str) -> Option<Vec<u8>> {
        self.key.as_ref().map(|key| secret_of_token(key, token_id))
    }
}

/// Token ids by HMAC, which is how clients name tokens. Derived from the metadata image.
#[derive(Clone, Default)]
pub(crate) struct TokenIds(BTreeMap<Vec<u8>, String>);

impl fmt::Debug for TokenIds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TokenIds({})", self.0.len())
    }
}

impl TokenIds {
    pub(crate) fn add(&mut self, settings: &TokenSettings, token_id: &str) {
        if let Some(secret) = settings.secret(token_id) {
            self.0.insert(secret, token_id.to_owned());
        }
    }

    pub(crate) fn remove(&mut self, settings: &TokenSettings, token_id: &str) {
        if let Some(secret) = settings.secret(token_id) {
            self.0.remove(&secret);
        }
    }
}

fn has_expired(token: &DelegationToken, now_ms: Millis) -> bool {
    token.max_timestamp < now_ms || token.expiration_timestamp < now_ms
}

fn token_record(token: &DelegationToken) -> VersionedRecord {
    (MetadataRecord::DelegationToken(token.into()), 0)
}

pub(crate) fn removal_record(token_id: &str) -> VersionedRecord {
    let record =
        RemoveDelegationTokenRecord { token_id: token_id.to_owned(), ..Default::default() };
    (MetadataRecord::RemoveDelegationToken(record), 0)
}

/// `wanted`, capped at `limit`. As in Kafka, 0 or less means `limit`.
fn cap_period(wanted: Millis, limit: Millis) -> Millis {
    if wanted > 0 { wanted.min(limit) } else { limit }
}

impl Machine {
    /// Converts `now` to wall-clock time, which token expiry uses.
    const fn wall_ms(&self, now: Millis) -> Millis {
        now.saturating_add(self.wall_ahead_ms)
    }

    fn check_tokens_enabled(&self) -> Result<(), ErrorCode> {
        if self.settings.tokens.key.is_none() {
            return Err(ErrorCode::DelegationTokenAuthDisabled);
        }
        if self.image().features.metadata_version().is_delegation_token_supported() {
            Ok(())
        } else {
            Err(ErrorCode::UnsupportedVersion)
        }
    }

    fn token(&self, secret: &[u8]) -> Result<Arc<DelegationToken>, ErrorCode> {
        self.check_tokens_enabled()?;
        let id = self.token_ids.0.get(secret).ok_or(ErrorCode::DelegationTokenNotFound)?;
        let token = self.image().delegation_tokens.get(id);
        token.cloned().ok_or(ErrorCode::DelegationTokenNotFound)
    }

    /// Creates a token for the caller, or for the owner that the request names.
    pub(crate) fn create_token(
        &mut self,
        request: &CreateDelegationTokenRequest,
        context: &RequestContext,
        now: Millis,
    ) -> Decision<ControllerReply> {
        let owner = owner(request, &context.principal);
        let mut response = CreateDelegationTokenResponse {
            principal_type: owner.kind().to_owned(),
            principal_name: owner.name().to_owned(),
            token_requester_principal_type: context.principal.kind().to_owned(),
            token_requester_principal_name: context.principal.name().to_owned(),
            ..Default::default()
        };

        let renewers_are_users =
            request.renewers.iter().all(|renewer| renewer.principal_type == Principal::USER);
        let error = match self.check_tokens_enabled() {
            Err(code) => Some(code),
            Ok(()) if !renewers_are_users => Some(ErrorCode::InvalidPrincipalType),
            Ok(()) => None,
        };
        if let Some(code) = error {
            response.error_code = code.code();
            return Decision::reply(ControllerReply::CreateDelegationToken(response));
        }

        let now_ms = self.wall_ms(now);
        let settings = self.settings.tokens.clone();
        let max_timestamp =
            now_ms.saturating_add(cap_period(request.max_lifetime_ms, settings.lifetime_max_ms));
        let token = DelegationToken {
            token_id: self.new_token_id(),
            owner: owner.as_str().to_owned(),
            requester: context.principal.as_str().to_owned(),
            renewers: request
                .renewers
                .iter()
                .map(|renewer| format!("{}:{}", Principal::USER, renewer.principal_name))
                .collect(),
            issue_timestamp: now_ms,
            max_timestamp,
            expiration_timestamp: max_timestamp.min(now_ms.saturating_add(settings.renewal_ms)),
            sources: UserSource::read(&request.unknown_tags),
        };

        response.issue_timestamp_ms = now_ms;
        response.expiry_timestamp_ms = token.expiration_timestamp;
        response.max_timestamp_ms = max_timestamp;
        response.hmac = settings.secret(&token.token_id).unwrap_or_default().into();
        response.token_id.clone_from(&token.token_id);
        Decision::atomic(
            vec![token_record(&token)],
            ControllerReply::CreateDelegationToken(response),
        )
    }

    fn new_token_id(&mut self) -> String {
        loop {
            let id = Uuid::from_random(self.random.bytes()).map(|id| id.to_string());
            if let Some(id) = id.filter(|id| !self.image().delegation_tokens.contains_key(id)) {
                return id;
            }
        }
    }

    /// Renews the token with the request's HMAC, if it has not expired and the caller is its owner
    /// or a renewer. It then expires after the requested period, which is capped at the configured
    /// renewal period, but never later than its maximum lifetime.
    pub(crate) fn renew_token(
        &self,
        request: &RenewDelegationTokenRequest,
        context: &RequestContext,
        now: Millis,
    ) -> Decision<ControllerReply> {
        let now_ms = self.wall_ms(now);
        let token = self
            .token(&request.hmac)
            .and_then(|token| still_valid(token, now_ms))
            .and_then(|token| renewable_by(&context.principal, token));
        match token {
            Ok(token) => {
                let renewal_ms =
                    cap_period(request.renew_period_ms, self.settings.tokens.renewal_ms);
                let (record, expiry_timestamp_ms) =
                    set_expiry(&token, now_ms.saturating_add(renewal_ms));
                let response =
                    RenewDelegationTokenResponse { expiry_timestamp_ms, ..Default::default() };
                Decision::atomic(vec![record], ControllerReply::RenewDelegationToken(response))
            }
            Err(code) => Decision::reply(ControllerReply::RenewDelegationToken(
                RenewDelegationTokenResponse { error_code: code.code(), ..Default::default() },
            )),
        }
    }

    /// Expires a token after the requested period, or at once if the period is negative.
    pub(crate) fn expire_token(
        &self,
        request: &ExpireDelegationTokenRequest,
        context: &RequestContext,
        now: Millis,
    ) -> Decision<ControllerReply> {
        let now_ms = self.wall_ms(now);
        let token =
            self.token(&request.hmac).and_then(|token| renewable_by(&context.principal, token));
        let outcome = token.and_then(|token| {
            if request.expiry_time_period_ms < 0 {
                return Ok((removal_record(&token.token_id), now_ms));
            }
            let token = still_valid(token, now_ms)?;
            Ok(set_expiry(&token, now_ms.saturating_add(request.expiry_time_period_ms)))
        });

        match outcome {
            Ok((record, expiry_timestamp_ms)) => {
                let response =
                    ExpireDelegationTokenResponse { expiry_timestamp_ms, ..Default::default() };
                Decision::atomic(vec![record], ControllerReply::ExpireDelegationToken(response))
            }
            Err(code) => Decision::reply(ControllerReply::ExpireDelegationToken(
                ExpireDelegationTokenResponse { error_code: code.code(), ..Default::default() },
            )),
        }
    }

    /// Returns the records that remove expired tokens, and whether more may be left for another
    /// pass.
    pub(crate) fn remove_expired_tokens(&self, now: Millis) -> (Vec<VersionedRecord>, bool) {
        let now_ms = self.wall_ms(now);
        let tokens = self.image().delegation_tokens.values();
        let expired = tokens.filter(|token| has_expired(token, now_ms)).take(REMOVED_MAX);
        let records: Vec<_> = expired.map(|token| removal_record(&token.token_id)).collect();
        let more = records.len() == REMOVED_MAX;
        (records, more)
    }
}

/// The owner of a new token. Kafka's clients leave the owner empty to mean the caller.
pub fn owner(request: &CreateDelegationTokenRequest, caller: &Principal) -> Principal {
    match request.owner_principal_name.as_deref() {
        None | Some("") => caller.clone(),
        Some(name) => {
            Principal::new(request.owner_principal_type.as_deref().unwrap_or_default(), name)
        }
    }
}

/// The token, if the caller may renew it.
fn renewable_by(
    caller: &Principal,
    token: Arc<DelegationToken>,
) -> Result<Arc<DelegationToken>, ErrorCode> {
    let caller = caller.as_str();
    if token.owner == caller || token.renewers.iter().any(|renewer| renewer == caller) {
        Ok(token)
    } else {
        Err(ErrorCode::DelegationTokenOwnerMismatch)
    }
}

fn still_valid(
    token: Arc<DelegationToken>,
    now_ms: Millis,
) -> Result<Arc<DelegationToken>, ErrorCode> {
    if has_expired(&token, now_ms) { Err(ErrorCode::DelegationTokenExpired) } else { Ok(token) }
}

/// Returns the record that makes `token` expire at `end_ms`, but not after its maximum lifetime,
/// and the resulting expiration time.
fn set_expiry(token: &DelegationToken, end_ms: Millis) -> (VersionedRecord, Millis) {
    let expiration_timestamp = end_ms.min(token.max_timestamp);
    (token_record(&DelegationToken { expiration_timestamp, ..token.clone() }), expiration_timestamp)
}
