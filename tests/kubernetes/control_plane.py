"""kube-apiserver and kube-controller-manager on loopback, and a client of their API."""

import http.client
import json
import secrets
import ssl
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from tests.kubernetes.programs import WAIT_S, Programs, eventually, options
from tests.support.processes import free_ports

Json = dict[str, Any]


class ControlPlane(Programs):
    """The programs "apiserver" and "controllers"."""

    def __init__(self, path: Path, programs: Path, store_urls: Iterable[str]) -> None:
        super().__init__(path)
        (self._port,), self._token = free_ports(1), secrets.token_hex()
        self._idle: list[http.client.HTTPSConnection] = []
        self._certificate, url = path / "apiserver.crt", f"https://127.0.0.1:{self._port}"
        key, tokens, kubeconfig = path / "accounts.key", path / "tokens.csv", path / "kubeconfig"
        private = rsa.generate_private_key(65537, 2048)
        key.write_bytes(private.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption()))
        tokens.write_text(f"{self._token},admin,1,system:masters\n")
        config = {
            "clusters": [{"name": "test", "cluster": {"server": url, "certificate-authority": str(self._certificate)}}],
            "users": [{"name": "test", "user": {"token": self._token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        kubeconfig.write_text(json.dumps(config))
        apiserver = options(
            etcd_servers=",".join(store_urls),
            etcd_compaction_interval="1m",
            bind_address="127.0.0.1",
            advertise_address="127.0.0.1",
            secure_port=self._port,
            endpoint_reconciler_type="none",
            cert_dir=path,
            service_account_key_file=key,
            service_account_signing_key_file=key,
            service_account_issuer=url,
            service_cluster_ip_range="10.0.0.0/24",
            token_auth_file=tokens,
            authorization_mode="RBAC",
        )
        controllers = options(
            kubeconfig=kubeconfig,
            secure_port=0,
            service_account_private_key_file=key,
            flex_volume_plugin_dir=path / "plugins",
        )
        self.commands["apiserver"] = [str(programs / "kube-apiserver"), *apiserver]
        self.commands["controllers"] = [str(programs / "kube-controller-manager"), *controllers]

    @contextmanager
    def request(self, method: str, path: str, body: Json | None = None) -> Iterator[http.client.HTTPResponse]:
        """Give the response. Raises ConnectionError for a status after which clients try again."""
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": "application/json"}
        with ExitStack() as on_error:
            connection = on_error.enter_context(closing(self._connection()))
            connection.request(method, path, body and json.dumps(body).encode(), headers)
            with connection.getresponse() as response:
                if response.status in (410, 429) or response.status >= 500:
                    raise ConnectionError(response.status, response.read())
                yield response
                response.read()
            on_error.pop_all()
        self._idle.append(connection)

    def _connection(self) -> http.client.HTTPSConnection:
        try:
            return self._idle.pop()
        except IndexError:
            tls = ssl.create_default_context(cafile=self._certificate)
            tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
            return http.client.HTTPSConnection("127.0.0.1", self._port, timeout=WAIT_S, context=tls)

    def close(self) -> None:
        super().close()
        while self._idle:
            self._idle.pop().close()

    def get(self, path: str) -> bytes:
        with self.request("GET", path) as response:
            assert response.status == 200, response.read()
            return response.read()

    def items(self, path: str, limit: int = 500) -> Iterator[Json]:
        """List in pages, as kubectl does."""
        position = ""
        while True:
            page = json.loads(self.get(f"{path}?limit={limit}&continue={position}"))
            yield from page["items"]
            if not (position := page["metadata"].get("continue")):
                return

    def create(self, path: str, name: str, **fields: object) -> None:
        self._write("POST", path, {"metadata": {"name": name}, **fields}, 409)

    def delete(self, path: str, name: str) -> None:
        self._write("DELETE", f"{path}/{name}", None, 404)

    def _write(self, method: str, path: str, body: Json | None, status_if_repeated: int) -> None:
        attempts = 0

        def attempt() -> bytes:
            nonlocal attempts
            attempts += 1
            with self.request(method, path, body) as response:
                is_repeated = attempts > 1 and response.status == status_if_repeated
                assert response.status < 300 or is_repeated, response.read()
                return response.read()

        eventually(attempt)
