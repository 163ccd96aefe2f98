//! The lifecycle of delegation tokens, and the permissions for each operation.

use super::*;
use crate::delegation_tokens::TokenSettings;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::principal::Principal;
use vltava_protocol::wire::messages::create_delegation_token::{
    CreatableRenewers, CreateDelegationTokenRequest, CreateDelegationTokenResponse,
};
use vltava_protocol::wire::messages::expire_delegation_token::ExpireDelegationTokenRequest;
use vltava_protocol::wire::messages::renew_delegation_token::RenewDelegationTokenRequest;

const HOUR: Millis = 3_600_000;

fn cluster(more: &[(&str, &str)]) -> Cluster {
    let mut cluster = Cluster::new(1);
    let base = [
        ("process.roles", "controller"),
        ("node.id", "1"),
        ("controller.quorum.voters", "1@localhost:9093"),
        ("listeners", "CONTROLLER://localhost:9093"),
        ("controller.listener.names", "CONTROLLER"),
    ];
    let config = Config::from_map(base.into_iter().chain(more.iter().copied()));
    cluster.machine.settings.tokens = TokenSettings::new(&config.expect("a valid configuration"));
    cluster.machine.wall_ahead_ms = 1_000 * HOUR;
    cluster.activate(false);
    cluster
}

fn with_key() -> Cluster {
    cluster(&[
        ("delegation.token.secret.key", "key"),
        ("delegation.token.expiry.time.ms", "3600000"),
    ])
}

impl Cluster {
    fn ask_as(&mut self, user: &str, request: ControllerRequest) -> ControllerReply {
        let context = RequestContext { principal: Principal::user(user), ..Default::default() };
        let decision = self.machine.decide(&request, &context, self.now);
        self.take(decision.records);
        decision.reply
    }

    fn create(
        &mut self,
        user: &str,
        request: CreateDelegationTokenRequest,
    ) -> CreateDelegationTokenResponse {
        let reply = self.ask_as(user, ControllerRequest::CreateDelegationToken(request));
        let ControllerReply::CreateDelegationToken(response) = reply else { panic!("{reply:?}") };
        response
    }

    /// Renews a token. Returns the error code and the new expiration time.
    fn renew(&mut self, user: &str, hmac: &[u8], renew_period_ms: i64) -> (i16, Millis) {
        let hmac = hmac.to_vec().into();
        let request = RenewDelegationTokenRequest { hmac, renew_period_ms, ..Default::default() };
        let reply = self.ask_as(user, ControllerRequest::RenewDelegationToken(request));
        let ControllerReply::RenewDelegationToken(response) = reply else { panic!("{reply:?}") };
        (response.error_code, response.expiry_timestamp_ms)
    }

    fn expire(&mut self, user: &str, hmac: &[u8], expiry_time_period_ms: i64) -> (i16, Millis) {
        let hmac = hmac.to_vec().into();
        let request =
            ExpireDelegationTokenRequest { hmac, expiry_time_period_ms, ..Default::default() };
        let reply = self.ask_as(user, ControllerRequest::ExpireDelegationToken(request));
        let ControllerReply::ExpireDelegationToken(response) = reply else { panic!("{reply:?}") };
        (response.error_code, response.expiry_timestamp_ms)
    }

    fn tokens(&self) -> usize {
        self.machine.image().delegation_tokens.len()
    }
}

fn renewer(kind: &str, name: &str) -> CreatableRenewers {
    CreatableRenewers {
        principal_type: kind.to_owned(),
        principal_name: name.to_owned(),
        ..Default::default()
    }
}

#[test]
fn a_token_lives_as_long_as_it_is_renewed() {
    let mut cluster = with_key();
    let renewers = vec![renewer("User", "rita")];
    let token = cluster.create(
        "alice",
        CreateDelegationTokenRequest { renewers, max_lifetime_ms: 2 * HOUR, ..Default::default() },
    );
    let start = 1_000 * HOUR;
    assert_eq!((token.error_code, token.issue_timestamp_ms), (0, start));
    assert_eq!(
        (token.expiry_timestamp_ms, token.max_timestamp_ms),
        (start + HOUR, start + 2 * HOUR)
    );
    assert_eq!((token.hmac.len(), token.principal_name.as_str()), (64, "alice"));

    let mismatch = ErrorCode::DelegationTokenOwnerMismatch.code();
    assert_eq!(cluster.renew("mallory", &token.hmac, -1), (mismatch, 0));
    assert_eq!(cluster.renew("alice", b"x", -1).0, ErrorCode::DelegationTokenNotFound.code());
    cluster.now = HOUR / 2;
    assert_eq!(cluster.renew("rita", &token.hmac, -1), (0, start + HOUR / 2 + HOUR));
    cluster.now = HOUR;
    assert_eq!(cluster.renew("alice", &token.hmac, 5 * HOUR), (0, start + 2 * HOUR));
    cluster.now = 2 * HOUR + 1;
    let expired = ErrorCode::DelegationTokenExpired.code();
    assert_eq!(cluster.renew("alice", &token.hmac, -1).0, expired);
    assert_eq!(cluster.renew("mallory", &token.hmac, -1).0, expired, "whoever asks");
    assert_eq!(cluster.expire("alice", &token.hmac, 5).0, expired);
    assert_eq!(cluster.expire("mallory", &token.hmac, 5).0, mismatch);

    let (records, more) = cluster.machine.remove_expired_tokens(cluster.now);
    assert!(!more);
    cluster.take(records);
    assert_eq!(cluster.tokens(), 0);
    assert_eq!(
        cluster.renew("alice", &token.hmac, -1).0,
        ErrorCode::DelegationTokenNotFound.code()
    );
}

#[test]
fn a_token_can_be_ended() {
    let mut cluster = with_key();
    let token = cluster.create("alice", CreateDelegationTokenRequest::default());
    let start = 1_000 * HOUR;
    assert_eq!(
        cluster.expire("mallory", &token.hmac, -1).0,
        ErrorCode::DelegationTokenOwnerMismatch.code()
    );
    assert_eq!(cluster.expire("alice", &token.hmac, 7), (0, start + 7));
    assert_eq!(cluster.expire("alice", &token.hmac, -1), (0, start));
    assert_eq!(cluster.tokens(), 0);
}

#[test]
fn expired_tokens_are_removed_by_a_timer() {
    let mut cluster = with_key();
    cluster.create("alice", CreateDelegationTokenRequest::default());
    cluster.now = 2 * HOUR;
    while let Some(records) = cluster.machine.due(cluster.now) {
        cluster.take(records);
    }
    assert_eq!(cluster.tokens(), 0);
}

#[test]
fn tokens_for_other_owners_and_invalid_requests() {
    let mut cluster = with_key();
    let request = CreateDelegationTokenRequest {
        owner_principal_type: Some("User".to_owned()),
        owner_principal_name: Some("bob".to_owned()),
        ..Default::default()
    };
    let token = cluster.create("alice", request);
    assert_eq!(token.principal_name, "bob");
    assert_eq!(token.token_requester_principal_name, "alice");
    assert_eq!(
        cluster.renew("alice", &token.hmac, -1).0,
        ErrorCode::DelegationTokenOwnerMismatch.code()
    );

    let renewers = vec![renewer("Group", "all")];
    let refused =
        cluster.create("alice", CreateDelegationTokenRequest { renewers, ..Default::default() });
    assert_eq!(refused.error_code, ErrorCode::InvalidPrincipalType.code());

    let mut without_key = self::cluster(&[]);
    let refused = without_key.create("alice", CreateDelegationTokenRequest::default());
    let disabled = ErrorCode::DelegationTokenAuthDisabled.code();
    assert_eq!(refused.error_code, disabled);
    assert_eq!(without_key.renew("alice", b"x", -1).0, disabled);
}
