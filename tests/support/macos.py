"""
Makes Python on Linux behave as it does on macOS, in the ways that lockdoctor is known to meet.

    python -m tests.support.macos DIRECTORY

creates a copy of the current virtual environment in which every process is emulated, even one that
a test starts without environment variables. Programs other than Python still see Linux.
"""

import ctypes
import errno
import fcntl
import os
import stat
import struct
import sys
import sysconfig
import types
import venv
from pathlib import Path

# No device is hidden: as root, a test would take its path for free, and put a file in its place.
LINUX_ONLY_PATHS = ("/proc/", "/sys/", "/dev/shm/")  # noqa: S108  # only hidden
LINUX_ONLY_NAMES = {
    "time": ["CLOCK_BOOTTIME"],
    "fcntl": ["F_SETPIPE_SZ", "F_GETPIPE_SZ"],
    "select": ["epoll"],
    "signal": ["SIGPWR", "SIGRTMIN", "SIGRTMAX", "sigtimedwait", "sigwaitinfo"],
    "os": ["O_PATH", "fdatasync", "pidfd_open", "pipe2", "sched_getaffinity", "sched_setaffinity"],
}

_linux_flock = fcntl.flock


def flock(file, operation) -> None:
    """Lock as macOS does: per open file, but in conflict with fcntl's locks, like an OFD lock."""
    fd = file if isinstance(file, int) else file.fileno()
    kinds = {fcntl.LOCK_SH: fcntl.F_RDLCK, fcntl.LOCK_EX: fcntl.F_WRLCK}
    kind = kinds.get(operation & ~fcntl.LOCK_NB, fcntl.F_UNLCK)
    if stat.S_ISDIR(os.fstat(fd).st_mode):  # an exclusive OFD lock needs a writable descriptor
        _linux_flock(fd, operation)
        return
    command = fcntl.F_OFD_SETLK if operation & fcntl.LOCK_NB else fcntl.F_OFD_SETLKW
    fcntl.fcntl(fd, command, struct.pack("hhqqi4x", kind, os.SEEK_SET, 0, 0, 0))


def emulate() -> None:
    """Change this process."""
    if sys.platform == "darwin":
        return
    sysconfig.get_config_vars()  # loads a module that is named after the platform
    sys.platform = "darwin"
    sys.modules["_scproxy"] = types.ModuleType("_scproxy")  # urllib's view of the system's proxies
    vars(sys.modules["_scproxy"]).update(
        _get_proxies=dict, _get_proxy_settings=lambda: {"exclude_simple": False}
    )
    sys.orig_argv[0] = os.path.realpath(sys.executable)  # as in a framework build
    fcntl.flock = flock
    _add_sysctl(Path("/proc/sys/kernel/random/boot_id").read_bytes().strip().upper())
    for module, names in LINUX_ONLY_NAMES.items():
        for name in names:
            vars(__import__(module)).pop(name, None)
    os.process_cpu_count = os.cpu_count  # on Linux, it calls sched_getaffinity
    sys.addaudithook(_audit)
    for name in ("stat", "lstat", "readlink"):  # these raise no audit events
        _hide_linux_paths_from(name)


def _add_sysctl(boot_id: bytes) -> None:
    size_t, pointer = ctypes.c_size_t, ctypes.c_void_p

    @ctypes.CFUNCTYPE(
        ctypes.c_int, ctypes.c_char_p, pointer, ctypes.POINTER(size_t), pointer, size_t
    )
    def sysctlbyname(name, value, size, new_value, new_size):
        if name != b"kern.bootsessionuuid" or size[0] <= len(boot_id) or new_value or new_size:
            return -1
        size[0] = len(boot_id) + 1
        ctypes.memmove(value, boot_id, size[0])
        return 0

    ctypes.CDLL.sysctlbyname = sysctlbyname


def _audit(event, arguments) -> None:
    if event in {"open", "os.listdir", "os.scandir"}:
        _refuse_linux_path(arguments[0])


def _hide_linux_paths_from(name: str) -> None:
    real = getattr(os, name)

    def call(path, **options):
        _refuse_linux_path(path)
        return real(path, **options)

    setattr(os, name, call)
    for functions in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks):
        if real in functions:
            functions.add(call)


def _refuse_linux_path(path) -> None:
    is_name = isinstance(path, str | bytes | os.PathLike)
    if is_name and f"{os.fsdecode(path)}/".startswith(LINUX_ONLY_PATHS):
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)


def create_environment(directory: Path) -> Path:
    """Create an emulated virtual environment with the current one's packages; return its `bin`."""
    venv.create(directory, symlinks=True)
    (packages,) = directory.glob("lib/*/site-packages")
    (packages / "emulated_macos.py").write_bytes(Path(__file__).read_bytes())
    (packages / "macos.pth").write_text(
        f"import site; site.addsitedir({sysconfig.get_path('purelib')!r})\n"
        "import emulated_macos; emulated_macos.emulate()\n"
    )
    for name in ("lockdoctor", "pytest"):
        script = Path(sysconfig.get_path("scripts"), name).read_text()
        (directory / "bin" / name).write_text(script.replace(sys.prefix, str(directory)))
        (directory / "bin" / name).chmod(0o755)
    return directory / "bin"


if __name__ == "__main__":
    create_environment(Path(sys.argv[1]).absolute())
