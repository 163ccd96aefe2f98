"""The rules that a life judges by, and the exceptions that it allows."""

from collections.abc import Iterable
from enum import Enum, StrEnum


class Rule(StrEnum):
    """Each value says how the rule is broken. plants.py has a fault for each."""

    LOST = "records are lost"
    DOUBLED = "records are doubled"
    REORDERED = "records are reordered"
    MOVED = "records have other offsets than their writer was told"
    ABORTED_SHOWN = "aborted records are shown"
    HALF_TRANSACTION = "half a transaction is shown"
    DELETED_SHOWN = "deleted records are shown"
    SKIPPED = "a reader skips records"
    TRANSACTION_OFFSET = "a transaction's offset is wrong"
    MIRROR = "a mirror differs"
    BACKUP = "a backup differs"
    TABLE = "a table differs"
    REPLICAS = "replicas differ"
    IN_CLEAR = "an encrypted topic is in clear"
    UNMASKED = "a masked field is shown"
    ACCESS = "a user has other rights than were given"
    FORGOTTEN = "a confirmed change is not in force"
    FALSE_WORD = "an answer says what is not so"
    REFUSED = "a command is refused without a cause"
    FALSE_ALARM = "the status is not well without a cause"
    NO_ALARM = "the status is well while a broker is down"
    WRITES_STOP = "writes do not go on"
    READS_STOP = "reads do not go on"
    NOT_WHOLE = "a node or a replica does not return"
    NODE_FAILS = "a node fails"
    PANIC = "the program panics"
    RESOURCES = "a node uses too much"
    LEFTOVERS = "deleted records keep their space"


class Allowed(Enum):
    """What looks like a broken rule and is none, with the page and the words of the manual that say so.

    A check names the exception where it makes it. A test finds the words in the manual.
    """

    DELETION = (
        "reference/guarantees.md",
        "Retention and compaction delete records, whether or not any consumer has read them.",
    )
    NO_ANSWER = "reference/guarantees.md", "The first write may have been stored, even if it timed out."
    READ_AGAIN = (
        "reference/guarantees.md",
        "A consumer fails after it has processed a record, but before it has committed the offset.",
    )
    TOO_FEW_REPLICAS = "reference/guarantees.md", "the leader refuses the write rather than keep too few copies"
    LAST_COPY = "reference/guarantees.md", "Only if all those replicas lose it."
    UNDO_NEEDS_DISKS = "recover/undo.md", "Files can be lost earlier in these ways:"
    UNDO_WARNS = "recover/undo.md", "the plan prints a warning, and the command goes on only with `--force`"
    BACKUP_KEEPS = "secure/copies.md", "A backup keeps deleted records on purpose."
    TABLE_KEEPS = "secure/copies.md", "Rows outlive records on purpose."
    TABLE_MISSES = "lake/tables.md", "Retention or `delete-records` has deleted records before the writer read them."
    UNCERTAIN_LETTER = "develop/queues.md", "Another run is sending the record, or was interrupted while it did so."
    STRAYS = "recover/partitions.md", "The broker does not delete that log, but keeps it as a stray"
    SET_ASIDE = (
        "recover/partitions.md",
        "A replica must remove the records that its new leader lacks, usually after an unclean election.",
    )
    STAYS_SHORT = "recover/partitions.md", "It keeps its incomplete log, because it may have to lead."
    UNRECORDED_OBJECTS = "run/diskless.md", "A crash leaves a few such objects."


class Finding(Exception):
    """A rule is broken. The subject is a topic, a node or a command. Its first finding of each rule is reported."""

    def __init__(self, rule: str, subject: str, detail: object = "") -> None:
        super().__init__(f"{rule}: {subject}: {detail}".removesuffix(": "))
        self.rule, self.subject = rule, subject


def refuse(rule: Rule, subject: str, culprits: Iterable[object]) -> None:
    """Raises a finding if there are culprits."""
    if found := list(culprits):
        raise Finding(rule, subject, f"{len(found)} such, beginning with {found[:3]}")
