"""Changes functions in memory: in this process, and in those that it starts. Unlike the runner, this needs no mutmut.

A change is a mutant, or *probes*, which record that a statement has been reached.
"""

import ast
import builtins
import inspect
import marshal
import mmap
import os
import sys
import textwrap
from pathlib import Path
from types import CodeType

CHILDREN = Path(__file__).parent / "children"
#: These modules start processes with a copy of the environment that they have made at their import.
ENVIRONMENT_COPIES = {"walrusmq.testing.process.child": "_ENVIRONMENT", "interop.compat.programs": "ENVIRONMENT"}


def source_of(function):
    return textwrap.dedent("".join(inspect.getsourcelines(function)[0]))


def _last_code_in(code):
    return [each for each in code.co_consts if isinstance(each, CodeType)][-1]


def compiled(function, source):
    """Code that can stand in for the function's. It needs the same free variables, even if it has lost ``super()``."""
    old = function.__code__
    (definition,) = ast.increment_lineno(ast.parse(source), old.co_firstlineno - 1).body
    if "__class__" in old.co_freevars:
        definition.body += ast.parse("if False: __class__").body

    class_name, is_method, _ = old.co_qualname.partition(".")
    module = ast.parse(f"class {class_name}: pass")
    (module.body[0] if is_method else module).body = [definition]
    code = _last_code_in(compile(module, old.co_filename, "exec"))
    if is_method:
        code = _last_code_in(code)
    if definition.type_params:  # the function lies within their scope
        code = _last_code_in(code)
    return code.replace(co_qualname=old.co_qualname)


class _Probing(ast.NodeTransformer):
    def __init__(self, numbers):
        self._numbers = numbers

    def visit(self, node):
        self.generic_visit(node)
        if isinstance(node, ast.stmt) and node.lineno in self._numbers:
            return [*ast.parse(f"PROBES[{self._numbers[node.lineno]}] = 1").body, node]
        return node


def with_probes(function, numbers):
    """The function's source with probes. ``numbers`` has the probe of each line, counted from the function's first."""
    tree = ast.parse(source_of(function))
    _Probing(numbers).generic_visit(tree.body[0])
    return ast.unparse(tree)


def apply(sources, folder, probe_count=1):
    """Give each function its new source, for good. Returns the probes, a byte for each."""
    changes = {}
    for function, source in sources.items():
        old = function.__code__
        function.__code__ = compiled(function, source)
        changes[old.co_filename, old.co_qualname, old.co_firstlineno] = function.__code__

    Path(folder, "changes").write_bytes(marshal.dumps(changes))
    Path(folder, "probes").write_bytes(bytes(probe_count))
    with Path(folder, "probes").open("r+b") as file:
        builtins.PROBES = mmap.mmap(file.fileno(), 0)

    paths = filter(None, [str(CHILDREN), os.environ.get("PYTHONPATH")])
    variables = {"MUTANT_FOLDER": str(folder), "MUTANT_PYTHON": sys.version, "PYTHONPATH": os.pathsep.join(paths)}
    copies = [
        getattr(sys.modules[module], name) for module, name in ENVIRONMENT_COPIES.items() if module in sys.modules
    ]
    for environment in (os.environ, *copies):
        environment.update(variables)
    return builtins.PROBES
