import subprocess
import sys

import crc32c as reference
from hypothesis import given
from hypothesis import strategies as st

from walrusmq.protocol.records import crc


def test_the_standard_check_value_matches() -> None:
    assert crc.crc32c(b"123456789") == 0xE3069283


def test_the_checksum_of_no_bytes_is_zero() -> None:
    assert crc.crc32c(b"") == 0


@given(st.binary(max_size=300), st.integers(0, 300))
def test_a_checksum_can_be_computed_incrementally(data: bytes, cut: int) -> None:
    assert crc.crc32c(memoryview(data)[cut:], crc.crc32c(data[:cut])) == crc.crc32c(data) == reference.crc32c(data)


@given(st.binary(min_size=40, max_size=40), st.binary(min_size=40, max_size=40), st.integers(0, 100_000))
def test_a_checksum_can_be_updated_for_a_new_prefix(old: bytes, new: bytes, rest_bytes: int) -> None:
    rest = b"x" * rest_bytes
    assert crc.with_new_prefix(reference.crc32c(old + rest), old, new, rest_bytes) == reference.crc32c(new + rest)


def test_the_import_skips_the_slow_parts_of_the_package() -> None:
    program = "import sys, walrusmq.protocol.records.crc; print('importlib.metadata' in sys.modules)"
    assert subprocess.check_output([sys.executable, "-c", program], text=True).strip() == "False"


def test_the_whole_package_is_imported_if_its_extension_is_not_found(monkeypatch) -> None:
    monkeypatch.setattr(crc.PathFinder, "find_spec", lambda *_: None)
    assert crc._load_extension().crc32c(b"123456789") == 0xE3069283
