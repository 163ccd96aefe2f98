"""What the clients were told about one topic, and the rules by which its records are judged.

A topic has one writer, which numbers its records from 0 on. Nothing here talks to a cluster.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

# The number of different keys. A record's key follows from its number.
KEYS = 20


class Finding(Exception):
    """A rule is broken."""

    def __init__(self, rule: str, detail: str) -> None:
        super().__init__(f"{rule}: {detail}")
        self.rule = rule


class Record(NamedTuple):
    """A record, and where it is."""

    partition: int
    offset: int
    number: int


def refuse(rule: str, topic: str, culprits: Iterable[object]) -> None:
    """Raises a finding if there are culprits."""
    if found := list(culprits):
        raise Finding(rule, f"{topic} has {len(found)} such, beginning with {found[:3]}")


@dataclass
class Ledger:
    """The history of a topic. The methods named `judge_…` raise a `Finding`."""

    topic: str
    is_transactional: bool = False
    is_compacted: bool = False
    acknowledged: dict[int, Record] = field(default_factory=dict)
    #: The records of each transaction, by its outcome: `committed`, `aborted`, or `doubtful` after an error.
    transactions: dict[str, list[range]] = field(
        default_factory=lambda: {"committed": [], "aborted": [], "doubtful": []}
    )
    #: For each partition, the highest offset that a deletion has named, and the highest that one has confirmed.
    ordered_starts: dict[int, int] = field(default_factory=dict)
    confirmed_starts: dict[int, int] = field(default_factory=dict)
    #: The numbers that the topic's group has been given.
    delivered: set[int] = field(default_factory=set)

    def take(self, event: str, numbers: Sequence[int]) -> None:
        """Enters a line of a client."""
        if event == "acknowledged":
            record = Record(*numbers)
            self.acknowledged[record.number] = record
        elif event == "delivered":
            self.delivered.add(numbers[0])
        else:
            self.transactions[event].append(range(*numbers))

    def numbers(self, outcome: str) -> set[int]:
        return {number for transaction in self.transactions[outcome] for number in transaction}

    def is_kept(self, record: Record) -> bool:
        """Whether nobody has asked for the record's deletion."""
        return record.offset >= self.ordered_starts.get(record.partition, 0)

    def promised(self) -> list[Record]:
        """The records that each reader must get, in the order in which they were written."""
        records = sorted(filter(self.is_kept, self.acknowledged.values()), key=lambda record: record.number)
        if self.is_transactional:
            committed = self.numbers("committed")
            records = [record for record in records if record.number in committed]
        return records

    def lacking(self, present: set[int]) -> list[Record]:
        """The promised records that are not present, unless compaction has replaced them by one that is."""
        newest: dict[tuple[int, int], int] = {}
        if self.is_compacted:
            for number in sorted(present & self.acknowledged.keys()):
                newest[self.acknowledged[number].partition, number % KEYS] = number
        return [
            record
            for record in self.promised()
            if record.number not in present and newest.get((record.partition, record.number % KEYS), -1) < record.number
        ]

    def judge_contents(self, found: Sequence[Record]) -> None:
        """Judges all committed records of the topic or of a copy, given in the order of their offsets."""
        counts = Counter(record.number for record in found)
        refuse("lost records", self.topic, self.lacking(set(counts)))
        refuse("doubled records", self.topic, (record for record in found if counts[record.number] > 1))
        refuse("aborted records are shown", self.topic, sorted(self.numbers("aborted") & counts.keys()))

        last: dict[int, int] = {}
        for record in found:
            # A record without an answer may arrive after later ones.
            if record.number in self.acknowledged:
                if record.number < last.get(record.partition, -1):
                    refuse("reordered records", self.topic, [record])
                last[record.partition] = record.number

        for transaction in self.transactions["doubtful"] if not self.is_compacted else []:
            records = [self.acknowledged[number] for number in transaction if number in self.acknowledged]
            if len({record.number in counts for record in records if self.is_kept(record)}) > 1:
                refuse("half a transaction", self.topic, [transaction])

    def judge_offsets(self, found: Iterable[Record]) -> None:
        """Judges the topic or a mirror, where each record has the offset that its writer was told."""
        refuse("moved records", self.topic, (it for it in found if self.acknowledged.get(it.number, it) != it))

    def judge_deletions(self, found: Iterable[Record]) -> None:
        is_deleted = (it for it in found if it.offset < self.confirmed_starts.get(it.partition, 0))
        refuse("deleted records are back", self.topic, is_deleted)

    def judge_group(self) -> None:
        """Judges what the group has got, once it has had the time to read everything."""
        refuse("a group got aborted records", self.topic, sorted(self.numbers("aborted") & self.delivered))
        refuse("a group skipped records", self.topic, self.lacking(self.delivered))

    def judge_progress(self, offset: int) -> None:
        """Judges the offset that each transaction commits: the number after its last record."""
        last = max((transaction.stop for transaction in self.transactions["committed"]), default=-1)
        possible = {last} | {it.stop for it in self.transactions["doubtful"] if it.stop > last}
        if offset not in possible:
            raise Finding("a transaction's offset is wrong", f"{self.topic} has {offset}, not one of {possible}")
