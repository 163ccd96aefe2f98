"""The database, its standbys, the application that writes to it, and the gateway through which brokers reach it."""

import contextlib
import socket
import subprocess
import threading
import time
from collections import defaultdict
from pathlib import Path

from support.crash import Load
from support.node import until
from support.postgres import Postgres

USER, PASSWORD, SLOT = "capture", "a password for the drill", "vltava_shop"
ACCOUNTS = 40_000
# The capture's user cannot log in without TLS.
LOGINS = f"""
host all,replication postgres 127.0.0.1/32 trust
hostssl all {USER} 127.0.0.1/32 scram-sha-256
"""
# The journal is not captured. A trigger fills it in the transaction of each change, so that it tells which changes the
# database has kept through its crashes and failovers.
SCHEMA = f"""
create sequence versions;
create table accounts (id int primary key, version bigint not null, balance numeric(10, 2), note text);
alter table accounts replica identity full;
insert into accounts select n, 0, n / 100.0, md5(n::text) from generate_series(1, {ACCOUNTS}) n;
create table payments (id bigint primary key, account int not null, reference text not null);

create schema drill;
create table drill.journal (place bigserial primary key, id int, op text, version bigint);
create function drill.note() returns trigger language plpgsql as $$ begin
    if old.id = new.id then
        insert into drill.journal (id, op, version) values (new.id, 'u', new.version);
    else
        insert into drill.journal (id, op, version) select old.id, 'd', old.version where old.id is not null;
        insert into drill.journal (id, op, version) select new.id, 'c', new.version where new.id is not null;
    end if;
    return null;
end $$;
create trigger note after insert or update or delete on accounts for each row execute function drill.note();

create procedure drill.work() language plpgsql as $$ declare chosen int; begin
    for turn in 1..10 loop
        chosen := 1 + floor(random() * {ACCOUNTS});
        insert into accounts (id, version, balance) values (chosen, nextval('versions'), -0.5) on conflict do nothing;
        update accounts set version = nextval('versions'), balance = balance + 1.01 where id in (chosen, turn);
        delete from accounts where id = chosen + 1 and turn % 3 = 0;
        update accounts set id = -nextval('versions') where id = chosen + 2 and turn = 5;
        if turn = 6 then rollback; else commit; end if;
        perform pg_sleep(0.05);
    end loop;
end $$;

create role {USER} login replication password '{PASSWORD}';
grant select on accounts, payments to {USER};
create publication {SLOT} for table accounts, payments
"""

# For each key, the operations on its row in their order, each with the row's version.
History = dict[int, list[tuple[str, int]]]


class Database(Postgres):
    """A server with TLS. If it is given a `primary`, it begins as a standby of that."""

    def __init__(self, log: Path, certificate: Path, primary: "Database | None" = None) -> None:
        super().__init__(log, hot_standby_feedback="on", max_wal_size="4GB")
        self.certificate, self.primary = certificate, primary

    def create(self) -> None:
        if self.primary:
            # The standby needs the name of a database to ask for the slots.
            options = ["--dbname=dbname=postgres", "--write-recovery-conf", "--create-slot", "--slot=standby"]
            options += ["--host=127.0.0.1", f"--port={self.primary.port}", "--username=postgres"]
            command = [f"{self.programs}/pg_basebackup", *options, "--checkpoint=fast", "--no-sync", "--pgdata=."]
            subprocess.run(command, cwd=self.data, user=self.user, check=True)
            if self.primary.has_failover_slots():
                self.settings["sync_replication_slots"] = "on"
        else:
            super().create()
        (self.data / "pg_hba.conf").write_text(LOGINS)
        self.offer_tls(self.certificate)

    def has_failover_slots(self) -> bool:
        return int(self.sql("show server_version_num")) >= 170_000

    def holds(self, condition: str) -> bool:
        return self.sql(f"select {condition}") == "t"

    def slot_meets(self, condition: str) -> bool:
        return self.holds(f"{condition} from pg_replication_slots where slot_name = '{SLOT}'")

    def end_of_log(self) -> str:
        return self.sql("select pg_current_wal_lsn()")

    def await_slot_copy(self) -> None:
        """A standby's copy of a slot survives a promotion only once it is permanent."""

        def is_permanent() -> bool:
            assert self.primary
            # The primary's slot must pass such a record first, which is otherwise written only every 15 seconds.
            self.primary.sql("select pg_log_standby_snapshot()")
            return self.slot_meets("synced and not temporary and invalidation_reason is null")

        until("the standby has the slot", is_permanent, 600)

    def await_replay(self) -> None:
        """Waits until a standby has all that its primary has now."""
        assert self.primary
        end = self.primary.end_of_log()
        until("the standby has caught up", lambda: self.holds(f"pg_last_wal_replay_lsn() >= '{end}'"), 600)

    def promote(self) -> None:
        assert self.holds("pg_promote(true, 300)")

    def columns(self, table: str) -> list[str]:
        its = f"attrelid = '{table}'::regclass and attnum > 0 and not attisdropped"
        return self.sql(f"select attname from pg_attribute where {its} order by attnum").split()

    def count_changes(self) -> int:
        return int(self.sql("select count(*) from drill.journal"))

    def history(self) -> History:
        found: History = defaultdict(list)
        for change in self.rows("select * from drill.journal order by place"):
            found[change["id"]].append((change["op"], change["version"]))
        return found


class Gateway:
    """The one address of the database, which leads to whichever server is the primary.

    It can ration what the database sends. So a fault surely hits the middle of a snapshot or of a transaction, however
    fast the brokers are.
    """

    def __init__(self, database: Database) -> None:
        self.database = database
        self.server = socket.create_server(("127.0.0.1", 0))
        self.port: int = self.server.getsockname()[1]
        self.changed = threading.Condition()
        # The bytes that each connection may still bring to its broker, and those that a new one may.
        self.left: dict[socket.socket, float] = {}
        self.ration = float("inf")
        threading.Thread(target=self.accept, daemon=True).start()

    def limit(self, ration: float, only_new: bool = False) -> None:
        """From now on, each connection stalls after so many bytes."""
        with self.changed:
            self.ration = ration
            if not only_new:
                self.left = dict.fromkeys(self.left, ration)
            self.changed.notify_all()

    def refill(self, ration: float) -> None:
        """Lets the connections that have stalled bring so many bytes more."""
        with self.changed:
            self.left = {near: left if left > 0 else ration for near, left in self.left.items()}
            self.changed.notify_all()

    def open(self) -> None:
        self.limit(float("inf"))

    def cut(self) -> None:
        with self.changed:
            for near in list(self.left):
                self.close(near)

    def close(self, near: socket.socket) -> None:
        with self.changed:
            self.left.pop(near, None)
            self.changed.notify_all()
        with contextlib.suppress(OSError):
            near.shutdown(socket.SHUT_RDWR)

    def accept(self) -> None:
        while True:
            near, _ = self.server.accept()
            threading.Thread(target=self.serve, args=(near,), daemon=True).start()

    def serve(self, near: socket.socket) -> None:
        with contextlib.suppress(OSError), near, socket.create_connection(("127.0.0.1", self.database.port)) as far:
            for end in (near, far):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            with self.changed:
                self.left[near] = self.ration
            answers = threading.Thread(target=self.carry_answers, args=(far, near), daemon=True)
            answers.start()
            with contextlib.suppress(OSError):
                while data := near.recv(1 << 16):
                    far.sendall(data)
            self.close(near)
            with contextlib.suppress(OSError):
                far.shutdown(socket.SHUT_RDWR)
            answers.join()

    def carry_answers(self, far: socket.socket, near: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := far.recv(1 << 16):
                with self.changed:
                    self.changed.wait_for(lambda: near not in self.left or self.left[near] > 0)
                    if near not in self.left:
                        break
                    self.left[near] -= len(data)
                near.sendall(data)
        self.close(near)


class Application(Load):
    """Inserts, updates and deletes accounts, changes their keys, and rolls some of that back."""

    # The exit code of psql when it has no connection, or loses it.
    DISCONNECTED = 2

    def __init__(self, gateway: Gateway) -> None:
        super().__init__("the database")
        self.gateway = gateway

    def work(self) -> None:
        while self.going:
            command = [*self.gateway.database.client("psql"), "--no-psqlrc", "--command=call drill.work()"]
            done = subprocess.run(command, capture_output=True, text=True, check=False)
            assert done.returncode in (0, self.DISCONNECTED), done.stderr
            if done.returncode == self.DISCONNECTED:
                time.sleep(0.2)
