// The progress line of a run on several hosts.
#include <stdio.h>

#include "tools/run/many.h"

void nl_run_many_clear(struct nl_run_many *m) {
    if (m->shown) {
        fputs("\r\033[K", stderr);
        m->shown = false;
    }
}

void nl_run_many_show_progress(uv_timer_t *timer) {
    struct nl_run_many *m = timer->data;
    char more[200] = "";
    if (m->plan->progress != NULL) {
        m->plan->progress(m, more, sizeof more);
    }
    fprintf(stderr, "\r\033[K%zu of %zu done, %zu failed, %zu running%s%s", m->done - m->unused,
            m->n - m->unused, m->failed, m->active, m->cancelled ? ", cancelling" : "", more);
    fflush(stderr);
    m->shown = true;
}
