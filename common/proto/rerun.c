#include "common/proto/rerun.h"

void nl_job_ask(Nodelink__V1__TaskSpec *spec) {
    const Nodelink__V1__TaskSpec old = *spec;
    if (old.job[0] != '\0') {
        nodelink__v1__task_spec__init(spec);
        spec->agent_id = old.agent_id;
        spec->private_output = old.private_output;
        spec->job = old.job;
        spec->job_parameters = old.job_parameters;
        spec->n_job_parameters = old.n_job_parameters;
    }
}

const char *nl_task_rerun(const Nodelink__V1__Task *task, Nodelink__V1__TaskSpec *ret) {
    const Nodelink__V1__TaskSpec *spec = task->spec;
    if (task->spec_trimmed) {
        return "it ended too long ago, and its command is no longer stored";
    }
    // What only the first one could have.
    if (spec->input || spec->terminal != NULL || spec->builtin[0] != '\0') {
        return "it used a terminal or standard input, which can't be replayed";
    }
    *ret = *spec;
    ret->submitted_by = ret->submitted_as = ret->run = (char *)protobuf_c_empty_string;
    ret->run_place = 0;
    ret->submitter_id = 0;
    // Those times are over.
    ret->start_by_ms = ret->finish_by_ms = 0;
    nl_job_ask(ret);
    return NULL;
}
