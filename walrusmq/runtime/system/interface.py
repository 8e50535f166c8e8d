"""What WalrusMQ needs from an operating system. The default implementations suit a system that lacks the feature."""

import selectors
from abc import ABC, abstractmethod
from contextlib import AbstractContextManager, nullcontext
from typing import TYPE_CHECKING, NamedTuple, Protocol

if TYPE_CHECKING:
    import mmap
    import os
    import signal
    import socket
    from collections.abc import Callable
    from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
    from pathlib import Path

STDIN = 0


class Routes(NamedTuple):
    """Where this machine sends packets."""

    default_gateways: list[IPv4Address | IPv6Address]
    attached_networks: list[IPv4Network | IPv6Network]
    """The networks that it reaches without a gateway."""


class Keyboard(Protocol):
    """Reads what has been typed or piped into standard input, without waiting for it."""

    def read(self, size_bytes: int) -> bytes | None:
        """Return the available input: None if there is none yet, and empty bytes at end of file."""
        ...

    def close(self) -> None:
        """Leave the terminal as it was."""
        ...


class DiskCalls(ABC):
    """Files and folders. The calls may raise OSError."""

    has_exclusive_files: bool
    """Whether one process's use of a file can keep others from opening, replacing or removing it."""
    can_open_folders: bool
    """Whether a folder has a descriptor, which can be synced and locked."""
    max_sync_threads = 32
    """How many threads are worth starting to sync many files. Concurrent syncs usually share the disk's flushes."""

    @abstractmethod
    def open(self, path: str, *, create: bool) -> int:
        """A descriptor for reading and writing, whose file may be renamed or removed while it is open."""

    @abstractmethod
    def sync(self, fd: int, /) -> None:
        """Return once a file or a folder is on stable storage."""

    def sync_data(self, fd: int, /) -> None:
        """Like `sync`, but the file's times may be left out."""
        self.sync(fd)

    def sync_batch(self) -> AbstractContextManager[None]:
        """Group this thread's syncs in a ``with`` block.

        The synced files are sure to be durable only once the block has ended without an error.
        """
        return nullcontext()

    @abstractmethod
    def set_lock(self, fd: int, *, is_locked: bool) -> None:
        """Lock a file for this descriptor alone, or unlock it. Raises BlockingIOError if another has the lock."""

    @abstractmethod
    def await_unlock(self, fd: int, *, waits: bool) -> None:
        """Wait until a file's lock is free. Without ``waits``, raise BlockingIOError instead of waiting."""

    @abstractmethod
    def free_and_total_bytes(self, path: str) -> tuple[int, int]:
        """The free and total space of this path's file system. Space reserved for root doesn't count as free."""

    def created_ns(self, path: str) -> int:
        """A file's creation time, used to detect that it was copied. 0 if the system has no reliable creation time."""
        return 0

    def boot_id(self) -> str:
        """An id that changes at each boot, or "" if the system doesn't say."""
        return ""

    def missing_mount(self, path: str) -> str | None:
        """The mount point at or above a path that the system's configuration lists, if nothing is mounted there."""
        return None

    def folder_of_url(self, url: str) -> str:
        """The folder that a ``file://`` URL names."""
        return url.removeprefix("file://")


class NetworkCalls:
    """TCP sockets."""

    has_sendfile = False
    """Whether ``os.sendfile`` works as on Linux."""
    has_low_water = False
    """Whether SO_RCVLOWAT is safe: the kernel wakes a reader even if the mark exceeds the receive window."""
    can_reserve_ports = False
    """Whether a server may listen on a port to which another socket is bound, if that socket doesn't listen."""
    needs_reuse_address = True
    """Whether a server needs SO_REUSEADDR to get its port back after a restart."""
    lets_ports_overlap: bool
    """Whether one server can have a port on a wildcard address while another has it on 127.0.0.1."""
    refuses_slowly = False
    """Whether a closed port takes seconds to refuse a connection."""

    def fail_fast_if_refused(self, connection: socket.socket) -> None:
        """Ask that a connection within this machine fails at once if the port is closed. The system may ignore it."""

    def new_selector(self) -> selectors.BaseSelector:
        """A selector that can watch any number of sockets."""
        return selectors.DefaultSelector()

    def arrived_bytes(self, connection: socket.socket) -> int:
        """How many bytes could be read now, or 0 if the system doesn't tell."""
        return 0

    def send_unpaced(self, connection: socket.socket) -> None:
        """Turn off congestion control that paces data, for a connection within this machine."""

    def is_established(self, connection: socket.socket) -> bool:
        """False if the system knows that the peer has closed its end."""
        return True

    def unacknowledged_bytes(self, connection: socket.socket) -> int:
        """How many written bytes the peer's kernel has yet to acknowledge, or 0 if the system doesn't tell."""
        return 0

    def retransmissions(self, connection: socket.socket) -> int:
        """How often in a row TCP has sent a packet again without a reply, or 0 if the system doesn't tell."""
        return 0

    def allows_socket_buffers(self, size_bytes: int) -> bool:
        """Whether fixed buffers of this size are allowed. Smaller ones do worse than the kernel's own tuning."""
        return False

    def routes(self) -> Routes | None:
        """This machine's routes, if they are known."""
        return None

    def is_connected_from_inside(self, client: tuple[str, int], server: tuple[str, int]) -> bool:
        """For a connection from this machine's own address: False if its process is outside this container."""
        return True

    def port_holder(self, port: int) -> tuple[int, str] | None:
        """The id and the command line of the process that listens on a port, if they are known."""
        return None


class ProcessCalls(ABC):
    """This process: its clocks, its limits, its memory and its user."""

    lease_clock: Callable[[], float]
    """Monotonic seconds that keep running while the machine is suspended, because a lease must expire meanwhile."""
    steady_clock: Callable[[], float] | None = None
    """What times durations, if not Python's ``perf_counter``."""

    @abstractmethod
    def real_now_ms(self) -> int:
        """Milliseconds since 1970, whatever freezegun or time-machine do to Python's clocks."""

    @abstractmethod
    def file_limit(self) -> int | None:
        """How many files this process may have open. None if there is no limit."""

    def highest_file_limit(self) -> int | None:
        """The limit that `raise_file_limit` asks for. Negative for no limit, and None if there is no such setting."""
        return None

    def raise_file_limit(self) -> None:  # noqa: B027
        """Let this process open as many files as the system allows it."""

    def memory_limit_bytes(self) -> int | None:
        """The memory limit of this process's container, if it has one."""
        return None

    def peak_memory_bytes(self) -> int | None:
        """The peak of resident memory, if it is known."""
        return None

    @abstractmethod
    def private_memory(self, size_bytes: int) -> mmap.mmap:
        """Zeroed memory outside the heap."""

    def keep_freed_memory(self) -> bool:
        """Make the allocator reuse freed blocks instead of mapping fresh ones. Returns False if that can't be set."""
        return False

    def return_freed_memory(self) -> None:  # noqa: B027
        """Give the allocator's unused pages back. Call this only if `keep_freed_memory` returned True."""

    @abstractmethod
    def user_name(self) -> str:
        """The name of this process's user, or the uid if it has no name."""

    def user_id(self) -> int | None:
        """The uid that owns this process's files. None on a system without uids."""
        return None

    @abstractmethod
    def is_private(self, facts: os.stat_result) -> bool:
        """Whether only a file's owner has permissions on it."""

    @abstractmethod
    def user_folder(self) -> Path:
        """The usual place for this user's short-lived files about running brokers."""


class CommandCalls(ABC):
    """What a command needs: signals, pipes and its terminal."""

    has_signals: bool
    """Whether a process can send SIGTERM to another, and a thread can wait for it."""
    can_poll_streams: bool
    """Whether an event loop can wait for a pipe or a terminal."""
    has_posix_shell: bool
    """Whether commands are typed into sh or its like, and not into cmd or PowerShell."""
    kill_command: str
    """The shell command that kills a process. Append the process id to it."""
    own_group_flags = 0
    """The ``creationflags`` for a child that Ctrl-C must not reach."""

    @abstractmethod
    def forwarded_signals(self) -> tuple[signal.Signals, ...]:
        """The signals that ``walrusmq run`` forwards to its command."""

    @abstractmethod
    def kill_tree(self, pid: int) -> None:
        """Kill a process and its descendants."""

    @abstractmethod
    def stop_signals(self) -> tuple[signal.Signals, ...]:
        """The signals that stop a command gracefully."""

    def unread_bytes(self, pipe: int) -> int | None:
        """How much is still in a pipe, given its write end. None if the system can no longer tell."""
        return 0

    def has_reader_left(self, pipe: int, timeout_s: float) -> bool:
        """Wait up to ``timeout_s`` for the reader to close a pipe. False if it hasn't, or the system can't tell."""
        return False

    def enable_colors(self, terminal: int) -> bool:
        """Make a terminal understand ANSI's escape sequences. Returns False if it would print them."""
        return True

    @abstractmethod
    def keyboard(self) -> Keyboard:
        """A reader of standard input."""

    @abstractmethod
    def wait_for_eof(self) -> None:
        """Block until standard input closes."""


class System(DiskCalls, NetworkCalls, ProcessCalls, CommandCalls):
    """An operating system."""
