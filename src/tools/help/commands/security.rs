//! The tools for permissions, tokens and keys.

use super::shared::{CLIENT_FILE, CONTROLLER, JSON, SERVER};
use crate::help::{Program, opt};

pub const ACLS: Program = Program::new("vltava acls", "Grants, denies and lists permissions.")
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
            opt("--list", "Print the ACLs of the given resources, or all.").one_of("action"),
            opt("--add", "Store ACLs.").one_of("action"),
            opt("--remove",
                "Delete ACLs, after a question. Without a principal: all ACLs of the resources.").one_of("action"),
            opt("--force", "Do not ask before --remove."),
            JSON,
        ]),
        ("Principals and hosts, each repeatable", &[
            opt("--allow-principal PRINCIPAL",
                "The one who gets the permission, such as User:alice. User:* is everybody."),
            opt("--allow-host ADDRESS", "Allow it from this address alone. (default: *)"),
            opt("--deny-principal PRINCIPAL", "The one who is refused, whatever other ACLs allow."),
            opt("--deny-host ADDRESS", "Refuse it from this address alone. (default: *)"),
            opt("--principal [PRINCIPAL]", "With --list: only the ACLs that name this principal."),
        ]),
        ("Resources, each repeatable; the name * means all", &[
            opt("--topic NAME", "A topic."),
            opt("--group NAME", "A group."),
            opt("--transactional-id ID", "The transactions of a producer."),
            opt("--cluster", "The cluster itself, for administration."),
            opt("--delegation-token ID", "A token."),
            opt("--user-principal PRINCIPAL", "A user for whom others create or look up tokens."),
            opt("--resource-pattern-type TYPE",
                "How names are meant: literal or prefixed. --list and --remove also take any, for both kinds, and \
                 match, for every ACL that covers the name. (default: literal)"),
        ]),
        ("Permissions", &[
            opt("--operation NAME",
                "Read, Write, Create, Delete, Describe, Alter, DescribeConfigs, AlterConfigs, ClusterAction, \
                 IdempotentWrite, CreateTokens, DescribeTokens, TwoPhaseCommit or All. May be repeated. (default: \
                 All)"),
            opt("--producer", "Write, Describe and Create on --topic, and the use of --transactional-id."),
            opt("--idempotent", "With --producer: IdempotentWrite on the cluster too."),
            opt("--consumer", "Read and Describe on --topic, and Read on --group."),
            opt("--preset NAME",
                "A ready set. On the given resources: DeveloperRead, DeveloperWrite, DeveloperManage, \
                 ResourceOwner. On the whole cluster: Operator, ClusterAdmin, SecurityAdmin, UserAdmin, \
                 SystemAdmin."),
            opt("--role NAME",
                "Work on the members of a role, which --allow-principal names. Other ACLs refer to it as Role:NAME."),
        ]),
    ]);

pub const DELEGATION_TOKENS: Program = Program::new("vltava delegation-tokens",
    "Manages tokens with which a job logs in as a user for a limited time.")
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
            opt("--renew", "Put off a token's expiry. Needs --hmac and --renew-time-period.").one_of("action"),
            opt("--expire", "End a token. Needs --hmac and --expiry-time-period.").one_of("action"),
        ]),
        ("Token", &[
            opt("--hmac [SECRET]", "The token's secret, as --create has printed it."),
            opt("--owner-principal [PRINCIPAL]",
                "The user that a new token stands for, such as User:alice; by default you. With --describe: only \
                 this owner's tokens."),
            opt("--renewer-principal [PRINCIPAL]", "Another user who may renew the new token. May be repeated."),
        ]),
        ("Times, counted from now", &[
            opt("--max-life-time-period [MS]",
                "The limit that no renewal passes. -1 takes delegation.token.max.lifetime.ms."),
            opt("--renew-time-period [MS]", "The new expiry. -1 takes delegation.token.expiry.time.ms."),
            opt("--expiry-time-period [MS]", "The time that the token has left. -1 ends it at once."),
        ]),
    ]);

pub const MASTER_KEYS: Program = Program::new("vltava master-keys",
    "Makes, wraps and checks the master keys for encryption at rest.")
    .examples(&[
        ("A line for the key file", "vltava master-keys new main"),
        ("Whether each key can be used", "vltava master-keys check master.keys"),
    ])
    .arguments("ACTION SUBJECT", &[
        ("new NAME", "Print a line for the key file, with a new key."),
        ("wrap FILE", "Write the keys of FILE to a new file, each wrapped by the newest version of Vault's key."),
        ("check FILE", "Say for each key of FILE whether it can be used."),
    ])
    .options(&[
        ("Vault", &[
            opt("--wrap", "With new: have Vault wrap the key."),
            opt("--to FILE", "With wrap: the new file."),
            opt("--vault-config FILE",
                "A file with the settings vault.*, such as a node's. Without it, VAULT_ADDR, VAULT_TOKEN, \
                 VAULT_NAMESPACE and VAULT_CACERT say how to reach Vault."),
        ]),
    ])
    .notes("It never changes a key file that exists.\n\
            Exit codes: 0 done, 1 a key cannot be used, or something failed, 2 the command line is invalid.");
