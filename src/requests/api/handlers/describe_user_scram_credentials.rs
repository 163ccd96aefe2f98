//! DescribeUserScramCredentials (50), version 0: lists the SCRAM mechanisms of users (KIP-554), never their keys.

use std::collections::BTreeMap;

use crate::api::context::Call;
use crate::api::permissions;
use vltava_metadata::Image;
use vltava_network::sasl::scram::{SCRAM_SHA_256, SCRAM_SHA_512};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::describe_user_scram_credentials::{
    CredentialInfo, DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentialsResult, UserName,
};

pub(crate) async fn handle(
    call: Call,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    if let Err(code) = call.check_cluster(&permissions::DESCRIBE_SCRAM).await {
        return refused(&request, code);
    }
    answer(&call.context.image(), request.users.as_deref().unwrap_or_default())
}

/// The response to an unauthorized caller. The error code is repeated for each requested user, without a name or a
/// message.
fn refused(
    request: &DescribeUserScramCredentialsRequest,
    code: ErrorCode,
) -> DescribeUserScramCredentialsResponse {
    let error_code = code.code();
    let result = DescribeUserScramCredentialsResult {
        error_code,
        error_message: None,
        ..Default::default()
    };
    DescribeUserScramCredentialsResponse {
        error_code,
        error_message: Some(code.message().to_owned()),
        results: vec![result; request.users.as_ref().map_or(0, Vec::len)],
        ..Default::default()
    }
}

/// The credentials of the requested users, or of all.
fn answer(image: &Image, requested: &[UserName]) -> DescribeUserScramCredentialsResponse {
    let mut users: BTreeMap<&str, usize> = BTreeMap::new();
    if requested.is_empty() {
        users.extend(image.scram.iter().map(|(_, user, _)| (&**user, 1)));
    }
    for user in requested {
        *users.entry(&user.name).or_default() += 1;
    }
    let results = users.into_iter().map(|(user, times)| describe(image, user, times > 1));
    DescribeUserScramCredentialsResponse {
        error_message: None,
        results: results.collect(),
        ..Default::default()
    }
}

/// Lists the mechanisms for which `user` has a credential. `is_duplicate` tells that the request
/// names it twice.
fn describe(image: &Image, user: &str, is_duplicate: bool) -> DescribeUserScramCredentialsResult {
    let credential_infos: Vec<_> = [SCRAM_SHA_256, SCRAM_SHA_512]
        .into_iter()
        .filter_map(|mechanism| {
            let iterations = image.scram.get(mechanism, user)?.iterations;
            Some(CredentialInfo { mechanism, iterations, ..Default::default() })
        })
        .collect();

    let refused = |code: ErrorCode, why: &str| DescribeUserScramCredentialsResult {
        user: user.to_owned(),
        error_code: code.code(),
        error_message: Some(format!("{why}{user}")),
        ..Default::default()
    };
    if is_duplicate {
        let why = "Cannot describe SCRAM credentials for the same user twice in a single request: ";
        return refused(ErrorCode::DuplicateResource, why);
    }
    if credential_infos.is_empty() {
        let why = "Attempt to describe a user credential that does not exist: ";
        return refused(ErrorCode::ResourceNotFound, why);
    }

    DescribeUserScramCredentialsResult {
        user: user.to_owned(),
        error_message: None,
        credential_infos,
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_metadata::Delta;
    use vltava_protocol::wire::stored::metadata::{MetadataRecord, UserScramCredentialRecord};

    #[test]
    fn users_are_listed_with_their_mechanisms() {
        let mut delta = Delta::new(&Image::default());
        for (user, mechanism) in [("u", 1), ("u", 2), ("v", 2)] {
            let record = UserScramCredentialRecord {
                name: user.to_owned(),
                mechanism,
                iterations: 4096,
                ..Default::default()
            };
            delta.replay(&MetadataRecord::UserScramCredential(record)).expect("a credential");
        }
        let ask = |names: &[&str]| {
            let user = |name: &&str| UserName { name: (*name).to_owned(), ..Default::default() };
            let asked: Vec<_> = names.iter().map(user).collect();
            let results = answer(delta.image(), &asked).results.into_iter();
            let shown = results.map(|one| {
                let mechanisms: Vec<_> =
                    one.credential_infos.iter().map(|info| info.mechanism.to_string()).collect();
                format!("{}:{}:{}", one.user, one.error_code, mechanisms.join("+"))
            });
            shown.collect::<Vec<_>>().join(" ")
        };
        assert_eq!(ask(&[]), "u:0:1+2 v:0:2");
        assert_eq!(ask(&["v", "w", "u", "u"]), "u:92: v:0:2 w:91:");
    }
}
