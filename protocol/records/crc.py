"""CRC-32C as record batches carry it, taken from the C extension of the package `crc32c`.

`crc32c(data, value=0)` continues from `value` and takes any contiguous buffer. Where the processor has the instruction
it runs at 10 to 30 GB/s. It keeps the GIL below 32 KiB, where releasing it would cost more than the checksum, and
releases it for larger buffers.
"""

from importlib.machinery import PathFinder
from importlib.util import module_from_spec
from types import ModuleType
from typing import TYPE_CHECKING

#: Polynomials are stored as the checksum stores them: the highest bit is the constant term.
_POLYNOMIAL = 0x82F63B78
_ONE = 1 << 31


def _load_extension() -> ModuleType:
    """Load only the package's C extension. Its `__init__` imports importlib.metadata, which adds 50 ms to startup."""
    package = PathFinder.find_spec("crc32c")
    folders = package.submodule_search_locations if package else None
    spec = PathFinder.find_spec("crc32c._crc32c", folders) if folders else None
    if spec is None or spec.loader is None:
        import crc32c as whole_package

        return whole_package
    extension = module_from_spec(spec)
    spec.loader.exec_module(extension)
    return extension


if TYPE_CHECKING:
    from crc32c import crc32c as crc32c
    from crc32c import hardware_based as hardware_based
else:
    _extension = _load_extension()
    crc32c = _extension.crc32c
    hardware_based = _extension.hardware_based


def with_new_prefix(crc: int, old: bytes, new: bytes, rest_bytes: int) -> int:
    """Update a checksum after the data's first bytes were overwritten, without reading the rest.

    A CRC is linear: it changes by the prefix's change, multiplied by x once for each bit that follows.
    """
    change = crc32c(old) ^ crc32c(new)
    power = _ONE >> 8
    while rest_bytes:
        if rest_bytes & 1:
            change = _multiply(change, power)
        power = _multiply(power, power)
        rest_bytes >>= 1
    return crc ^ change


def _multiply(left: int, right: int) -> int:
    """Multiply two polynomials, modulo the CRC polynomial."""
    product = 0
    for degree in range(32):
        if left & (_ONE >> degree):
            product ^= right
        right = (right >> 1) ^ (_POLYNOMIAL if right & 1 else 0)
    return product
