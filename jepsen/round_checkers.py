"""Checks the observations of each fault round (fault_rounds.py), as checkers.py does for a whole
run. Any effect that the fault does not explain is a defect. Pure."""

import collections

from harness import TERMINAL
from history import INVOKE, OK
from verdicts import verdict

SETTLE_S = 5  # time after a fault starts until `nodelink status` must report it
LINK_SETTLE_S = 8  # the same for a broken link, which counts only after 5 s of silence
IDLE_S = 16  # time for an agent to replace a silently dead connection: three pings and a connect
BACK_S = 75  # guarantee P9 (agents reconnect): 60 s of backoff plus the time to connect
S = 1e9


def longest(run, times, begin, end):
    """Returns the longest gap between `times` and its start relative to `begin`, both in seconds.
    Periods in which the test harness itself was stalled do not count."""
    points = [begin, *sorted(t for t in times if begin < t < end), end]
    gaps = [(b - a - stood_still(run, a, b), a) for a, b in zip(points, points[1:])]
    return max(gaps)[0] / S, (max(gaps)[1] - begin) / S


def stood_still(run, begin, end):
    return sum(max(0, min(end, b) - max(begin, a)) for a, b in run.standstills)


def check_serving(run):
    """Guarantee P10 (losing a minority pauses writes for at most one election): every node that the
    fault does not affect must keep acknowledging writes."""
    problems, worst = [], 0.0
    acks = collections.defaultdict(list)
    for op in run.ops:
        if op.f == "submit" and op.type == OK:
            acks[op.value["node"]].append(op.time)
            acks[None].append(op.time)
    nodes = sorted({op.value["node"] for op in run.ops if op.f == "submit"})
    for i, r in enumerate(run.rounds, 1):
        for node in [None, *(n for n in nodes if n not in r.cut_off)]:
            gap, at = longest(run, acks[node], r.begin, r.end)
            worst = max(worst, gap if node is None else 0)
            if gap > r.stall_s:
                where = f"through {node}, which was not cut off" if node else "at all"
                problems.append(
                    f"round {i}, {r.fault} {r.victim}: no write {where} for {gap:.1f} s, "
                    f"{(r.begin - r.hit) / S + at:+.1f} s from the fault; {r.stall_s} are allowed"
                )
    return verdict(problems, longest_gap_s=round(worst, 2))


def check_idle(run):
    """Guarantees P9 (agents reconnect) and P10 (the remaining nodes keep serving): unaffected
    agents must keep starting tasks, and affected agents must resume soon."""
    problems, worst = [], 0.0
    agent = {op.value["task"]: op.value["agent"] for op in run.ops if "agent" in op.value}
    starts = collections.defaultdict(list)
    for line in run.journal:
        if line.kind == "start" and line.task in agent:
            starts[agent[line.task]].append(line.time)
    for i, r in enumerate(run.rounds, 1):
        for name in sorted(set(agent.values())):
            gap, at = longest(run, starts[name], r.begin, r.end)
            away = name in r.away
            worst = max(worst, gap)
            allowed = (r.healed - r.hit) / S + BACK_S if away else IDLE_S
            if gap > allowed:
                problems.append(
                    f"round {i}, {r.fault} {r.victim}: {name} started nothing for {gap:.1f} s, "
                    f"{(r.begin - r.hit) / S + at:+.1f} s from the fault; {allowed:.0f} are allowed"
                )
    return verdict(problems, longest_idle_s=round(worst, 2), unusable_s=measure_hosts(run))


def longest_wait(run, submits, starts, end):
    """Returns the longest time in seconds from one of an agent's submissions until the agent
    started that task or a later one. `submits` is {task: time}, in order."""
    usable, worst = end, 0
    for task, at in reversed(submits.items()):
        usable = min(usable, starts.get(task, end))
        worst = max(worst, usable - at - stood_still(run, at, usable))
    return worst / S


def measure_hosts(run):
    """Returns the longest time in seconds for which a host could not run a new command. Unlike the
    gaps of check_idle, it does not count the time in which nobody asked for one."""
    starts = {line.task: line.time for line in run.journal if line.kind == "start"}
    submits: dict[str, dict[str, int]] = collections.defaultdict(dict)
    calls = [op for op in run.ops if op.f == "submit" and "agent" in op.value]
    acknowledged = {op.value["task"] for op in calls if op.type == OK}
    for op in calls:
        if op.type == INVOKE and op.value["task"] in acknowledged:
            submits[op.value["agent"]].setdefault(op.value["task"], op.time)
    end = max((x.time for x in [*run.ops, *run.journal]), default=0)
    waits = [longest_wait(run, tasks, starts, end) for tasks in submits.values()]
    return round(max(waits), 2) if waits else None


def check_streams(run):
    """Live output from each agent must keep arriving, whichever node its reader tried first. The
    pause is measured in every round, and limited where the fault declares a limit."""
    problems, unknowns, pauses = [], [], []
    for i, r in enumerate(run.rounds, 1):
        if r.stream_s is not None and not r.streams:
            unknowns.append(f"round {i}, {r.fault} {r.victim}: nobody read live output")
        for agent, by_node in r.streams.items():
            for node, times in by_node.items():
                gap, at = longest(run, times, r.begin, r.end)
                pauses.append(round(gap, 2))
                if r.stream_s is not None and gap > r.stream_s:
                    problems.append(
                        f"round {i}, {r.fault} {r.victim}: no output of {agent} through {node} "
                        f"for {gap:.1f} s, {(r.begin - r.hit) / S + at:+.1f} s from the fault; "
                        f"{r.stream_s} are allowed"
                    )
    return verdict(problems, unknowns, longest_pause_s=max(pauses, default=None))


def check_moves(run):
    """A fault that limits the moves of agents must cause no more of them, and no lost agent."""
    problems = []
    for i, r in enumerate(run.rounds, 1):
        if r.moves_max is None:
            continue
        where = f"round {i}, {r.fault} {r.victim}"
        for agent, moves in sorted(r.moves.items()):
            if moves > r.moves_max:
                problems.append(f"{where}: {agent} moved {moves} times; the limit is {r.moves_max}")
        lost = [s for s in run.statuses if s.lost > 0 and r.begin < s.end and s.begin < r.end]
        if lost:
            problems.append(f"{where}: an agent was lost: {lost[0].brief}")
    most = max((moves for r in run.rounds for moves in r.moves.values()), default=None)
    return verdict(problems, most_moves=most)


def check_old_nodes(run):
    """An agent of a recovered cluster must run no command from the nodes that were given up, and
    `nodelink status` must report them."""
    problems = []
    for i, r in enumerate(run.rounds, 1):
        where = f"round {i}, {r.fault} {r.victim}"
        if r.misled:
            problems.append(f"{where}: {', '.join(r.misled)} ran commands of the old nodes")
        if r.unreported:
            problems.append(f"{where}: status does not report the old nodes")
    return verdict(problems)


def check_back(run):
    """Guarantee P9 (agents reconnect within a bounded time): after each fault, all agents must be
    connected and the cluster healthy within BACK_S."""
    problems = []
    for i, r in enumerate(run.rounds, 1):
        for what, seconds in (("all agents", r.agents_back_s), ("healthy", r.healthy_s)):
            if seconds is None or seconds > BACK_S:
                said = next((s.brief for s in run.statuses if s.end > r.end - 3 * S), "")
                problems.append(
                    f"round {i}, {r.fault} {r.victim}: not {what} within {BACK_S} s: {said}"
                )
    # A run without rounds heals all faults together at its end, so use that recovery time.
    backs = [r.agents_back_s for r in run.rounds] or [run.recovered_s]
    return verdict(
        problems,
        rounds=len(run.rounds),
        agents_back_s=None if None in backs else round(max(backs, default=0), 1),
    )


def check_elections(run):
    """Guarantee P10 (writes pause for at most one election): connection resets must cause no more
    elections than the fault allows. One extra election is allowed for each stall of the test
    machine."""
    problems = []
    for i, r in enumerate(run.rounds, 1):
        standstills = sum(a < r.end and b > r.begin for a, b in run.standstills)
        if r.elections_max is not None and r.elections > r.elections_max + standstills:
            problems.append(
                f"round {i}, {r.fault} {r.victim}: {r.elections} elections; "
                f"{r.elections_max} are allowed"
            )
    return verdict(problems, elections=sum(r.elections for r in run.rounds))


def check_status(run):
    """Checks that `nodelink status` reports the cluster's real condition during each round."""
    problems, judged = [], 0
    for i, r in enumerate(run.rounds, 1):
        if r.health is None and r.tolerates is None:
            continue
        for s in run.statuses:
            if not (r.hit + SETTLE_S * S < s.begin and s.end < r.healed):
                continue
            judged += 1
            where = f"round {i}, {r.fault} {r.victim}"
            when = f"{(s.begin - r.hit) / S:.1f} s after the fault began: {s.brief}"
            if r.health not in (None, s.health):
                problems.append(f"{where}: {s.health}, not {r.health}, {when}")
            if r.tolerates not in (None, s.tolerates) and s.begin > r.hit + LINK_SETTLE_S * S:
                problems.append(f"{where}: tolerates {s.tolerates}, not {r.tolerates}, {when}")
    return verdict(problems, answers=judged)


def check_events(run):
    """Checks the event stream, which the reader resumes by cursor. It must report the end of each
    acknowledged task once, and no event twice or out of order."""
    if run.events is None:  # this run did not read the event stream
        return verdict([])
    problems = [f"a gap was told: {e.cursor}" for e in run.events if e.event == "gap"]
    order = [tuple(int(x) for x in e.cursor.split("-")) for e in run.events if e.cursor]
    for a, b in zip(order, order[1:]):
        if b <= a:
            problems.append(f"{b} after {a}")
    ends = collections.Counter(
        e.task for e in run.events if e.event == "task" and e.state in TERMINAL
    )
    for task in {op.value["task"] for op in run.ops if op.f == "submit" and op.type == OK}:
        if ends[task] != 1:
            problems.append(f"{task}: its end was told {ends[task]} times")
    return verdict(problems, events=len(run.events), ends=sum(ends.values()))


CHECKERS = {
    "serving": check_serving,
    "idle": check_idle,
    "streams": check_streams,
    "moves": check_moves,
    "old-nodes": check_old_nodes,
    "back": check_back,
    "elections": check_elections,
    "status": check_status,
    "events": check_events,
}
