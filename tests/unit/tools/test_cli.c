#include "tools/core/cli.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

enum { ARGS_MAX = 12, TEXT_MAX = 32 << 10 };

// Runs the command line with stdout and stderr going to `text`.
static int run(const char *line, char text[TEXT_MAX]) {
    char copy[512];
    char *argv[ARGS_MAX + 2] = {(char *)"nodelink"};
    int argc = 1;
    snprintf(copy, sizeof copy, "%s", line);
    char *rest = copy;
    for (char *word = strsep(&rest, " "); word != NULL && argc <= ARGS_MAX;
         word = strsep(&rest, " ")) {
        if (*word != '\0') {
            argv[argc++] = word;
        }
    }
    FILE *capture = tmpfile();
    assert_non_null(capture);
    fflush(stdout);
    fflush(stderr);
    int out = dup(STDOUT_FILENO), err = dup(STDERR_FILENO);
    dup2(fileno(capture), STDOUT_FILENO);
    dup2(fileno(capture), STDERR_FILENO);
    int rc = nl_cli_main(argc, argv);
    fflush(stdout);
    fflush(stderr);
    dup2(out, STDOUT_FILENO);
    dup2(err, STDERR_FILENO);
    close(out);
    close(err);
    rewind(capture);
    size_t n = fread(text, 1, TEXT_MAX - 1, capture);
    text[n] = '\0';
    fclose(capture);
    return rc;
}

struct row {
    const char *line;
    int exit_code;
    const char *says;
};

static const struct row ROWS[] = {
    {"", 2, "usage: nodelink"},
    {"--help", 0, "\nRun commands:\n  run "},
    {"help", 0, "\n  task "},
    {"--version", 0, "nodelink "},
    {"task", 2, "'task' needs a subcommand"},
    {"task --help", 0, "  task cancel "},
    {"agent token", 2, "see nodelink agent token --help"},
    {"run --help", 0, "  124  The task exceeded its timeout"},
    {"help run", 0, "  124  The task exceeded its timeout"},
    {"tasl list", 2, "unknown command 'tasl'; did you mean 'task list'?"},
    {"stauts", 2, "did you mean 'status'?"},
    {"agent remove", 2, "usage: nodelink agent delete "},
    {"user create", 2, "usage: nodelink user add "},
    {"schedule rm --help", 0, "usage: nodelink schedule remove "},
    {"token delete --help", 0, "usage: nodelink token revoke "},
    {"job get --help", 0, "usage: nodelink job show "},
    {"run ls --help", 0, "usage: nodelink run list "},
    {"run ls --help -- true", 0, "usage: nodelink run AGENTS"},
    {"agent token --help", 0, "  agent token revoke "},
    {"agnet", 2, "did you mean 'agent"},
    {"user craete", 2, "did you mean 'user add'?"},
    {"agent unpuase", 2, "did you mean 'agent resume'?"},
    {"agent remve", 2, "'agent remve'; nodelink agent --help lists"},
    {"agent unlabel", 2, "'agent unlabel'; nodelink agent --help lists"},
    {"local dawn", 2, "'local dawn'; nodelink local --help lists"},
    {"dril", 2, "'dril'; nodelink --help lists"},
    {"agent list --state connected,asleep", 2, "unknown state 'asleep'; valid states are"},
    {"version --client", 0, "nodelink "},
    {"version --addr 127.0.0.1:1", 3, "can't connect to 127.0.0.1:1"},
    {"completion csh", 2, "unknown shell 'csh'"},
    {"frobnicate", 2, "unknown command 'frobnicate'"},
    {"hosts --help", 0, "nodelink agent list"},
    {"host token create --help", 0, "nodelink agent token create"},
    {"host drain a1", 2, "use: nodelink agent pause"},
    {"run a1 --wait-for-host soon -- id", 2, "--wait-for-agent soon: expected a duration"},
    {"run a1 --wait-for-hosx 1s -- id", 2, "unknown flag --wait-for-hosx"},
    {"get jobs", 2, "use: nodelink job list"},
    {"exec a1 -- id", 2, "use: nodelink run AGENTS -- COMMAND"},
    {"drain a1", 2, "use: nodelink agent pause"},
    {"init --help", 2, "unknown command 'init'; use: nodelinkd init"},
    {"join n1", 2, "unknown command 'join'; use: nodelink-agent join"},
    {"node drain a1", 2, "unknown command 'node drain'; use: nodelink agent pause"},
    {"run --all --serial 1 -- id", 2, "unknown flag --serial; use --batch"},
    {"run a1 --user=www -- id", 2, "unknown flag --user; use --as USER"},
    {"run a1 -u www -- id", 2, "unknown flag -u; use --as USER (see"},
    {"run a1 uname -r", 2, "unknown flag -r (put -- before the remote command"},
    {"run a1 ls --color", 2, "unknown flag --color (put -- before the remote command"},
    {"agent list -q", 2, "unknown flag -q (see nodelink agent list --help)"},
    {"run a1 -batch 3 -- id", 2, "unknown flag -batch; did you mean --batch?"},
    {"run a1 --verbose -- id", 2, "unknown flag --verbose (see"},
    {"run a1 --become -- id", 2, "use --as USER"},
    {"run --all --forks 5 -- id", 2, "use --parallel N"},
    {"docker ps a* --forks 5", 2, "use --parallel N"},
    {"docker ps a* --parallel 0", 2, "--parallel must be between"},
    {"run --all --limit a1 -- id", 2, "use a selector"},
    {"schedule add s --limit a1 -- id", 2, "use a selector"},
    {"job run j --limit a1", 2, "use a selector"},
    {"job run j --become", 2, "use --as USER in nodelink job set"},
    {"job run j --extra-vars a=b", 2, "use NAME=VALUE without a flag"},
    {"job set j --limit a1 -- id", 2, "use --on AGENTS"},
    {"job add j a1 a2 -- id", 2, "job set takes its agents as --on 'a1,a2'"},
    {"job add j uptime", 2, "put -- before the command to run"},
    {"run retry k3x7qa", 2, "use: nodelink run --retry-failed RUN"},
    {"run --all a1 -- id", 2, "remove either --all or 'a1'"},
    {"run a1, a2 -- id", 2, "with commas, as in 'a1,a2'"},
    {"run a1\ta2 -- id", 2, "with commas, as in 'a1,a2'"},
    {"docker ps a1 a2", 2, "with commas, as in 'a1,a2'"},
    {"user invite ann --job j", 2, "--role ROLE, after nodelink role add ROLE --verb run --job"},
    {"user add ann --job j", 2, "use --role ROLE"},
    {"notify add n --webhook=https://h/secret", 2, "flag --webhook; use --kind webhook --url-file"},
    {"notify add n --slack https://h", 2, "use --kind slack --url-file FILE; the URL is a secret"},
    {"notify add n --email ann", 2, "with a job that sends the mail"},
    {"notify add n --command x", 2, "use --job JOB --on AGENTS"},
    {"schedule add s a1 --mailto ann -- id", 2, "use --notify NAME, after nodelink notify add"},
    {"schedule add s a1 --schedule x -- id", 2, "use --cron '0 2 * * *'"},
    {"schedule add s a1 --daily -- id", 2, "use --cron @daily"},
    {"schedule add s a1 @daily -- id", 2, "unexpected '@daily'; use --cron '@daily'"},
    {"schedule add s a1 0\t2\t*\t*\t* -- id", 2, "use --cron '0"},
    {"schedule add s a1 --tz UTC -- id", 2, "use --timezone NAME"},
    {"run a1 --at 23:00 -- id", 2, "use nodelink schedule add"},
    {"run a1 -m ping", 2, "use -- COMMAND, because nodelink has no modules"},
    {"run a1 -K -- id", 2, "use --as USER, which needs no password"},
    {"run a{1..2} -- id", 2, "write a range as in 'web-[1-3,7]'"},
    {"task list --failed", 2, "use --state failed"},
    {"delete job j", 2, "unknown command 'delete job'; use: nodelink job remove NAME"},
    {"pause schedule s", 2, "use: nodelink schedule pause NAME"},
    {"cancel run r", 2, "use: nodelink run cancel RUN"},
    {"get job", 2, "use: nodelink job list"},
    {"config use-context c", 2, "use: nodelink cluster use NAME"},
    {"config get-contexts", 2, "use: nodelink cluster list"},
    {"reboot a1", 2, "use: nodelink run AGENTS --reboot"},
    {"wait r", 2, "use: nodelink run follow RUN"},
    {"playbook site.yml", 2, "use: nodelink apply -f FILE"},
    {"rsync -a x a1:y", 2, "use: rsync -e nodelink-ssh"},
    {"task list --user ann", 2, "use --by USER"},
    {"status --user ann", 2, "unknown flag --user (see"},
    {"agent list --json", 2, "use -o json"},
    {"--json agent list", 2, "use -o json"},
    {"backup list", 2, "'list' is not a subcommand of 'backup'"},
    {"backup create x", 2, "'create' is not a subcommand of 'backup'"},
    {"cert init help", 2, "use ./help"},
    {"run a1 a2 a3 -- id", 2, "with commas, as in 'a1,a2,a3'"},
    {"run a1 echo a b", 2, "put -- before the command to run"},
    {"agent pause a1 a2", 2, "with commas, as in 'a1,a2'"},
    {"schedule add s a1 a2 --at 1h -- id", 2, "with commas, as in 'a1,a2'"},
    {"shell a1 uptime", 2, "use nodelink run AGENTS -- COMMAND"},
    {"shell a1,a2", 2, "shell takes one agent"},
    {"shell www@a1", 2, "name the agent a1, and add --as www"},
    {"cp x www@a1:/srv", 2, "name the agent a1, and add --as www"},
    {"task list a1", 2, "use --agent a1"},
    {"status --wat healthy", 2, "did you mean --wait?"},
    {"status --wait never", 2, "healthy|quorum"},
    {"status extra", 2, "unexpected 'extra'"},
    {"task show", 2, "usage: nodelink task show TASK"},
    {"task show a b", 2, "unexpected 'b'"},
    {"status -- true", 2, "takes no command after --"},
    {"run", 2, "no agent given"},
    {"run a1", 2, "no command"},
    {"run a1 ls", 2, "put -- before the command to run"},
    {"run a1 --env X -- true", 2, "--env X is not KEY=VALUE"},
    {"run a1 --task-id -x -- true", 2, "--task-id -x"},
    {"run a1 --task-id x --idempotency-key y -- true", 2, "exclude each other"},
    {"run --all --task-id x -- true", 2, "--task-id is for one task"},
    {"run --all --parallel 0 -- true", 2, "--parallel"},
    {"run --label x -- true", 2, "--label x is not KEY=VALUE"},
    {"schedule add --addr 127.0.0.1:1 s --all --at 1h --job j --memory 1G", 2, "without --memory"},
    {"schedule add --addr 127.0.0.1:1 s --all --at 1h --job j --cpus 1", 2, "without --cpus"},
    {"schedule add --addr 127.0.0.1:1 s --all --at 1h --job j --processes 9", 2,
     "without --processes"},
    {"schedule add --addr 127.0.0.1:1 s --all --at 1h -p a=b -- id", 2, "--job is missing"},
    {"run --addr 127.0.0.1:1 --retry-failed r --agent a1", 2, "takes the agents from the run"},
    {"run --addr 127.0.0.1:1 --retry-failed r --hosts-from x -- true", 2,
     "takes the agents from the run"},
    {"run --addr 127.0.0.1:1 --retry-failed r --timeout 0s -d", 125, "read the run"},
    {"run --addr 127.0.0.1:1 --retry-failed r --start-by 5m", 125, "read the run"},
    {"run --addr 127.0.0.1:1 --retry-failed r -t -- cat", 2, "-t is for one agent"},
    {"--timeout 5s run a1 -- true", 2, "must come after 'run'"},
    {"status --addr nonsense:x", 2, "--addr: 'nonsense:x'"},
    {"status --token-file /nonexistent/file", 2, "token file /nonexistent/file"},
    {"task list --state nonsense", 2, "--state nonsense"},
    {"local up", 2, "--dir DIR is required"},
    {"local up --dir /nonexistent --nodes 0", 2, "--nodes must be between 1 and 9"},
    {"local kill", 2, "usage: nodelink local kill NAME"},
    {"drill", 2, "either --dir DIR (a local cluster) or --watch DURATION"},
    {"drill nonsense --dir /nonexistent", 2, "unknown drill 'nonsense'"},
    {"drill --dir /nonexistent/dir", 1, "no cluster in /nonexistent/dir"},
    {"local status --dir /nonexistent/dir", 1, "no cluster in /nonexistent/dir"},
    {"local down --dir /nonexistent/dir", 0, ""},
    {"status --addr 127.0.0.1:1", 3, "can't connect to 127.0.0.1:1"},
    {"cluster verify --addr 127.0.0.1:1 --timeout 3s", 3, "not compared"},
    {"task show x --addr 127.0.0.1:1 --timeout 3s", 3, "can't connect to 127.0.0.1:1"},
    {"run a1 --addr 127.0.0.1:1 --patience 100ms -- true", 125, "failed: submit task"},
    {"docker run a1 busybox --privileged", 2, "--privileged: this Docker flag is not supported"},
    {"docker run a1 busybox -it", 2, "has no input or terminal"},
    {"docker start a1 web -i", 2, "use nodelink docker exec"},
    {"docker exec a1 web -it --escape ab -- sh", 2, "one character, or none"},
    {"docker exec a1 web --record x -- sh", 2, "--record requires a terminal (-t)"},
    {"docker run a1 busybox --restart sometimes", 2, "on-failure:TRIES"},
    {"docker run a1 busybox -p 8000-8010:8000-8011", 2, "ranges of the same length"},
    {"docker run a1 busybox -m much", 2,
     "--memory much is not a valid size; use a value such as 512m"},
    {"docker logs a1 web --tail some", 2, "neither a number of lines nor all"},
    {"docker logs a1 web --since lately", 2, "neither a duration (12h) nor a time"},
    {"docker logs a1 web --since yesterday --until 06:00 --addr 127.0.0.1:1 --patience 100ms", 125,
     "failed: submit task"},
    {"docker ps a1 --format x", 2, "-o json prints everything"},
    {"docker logs a1 web --tail all --addr 127.0.0.1:1 --timeout 1s --patience 100ms", 125,
     "failed: submit task"},
    {"docker ps a1 -aq --addr 127.0.0.1:1 --patience 100ms", 125, "failed: submit task"},
    {"-o json status --addr 127.0.0.1:1", 3, "\"code\": \"UNAVAILABLE\", \"outcome\": \"failed\""},
    {"-o json run \xff -- true", 2, "{\"error\": \"'\\uFFFD' is not a valid agent id"},
    {"task show -o json", 2, "{\"error\": \"usage: nodelink task show TASK\", \"code\": \"USAGE\""},
};

static void test_command_lines(void **state) {
    (void)state;
    char *text = malloc(TEXT_MAX);
    assert_non_null(text);
    for (size_t i = 0; i < sizeof ROWS / sizeof ROWS[0]; i++) {
        int rc = run(ROWS[i].line, text);
        if (rc != ROWS[i].exit_code || strstr(text, ROWS[i].says) == NULL) {
            fail_msg("nodelink %s: exit code %d, not %d, or does not say '%s':\n%s", ROWS[i].line,
                     rc, ROWS[i].exit_code, ROWS[i].says, text);
        }
    }
    free(text);
}

int main(void) {
    unsetenv("NODELINK_ADDR");
    unsetenv("NODELINK_TOKEN");
    unsetenv("NODELINK_CACERT");
    unsetenv("NODELINK_CLUSTER");
    setenv("XDG_CONFIG_HOME", "/nonexistent", 1);  // who runs this may know clusters
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_command_lines),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
