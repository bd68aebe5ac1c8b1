"""Work that a restore put on hold, and the health of schedules, over HTTP."""

from backups import backup, restore, set_aside
from harness import DISTANT_CRON, Cluster, wait_for
from http_client import Api


def test_held_work_is_listed_and_released(tmp_path):
    with Cluster(nodes=1, agents=1) as cluster:
        api = Api(cluster, "n1")
        body = {"cron": DISTANT_CRON, "selection": "a1", "spec": {"cmd": "echo yearly"}}
        assert api.ask("PUT", "/v1/schedules/yearly", body).status == 200
        assert cluster.nl("user", "add", "olga", "--role", "operator").returncode == 0
        token = cluster.nl("token", "create", "--user", "olga").stdout.strip()
        operator = Api(cluster, "n1", token)
        assert api.get("/v1/hold").json()["held"] == []

        file = backup(cluster, tmp_path / "backup")
        cluster.kill("n1")
        set_aside(cluster, "n1")
        restore(cluster, "n1", file)
        cluster.start("n1")
        wait_for("the node answers", lambda: cluster.nl("schedule", "list").returncode == 0)
        assert api.get("/v1/hold").json()["count"] == 1
        work = {"kind": "schedule", "id": "yearly", "agents": "a1", "cmd": "echo yearly"}
        assert api.get("/v1/hold").json()["held"] == [work]
        assert api.get("/v1/cluster").json()["held"] == 1
        assert api.get("/v1/schedules/yearly").json()["health"]["state"] == "held"

        assert operator.get("/v1/hold").status == 403
        assert operator.ask("POST", "/v1/hold/release").status == 403
        assert api.ask("POST", "/v1/hold/release?only=yearly").status == 400
        assert api.ask("POST", "/v1/hold/release").json()["released"] == 1
        assert api.ask("POST", "/v1/hold/release").json()["released"] == 0
        assert api.get("/v1/cluster").json()["held"] == 0
        assert api.get("/v1/schedules/yearly").json()["health"]["state"] == "new"


def test_a_failing_schedule_is_counted():
    with Cluster(nodes=1, agents=1) as cluster:
        api = Api(cluster, "n1")
        body = {"every_ms": 1000, "selection": "a1", "spec": {"cmd": "exit 3"}}
        assert api.ask("PUT", "/v1/schedules/broken", body).status == 200
        wait_for("it fails", lambda: api.get("/v1/cluster").json()["schedules_failing"] == 1)
        health = api.get("/v1/schedules/broken").json()["health"]
        assert (health["state"], health["last_result"]) == ("failing", "failed")
        assert health["consecutive_failures"] >= 1 and health["last_success_ms"] == 0
