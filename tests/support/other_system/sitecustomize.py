"""Make Python on Linux resemble the system in `SIMULATED_SYSTEM`. Python imports this file at its start.

It removes what that system lacks, and imitates the differences that we know. The kernel is still Linux.
"""

import _socket
import builtins
import errno
import importlib
import os
import platform
import resource
import select
import selectors
import signal
import socket
import subprocess
import sys
import sysconfig
import termios
import time
import weakref

UNIX_MODULES = ("fcntl", "grp", "pwd", "resource", "termios")
UNIX_PATH_BYTES_MAX = 103


def remove(module, names):
    for name in names.split():
        vars(module).pop(name, None)


def error(number):
    return OSError(number, os.strerror(number))


def hide_linux():
    sysconfig.get_config_vars()
    for name in ("asyncio", "ctypes", "shutil", "urllib.request", "uuid"):  # they would load the other system's parts
        importlib.import_module(name)
    remove(select, "epoll POLLRDHUP " + " ".join(name for name in dir(select) if name.startswith("EPOLL")))
    remove(os, "eventfd fdatasync getxattr memfd_create pidfd_open pipe2 posix_fadvise posix_fallocate waitid")
    remove(os, "sched_getaffinity O_PATH RWF_NOWAIT")
    remove(socket, "SO_PEERCRED SOCK_CLOEXEC SOCK_NONBLOCK TCP_CORK TCP_INFO TCP_QUICKACK TCP_USER_TIMEOUT")
    remove(time, "CLOCK_BOOTTIME")
    selectors.DefaultSelector = selectors.SelectSelector
    sys.addaudithook(refuse_linux_calls)


def refuse_linux_calls(event, arguments):
    if event in ("open", "os.listdir", "os.scandir") and str(arguments[0]).startswith(("/proc", "/sys/", "/dev/shm")):
        raise error(errno.ENOENT)
    if event == "ctypes.dlsym" and arguments[1] in ("mallopt", "prctl"):
        raise AttributeError(arguments[1])
    if event == "fcntl.ioctl" and arguments[1] == termios.TIOCOUTQ:
        raise error(errno.ENOTSUP)


def imitate_macos():
    sys.platform = "darwin"
    platform.system = lambda: "Darwin"
    socket.TCP_KEEPALIVE = vars(socket).pop("TCP_KEEPIDLE")
    bind_like_bsd()
    signal_groups_like_macos()
    include_isolated_scripts()
    if "SIMULATED_LIMIT_SET" not in os.environ:  # children inherit the limit
        os.environ["SIMULATED_LIMIT_SET"] = "1"
        resource.setrlimit(resource.RLIMIT_NOFILE, (256, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))


def bind_like_bsd():
    """Let only one socket bind an address, even with SO_REUSEADDR. An abstract Unix socket serves as the lock."""
    unlock = weakref.WeakKeyDictionary()  # bound socket -> the function that releases its lock
    linux_bind = socket.socket.bind
    linux_close = socket.socket.close

    def bind(self, address):
        if self.family == socket.AF_UNIX and len(os.fsencode(address)) > UNIX_PATH_BYTES_MAX:
            raise OSError("AF_UNIX path too long")
        linux_bind(self, address)
        if self.family == socket.AF_INET and self.type == socket.SOCK_STREAM:
            lock = _socket.socket(socket.AF_UNIX)
            unlock[self] = weakref.finalize(self, lock.close)
            lock.bind(f"\0simulated-macos-{self.getsockname()}")

    def close(self):
        if self in unlock:
            unlock.pop(self)()
        linux_close(self)

    socket.socket.bind = bind
    socket.socket.close = close


def signal_groups_like_macos():
    """Fail with EPERM for a process group that has only zombies."""
    linux_killpg = os.killpg

    def killpg(group, number):
        is_running = any(state != b"Z" for state in states_in(group))
        linux_killpg(group, number)
        if not is_running:
            raise error(errno.EPERM)

    os.killpg = killpg


def states_in(group):
    for process in filter(str.isdigit, os.listdir("/./proc")):  # this spelling is not hidden
        try:
            with open(f"/./proc/{process}/stat", "rb") as file:
                state, _, its_group = file.read().rpartition(b")")[2].split()[:3]
        except OSError:
            continue
        if int(its_group) == group:
            yield state


def include_isolated_scripts():
    """Make `python -I -S SCRIPT` import this file too, if `subprocess` starts it. Otherwise it would find `prctl`."""
    start = subprocess.Popen.__init__

    def start_simulated(self, args, *more, **options):
        if isinstance(args, list) and args[1:3] == ["-I", "-S"]:
            args = [args[0], "-P", *args[3:]]
        start(self, args, *more, **options)

    subprocess.Popen.__init__ = start_simulated


class WindowsSys:
    """The module `sys` as our code sees it. Libraries keep the real one, or they would load Windows's own modules."""

    platform = "win32"

    def __getattr__(self, name):
        return getattr(sys, name)


def imitate_windows():
    asyncio = sys.modules["asyncio"]
    asyncio.SelectorEventLoop.add_signal_handler = asyncio.AbstractEventLoop.add_signal_handler
    asyncio.SelectorEventLoop.remove_signal_handler = asyncio.AbstractEventLoop.remove_signal_handler
    remove(os, "fork killpg register_at_fork setsid")
    remove(signal, "SIGCONT SIGHUP SIGKILL SIGSTOP SIGUSR1 SIGUSR2 pthread_sigmask")
    remove(select, "poll")
    unix_import = builtins.__import__

    def windows_import(name, globals=None, *more, **options):
        is_ours = (globals or {}).get("__name__", "").startswith(("wampha", "__main__"))
        if is_ours and name in UNIX_MODULES:
            raise ModuleNotFoundError(f"No module named {name!r}", name=name)
        if is_ours and name == "sys":
            return WindowsSys()
        return unix_import(name, globals, *more, **options)

    builtins.__import__ = windows_import


hide_linux()
{"macos": imitate_macos, "windows": imitate_windows}[os.environ["SIMULATED_SYSTEM"]]()
