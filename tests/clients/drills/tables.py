"""Iceberg tables with MinIO and many faults, beside Spark, and their speed. See scripts/drill tables."""

import argparse
import io
import json
import os
import random
import re
import statistics
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import fastavro
from confluent_kafka import Producer

from support import apache_kafka, table_faults
from support.lake import Readers, company_catalog
from support.node import Process, free_ports, listens, until
from support.s3_server import S3Server
from support.web import RegistryNode, tool

SPARK = ("org.apache.spark:spark-sql_2.13:4.1.4", "org.apache.iceberg:iceberg-spark-runtime-4.1_2.13:1.12.0")
SPARK_SETTINGS = [
    "spark.master=local[1]",
    "spark.ui.enabled=false",
    "spark.driver.host=127.0.0.1",
    "spark.driver.bindAddress=127.0.0.1",
    "spark.sql.shuffle.partitions=1",
    "spark.sql.extensions=org.apache.iceberg.spark.extensions.IcebergSparkSessionExtensions",
]
OPENED = [f"--add-opens=java.base/{name}=ALL-UNNAMED" for name in ("java.nio", "sun.nio.ch", "sun.util.calendar")]


def start_minio(folder: Path, stack: ExitStack) -> dict[str, str]:
    """Returns the variables by which clients reach it. It has the bucket `bucket`."""
    [port], minio = free_ports(1), Process()
    s3 = S3Server().environment() | {"AWS_ENDPOINT_URL": f"http://127.0.0.1:{port}"}
    variables = dict.fromkeys(["MINIO_UPDATE", "MINIO_BROWSER", "MINIO_CALLHOME_ENABLE"], "off")
    variables |= {"MINIO_ROOT_USER": S3Server.key_id, "MINIO_ROOT_PASSWORD": S3Server.secret, "HOME": str(folder)}
    (folder / "minio/bucket").mkdir(parents=True)
    command = ["minio", "server", "--quiet", "--address", f"127.0.0.1:{port}", str(folder / "minio")]
    minio.spawn(command, str(folder / "minio.log"), env=os.environ | variables)
    stack.callback(minio.end)
    until("MinIO listens", lambda: listens(port))
    return s3


def faults(folder: Path, stack: ExitStack) -> None:
    s3 = start_minio(folder, stack)
    for name, catalog in (("own", ""), ("external", stack.enter_context(company_catalog(folder)))):
        print(f"{name} catalog: {table_faults.run(folder / name, s3, catalog, rounds=12)}", flush=True)


def start_spark(folder: Path, stack: ExitStack, **catalogs: str) -> Callable[[str], Any]:
    jars = apache_kafka.class_path("", SPARK)
    options = [*SPARK_SETTINGS, f"spark.sql.warehouse.dir={folder}/spark"]
    for name, address in catalogs.items():
        parts = ("=org.apache.iceberg.spark.SparkCatalog", ".type=rest", f".uri={address}", ".cache-enabled=false")
        options += [f"spark.sql.catalog.{name}{part}" for part in parts]
    os.environ.update(SPARK_LOCAL_IP="127.0.0.1", _JAVA_OPTIONS="-Xmx2g", JDK_JAVA_OPTIONS=" ".join(OPENED))
    process = stack.enter_context(apache_kafka.start_source("SparkSql", folder, *options, jars=jars))

    def sql(statement: str) -> Any:
        """Spark gives up when the writer has merged the same files, and is then run again."""
        assert process.stdin and process.stdout
        for _ in range(8):
            process.stdin.write(statement.encode() + b"\n")
            answer = process.stdout.readline().decode()
            print(f"{statement}\n    {answer.strip()[:300]}", flush=True)
            if answer.startswith("["):
                return json.loads(answer)
        raise AssertionError(f"Spark cannot run {statement}")

    return sql


def spark(folder: Path, stack: ExitStack) -> None:
    uri = stack.enter_context(company_catalog(folder))
    settings = {"iceberg.commit.interval.ms": 1000, "iceberg.snapshot.retention.ms": 30_000}
    lake = {**settings, "iceberg.location": folder / "lake"}
    cluster = stack.enter_context(table_faults.Loaded(folder / "external", {**lake, "iceberg.catalog.uri": uri}))
    own = stack.enter_context(table_faults.Loaded(folder / "own", lake))
    own.until_more_rows()
    table_faults.check_rows(Readers(f"{own.web.url}/iceberg"), own.finish())
    sql = start_spark(folder, stack, lake=uri, own=f"{own.web.url}/iceberg")

    def rows(catalog: str) -> list[tuple[Any, ...]]:
        found = sql(f"SELECT _kafka.partition, _kafka.offset, name FROM {catalog}.kafka.people")
        return sorted(tuple(row.values()) for row in found)

    def let_it_write(commits: int) -> None:
        for _ in range(commits):
            cluster.until_more_rows()

    assert rows("own") == sorted(own.committed)
    compact = "CALL lake.system.rewrite_data_files(table => 'kafka.people', options => map('rewrite-all', 'true'))"
    sql("ALTER TABLE lake.kafka.people SET TBLPROPERTIES ('write.delete.mode' = 'merge-on-read')")
    erased = []
    for _ in range(3):
        assert sql(compact)[0]["rewritten_data_files_count"] > 0
        let_it_write(2)
        erased.append(cluster.committed[-1])
        let_it_write(2)
        sql(f"DELETE FROM lake.kafka.people WHERE name = '{erased[-1][2]}'")
        let_it_write(9)
        sql("ALTER TABLE lake.kafka.people SET TBLPROPERTIES ('vltava.merge.enabled' = 'false')")
        let_it_write(2)
        sql("CALL lake.system.rewrite_manifests('kafka.people')")
        sql("ALTER TABLE lake.kafka.people UNSET TBLPROPERTIES ('vltava.merge.enabled')")
    sql(compact)
    committed = [record for record in cluster.finish() if record not in erased]
    table_faults.check_rows(Readers(uri), committed)
    assert rows("lake") == committed and tool("tables", "-b", cluster.address).returncode == 0
    print(f"Spark, pyiceberg and DuckDB find {len(committed)} rows")


def orders(node: RegistryNode) -> list[bytes]:
    """Avro records of 1 KB: ten numbers, ten short texts of few values, and ten texts that are all different."""
    kinds = ["long", "double"] * 5 + ["string"] * 20
    fields = [{"name": f"f{at}", "type": ["null", kind]} for at, kind in enumerate(kinds)]
    schema = {"type": "record", "name": "Order", "fields": fields}
    for topic in ["orders", *(f"many-{number}" for number in range(100))]:
        node.web.ok("POST", f"/subjects/{topic}-value/versions", {"schema": json.dumps(schema)})
    parsed, chance, records = fastavro.parse_schema(schema), random.Random(0), []
    for _ in range(50_000):
        values: list[Any] = [chance.getrandbits(40) for _ in range(10)]
        values += [f"kind-{chance.randrange(50)}" for _ in range(10)] + [chance.randbytes(40).hex() for _ in range(10)]
        fastavro.schemaless_writer(out := io.BytesIO(), parsed, {f"f{at}": it for at, it in enumerate(values)})
        records.append(b"\0\0\0\0\1" + out.getvalue())
    return records


def speed(folder: Path, stack: ExitStack) -> None:
    node = RegistryNode(str(folder / "data")).start()
    stack.callback(node.end)
    records, producer = orders(node), Producer({"bootstrap.servers": node.address, "linger.ms": 20})

    def fill(topic: str, *passes: list[bytes]) -> str:
        url = node.web.create(topic, 4)
        for values in passes:
            for value in values:
                producer.produce(topic, value)
            assert producer.flush(60) == 0
        return url

    def set_mode(url: str, mode: str) -> None:
        node.web.ok("POST", f"{url}/configs:alter", {"data": [{"name": "iceberg.mode", "value": mode}]})

    def rows() -> int:
        time.sleep(0.2)
        writers = [it["writer"] for it in json.loads(tool("tables", "-b", node.address, "--json").stdout)]
        return sum((it["rows"] or 0) - it["rejected"]["total"] for it in writers if it)

    def p99_ms() -> float:
        live, times = Producer({"bootstrap.servers": node.address, "linger.ms": 0}), []
        for _ in range(2_000):
            live.produce("live", records[0], on_delivery=lambda _, message: times.append(message.latency() * 1e3))
            live.flush(60)
            time.sleep(0.001)
        return float(statistics.quantiles(times, n=100)[-1])

    def memory() -> str:
        found = re.findall(r"Vm(?:HWM|RSS):\s+(\d+)", Path(f"/proc/{node.process.pid}/status").read_text())
        return f"{int(found[1]) >> 10} MiB, and at most {int(found[0]) >> 10} MiB"

    url, megabytes = fill("orders", *[records] * 20), 20 * sum(map(len, records)) / 1e6
    fill("live", records[:9])
    print(f"without tables: {memory()}")
    for has_live in (False, True) * 3:
        os.sync()
        alone = has_live and p99_ms()
        began, cpu = time.monotonic(), node.cpu_seconds()
        set_mode(url, "schema")
        if has_live:
            print(f"p99 of a live producer: {alone:.2f} ms alone, {p99_ms():.2f} ms beside the writer")
            assert rows() < 1_000_000, "the writer has caught up too soon"
        else:
            until("it has caught up", lambda: rows() == 1_000_000, 600)
            rates = megabytes / (time.monotonic() - began), megabytes / (node.cpu_seconds() - cpu)
            print(f"one table: {rates[0]:.0f} MB/s, {rates[1]:.0f} MB for a second of the node's CPU; {memory()}")
        set_mode(url, "off")
        until("its writer has ended", lambda: rows() == 0)
        until(
            "it is dropped", lambda: not tool("tables", "-b", node.address, "--drop=kafka.orders", "--execute").stderr
        )
    for url in [fill(f"many-{number}", records[:30_000]) for number in range(100)]:
        set_mode(url, "schema")
    until("all have caught up", lambda: rows() == 3_000_000, 900)
    print(f"a hundred tables of 30 MB: {memory()}")


def main() -> None:
    parts = {"faults": faults, "spark": spark, "speed": speed}
    parser = argparse.ArgumentParser(prog="tables-drill", description=__doc__)
    parser.add_argument("part", choices=parts)
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        parts[parser.parse_args().part](Path(directory), stack)


if __name__ == "__main__":
    main()
