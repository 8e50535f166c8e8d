"""Record batches: the 61-byte header, the records after it, their compression and their checksum."""
