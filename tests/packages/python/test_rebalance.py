"""A consumer loses its partition between its work and its commit. The record is delivered again."""

import contextlib
from collections.abc import Callable

from confluent_kafka import Consumer, KafkaException, Producer
from vltava import Cluster

from example_support import CAREFUL, send


class Account:
    """Stands for a database, which changes the balance and the offset in one transaction."""

    def __init__(self) -> None:
        self.balance = 0
        self.next_offset = 0

    def book(self, amount: int, offset: int) -> None:
        if CAREFUL and offset < self.next_offset:
            return
        self.balance += amount
        self.next_offset = offset + 1


def book_next_payment(servers: str, account: Account, before_first_commit: Callable[[], None]) -> None:
    settings = {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False}
    with Consumer({"bootstrap.servers": servers, "fetch.wait.max.ms": 10, **settings}) as consumer:
        consumer.subscribe(["payments"])
        hooks = [before_first_commit]
        while True:
            payment = consumer.poll(60)
            account.book(int(payment.value()), payment.offset())
            if hooks:
                hooks.pop()()
            # After a refused commit the consumer joins again, and goes on from the last committed offset.
            with contextlib.suppress(KafkaException):
                consumer.commit(payment, asynchronous=False)
                return


def test_a_rebalance_books_no_payment_twice(vltava: Cluster) -> None:
    send(Producer({"bootstrap.servers": vltava.bootstrap_servers}), "payments", "100")
    account = Account()
    book_next_payment(vltava.bootstrap_servers, account, before_first_commit=lambda: vltava.expire_group("billing"))
    assert account.balance == 100, "a payment was booked twice"
