"""What a node's status says of its callers."""

from raftnode.daemon.tls.security import OPTIONAL
from raftnode.wire.client import TlsStatus
from tests.daemon.loop_helpers import Run
from tests.daemon.tls_helpers import Files, TlsWire
from tests.replica.fakes import CLIENT_HELLO, Wire, running, until


def test_the_status_counts_callers_with_and_without_tls(run: Run, files: Files) -> None:
    """And says who came last without, so that operators know when nobody needs that any more."""

    async def main() -> None:
        async with running(security=files.security(1, OPTIONAL)) as node:
            runtime = node.runtime
            wires: list[Wire] = [
                *[await TlsWire.dial(node, files.of(f"raft://demo/client/{name}")) for name in ("alice", "billing")],
                await Wire.open(node.address, CLIENT_HELLO),
            ]
            for wire in wires:
                assert await wire.body()
            status = runtime.tls_status()
            assert status == TlsStatus(
                OPTIONAL,
                runtime.security.until,
                clients=2,
                plain_clients=1,
                last_plain=status.last_plain,
                authority_until=runtime.security.authority_until,
                renew_at=runtime.security.renew_at,
                serial=runtime.security.credentials.certificate.serial,
                trusted=[ca.serial for ca in runtime.security.credentials.trusted],
                revocations=runtime.security.revocation_status,
            )
            assert status.last_plain.endswith(address(wires[-1]))
            for wire in wires:
                await wire.close()
            await until(lambda: not runtime._inbound)
            assert (runtime.tls_status().clients, runtime.tls_status().plain_clients) == (0, 0)

    run(main())


def address(wire: Wire) -> str:
    """Return the address that a connection comes from."""
    host, port = wire.writer.get_extra_info("sockname")[:2]
    return f"{host}:{port}"
