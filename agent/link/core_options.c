#include "agent/link/core_options.h"

#include <nodelink/version.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "agent/link/facts.h"
#include "common/base/text.h"
#include "common/link/timing.h"

struct nl_link_core_options nl_link_core_options_make(const struct nl_link_settings *s,
                                                      struct nl_link_system *system) {
    if (uname(&system->os) != 0) {
        memset(&system->os, 0, sizeof system->os);
    }
    nl_text_utf8_mend(system->os.nodename);  // nodes accept only UTF-8
    snprintf(system->os_text, sizeof system->os_text, "%s %s %s", system->os.sysname,
             system->os.release, system->os.machine);
    nl_link_read_boot_id(system->boot_id, sizeof system->boot_id);
    return (struct nl_link_core_options){
        .standby = s->standby,
        .docker_off = !nl_link_settings_docker(s),
        .not_root = geteuid() != 0,
        .own_user = nl_link_own_user(),
        .task_users = {s->task_users.items, s->task_users.count},
        .forward_targets = {s->forward_targets.items, s->forward_targets.count},
        .agent_id = s->agent_id,
        .version = NL_VERSION,
        .hostname = system->os.nodename,
        .os = system->os_text,
        .host_boot_id = system->boot_id,
        .pid = getpid(),
        .capacity = nl_link_settings_capacity(s),
        .labels = {s->labels.items, s->labels.count},
        .backoff_start_ms = s->backoff_start_ms,
        .backoff_factor_percent = s->backoff_factor_percent,
        .backoff_cap_ms = s->backoff_cap_ms,
        .stable_ms = s->stable_after_ms,
        .start_delay_ms = NL_LINK_START_DELAY_MS,
        .kill_wait_ms = s->kill_grace_ms + 10000,
        .forgotten_keep_ms = s->spool_keep_ms + 60000,
    };
}
