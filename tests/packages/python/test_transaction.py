"""The broker dies in a transaction, and returns after the transaction's timeout. Acknowledged records are aborted."""

from collections.abc import Callable

from confluent_kafka import KafkaException, Producer
from vltava import Cluster

from example_support import CAREFUL, read_all


def transfer(servers: str, after_first_write: Callable[[], None]) -> None:
    entries, written, hooks = ["debit", "credit"], 0, [after_first_write]
    for attempts_left in reversed(range(5)):
        producer = Producer({"bootstrap.servers": servers, "transactional.id": "transfer"})
        try:
            producer.init_transactions()
            producer.begin_transaction()
            for entry in entries[written:]:
                producer.produce("ledger", entry)
                producer.flush(60)
                written += 1
                if hooks:
                    hooks.pop()()
            producer.commit_transaction()
            return
        except KafkaException:
            if not attempts_left:
                raise
            # In a transaction an acknowledgement promises nothing: begin again with the first entry.
            if CAREFUL:
                written = 0


def test_a_transfer_is_whole_after_a_crash(vltava: Cluster) -> None:
    def long_outage() -> None:
        vltava.kill(1)
        vltava.start(1)
        vltava.expire_transaction("transfer")

    transfer(vltava.bootstrap_servers, after_first_write=long_outage)
    assert read_all(vltava.bootstrap_servers, "ledger") == ["debit", "credit"], "the transfer is not whole"
