"""Creates new history files by copying one, which is cheaper than running every migration."""

from collections.abc import Callable
from pathlib import Path

from lockdoctor.history.database.paths import prepare


class EmptyHistory:
    """The bytes of a history without runs, taken from the first one that this process creates."""

    def __init__(self) -> None:
        self._content = b""

    def prepare(self, path: Path, initialize: Callable[[], None]) -> None:
        """Do what `paths.prepare` does, with all of its checks, but fill a new file by copying."""

        def copy_or_initialize() -> None:
            if self._content:
                path.write_bytes(self._content)
            else:
                initialize()
                self._content = path.read_bytes()

        prepare(path, copy_or_initialize)
