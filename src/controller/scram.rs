//! AlterUserScramCredentials (KIP-554): creates and deletes SCRAM credentials. Passwords never arrive here: clients
//! send them salted and hashed.
//!
//! The stored keys of RFC 5802 (`StoredKey`, `ServerKey`) reveal no password, and do not suffice to log in.
//!
//! A request may change each user once, whatever the mechanism, because the result of two changes would depend on their
//! order.
//!
//! A user whose last credential is deleted loses its delegation tokens too.

use std::collections::{BTreeMap, BTreeSet};

use crate::delegation_tokens::removal_record;
use crate::requests::{Decision, code_and_message, take_records};
use vltava_metadata::Image;
use vltava_network::sasl::scram::Mechanism;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::principal::Principal;
use vltava_protocol::wire::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    AlterUserScramCredentialsResult, ScramCredentialDeletion, ScramCredentialUpsertion,
};
use vltava_protocol::wire::stored::metadata::{
    MetadataRecord, RemoveUserScramCredentialRecord, UserScramCredentialRecord,
};
use vltava_raft::events::VersionedRecord;

/// Deletes and sets credentials. Each user succeeds or fails on its own, and may appear only once.
pub(crate) fn alter(
    image: &Image,
    request: &AlterUserScramCredentialsRequest,
) -> Decision<AlterUserScramCredentialsResponse> {
    let mut users: BTreeMap<&str, Result<VersionedRecord, ApiError>> = BTreeMap::new();
    let supported = image.features.metadata_version().is_scram_supported();
    let deletions =
        request.deletions.iter().map(|asked| (asked.name.as_str(), deletion_record(image, asked)));
    let upsertions =
        request.upsertions.iter().map(|asked| (asked.name.as_str(), upsertion_record(asked)));
    for (user, verdict) in deletions.chain(upsertions) {
        let verdict = match users.get(user) {
            // A user who appears again keeps an earlier error, and loses an earlier success.
            Some(Err(_)) => continue,
            Some(Ok(_)) => Err(ApiError::new(
                ErrorCode::DuplicateResource,
                "The request changes one user's credentials twice",
            )),
            None if !supported => Err(ApiError::new(
                ErrorCode::UnsupportedVersion,
                "The current metadata.version does not support SCRAM",
            )),
            None => verdict,
        };
        users.insert(user, verdict);
    }

    let mut records = Vec::new();
    let mut results = Vec::with_capacity(users.len());
    for (user, verdict) in users {
        let outcome = take_records(verdict.map(|record| [record]), &mut records);
        let (error_code, error_message) = code_and_message(&outcome);
        results.push(AlterUserScramCredentialsResult {
            user: user.to_owned(),
            error_code,
            error_message,
            ..Default::default()
        });
    }

    let response = AlterUserScramCredentialsResponse { results, ..Default::default() };
    let mut removals = token_removals(image, &records);
    if removals.is_empty() {
        return Decision::atomic(records, response);
    }
    // The tokens may be too many for one batch. They go first, so that a request that is cut off
    // leaves the credential, and can be repeated.
    removals.append(&mut records);
    Decision::non_atomic(removals, response)
}

/// The records that remove the tokens of each user whose last credential is deleted in `records`.
/// That includes the tokens which the user has requested for others, because it knows their secrets.
fn token_removals(image: &Image, records: &[VersionedRecord]) -> Vec<VersionedRecord> {
    let mut deleted = BTreeSet::new();
    for (record, _) in records {
        if let MetadataRecord::RemoveUserScramCredential(removal) = record
            && image.scram.count_for(&removal.name) == 1
        {
            deleted.insert(Principal::user(&removal.name).to_string());
        }
    }

    let tokens = image.delegation_tokens.values();
    tokens
        .filter(|token| deleted.contains(&token.owner) || deleted.contains(&token.requester))
        .map(|token| removal_record(&token.token_id))
        .collect()
}

fn unacceptable(why: &str) -> ApiError {
    ApiError::new(ErrorCode::UnacceptableCredential, why)
}

fn mechanism(user: &str, id: i8) -> Result<Mechanism, ApiError> {
    if user.is_empty() {
        return Err(unacceptable("Username must not be empty"));
    }
    Mechanism::from_id(id).ok_or_else(|| {
        ApiError::new(ErrorCode::UnsupportedSaslMechanism, "Unknown SCRAM mechanism")
    })
}

fn deletion_record(
    image: &Image,
    asked: &ScramCredentialDeletion,
) -> Result<VersionedRecord, ApiError> {
    let mechanism = mechanism(&asked.name, asked.mechanism)?;
    if image.scram.get(mechanism.id(), &asked.name).is_none() {
        let why = "Attempt to delete a user credential that does not exist";
        return Err(ApiError::new(ErrorCode::ResourceNotFound, why));
    }
    let record = RemoveUserScramCredentialRecord {
        name: asked.name.clone(),
        mechanism: mechanism.id(),
        ..Default::default()
    };
    Ok((MetadataRecord::RemoveUserScramCredential(record), 0))
}

/// Checks a new or changed SCRAM credential, and returns the record that stores it.
fn upsertion_record(asked: &ScramCredentialUpsertion) -> Result<VersionedRecord, ApiError> {
    let mechanism = mechanism(&asked.name, asked.mechanism)?;
    if asked.iterations < mechanism.min_iterations() {
        return Err(unacceptable("Too few iterations"));
    }
    if asked.iterations > mechanism.max_iterations() {
        return Err(unacceptable("Too many iterations"));
    }
    if asked.salted_password.is_empty() {
        // Java's cipher refuses an empty key, and Kafka responds with the exception's text.
        return Err(ApiError::new(ErrorCode::UnknownServerError, "Empty key"));
    }

    let credential = mechanism.credential(&asked.salt, &asked.salted_password, asked.iterations);
    let record = UserScramCredentialRecord {
        name: asked.name.clone(),
        mechanism: mechanism.id(),
        salt: credential.salt,
        stored_key: credential.stored_key,
        server_key: credential.server_key,
        iterations: asked.iterations,
        ..Default::default()
    };
    Ok((MetadataRecord::UserScramCredential(record), 0))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use vltava_metadata::{Delta, MetadataVersion};
    use vltava_protocol::wire::stored::metadata::{DelegationTokenRecord, FeatureLevelRecord};

    fn set(name: &str, mechanism: i8, iterations: i32) -> ScramCredentialUpsertion {
        ScramCredentialUpsertion {
            name: name.to_owned(),
            mechanism,
            iterations,
            salt: Bytes::from_static(b"salt"),
            salted_password: Bytes::from_static(b"salted password"),
            ..Default::default()
        }
    }

    fn delete(name: &str, mechanism: i8) -> ScramCredentialDeletion {
        ScramCredentialDeletion { name: name.to_owned(), mechanism, ..Default::default() }
    }

    fn new_cluster() -> Delta {
        let mut delta = Delta::new(&Image::default());
        let level = FeatureLevelRecord {
            name: "metadata.version".to_owned(),
            feature_level: MetadataVersion::LATEST.level(),
            ..Default::default()
        };
        delta.replay(&MetadataRecord::FeatureLevel(level)).expect("a level");
        delta
    }

    #[test]
    fn tokens_go_with_the_last_credential_of_their_owner_or_requester() {
        let mut delta = new_cluster();
        for (id, owner, requester) in [("a", "u", "v"), ("b", "v", "u"), ("c", "v", "v")] {
            let token = DelegationTokenRecord {
                token_id: id.to_owned(),
                owner: format!("User:{owner}"),
                requester: format!("User:{requester}"),
                ..Default::default()
            };
            delta.replay(&MetadataRecord::DelegationToken(token)).expect("a token");
        }
        for (deletions, upsertions, left) in [
            (vec![], vec![set("u", 1, 4096)], "abc"),
            (vec![], vec![set("u", 1, 8192)], "abc"),
            (vec![], vec![set("u", 2, 4096)], "abc"),
            (vec![delete("u", 1), delete("v", 1)], vec![], "abc"),
            (vec![delete("u", 2)], vec![], "c"),
        ] {
            let request =
                AlterUserScramCredentialsRequest { deletions, upsertions, ..Default::default() };
            for (record, _) in &alter(delta.image(), &request).records {
                delta.replay(record).expect("a record that fits");
            }
            assert_eq!(delta.image().delegation_tokens.keys().cloned().collect::<String>(), left);
        }
    }

    #[test]
    fn credentials_change_as_kafka_changes_them() {
        let mut delta = new_cluster();
        let twice = "The request changes one user's credentials twice";
        let missing = "Attempt to delete a user credential that does not exist";
        for (deletions, upsertions, says) in [
            (vec![], vec![set("u", 1, 4096), set("v", 2, 16384)], "ok ok"),
            (vec![], vec![set("u", 1, 4095)], "Too few iterations"),
            (vec![], vec![set("u", 1, 16385)], "Too many iterations"),
            (vec![], vec![set("", 1, 4096)], "Username must not be empty"),
            (vec![], vec![set("u", 3, 4096)], "Unknown SCRAM mechanism"),
            (vec![], vec![set("u", 1, 4096), set("u", 2, 4096)], twice),
            (vec![delete("u", 1)], vec![set("u", 2, 4096)], twice),
            (vec![delete("u", 2)], vec![], missing),
            (vec![delete("u", 2)], vec![set("u", 2, 4096)], missing),
            (vec![delete("u", 1), delete("v", 2)], vec![], "ok ok"),
            (vec![delete("u", 1)], vec![], missing),
        ] {
            let request =
                AlterUserScramCredentialsRequest { deletions, upsertions, ..Default::default() };
            let decision = alter(delta.image(), &request);
            for (record, _) in &decision.records {
                delta.replay(record).expect("a record that fits");
            }
            let results = decision.reply.results.iter();
            let told = results.map(|one| one.error_message.as_deref().unwrap_or("ok"));
            assert_eq!(told.collect::<Vec<_>>().join(" "), says);
        }
        assert!(delta.image().scram.is_empty());
    }
}
