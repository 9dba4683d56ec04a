"""Real PostgreSQL and PgBouncer servers, each on a Unix socket in its own folder, and a relay that can fall silent."""

import asyncio
import os
import shutil
import subprocess
import tempfile
import time
from contextlib import asynccontextmanager, closing, contextmanager, suppress
from pathlib import Path

import pytest

OWNER = {"user": "postgres", "group": "postgres"} if os.geteuid() == 0 else {}  # the servers refuse to run as root


def url_of(*folders):
    return f"postgresql://postgres@/postgres?host={','.join(map(str, folders))}"


def _program(name):
    initdb = shutil.which("initdb") or max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
    if initdb is None:
        pytest.skip("no PostgreSQL on this machine: apt-get install postgresql")
    return Path(initdb).resolve().with_name(name)  # not all of its programs may be on the path


@contextmanager
def _folder():
    with tempfile.TemporaryDirectory(prefix="pg", dir="/tmp") as folder:
        if OWNER:
            try:
                shutil.chown(folder, **OWNER)
            except LookupError:
                pytest.skip("PostgreSQL does not run as root, and there is no user postgres")
        yield Path(folder)


@contextmanager
def _running(command, folder, stop_signal):
    # the server ends when our end of the pipe does: not even tests that are killed leave one behind
    guarded = f"{command} >log 2>&1 & cat; kill -{stop_signal} $!; wait"
    with subprocess.Popen(["sh", "-c", guarded], stdin=subprocess.PIPE, cwd=folder, **OWNER):
        until_s = time.monotonic() + 90.0
        while subprocess.run([_program("pg_isready"), "-q", "-d", url_of(folder)], check=False).returncode != 0:
            assert time.monotonic() < until_s, (folder / "log").read_text()
            time.sleep(0.05)
        yield


@contextmanager
def postgres_server(standby_of=None):
    if standby_of:
        create = [_program("pg_basebackup"), "-d", url_of(standby_of), "-R", "-c", "fast"]
    else:
        create = [_program("initdb"), "-U", "postgres", "-A", "trust", "-E", "UTF8", "--locale=C.UTF-8"]
    with _folder() as folder:
        subprocess.run([*create, "-D", "cluster", "--no-sync"], check=True, cwd=folder, capture_output=True, **OWNER)
        with _running(f"{_program('postgres')} -D cluster -h '' -k {folder} -N 100 -F", folder, "QUIT"):
            yield folder


@contextmanager
def pgbouncer(server, settings):
    program = shutil.which("pgbouncer") or shutil.which("/usr/sbin/pgbouncer")
    if program is None:
        pytest.skip("no PgBouncer on this machine: apt-get install pgbouncer")
    with _folder() as folder:
        (folder / "users").write_text('"postgres" ""\n')
        (folder / "pooler.ini").write_text(
            f"[databases]\npostgres=host={server}\n"
            f"[pgbouncer]\nunix_socket_dir={folder}\nlisten_port=5432\nauth_type=trust\nauth_file=users\n{settings}\n"
        )
        with _running(f"{program} pooler.ini", folder, "KILL"):
            yield folder


class Relay:
    """A TCP port in front of a server. While silent, it forwards nothing and closes no client, like a machine without power."""

    def __init__(self, server):
        self.server = server
        self.address = ""
        self.silent = asyncio.Event()
        self.silent_at = None  # bytes from either side that begin the silence, and are not forwarded
        self.tasks = []

    async def serve(self, from_client, to_client):
        self.tasks.append(asyncio.current_task())
        from_server, to_server = await asyncio.open_unix_connection(f"{self.server}/.s.PGSQL.5432")
        with closing(to_client), closing(to_server):
            answers = asyncio.create_task(self.forward(from_server, to_client))
            await self.forward(from_client, to_server)
            answers.cancel()

    async def forward(self, reader, writer):
        with suppress(ConnectionError):
            while data := await reader.read(65536):
                if self.silent_at and self.silent_at in data:
                    self.silent.set()
                if not (self.silent.is_set() or writer.is_closing()):
                    writer.write(data)


@asynccontextmanager
async def relay_to(server):
    relay = Relay(server)
    with closing(await asyncio.start_server(relay.serve, "127.0.0.1", 0)) as listener:
        relay.address = f"127.0.0.1:{listener.sockets[0].getsockname()[1]}"
        yield relay
    await asyncio.wait_for(asyncio.gather(*relay.tasks), 30)  # fails if a client has left a connection open
