"""Handles signals to a running node, and reads its settings again."""

import asyncio
import signal
from collections.abc import Callable
from pathlib import Path
from typing import Any

from raftnode.config.cluster_file import reload_command
from raftnode.config.settings import SETTINGS, NodeSettings, SettingsError, read_values
from raftnode.daemon.log import LogWriter
from raftnode.daemon.loop import Runtime
from raftnode.daemon.network.connection_limit import connections_possible
from raftnode.daemon.notify import Supervisor
from raftnode.daemon.reload import Reloaded
from raftnode.daemon.signals import STOP, hand_over, name_of
from raftnode.wire.files import open_regular


class Controls:
    """Reacts to signals, and keeps the node's limits within those of the system."""

    def __init__(
        self,
        runtime: Runtime,
        config: Path,
        settings: NodeSettings,
        log: LogWriter,
        supervisor: Supervisor,
        on_settings: Callable[[NodeSettings], None] = lambda _: None,
        *,
        data_dir: Path,
        missing_ok: bool = True,
    ) -> None:
        """Create it after all permanent files and sockets are open. `on_settings` is called with settings read again.

        `missing_ok`: if the file `config` is missing, use the defaults.
        """
        self._on_settings = on_settings
        self._supervisor = supervisor
        self._runtime, self._config, self._log = runtime, config, log
        self._data_dir, self._missing_ok = data_dir, missing_ok
        self.settings = settings
        """The settings in use. Settings that were read again are included only if they need no restart."""
        self.failures: list[str] = []
        """Why the last settings that were read are not in use, with advice; empty: they are."""
        self._connections_possible = connections_possible()
        self._set_limits()
        self._warn_of_long_times(settings)

    def take_signals(self) -> None:
        """Handle signals in the running event loop from now on."""
        hand_over(asyncio.get_running_loop(), self.on_signal)

    def on_signal(self, number: int) -> None:
        """Stop, read the settings again, or log that the signal is ignored."""
        if number in STOP:
            self._supervisor.tell("STOPPING=1")
            self._runtime.stop()
        elif number == signal.SIGHUP:
            self._supervisor.reloading()
            self.reload()
            self._supervisor.tell("READY=1")
        else:
            self._log.line("warn", "signal.ignored", signal=name_of(number))

    def read_file(self) -> dict[str, Any]:
        """Return what the settings file sets now, by key. Raises SettingsError."""
        # A pipe can be read only once, so only regular files are reloaded.
        return read_values(self._config, missing_ok=self._missing_ok, opener=open_regular)

    def reload(self) -> Reloaded:
        """Read the settings again, and use those that need no restart. If the file is wrong, nothing changes.

        Return which settings differ. Failures are in `failures`.
        """
        try:
            found = NodeSettings.from_values(self._config, self.read_file())
        except SettingsError as error:
            self._log.line("error", "settings.refused", reason=str(error), advice="correct the file: nothing changed")
            self.failures = [f"{error}; correct it, then reload: {reload_command(self._data_dir.absolute())}"]
            return Reloaded()
        self.failures = []
        changed = [s for s in SETTINGS if s.value_in(found) != s.value_in(self.settings)]
        self.settings = self.settings.with_live(found)
        self._log.configure(self.settings.log_level, self.settings.log_format)
        what = {
            "changed": [s.key + "=" + s.show(s.value_in(found)).strip('"') for s in changed if s.live],
            "restart_needed": [s.key for s in changed if not s.live],
        }
        self._log.write("info", "settings.reloaded", what)
        self._warn_of_long_times(found)
        self._set_limits()
        self._on_settings(self.settings)
        return Reloaded(what["changed"], what["restart_needed"])

    def _warn_of_long_times(self, settings: NodeSettings) -> None:
        for key, reason in settings.long_times:
            self._log.line("warn", "settings.long_time", key=key, reason=reason)

    def _set_limits(self) -> None:
        clients_max = self._runtime.set_limits(self.settings, self._connections_possible)
        if clients_max < self.settings.connections_max:
            self._log.line(
                "warn",
                "limits.lowered",
                connections=clients_max,
                wanted=self.settings.connections_max,
                reason="the open file limit allows no more connections",
                advice="raise it (LimitNOFILE= of systemd, ulimit -n), or lower limits.connections",
            )
