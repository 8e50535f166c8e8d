from support.releases.new_branches import added_lines, gaps_in


def test_only_the_gaps_in_new_lines_are_listed_and_each_only_once():
    added = added_lines("+++ b/a.py\n@@ -1 +1 @@\n@@ -3,2 +2,0 @@\n@@ -9,0 +7,4 @@ def f():\n")
    report = {"missing_lines": [3, 8, 9], "missing_branches": [[1, 4], [2, 3], [7, 8], [8, 9], [10, -6]]}

    assert added == {"a.py": {1, 7, 8, 9, 10}}
    assert dict(gaps_in(report, added["a.py"])) == {
        1: "never goes to line 4",
        8: "never runs",
        10: "never ends its function",
    }
