//! The constants of access control and their numbers in the protocol: kinds of resources, patterns, operations,
//! permissions. Decides nothing.

use vltava_protocol::acl::Acl;

macro_rules! words {
    ($(#[$doc:meta])* $type:ident { $($variant:ident = $code:literal, $name:literal, $spelled:literal;)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $type {
            $(#[doc = concat!("`", $name, "`, ", $code, " in the protocol.")] $variant,)*
        }

        impl $type {
            /// All variants of this enum, in the protocol's order.
            pub const ALL: &'static [Self] = &[$(Self::$variant),*];

            /// The constant with this number in the protocol, if there is one.
            pub const fn from_code(code: i8) -> Option<Self> {
                match code {
                    $($code => Some(Self::$variant),)*
                    _ => None,
                }
            }

            /// The number in the protocol.
            pub const fn code(self) -> i8 {
                match self {
                    $(Self::$variant => $code,)*
                }
            }

            /// The name in Kafka's messages, such as `TRANSACTIONAL_ID`.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            /// The name on command lines and in Kafka's audit log, such as `TransactionalId`.
            pub const fn spelled(self) -> &'static str {
                match self {
                    $(Self::$variant => $spelled,)*
                }
            }

            /// The constant with this name in either form, in upper or lower case.
            pub fn from_name(name: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|word| {
                    word.name().eq_ignore_ascii_case(name)
                        || word.spelled().eq_ignore_ascii_case(name)
                })
            }
        }
    };
}

words! {
    /// A kind of resource.
    ResourceType {
        Any = 1, "ANY", "Any";
        Topic = 2, "TOPIC", "Topic";
        Group = 3, "GROUP", "Group";
        Cluster = 4, "CLUSTER", "Cluster";
        TransactionalId = 5, "TRANSACTIONAL_ID", "TransactionalId";
        DelegationToken = 6, "DELEGATION_TOKEN", "DelegationToken";
        User = 7, "USER", "User";
    }
}

words! {
    /// How a pattern's name matches the names of resources.
    PatternType {
        Any = 1, "ANY", "Any";
        Match = 2, "MATCH", "Match";
        Literal = 3, "LITERAL", "Literal";
        Prefixed = 4, "PREFIXED", "Prefixed";
    }
}

words! {
    /// An operation on a resource.
    Operation {
        Any = 1, "ANY", "Any";
        All = 2, "ALL", "All";
        Read = 3, "READ", "Read";
        Write = 4, "WRITE", "Write";
        Create = 5, "CREATE", "Create";
        Delete = 6, "DELETE", "Delete";
        Alter = 7, "ALTER", "Alter";
        Describe = 8, "DESCRIBE", "Describe";
        ClusterAction = 9, "CLUSTER_ACTION", "ClusterAction";
        DescribeConfigs = 10, "DESCRIBE_CONFIGS", "DescribeConfigs";
        AlterConfigs = 11, "ALTER_CONFIGS", "AlterConfigs";
        IdempotentWrite = 12, "IDEMPOTENT_WRITE", "IdempotentWrite";
        CreateTokens = 13, "CREATE_TOKENS", "CreateTokens";
        DescribeTokens = 14, "DESCRIBE_TOKENS", "DescribeTokens";
        TwoPhaseCommit = 15, "TWO_PHASE_COMMIT", "TwoPhaseCommit";
    }
}

words! {
    /// Whether an ACL allows or denies.
    PermissionType {
        Any = 1, "ANY", "Any";
        Deny = 2, "DENY", "Deny";
        Allow = 3, "ALLOW", "Allow";
    }
}

/// The name of the cluster as a resource. There is no other.
pub const CLUSTER_NAME: &str = "kafka-cluster";
/// Stands for every name in a literal pattern, and for every host.
pub const WILDCARD: &str = "*";
/// Stands for every principal.
pub const WILDCARD_PRINCIPAL: &str = "User:*";

impl ResourceType {
    /// The operations that a resource of this kind has.
    pub const fn operations(self) -> &'static [Operation] {
        use Operation::{
            Alter, AlterConfigs, ClusterAction, Create, CreateTokens, Delete, Describe,
            DescribeConfigs, DescribeTokens, IdempotentWrite, Read, TwoPhaseCommit, Write,
        };
        match self {
            Self::Any => &[],
            Self::Topic => {
                &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs]
            }
            Self::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Self::Cluster => &[
                Create,
                Alter,
                Describe,
                ClusterAction,
                DescribeConfigs,
                AlterConfigs,
                IdempotentWrite,
            ],
            Self::TransactionalId => &[Write, Describe, TwoPhaseCommit],
            Self::DelegationToken => &[Describe],
            Self::User => &[CreateTokens, DescribeTokens],
        }
    }
}

/// A set of operations as responses carry it: one bit for the number of each (KIP-430).
pub fn bits(operations: impl IntoIterator<Item = Operation>) -> i32 {
    operations.into_iter().fold(0, |bits, operation| bits | 1 << operation.code())
}

pub fn in_words(acl: &Acl) -> String {
    let permission =
        PermissionType::from_code(acl.permission_type).map_or("?", PermissionType::name);
    let operation = Operation::from_code(acl.operation).map_or("?", Operation::spelled);
    let kind = ResourceType::from_code(acl.resource_type).map_or("?", ResourceType::spelled);
    let pattern = if acl.pattern_type == PatternType::Prefixed.code() { " prefix" } else { "" };
    format!(
        "{permission} {} {operation} on {kind}{pattern} {} from {}",
        acl.principal, acl.resource_name, acl.host
    )
}

/// The numbers of a resource type, a pattern type, an operation and a permission. The error is an unknown name.
pub fn codes([resource, pattern, operation, permission]: [&str; 4]) -> Result<[i8; 4], &str> {
    Ok([
        ResourceType::from_name(resource).ok_or(resource)?.code(),
        PatternType::from_name(pattern).ok_or(pattern)?.code(),
        Operation::from_name(operation).ok_or(operation)?.code(),
        PermissionType::from_name(permission).ok_or(permission)?.code(),
    ])
}

/// The words for the numbers of [`codes`], such as `Topic`, `Prefixed`, `Read` and `Allow`.
pub fn spelled([resource, pattern, operation, permission]: [i8; 4]) -> [Option<&'static str>; 4] {
    [
        ResourceType::from_code(resource).map(ResourceType::spelled),
        PatternType::from_code(pattern).map(PatternType::spelled),
        Operation::from_code(operation).map(Operation::spelled),
        PermissionType::from_code(permission).map(PermissionType::spelled),
    ]
}
