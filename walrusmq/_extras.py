"""What to install for each extra.

WalrusMQ isn't on PyPI, so pip can't find an extra by the package's name. The advice names the extra's libraries
instead, which works however WalrusMQ was installed. A test compares them with ``pyproject.toml``.
"""

import os
import sys

LIBRARIES = {
    "certificates": ["cryptography>=51.0.1"],
    "codecs": ["cramjam>=2.16.1"],
    "faststream": ["faststream[kafka]>=0.7.9,<0.8"],
    "oauth": ["pyjwt[crypto]>=2.16.0"],
    "opentelemetry": ["opentelemetry-api>=1.27"],
    "schema-registry": [
        "jsonschema-specifications>=2025.9.1",
        "regex>=2027.1.8",
        "protobuf>=5.27",
        "googleapis-common-protos>=1.63.1",
    ],
    "store": ["obstore>=0.12.1"],
}


def the_extra(name: str) -> str:
    """The end of a sentence such as "snappy needs …": the extra's name, and the command that installs it."""
    libraries = " ".join(f'"{library}"' for library in LIBRARIES[name])
    return f'the extra "{name}": {_installer()} {libraries}'


def _installer() -> str:
    """pipx and ``uv tool`` give each program an environment of its own, which the user's pip doesn't reach."""
    if os.path.exists(os.path.join(sys.prefix, "pipx_metadata.json")):
        return f"pipx inject {os.path.basename(sys.prefix)}"
    if os.path.exists(os.path.join(sys.prefix, "uv-receipt.toml")):
        return f'uv pip install --python "{sys.prefix}"'
    return "pip install"
