//! CreateDelegationToken (38), RenewDelegationToken (39), ExpireDelegationToken (40), DescribeDelegationToken (41):
//! tokens for authentication (KIP-48, KIP-373).
//!
//! Only an authenticated client may ask, and not with a token. Without `delegation.token.secret.key` there are no
//! tokens. To create one for somebody else needs a permission. Its owner and its renewers may renew and end a token.
//!
//! Errors: DELEGATION_TOKEN_REQUEST_NOT_ALLOWED, _AUTH_DISABLED, _AUTHORIZATION_FAILED, _NOT_FOUND, _OWNER_MISMATCH and
//! _EXPIRED; INVALID_PRINCIPAL_TYPE.

use crate::api::context::Call;
use crate::api::{forward, permissions};
use vltava_config::SecurityProtocol;
use vltava_controller::delegation_tokens::owner;
use vltava_metadata::access::DelegationToken;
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

/// Checks that the client has authenticated, and not with a delegation token.
fn check_client(call: &Call) -> Result<(), ErrorCode> {
    let caller = call.session.principal();
    // A broker has already checked the client of an enveloped request; this connection is that broker's.
    let is_enveloped = call.session.misdirected.is_some();
    let protocol = call.context.config.load().security_protocol(&call.session.listener);
    let is_proved = is_enveloped
        || match protocol {
            None | Some(SecurityProtocol::Plaintext) => false,
            Some(SecurityProtocol::Ssl) => *caller != Principal::anonymous(),
            Some(SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl) => true,
        };
    if is_proved && !caller.is_by_token() {
        Ok(())
    } else {
        Err(ErrorCode::DelegationTokenRequestNotAllowed)
    }
}

pub(crate) async fn create(
    call: Call,
    request: CreateDelegationTokenRequest,
) -> CreateDelegationTokenResponse {
    let caller = call.session.principal().clone();
    let owner = owner(&request, &caller);
    let checked = async {
        check_client(&call)?;
        if owner != caller {
            call.check(&permissions::CREATE_TOKEN, owner.as_str()).await?;
        }
        // Such a token would hand out a group or a role, which takes the permission to change ACLs.
        if is_group_or_role(owner.as_str()) && call.context.config.load().authorizer_groups_enable()
        {
            return Err(ErrorCode::InvalidPrincipalType);
        }
        let mut renewers = request.renewers.iter();
        if renewers.all(|renewer| renewer.principal_type == Principal::USER) {
            Ok(())
        } else {
            Err(ErrorCode::InvalidPrincipalType)
        }
    };
    let answer = match checked.await {
        Ok(()) => forward::ask(&call, request, None).await,
        Err(code) => Err(code),
    };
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
    if call.version < 3 {
        response.token_requester_principal_type = String::new();
        response.token_requester_principal_name = String::new();
    }
    response
}

pub(crate) async fn renew(
    call: Call,
    request: RenewDelegationTokenRequest,
) -> RenewDelegationTokenResponse {
    let answer = match check_client(&call) {
        Ok(()) => forward::ask(&call, request, None).await,
        Err(code) => Err(code),
    };
    answer.unwrap_or_else(|code| RenewDelegationTokenResponse {
        error_code: code.code(),
        expiry_timestamp_ms: -1,
        ..Default::default()
    })
}

/// Ends a token.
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
    let owners = request.owners.map(|owners| {
        let names =
            owners.iter().map(|owner| Principal::new(&owner.principal_type, &owner.principal_name));
        names.collect::<Vec<_>>()
    });
    let caller = call.session.principal().as_str();
    let may_see = async |token: &DelegationToken| {
        let names = |user: &str| {
            token.owner == user
                || token.requester == user
                || token.renewers.iter().any(|renewer| renewer == user)
        };
        owners.as_ref().is_none_or(|owners| owners.iter().any(|owner| names(owner.as_str())))
            && (names(caller)
                || call.may(&permissions::DESCRIBE_TOKEN, &token.token_id).await
                || call.may(&permissions::DESCRIBE_TOKENS, &token.owner).await)
    };
    let image = call.context.image();
    let mut tokens = Vec::new();
    for token in image.delegation_tokens.values() {
        if may_see(token).await {
            tokens.push(described(token, &key, call.version));
        }
    }
    Ok(DescribeDelegationTokenResponse { tokens, ..Default::default() })
}

fn described(token: &DelegationToken, key: &str, version: i16) -> DescribedDelegationToken {
    let owner = Principal::of(&token.owner);
    let requester = Some(Principal::of(&token.requester)).filter(|_| version >= 3);
    let renewers = token.renewers.iter().map(|renewer| Principal::of(renewer));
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
