"""The objects that the operator creates in Kubernetes."""

from pathlib import Path

from kube_drills.certificates import issue, secret
from kube_drills.strimzi.settings import Node, server_config
from rig.api import Object

# An id may begin with a dash.
CLUSTER_ID = "-3RyaW16aS1jbHVzdGVyMQ"
LABELS = {"strimzi.io/cluster": "c", "strimzi.io/kind": "Kafka", "strimzi.io/name": "c-kafka"}
RBAC = "rbac.authorization.k8s.io"
LOG4J = """rootLogger.level=INFO
rootLogger.appenderRef.c.ref=c
appender.c.type=Console
appender.c.name=c
appender.c.layout.type=PatternLayout
appender.c.layout.pattern=%d %p %c{1} %m%n
monitorInterval=30
"""


def item(kind: str, name: str, version: str = "v1", **body: object) -> Object:
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **body}


def pod(node: Node, image: str) -> Object:
    def probe(kind: str) -> Object:
        return {"exec": {"command": [f"/opt/kafka/kafka_{kind}.sh"]}, "initialDelaySeconds": 15, "timeoutSeconds": 5}

    volumes: dict[str, Object] = {
        "/var/lib/kafka/data-0": {"name": "data-0", "persistentVolumeClaim": {"claimName": f"data-0-{node.pod}"}},
        "/tmp": {"name": "strimzi-tmp", "emptyDir": {"medium": "Memory", "sizeLimit": "5Mi"}},
        "/opt/kafka/custom-config/": {"name": "kafka-metrics-and-logging", "configMap": {"name": node.pod}},
        "/var/opt/kafka": {"name": "ready-files", "emptyDir": {"medium": "Memory", "sizeLimit": "1Ki"}},
    }
    if "broker" in node.roles:
        # Strimzi has an init container write this file.
        zone = {"path": "rack.id", "fieldRef": {"fieldPath": "metadata.labels['topology.kubernetes.io/zone']"}}
        volumes["/opt/kafka/init"] = {"name": "rack-volume", "downwardAPI": {"items": [zone]}}
    variables = {
        "KAFKA_JMX_EXPORTER_ENABLED": "false",
        "STRIMZI_KAFKA_GC_LOG_ENABLED": "false",
        "KAFKA_CLUSTER_NAME": "c",
        "KAFKA_HEAP_OPTS": "-Xms128M",
    }
    container = {
        "name": "kafka",
        "image": image,
        "imagePullPolicy": "Never",
        "args": ["/opt/kafka/kafka_run.sh"],
        "env": [{"name": key, "value": value} for key, value in variables.items()],
        "volumeMounts": [{"name": volume["name"], "mountPath": place} for place, volume in volumes.items()],
        "livenessProbe": probe("liveness"),
        "readinessProbe": probe("readiness"),
    }
    spec = {
        "hostname": node.pod,
        "subdomain": "c-kafka-brokers",
        "serviceAccountName": "c-kafka",
        "terminationGracePeriodSeconds": 30,
        "securityContext": {"fsGroup": 0},
        "nodeSelector": {"kubernetes.io/hostname": f"node{node.id % 3 + 1}"},
        "volumes": list(volumes.values()),
        "containers": [container],
    }
    roles = {f"strimzi.io/{role}-role": str(role in node.roles).lower() for role in ("broker", "controller")}
    return item("Pod", node.pod, spec=spec, metadata={"name": node.pod, "labels": LABELS | roles})


def of_cluster(folder: Path, nodes: list[Node]) -> list[Object]:
    """All objects but the pods. The certificates are also written into the folder."""
    bundle = {name: issue(folder, name, f"/O=io.strimzi/CN={name} v0")[0] for name in ("cluster-ca", "clients-ca")}
    issue(folder, "cluster-operator", "/O=io.strimzi/CN=cluster-operator", "cluster-ca")
    items = [secret("c-trustbundle", {f"{name}.crt": text for name, text in bundle.items()})]
    items += [secret(f"c-{name}-cert", {"ca.crt": text}) for name, text in bundle.items()]
    for node in nodes:
        hosts = node.host, f"c-kafka-brokers.{node.namespace}.svc", f"c-kafka-bootstrap.{node.namespace}.svc"
        names = tuple(host + end for host in hosts for end in ("", ".cluster.local"))
        certificate, key = issue(folder, node.pod, "/O=io.strimzi/CN=c-kafka", "cluster-ca", names)
        files = {"cluster.id": CLUSTER_ID, "metadata.version": "4.3-IV0", "log4j2.properties": LOG4J}
        claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
        items += [
            secret(node.pod, {f"{node.pod}.crt": certificate + bundle["cluster-ca"], f"{node.pod}.key": key}),
            item("ConfigMap", node.pod, data=files | {"server.config": server_config(node, nodes)}),
            item("PersistentVolumeClaim", f"data-0-{node.pod}", spec=claim),
        ]
    secrets = [one["metadata"]["name"] for one in items if one["kind"] == "Secret"]
    rule = {"apiGroups": [""], "resources": ["secrets"], "verbs": ["get"], "resourceNames": secrets}
    role = {"apiGroup": RBAC, "kind": "Role", "name": "c-kafka"}
    account = {"kind": "ServiceAccount", "name": "c-kafka", "namespace": nodes[0].namespace}
    ports = [{"name": f"tcp-{port}", "port": port} for port in (9090, 9091, 9092, 9093, 9094, 8443)]
    headless = {"clusterIP": "None", "publishNotReadyAddresses": True, "selector": LABELS, "ports": ports}
    bootstrap = {"selector": LABELS | {"strimzi.io/broker-role": "true"}, "ports": ports[1:5]}
    return [
        *items,
        item("ServiceAccount", "c-kafka"),
        item("Role", "c-kafka", f"{RBAC}/v1", rules=[rule]),
        item("RoleBinding", "c-kafka-role", f"{RBAC}/v1", roleRef=role, subjects=[account]),
        item("Service", "c-kafka-brokers", spec=headless),
        item("Service", "c-kafka-bootstrap", spec=bootstrap),
    ]
