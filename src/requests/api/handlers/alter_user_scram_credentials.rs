//! AlterUserScramCredentials (51), version 0: sets and removes SCRAM credentials (KIP-554).
//!
//! Clients send salted and hashed keys, never passwords. Errors of a user: UNACCEPTABLE_CREDENTIAL (too few or too many
//! iterations, no name), UNSUPPORTED_SASL_MECHANISM, RESOURCE_NOT_FOUND, DUPLICATE_RESOURCE.

use super::forwarded::ask_if_allowed;
use crate::api::context::Call;
use crate::api::permissions;
use vltava_protocol::error::ApiError;
use vltava_protocol::wire::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    AlterUserScramCredentialsResult,
};

pub(crate) async fn handle(
    call: Call,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    let answer = ask_if_allowed(&call, &permissions::ALTER_SCRAM, &request, None).await;
    answer.unwrap_or_else(|error| refused(&request, &error))
}

/// The response to a request that fails as a whole: `error` once for each user that it names.
fn refused(
    request: &AlterUserScramCredentialsRequest,
    error: &ApiError,
) -> AlterUserScramCredentialsResponse {
    let deleted = request.deletions.iter().map(|deletion| &deletion.name);
    let mut users: Vec<_> =
        deleted.chain(request.upsertions.iter().map(|upsertion| &upsertion.name)).collect();
    users.sort_unstable();
    users.dedup();

    let results = users.into_iter().map(|user| AlterUserScramCredentialsResult {
        user: user.clone(),
        error_code: error.code.code(),
        error_message: Some(error.text().to_owned()),
        ..Default::default()
    });
    AlterUserScramCredentialsResponse { results: results.collect(), ..Default::default() }
}
