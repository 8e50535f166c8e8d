"""CI runs no mutants, so this notices when a rename breaks a group."""

from mutation.changes import compiled, source_of
from mutation.targets import GROUPS, TESTS, functions_in, source_modules


def test_each_target_names_code_that_exists():
    for group in GROUPS.values():
        for module, names in group["code"].items():
            assert list(functions_in(module, names)), module


def test_each_target_names_tests_that_exist():
    for group in GROUPS.values():
        for test in group["tests"]:
            path, _, name = test.partition("::")
            assert (TESTS / path).exists(), test
            assert not name or f"def {name}(" in (TESTS / path).read_text("utf-8"), test


def test_each_function_of_a_package_compiles_from_its_source():
    functions = [
        each for module in source_modules(["client.share", "_pickling"]) for each in functions_in(module, "all")
    ]
    assert len(functions) > 100
    for function in functions:
        code, old = compiled(function, source_of(function)), function.__code__
        assert (code.co_name, code.co_varnames, code.co_freevars) == (old.co_name, old.co_varnames, old.co_freevars)
