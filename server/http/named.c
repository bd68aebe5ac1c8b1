// Runs a saved job as a task, over HTTP.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "server/http/api.h"
#include "server/http/call.h"
#include "server/http/spec.h"

// The body is that of a submission, with `parameters` and without a command. Errors as for
// nl_http_spec_parse.
static int parse(const char *text, size_t len, const char *job,
                 Nodelink__V1__SubmitTaskRequest **ret, char *error, size_t error_size) {
    int rv = nl_http_spec_parse(text, len, ret, error, error_size);
    if (rv == NL_OK && (*ret)->spec->job != protobuf_c_empty_string) {
        snprintf(error, error_size, "job: the path already names the job; remove this field");
        return NL_EINVAL;
    }
    if (rv == NL_OK) {
        char *name = strdup(job);
        rv = name != NULL ? NL_OK : NL_ENOMEM;
        (*ret)->spec->job = name != NULL ? name : (*ret)->spec->job;
    }
    return rv;
}

void nl_http_jobs_run(struct nl_http_request *request, void *user) {
    static const char *const known[] = {NULL};
    Nodelink__V1__SubmitTaskRequest *m = NULL;
    char error[256];
    size_t len = 0;
    const char *body = nl_http_request_body(request, &len);
    if (!nl_http_query_known(request, known)) {
        return;
    }
    int rv = parse(body, len, nl_http_request_param(request, 0), &m, error, sizeof error);
    if (rv == NL_EINVAL) {
        nl_http_refuse(request, "%s", error);
    } else if (rv != NL_OK) {
        nl_http_no_memory(request);
    } else {
        nl_http_call(request, user, "SubmitTask", &m->base, nl_http_submitted);
    }
    if (m != NULL) {
        protobuf_c_message_free_unpacked(&m->base, NULL);
    }
}
