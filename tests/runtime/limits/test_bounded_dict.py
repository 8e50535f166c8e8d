from walrusmq.runtime.limits.bounded_dict import BoundedDict


def test_the_entry_that_was_set_or_used_longest_ago_goes_first():
    evicted = []
    entries = BoundedDict(3, on_evicted=evicted.append)
    entries.update(a=1, b=2, c=3)

    entries["a"] = 4
    assert (entries.use("b"), entries.get("c"), entries.use("x")) == (2, 3, None)
    entries.update(d=5, e=6)

    assert (evicted, list(entries)) == ([3, 4], ["b", "d", "e"])


def test_the_sizes_stay_within_the_limit_unless_one_entry_exceeds_it(chance):
    entries = BoundedDict(20, size_of=len)
    for _ in range(1000):
        entries.pop(chance.randrange(20), None)
        key = chance.randrange(10)
        entries[key] = "x" * chance.choice((0, 1, 3, 8, 30))

        assert entries.size == sum(map(len, entries.values()))
        assert key in entries
        assert entries.size <= 20 or len(entries) == 1
