"""The settings of a life's nodes and clients. Each user's first password is its name."""

from pathlib import Path
from typing import Any

from drills.life.plan import Plan
from support.tiered_cluster import replicated

SCRAM = "SCRAM-SHA-256"
# Short intervals let weeks pass in minutes.
HURRY = {
    "log.roll.ms": 5000,
    "log.retention.ms": -1,
    "log.retention.check.interval.ms": 2000,
    "log.initial.task.delay.ms": 0,
    "log.segment.delete.delay.ms": 2000,
    "log.cleaner.backoff.ms": 3000,
    "log.index.size.max.bytes": 65536,
    "log.journal.bytes": 1 << 20,
    "metadata.log.max.snapshot.interval.ms": 8000,
    "metadata.log.segment.ms": 3000,
    "metadata.max.retention.ms": 3000,
    "replica.lag.time.max.ms": 10_000,
    "remote.log.manager.task.interval.ms": 2000,
    "remote.log.orphan.sweep.interval.ms": 30_000,
    "diskless.sweep.interval.ms": 5000,
    "iceberg.commit.interval.ms": 5000,
    "iceberg.snapshot.retention.ms": 30_000,
    "healer.interval.ms": 4000,
    "healer.broker.gone.ms": 5000,
    "leader.imbalance.check.interval.seconds": 10,
    "group.initial.rebalance.delay.ms": 0,
    "offsets.topic.num.partitions": 3,
    "transaction.state.log.num.partitions": 3,
    "share.coordinator.state.topic.num.partitions": 2,
    "rlmm.config.remote.log.metadata.topic.num.partitions": 2,
    "undo.window.ms": 300_000,
}


def jaas(user: str, password: str, more: str = "") -> str:
    module = "org.apache.kafka.common.security.scram.ScramLoginModule"
    return f'{module} required username="{user}" password="{password}"{more};'


def of_nodes(plan: Plan, factor: int, home: Path) -> dict[str, Any]:
    """`home` has the keys and the certificates. Between controllers there is no login."""
    settings: dict[str, Any] = HURRY | replicated(factor)
    settings |= {
        "default.replication.factor": factor,
        "min.insync.replicas": min(factor, 2),
        "auto.create.topics.enable": "false",
        "remote.log.storage.system.enable": "true",
        "iceberg.location": "s3://bucket/lake",
        "encryption.keys.location": home / "keys",
        "serving.threads": plan.threads,
        "listener.security.protocol.map": f"PLAINTEXT:{plan.security},CONTROLLER:PLAINTEXT",
    }
    if plan.syncs_each_record:
        settings["log.flush.interval.messages"] = 1
    if plan.encrypts_bucket:
        settings |= {
            "rsm.config.encryption.enabled": "true",
            "rsm.config.encryption.key.pair.id": "k1",
            "rsm.config.encryption.key.pairs": "k1",
            "rsm.config.encryption.key.pairs.k1.public.key.file": home / "public.pem",
            "rsm.config.encryption.key.pairs.k1.private.key.file": home / "private.pem",
        }
    if plan.has_logins:
        settings |= {
            "inter.broker.listener.name": "PLAINTEXT",
            "sasl.enabled.mechanisms": SCRAM,
            "sasl.mechanism.inter.broker.protocol": SCRAM,
            "listener.name.plaintext.scram-sha-256.sasl.jaas.config": jaas("admin", "admin"),
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:admin;User:ANONYMOUS",
            "delegation.token.secret.key": "the secret of a life",
        }
    if plan.has_tls:
        settings |= {
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": home / "certs/node.pem",
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": home / "certs/trust.pem",
        }
    return settings


def of_tools(plan: Plan, home: Path, login: str) -> dict[str, Any]:
    """The settings of a tool, a link or Java's client. `login` comes from `jaas`."""
    settings: dict[str, Any] = {"security.protocol": plan.security}
    if plan.has_logins:
        settings |= {"sasl.mechanism": SCRAM, "sasl.jaas.config": login}
    if plan.has_tls:
        settings |= {"ssl.truststore.type": "PEM", "ssl.truststore.location": home / "certs/trust.pem"}
    return settings


def of_librdkafka(plan: Plan, home: Path, user: str) -> dict[str, Any]:
    # Short waits, so that the limits of a life measure the cluster. LifeClients.java has the same.
    settings: dict[str, Any] = {
        "security.protocol": plan.security,
        "reconnect.backoff.max.ms": 1000,
        "topic.metadata.refresh.interval.ms": 10_000,
        "socket.timeout.ms": 10_000,
        "socket.connection.setup.timeout.ms": 5000,
    }
    if plan.has_logins:
        settings |= {"sasl.mechanism": SCRAM, "sasl.username": user, "sasl.password": user}
    if plan.has_tls:
        settings |= {"ssl.ca.location": str(home / "certs/trust.pem")}
    return settings
