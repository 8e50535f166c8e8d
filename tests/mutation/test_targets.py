"""CI runs no mutants, so this notices when a rename breaks a group."""

from mutation.targets import GROUPS, TESTS, functions_in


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
