"""Lists the mistakes that can be made in a function, and draws samples of them."""

import importlib
from random import Random
from types import FunctionType
from typing import NamedTuple

import libcst
from changes import source_of
from libcst.metadata import MetadataWrapper, PositionProvider
from mutmut.mutation.mutators import mutation_operators
from omissions import OMISSIONS
from targets import functions_in, source_modules

#: The other kinds change texts, or put None where it fails at once.
KINDS = {"number", "name", "assignment.augmented", "operator.unary", "keyword", "operator", "if_expression", "omission"}
#: A sample is drawn from this many times as many functions. Parsing all of them would take minutes.
POOL_FACTOR = 5


class Mutant(NamedTuple):
    function: FunctionType
    source: str
    line: int
    """Where the changed statement begins, counted from the function's first line."""
    description: str

    @property
    def folder(self):
        return "/".join(self.function.__module__.split(".")[1:-1][:2]) or "."


def nodes_in(node, statement):
    """Each node with its statement, except in what only reports."""
    if isinstance(node, libcst.Raise | libcst.Assert | libcst.Annotation | libcst.FormattedString):
        return
    statement = node if isinstance(node, libcst.BaseStatement) else statement
    yield node, statement
    for child in node.children:
        yield from nodes_in(child, statement)


def mutants_of(function):
    wrapper = MetadataWrapper(libcst.parse_module(source_of(function)))
    module, places = wrapper.module, wrapper.resolve(PositionProvider)
    name = f"{function.__module__.removeprefix('walrusmq.')}:{function.__qualname__}"

    for node, statement in nodes_in(module.body[0].body, module.body[0].body):
        for node_type, kind, operator in (*mutation_operators, *OMISSIONS):
            for changed in operator(node) if kind in KINDS and isinstance(node, node_type) else ():
                start = places[node].start
                shown = (node.test, changed.test) if isinstance(node, libcst.If) else (node, changed)
                old, new = (" ".join(module.code_for_node(each).split()) for each in shown)
                yield Mutant(
                    function,
                    module.deep_replace(node, changed).code,
                    places[statement].start.line,
                    f"{name}+{start.line - 1}:{start.column} {kind}: {old} -> {new}",
                )


def sample_of_group(code, count):
    """A group always gets the same sample."""
    functions = [each for module, names in code.items() for each in functions_in(module, names)]
    mutants = [each for function in functions for each in mutants_of(function)]
    return [mutants[at] for at in sorted(Random(1).sample(range(len(mutants)), min(count, len(mutants))))]


def sample_of_source(prefixes, count, seed):
    """Each mutant in the modules with these prefixes has about the same chance."""
    functions = []
    for name in source_modules(prefixes):
        try:
            importlib.import_module(f"walrusmq.{name}")
        except ImportError as error:
            print(f"left out: {name}: {error}")
        else:
            functions += functions_in(name, "all")

    chance = Random(seed)
    pool = chance.sample(list(dict.fromkeys(functions)), min(POOL_FACTOR * count, len(set(functions))))
    mutants = [each for function in pool for each in mutants_of(function)]
    return sorted(chance.sample(mutants, min(count, len(mutants))), key=lambda mutant: mutant.description)
