"""The server.config that the operator writes for a node."""

from typing import NamedTuple

KAFKA_PROVIDERS = "org.apache.kafka.common.config.provider"
SUPER_USERS = [
    "c-kafka",
    "c-entity-topic-operator",
    "c-entity-user-operator",
    "c-kafka-exporter",
    "c-cruise-control",
    "cluster-operator",
]


class Node(NamedTuple):
    namespace: str
    pod: str
    id: int
    roles: str

    @property
    def host(self) -> str:
        return f"{self.pod}.c-kafka-brokers.{self.namespace}.svc"


def listeners(node: Node) -> dict[str, str]:
    def secret(name: str, key: str) -> str:
        return f"${{strimzisecrets:{node.namespace}/{name}:{key}}}"

    protocols = {"CONTROLPLANE-9090": "SSL"}
    if "broker" in node.roles:
        protocols |= {"REPLICATION-9091": "SSL", "PLAIN-9092": "PLAINTEXT", "TLS-9093": "SSL", "SCRAM-9094": "SASL_SSL"}
    own = [name for name in protocols if name != "CONTROLPLANE-9090" or "controller" in node.roles]
    found = {
        "listener.security.protocol.map": ",".join(f"{name}:{protocol}" for name, protocol in protocols.items()),
        "listeners": ",".join(f"{name}://0.0.0.0:{name[-4:]}" for name in own),
        "advertised.listeners": ",".join(f"{name}://{node.host}:{name[-4:]}" for name in own),
    }
    for name, protocol in protocols.items():
        prefix = f"listener.name.{name.lower()}."
        if protocol != "PLAINTEXT":
            found[prefix + "ssl.keystore.type"] = "PEM"
            found[prefix + "ssl.keystore.key"] = secret(node.pod, f"{node.pod}.key")
            found[prefix + "ssl.keystore.certificate.chain"] = secret(node.pod, f"{node.pod}.crt")
        if protocol == "SSL":
            authority = "clients-ca" if name == "TLS-9093" else "cluster-ca"
            found[prefix + "ssl.client.auth"] = "required"
            found[prefix + "ssl.truststore.type"] = "PEM"
            found[prefix + "ssl.truststore.certificates"] = secret("c-trustbundle", f"{authority}.crt")
        if protocol == "SASL_SSL":
            module = "org.apache.kafka.common.security.scram.ScramLoginModule"
            found[prefix + "sasl.enabled.mechanisms"] = "SCRAM-SHA-512"
            found[prefix + "scram-sha-512.sasl.jaas.config"] = f"{module} required ;"
    return found


def providers(node: Node) -> dict[str, str]:
    classes = {
        "strimzienv": f"{KAFKA_PROVIDERS}.EnvVarConfigProvider",
        "strimzisecrets": "io.strimzi.kafka.KubernetesSecretConfigProvider",
    }
    found = {"config.providers.strimzienv.param.allowlist.pattern": ".*"}
    if "broker" in node.roles:
        for name, kind in ("strimzifile", "File"), ("strimzidir", "Directory"):
            classes[name] = f"{KAFKA_PROVIDERS}.{kind}ConfigProvider"
            found[f"config.providers.{name}.param.allowed.paths"] = "/opt/kafka"
    found["config.providers"] = ",".join(classes)
    return found | {f"config.providers.{name}.class": kind for name, kind in classes.items()}


def server_config(node: Node, nodes: list[Node]) -> str:
    disk = f"/var/lib/kafka/data-0/kafka-log{node.id}"
    found = {
        "node.id": str(node.id),
        "process.roles": node.roles,
        "controller.listener.names": "CONTROLPLANE-9090",
        "controller.quorum.voters": ",".join(f"{one.id}@{one.host}:9090" for one in nodes if "controller" in one.roles),
        "log.dirs": disk,
        "metadata.log.dir": disk,
        "sasl.enabled.mechanisms": "",
        "ssl.endpoint.identification.algorithm": "HTTPS",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": ";".join([f"User:CN={user},O=io.strimzi" for user in SUPER_USERS] + ["User:ANONYMOUS"]),
        "default.replication.factor": "3",
        "min.insync.replicas": "2",
    }
    if "broker" in node.roles:
        found["inter.broker.listener.name"] = "REPLICATION-9091"
        found["broker.rack"] = "${strimzidir:/opt/kafka/init:rack.id}"
    # The operator's file has no newline at its end.
    return "\n".join(f"{name}={value}" for name, value in (found | listeners(node) | providers(node)).items())
