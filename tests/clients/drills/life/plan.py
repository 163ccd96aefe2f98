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
IN_THE_STORE = {"tiered", "diskless"}
# The kinds that a topic may have beside each first one.
SECOND_KINDS = {
    "plain": [],
    "compacted": ["encrypted", "validated", "masked"],
    "encrypted": ["validated", "masked"],
    "tiered": ["encrypted", "validated", "masked"],
    "diskless": ["validated", "masked"],
    "validated": ["masked"],
    "masked": [],
}
JAVA, LIBRDKAFKA = "java", "librdkafka"
READERS = [(JAVA, "classic"), (JAVA, "consumer"), (JAVA, "share"), (LIBRDKAFKA, "classic"), (LIBRDKAFKA, "consumer")]
LAYOUTS = {
    "combined": combined(3) | {4: "broker"},
    "split": dict.fromkeys(range(1, 5), "broker") | dict.fromkeys(range(11, 14), "controller"),
}
RACKS = {1: "a", 2: "b", 3: "c", 4: "a"}
# If a broker is spared from all restarts, so that a leak has the time to show, it is this one.
SURVIVOR = 4


@dataclass(frozen=True)
class TopicPlan:
    """A topic, with its one writer and its one reader."""

    name: str
    kinds: frozenset[str]
    factor: int
    is_transactional: bool
    #: Whether the second cluster may copy it. Otherwise it may be deleted and brought back, if its kind allows that.
    may_be_mirrored: bool
    #: The `iceberg.mode` of its table, or empty.
    table: str
    writer: str
    reader: str
    protocol: str

    def settings(self) -> dict[str, object]:
        settings = {key: value for kind in sorted(self.kinds) for key, value in KINDS[kind].items()}
        return settings | ({"iceberg.mode": self.table} if self.table else {})


@dataclass(frozen=True)
class Plan:
    """The set-up of a life."""

    seed: int
    layout: str
    has_dynamic_quorum: bool
    has_racks: bool
    log_dirs: int
    threads: int
    #: The protocol of the brokers' listeners. With a login there are ACLs too.
    security: str
    syncs_each_record: bool
    #: Whether the clients are switched to the second cluster and back, which must then mirror all topics.
    switches: bool
    spares_a_broker: bool
    topics: tuple[TopicPlan, ...]

    @property
    def has_logins(self) -> bool:
        return self.security != "PLAINTEXT"

    @property
    def encrypts_bucket(self) -> bool:
        """An encrypted topic can be tiered only into such a bucket, and a diskless one cannot use it."""
        if any("diskless" in topic.kinds for topic in self.topics):
            return False
        return self.seed % 2 == 0 or any(topic.kinds >= {"tiered", "encrypted"} for topic in self.topics)

    @property
    def has_tls(self) -> bool:
        return self.security == "SASL_SSL"


def choose_topic(dice: random.Random, number: int, kind: str, possible: list[str], switches: bool) -> TopicPlan:
    kinds = {kind}
    if (seconds := [it for it in SECOND_KINDS[kind] if it in possible]) and dice.random() < 0.3:
        kinds.add(dice.choice(seconds))
    reader, protocol = dice.choice(READERS)
    return TopicPlan(
        name=f"{kind}{number}",
        kinds=frozenset(kinds),
        factor=dice.choice([1, 2, 3, 3, 3]),
        is_transactional=number == 0 or (kind != "diskless" and dice.random() < 0.4),
        may_be_mirrored=switches or (number > 0 and dice.random() < 0.6),
        table="" if "encrypted" in kinds or number == 0 else dice.choice(["", "", "", "bytes", "schema", "last"]),
        writer=dice.choice([JAVA, LIBRDKAFKA]),
        reader=reader,
        protocol=protocol,
    )


def choose(seed: int) -> Plan:
    """The same seed always gives the same plan."""
    dice = random.Random(seed)
    security = dice.choice(["PLAINTEXT", "SASL_PLAINTEXT", "SASL_SSL"])
    switches = dice.random() < 0.25
    # Masks need users to tell apart, and diskless topics cannot be switched.
    impossible = ["plain"] + ["masked"] * (security == "PLAINTEXT") + ["diskless"] * switches
    possible = [kind for kind in KINDS if kind not in impossible]
    kinds = ["plain", "plain", *dice.sample(possible, min(5, len(possible)))]
    if "diskless" in kinds and "tiered" in kinds:
        # No second kind may ask for an encrypted bucket.
        possible.remove("encrypted")
    return Plan(
        seed=seed,
        layout=dice.choice(list(LAYOUTS)),
        has_dynamic_quorum=dice.random() < 0.5,
        has_racks=dice.random() < 0.3,
        log_dirs=dice.choice([1, 2]),
        threads=dice.choice([0, 4]),
        security=security,
        syncs_each_record=dice.random() < 0.3,
        switches=switches,
        spares_a_broker=dice.random() < 0.6,
        topics=tuple(choose_topic(dice, number, kind, possible, switches) for number, kind in enumerate(kinds)),
    )
