//! Compares the passwords of the files with those in the cluster, by logging in with them. A cluster
//! never shows a password, and no hash of one is stored where the readers of the state topic could
//! get it.
//!
//! A password that differs causes a failed login. So the number of such attempts is bounded, and
//! none is made on a listener that is not known to offer SCRAM.

use std::collections::{BTreeMap, BTreeSet};

use super::model::Item;
use super::present::Present;
use super::wanted::Wanted;
use vltava_client::{ClientError, Cluster};
use vltava_network::sasl::{Login, Mechanism};

/// The most failed logins of one command. A change of all passwords must not look like an attack.
const FAILED_LOGINS_MAX: usize = 5;
/// The words by which Kafka refuses a wrong password, and Vltava after it. They count as protocol,
/// because the error code has other causes too.
pub(super) const WRONG_PASSWORD: &str = "invalid credentials";

/// How a secret of the files compares with the one in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Comparison {
    Same,
    Different,
}

/// The comparison of each secret for which one is known.
pub(super) type Comparisons = BTreeMap<Item, Comparison>;

/// Compares the passwords that both the files and the cluster have. The result lacks those that
/// could not be compared.
pub(super) async fn compare_all(
    cluster: &Cluster,
    wanted: &Wanted,
    present: &Present,
) -> Comparisons {
    let mut comparisons = Comparisons::new();
    // Prefer a broker that is known to answer.
    let Some(broker) = cluster.nodes().max_by_key(|node| cluster.is_connected(node.id)) else {
        return comparisons;
    };
    let address = broker.address();

    let mut failed_logins = 0;
    let mut unusable_mechanisms = BTreeSet::new();
    for item in wanted.secrets.keys() {
        let Item::Password(_, mechanism) = item else { continue };
        let can_be_compared = present.items.contains_key(item)
            && !wanted.unresolved.contains(item)
            && !unusable_mechanisms.contains(mechanism);
        if !can_be_compared {
            continue;
        }

        let Some(comparison) = compare(cluster, &address, wanted, item).await else {
            // The listener probably lacks this mechanism, so further attempts would fail too.
            unusable_mechanisms.insert(mechanism);
            continue;
        };
        comparisons.insert(item.clone(), comparison);

        if comparison == Comparison::Different {
            failed_logins += 1;
            if failed_logins == FAILED_LOGINS_MAX {
                break;
            }
        }
    }
    comparisons
}

/// Logs in at the broker `address` with the password that the files have for `item`. Returns `None`
/// if that tells nothing about the password.
pub(super) async fn compare(
    cluster: &Cluster,
    address: &str,
    wanted: &Wanted,
    item: &Item,
) -> Option<Comparison> {
    // Only the command's own login shows that the listener offers SCRAM.
    if !matches!(cluster.login_mechanism()?, Mechanism::ScramSha256 | Mechanism::ScramSha512) {
        return None;
    }
    let Item::Password(user, mechanism) = item else { return None };
    let password = wanted.secrets.get(item)?;

    let login =
        Login::with_password(Mechanism::from_name(mechanism)?, user.clone(), password.clone());
    match cluster.try_login(address, login).await {
        Ok(()) => Some(Comparison::Same),
        Err(ClientError::Login(why)) if why.contains(WRONG_PASSWORD) => Some(Comparison::Different),
        Err(_) => None,
    }
}
