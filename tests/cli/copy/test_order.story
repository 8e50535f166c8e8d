# In which portions and in which order `walrusmq copy` writes records and schemas.
>>> from walrusmq.cli.copy import kept_offsets, schemas
>>> from walrusmq.cli.copy.schemas import Entry, Place
>>> from walrusmq.client.encoding import NO_HEADERS, size_of
>>> def entry(schema_id, *references, is_deleted=False):
...     return Entry(schema_id, None, {"references": [dict(subject=name, version=1) for name in references]}, is_deleted)

## A batch is as full as its limits allow, and a record that is too large goes alone
>>> small = (0, None, b"v", NO_HEADERS); large = (0, None, bytes(1000), NO_HEADERS)
>>> records = {9: small, 0: large, 2: small, 3: small, 5: small, 6: small}
>>> tuple(kept_offsets._batches_of(records, 2 * size_of(small)))
| ([0], [2, 3], [5, 6], [9])
>>> limit("copy.partitions.MAX_BATCH_RECORDS", 4); tuple(kept_offsets._batches_of(records, 10_000))
| ([0, 2, 3, 5], [6, 9])

## A schema follows its earlier versions, and what it refers to in its own context
>>> def order(listing): return ", ".join(f"{name}/{version}" for name, version in schemas._in_order(listing))
>>> order({Place("a", 2): entry(1), Place("a", 1): entry(2, "b", "gone"), Place("b", 1): entry(3)})
| b/1, a/1, a/2
>>> order({Place(":.c:a", 1): entry(1, "b"), Place(":.c:b", 1): entry(2, ":.:z"), Place("z", 1): entry(3)})
| z/1, :.c:b/1, :.c:a/1
>>> order({Place("a", 1): entry(1, "b"), Place("b", 1): entry(2, "a")})
| raises Failed: version 1 of a on the source refers to itself, through other schemas

## A deleted version isn't missing if its subject has the same schema again
>>> theirs = {Place("a", 1): entry(1, is_deleted=True), Place("a", 2): entry(1), Place("a", 3): entry(1), Place("b", 1): entry(1, is_deleted=True)}
>>> schemas._find_missing_versions(list(theirs), theirs, {Place("a", 2): entry(1)})
| version 3 of a
| version 1 of b
