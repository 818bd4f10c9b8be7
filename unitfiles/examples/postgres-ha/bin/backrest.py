"""Runs pgBackRest. The members and the archive are its TLS servers, and each other's clients."""

import hashlib
import json
import os
from datetime import datetime
from pathlib import Path

from member import MEMBERS, PREFIX
from postgres import Failure, query, run

RUNTIME = Path(os.environ["RUNTIME_DIRECTORY"])
CONFIGURATION, KEY, AUTHORITY = (RUNTIME / name for name in ("pgbackrest.conf", "tls.pem", "ca.pem"))
PGBACKREST = ["pgbackrest", f"--config={CONFIGURATION}"]
DATA = f"/var/lib/{PREFIX}{MEMBERS}/data"
# Each initdb begins a stanza of its own, so a new cluster never expires the backups of a lost one.
STANZA = f"{PREFIX}{MEMBERS}-"


def write_certificates():
    """Derives a key from the password of Patroni's API, so all units have it without a further secret."""
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric import ec

    password, pem = os.environ["PATRONI_RESTAPI_PASSWORD"].encode(), serialization.Encoding.PEM
    number = hashlib.scrypt(password, salt=STANZA.encode(), n=16384, r=8, p=1, dklen=31)
    key = ec.derive_private_key(int.from_bytes(number, "big"), ec.SECP256R1())

    def certificate(serial, subject, extension):
        names = (x509.Name.from_rfc4514_string(f"CN={name}") for name in ("authority", subject))
        life = datetime(2020, 1, 1), datetime(2120, 1, 1)
        builder = x509.CertificateBuilder(*names, key.public_key(), serial, *life)
        return builder.add_extension(extension, True).sign(key, hashes.SHA256()).public_bytes(pem)

    hosts = map(x509.DNSName, ["*.fleet.internal", f"any.{MEMBERS}-archive.fleet.internal"])
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    AUTHORITY.write_bytes(certificate(1, "authority", x509.BasicConstraints(True, None)))
    KEY.touch(0o600)
    KEY.write_bytes(certificate(2, "member", x509.SubjectAlternativeName(hosts)) + private)


def tls(prefix):
    return {f"{prefix}-ca-file": AUTHORITY, f"{prefix}-cert-file": KEY, f"{prefix}-key-file": KEY}


def client(prefix, name, port):
    """Returns the options that lead to a server."""
    host = {prefix: f"{name}.fleet.internal", f"{prefix}-port": port, f"{prefix}-type": "tls"}
    return host | tls(prefix)


def server(port):
    """Returns the options of a server."""
    listener = {"tls-server-address": "0.0.0.0", "tls-server-port": port}
    return listener | {"tls-server-auth": "member=*"} | tls("tls-server")


def archive_client():
    # "any" includes an unhealthy archive, which could not recover otherwise.
    options = client("repo1-host", f"any.{MEMBERS}-archive", os.environ["ARCHIVE_PORT"])
    return options | {"repo1-host-config": f"/run/{PREFIX}{MEMBERS}-archive/pgbackrest.conf"}


def configure(options):
    """Writes the files for all further runs in this unit."""
    write_certificates()
    options |= {"lock-path": RUNTIME / "lock", "spool-path": RUNTIME / "spool", "compress-type": "zst"}
    options |= {"log-level-file": "off", "log-timestamp": "n", "io-timeout": 15}
    CONFIGURATION.touch(0o600)
    CONFIGURATION.write_text("[global]\n" + "".join(f"{key}={options[key]}\n" for key in options))


def stanza_of(database):
    return STANZA + str(query(database, "SELECT system_identifier FROM pg_control_system()")[0][0])


def backups(*options):
    """Returns the base backups of this database and its predecessors, the latest last."""
    found = []
    for stanza in json.loads(run(*PGBACKREST, "--output=json", *options, "info")):
        if stanza["status"]["code"] == 99:
            raise Failure(f"cannot read the archive: {stanza['repo'][0]['status']['message']}")
        if stanza["name"].removeprefix(STANZA).isdigit():
            found += [backup | {"stanza": stanza["name"]} for backup in stanza["backup"]]
    return sorted(found, key=lambda backup: backup["timestamp"]["stop"])
