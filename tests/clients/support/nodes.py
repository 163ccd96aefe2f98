"""The cluster that tests, drills and benchmarks build on: nodes of Vltava or Kafka with any roles, on free ports.

Make `Nodes`, change the `settings` of its `servers` as needed, then `format` and `start` it.
"""

from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Self

from support.node import NEVER, SYNC, VLTAVA, Configured, free_ports

BOTH = "broker,controller"


def combined(count: int) -> dict[int, str]:
    """The roles of nodes from 1 on, which are all brokers and controllers."""
    return dict.fromkeys(range(1, count + 1), BOTH)


def one_controller(count: int) -> dict[int, str]:
    """The roles of brokers from 1 on, of which the first is the controller too."""
    return dict.fromkeys(range(1, count + 1), "broker") | {1: BOTH}


def split(count: int) -> dict[int, str]:
    """The roles of brokers from 1 on, and of as many controllers from 11 on."""
    return dict.fromkeys(range(1, count + 1), "broker") | dict.fromkeys(range(11, count + 11), "controller")


class Member(Configured):
    """A node of a cluster."""

    def __init__(self, directory: Path, id_: int, roles: str, listener: str) -> None:
        self.id, self.is_broker, self.is_controller = id_, "broker" in roles, "controller" in roles
        self.port, self.controller_port = free_ports(2)
        # The addresses at which others reach its two listeners.
        self.address, self.controller = f"127.0.0.1:{self.port}", f"127.0.0.1:{self.controller_port}"
        listeners = [f"{listener}://{self.address}"] * self.is_broker
        listeners += [f"CONTROLLER://{self.controller}"] * self.is_controller
        settings = {
            "node.id": id_,
            "process.roles": roles,
            "listeners": ",".join(listeners),
            "listener.security.protocol.map": f"{listener}:PLAINTEXT,CONTROLLER:PLAINTEXT",
            "controller.listener.names": "CONTROLLER",
            SYNC: NEVER,
        }
        if listener != "PLAINTEXT":
            settings["inter.broker.listener.name"] = listener
        super().__init__(directory / str(id_), settings)

    def add_listener(self, name: str, port: int, advertised_port: int, protocol: str = "PLAINTEXT") -> None:
        """Adds a listener that others reach at another port, such as that of a relay."""
        advertised = self.settings.get("advertised.listeners", self.settings["listeners"])
        self.settings["advertised.listeners"] = f"{advertised},{name}://127.0.0.1:{advertised_port}"
        self.settings["listeners"] += f",{name}://127.0.0.1:{port}"
        self.settings["listener.security.protocol.map"] += f",{name}:{protocol}"


class Nodes:
    """Nodes with these roles by their ids. Each has a folder of that name below `directory`."""

    def __init__(
        self, directory: Path, roles: Mapping[int, str], settings: Mapping[str, Any], listener: str = "PLAINTEXT"
    ) -> None:
        self.directory, self.cluster_id = directory, Configured.CLUSTER_ID
        self.servers = {id_: Member(directory, id_, its, listener) for id_, its in roles.items()}
        self.brokers = [server for server in self.servers.values() if server.is_broker]
        self.voters = [server for server in self.servers.values() if server.is_controller]
        self.ports = {broker.id: broker.port for broker in self.brokers}
        self.address = ",".join(broker.address for broker in self.brokers)
        for server in self.servers.values():
            server.settings |= {"controller.quorum.voters": self.fixed_voters(), **settings}

    def fixed_voters(self) -> str:
        return ",".join(f"{voter.id}@{voter.controller}" for voter in self.voters)

    def open_http(self, setting: str) -> dict[int, int]:
        """Gives each broker a free port for a setting such as `console.listener`, and returns the ports."""
        ports = dict(zip(self.ports, free_ports(len(self.ports))))
        for id_, port in ports.items():
            self.servers[id_].settings.setdefault(setting, f"127.0.0.1:{port}")
        return ports

    def format(self, program: str = VLTAVA) -> Self:
        for server in self.servers.values():
            server.format(program=program, cluster_id=self.cluster_id)
        return self

    def start(self, program: str = VLTAVA) -> Self:
        """Starts the nodes that do not run, and waits until all listen."""
        for server in self.servers.values():
            if not server.is_running():
                server.start(program=program)
        for server in self.servers.values():
            server.until_listening(server.port if server.is_broker else server.controller_port)
        return self

    def stop(self) -> None:
        """Stops the brokers one by one, and then the voters together: the last would wait for a quorum."""
        for server in reversed(self.brokers):
            if not server.is_controller:
                server.stop()
        with ThreadPoolExecutor() as threads:
            list(threads.map(Member.stop, self.voters))

    def end(self) -> None:
        for server in self.servers.values():
            server.end()

    def log(self, node: int) -> str:
        return self.servers[node].log()
