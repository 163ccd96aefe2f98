//! The settings of Kafka 4.4.0's producer, consumer and admin client: 120, 120 and 95 of them.
//!
//! A table and nothing else: `name: type = default, allowed values, clients, effect`. A name appears twice where its
//! default or its effect depends on the client. A share consumer has the consumer's settings.

use super::{Client, Effect, Key};
use vltava_config::keys::Validator::*;
use vltava_config::keys::{Fallback, Kind};

const PRODUCER: u8 = Client::Producer as u8;
const PLAIN_CONSUMER: u8 = Client::Consumer as u8;
const SHARE_CONSUMER: u8 = Client::ShareConsumer as u8;
const CONSUMER: u8 = PLAIN_CONSUMER | SHARE_CONSUMER;
const ADMIN: u8 = Client::Admin as u8;
const NOT_PRODUCER: u8 = CONSUMER | ADMIN;
const NOT_ADMIN: u8 = PRODUCER | CONSUMER;
const ALL: u8 = PRODUCER | CONSUMER | ADMIN;

const NO_PLUGINS: &str = "There are no Java classes to load.";
const NO_TWO_PHASE_COMMIT: &str = "Two-phase commit is not supported yet.";

/// Writes a table of [`Key`]s, a line each.
macro_rules! keys {
    (@default required) => { Fallback::Required };
    (@default null) => { Fallback::Null };
    (@default $value:literal) => { Fallback::Value($value) };
    ($(
        $name:literal: $kind:ident = $default:tt, $validator:expr, $clients:ident, $effect:ident$(($reason:ident))?;
    )*) => {
        &[$(Key {
            name: $name,
            kind: Kind::$kind,
            default: keys!(@default $default),
            validator: $validator,
            clients: $clients,
            effect: Effect::$effect$(($reason))?,
        }),*]
    };
}

/// Every setting, by name.
#[rustfmt::skip]
pub(super) static KEYS: &[Key] = keys! {
    "acks": String = "all", OneOf(&["all", "-1", "0", "1"]), PRODUCER, Used;
    "allow.auto.create.topics": Boolean = "true", Any, CONSUMER, Used;
    "auto.commit.interval.ms": Int = "5000", AtLeast(0), CONSUMER, Used;
    "auto.offset.reset": String = "latest", Any, CONSUMER, Used;
    "batch.size": Int = "16384", AtLeast(0), PRODUCER, Used;
    "bootstrap.controllers": List = "", List, ADMIN, SetByTool;
    "bootstrap.resolve.timeout.ms": Long = "0", AtLeast(0), ALL, Used;
    "bootstrap.servers": List = required, FullList, NOT_ADMIN, Used;
    "bootstrap.servers": List = "", List, ADMIN, Used;
    "buffer.memory": Long = "33554432", AtLeast(0), PRODUCER, Used;
    "buffer.memory.allocation.strategy": String = "full", OneOfAnyCase(&["FULL", "INCREMENTAL"]), PRODUCER, Ignored;
    "check.crcs": Boolean = "true", Any, CONSUMER, Ignored;
    "client.dns.lookup": String = "use_all_dns_ips", OneOf(&["use_all_dns_ips", "resolve_canonical_bootstrap_servers_only"]), ALL, Ignored;
    "client.id": String = "", Any, ALL, Used;
    "client.rack": String = "", Any, NOT_ADMIN, Ignored;
    "compression.gzip.level": Int = "-1", GzipLevel, PRODUCER, Used;
    "compression.lz4.level": Int = "9", Between(1, 17), PRODUCER, Ignored;
    "compression.type": String = "none", OneOf(&["none", "gzip", "snappy", "lz4", "zstd"]), PRODUCER, Used;
    "compression.zstd.level": Int = "3", Between(-131_072, 22), PRODUCER, Used;
    "config.providers": List = "", List, ALL, Used;
    "connections.max.idle.ms": Long = "540000", Any, NOT_ADMIN, Ignored;
    "connections.max.idle.ms": Long = "300000", Any, ADMIN, Ignored;
    "default.api.timeout.ms": Int = "60000", AtLeast(0), NOT_PRODUCER, Used;
    "delivery.timeout.ms": Int = "120000", AtLeast(0), PRODUCER, Used;
    "enable.auto.commit": Boolean = "true", Any, CONSUMER, Used;
    "enable.idempotence": Boolean = "true", Any, PRODUCER, Used;
    "enable.metrics.push": Boolean = "true", Any, NOT_ADMIN, SetByTool;
    "enable.metrics.push": Boolean = "false", Any, ADMIN, SetByTool;
    "exclude.internal.topics": Boolean = "true", Any, CONSUMER, Used;
    "fetch.max.bytes": Int = "52428800", AtLeast(0), CONSUMER, Used;
    "fetch.max.wait.ms": Int = "500", AtLeast(0), CONSUMER, Used;
    "fetch.min.bytes": Int = "1", AtLeast(0), CONSUMER, Used;
    "group.id": String = null, Any, CONSUMER, Used;
    "group.instance.id": String = null, NonEmpty, CONSUMER, Used;
    "group.protocol": String = "classic", OneOfAnyCase(&["CONSUMER", "CLASSIC"]), CONSUMER, Used;
    "group.remote.assignor": String = null, Any, CONSUMER, Used;
    "heartbeat.interval.ms": Int = "3000", Any, CONSUMER, Used;
    "interceptor.classes": List = "", List, NOT_ADMIN, Refused(NO_PLUGINS);
    "internal.throw.on.fetch.stable.offset.unsupported": Boolean = "false", Any, CONSUMER, Ignored;
    "isolation.level": String = "read_uncommitted", OneOf(&["read_committed", "read_uncommitted"]), CONSUMER, Used;
    "key.deserializer": Class = required, Any, CONSUMER, SetByTool;
    "key.serializer": Class = required, Any, PRODUCER, SetByTool;
    "linger.ms": Long = "5", AtLeast(0), PRODUCER, Used;
    "max.block.ms": Long = "60000", AtLeast(0), PRODUCER, Used;
    "max.in.flight.requests.per.connection": Int = "5", AtLeast(1), PRODUCER, Used;
    "max.partition.fetch.bytes": Int = "1048576", AtLeast(0), CONSUMER, Used;
    "max.poll.interval.ms": Int = "300000", AtLeast(1), CONSUMER, Used;
    "max.poll.records": Int = "500", AtLeast(1), CONSUMER, SetByTool;
    "max.request.size": Int = "1048576", AtLeast(0), PRODUCER, Used;
    "metadata.cluster.check.enable": Boolean = "true", Any, ALL, Ignored;
    "metadata.max.age.ms": Long = "300000", AtLeast(0), ADMIN, Ignored;
    "metadata.max.age.ms": Long = "300000", AtLeast(0), NOT_ADMIN, Used;
    "metadata.max.idle.ms": Long = "300000", AtLeast(5_000), PRODUCER, Ignored;
    "metadata.recovery.rebootstrap.trigger.ms": Long = "300000", AtLeast(0), ALL, Ignored;
    "metadata.recovery.strategy": String = "rebootstrap", OneOfAnyCase(&["REBOOTSTRAP", "NONE"]), ALL, Ignored;
    "metric.reporters": List = "org.apache.kafka.common.metrics.JmxReporter", List, ALL, Ignored;
    "metrics.num.samples": Int = "2", AtLeast(1), ALL, Ignored;
    "metrics.recording.level": String = "INFO", OneOf(&["INFO", "DEBUG", "TRACE"]), ALL, Ignored;
    "metrics.sample.window.ms": Long = "30000", AtLeast(0), ALL, Ignored;
    "partition.assignment.strategy": List = "org.apache.kafka.clients.consumer.RangeAssignor,org.apache.kafka.clients.consumer.CooperativeStickyAssignor", List, CONSUMER, Used;
    "partitioner.adaptive.partitioning.enable": Boolean = "true", Any, PRODUCER, Ignored;
    "partitioner.availability.timeout.ms": Long = "0", AtLeast(0), PRODUCER, Ignored;
    "partitioner.class": Class = null, Any, PRODUCER, Used;
    "partitioner.ignore.keys": Boolean = "false", Any, PRODUCER, Used;
    "partitioner.rack.aware": Boolean = "false", Any, PRODUCER, Ignored;
    "receive.buffer.bytes": Int = "32768", AtLeast(-1), PRODUCER, Used;
    "receive.buffer.bytes": Int = "65536", AtLeast(-1), NOT_PRODUCER, Used;
    "reconnect.backoff.max.ms": Long = "1000", AtLeast(0), ALL, Ignored;
    "reconnect.backoff.ms": Long = "50", AtLeast(0), ALL, Ignored;
    "request.timeout.ms": Int = "30000", AtLeast(0), ALL, Used;
    "retries": Int = "2147483647", Between(0, 2_147_483_647), PRODUCER, Used;
    "retries": Int = "2147483647", Between(0, 2_147_483_647), ADMIN, Ignored;
    "retry.backoff.max.ms": Long = "1000", AtLeast(0), ALL, Ignored;
    "retry.backoff.ms": Long = "100", AtLeast(0), ALL, Ignored;
    "sasl.client.callback.handler.class": Class = null, Any, ALL, Security;
    "sasl.jaas.config": Password = null, Any, ALL, Security;
    "sasl.kerberos.kinit.cmd": String = "/usr/bin/kinit", Any, ALL, Security;
    "sasl.kerberos.min.time.before.relogin": Long = "60000", Any, ALL, Security;
    "sasl.kerberos.service.name": String = null, Any, ALL, Security;
    "sasl.kerberos.ticket.renew.jitter": Double = "0.05", Any, ALL, Security;
    "sasl.kerberos.ticket.renew.window.factor": Double = "0.8", Any, ALL, Security;
    "sasl.login.callback.handler.class": Class = null, Any, ALL, Security;
    "sasl.login.class": Class = null, Any, ALL, Security;
    "sasl.login.connect.timeout.ms": Int = null, Any, ALL, Security;
    "sasl.login.read.timeout.ms": Int = null, Any, ALL, Security;
    "sasl.login.refresh.buffer.seconds": Short = "300", Between(0, 3600), ALL, Security;
    "sasl.login.refresh.min.period.seconds": Short = "60", Between(0, 900), ALL, Security;
    "sasl.login.refresh.window.factor": Double = "0.8", BetweenFloats(0.5, 1.0), ALL, Security;
    "sasl.login.refresh.window.jitter": Double = "0.05", BetweenFloats(0.0, 0.25), ALL, Security;
    "sasl.login.retry.backoff.max.ms": Long = "10000", Any, ALL, Security;
    "sasl.login.retry.backoff.ms": Long = "100", Any, ALL, Security;
    "sasl.mechanism": String = "GSSAPI", Any, ALL, Security;
    "sasl.oauthbearer.allow.unverified.audience": Boolean = "false", Any, ALL, Security;
    "sasl.oauthbearer.allow.unverified.issuer": Boolean = "false", Any, ALL, Security;
    "sasl.oauthbearer.assertion.algorithm": String = "RS256", OneOfAnyCase(&["ES256", "RS256"]), ALL, Security;
    "sasl.oauthbearer.assertion.claim.aud": String = null, Any, ALL, Security;
    "sasl.oauthbearer.assertion.claim.exp.seconds": Int = "300", Between(0, 86_400), ALL, Security;
    "sasl.oauthbearer.assertion.claim.iss": String = null, Any, ALL, Security;
    "sasl.oauthbearer.assertion.claim.jti.include": Boolean = "false", Any, ALL, Security;
    "sasl.oauthbearer.assertion.claim.nbf.seconds": Int = "60", Between(0, 3600), ALL, Security;
    "sasl.oauthbearer.assertion.claim.sub": String = null, Any, ALL, Security;
    "sasl.oauthbearer.assertion.file": String = null, Any, ALL, Security;
    "sasl.oauthbearer.assertion.private.key.file": String = null, Any, ALL, Security;
    "sasl.oauthbearer.assertion.private.key.passphrase": Password = null, Any, ALL, Security;
    "sasl.oauthbearer.assertion.template.file": String = null, Any, ALL, Security;
    "sasl.oauthbearer.client.credentials.client.id": String = null, Any, ALL, Security;
    "sasl.oauthbearer.client.credentials.client.secret": Password = null, Any, ALL, Security;
    "sasl.oauthbearer.clock.skew.seconds": Int = "30", Any, ALL, Security;
    "sasl.oauthbearer.expected.audience": List = "", List, ALL, Security;
    "sasl.oauthbearer.expected.issuer": String = null, Any, ALL, Security;
    "sasl.oauthbearer.header.urlencode": Boolean = "false", Any, ALL, Security;
    "sasl.oauthbearer.jwks.endpoint.refresh.ms": Long = "3600000", Any, ALL, Security;
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms": Long = "10000", Any, ALL, Security;
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms": Long = "100", Any, ALL, Security;
    "sasl.oauthbearer.jwks.endpoint.url": String = null, Any, ALL, Security;
    "sasl.oauthbearer.jwt.retriever.class": Class = "org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever", Any, ALL, Security;
    "sasl.oauthbearer.jwt.validator.class": Class = "org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator", Any, ALL, Security;
    "sasl.oauthbearer.scope": String = null, Any, ALL, Security;
    "sasl.oauthbearer.scope.claim.name": String = "scope", Any, ALL, Security;
    "sasl.oauthbearer.sub.claim.name": String = "sub", Any, ALL, Security;
    "sasl.oauthbearer.token.endpoint.url": String = null, Any, ALL, Security;
    "security.protocol": String = "PLAINTEXT", OneOfAnyCase(&["SASL_SSL", "PLAINTEXT", "SSL", "SASL_PLAINTEXT"]), ALL, Security;
    "security.providers": String = null, Any, ALL, Security;
    "send.buffer.bytes": Int = "131072", AtLeast(-1), ALL, Used;
    "session.timeout.ms": Int = "45000", Any, CONSUMER, Used;
    "share.acknowledgement.mode": String = "implicit", OneOfAnyCase(&["implicit", "explicit"]), PLAIN_CONSUMER, Ignored;
    "share.acknowledgement.mode": String = "implicit", OneOfAnyCase(&["implicit", "explicit"]), SHARE_CONSUMER, SetByTool;
    "share.acquire.mode": String = "BATCH_OPTIMIZED", OneOfAnyCase(&["batch_optimized", "record_limit"]), PLAIN_CONSUMER, Ignored;
    "share.acquire.mode": String = "BATCH_OPTIMIZED", OneOfAnyCase(&["batch_optimized", "record_limit"]), SHARE_CONSUMER, Used;
    "socket.connection.setup.timeout.max.ms": Long = "30000", Any, ALL, Ignored;
    "socket.connection.setup.timeout.ms": Long = "10000", Any, ALL, Used;
    "ssl.cipher.suites": List = "", List, ALL, Security;
    "ssl.enabled.protocols": List = "TLSv1.2,TLSv1.3", List, ALL, Security;
    "ssl.endpoint.identification.algorithm": String = "https", Any, ALL, Security;
    "ssl.engine.factory.class": Class = null, Any, ALL, Security;
    "ssl.key.password": Password = null, Any, ALL, Security;
    "ssl.keymanager.algorithm": String = "SunX509", Any, ALL, Security;
    "ssl.keystore.certificate.chain": Password = null, Any, ALL, Security;
    "ssl.keystore.key": Password = null, Any, ALL, Security;
    "ssl.keystore.location": String = null, Any, ALL, Security;
    "ssl.keystore.password": Password = null, Any, ALL, Security;
    "ssl.keystore.type": String = "JKS", Any, ALL, Security;
    "ssl.protocol": String = "TLSv1.3", Any, ALL, Security;
    "ssl.provider": String = null, Any, ALL, Security;
    "ssl.secure.random.implementation": String = null, Any, ALL, Security;
    "ssl.trustmanager.algorithm": String = "PKIX", Any, ALL, Security;
    "ssl.truststore.certificates": Password = null, Any, ALL, Security;
    "ssl.truststore.location": String = null, Any, ALL, Security;
    "ssl.truststore.password": Password = null, Any, ALL, Security;
    "ssl.truststore.type": String = "JKS", Any, ALL, Security;
    "transaction.timeout.ms": Int = "60000", Any, PRODUCER, Used;
    "transaction.two.phase.commit.enable": Boolean = "false", Any, PRODUCER, Refused(NO_TWO_PHASE_COMMIT);
    "transactional.id": String = null, NonEmpty, PRODUCER, Used;
    "value.deserializer": Class = required, Any, CONSUMER, SetByTool;
    "value.serializer": Class = required, Any, PRODUCER, SetByTool;
};
