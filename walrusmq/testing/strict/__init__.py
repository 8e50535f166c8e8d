"""Where a test broker is quicker or kinder than Kafka. A *strict* broker isn't, and any other one *remarks* on it.

What Kafka does at times, a strict broker does after each change, and for every request that could see it. A delay has a
fixed length, so a client on a busy machine may come too late to meet it. The broker does nothing that Kafka can't.

- ``delays`` names each difference, and has its remedy.
- ``strictness`` turns those names into settings and watchers of requests. The kit's own calls are exempt.
- ``limits`` refuses what Kafka refuses, or remarks on it.
- ``late_metadata`` shows changes of topics late, with the responses of ``earlier_topics``.
- ``late_assignments`` gives a share group's members work late.
- ``late_writes`` holds back the markers of transactions, and the replication of records with ``acks=1``.
- ``late_segments`` begins a new segment only for a record that doesn't belong into the old one.
- ``notes`` carries what they have done to the test's process, and ``report`` puts it into pytest's report.
"""
