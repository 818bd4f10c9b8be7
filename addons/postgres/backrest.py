"""Runs pgBackRest. The members and the archive are its TLS servers, and each other's clients."""

import hashlib
import json
import os
from datetime import datetime
from pathlib import Path
from typing import Any

import member
from decide import Document, Failure
from member import MEMBERS, UNIT
from postgres import Connection, query, run

# That of the calling unit. pg-watch has none, and uses the member's.
RUNTIME = Path(os.environ.get("RUNTIME_DIRECTORY") or member.RUNTIME)
CONFIGURATION, KEY, AUTHORITY = (
    RUNTIME / name for name in ("pgbackrest.conf", "tls.pem", "ca.pem")
)
PGBACKREST = ["pgbackrest", f"--config={CONFIGURATION}"]
# Each initdb begins a stanza of its own, so a new cluster never expires the backups of a lost one.
STANZA = f"{UNIT}-"


def version() -> str:
    """Its servers refuse the clients of any other version."""
    return run("pgbackrest", "version").split()[-1]


def write_certificates() -> None:
    """Derives a key from the password of Patroni's API, so all units have it without a further secret."""
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric import ec

    password, pem = os.environ["PATRONI_RESTAPI_PASSWORD"].encode(), serialization.Encoding.PEM
    number = hashlib.scrypt(password, salt=STANZA.encode(), n=16384, r=8, p=1, dklen=31)
    key = ec.derive_private_key(int.from_bytes(number, "big"), ec.SECP256R1())

    def certificate(serial: int, subject: str, extension: Any) -> bytes:
        issuer, own = (x509.Name.from_rfc4514_string(f"CN={it}") for it in ("authority", subject))
        life = datetime(2020, 1, 1), datetime(2120, 1, 1)
        builder = x509.CertificateBuilder(issuer, own, key.public_key(), serial, *life)
        return builder.add_extension(extension, True).sign(key, hashes.SHA256()).public_bytes(pem)

    hosts = map(x509.DNSName, ["*.fleet.internal", f"any.{MEMBERS}-archive.fleet.internal"])
    private = key.private_bytes(
        pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    AUTHORITY.write_bytes(certificate(1, "authority", x509.BasicConstraints(True, None)))
    KEY.touch(0o600)
    KEY.write_bytes(certificate(2, "member", x509.SubjectAlternativeName(hosts)) + private)


def tls(prefix: str) -> Document:
    return {f"{prefix}-ca-file": AUTHORITY, f"{prefix}-cert-file": KEY, f"{prefix}-key-file": KEY}


def client(prefix: str, name: str, port: str) -> Document:
    """Returns the options that lead to a server."""
    host = {prefix: f"{name}.fleet.internal", f"{prefix}-port": port, f"{prefix}-type": "tls"}
    return host | tls(prefix)


def server(port: str) -> Document:
    """Returns the options of a server."""
    listener = {"tls-server-address": "0.0.0.0", "tls-server-port": port}
    return listener | {"tls-server-auth": "member=*"} | tls("tls-server")


def archive_client() -> Document:
    # "any" includes an unhealthy archive, which could not recover otherwise.
    options = client("repo1-host", f"any.{MEMBERS}-archive", os.environ["ARCHIVE_PORT"])
    return options | {"repo1-host-config": f"/run/{UNIT}-archive/pgbackrest.conf"}


def configure(options: Document) -> None:
    """Writes the files for all further runs in this unit."""
    write_certificates()
    options |= {
        "lock-path": RUNTIME / "lock",
        "spool-path": RUNTIME / "spool",
        "compress-type": "zst",
    }
    options |= {"log-level-file": "off", "log-timestamp": "n", "io-timeout": 15}
    CONFIGURATION.touch(0o600)
    CONFIGURATION.write_text("[global]\n" + "".join(f"{key}={options[key]}\n" for key in options))


def stanza_of(database: Connection) -> str:
    return STANZA + str(query(database, "SELECT system_identifier FROM pg_control_system()")[0][0])


def backups(*options: str) -> list[Document]:
    """Returns the base backups of this database and its predecessors, the latest last."""
    found = []
    for stanza in json.loads(run(*PGBACKREST, "--output=json", *options, "info")):
        if stanza["status"]["code"] == 99:
            raise Failure(f"cannot read the archive: {stanza['repo'][0]['status']['message']}")
        if stanza["name"].removeprefix(STANZA).isdigit():
            found += [backup | {"stanza": stanza["name"]} for backup in stanza["backup"]]
    return sorted(found, key=lambda backup: backup["timestamp"]["stop"])
