"""Every list can be read in pages, and a request without pages still returns the whole list."""

import urllib.parse

import grpc
import pytest

from harness import Cluster, stubs, wait_for
from http_client import Api

NAMES = [f"n{i}" for i in range(5)]
LATER_MS = 4102444800000
SCHEDULE = {"selection": "a1", "spec": {"cmd": "true"}}


def put(api, path, body):
    reply = api.ask("PUT", path, body)
    assert reply.status == 200, reply.json()


@pytest.fixture(scope="module")
def filled():
    """Five objects of each kind. The order of the schedules' times differs from their names'."""
    with Cluster(nodes=1, agents=1) as cluster:
        api = cluster.api = Api(cluster, "n1", keep_alive=True)
        control, m = cluster.control("n1"), stubs()["control"]
        for i, name in enumerate(NAMES):
            put(api, f"/v1/groups/{name}", {"selection": "a1"})
            put(api, f"/v1/jobs/{name}", {"cmd": "true"})
            put(api, f"/v1/roles/{name}", {"verbs": ["view", "run"], "jobs": NAMES[1:4]})
            put(api, f"/v1/users/{name}", {"roles": [name]})
            put(api, f"/v1/mappings/team%2F{name}", {"roles": [name]})
            put(api, f"/v1/schedules/{name}", dict(SCHEDULE, at_ms=LATER_MS - i * 60000))
            put(api, f"/v1/notify-targets/{name}", {"kind": "slack", "url": "http://127.0.0.1:1/"})
            assert api.ask("POST", f"/v1/notify-targets/{name}/test").status == 200
            control.CreateJoinToken(m.CreateJoinTokenRequest())
            cluster.token = control.CreateUserToken(m.CreateUserTokenRequest(user=name)).token
        yield cluster


# ---- gRPC ---------------------------------------------------------------------


def read_pages(control, method, size, between=lambda: None):
    request = getattr(stubs()["control"], method + "Request")(page_size=size)
    while True:
        page = getattr(control, method)(request)
        yield page
        if not page.next_page_token:
            return
        request.page_token = page.next_page_token
        between()


def names_in(reply):
    """Returns the list and the first field, which is the name, of each record."""
    return [
        (field.name, record.ListFields()[0][1])
        for field, records in reply.ListFields() if field.label == field.LABEL_REPEATED
        for record in records
    ]


def test_every_list_method_has_pages():
    service = stubs()["control"].DESCRIPTOR.services_by_name["ControlService"]
    for method in service.methods:
        if method.name.startswith("List") and method.name != "ListChangeProblems":
            assert "page_token" in method.input_type.fields_by_name, method.name
            assert "next_page_token" in method.output_type.fields_by_name, method.name


@pytest.mark.parametrize("size", [1, 2, 5])
@pytest.mark.parametrize("method", [
    "ListJobs", "ListGroups", "ListSchedules", "ListAccess", "ListJoinTokens", "ListNotifyTargets",
    "ListNotifications"])
def test_pages_add_up_to_the_whole_list(filled, method, size):
    control = filled.control("n1")
    (whole,) = [names_in(page) for page in read_pages(control, method, 0)]
    pages = [names_in(page) for page in read_pages(control, method, size)]
    assert len(whole) >= len(NAMES)
    if method == "ListSchedules":
        assert [name for _, name in whole] == NAMES[::-1]
        whole.sort()
    assert pages == [whole[i:i + size] for i in range(0, len(whole), size)]


@pytest.mark.parametrize("size", [1, 3])
def test_pages_do_not_reveal_hidden_records(filled, size):
    put(filled.api, "/v1/roles/n4", {"verbs": ["run"], "jobs": NAMES[1:4]})
    control, channel = filled.stub("n1", filled.token)
    with channel:
        pages = list(read_pages(control, "ListJobs", size))
        assert [job.name for page in pages for job in page.jobs] == NAMES[1:4]
        assert len(pages) == 3 // size
        assert [names_in(page) for page in read_pages(control, "ListSchedules", size)] == [[]]


def test_a_schedule_whose_time_changes_is_listed_once(filled):
    def change(verb):
        for name in NAMES:
            assert filled.api.ask("POST", f"/v1/schedules/{name}/{verb}").status == 200

    change("pause")
    pages = read_pages(filled.control("n1"), "ListSchedules", 2, lambda: change("resume"))
    assert [record.name for page in pages for record in page.schedules] == NAMES


@pytest.mark.parametrize("token", ["x", "2/", "2/0/0", "2/0/0/", "2/x/0//a", "2/0/0//" + "a" * 600])
def test_a_malformed_token_is_refused(filled, token):
    with pytest.raises(grpc.RpcError) as error:
        filled.control("n1").ListJobs(stubs()["control"].ListJobsRequest(page_token=token))
    assert error.value.code() == grpc.StatusCode.INVALID_ARGUMENT


# ---- HTTP ---------------------------------------------------------------------


def get_pages(api, path, key, limit):
    token, pages = "", []
    while token or not pages:
        reply = api.get(f"{path}limit={limit}&page={urllib.parse.quote(token)}").json()
        pages.append([next(iter(record.values())) for record in reply[key]])
        token = reply["next_page"]
    return pages


@pytest.mark.parametrize("limit", [1, 2, 5])
@pytest.mark.parametrize("key", [
    "jobs", "groups", "schedules", "users", "roles", "mappings", "targets", "notifications"])
def test_http_pages_add_up_to_the_whole_list(filled, key, limit):
    path = "/v1/notify-targets?" if key == "targets" else f"/v1/{key}?"
    whole = [next(iter(record.values())) for record in filled.api.get(path).json()[key]]
    assert len(set(whole)) >= len(NAMES)
    if key == "schedules":
        assert whole == NAMES[::-1]
        whole.sort()
    expected = [whole[i:i + limit] for i in range(0, len(whole), limit)]
    assert get_pages(filled.api, path, key, limit) == expected


def test_agents_are_paged_in_natural_order(filled):
    names = ["web-1", "web-2", "web-9", "web-10", "web-11", "web-100"]
    for name in names:
        filled.control("n1").CreateAgentToken(
            stubs()["control"].CreateAgentTokenRequest(agent_id=name))
    path = "/v1/agents?search=web&"
    assert get_pages(filled.api, path, "agents", 4) == [sorted(names)[:4], sorted(names)[4:]]
    for limit in (1, 4):
        pages = get_pages(filled.api, path + "natural_order=true&", "agents", limit)
        assert pages == [names[i:i + limit] for i in range(0, len(names), limit)]


def test_a_list_that_exceeds_one_message():
    """Pages are limited in bytes, and the client and HTTP still get every record."""
    names = [f"s{i:03}" for i in range(130)]
    with Cluster(nodes=1, agents=1) as cluster:
        api = Api(cluster, "n1", keep_alive=True)
        for i, name in enumerate(names):
            spec = {"cmd": "true", "env": ["FILLER=" + "x" * 40000]}
            put(api, f"/v1/schedules/{name}", dict(SCHEDULE, spec=spec, at_ms=LATER_MS - i * 60000))
        pages = list(read_pages(cluster.control("n1"), "ListSchedules", 1000))
        assert len(pages) > 4 and all(page.ByteSize() < 1.1 * (1 << 20) for page in pages)
        assert [s["name"] for s in cluster.json("schedule", "list")] == names[::-1]
        assert [s["name"] for s in api.get("/v1/schedules").json()["schedules"]] == names[::-1]
        assert get_pages(api, "/v1/schedules?", "schedules", 120) == [names[:120], names[120:]]


def test_a_whole_list_counts_once_towards_the_rate_limit():
    with Cluster(nodes=1, agents=1, sets=["limit-reads=1"]) as cluster:
        api, control, m = Api(cluster, "n1"), cluster.control("n1"), stubs()["control"]
        groups = [{"name": f"g{i}", "selection": "a1"} for i in range(1000)]
        for start in range(0, len(groups), 100):
            batch = [m.SetGroupRequest(group=group) for group in groups[start:start + 100]]
            for call in [control.ask("SetGroup", request) for request in batch]:
                call.result()
        listed = wait_for("the whole list", lambda: api.get("/v1/groups").json().get("groups"),
                          every=1)
        assert len(listed) == len(groups)
