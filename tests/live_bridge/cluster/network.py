"""TCP in memory, beneath asyncio's own transports and TLS. Ports are unique across hosts, and buffers have no limit."""

import asyncio
import errno
import itertools
import random
import socket
from collections import Counter, deque
from contextlib import contextmanager

ADDRESS = "127.0.0.1"
LATENCY_S = (0.001, 0.02)
RETRANSMIT_S = 0.5
EOF = b""


class Network:
    def __init__(self, kernel):
        self.kernel = kernel
        self.rng = random.Random(0)
        self.listeners = {}  # endpoints by port
        self.numbers = itertools.count(30_000)  # for ports and file descriptors
        self._cuts = Counter()

    @contextmanager
    def cut(self, host, other):
        """Hold back all packets between two hosts."""
        pair = frozenset((host.name, other.name))
        self._cuts[pair] += 1
        yield
        self._cuts[pair] -= 1

    def is_cut(self, host, other):
        return bool(self._cuts.get(frozenset((host.name, other.name))))

    def resolve(self, port):
        return [(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", (ADDRESS, port))]

    def bind(self, port):
        return Socket(Endpoint(self, self.kernel.current, port))

    def socketpair(self, remote_process=None, remote_port=0):
        local = Endpoint(self, self.kernel.current)
        remote = Endpoint(self, remote_process or self.kernel.current, remote_port)
        local.peer = remote
        remote.peer = local
        return Socket(local), Socket(remote)

    async def connect(self, port):
        await asyncio.sleep(LATENCY_S[0])
        while port in self.listeners and self.is_cut(self.kernel.current.host, self.listeners[port].process.host):
            await asyncio.sleep(RETRANSMIT_S)
        if port not in self.listeners:
            raise ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused")
        listener = self.listeners[port]
        local, remote = self.socketpair(listener.process, port)
        listener.receive(remote)
        return local


class Endpoint:
    """One end of a connection, or a listening port. Duplicates of a socket share it."""

    def __init__(self, network, process, port=0):
        self.network = network
        self.process = process
        self.port = port or next(network.numbers)
        self.peer = None
        self.sockets = {}  # by file descriptor
        self.received = deque()  # bytes, or a listener's new connections
        self._in_flight = deque()

    def send(self, data):
        self._in_flight.append(data)
        if self.process.host is self.peer.process.host:
            self._deliver()
        elif len(self._in_flight) == 1:
            self.network.kernel.call_later(self.network.rng.uniform(*LATENCY_S), self._deliver)

    def _deliver(self):
        if self.network.is_cut(self.process.host, self.peer.process.host):
            self.network.kernel.call_later(RETRANSMIT_S, self._deliver)
            return
        while self._in_flight:
            self.peer.receive(self._in_flight.popleft())

    def receive(self, item):
        self.received.append(item)
        self.process.readable |= self.sockets
        self.process.wake()


class Socket:
    family = socket.AF_INET
    type = socket.SOCK_STREAM
    proto = 0

    def __init__(self, endpoint):
        self._endpoint = endpoint
        self._fd = next(endpoint.network.numbers)
        endpoint.sockets[self._fd] = self
        endpoint.process.readable[self._fd] = self
        endpoint.process.resources[self] = None

    @property
    def is_readable(self):
        return bool(self._endpoint.received) and self._fd in self._endpoint.sockets

    def fileno(self):
        return self._fd

    def dup(self):
        return Socket(self._endpoint)

    def setblocking(self, flag):
        assert not flag

    def setsockopt(self, *option):
        """There is no TCP keepalive: nodes must notice a silent link themselves."""

    def getsockname(self):
        return ADDRESS, self._endpoint.port

    def getpeername(self):
        return ADDRESS, self._endpoint.peer.port

    def listen(self, backlog):
        self._endpoint.network.listeners[self._endpoint.port] = self._endpoint

    def accept(self):
        if not self.is_readable:
            raise BlockingIOError
        connection = self._endpoint.received.popleft()
        return connection, connection.getpeername()

    def send(self, data):
        if data:
            self._endpoint.send(bytes(data))
        return len(data)

    def sendmsg(self, buffers):
        return self.send(b"".join(buffers))

    def recv(self, size):
        if not self.is_readable:
            raise BlockingIOError
        received = self._endpoint.received
        data = b""
        while received and received[0] != EOF:
            data += received.popleft()
        if len(data) > size:
            received.appendleft(data[size:])
        return data[:size]

    def recv_into(self, buffer):
        data = self.recv(len(buffer))
        buffer[: len(data)] = data
        return len(data)

    def shutdown(self, how):
        self._endpoint.send(EOF)

    def close(self):
        endpoint = self._endpoint
        endpoint.process.resources.pop(self, None)
        was_open = endpoint.sockets.pop(self._fd, None)
        if endpoint.sockets or not was_open:
            return
        if endpoint.peer:
            endpoint.send(EOF)
        else:
            del endpoint.network.listeners[endpoint.port]
            for connection in endpoint.received:
                connection.close()
