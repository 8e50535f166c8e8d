"""The parts of Produce and Fetch.

- Produce: ``produce_fast_path`` skips decoding, ``produce_responses`` fills in errors, and ``dropped_records`` reports
  refusals with acks=0. (Duplicate batches are detected in ``segments/log/producers.py``.)
- Fetch: a ``subscription`` knows which of a consumer's partitions have changed, and ``fetch_sessions`` keeps it between
  requests. ``fetch_reads`` reads those partitions, and ``fetch_responses`` builds the response. ``fetch_progress``
  detects stuck consumers, and ``fetch_errors`` delays repeated errors. ``rack_reads`` chooses the node for a consumer
  that names its rack, and ``referral_backoff`` keeps it from bouncing between nodes. ``fetches`` holds the node's
  sessions, and its waiting and failed fetches.
"""
