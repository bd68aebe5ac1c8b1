// Runs tasks as another user of the host. Looking up the user can be slow. Until the lookup ends,
// the task is STARTING and has no process.
#include <stdio.h>
#include <sys/epoll.h>

#include "agent/supervisor/driver.h"
#include "common/base/err.h"

// Rebuilds the parts of the process spec that depend on the user: environment, directory and login
// shell.
static int rebuild_spec_for_user(const struct sup_driver *d, struct sup_io *io,
                                 struct sup_found *found) {
    const struct sup_spec_context context = {.agent_id = d->options->agent_id,
                                             .journal_id = d->journal_id,
                                             .state_dir = d->options->state_dir,
                                             .secrets_root = d->secrets.root,
                                             .user = found->user};
    struct sup_spec *spec = NULL;
    int rv = sup_spec_new(io->spec->request, &context, found->reason, &spec);
    if (rv == NL_OK) {
        spec->user = found->user;
        found->user = NULL;
        sup_spec_free(io->spec);
        io->spec = spec;
    }
    return rv;
}

static void continue_after_lookup(struct sup_driver *d, struct sup_io *io,
                                  struct sup_found *found) {
    struct sup_task *t = io->task;
    io->lookup = NULL;
    if (t == NULL || !t->looking) {
        return;  // the task was cancelled, or the lookup took too long
    }
    if (found->user == NULL || rebuild_spec_for_user(d, io, found) != NL_OK) {
        sup_step_not_started(d, t, found->reason, false);
    } else {
        sup_start_process(d, t);
    }
}

static void on_lookups_ready(struct sup_driver *d, struct sup_watch *w, uint32_t events) {
    struct sup_found found;
    (void)w;
    (void)events;
    while (sup_lookups_take(d->lookups, &found)) {
        continue_after_lookup(d, found.owner, &found);
        nl_task_user_free(found.user);
    }
}

static int open_lookups(struct sup_driver *d) {
    int rv = d->lookups == NULL ? sup_lookups_new(&d->lookups) : NL_OK;
    if (rv == NL_OK && d->found.events == 0) {
        d->found = (struct sup_watch){.ready = on_lookups_ready, .fd = sup_lookups_fd(d->lookups)};
        rv = sup_watch_set(d, &d->found, EPOLLIN);
    }
    return rv;
}

void sup_start_as_user(struct sup_driver *d, struct sup_task *t) {
    struct sup_io *io = t->io;
    if (open_lookups(d) == NL_OK) {
        io->lookup = sup_lookup_start(d->lookups, io->spec->request->options->as_user, io);
    }
    if (io->lookup == NULL) {
        sup_step_not_started(d, t, "its user can't be looked up: the agent's host is out of memory",
                             false);
        return;
    }
    const struct sup_event e = {.type = SUP_EV_LOOKING, .task = t};
    sup_driver_step(d, &e);
}

void sup_lookups_close(struct sup_driver *d) {
    if (d->found.events != 0) {
        sup_watch_set(d, &d->found, 0);
    }
    sup_lookups_free(d->lookups);
    d->lookups = NULL;
}
