"""``walrusmq node recover``: the last resort after a cluster has lost its majority for good."""

import os
from collections.abc import Collection, Sequence

import click

from walrusmq.broker.cluster.lost_majority import UNUSABLE, Loss, StoppedMember
from walrusmq.broker.settings.node_settings import load_for_tool
from walrusmq.broker.settings.sources import SettingError
from walrusmq.cli.parsing.commands import Failed, confirm, show_result
from walrusmq.runtime.text.plurals import counted

MAX_TOPICS_SHOWN = 10
KEEPS = ", and its partitions keep their offsets. If it has already run on this folder, a gap from that start stays."
JUMPS = (
    ". But partitions that depend on it will continue after a gap in their offsets, because this isn't a whole copy "
    "of a node that had stopped cleanly. To avoid that, start and stop the node on its old folder, and copy all of it."
)


def recover(
    data_dir: str | None,
    config: str | None,
    lost: Sequence[int] | None,
    *,
    is_moved: bool,
    is_sure: bool,
    as_json: bool,
) -> int:
    """Show the node's log position. With ``lost``, ask for confirmation and drop those nodes."""
    if is_moved and lost is not None:
        raise click.UsageError("give either --lost or --moved")

    try:
        given = {} if data_dir is None else {"data.dir": data_dir}
        member = StoppedMember(load_for_tool(given, os.environ, config).data_dir)
        try:
            if is_moved:
                keeps_offsets = member.confirm_move()
                told = f"Node {member.node_id} will vote as soon as it starts{KEEPS if keeps_offsets else JUMPS}"
                show_result(as_json, {"node_id": member.node_id, "moved": True, "keeps_offsets": keeps_offsets}, told)
                return 0
            return _recover(member, lost, is_sure, as_json)
        finally:
            member.close()
    except (SettingError, *UNUSABLE) as error:
        raise Failed(str(error)) from error


def _recover(member: StoppedMember, lost: Sequence[int] | None, is_sure: bool, as_json: bool) -> int:
    voters = _join_ids(member.members.voters) or "itself"
    learners = _join_ids(member.members.learners) or "none"
    click.echo(
        f"Node {member.node_id} of cluster {member.cluster_id}. Voters: {voters}; learners: {learners}.\n"
        f"Its metadata goes up to term {member.last_term}, entry {member.last_index}.",
        err=as_json,
    )

    result = {
        "node_id": member.node_id,
        "cluster_id": member.cluster_id,
        "voters": sorted(member.members.voters),
        "learners": sorted(member.members.learners),
        "term": member.last_term,
        "entry": member.last_index,
        "recovered": lost is not None,
    }
    if lost is None:
        others = ",".join(map(str, sorted({*member.members.voters, *member.members.learners} - {member.node_id})))
        advice = f"To continue without nodes that are permanently lost, name them: --lost {others}"
        show_result(as_json, result, advice if others else "It is the cluster's only node, so it needs no recovery.")
        return 0

    loss = member.without(lost)
    click.echo(_warnings(member, loss), err=as_json)
    if not is_sure:
        confirm(f"Recover node {member.node_id} without {_join_ids(loss.lost)}?")

    member.recover(loss)
    show_result(as_json, result, f"Node {member.node_id} is now the only voter. Start it with `walrusmq serve`.")
    return 0


def _warnings(member: StoppedMember, loss: Loss) -> str:
    lines = [
        "",
        "This is the last resort, for nodes that are lost for good. It can't be undone: copy the data folder first.",
        "",
        f"- Never start the lost nodes ({_join_ids(loss.lost)}) with their data folders again. If enough of them run,",
        "  they form a second cluster, and clients write to both.",
        "- Changes that never reached this node are lost: new topics, settings, deletions.",
        "  Run this command on each node that is left, without --lost. Recover the one with the highest term; if terms",
        "  are the same, the one with the highest entry.",
    ]

    if loss.kept:
        lines.append(f"- The other remaining nodes ({_join_ids(loss.kept)}) rejoin by themselves. Don't recover them.")

    if loss.stranded:
        topics = [f"{name} ({partitions})" for name, partitions in sorted(loss.stranded.items())]
        total = loss.stranded.total()
        more = f" and {len(topics) - MAX_TOPICS_SHOWN} more topics" if len(topics) > MAX_TOPICS_SHOWN else ""
        lines += [
            f"- {counted(total, 'partition')} will lose records that only the lost nodes had. Consumers skip the gap:",
            f"  {', '.join(topics[:MAX_TOPICS_SHOWN])}{more}.",
        ]

    lines += [f"- Settings: {effect.what}: {effect.advice}." for effect in loss.setting_effects]
    return "\n".join([*lines, ""])


def _join_ids(node_ids: Collection[int]) -> str:
    return ", ".join(map(str, sorted(node_ids)))
