"""Users of a cluster, each with a role and a token."""

from harness import stubs

ALL = "view,output,run,cancel,shell,put,get,docker"
USERS = {"viewer": "viewer", "operator": "web-ops", "admin": "admin"}


class People:
    """The users of a test cluster. The cluster assigns the label role=web to agent a1, whereas
    agent a2 only declares that label itself."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.do("agent", "label", "a1", "role=web")
        self.do("role", "add", "web-ops", "--verb", ALL, "--label", "role=web")
        self.tokens = {name: self.user(name, role) for name, role in USERS.items()}
        self.tokens["none"] = ""
        self.tokens["wrong"] = "nlu_" + "a" * 26 + "_" + "b" * 26
        self.tokens["forged"] = self.tokens["admin"][:-1] + "-"
        self.tokens["expired"] = self.token("admin", "--expires", "1ms")
        self.tokens["revoked"] = self.token("admin")
        self.do("token", "revoke", self.tokens["revoked"].split("_")[1])
        make = stubs()["control"].CreateAgentTokenRequest(agent_id="spare")
        self.tokens["agent's"] = cluster.control("n1").CreateAgentToken(make).token
        self.tasks = {a: cluster.submit(a, "echo hello") for a in ("a1", "a2")}
        for task in self.tasks.values():
            cluster.wait_task(task)

    def do(self, *args):
        done = self.cluster.nl(*args)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def token(self, user, *more):
        return self.do("token", "create", "--user", user, *more)

    def user(self, name, role):
        self.do("user", "set", name, "--role", role)
        return self.token(name)

    def nl(self, user, *args, **kw):
        return self.cluster.nl(*args, env={"NODELINK_TOKEN": self.tokens[user]}, **kw)
