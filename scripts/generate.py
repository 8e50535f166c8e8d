"""Write all generated files: ``.venv/bin/python scripts/generate.py``. It needs the extra ``dev``.

The order matters: the chart has copies of the dashboards.
"""

import shutil
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
GENERATORS = ("deploy/grafana/generate.py", "deploy/generate.py", "docs/generate.py")


def main() -> int:
    if find_spec("grafana_foundation_sdk") is None:
        sys.exit(f"The dashboards need the extra dev: {sys.executable} -m pip install -e '.[dev]'")
    for generator in GENERATORS:
        if status := subprocess.call([sys.executable, generator], cwd=ROOT):
            return status
    if shutil.which("helm") is None:
        print("Without helm, deploy/kubernetes/ stays as it is. Install it if you change the chart or the version.")
    return 0


if __name__ == "__main__":
    sys.exit(main())
