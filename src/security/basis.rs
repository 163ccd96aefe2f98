//! What the login of an open connection rests on, and when that ends it. Reads no clock, and asks no server.
//!
//! * A credential that is deleted ends its logins at once.
//! * A password that is replaced ends them after [`REPLACED_MS`], so that applications can be given the new one.
//! * A Kerberos ticket ends them when it expires: the KDC cannot be asked whether its user still exists.
//!
//! The last two spare the connections between nodes, because a late renewal must not stop the cluster.

use std::fmt;

use crate::listener::ListenerSecurity;
use crate::tokens::USER_IS_GONE;
use crate::users::ClusterUsers;
use vltava_metadata::access::Tenure;
use vltava_network::ldap::Lease;
use vltava_network::sasl::{Evidence, Users as _};
use vltava_protocol::types::Millis;

/// How long a login outlasts the change of its password.
const REPLACED_MS: Millis = 5 * 60_000;

/// The credential of one login, with what has been seen of it since.
pub struct Basis {
    evidence: Evidence,
    /// Of the SCRAM credential, when it was last seen unchanged.
    tenure: Option<Tenure>,
    /// When the password was first seen to be another one.
    replaced_at_ms: Option<Millis>,
    /// The directory's answers about the users of a delegation token.
    leases: Vec<Lease>,
}

impl fmt::Debug for Basis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Basis")
    }
}

/// The state of a login's credential.
enum State {
    Valid,
    Replaced,
    Expired,
    /// With the reason for the log.
    Withdrawn(&'static str),
}

impl Basis {
    /// The basis of a login that `user` has just made.
    pub fn new(
        evidence: Evidence,
        user: &str,
        users: &ClusterUsers,
        security: &ListenerSecurity,
    ) -> Self {
        let mut basis = Self { evidence, tenure: None, replaced_at_ms: None, leases: Vec::new() };
        // Takes note of the credential as it is now.
        basis.observe(user, users, security);
        basis
    }

    /// Makes a login by a delegation token end with these answers of the directory.
    pub fn with_leases(self, leases: Vec<Lease>) -> Self {
        Self { leases, ..self }
    }

    /// The reason why the login of `user` must end now, if there is one. `is_node` tells whether
    /// the peer is a node of the cluster.
    pub fn end(
        &mut self,
        user: &str,
        users: &ClusterUsers,
        security: &ListenerSecurity,
        is_node: impl FnOnce() -> bool,
    ) -> Option<&'static str> {
        let why = match self.observe(user, users, security) {
            State::Valid => {
                self.replaced_at_ms = None;
                return None;
            }
            State::Withdrawn(why) => return Some(why),
            State::Expired => "the Kerberos ticket has expired",
            State::Replaced => {
                let replaced_at_ms = *self.replaced_at_ms.get_or_insert(users.now_ms);
                if users.now_ms - replaced_at_ms < REPLACED_MS {
                    return None;
                }
                "the user's password was changed"
            }
        };
        if is_node() { None } else { Some(why) }
    }

    /// Compares the credential of the login with the user's present one.
    fn observe(&mut self, user: &str, users: &ClusterUsers, security: &ListenerSecurity) -> State {
        const DELETED: State = State::Withdrawn("the user's password was deleted");

        match &mut self.evidence {
            Evidence::Scram { mechanism, stored_key } => {
                let scram = &users.image.scram;
                let Some(present) = scram.get(mechanism.id(), user) else { return DELETED };
                let tenure = scram.tenure(mechanism.id(), user);
                if present.stored_key == *stored_key {
                    // A snapshot of the metadata gives every credential a new tenure.
                    self.tenure = tenure.cloned();
                    return State::Valid;
                }
                // With another tenure, the user was deleted and created again between two looks.
                let is_same_user = self.tenure.as_ref().zip(tenure).is_some_and(|(a, b)| a.is(b));
                if is_same_user { State::Replaced } else { DELETED }
            }
            Evidence::Plain(digest) => {
                match security.logins.as_ref().and_then(|logins| logins.server.digest(user)) {
                    Some(present) if present == digest.as_slice() => State::Valid,
                    Some(_) => State::Replaced,
                    None => DELETED,
                }
            }
            Evidence::Directory(version) => {
                if security.is_reserved(user, &users.image) {
                    return State::Withdrawn(
                        "the cluster now has a user of its own with this name",
                    );
                }
                let directory = security.password_directory();
                match directory.and_then(|directory| directory.password_version(user)) {
                    Some(present) if *version.get_or_insert_with(|| present.clone()) != present => {
                        State::Replaced
                    }
                    _ => State::Valid,
                }
            }
            Evidence::Token(_) if self.leases.iter().any(Lease::is_over) => {
                State::Withdrawn("the LDAP directory's answer about the token's user has changed")
            }
            Evidence::Token(id)
                if users
                    .image
                    .delegation_tokens
                    .get(id.as_str())
                    .is_some_and(|token| security.has_lost_user(token, &users.image)) =>
            {
                State::Withdrawn(USER_IS_GONE)
            }
            Evidence::Token(id) => match users.token(id) {
                Some(token) if users.now_ms < token.expires_at_ms => State::Valid,
                _ => State::Withdrawn("the delegation token has expired, or was removed"),
            },
            Evidence::Ticket(ends_at_ms) if users.now_ms > *ends_at_ms => State::Expired,
            Evidence::Ticket(_) => State::Valid,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use vltava_config::Config;
    use vltava_metadata::access::UserSource;
    use vltava_metadata::{Delta, Image};
    use vltava_network::sasl::scram::Mechanism;
    use vltava_network::sasl::{self, LDAP_HANDLER, Step};
    use vltava_protocol::wire::stored::metadata::{
        DelegationTokenRecord, MetadataRecord, RemoveDelegationTokenRecord,
        RemoveUserScramCredentialRecord, UserScramCredentialRecord,
    };

    const MECHANISM: Mechanism = Mechanism::Sha512;
    const DELETED: Option<&str> = Some("the user's password was deleted");
    const CHANGED: Option<&str> = Some("the user's password was changed");

    /// A cluster's users, and a listener. All logins are those of `ann`.
    struct World {
        users: ClusterUsers,
        security: ListenerSecurity,
    }

    fn listener(accounts: &str, shared_users: &str) -> ListenerSecurity {
        let module = "org.apache.kafka.common.security.plain.PlainLoginModule";
        let jaas = format!("{module} required {accounts};");
        let config = Config::from_map([
            ("process.roles", "broker"),
            ("node.id", "1"),
            ("listeners", "IN://127.0.0.1:9092"),
            ("inter.broker.listener.name", "IN"),
            ("controller.listener.names", "C"),
            ("controller.quorum.voters", "2@127.0.0.1:9093"),
            ("listener.security.protocol.map", "IN:SASL_PLAINTEXT,C:PLAINTEXT"),
            ("sasl.enabled.mechanisms", "PLAIN"),
            ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
            ("listener.name.in.plain.sasl.jaas.config", jaas.as_str()),
            ("listener.name.in.plain.sasl.server.callback.handler.class", LDAP_HANDLER),
            ("ldap.java.naming.provider.url", "ldap://127.0.0.1:1"),
            ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
            ("super.users", "User:admin"),
            ("login.shared.users", shared_users),
        ]);
        ListenerSecurity::load(&config.expect("a configuration"), "IN").expect("a listener")
    }

    impl World {
        fn new() -> Self {
            let users = ClusterUsers { image: Arc::new(Image::default()), now_ms: 0 };
            Self { users, security: listener("", "") }
        }

        fn replay(&mut self, record: MetadataRecord) {
            let mut delta = Delta::new(&self.users.image);
            delta.replay(&record).expect("a record that fits");
            self.users.image = Arc::new(delta.image().clone());
        }

        fn set_password(&mut self, key: &'static str) -> Evidence {
            self.replay(MetadataRecord::UserScramCredential(UserScramCredentialRecord {
                name: "ann".to_owned(),
                mechanism: MECHANISM.id(),
                stored_key: key.into(),
                ..Default::default()
            }));
            Evidence::Scram { mechanism: MECHANISM, stored_key: key.into() }
        }

        fn delete_password(&mut self) {
            let record = RemoveUserScramCredentialRecord {
                name: "ann".to_owned(),
                mechanism: MECHANISM.id(),
                ..Default::default()
            };
            self.replay(MetadataRecord::RemoveUserScramCredential(record));
        }

        fn log_in(&self, evidence: Evidence) -> Basis {
            Basis::new(evidence, "ann", &self.users, &self.security)
        }

        fn end(&self, basis: &mut Basis) -> Option<&'static str> {
            basis.end("ann", &self.users, &self.security, || false)
        }

        fn end_of_node(&self, basis: &mut Basis) -> Option<&'static str> {
            basis.end("ann", &self.users, &self.security, || true)
        }
    }

    #[test]
    fn a_deleted_password_ends_its_logins_even_if_the_user_is_created_again() {
        let mut world = World::new();
        let evidence = world.set_password("old");
        let mut basis = world.log_in(evidence);
        assert_eq!(world.end(&mut basis), None);
        world.delete_password();
        assert_eq!(world.end_of_node(&mut basis), DELETED);
        world.set_password("new");
        assert_eq!(world.end(&mut basis), DELETED);
    }

    #[test]
    fn a_changed_password_ends_the_logins_of_clients_after_a_while() {
        let mut world = World::new();
        let evidence = world.set_password("old");
        let mut basis = world.log_in(evidence);
        world.set_password("new");
        assert_eq!(world.end(&mut basis), None);
        world.users.now_ms = REPLACED_MS - 1;
        assert_eq!(world.end(&mut basis), None);
        world.users.now_ms = REPLACED_MS;
        assert_eq!(world.end_of_node(&mut basis), None);
        assert_eq!(world.end(&mut basis), CHANGED);
    }

    #[test]
    fn a_login_that_is_finished_after_a_change_does_not_last() {
        let mut world = World::new();
        let evidence = world.set_password("old");
        world.set_password("new");
        assert_eq!(world.end(&mut world.log_in(evidence)), DELETED);
    }

    #[test]
    fn logins_by_plain_follow_the_settings_of_the_listener() {
        let mut world = World { security: listener("user_ann=old", ""), ..World::new() };
        let server = &world.security.logins.as_ref().expect("it has logins").server;
        let mut exchange = server.begin(sasl::Mechanism::Plain).expect("it is enabled");
        assert!(matches!(exchange.step(b"\0ann\0old", &world.users, 0), Step::Done { .. }));
        let mut basis = world.log_in(exchange.take_evidence().expect("a password"));

        for (accounts, end) in [
            ("user_ann=old user_bob=other", None),
            ("user_ann=old", None),
            ("user_ann=new", None),
            ("user_ann=new", CHANGED),
            ("user_bob=other", DELETED),
        ] {
            world.security = listener(accounts, "");
            world.users.now_ms += REPLACED_MS;
            assert_eq!(world.end(&mut basis), end, "{accounts}");
        }
    }

    #[test]
    fn tokens_and_tickets_end_their_logins() {
        let mut world = World::new();
        let token = |expiration_timestamp| {
            MetadataRecord::DelegationToken(DelegationTokenRecord {
                token_id: "t".to_owned(),
                owner: "User:ann".to_owned(),
                expiration_timestamp,
                max_timestamp: 100,
                ..Default::default()
            })
        };
        world.replay(token(100));
        let mut by_token = world.log_in(Evidence::Token("t".to_owned()));
        let mut by_ticket = world.log_in(Evidence::Ticket(10));
        assert_eq!((world.end(&mut by_token), world.end(&mut by_ticket)), (None, None));

        world.users.now_ms = 11;
        assert!(world.end(&mut by_ticket).is_some() && world.end_of_node(&mut by_ticket).is_none());
        world.replay(token(11));
        assert!(world.end(&mut by_token).is_some(), "its life was cut short");
        world.replay(token(100));
        let removal =
            RemoveDelegationTokenRecord { token_id: "t".to_owned(), ..Default::default() };
        world.replay(MetadataRecord::RemoveDelegationToken(removal));
        assert!(world.end(&mut by_token).is_some(), "it was removed");
    }

    #[test]
    fn a_directory_cannot_stand_in_for_a_user_of_the_cluster() {
        let mut world = World::new();
        let mut basis = world.log_in(Evidence::Directory(None));
        assert_eq!(world.end(&mut basis), None);
        assert!(world.security.is_reserved("admin", &world.users.image));
        world.set_password("own");
        assert!(world.end(&mut basis).is_some());

        world.security = listener("", "admin,ann");
        assert_eq!(world.end(&mut basis), None);
        assert!(!world.security.is_reserved("admin", &world.users.image));
    }

    #[test]
    fn a_wildcard_shares_all_names_except_those_of_super_users() {
        let mut world = World { security: listener("", "*"), ..World::new() };
        world.set_password("own");
        assert!(!world.security.is_reserved("ann", &world.users.image));
        assert!(world.security.is_reserved("admin", &world.users.image));
    }

    #[test]
    fn a_token_ends_with_its_owner_and_with_its_requester() {
        let mut world = World { security: listener("user_bob=secret", ""), ..World::new() };
        world.set_password("own");
        world.replay(MetadataRecord::DelegationToken(DelegationTokenRecord {
            token_id: "t".to_owned(),
            owner: "User:ann".to_owned(),
            requester: "User:bob".to_owned(),
            expiration_timestamp: 100,
            max_timestamp: 100,
            unknown_tags: UserSource::tags([UserSource::Scram, UserSource::Plain]),
            ..Default::default()
        }));
        let mut basis = world.log_in(Evidence::Token("t".to_owned()));
        assert_eq!(world.end(&mut basis), None);

        world.security = listener("", "");
        assert_eq!(world.end(&mut basis), Some(USER_IS_GONE));
        world.security = listener("user_bob=other", "");
        assert_eq!(world.end(&mut basis), None);
        world.delete_password();
        assert_eq!(world.end(&mut basis), Some(USER_IS_GONE));
    }
}
