"""Python imports this in each process that a test starts, so that nodes and commands run the changed functions too."""

import builtins
import marshal
import mmap
import os
import sys
from importlib.machinery import SourceFileLoader


def with_changes(code, changes):
    """Replace the functions in a module's code."""
    if changed := changes.get((code.co_filename, code.co_qualname, code.co_firstlineno)):
        return changed

    constants = [with_changes(each, changes) if isinstance(each, type(code)) else each for each in code.co_consts]
    return code.replace(co_consts=tuple(constants))


def install(folder):
    with open(os.path.join(folder, "probes"), "r+b") as file:
        builtins.PROBES = mmap.mmap(file.fileno(), 0)
    with open(os.path.join(folder, "changes"), "rb") as file:
        changes = marshal.load(file)

    files = {name for name, _, _ in changes}
    get_code = SourceFileLoader.get_code

    def get_changed_code(loader, name):
        code = get_code(loader, name)
        return with_changes(code, changes) if code.co_filename in files else code

    SourceFileLoader.get_code = get_changed_code


if os.environ.get("MUTANT_PYTHON") == sys.version:  # another Python can't read the code
    install(os.environ["MUTANT_FOLDER"])
