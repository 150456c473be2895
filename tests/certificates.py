"""Certificates for tests of TLS, created at test time so that no private key is committed."""

import ipaddress
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

CLIENT_NAME = "quorumeter"
"""The common name of the client certificate."""
WRONG_NAME = "elsewhere.invalid"


@dataclass(frozen=True)
class KeyPair:
    """PEM files. ``combined`` has the key and the certificate, as MongoDB requires."""

    certificate: Path
    key: Path
    combined: Path


@dataclass(frozen=True)
class Certificates:
    """Files that every user can read, because a server may run as another user.

    Attributes:
        ca: the authority that signed the three key pairs.
        other_ca: an authority that signed none of them.
        server: valid for 127.0.0.1 and localhost.
        wrong_name: a server certificate that is valid only for `WRONG_NAME`.
    """

    ca: Path
    other_ca: Path
    server: KeyPair
    wrong_name: KeyPair
    client: KeyPair


@contextmanager
def temporary_certificates() -> Iterator[Certificates]:
    # Not pytest's tmp_path, whose parents only their owner can enter.
    with tempfile.TemporaryDirectory(prefix="certificates-") as name:
        folder = Path(name)
        folder.chmod(0o755)
        authority = _Authority("Test CA")
        this_machine = [
            x509.DNSName("localhost"),
            x509.IPAddress(ipaddress.ip_address("127.0.0.1")),
        ]
        yield Certificates(
            ca=_write(folder / "ca.pem", authority.pem),
            other_ca=_write(folder / "other-ca.pem", _Authority("Other CA").pem),
            server=authority.issue(folder / "server", "localhost", this_machine),
            wrong_name=authority.issue(folder / "wrong", WRONG_NAME, [x509.DNSName(WRONG_NAME)]),
            client=authority.issue(folder / "client", CLIENT_NAME, []),
        )


class _Authority:
    """Sets the extensions that strict verification requires, which is the default."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._key = ec.generate_private_key(ec.SECP256R1())
        usage = x509.KeyUsage(
            digital_signature=True,
            content_commitment=False,
            key_encipherment=False,
            data_encipherment=False,
            key_agreement=False,
            key_cert_sign=True,
            crl_sign=True,
            encipher_only=False,
            decipher_only=False,
        )
        self.pem = self._sign(
            self._builder(name, self._key)
            .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
            .add_extension(usage, critical=True)
        )

    def issue(self, stem: Path, name: str, hosts: Sequence[x509.GeneralName]) -> KeyPair:
        """Write a certificate for a server with these host names, or without any for a client."""
        key = ec.generate_private_key(ec.SECP256R1())
        # A server is also the client of its peers.
        purposes = [ExtendedKeyUsageOID.CLIENT_AUTH]
        builder = self._builder(name, key)
        if hosts:
            purposes.append(ExtendedKeyUsageOID.SERVER_AUTH)
            builder = builder.add_extension(x509.SubjectAlternativeName(hosts), critical=False)
        certificate = self._sign(
            builder.add_extension(x509.ExtendedKeyUsage(purposes), critical=False)
        )
        key_pem = key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.NoEncryption(),
        )
        return KeyPair(
            certificate=_write(stem.with_suffix(".crt"), certificate),
            key=_write(stem.with_suffix(".key"), key_pem),
            combined=_write(stem.with_suffix(".pem"), key_pem + certificate),
        )

    def _builder(self, name: str, key: ec.EllipticCurvePrivateKey) -> x509.CertificateBuilder:
        now = datetime.now(UTC)
        issuer_id = x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key())
        subject_id = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
        return (
            x509.CertificateBuilder()
            .subject_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)]))
            .issuer_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, self._name)]))
            .public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - timedelta(days=1))
            .not_valid_after(now + timedelta(days=1))
            .add_extension(issuer_id, critical=False)
            .add_extension(subject_id, critical=False)
        )

    def _sign(self, builder: x509.CertificateBuilder) -> bytes:
        return builder.sign(self._key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


def _write(path: Path, content: bytes) -> Path:
    path.write_bytes(content)
    path.chmod(0o644)
    return path
