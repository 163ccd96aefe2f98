//! CreateDelegationToken (38), RenewDelegationToken (39), ExpireDelegationToken (40), DescribeDelegationToken (41):
//! tokens for authentication (KIP-48, KIP-373).
//!
//! Only an authenticated client may ask, and not one that has logged in with a token. Without
//! `delegation.token.secret.key` there are no tokens. Creating a token for somebody else needs a
//! permission. A token's owner and its renewers may expire it, and renew it while its users exist.
//!
//! Errors: DELEGATION_TOKEN_REQUEST_NOT_ALLOWED, _AUTH_DISABLED, _AUTHORIZATION_FAILED, _NOT_FOUND, _OWNER_MISMATCH and
//! _EXPIRED; INVALID_PRINCIPAL_TYPE.

use std::sync::Arc;

use crate::api::context::Call;
use crate::api::{forward, permissions};
use vltava_config::SecurityProtocol;
use vltava_controller::delegation_tokens::owner;
use vltava_metadata::access::{DelegationToken, UserSource};
use vltava_network::sasl::scram::secret_of_token;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::principal::{Principal, is_group_or_role};
use vltava_protocol::wire::messages::create_delegation_token::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse,
};
use vltava_protocol::wire::messages::describe_delegation_token::{
    DescribeDelegationTokenRequest, DescribeDelegationTokenResponse, DescribedDelegationToken,
    DescribedDelegationTokenRenewer,
};
use vltava_protocol::wire::messages::expire_delegation_token::{
    ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
};
use vltava_protocol::wire::messages::renew_delegation_token::{
    RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};
use vltava_security::listener::ListenerSecurity;
use vltava_security::users::ClusterUsers;

/// Checks that the client has authenticated, and not with a delegation token.
fn check_client(call: &Call) -> Result<(), ErrorCode> {
    let caller = call.session.principal();
    // A broker has already checked the client of an enveloped request; this connection is that broker's.
    let is_enveloped = call.session.is_forwarded();
    let protocol = call.context.config.load().security_protocol(&call.session.listener);
    let is_authenticated = is_enveloped
        || match protocol {
            None | Some(SecurityProtocol::Plaintext) => false,
            Some(SecurityProtocol::Ssl) => *caller != Principal::anonymous(),
            Some(SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl) => true,
        };
    if is_authenticated && !caller.is_by_token() {
        Ok(())
    } else {
        Err(ErrorCode::DelegationTokenRequestNotAllowed)
    }
}

/// Checks that the caller may create the token of `request`, which will belong to `owner`.
async fn check_creation(
    call: &Call,
    request: &CreateDelegationTokenRequest,
    owner: &Principal,
) -> Result<(), ErrorCode> {
    check_client(call)?;
    if owner != call.session.principal() {
        call.check(&permissions::CREATE_TOKEN, owner.as_str()).await?;
    }

    // Such a token would hand out a group or a role, which takes the permission to change ACLs.
    if is_group_or_role(owner.as_str()) && call.context.config.load().authorizer_groups_enable() {
        return Err(ErrorCode::InvalidPrincipalType);
    }
    if request.renewers.iter().any(|renewer| renewer.principal_type != Principal::USER) {
        return Err(ErrorCode::InvalidPrincipalType);
    }
    Ok(())
}

/// The security of the client's listener. None for an enveloped request: only the broker that has
/// forwarded it knows the users.
fn security_of(call: &Call) -> Option<Arc<ListenerSecurity>> {
    if call.session.is_forwarded() {
        return None;
    }
    let security = call.context.listeners.lock().get(&*call.session.listener)?.upgrade()?;
    Some(security.load_full())
}

/// Notes in `request` which places have the token's `owner` and its requester.
async fn with_sources(
    call: &Call,
    mut request: CreateDelegationTokenRequest,
    owner: &Principal,
) -> Result<CreateDelegationTokenRequest, ErrorCode> {
    let Some(security) = security_of(call) else { return Ok(request) };
    let users = ClusterUsers { image: call.context.image(), now_ms: call.context.clock.now() };
    let mut sources = [UserSource::Unknown; 2];
    for (source, user) in sources.iter_mut().zip([owner, call.session.principal()]) {
        let found = security.source_of(user, &users.image).await;
        *source = found.map_err(|_| ErrorCode::RequestTimedOut)?;
    }

    // A user who was just removed has no source, and its connection may be open for another second.
    // Asking as for a node spares a login whose password was only replaced.
    if call.session.authentication.end(&users, || true).is_some() {
        return Err(ErrorCode::DelegationTokenRequestNotAllowed);
    }
    request.unknown_tags = UserSource::tags(sources);
    Ok(request)
}

/// Checks that the client may renew tokens, and that the users of the one with this `secret` exist.
async fn check_renewal(call: &Call, secret: &[u8]) -> Result<(), ErrorCode> {
    check_client(call)?;
    let config = call.context.config.load_full();
    let Some((security, key)) = security_of(call).zip(config.delegation_token_secret_key()) else {
        return Ok(());
    };

    let image = call.context.image();
    let caller = call.session.principal().as_str();
    let token = image
        .delegation_tokens
        .values()
        .find(|token| involves(token, caller) && secret_of_token(key, &token.token_id) == secret)
        .cloned();
    // The controller has the errors for any other token.
    let Some(token) = token else { return Ok(()) };
    match security.check_users_of(&token, &image).await {
        Ok(_) => Ok(()),
        Err(failure) if failure.is_temporary => Err(ErrorCode::RequestTimedOut),
        Err(_) => Err(ErrorCode::DelegationTokenExpired),
    }
}

/// Has the controller create a token. An error response names the owner and the requester too, as
/// in Kafka.
pub(crate) async fn create(
    mut call: Call,
    request: CreateDelegationTokenRequest,
) -> CreateDelegationTokenResponse {
    // The request is forwarded with a tagged field. Version 2 adds only those to version 1.
    call.version = call.version.max(2);
    let caller = call.session.principal().clone();
    let owner = owner(&request, &caller);
    let default_timeout = None;
    let creating = async {
        check_creation(&call, &request, &owner).await?;
        let request = with_sources(&call, request, &owner).await?;
        forward::ask(&call, request, default_timeout).await
    };
    let answer = creating.await;

    let mut response = answer.unwrap_or_else(|code| CreateDelegationTokenResponse {
        error_code: code.code(),
        principal_type: owner.kind().to_owned(),
        principal_name: owner.name().to_owned(),
        token_requester_principal_type: caller.kind().to_owned(),
        token_requester_principal_name: caller.name().to_owned(),
        issue_timestamp_ms: -1,
        expiry_timestamp_ms: -1,
        max_timestamp_ms: -1,
        ..Default::default()
    });
    // Older versions have no fields for the requester.
    if call.version < 3 {
        response.token_requester_principal_type = String::new();
        response.token_requester_principal_name = String::new();
    }
    response
}

/// Has the controller extend the life of a token.
pub(crate) async fn renew(
    call: Call,
    request: RenewDelegationTokenRequest,
) -> RenewDelegationTokenResponse {
    let answer = match check_renewal(&call, &request.hmac).await {
        Ok(()) => forward::ask(&call, request, None).await,
        Err(code) => Err(code),
    };
    answer.unwrap_or_else(|code| RenewDelegationTokenResponse {
        error_code: code.code(),
        expiry_timestamp_ms: -1,
        ..Default::default()
    })
}

/// Has the controller end a token, at once or at an earlier time than before.
pub(crate) async fn expire(
    call: Call,
    request: ExpireDelegationTokenRequest,
) -> ExpireDelegationTokenResponse {
    let answer = match check_client(&call) {
        Ok(()) => forward::ask(&call, request, None).await,
        Err(code) => Err(code),
    };
    answer.unwrap_or_else(|code| ExpireDelegationTokenResponse {
        error_code: code.code(),
        expiry_timestamp_ms: -1,
        ..Default::default()
    })
}

/// Lists the tokens that the caller may see: its own, those that it may renew, and those that a permission shows.
pub(crate) async fn describe(
    call: Call,
    request: DescribeDelegationTokenRequest,
) -> Result<DescribeDelegationTokenResponse, ErrorCode> {
    check_client(&call)?;
    let key = call
        .context
        .config
        .load()
        .delegation_token_secret_key()
        .map(str::to_owned)
        .ok_or(ErrorCode::DelegationTokenAuthDisabled)?;
    // Without a list of owners, the request asks for all tokens.
    let owners = request.owners.map(|owners| {
        let names =
            owners.iter().map(|owner| Principal::new(&owner.principal_type, &owner.principal_name));
        names.collect::<Vec<_>>()
    });

    let caller = call.session.principal().as_str();
    let image = call.context.image();
    let mut tokens = Vec::new();
    for token in image.delegation_tokens.values() {
        // As in Kafka, a user in `owners` also matches the tokens that it has requested or may
        // renew (`involves`).
        let has_wanted_owner = owners
            .as_ref()
            .is_none_or(|owners| owners.iter().any(|owner| involves(token, owner.as_str())));
        if !has_wanted_owner {
            continue;
        }
        let may_see = involves(token, caller)
            || call.may(&permissions::DESCRIBE_TOKEN, &token.token_id).await
            || call.may(&permissions::DESCRIBE_TOKENS, &token.owner).await;
        if may_see {
            tokens.push(described(token, &key, call.version));
        }
    }
    Ok(DescribeDelegationTokenResponse { tokens, ..Default::default() })
}

/// Whether `user` is the owner, the requester or a renewer of `token`.
fn involves(token: &DelegationToken, user: &str) -> bool {
    token.owner == user
        || token.requester == user
        || token.renewers.iter().any(|renewer| renewer == user)
}

/// Describes `token` for a response of this `version`. `key` is the secret from which its password
/// is derived.
fn described(token: &DelegationToken, key: &str, version: i16) -> DescribedDelegationToken {
    let owner = Principal::parse(&token.owner);
    let requester = (version >= 3).then(|| Principal::parse(&token.requester));
    let renewers = token.renewers.iter().map(|renewer| Principal::parse(renewer));
    DescribedDelegationToken {
        principal_type: owner.kind().to_owned(),
        principal_name: owner.name().to_owned(),
        token_requester_principal_type: requester.as_ref().map_or("", Principal::kind).to_owned(),
        token_requester_principal_name: requester.as_ref().map_or("", Principal::name).to_owned(),
        issue_timestamp: token.issue_timestamp,
        expiry_timestamp: token.expiration_timestamp,
        max_timestamp: token.max_timestamp,
        token_id: token.token_id.clone(),
        hmac: secret_of_token(key, &token.token_id).into(),
        renewers: renewers
            .map(|renewer| DescribedDelegationTokenRenewer {
                principal_type: renewer.kind().to_owned(),
                principal_name: renewer.name().to_owned(),
                ..Default::default()
            })
            .collect(),
        ..Default::default()
    }
}
