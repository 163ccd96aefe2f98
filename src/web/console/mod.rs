//! The console: the cluster in a browser.
//!
//! A page has no private access to data. Each of its calls becomes requests of Kafka's protocol with the user and the
//! address of the browser. So the handlers, the authorizer, the quotas and the audit log see them like those of any
//! other client. Only the past of the plots is sampled by the node (`sampler`), and filtered for each user (`history`),
//! or given only to users who may describe the cluster (`load`).
//! The pages are part of the program and load nothing from elsewhere.
//!
//! ```text
//! browser ─► access: the listener ─► service ────► guard: is it a page of ours that asks?
//!                                                    │
//!               pages: HTML, CSS, JavaScript ◄── GET ─┴─ POST /api/NAME ─► sessions ─► routes ─► a file for each kind
//!                                                                             │                      │
//!                                                             access: the user's login ─► client::Cluster ─► api
//! ```
//!
//! # The calls of the pages
//!
//! `POST /api/NAME` with an object in JSON, and an object as the answer. An error is `{"error": CODE, "message": TEXT}`
//! with Kafka's name of the code. Fields in brackets may be missing. Values called "as Kafka's" have the names of
//! Kafka's messages.
//!
//! An answer from the brokers also has `lacks`: a sentence for each thing that is missing in it (`lacks`). A change
//! comes with what its user has seen, such as a topic's `id`, and is refused with the code `CHANGED` if that is no
//! longer so. With the header `X-Console-Change`, a repeated call has no second effect (`changes`).
//!
//! | name | asks with | answer |
//! |---|---|---|
//! | `session` | | `login` (if one is needed), `passwords`, `tokens`, `signOn`, `user`, `groups`, `token`, `version` |
//! | | | `cluster`: its name, or else its id |
//! | `sign-on` | | `url` of the identity provider's page, and the `attempt` that the tab keeps |
//! | `login` | `user` and `password`; `token`; or `returned` with `code`, `state` and `attempt` | as `session` |
//! | `logout` | | `provider`: the page that logs out there too, if there is one |
//! | `pulse` | | `lacks`: the nodes that do not answer; `troubles`: those that are known to be down |
//! | `cluster` | | `id`, `controller`, `node`, `brokers`, `quorum` or why there is none |
//! | `disks` | | `brokers` with their log directories, `topics` with the bytes of all replicas |
//! | `health` | | as `vltava cluster status --json` |
//! | `load` | | the `points` of the last hour: `age` in ms, `bytesIn` and `bytesOut` a second, `disks` in percent |
//! | `reassignments` | | the running `reassignments` with the `sizes` of their replicas, and the `count` of all |
//! | `tenants` | | `brokers` as `vltava tenants --json`; `missing`: why a broker has no figures |
//! | `quotas` | | `quotas`, each with its `entity` and its `values` |
//! | `quota-alter` | `entity`, `values`: null removes a quota; the values as `seen` | |
//! | `dead-letter-queues` | | `queues`, and the `prefix` of their names |
//! | `dead-letter-spans` | `topic` | `spans`: the offsets of the letters in each partition |
//! | `dead-letter-step` | `order` with `queue`, `filter` and `mode`; `span` | `report`, next `span`, `failure` |
//! | `healer` | | `lines`: the healer's state and decisions, each with `kind`, `reason` and `detail` |
//! | `events` | `since`, [`until`, `topic`, `group`, `broker`, `user`] | as `vltava events --json` |
//! | `actors` | | the actors of this node as a tree |
//! | `topics` | | `topics` with the number of partitions, and of those that lack replicas or a leader |
//! | `topic` | `topic` | its partitions with leaders, replicas and offsets |
//! | `partition-sizes` | `topic` | `sizes`: the bytes of each partition on its leader's disk |
//! | `keys` | `topic`, `top`, [`partition`, `last`] | as `vltava keys --json`; `id` if unfinished, or a `failure` |
//! | `keys-step`, `keys-stop` | that `id` | as `keys`; nothing |
//! | `topic-usage` | `topic`, or nothing | as `vltava topic-usage --json` |
//! | `topic-create` | `topic`, `partitions`, `replicas`, [`configs`] | |
//! | `topic-delete` | `topic`, its `id` | |
//! | `topic-extend` | `topic`, `partitions`, \[`id`\] | |
//! | `topic-empty` | `topic`, its `id`, the `ends` of its partitions | |
//! | `configs` | `type` (topic, broker, loggers), `name` | `configs`, as Kafka's |
//! | `configs-alter` | `type`, `name`, `configs`: null removes a setting; [`seen`, `id`] | |
//! | `amounts` | `texts` by setting, such as `7d` | their `values` as plain numbers |
//! | `messages` | `topic`, `from`, [`at`, `edges`, `limit`, `conditions`] | `records`, `skipped`, `hints` |
//! | `message` | `topic`, `partition`, `offset` | the whole record |
//! | `message-send` | `topic`, [`partition`, `key`, `value`, `keyAs`, `valueAs`, `headers`] | `partition`, `offset` |
//! | `message-send-again` | as `message`, `timestamp`, \[`tombstone`\] | `partition`, `offset` |
//! | `replay-plan` | an order: `source`, `destination`, `conditions` and more | `plan`, the offsets `left` |
//! | `replay-steps` | `order`, `plan`, \[`report`\] | the next `plan` and `report`, `left`, `notes`, `failure` |
//! | `topic-details`, `group-details` | `names` | `rows`: `records` and main `settings`, or `members` |
//! | `undo-window` | | `windowMs` |
//! | `message-sample` | `subject`, `version`, perhaps `message` | a record with all fields as `text` |
//! | `message-schemas` | `topic` | the versions of subjects that may encode a `key` and a `value` |
//! | `schemas` | | `subjects` with their latest versions, null without a registry; its `level` and `mode` |
//! | `subject` | `subject` | its `versions`, the latest first, its `level` and its `mode` |
//! | `schema` | `subject`, `version`, \[`against`\] | `text`, `references`, `metadata`, `rules`; `lines` of a diff |
//! | `masks` | `topic` | its `tags`, the masked fields of its `versions`, and `problems` |
//! | `schema-owners` | `id` | the `versions` that have it |
//! | `schema-check` | `subject`, `type`, `schema`, \[`references`\] | `compatible`, `reasons`, `lines` |
//! | `schema-register` | as `schema-check` | `id`, `version` |
//! | `schema-delete` | `subject`, [`version`, `permanent`, the `latest` version] | |
//! | `schema-configure` | \[`subject`\], `setting` (compatibility, mode), `value`: null inherits; \[`seen`\] | |
//! | `groups` | | `groups` with type, state and coordinator |
//! | `group` | `group` | its members, and its offsets by partition |
//! | `group-why` | `group` | as `vltava why lag --json` |
//! | `group-reset` | `group`, [`topic`, `partition`], `to`, \[`at`\] | the `offsets`, `skipped` records, `plan` |
//! | `group-commit` | that `plan` | |
//! | `group-delete` | `group` | |
//! | `counters` | | `topics`: the records of each; `groups`: the lag of each, by topic; null if unknown; `age` in ms |
//! | | | `gaps`: by group and topic, the unread records that are `deleted`, and partitions that are `uncommitted` |
//! | `history` | `series` | the `points` of the last hour: age in ms, and value |
//! | `acls` | | `acls`, null unless they decide; `policy`: OPA does; `hasGroups`: groups count; `presets` |
//! | `acl-create`, `acl-delete` | an ACL | |
//! | `acl-preset` | `principal`, `preset`, [`patternType`, `names` by kind of resource] | |
//! | `permissions` | `principal`, [`groups`, `host`, `resourceType`, `name`] | `groups`, `roles`, `resources` |
//! | `users` | | `users` with their SCRAM mechanisms |
//! | `user-set` | `user`, `password`, `mechanism`, and perhaps whether the user `exists` | |
//! | `user-delete` | `user`, `mechanism` | |
//! | `clients` | `topic`, or nothing | as `vltava clients --json` |
//! | `tables` | | `tables`, as `vltava tables --json` |
//! | `captures` | | `captures`, as `vltava captures --json` |
//! | `transactions` | | `open`: transactions of partitions, and whether a coordinator knows them |
//! | `transaction-abort`, `transaction-end` | one of `open` | |
//! | `acts` | | as `vltava undo --json` |
//! | `act-undo` | `id`, perhaps `name`, and the `confirmed` plan | `plan`, and whether it is `done` |
//! | `mirrors` | | `mirrors`: the links to other clusters, with their topics and partitions |
//! | `mirror-change` | `topic`, `action`: `pause`, `resume`, `recover`, `stop` or `stop-now`; [`fence`, `phase`] | |
//!
//! # The pages
//!
//! A page loads and refreshes only through `pages/live.js`, and changes something only through `pages/dialog.js`.
//!
//! # Invariants
//!
//! - Texts from users are never markup: pages set `textContent`.
//! - Each call checks that the login of its session is still valid.
//! - Calls, answers, sessions and connections are bounded.

mod beside_kafka;
mod changes;
mod clients;
mod cluster;
mod configs;
mod counters;
mod dead_letters;
mod decoded_search;
mod details;
mod emptying;
mod encoding;
mod fault;
mod files;
pub mod gate;
mod groups;
mod guard;
mod history;
mod keys;
mod lacks;
mod lag;
mod load;
mod messages;
mod mirrors;
mod partition_sizes;
mod permissions;
mod progress;
mod pulse;
mod reassignments;
mod records;
mod replay;
mod reply;
mod reset;
mod rights;
mod routes;
mod sampler;
mod schema_changes;
mod schemas;
mod sending;
mod service;
mod sessions;
mod sign_on;
mod stretch;
mod tenants;
mod topics;
mod transactions;
mod undo;

pub use service::serve_console;
