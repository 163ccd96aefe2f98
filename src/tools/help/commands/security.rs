//! The tools for permissions, tokens and keys.

use super::shared::{CLIENT_FILE, CONTROLLER, JSON, SERVER};
use crate::help::{Program, opt};

pub const ACLS: Program = Program::new("vltava acls",
    "Adds, removes and lists ACLs, which allow or deny operations.")
    .joptsimple()
    .examples(&[
        ("Let a user write to a topic",
            "vltava acls --bootstrap-server localhost:9092 --add --allow-principal User:alice --producer --topic \
             orders"),
        ("Let a user read all topics that begin with shop-",
            "vltava acls --bootstrap-server localhost:9092 --add --allow-principal User:bob --operation Read \
             --topic shop- --resource-pattern-type prefixed"),
        ("Every ACL that applies to a topic",
            "vltava acls --bootstrap-server localhost:9092 --list --topic orders --resource-pattern-type match"),
    ])
    .options(&[
        ("Connection", &[
            SERVER.one_of("address"),
            CONTROLLER.one_of("address"),
            CLIENT_FILE.written("--command-config [FILE]"),
        ]),
        ("Actions", &[
            opt("--list", "Print the ACLs of the given resources, or all ACLs.").one_of("action"),
            opt("--add", "Add ACLs.").one_of("action"),
            opt("--remove",
                "Delete ACLs, after asking for confirmation. Without a principal, delete all ACLs \
                 of the given resources.").one_of("action"),
            opt("--force", "With --remove: do not ask for confirmation."),
            JSON,
        ]),
        ("Principals and hosts, each repeatable", &[
            opt("--allow-principal PRINCIPAL",
                "The principal that is allowed the operations, such as User:alice. User:* means \
                 every user."),
            opt("--allow-host ADDRESS",
                "Allow the operations only from this address. (default: *)"),
            opt("--deny-principal PRINCIPAL",
                "The principal that is denied the operations, whatever other ACLs allow."),
            opt("--deny-host ADDRESS", "Deny the operations only from this address. (default: *)"),
            opt("--principal [PRINCIPAL]", "With --list: only the ACLs that name this principal."),
        ]),
        ("Resources, each repeatable; the name * means all", &[
            opt("--topic NAME", "A topic."),
            opt("--group NAME", "A group."),
            opt("--transactional-id ID", "A producer's transactional id."),
            opt("--cluster", "The cluster itself, for administration."),
            opt("--delegation-token ID", "A delegation token."),
            opt("--user-principal PRINCIPAL",
                "A user for whom other users create or describe delegation tokens."),
            opt("--resource-pattern-type TYPE",
                "How resource names are matched: 'literal' or 'prefixed'. --list and --remove also \
                 accept 'any', which selects both kinds, and 'match', which selects every ACL that \
                 applies to the name. (default: literal)"),
        ]),
        ("Permissions", &[
            opt("--operation NAME",
                "The operation: Read, Write, Create, Delete, Describe, Alter, DescribeConfigs, \
                 AlterConfigs, ClusterAction, IdempotentWrite, CreateTokens, DescribeTokens, \
                 TwoPhaseCommit or All. May be repeated. (default: All)"),
            opt("--producer",
                "The permissions of a producer: Write, Describe and Create on --topic, and the use \
                 of --transactional-id."),
            opt("--idempotent", "With --producer: IdempotentWrite on the cluster too."),
            opt("--consumer",
                "The permissions of a consumer: Read and Describe on --topic, and Read on \
                 --group."),
            opt("--preset NAME",
                "A predefined set of permissions. These presets apply to the given resources: \
                 DeveloperRead, DeveloperWrite, DeveloperManage, ResourceOwner. These apply to the \
                 whole cluster: Operator, ClusterAdmin, SecurityAdmin, UserAdmin, SystemAdmin."),
            opt("--role NAME",
                "Add, remove or list the members of a role. --allow-principal names the members. \
                 Other ACLs refer to the role as Role:NAME."),
        ]),
    ]);

pub const DELEGATION_TOKENS: Program = Program::new("vltava delegation-tokens",
    "Manages delegation tokens, with which a job logs in as a user for a limited time.")
    .joptsimple()
    .examples(&[
        ("A token that lives a day at most",
            "vltava delegation-tokens --bootstrap-server localhost:9092 --command-config alice.properties --create \
             --max-life-time-period 86400000"),
        ("The tokens that you may see",
            "vltava delegation-tokens --bootstrap-server localhost:9092 --command-config alice.properties \
             --describe"),
    ])
    .options(&[
        ("Connection", &[SERVER.required(), CLIENT_FILE.required()]),
        ("Actions", &[
            opt("--create",
                "Issue a token, and print its id and its secret. Needs --max-life-time-period.").one_of("action"),
            opt("--describe", "Print tokens.").one_of("action"),
            opt("--renew",
                "Postpone a token's expiry. Needs --hmac and \
                 --renew-time-period.").one_of("action"),
            opt("--expire",
                "Expire a token. Needs --hmac and --expiry-time-period.").one_of("action"),
        ]),
        ("Token", &[
            opt("--hmac [SECRET]", "The token's secret, as --create has printed it."),
            opt("--owner-principal [PRINCIPAL]",
                "The user that a new token logs in as, such as User:alice. The default is your own \
                 user. With --describe: show only this owner's tokens."),
            opt("--renewer-principal [PRINCIPAL]", "Another user who may renew the new token. May be repeated."),
        ]),
        ("Times, counted from now", &[
            opt("--max-life-time-period [MS]",
                "The token's maximum lifetime in milliseconds, which no renewal can extend. -1 \
                 uses delegation.token.max.lifetime.ms."),
            opt("--renew-time-period [MS]",
                "With --renew: the milliseconds until the token expires. -1 uses \
                 delegation.token.expiry.time.ms."),
            opt("--expiry-time-period [MS]",
                "With --expire: the milliseconds until the token expires. -1 expires it at once."),
        ]),
    ]);

pub const MASTER_KEYS: Program = Program::new("vltava master-keys",
    "Makes, wraps and checks the master keys for encryption at rest.")
    .examples(&[
        ("A line for the key file", "vltava master-keys new main"),
        ("Whether each key can be used", "vltava master-keys check master.keys"),
    ])
    .arguments("ACTION SUBJECT", &[
        ("new NAME", "Generate a key, and print it as a line for the key file."),
        ("wrap FILE", "Write the keys of FILE to a new file, each wrapped by the newest version of Vault's key."),
        ("check FILE", "Say for each key of FILE whether it can be used."),
    ])
    .options(&[
        ("Vault", &[
            opt("--wrap", "With new: have Vault wrap the key."),
            opt("--to FILE", "With wrap: the file to write the wrapped keys to."),
            opt("--vault-config FILE",
                "A file with the vault.* settings, such as a node's server.properties. Without \
                 this option, the variables VAULT_ADDR, VAULT_TOKEN, VAULT_NAMESPACE and \
                 VAULT_CACERT say how to reach Vault."),
        ]),
    ])
    .notes("The command never changes an existing key file.\n\
            Exit codes: 0 done, 1 a key cannot be used, or something failed, 2 the command line is \
            invalid.");
