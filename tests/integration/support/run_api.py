"""Reads and retries runs over HTTP."""

from harness import stubs, wait_for


def ok(cluster, *args, **options):
    done = cluster.nl(*args, **options)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def results(api, run):
    def finished():
        reply = api.get(f"/v1/runs/{run}/results").json()
        return reply["finished_ms"] and reply

    return wait_for(f"the end of run {run}", finished)


def retry(api, run, query=""):
    return api.ask("POST", f"/v1/runs/{run['id']}/retry?{query}")


def stored_plan(cluster, run):
    plan = cluster.control("n1").GetRun(stubs()["control"].GetRunRequest(run_id=run)).run.plan
    for spec in ("spec", "check", "verify"):
        if plan.HasField(spec):
            getattr(plan, spec).ClearField("traceparent")
    return plan
