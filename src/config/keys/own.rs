//! The settings that this program has beside Kafka's.
//!
//! This file holds only a key table. DescribeConfigs shows one of these keys only where it is set, so that its lists
//! stay comparable with Kafka's.

use super::Validator::{Any, AtLeast, Between, Endpoint, List, ListOfAtMost, OneOf};
use super::{Key, LEADER_RACKS_MAX, keys};

/// Vltava's own keys of `server.properties`, sorted by name.
pub static OWN: &[Key] = keys! {
    "audit.log.events": String = "denied",
        OneOf(&["denied", "all", "changes", "denied+changes", "all+changes"]), Low, ReadOnly,
        "What the audit log records: refused requests and logins, all of them, or the changes that users have made.";
    "audit.log.topic": String = "", Any, Medium, ReadOnly,
        "The topic of the audit log. It is created if it is missing. Empty: there is no such topic.";
    "authorizer.groups.enable": Boolean = "false", Any, Medium, ReadOnly,
        "Whether ACLs for Group:NAME and Role:NAME apply to the members. Set it on all brokers and controllers.";
    "capture.allowed.hosts": List = "", List, Medium, ReadOnly,
        "The databases that captures may connect to, each as host or host:port. A host may begin with *. for a whole \
         domain, and * alone allows any. Empty: no captures.";
    "capture.passwords": Password = null, Any, Low, ReadOnly,
        "The passwords of captures that have none of their own, in lines of the form host:port:database:user:password.";
    "certificate.warning.ms": Long = "1209600000", AtLeast(0), Low, ClusterWide,
        "How long before the end of a certificate the node warns. Lower it if certificates live for only days.";
    "client.telemetry.series.max": Long = "0", AtLeast(0), Low, ReadOnly,
        "How many series the metrics that clients push (KIP-714) may take up. With 0 clients are not asked for any.";
    "console.broker.listener": String = "", Any, Low, ReadOnly,
        "The broker listener whose users may log in to the console. Empty: the first one whose users have passwords, \
         else tokens, or any if none has users. If console.oidc.issuer.url is set, tokens come before passwords.";
    "console.cluster.name": String = "", Any, Low, ReadOnly,
        "The cluster's name in the header of the console. Empty: the cluster's id.";
    "console.host.names": List = "", List, Low, ReadOnly,
        "The names by which browsers may reach the console, besides addresses and localhost.";
    "console.listener": String = "", Endpoint, Medium, ReadOnly,
        "The address of the console: host:port, or :port for this machine only. Empty: disabled.";
    "console.oidc.authorization.parameters": List = "", List, Low, ReadOnly,
        "Further parameters for the identity provider's login page, each NAME=VALUE, such as audience=kafka.";
    "console.oidc.client.id": String = "", Any, Medium, ReadOnly,
        "The id of the console's client at the identity provider.";
    "console.oidc.client.secret": Password = null, Any, Medium, ReadOnly,
        "The secret of the console's client at the identity provider. A public client has none.";
    "console.oidc.issuer.url": String = "", Any, Medium, ReadOnly,
        "The OpenID Connect issuer for single sign-on to the console. Empty: disabled.";
    "console.oidc.plaintext.passwords": Boolean = "false", Any, Low, ReadOnly,
        "Whether the identity provider may be on another machine without TLS.";
    "console.oidc.redirect.url": String = "", Any, Medium, ReadOnly,
        "The console's address as browsers see it, ending with a slash. The identity provider sends them back there.";
    "console.oidc.refresh.interval.ms": Int = "30000", Between(100, 3_600_000), Low, ReadOnly,
        "How long the console uses an access token before it asks the identity provider for a new one.";
    "console.oidc.scopes": List = "openid,profile", List, Low, ReadOnly,
        "The scopes that the console asks for. Many providers send refresh tokens only with offline_access.";
    "console.oidc.ssl.truststore.location": String = "", Any, Low, ReadOnly,
        "The file with the authorities that sign the identity provider's certificate. Empty: those of the system.";
    "console.oidc.ssl.truststore.password": Password = null, Any, Low, ReadOnly,
        "The password of console.oidc.ssl.truststore.location.";
    "console.oidc.ssl.truststore.type": String = "PEM", Any, Low, ReadOnly,
        "The format of console.oidc.ssl.truststore.location: PEM, PKCS12 or JKS.";
    "console.plaintext.passwords": Boolean = "false", Any, Low, ReadOnly,
        "Whether the console asks for passwords over plain HTTP from other machines.";
    "console.security.protocol": String = "PLAINTEXT", OneOf(&["PLAINTEXT", "SSL"]), Medium, ReadOnly,
        "Set to SSL to serve the console over HTTPS, with the ssl settings of a listener called console.";
    "controller.quorum.auto.format.enable": Boolean = "false", Any, Medium, ReadOnly,
        "Whether a node with an empty disk asks the controllers in controller.quorum.bootstrap.servers for the \
         cluster, and formats the disk itself. A controller then also replaces its former self among the voters.";
    "controller.quorum.former.voters": List = "", List, Low, ReadOnly,
        "The ids in the former controller.quorum.voters, to confirm that no controller runs with that list any more. \
         Without it, a controller does not start after a change of several voters at once.";
    "default.leader.racks": List = "", ListOfAtMost(LEADER_RACKS_MAX), Medium, ClusterWide,
        "The leader.racks of topics that have none of their own: the racks in which leaders are kept, the best first.";
    "deletions.paused": Boolean = "false", Any, High, ClusterWide,
        "Whether retention, compaction, the expiry of offsets and producers, deletions in object storage and the \
         healer wait. A full log directory still gets retention.";
    "diskless.buffer.bytes": Int = "134217728", AtLeast(1), Low, ReadOnly,
        "How many bytes of diskless topics may wait for their upload. Beyond that, producers must try again.";
    "diskless.cache.bytes": Long = "268435456", AtLeast(0), Medium, ReadOnly,
        "How many bytes of shared objects a broker keeps in memory for consumers.";
    "diskless.linger.ms": Int = "250", Between(1, 10_000), Medium, ReadOnly,
        "How long batches are collected into a shared object before its upload. Lower values cut latency, but cost \
         more requests to the store.";
    "diskless.object.bytes": Int = "8388608", Between(1, 268_435_456), Low, ReadOnly,
        "Size at which a shared object is uploaded without waiting for diskless.linger.ms.";
    "diskless.sweep.adopted.runs": List = "", List, Low, ClusterWide,
        "Ids of broker runs that this cluster has no record of, but whose shared objects it may delete anyway.";
    "diskless.sweep.interval.ms": Long = "600000", AtLeast(100), Low, ReadOnly,
        "How often a broker looks for shared objects that no replica needs.";
    "diskless.upload.timeout.ms": Int = "15000", AtLeast(1), Low, ReadOnly,
        "How long the upload of a shared object may take, before its producers must try again.";
    "encryption.keys.location": String = "", Any, Medium, ReadOnly,
        "The file with the master keys for encrypted topics. Each line is NAME=KEY, with a key of 32 bytes in base64 \
         or hex, or one that Vault has wrapped.";
    "fetch.send.mode": String = "checked", OneOf(&["checked", "copied", "unchecked"]), Medium, ReadOnly,
        "How a broker sends records. checked: it verifies them, and sends them from the page cache where it can. \
         copied: it verifies them, and always sends a copy. unchecked: consumers get them unverified, as from Kafka.";
    "group.classic.heartbeat.wait.max.ms": Int = "0", Between(0, 2500), Low, ReadOnly,
        "Without effect: heartbeats are answered at once.";
    "healer.broker.gone.ms": Long = "1800000", AtLeast(1000), Medium, ClusterWide,
        "How long a broker may be down before the healer replaces its replicas.";
    "healer.bytes.per.second": Long = "20971520", AtLeast(1024), Medium, ClusterWide,
        "Most bytes per second that one broker replicates for the healer's moves.";
    "healer.disk.max.percent": Int = "85", Between(10, 100), Medium, ClusterWide,
        "How full a disk may be before the healer moves replicas off it.";
    "healer.exclude.topics": List = "", List, Low, ClusterWide,
        "The topics that the healer never moves: names, or prefixes followed by *.";
    "healer.interval.ms": Int = "30000", Between(100, 600000), Low, ClusterWide,
        "How often brokers report their disks and traffic, and the healer looks at the cluster.";
    "healer.journal": List = "", List, Low, ClusterWide,
        "The healer's journal of work in progress. The healer writes this setting itself.";
    "healer.level": String = "suggest", OneOf(&["off", "suggest", "on"]), High, ClusterWide,
        "Whether the healer moves replicas (on), only reports which it would move (suggest), or is disabled (off).";
    "healer.load.imbalance.percent": Int = "50", Between(0, 1000), Low, ClusterWide,
        "How far the traffic of a broker may be above the average. 0: traffic causes no move.";
    "healer.load.window.ms": Int = "900000", AtLeast(1000), Low, ClusterWide,
        "The time over which traffic is averaged, and for which it must stay uneven before the healer acts.";
    "healer.lost.max.percent": Int = "40", Between(0, 100), Low, ClusterWide,
        "The healer starts no move while more than this percentage of the brokers is down.";
    "healer.moves.max": Int = "10", Between(1, 100), Medium, ClusterWide,
        "How many replicas the healer moves at the same time, in the whole cluster.";
    "history.max.bytes": Long = "12582912", AtLeast(0), Low, ReadOnly,
        "The memory for the history that `vltava events` shows. With 0, events are only logged.";
    "iceberg.buffer.bytes": Long = "268435456", AtLeast(134_217_728), Low, ReadOnly,
        "The memory for the records of all tables on this broker. Each 128 MiB let one more table be written at a time.";
    "iceberg.catalog.credential": Password = null, Any, Low, ReadOnly,
        "CLIENT_ID:SECRET, with which the broker gets tokens for iceberg.catalog.uri by OAuth2.";
    "iceberg.catalog.oauth2.server.uri": String = "", Any, Low, ReadOnly,
        "The URL that gives tokens for iceberg.catalog.credential. Empty: that of the catalog itself.";
    "iceberg.catalog.plaintext.passwords": Boolean = "false", Any, Low, ReadOnly,
        "Whether the catalog's token or credential may go to another machine without TLS.";
    "iceberg.catalog.scope": String = "catalog", Any, Low, ReadOnly,
        "The scope of the tokens for iceberg.catalog.credential.";
    "iceberg.catalog.signing.name": String = "", Any, Low, ReadOnly,
        "The service for which requests to iceberg.catalog.uri are signed with the credentials for S3, such as glue.";
    "iceberg.catalog.token": Password = null, Any, Low, ReadOnly,
        "A fixed bearer token for iceberg.catalog.uri.";
    "iceberg.catalog.truststore.location": String = "", Any, Low, ReadOnly,
        "A PEM file with the authorities to trust for the catalog and its tokens. Empty: those of the system.";
    "iceberg.catalog.uri": String = "", Any, Medium, ReadOnly,
        "The URL of an Iceberg REST catalog for the tables. Empty: the cluster is the catalog.";
    "iceberg.catalog.warehouse": String = "", Any, Low, ReadOnly,
        "The name of the warehouse, if iceberg.catalog.uri has several.";
    "iceberg.commit.interval.ms": Int = "60000", Between(100, 3_600_000), Medium, ClusterWide,
        "How often a table gets the new records of its topic.";
    "iceberg.location": String = "", Any, Medium, ReadOnly,
        "The place of Iceberg tables: s3://, gs://, az:// or abfss:// with bucket and prefix, or a directory that all \
         brokers share. Empty: no tables.";
    "iceberg.namespace": String = "kafka", Any, Low, ReadOnly,
        "The namespace of new tables in the catalog. Clusters that share a catalog or a location need one each.";
    "iceberg.snapshot.retention.ms": Long = "3600000", AtLeast(1000), Low, ClusterWide,
        "How long a table keeps a snapshot after the next one, with its files. A query must end within this time.";
    "log.aside.reserved.bytes": Long = "1073741824", AtLeast(-1), Low, ClusterWide,
        "How many bytes of records that were set aside a log directory keeps even when it is full. -1: all.";
    "log.aside.retention.ms": Long = "604800000", AtLeast(-1), Medium, ClusterWide,
        "How long a replica keeps records that it had to cut, and that may have been acknowledged. -1: no limit.";
    "log.dir.response.timeout.ms": Int = "6000", AtLeast(-1), Medium, ClusterWide,
        "How long an I/O call on a log directory may hang before its replicas hand over leadership. -1: no limit, as in Kafka.";
    "log.dir.threads": Int = "0", Between(0, 256), Low, ReadOnly,
        "The number of threads that write the partitions of each log directory. 0: the node chooses it from its cores.";
    "log.encryption.key": String = "", Any, Medium, ClusterWide,
        "The encryption.key of topics that have none of their own.";
    "log.journal.bytes": Int = "67108864", Between(0, 1_073_741_824), Low, ReadOnly,
        "The size of the journal in each log directory, with which one sync serves all partitions that have \
         flush.messages=1. 0: each partition syncs its own files.";
    "logging.format": String = "text", OneOf(&["text", "json"]), Low, ReadOnly,
        "The format of the node's own log: text, or one JSON object per line.";
    "login.shared.users": List = "", List, Medium, ReadOnly,
        "The super users and users with a password in the cluster who are the same persons as their namesakes in LDAP \
         or single sign-on. They may log in there, and get the directory's groups. *: all except super users.";
    "metrics.prometheus.listener": String = "", Endpoint, Medium, ReadOnly,
        "The address of the monitoring endpoints (GET /metrics, /status, /healthz, /readyz): host:port, or :port for \
         every address. Empty: disabled.";
    "metrics.series.max": Int = "-1", AtLeast(-1), Low, ReadOnly,
        "A metric with more series than this is left out of scrapes, such as one for each partition or group. -1: no limit.";
    "mirror.aws.hosts": List = "", List, Low, ReadOnly,
        "The brokers of Amazon MSK at which links may log in with this node's identity. An entry may begin with *.";
    "object.store.adopted.claims": List = "", List, Low, ClusterWide,
        "Lets a cluster that runs on a copy of its disks take over the objects of the original, which must be gone for \
         good. The cluster's status names the value.";
    "opa.authorizer.allow.on.error": Boolean = "false", Any, Medium, ReadOnly,
        "Whether a request is allowed if Open Policy Agent cannot be reached and no answer is cached.";
    "opa.authorizer.cache.expire.after.seconds": Int = "3600", AtLeast(0), Medium, ReadOnly,
        "How long an answer of Open Policy Agent is used if it cannot be renewed. 0: no cache.";
    "opa.authorizer.cache.initial.capacity": Int = "5000", AtLeast(0), Low, ReadOnly,
        "The number of answers that the plug-in's cache has room for at the start.";
    "opa.authorizer.cache.maximum.size": Int = "50000", AtLeast(0), Low, ReadOnly,
        "The most answers of Open Policy Agent in the cache.";
    "opa.authorizer.cache.refresh.interval.ms": Int = "20000", AtLeast(1), Low, ReadOnly,
        "The age at which an answer in use is renewed. A changed policy takes effect within twice this time.";
    "opa.authorizer.metrics.enabled": Boolean = "false", Any, Low, ReadOnly,
        "Whether the plug-in has metrics.";
    "opa.authorizer.truststore.password": Password = null, Any, Low, ReadOnly,
        "The password of opa.authorizer.truststore.path; changeit if it is not set.";
    "opa.authorizer.truststore.path": String = "", Any, Low, ReadOnly,
        "The authorities to trust for an https URL of Open Policy Agent. Empty: those of the system.";
    "opa.authorizer.truststore.type": String = "PKCS12", Any, Low, ReadOnly,
        "The format of opa.authorizer.truststore.path: PKCS12, JKS or PEM.";
    "opa.authorizer.url": String = "", Any, Medium, ReadOnly,
        "The URL of the rule in Open Policy Agent that decides, if authorizer.class.name names its plug-in.";
    "proxy.protocol.addresses": List = "", List, Low, ReadOnly,
        "The load balancers that begin each connection with the PROXY protocol: IP addresses, or ranges such as 10.0.0.0/24.";
    "proxy.protocol.listeners": List = "", List, Low, ReadOnly,
        "The listeners that expect the PROXY protocol, version 1 or 2, from proxy.protocol.addresses.";
    "remote.log.orphan.sweep.interval.ms": Long = "86400000", AtLeast(-1), Low, ReadOnly,
        "How often a leader looks for leftovers of unfinished uploads in remote storage. -1: never.";
    "replica.comparison.interval.ms": Long = "86400000", AtLeast(-1), Low, ClusterWide,
        "The pause between two rounds in which a broker compares the replicas of the partitions that it leads. -1: \
         they are compared only on request.";
    "replica.page.cache.bytes": Long = "67108864", AtLeast(-1), Low, ClusterWide,
        "Total bytes of recent data that a broker's follower replicas keep in the page cache. -1: no limit, as in Kafka.";
    "replica.stream.min.round.trip.ms": Int = "3", AtLeast(-1), Low, ClusterWide,
        "From this round-trip time on, a follower has its leader send records before it asks for them. -1: never.";
    "rest.consumer.instance.timeout.ms": Int = "300000", AtLeast(1), Low, ReadOnly,
        "How long a consumer instance of the HTTP interface lives without a call.";
    "rest.consumer.instances.max": Int = "256", AtLeast(0), Low, ReadOnly,
        "How many consumer instances of the HTTP interface one broker keeps.";
    "rest.enable": Boolean = "true", Any, Medium, ReadOnly,
        "Whether the listener of the schema registry also serves records and administration over HTTP.";
    "safe.shutdown.timeout.ms": Long = "0", Between(0, 86_400_000), Medium, ReadOnly,
        "How long a node that is told to stop serves on, until the quorum and its partitions can do without it. 0: it \
         does not wait.";
    "sasl.oauthbearer.allowed.urls": List = "", List, Medium, PerBroker,
        "The URLs from which OAUTHBEARER may fetch keys and tokens. In Kafka this is a Java system property.";
    "sasl.oauthbearer.groups.claim.name": String = "", Any, Medium, ReadOnly,
        "The claim of a token that has the user's groups: a name, or a path such as $.realm_access.roles.";
    "schema.registry.allow.anonymous": Boolean = "false", Any, Low, ReadOnly,
        "Whether the schema registry serves clients without a login, as User:ANONYMOUS, although the broker has users.";
    "schema.registry.broker.listener": String = "", Any, Low, ReadOnly,
        "The broker listener whose users may log in to the schema registry. Empty: the first one with passwords or \
         tokens.";
    "schema.registry.compatibility.level": String = "BACKWARD", OneOf(&["NONE", "BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE"]), Medium, ClusterWide,
        "The compatibility level of subjects for which none is set in the schema registry.";
    "schema.registry.host.names": List = "", List, Low, ReadOnly,
        "The names by which browsers may reach the schema registry, besides addresses and localhost, and from whose pages it takes calls.";
    "schema.registry.listener": String = "", Endpoint, Medium, ReadOnly,
        "The address of the schema registry: host:port, or :port for this machine only. Empty: disabled.";
    "schema.registry.plaintext.passwords": Boolean = "false", Any, Low, ReadOnly,
        "Whether the schema registry takes passwords and tokens over plain HTTP from other machines.";
    "schema.registry.security.protocol": String = "PLAINTEXT", OneOf(&["PLAINTEXT", "SSL"]), Medium, ReadOnly,
        "Set to SSL to serve the schema registry over HTTPS, with the ssl settings of a listener called registry.";
    "schema.registry.topic": String = "_schemas", Any, Medium, ReadOnly,
        "The topic that stores the schemas. It must be the same on all brokers.";
    "schema.registry.topic.protected": Boolean = "true", Any, Low, ClusterWide,
        "Whether brokers with a schema registry refuse to delete its topic, to add partitions, and to change its cleanup.policy.";
    "schema.registry.topic.replication.factor": Short = "3", AtLeast(1), Medium, ReadOnly,
        "The number of replicas of a new topic for schemas, or fewer if the cluster has fewer brokers.";
    "serving.shuffle.interval.ms": Int = "0", AtLeast(0), Internal, ReadOnly,
        "For tests: the interval at which all working connections move to another thread, whatever the load. 0: never.";
    "serving.threads": Int = "0", Between(0, 1024), Low, ReadOnly,
        "The number of threads that serve connections. 0: three for every four cores that the process may use.";
    "ssl.crl.location": String = "", Any, Medium, PerBroker,
        "Files with lists of revoked certificates, separated by commas.";
    "ssl.groups.attribute": String = "", Any, Medium, ReadOnly,
        "The attribute in the subject of a client's certificate that has the user's groups, such as OU.";
    "strimzi.agent.listener": String = "", Endpoint, Low, ReadOnly,
        "The address at which Strimzi's operator asks for the broker's state, with the ssl settings of a listener \
         called strimzi-agent. The container image sets it in Strimzi's pods. Empty: disabled.";
    "undo.initial.window.ms": Long = "0", AtLeast(0), Medium, ReadOnly,
        "The undo.window.ms that a new cluster stores at its first start, unless the controller's file sets that itself. \
         It changes no existing cluster.";
    "undo.purge.orders": List = "", List, Low, ClusterWide,
        "The topics whose deleted records the brokers must erase, each as NAME@TIME. vltava undo --purge sets it.";
    "undo.window.ms": Long = "0", AtLeast(0), High, ClusterWide,
        "For how long vltava undo can bring back deleted topics, records, offsets and ACLs. 0: nothing is kept.";
    "vault.address": String = "", Any, Medium, ReadOnly,
        "The URL of Vault, for references to its secrets and for wrapped master keys. Empty: that of VAULT_ADDR.";
    "vault.approle.role.id": Password = null, Any, Medium, ReadOnly,
        "The role id, for a login to Vault by AppRole.";
    "vault.approle.secret.id": Password = null, Any, Medium, ReadOnly,
        "The secret id, for a login to Vault by AppRole.";
    "vault.approle.secret.id.file": String = "", Any, Medium, ReadOnly,
        "A file with the secret id, in place of vault.approle.secret.id. It is read for each login.";
    "vault.auth.path": String = "", Any, Low, ReadOnly,
        "The path of Vault's login method. Empty: approle or kubernetes.";
    "vault.ca.file": String = "", Any, Medium, ReadOnly,
        "A PEM file with the authorities of Vault's certificate. Empty: that of VAULT_CACERT, or the system's.";
    "vault.kubernetes.role": String = "", Any, Medium, ReadOnly,
        "The role, for a login to Vault with the pod's service account.";
    "vault.kubernetes.token.file": String = "/var/run/secrets/kubernetes.io/serviceaccount/token", Any, Low, ReadOnly,
        "The file with the token of the pod's service account.";
    "vault.namespace": String = "", Any, Low, ReadOnly,
        "The namespace in Vault. Empty: that of VAULT_NAMESPACE, or none.";
    "vault.plaintext.passwords": Boolean = "false", Any, Low, ReadOnly,
        "Whether Vault may be on another machine without TLS.";
    "vault.refresh.interval.ms": Int = "120000", AtLeast(250), Low, ReadOnly,
        "How often a broker has Vault unwrap its master keys again. It drops those that Vault refuses.";
    "vault.retry.timeout.ms": Int = "10000", AtLeast(0), Low, ReadOnly,
        "How long a start retries to read the secrets of its settings while Vault is away.";
    "vault.token.file": String = "", Any, Medium, ReadOnly,
        "A file with a token for Vault, such as the one that Vault's agent writes.";
    "vault.transit.key": String = "vltava", Any, Medium, ReadOnly,
        "The key of Vault's transit engine that wraps the master keys.";
    "vault.transit.path": String = "transit", Any, Low, ReadOnly,
        "The path of Vault's transit engine.";
};
