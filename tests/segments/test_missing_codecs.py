"""The advice to install a codec is repeated, but rarely."""

from walrusmq.protocol.records.compression import Codec, CodecMissing
from walrusmq.runtime.timing import clocks
from walrusmq.segments import missing_codecs
from walrusmq.segments.missing_codecs import REPEAT_AFTER_S, warn_of


def test_each_warning_has_its_own_quiet_time(monkeypatch, caplog):
    monkeypatch.setattr(missing_codecs, "_quiet_until_s", {})
    monkeypatch.setattr(clocks, "steady_s", lambda: now_s)

    for now_s, expected in (0, 3), (REPEAT_AFTER_S - 1, 0), (REPEAT_AFTER_S, 3):
        caplog.clear()
        for codec, consequence in [(Codec.LZ4, "refused"), (Codec.ZSTD, "refused"), (Codec.LZ4, "skipped")] * 2:
            warn_of(CodecMissing(codec), consequence)
        assert len(caplog.records) == expected, now_s
