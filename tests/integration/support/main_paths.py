"""The main path of every subcommand, as shell commands for a cluster behind a proxy.

Each line of a scenario is `COMMAND` or `COMMAND => PATTERN`. The command must exit with 0, and its
output must match the pattern. `~ COMMAND` is repeated until that is so. `@ NAME ARGUMENT...` calls
a method of test_behind_proxy.Steps. The commands run in the cluster's directory, with the proxy's
address in $PROXY. $IDLE has the flags for a host that joins but runs no agent."""

# The subcommands that have no scenario, by the words that they start with.
EXEMPT = {
    "nodelink local": "manages processes on this machine",
    "nodelink cert init": "offline",
    "nodelink completion": "offline",
    "nodelink manual": "offline",
    "nodelink-agent selftest": "offline",
    "nodelink-agent validate": "offline",
    "nodelinkd": "runs on a node's host, inside the firewall",
}

SCENARIOS = {
    "runs": r"""
        nodelink run a1 --task-id t1 -- echo hello => ^hello$
        head -c 3000000 /dev/zero | nodelink run -i a2 -- cat | wc -c => ^3000000$
        nodelink task list => t1
        nodelink task show t1 => completed
        nodelink task logs t1 => ^hello$
        nodelink task rerun t1 => hello
        nodelink run a1 -d --task-id t2 -- sleep 600
        nodelink task cancel t2
        nodelink run a1,a2 -- 'echo on $NODELINK_AGENT_ID' => on a2
        nodelink run a1,a2 -d --batch 1 -- "until [ -e $PWD/go ]; do sleep .1; done; echo ok" >r1
        nodelink run pause $(<r1)
        nodelink run show $(<r1) => paused
        nodelink run resume $(<r1)
        touch go; nodelink run follow $(<r1) => a2.*ok
        nodelink run list => completed
        nodelink run a1,a2 -d --batch 1 -- sleep 600 >r2; nodelink run cancel $(<r2)
        nodelink run a1,a2 -d -- 'exit 7'
        ~ nodelink failures || [ $? = 1 ] => exit 7
        ~ nodelink hold list
        ~ nodelink hold release
        nodelink run a1,a2 -d --batch 1 --verify true -- 'exit 8'
        ~ nodelink unfinished list => a1
        nodelink unfinished clear a1 => a1
    """,
    "jobs": r"""
        nodelink job set greet --on a1 --param who=world -- echo hello {who}
        nodelink job edit greet --timeout 2h
        nodelink job list => greet
        nodelink job show greet => who=world
        nodelink job run greet a1 who=proxy => hello proxy
        nodelink export jobs >jobs.yaml; nodelink job remove greet
        nodelink apply -f jobs.yaml => greet
        echo old | nodelink schedule add s a1 --every 9h --secret k=- -- 'cat $NODELINK_SECRETS/k'
        nodelink schedule edit s --every 8h
        nodelink schedule pause s
        nodelink schedule list => paused
        nodelink schedule resume s
        echo rotated | nodelink secret rotate k - --schedule s --yes
        nodelink schedule run-now s
        ~ nodelink schedule logs s => rotated
        nodelink schedule show s => 8h
        nodelink schedule remove s
        echo '0 2 * * * true' | nodelink schedule import - a1 --as root --timezone UTC => 0 2
    """,
    "notifications": r"""
        nodelink job set note --on a1 -- true
        nodelink notify add ops --job note --on a1
        nodelink notify edit ops --watch-nodes
        nodelink notify test ops
        nodelink notify list => ops
        nodelink notify show ops => note
        nodelink notify history ops => Test message
        nodelink notify retry ops
        nodelink notify clear ops
        nodelink notify remove ops
    """,
    "hosts": r"""
        nodelink agent list => a2 .*connected
        nodelink agent accept a1 --machine 1 => is already agent a1
        nodelink agent label a1 role=web
        nodelink agent show a1 => role=web
        nodelink agent pause a2 --reason disk
        nodelink agent resume a2
        nodelink group set web role=web
        nodelink group edit web --on a2
        nodelink group list => web
        nodelink group show web => a2
        nodelink group remove web
        nodelink agent token create by-hand --out by-hand.token
        nodelink agent token revoke by-hand
        nodelink agent delete by-hand
        nodelink agent join-token --uses 2 >join.token; chmod 600 join.token
        nodelink-agent join $PROXY --token-file join.token --name h --dir $PWD/h $IDLE
        cat h/agent.conf => ^servers = localhost:\d+\nservers-only = true$
        nodelink-agent renew --dir $PWD/h => new certificate
        nodelink agent join-token list => 1 of 2
        nodelink agent join-token revoke $(<join.token)
        nodelink-agent leave --dir $PWD/h => left the cluster
        # A real upgrade needs systemd. It consists of a copy and a run, which are tested here.
        tar czf agent.tar.gz -T /dev/null; nodelink agent upgrade agent.tar.gz a1 --dry-run => a1
    """,
    "files": r"""
        head -c 3000000 /dev/urandom >big; nodelink cp big a1:$PWD/up; cmp big up
        nodelink cp a2:$PWD/big down; cmp big down
        nodelink cp big a1,a2:$PWD/both; cmp big both
        nodelink ssh a1 echo over ssh => ^over ssh$
        nodelink ssh-config a1 => Host a1
        @ http_transfer
        @ greeter 9000
        nodelink forward a1 --stdio 127.0.0.1:9000 => ^greetings$
    """,
    "sessions": r"""
        @ terminal nodelink shell a1
        nodelink session list -o json | grep -om1 '"id": *"[^"]*' | sed 's/.*"//' >id
        @ terminal nodelink attach $(<id)
        nodelink session kill $(<id)
        ~ nodelink session recording $(<id) => attach-42
    """,
    "access": r"""
        nodelink role add helper --verb view --label role=web
        nodelink role edit helper --verb view,output
        nodelink role list => helper
        nodelink role show helper => output
        nodelink role map sre --role helper
        nodelink role mapping edit sre --role viewer
        nodelink role mapping show sre => viewer
        nodelink role mappings => sre
        nodelink role unmap sre
        nodelink user add bob --role helper
        nodelink user edit bob --role viewer
        nodelink user link bob --subject b0b --issuer https://id.example.org
        nodelink user show bob => viewer
        nodelink user unlink bob
        nodelink token create --user bob --name laptop >bob.token
        nodelink token list => laptop
        nodelink token revoke $(<bob.token)
        nodelink user list => bob
        nodelink user remove bob
        nodelink role remove helper
        nodelink user invite ann --role operator | tee invitation => ^nodelink login localhost:\d+ -
        XDG_CONFIG_HOME=$PWD/ann nodelink login $(cut -d' ' -f3- invitation)
        XDG_CONFIG_HOME=$PWD/ann nodelink whoami => ann
        XDG_CONFIG_HOME=$PWD/ann nodelink can run a1
        XDG_CONFIG_HOME=$PWD/ann nodelink ui --print => ^https://localhost/#
        XDG_CONFIG_HOME=$PWD/ann nodelink logout
        ~ nodelink audit --user ann 2>&1 => \A(?![\s\S]*(respond|answer))[\s\S]*login
    """,
    "cluster": r"""
        ~ nodelink status => HEALTHY
        ~ nodelink version => n3
        nodelink cluster list => prod
        nodelink cluster use prod
        ~ nodelink cluster verify
        nodelink node list => n3
        ~ nodelink node log-level n2 debug; nodelink node log-level n2 info
        ~ nodelink node log-level n3 => info
        ~ nodelink node lead n2
        ~ nodelink node upgrade-check
        nodelink backup state.backup; test -s state.backup
        ~ nodelink debug --output report.tar.gz; tar xzOf report.tar.gz | grep -ac n3
        ~ nodelink cert show => n3
        ~ nodelink cert renew --dir prod --yes => n3 has certificates
    """,
    "benchmarks": r"""
        ~ nodelink bench submit --clients 2 --count 10 --warmup 0
        ~ nodelink bench task --clients 2 --agents 2 --count 10 --warmup 0
        ~ nodelink bench watch --clients 2 --rate 5 --duration 1s --warmup 0
        ~ nodelink bench agents --agents 3 --hold 1s
        ~ nodelink drill --watch 1s
    """,
    "docker": r"""
        @ docker
        nodelink docker pull a1 $(<image)
        nodelink docker images a1 => busybox
        nodelink docker run a1 $(<image) --name web -d -- sh -c 'echo up; exec sleep 600'
        ~ nodelink docker ps a1 => web
        ~ nodelink docker logs a1 web => ^up$
        nodelink docker exec a1 web -- echo inside => ^inside$
        ~ nodelink docker inspect a1 web => running
        nodelink docker stats a1 web => memory
        nodelink docker pause a1 web
        nodelink docker unpause a1 web
        nodelink docker restart a1 web --time 0
        nodelink docker stop a1 web --time 0
        nodelink docker start a1 web
        nodelink docker kill a1 web
        ~ nodelink docker rm a1 web
        ~ nodelink docker events a1 --since 1h --until 1s => unpause
    """,
    "members": r"""
        ~ nodelink status
        nodelink node add n4=10.77.0.4 --yes
        @ set_up_node n4
        ~ nodelink node list => n4 .*(follower|leader|voter)
        ~ nodelink status => HEALTHY
        nodelink node move n4=10.77.0.4:7011:7010:7012 --yes
        @ set_up_node n4
        ~ nodelink status => HEALTHY[\s\S]*10.77.0.4:7010
        nodelink node replace n4 n5=10.77.0.4:7021:7020:7022 --yes
        @ set_up_node n5
        ~ nodelink status => \A(?![\s\S]*\bn4\b)[\s\S]*HEALTHY[\s\S]*n5
        nodelink node remove n5 --yes
        ~ nodelink status => \A(?![\s\S]*\bn5\b)[\s\S]*HEALTHY
    """,
    "rotation": r"""
        ~ nodelink status
        nodelink cert rotate-ca --dir prod --again --yes => Both CAs are trusted
        nodelink cert issue other --ca prod/ca.pem --ca-key prod/ca.key
        cp a1/agent-ca.pem before.pem
        @ restart_proxy
        ~ nodelink-agent renew --dir $PWD/a1; ! cmp -s a1/agent-ca.pem before.pem
        nodelink-agent renew --dir $PWD/a2
        ~ nodelink cert rotate-ca --dir prod --overlap 0s --yes => Only the new CA
        @ restart_proxy
        nodelink run a1,a2 --wait-for-agent 5m -- true
        nodelink agent join-token >new.token; chmod 600 new.token
        nodelink-agent join $PROXY --token-file new.token --name late --dir $PWD/late $IDLE
        nodelink agent delete late
    """,
}


def lines_of(scenario: str) -> list[str]:
    lines = (line.strip() for line in SCENARIOS[scenario].splitlines())
    return [line for line in lines if line and not line.startswith("#")]
