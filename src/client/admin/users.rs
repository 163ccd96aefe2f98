//! Describes and alters the SCRAM credentials of users (KIP-554).

use crate::{ClientError, Cluster};
use vltava_network::sasl::scram::Mechanism;
use vltava_protocol::types::Uuid;
use vltava_protocol::wire::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, ScramCredentialDeletion, ScramCredentialUpsertion,
};
use vltava_protocol::wire::messages::describe_user_scram_credentials::DescribeUserScramCredentialsRequest;

/// All users that have credentials, each with its mechanisms.
pub async fn all(cluster: &mut Cluster) -> Result<Vec<(String, Vec<Mechanism>)>, ClientError> {
    let request = DescribeUserScramCredentialsRequest { users: None, ..Default::default() };
    let users = cluster.call(&request).await?.results.into_iter().map(|user| {
        let mechanisms =
            user.credential_infos.iter().filter_map(|info| Mechanism::from_id(info.mechanism));
        (user.user, mechanisms.collect())
    });
    Ok(users.collect())
}

/// Deletes a user's credentials for the mechanisms in `deleted`, and sets those in `set`, each from
/// a password and a number of iterations. A password is salted and hashed here; it is never sent.
pub async fn alter(
    cluster: &mut Cluster,
    user: &str,
    deleted: &[Mechanism],
    set: &[(Mechanism, &str, i32)],
) -> Result<(), ClientError> {
    let deletions = deleted.iter().map(|mechanism| ScramCredentialDeletion {
        name: user.to_owned(),
        mechanism: mechanism.id(),
        ..Default::default()
    });

    let upsertions = set.iter().map(|&(mechanism, password, iterations)| {
        let salt = Uuid::random().as_bytes().to_vec();
        let salted = mechanism.salted_password(password, &salt, iterations.unsigned_abs());
        ScramCredentialUpsertion {
            name: user.to_owned(),
            mechanism: mechanism.id(),
            iterations,
            salt: salt.into(),
            salted_password: salted.into(),
            ..Default::default()
        }
    });

    let deletions = deletions.collect();
    let upsertions = upsertions.collect();
    let request = AlterUserScramCredentialsRequest { deletions, upsertions, ..Default::default() };
    cluster.call(&request).await.map(drop)
}
