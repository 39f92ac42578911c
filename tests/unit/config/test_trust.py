"""The files that decide which certificates count, and the warnings of `wampha check` about them."""

from __future__ import annotations

import datetime
import json
import random
from pathlib import Path
from typing import Any, Final

import pytest
from click.testing import CliRunner
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding

from tests.support.nodes import client_settings
from tests.support.pki import IS_CA, Chain, crl, issue, pem, save
from wampha.cli.configure.check import check
from wampha.config.load import Loaded, examine
from wampha.config.schema import Settings
from wampha.errors import ConfigError
from wampha.node.certificates import file_digests
from wampha.transport.crl_file import read_lists
from wampha.transport.tls import Trust

ROOT: Final = issue("root", IS_CA)
CA: Final = issue("devices", IS_CA, by=ROOT)
GOOD: Final = issue("a", by=CA)
LIST: Final = crl(CA, GOOD)
DER: Final = crl(CA, GOOD, encoding=Encoding.DER)
UTF_16: Final = LIST.decode().encode("utf-16")
CA_PEM: Final = pem(CA[0])


def checked(folder: Path, *, ca: bytes = CA_PEM, revoked: bytes = LIST, node: Chain = GOOD) -> Loaded:
    settings, own = client_settings(8080), save(folder, "a", node)
    settings["listeners"][0]["tls"] = {**own, "client_ca": "cas", "crl": ["list"]}
    cluster = {"name": "c", "listen": "tcp:8071", "advertise": "a:8071", "voters": [{"name": "a", "address": "a:8071"}]}
    settings |= {"node": {"name": "a"}, "cluster": {**cluster, "secret": "s" * 32, "tls": {**own, "ca": "cas"}}}
    for name, content in {"cas": ca, "list": revoked, "a.yaml": json.dumps(settings).encode()}.items():
        (folder / name).write_bytes(content)
    return examine(folder / "a.yaml")


def trust(folder: Path, **files: Any) -> Trust:
    return Trust(checked(folder, **files).settings.listeners[0].tls)


@pytest.mark.parametrize(
    ("files", "warning"),
    [
        ({}, None),
        ({"revoked": crl(ROOT)}, None),
        ({"ca": pem(*ROOT)}, "is from CN=devices, which client_ca lacks"),
        ({"ca": pem(*CA)}, "client_ca: warning: has a CA and its root"),
        ({"revoked": crl(CA, days=-1)}, "crl: warning: has expired"),
        ({"ca": pem(*ROOT), "revoked": crl(ROOT), "node": GOOD[:1]}, "'a' is not signed by a CA"),
        ({"node": issue("a", x509.ExtendedKeyUsage([x509.OID_SERVER_AUTH]), by=CA)}, "'a' must allow both"),
        ({"node": issue("a", x509.ExtendedKeyUsage([x509.OID_CLIENT_AUTH]), by=CA)}, "'a' must allow both"),
    ],
)
def test_check_warns_of_files_that_fail_later(tmp_path: Path, files: dict[str, Any], warning: str | None) -> None:
    loaded = checked(tmp_path, **files)
    lines = [each for each in loaded.warnings if ".tls." in each]
    assert [str(warning) in each for each in lines] == [True] * bool(warning), lines
    assert tmp_path / "list" in loaded.files  # so it is watched


def test_a_list_is_read_as_people_save_it(tmp_path: Path) -> None:
    expected, windows = trust(tmp_path).revoked, LIST.decode().replace("\n", "\r\n").encode("utf-8-sig")
    for each in (windows, crl(CA, GOOD, encoding=Encoding.DER), CA_PEM + b"text\n" + crl(ROOT).strip() + LIST):
        assert trust(tmp_path, revoked=each).revoked == expected


@pytest.mark.slow
def test_each_list_of_a_joined_file_applies(tmp_path: Path) -> None:
    other = issue("b", by=CA)
    expected = trust(tmp_path, revoked=crl(CA, GOOD, other)).revoked
    for first in (crl(CA, other), b"Issuer: CN=ca\n" + crl(CA, other)):
        for second in (b"# a comment\r" + LIST.replace(b"\n", b"\r"), b"text\n" + CA_PEM + LIST):
            for joined in (first + second, second + first):
                found = trust(tmp_path, revoked=joined)
                assert (found.revoked, found.warnings) == (expected, [])


def with_two_files(folder: Path, first: bytes, second: bytes) -> Settings:
    """Return the settings of a listener whose `crl` names two files."""
    settings = client_settings(8080)
    settings["listeners"][0]["tls"] = {**save(folder, "a", GOOD), "client_ca": "cas", "crl": ["first", "second"]}
    files = {"cas": CA_PEM, "first": first, "second": second, "a.yaml": json.dumps(settings).encode()}
    for name, content in files.items():
        (folder / name).write_bytes(content)
    return examine(folder / "a.yaml").settings


def test_each_of_two_files_revokes(tmp_path: Path) -> None:
    other = issue("b", by=CA)
    expected = trust(tmp_path, revoked=crl(CA, GOOD, other)).revoked
    assert Trust(with_two_files(tmp_path, LIST, crl(CA, other)).listeners[0].tls).revoked == expected


def test_a_reload_notices_a_change_of_either_file(tmp_path: Path) -> None:
    empty = crl(CA)
    before = file_digests(with_two_files(tmp_path, empty, empty))
    for lists in ((LIST, empty), (empty, LIST)):
        after = file_digests(with_two_files(tmp_path, *lists))
        assert [key.rpartition(".")[2] for key in after if after[key] != before[key]] == ["crl"]


def test_an_unreadable_part_beside_a_list_is_refused(tmp_path: Path) -> None:
    bare = b"".join(LIST.splitlines(True)[1:-1])
    for part in (DER, UTF_16, LIST[:200], bare, b"# no line end" + LIST, LIST.replace(b"X509 CRL", b"PKCS7")):
        with pytest.raises(ConfigError, match="list is not a complete CRL"):
            checked(tmp_path, revoked=LIST + part)
    with pytest.raises(ConfigError, match="list is not a complete CRL"):
        checked(tmp_path, revoked=DER + DER)


def test_a_second_list_in_one_pem_block_is_refused(tmp_path: Path) -> None:
    lists = (crl(issue("c" * length, IS_CA), GOOD) for length in range(1, 60))
    begin, *lines, end = next(each for each in lists if b"=" in each).splitlines(True)
    joined = b"".join([begin, *lines, *lines, end])
    with pytest.raises(ConfigError, match="list is not a complete CRL"):
        checked(tmp_path, revoked=joined)


def test_random_damage_never_hides_a_list_in_silence() -> None:
    chance = random.Random(0)
    for _ in range(2000):
        parts = chance.choices([LIST, LIST, DER, UTF_16], k=2)
        data = bytearray(b"".join(parts))
        at = chance.randrange(len(data))
        data[at : at + chance.randint(1, 3)] = chance.randbytes(chance.randint(0, 3))
        try:
            found = read_lists(bytes(data))
        except (ValueError, x509.InvalidVersion):
            continue
        assert len(found) == 2, data


def test_an_indirect_list_is_a_warning(tmp_path: Path) -> None:
    day = datetime.datetime(2020, 1, 1, tzinfo=datetime.UTC)
    scope = x509.IssuingDistributionPoint(None, None, False, False, None, True, False)
    draft = x509.CertificateRevocationListBuilder(x509.load_der_x509_crl(DER).issuer, day, day)
    indirect = draft.add_extension(scope, critical=True).sign(Ed25519PrivateKey.generate(), None)
    assert "list has an indirect list" in str(checked(tmp_path, revoked=indirect.public_bytes(Encoding.DER)).warnings)


def test_an_unusable_list_is_an_error(tmp_path: Path) -> None:
    for each in (b"", CA_PEM, LIST + LIST[:100], DER + DER[:100]):
        with pytest.raises(ConfigError, match=r"tls.crl: .*list is not a complete CRL; use one list in DER"):
            checked(tmp_path, revoked=each)


def test_cas_are_read_as_openssl_reads_them(tmp_path: Path) -> None:
    expected, disabled = trust(tmp_path).ca_keys, b"".join(b"# " + line for line in pem(*ROOT).splitlines(True))
    for each in (CA_PEM.replace(b"CERTIFICATE", b"TRUSTED CERTIFICATE"), disabled + CA_PEM, CA_PEM + LIST):
        assert trust(tmp_path, ca=each).ca_keys == expected


@pytest.mark.parametrize(
    ("method", "notes"),
    [
        ({"role": "anonymous"}, 1),
        ({"type": "dynamic", "authenticator": "com.auth"}, 1),
        ({"principals": {"ann": {"role": "anonymous", "certificate-sha256": "a" * 64}}}, 0),
    ],
)
def test_check_explains_an_authid_from_several_common_names(tmp_path: Path, method: Any, notes: int) -> None:
    checked(tmp_path)
    settings = json.loads((file := tmp_path / "a.yaml").read_text())
    settings["listeners"][0]["auth"]["tls"] = method
    file.write_text(json.dumps(settings))
    result = CliRunner().invoke(check, [str(file)])
    assert (result.exit_code, result.output.count("joins several common names")) == (0, notes), result.output
