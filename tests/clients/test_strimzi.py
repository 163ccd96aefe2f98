"""The image's scripts in a pod of Strimzi, against a mock of Kubernetes' API server."""

import json
import ssl
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.request import HTTPSHandler, ProxyHandler, build_opener

import pytest
from confluent_kafka import KafkaError, Producer
from confluent_kafka.admin import AdminClient, ConfigResource

from support.node import binary, until
from support.strimzi import Pod

QUOTA = "client.quota.callback.static."


@pytest.fixture
def pod(tmp_path: Path) -> Iterator[Pod]:
    made = Pod(tmp_path)
    yield made
    made.end()
    made.api.shutdown()
    made.api.server_close()


def get(url: str, context: ssl.SSLContext | None = None) -> str:
    with build_opener(ProxyHandler({}), HTTPSHandler(context=context)).open(url, timeout=30) as response:
        return str(response.read().decode())


def produce(pod: Pod, retries: int = 100) -> Any:
    """Writes a record to the topic `t`, and returns its offset or its error."""
    outcomes: list[Any] = []
    producer = Producer({"bootstrap.servers": pod.address, "retries": retries})
    producer.produce("t", b"x", on_delivery=lambda error, record: outcomes.append(error or record.offset()))
    producer.flush(60)
    return outcomes[0]


def test_the_operator_finds_all_that_it_expects(pod: Pod) -> None:
    pod.api.objects["configmaps/places"] = {"rack": "north"}
    pod.api.failures_left = 2
    pod.variables["KAFKA_NUM_PARTITIONS"] = "7"
    pod.settings |= {
        "broker.rack": "${maps:n/places:rack}",
        "metric.reporters": "io.strimzi.kafka.metrics.prometheus.ServerKafkaMetricsReporter",
        "principal.builder.class": "io.strimzi.kafka.oauth.server.OAuthKafkaPrincipalBuilder",
        "prometheus.metrics.reporter.listener": f"http://127.0.0.1:{pod.metrics_port}",
        "prometheus.metrics.reporter.allowlist": "kafka_log.*,kafka_server.*",
    }
    assert pod.call("readiness").returncode == 1
    pod.start()
    assert pod.call("liveness").returncode == 0
    assert produce(pod) == 0

    admin = AdminClient({"bootstrap.servers": pod.address})
    resource = ConfigResource(ConfigResource.Type.BROKER, "0")
    described = admin.describe_configs([resource])[resource].result(30)
    for name, value in (pod.settings | {"broker.rack": "north"}).items():
        if not name.startswith(("listener.name.", "config.providers.")):
            assert described[name].value == value, name
    added = {name for name, entry in described.items() if not entry.is_default} - set(pod.settings)
    added = {name for name in added if not name.startswith("listener.name.strimzi-agent.")}
    assert added == {"broker.id", "metrics.prometheus.listener", "strimzi.agent.listener"}

    context = ssl.create_default_context(cafile=pod.root / "ca.crt")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    state = f"https://127.0.0.1:{pod.agent_port}/v1/broker-state/"
    with pytest.raises(OSError, match=r"(?i)certificate|reset|closed|EOF|pipe"):
        get(state, context)
    context.load_cert_chain(pod.root / "operator.crt", pod.root / "operator.key")
    assert json.loads(get(state, context)) == {"brokerState": 3}
    assert "brokertopicmetrics_messagesinpersec_total" in get(f"http://127.0.0.1:{pod.metrics_port}/metrics")
    assert not [noise for noise in ("has no effect", "unknown setting", "secures nothing") if noise in pod.log()]

    assert " DEBUG " not in pod.log()
    (pod.given / "log4j2.properties").write_text("rootLogger.level=DEBUG\n")
    until("the log has the new level", lambda: produce(pod) and " DEBUG " in pod.log())
    pod.stop()
    assert pod.call("readiness").returncode == 1


def test_the_metadata_log_moves_to_another_volume(pod: Pod) -> None:
    pod.start()
    assert produce(pod) == 0
    pod.kill()
    pod.settings["metadata.log.dir"] = f"{pod.root}/data-1/kafka-log0"
    pod.start()
    assert produce(pod) == 1
    assert [path.parts[-3] for path in pod.root.glob("data-*/*/__cluster_metadata-0")] == ["data-1"]
    assert not list(pod.root.glob("data-*/*.moving-metadata"))


def test_a_secret_that_is_forbidden_stops_the_node(pod: Pod) -> None:
    del pod.api.objects["secrets/c-pool-0"]
    pod.write_settings()
    ended = pod.call("run")
    assert ended.returncode == 1
    assert "the Secret n/c-pool-0" in ended.stderr and "the right to `get` the resource `secrets`" in ended.stderr
    assert not list(pod.root.glob("data-*/*"))
    del pod.variables["USE_VLTAVA"]
    assert pod.call("run").stdout == "run of Kafka\n"


def test_producers_stop_while_a_volume_has_too_little_room(pod: Pod) -> None:
    pod.settings |= {
        "client.quota.callback.class": "io.strimzi.kafka.quotas.StaticQuotaCallback",
        QUOTA + "storage.per.volume.limit.min.available.bytes": str(2**62),
        QUOTA + "storage.check-interval": "1",
    }
    pod.start()
    until("the volumes are checked", lambda: "producers are stopped" in pod.log())
    assert produce(pod, retries=0).code() == KafkaError.KAFKA_STORAGE_ERROR
    pod.stop()
    pod.settings[QUOTA + "excluded.principal.name.list"] = "User:other;User:ANONYMOUS"
    pod.start()
    until("the volumes are checked", lambda: pod.log().count("producers are stopped") == 2)
    assert produce(pod) == 0


def test_takeover_check_names_only_the_plug_ins_that_are_missing(pod: Pod) -> None:
    pod.start()
    pod.settings |= {
        "client.quota.callback.class": "io.strimzi.kafka.quotas.StaticQuotaCallback",
        "principal.builder.class": "io.strimzi.kafka.oauth.server.OAuthKafkaPrincipalBuilder",
        "authorizer.class.name": "io.strimzi.kafka.oauth.server.authorizer.KeycloakAuthorizer",
        "metric.reporters": "com.linkedin.kafka.cruisecontrol.metricsreporter.CruiseControlMetricsReporter",
    }
    pod.write_settings()
    command = [binary(), "takeover", "check", "--json", str(pod.given / "server.config")]
    checked = subprocess.run(command, env=pod.variables, capture_output=True, text=True, check=False)
    obstacles = {one["place"]: one["next"] for one in json.loads(checked.stdout)["obstacles"]}
    assert set(obstacles) == {"authorizer.class.name", "metric.reporters"}, obstacles
    assert "Keycloak" in obstacles["authorizer.class.name"] and "KafkaRebalance" in obstacles["metric.reporters"]
