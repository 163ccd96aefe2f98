"""Who can read what: masks, and encryption on the disks, in the buckets and in the backups."""

from functools import partial
from pathlib import Path

from drills.life.patience import patiently
from drills.life.plan import TopicPlan
from drills.life.records import secret
from drills.life.rules import Finding, Rule, refuse
from drills.life.world import World


def check_mask(world: World, topic: TopicPlan) -> None:
    if "masked" not in topic.kinds:
        return
    for site in [world.main, world.standby][: 1 + ("mirrored" in world.past[topic.name])]:
        try:
            values = patiently(partial(site.view.values, topic.name, "analyst"))
        except PermissionError as error:
            raise Finding(Rule.ACCESS, f"analyst in {site.name}", f"{topic.name} is refused") from error
        refuse(Rule.UNMASKED, f"{topic.name} in {site.name}", (it for it in values if secret(topic.name) in it[2]))


def has_text(file: Path, text: bytes) -> bool:
    try:
        return text in file.read_bytes()
    except (FileNotFoundError, IsADirectoryError):
        return False


def check_encryption(world: World, topic: TopicPlan) -> None:
    text = secret(topic.name)

    def check_segments() -> None:
        files = [file for node in world.main.brokers for file in node.data.glob(f"*/{topic.name}-[0-9]/*.log")]
        refuse(Rule.IN_CLEAR, topic.name, (file for file in files if has_text(file, text)))
        objects = dict(world.main.store.objects)
        refuse(Rule.IN_CLEAR, f"{topic.name} in the bucket", (key for key, it in objects.items() if text in it))

    if "encrypted" in topic.kinds:
        sites = [world.main, world.standby]
        files = [
            file for site in sites for node in site.brokers for file in node.data.glob(f"*/{topic.name}-*/**/*.log")
        ]
        refuse(Rule.IN_CLEAR, topic.name, (it for it in [*files, *world.backups.rglob("*")] if has_text(it, text)))
        objects = [it for site in sites for it in dict(site.store.objects).items()]
        refuse(Rule.IN_CLEAR, topic.name, (key for key, content in objects if text in content))
    elif "encrypted" in world.past[topic.name]:
        # A later key rewrites the topic's local and remote segments in the background.
        patiently(check_segments)


CHECKS = [check_mask, check_encryption]
