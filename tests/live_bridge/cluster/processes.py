"""Simulated processes in virtual time. Each has its own event loop, so a killed or frozen one is simply not run."""

import asyncio
import heapq
import itertools
import math
import resource
import selectors
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from operator import attrgetter

from .network import Network

CLOCK_READING_S = 1e-9
MIN_SLEEP_S = 0.001  # as with epoll
THREAD_S = 0.002


@dataclass
class Host:
    name: str
    clock_offset_s: float = 0.0
    clock_error_s: float = 0.0  # on top of that, until it is corrected
    is_disk_full: bool = False


@contextmanager
def full_disk(is_full):
    """Make every write of this interpreter to a file fail, also within SQLite, or else succeed."""
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (0 if is_full else limits[1], limits[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)


class Kernel:
    """Runs whichever process or packet is due next, and moves the clock there."""

    def __init__(self):
        self.now_s = 0.0
        self.epoch_s = 0.0  # Unix time at 0
        self.network = Network(self)
        self.current = None
        self.runnable = []
        self.killed = []  # collecting their tasks would run `finally` blocks
        self._timers = []
        self._order = itertools.count()

    def monotonic(self):
        self.now_s += CLOCK_READING_S  # nodes divide by the time between two readings
        return self.now_s

    def unix_time(self):
        offset_s = self.current.host.clock_offset_s + self.current.host.clock_error_s if self.current else 0.0
        return self.epoch_s + offset_s + self.monotonic()

    def call_later(self, delay_s, callback):
        heapq.heappush(self._timers, (self.now_s + delay_s, next(self._order), callback))

    def run(self, coroutine):
        """Run a coroutine on a host that has no faults, and all processes meanwhile."""
        task = Process(self, Host("test")).spawn(coroutine)
        while not task.done():
            process = min(self.runnable, key=attrgetter("due_s"))
            if self._timers and self._timers[0][0] <= process.due_s:
                due_s, _, callback = heapq.heappop(self._timers)
                self.now_s = max(self.now_s, due_s)
                callback()
            else:
                assert process.due_s < math.inf, "all processes wait forever"
                self.now_s = max(self.now_s, process.due_s)
                self.current = process
                with full_disk(True) if process.host.is_disk_full else nullcontext():
                    process.run_forever()  # until its selector finds nothing to do
        return task.result()


class Selector(selectors.SelectSelector):
    """Returns control to the kernel where a real selector would block."""

    def __init__(self, process):
        super().__init__()
        self._process = process

    def select(self, timeout=None):
        process = self._process
        process.readable = {fd: sock for fd, sock in process.readable.items() if sock.is_readable}
        keys = map(self.get_map().get, process.readable)
        events = [(key, selectors.EVENT_READ) for key in keys if key]
        if not events and timeout != 0:
            process.due_s = math.inf if timeout is None else process.time() + max(timeout, MIN_SLEEP_S)
            process.stop()
        return events


class Task(asyncio.Task):
    def __hash__(self):
        """A set of tasks must not be ordered by memory addresses."""
        return hash(self.get_name())


class Process(asyncio.SelectorEventLoop):
    def __init__(self, kernel, host):
        super().__init__(Selector(self))
        self.kernel = kernel
        self.host = host
        self.due_s = math.inf
        self.resources = {}  # open sockets and databases, as an ordered set
        self.readable = {}  # sockets by file descriptor
        self._handlers = {}
        kernel.runnable.append(self)

    def wake(self):
        self.due_s = min(self.due_s, self.kernel.now_s)

    def spawn(self, coroutine):
        self.wake()
        return self.create_task(coroutine)

    def send_signal(self, number):
        self.call_soon_threadsafe(self._handlers[number])

    def freeze(self):
        self.kernel.runnable.remove(self)

    def thaw(self):
        self.kernel.runnable.append(self)

    def kill(self):
        """As SIGKILL: no further line runs, and unwritten buffers are lost."""
        self.freeze()
        self.kernel.killed.append((self, asyncio.all_tasks(self)))
        for handle in list(self.resources):
            handle.close()

    # -- the parts of an event loop that need an operating system

    def _make_self_pipe(self):
        """There are no threads to wake it."""

    def _write_to_self(self):
        self.wake()

    def create_task(self, coro, **options):
        return Task(coro, loop=self, **options)

    def add_signal_handler(self, sig, callback):
        self._handlers[sig] = callback

    def run_in_executor(self, executor, func, *args):
        async def call():
            return await asyncio.sleep(THREAD_S, func(*args))  # a crash can fall between a commit and its report

        return self.create_task(call())

    async def getaddrinfo(self, host, port, **_):
        return self.kernel.network.resolve(port)

    async def create_server(self, protocol_factory, host, port, *, ssl=None, **_):
        return await super().create_server(protocol_factory, sock=self.kernel.network.bind(port), ssl=ssl)

    async def create_connection(self, protocol_factory, host=None, port=None, *, sock=None, **options):
        sock = sock or await self.kernel.network.connect(port)
        return await super().create_connection(protocol_factory, sock=sock, **options)
