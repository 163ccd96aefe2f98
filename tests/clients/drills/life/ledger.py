"""What the clients were told about one topic, and the rules by which its records are judged.

A topic has one writer, which numbers its records from 0 on. Nothing here talks to a cluster.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from drills.life.rules import Finding, Rule, refuse

# The number of different keys. A record's key follows from its number.
KEYS = 20


class Record(NamedTuple):
    """A record, and where it is."""

    partition: int
    offset: int
    number: int


@dataclass
class Ledger:
    """The history of a topic. The methods named `judge_…` raise a `Finding`."""

    topic: str
    is_transactional: bool = False
    is_compacted: bool = False
    acknowledged: dict[int, Record] = field(default_factory=dict)
    #: Records that a reader has found although their writer got an error (`Allowed.NO_ANSWER`).
    unanswered: dict[int, Record] = field(default_factory=dict)
    #: The records of each transaction, by its outcome: `committed`, `aborted`, or `doubtful` after an error.
    transactions: dict[str, list[range]] = field(
        default_factory=lambda: {"committed": [], "aborted": [], "doubtful": []}
    )
    #: For each key, the number of its last acknowledged record.
    newest: list[int] = field(default_factory=lambda: [-1] * KEYS)
    #: For each partition, the highest offset that a deletion has named, and the highest that one has confirmed.
    ordered_starts: dict[int, int] = field(default_factory=dict)
    confirmed_starts: dict[int, int] = field(default_factory=dict)
    #: The deletions that name no offset, until it is known how far they went.
    open_deletions: int = 0
    #: The retention in milliseconds, if a short one is among those deletions.
    short_retention_ms: int | None = None
    #: The numbers that the topic's group has been given, once or more often (`Allowed.READ_AGAIN`).
    delivered: set[int] = field(default_factory=set)

    def take(self, event: str, numbers: Sequence[int]) -> None:
        """Enters a line of a client."""
        if event == "acknowledged":
            record = Record(*numbers)
            self.acknowledged[record.number] = record
            self.newest[record.number % KEYS] = max(self.newest[record.number % KEYS], record.number)
        elif event == "delivered":
            self.delivered.add(numbers[0])
        else:
            self.transactions[event].append(range(*numbers))

    def take_deletion(self, starts: Mapping[int, int], is_confirmed: bool) -> None:
        for known in [self.ordered_starts, self.confirmed_starts][: 1 + is_confirmed]:
            for partition, start in starts.items():
                known[partition] = max(start, known.get(partition, 0))

    def has_gone_on(self, last_number: int) -> bool:
        """Whether each key, and so each partition, has got a later record, and a later transaction has committed."""
        has_committed = any(it.start > last_number for it in self.transactions["committed"][-1:])
        return min(self.newest) > last_number and (has_committed or not self.is_transactional)

    def numbers(self, outcome: str) -> set[int]:
        return {number for transaction in self.transactions[outcome] for number in transaction}

    def is_kept(self, record: Record) -> bool:
        """Whether nobody has asked for the record's deletion (`Allowed.DELETION`)."""
        return not self.open_deletions and record.offset >= self.ordered_starts.get(record.partition, 0)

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
            known = self.unanswered | self.acknowledged
            for record in sorted(known[number] for number in present & known.keys()):
                newest[record.partition, record.number % KEYS] = record.offset
        return [
            record
            for record in self.promised()
            if record.number not in present and newest.get((record.partition, record.number % KEYS), -1) < record.offset
        ]

    def judge_contents(self, found: Sequence[Record]) -> None:
        """Judges all committed records of the topic or of a copy, given in the order of their offsets."""
        present = {record.number for record in found}
        for record in found:
            if record.number not in self.acknowledged:
                self.unanswered.setdefault(record.number, record)
        self.judge_part(found)
        refuse(Rule.LOST, self.topic, self.lacking(present))

        for transaction in self.transactions["doubtful"] if not self.is_compacted else []:
            records = [self.acknowledged[number] for number in transaction if number in self.acknowledged]
            if len({record.number in present for record in records if self.is_kept(record)}) > 1:
                refuse(Rule.HALF_TRANSACTION, self.topic, [transaction])

    def judge_part(self, found: Sequence[Record]) -> None:
        """Judges any run of committed records."""
        counts = Counter(record.number for record in found)
        refuse(Rule.DOUBLED, self.topic, (record for record in found if counts[record.number] > 1))
        refuse(Rule.ABORTED_SHOWN, self.topic, sorted(self.numbers("aborted") & counts.keys()))

        last: dict[int, int] = {}
        for record in found:
            # A record without an answer may arrive after later ones (`Allowed.NO_ANSWER`).
            if record.number in self.acknowledged:
                if record.number < last.get(record.partition, -1):
                    refuse(Rule.REORDERED, self.topic, [record])
                last[record.partition] = record.number

    def judge_gaps(self, found: Sequence[Record]) -> None:
        """Judges what a reader has got from the beginning on, while records were written."""
        if self.is_compacted:
            return
        ends = {record.partition: record.offset for record in found}
        lacking = self.lacking({record.number for record in found})
        refuse(Rule.SKIPPED, self.topic, (it for it in lacking if it.offset < ends.get(it.partition, 0)))

    def judge_offsets(self, found: Iterable[Record]) -> None:
        """Judges records that must have the offsets that their writer was told."""
        refuse(Rule.MOVED, self.topic, (it for it in found if self.acknowledged.get(it.number, it) != it))

    def judge_deletions(self, found: Iterable[Record], starts: Mapping[int, int]) -> None:
        """`starts` is what `confirmed_starts` was when the reader began."""
        refuse(Rule.DELETED_SHOWN, self.topic, (it for it in found if it.offset < starts.get(it.partition, 0)))

    def judge_group(self) -> None:
        """Judges what the group has got, once it has had the time to read everything."""
        group = f"the group {self.topic}"
        refuse(Rule.ABORTED_SHOWN, group, sorted(self.numbers("aborted") & self.delivered))
        refuse(Rule.SKIPPED, group, self.lacking(self.delivered))

    def judge_progress(self, offset: int) -> None:
        """Judges the offset that each transaction commits: the number after its last record."""
        last = max((transaction.stop for transaction in self.transactions["committed"]), default=-1)
        possible = {last} | {it.stop for it in self.transactions["doubtful"] if it.stop > last}
        if offset not in possible:
            raise Finding(Rule.TRANSACTION_OFFSET, self.topic, f"it is {offset}, and not one of {possible}")
