"""What a seed decides before a life begins: the layout, the security, and the topics with their clients."""

import random
from dataclasses import dataclass

from support.nodes import combined

# The settings of each kind of topic that docs/reference/combinations.md lists. A topic of any kind may be transactional
# or mirrored too.
KINDS: dict[str, dict[str, object]] = {
    "plain": {},
    "compacted": {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": 0},
    "encrypted": {"encryption.key": "life"},
    "tiered": {"remote.storage.enable": "true", "local.retention.ms": 3000},
    "diskless": {"diskless.enable": "true"},
    "validated": {"confluent.value.schema.validation": "true"},
    "masked": {"masked.tags": "PII"},
}
IN_THE_STORE = ("tiered", "diskless")
JAVA, LIBRDKAFKA = "java", "librdkafka"
READERS = [(JAVA, "classic"), (JAVA, "consumer"), (JAVA, "share"), (LIBRDKAFKA, "classic"), (LIBRDKAFKA, "consumer")]
LAYOUTS = {
    "combined": combined(3) | {4: "broker"},
    "split": dict.fromkeys(range(1, 5), "broker") | dict.fromkeys(range(11, 14), "controller"),
}


@dataclass(frozen=True)
class TopicPlan:
    """A topic, with its one writer and its one reader."""

    name: str
    kind: str
    factor: int
    is_transactional: bool
    #: Whether the second cluster may copy it. Otherwise it may be deleted and brought back, if its kind allows that.
    may_be_mirrored: bool
    writer: str
    reader: str
    protocol: str


@dataclass(frozen=True)
class Plan:
    """The set-up of a life."""

    seed: int
    layout: str
    threads: int
    #: The protocol of the brokers' listeners. With a login there are ACLs too.
    security: str
    syncs_each_record: bool
    topics: tuple[TopicPlan, ...]

    @property
    def has_logins(self) -> bool:
        return self.security != "PLAINTEXT"


def choose(seed: int) -> Plan:
    """The same seed always gives the same plan."""
    dice = random.Random(seed)
    security = dice.choice(["PLAINTEXT", "SASL_PLAINTEXT", "SASL_SSL"])
    # Masks need users to tell apart.
    kinds = [kind for kind in KINDS if kind != "masked" or security != "PLAINTEXT"]

    topics = []
    for number, kind in enumerate(["plain", "plain", *dice.sample(kinds[1:], 5)]):
        reader, protocol = dice.choice(READERS)
        topic = TopicPlan(
            name=f"{kind}{number}",
            kind=kind,
            factor=dice.choice([2, 3, 3]),
            is_transactional=number == 0 or (kind != "diskless" and dice.random() < 0.4),
            may_be_mirrored=number > 0 and kind not in ("diskless", "masked", "validated") and dice.random() < 0.6,
            writer=dice.choice([JAVA, LIBRDKAFKA]),
            reader=reader,
            protocol=protocol,
        )
        topics.append(topic)
    layout = dice.choice(list(LAYOUTS))
    return Plan(seed, layout, dice.choice([0, 4]), security, dice.random() < 0.3, tuple(topics))
