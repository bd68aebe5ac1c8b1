"""A command line that succeeds for each subcommand, and the flags that need special care.

The flags themselves come from the release. variables.py defines the $VARIABLES."""

DOCKER = {"run": "image", "ps": "", "exec": "web -- true", "images": "", "pull": "image",
          "events": "", **dict.fromkeys(
              "logs start stop restart kill pause unpause rm inspect stats".split(), "web")}
NODE_FLAGS = "--dir $CA --secret-file $CA/secret --yes"
NEW_NODE = f"127.0.0.1:$PORT3:$PORT4:$PORT5 {NODE_FLAGS}"
LOCAL_UP = "--dir! $DIR/local --nodes 1 --agents 1 --base-port! $PORT --timeout $LOCAL_TIMEOUT"
BENCH = "--count! 3 --duration! 1h --warmup! 0"

# The words after each subcommand of nodelink. Every flag is varied in the first form. The other
# forms get each flag's valid value. A flag that ends with ! keeps the command safe or finite, and
# is never varied.
CLIENT_FORMS: dict[str, str | tuple[str, ...]] = {
    "run": ("a1 -- true", "a1,a2 --dry-run! -- true", "a1* -- 'echo out'",
            "--retry-failed! $FAILED_RUN --dry-run!"),
    "run list": "", "run show": "$RUN", "run follow": "$RUN", "run pause": "$RUNNING_RUN",
    "run resume": "$PAUSED_RUN", "run cancel": "$PAUSED_RUN",
    "task list": "", "task show": "$TASK", "task logs": ("$TASK", "$RUN"), "task rerun": "$TASK",
    "task cancel": ("--agent $BUSY_AGENT", "$OPEN_TASK"),
    "failures": "",
    "schedule add": ("new a1 --every 1000d -- true", "new a1 --every 1000d --job! $JOB"),
    "schedule list": "", "schedule show": "$SCHEDULE", "schedule pause": "$SCHEDULE",
    "schedule resume": "$SCHEDULE", "schedule edit": "$SCHEDULE --set spec.cmd=false",
    "schedule run-now": "$SCHEDULE", "schedule logs": "$USED_SCHEDULE",
    "schedule remove": "$SCHEDULE", "schedule import": "$CRONTAB a1 --timezone UTC --system",
    "job set": ("new --on a1 -- true", "new --param who=world -- echo {who}",
                "new --step $OTHER_JOB"),
    "job edit": "$JOB --about edited", "job list": "",
    "job show": "$JOB", "job run": ("$JOB a1 who=you", "$JOB"), "job remove": "$JOB",
    "notify add": ("new --kind webhook --url-file $URL_FILE --key-file $KEY_FILE",
                   "new --job $OTHER_JOB --on a1"),
    "notify list": "", "notify show": "$TARGET", "notify test": "$TARGET --wait 1h",
    "notify history": "", "notify edit": "$TARGET --group-wait 1m", "notify retry": "$TARGET",
    "notify clear": "$TARGET", "notify remove": "$TARGET",
    "shell": "a1 --wait-for-agent 1h", "attach": "$SESSION", "session list": "",
    "session kill": "$OPEN_SESSION", "session recording": "$SESSION --wait-for-agent 1h",
    "cp": ("$FILE :$DIR/copy --label role=web", "$FILE a1:$DIR/copy", "a1:$FILE $DIR/copy"),
    "ssh": "a1 true", "forward": "a1 --stdio! $HTTP_ADDRESS",
    # The agents have no Docker engine, so only the submission can succeed.
    **{f"docker {name}": f"a1 --detach {rest}" for name, rest in DOCKER.items()},
    "status": "--timeout 1m",
    "agent list": "", "agent show": "a1", "agent token create": "new",
    "agent token revoke": "$SPARE_AGENT", "agent join-token": "", "agent join-token list": "",
    "agent join-token revoke": "$JOIN_TOKEN", "agent delete": "$SPARE_AGENT",
    "agent accept": "a1 --machine 1", "agent label": "$SPARE_AGENT role=web",
    "agent pause": "a2", "agent resume": "a2", "agent upgrade": "$PACKAGE a1 --dry-run!",
    "group set": "new a1", "group edit": "$GROUP --on a2", "group list": "",
    "group show": "$GROUP", "group remove": "$GROUP",
    "node list": "", "node add": f"$ID={NEW_NODE}", "node remove": "$SPARE_NODE --yes",
    "node replace": f"$SPARE_NODE $ID={NEW_NODE}",
    "node move": f"$SPARE_NODE=127.0.0.1:$PORT:$PORT2:$PORT3 {NODE_FLAGS}",
    "node lead": "n1 --yes", "node log-level": "n1 info", "node upgrade-check": "",
    "cluster list": "", "cluster use": "$LOGIN",
    "cluster verify": "--addr! $THREE_NODES --timeout 1h",
    "cert init": "$DIR/new", "cert show": ("$CLUSTER/ca.pem", ""),
    "cert issue": "new 127.0.0.1 --ca $CA/ca.pem --ca-key $CA/ca.key",
    "cert renew": "--dir $CA --dry-run!", "cert rotate-ca": "--dir $CA --again --dry-run!",
    "apply": "--file $YAML", "backup": "$DIR/backup", "export": "",
    "login": "$NODE --invite $INVITATION", "logout": "--cluster! $LOGIN", "whoami": "",
    "user invite": "new --role viewer", "user add": "new --role viewer", "user list": "",
    "user remove": "$USER", "user show": "$USER", "user edit": "$USER --role viewer",
    "user link": "$USER --subject s --issuer https://127.0.0.1:$PORT",
    "user unlink": "$LINKED_USER",
    "role add": ("new --verb run", "new --verb forward"),
    "role list": "", "role remove": "$ROLE",
    "role map": "new --role viewer", "role unmap": "$MAPPING", "role mappings": "",
    "role show": "$ROLE", "role edit": ("$ROLE --verb run", "$ROLE --verb forward"),
    "role mapping show": "$MAPPING", "role mapping edit": "$MAPPING --role operator",
    "token create": "--user $USER", "token list": "", "token revoke": "$USER_TOKEN",
    "audit": "", "ui": "--print!", "can": "run a1",
    "secret rotate": "key $ENV_FILE --job $SECRET_JOB --yes",
    "hold list": "", "hold release": "",
    "unfinished list": "", "unfinished clear": "$UNFINISHED_HOST",
    "local up": f"{LOCAL_UP} --tls", "local add-node": "--dir $LOCAL", "local down": "--dir $LOCAL",
    "local remove-node": "n3 --dir $LOCAL_OF_THREE", "local status": "--dir $LOCAL",
    "local kill": "a1 --dir $LOCAL", "local pause": "a1 --dir $LOCAL",
    "local resume": "a1 --dir $LOCAL", "local start": "$STOPPED_AGENT --dir $LOCAL",
    "bench submit": BENCH, "bench task": f"{BENCH} --agent a1 -- true",
    "debug": "--output $DIR/report.tar.gz", "version": "", "ssh-config": "", "completion": "bash",
    "manual": "",
}
FORMS = {f"nodelink {name}": forms for name, forms in CLIENT_FORMS.items()} | {
    "nodelinkd init": "--name new --node n1=127.0.0.1:$PORT:$PORT2:$PORT3 --dir $DIR/new",
    "nodelinkd validate": "$NODE_CONFIG", "nodelinkd ready": "$NODE_CONFIG",
    "nodelinkd restore": "$BACKUP --config $NODE_CONFIG",
    "nodelinkd recover": "--config! $STOPPED_NODE --yes",
    "nodelinkd rejoin": "--config! $EMPTIED_NODE --yes",
    "nodelink-agent validate": "$AGENT_CONFIG", "nodelink-agent selftest": "$DIR/new",
}

MEASURES = "its result depends on the speed of the machine"
INSTALLS = "it manages a systemd service, and its directories default to /etc and /var"
ENDLESS = "it waits until it is interrupted"
# The subcommands and flags that have no cases, with the reason.
EXCLUDED = {
    "nodelink drill": MEASURES, "nodelink bench watch": MEASURES, "nodelink bench agents": MEASURES,
    "nodelinkd setup": INSTALLS, "nodelink-agent join": INSTALLS, "nodelink-agent leave": INSTALLS,
    "nodelink-agent renew": "it needs a host that has joined",
    "nodelink status --watch": ENDLESS, "nodelink forward --local": ENDLESS,
    "nodelink node add --wait": ENDLESS, "nodelink node replace --wait": ENDLESS,
    "nodelink node move --wait": ENDLESS,
}

# Exit code 1 is an answer of these subcommands, and the right one for a cluster of one node.
ANSWER_NO = {"nodelink node upgrade-check"}
# These give up on a node that stalls for a second or two, and then exit with this code. They are
# repeated until the node answers. If it never does, the case has no result, which is an error.
NO_ANSWER = {"nodelink status": 3, "nodelink node upgrade-check": 3, "nodelink version": 1,
             "nodelinkd ready": 1}
# These get every value of the global flags. Other subcommands get only --output and --strict.
GLOBAL_FLAG_COMMANDS = {"nodelink whoami", "nodelink run", "nodelink job set"}
WITHOUT_JSON = {"nodelink ssh"}  # its -o is that of OpenSSH
STDIN = {"nodelink shell": "exit\n"}
# These only store their flags. Elsewhere, a duration of 0 would race with the command.
STORING = {f"nodelink {kind} {verb}" for kind in ("job", "schedule", "notify")
           for verb in ("set", "add", "edit")}
# The numbers of these subcommands count processes or connections, so they must stay small.
SMALL_NUMBERS = {"nodelink local up", "nodelink bench submit", "nodelink bench task"}
# With these flags, a run would wait for a reboot or open a session of the real user.
DRY_RUN_ONLY = {"reboot", "reboot-if", "login"}
# These directories are never empty, because a program that appends /FILE would then write into /.
NEVER_EMPTY = {"dir", "output-dir"}
# The last words of the subcommands that change nothing, but show the results of earlier work.
READING = {"list", "show", "history", "mappings", "failures", "logs", "follow", "audit", "status",
           "export"}

# A flag replaces the flags of the form that are in the same group.
ALTERNATIVES = [{"every", "cron", "at", "when"}, {"system", "as"}, {"agent", "agents"},
                {"output", "quiet", "gather", "diff"}, {"on", "all-hosts"},
                {"invite", "ca-sha256", "ca-file", "browser", "device", "jwt-file"}]
# These replace the argument that selects hosts.
SELECTING = {"all", "agent", "retry-failed"}
# The flags that are accepted only together with another one. Each is also tried alone.
NEEDS = {
    "retry-on": "attempts", "retry-delay": "attempts", "retry-delay-max": "attempts",
    "pause": "batch", "check": "batch", "check-on": "check", "check-timeout": "check",
    "before": "hooks-on", "after": "hooks-on", "hooks-on": "before", "hook-timeout": "before",
    "verify-timeout": "verify", "reboot-timeout": "reboot", "wait-for-lock": "lock",
    "notify-stuck": "notify", "notify-output": "notify", "notify-no-recovery": "notify",
    "notify-after": "notify", "notify-once": "notify", "timezone": "cron", "escape": "tty",
    "record": "tty", "keep": "tty", "cert": "key", "key": "cert", "ca": "ca-key", "ca-key": "ca",
}
