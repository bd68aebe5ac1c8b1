// The blocking calls of a command, which share one client. They are declared in cli.h.

#include <assert.h>
#include <nodelink/v1/control.pb-c.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/buf.h"
#include "common/base/err.h"
#include "common/proto/messages.h"
#include "common/proto/runs.h"
#include "tools/core/cli.h"
#include "tools/core/warnings.h"

enum { PAGE_ITEMS = 500 };

static const struct nl_client_error NO_MEMORY = {.code = NL_RPC_INTERNAL, .text = "out of memory"};
static const struct nl_client_error NO_CLIENT = {
    .code = NL_RPC_INTERNAL, .text = "can't start gRPC: out of memory or descriptors"};

// ---- the client ------------------------------------------------------------

static struct nl_client *open_shared(struct nl_cli_shared *shared) {
    if (shared->client == NULL) {
        shared->client = nl_client_new(shared->target);
    }
    return shared->client;
}

static struct nl_client *report_if_missing(const struct nl_cli *cli, struct nl_client *client) {
    if (client == NULL) {
        nl_cli_error(cli, "INTERNAL", NULL, "%s", NO_CLIENT.text);
    }
    return client;
}

struct nl_client *nl_cli_shared_client(const struct nl_cli *cli) {
    return report_if_missing(cli, open_shared(cli->shared));
}

// Taking over the shared client keeps its connection and index, and avoids a second gRPC runtime.
struct nl_client *nl_cli_client(const struct nl_cli *cli) {
    struct nl_client *client = open_shared(cli->shared);
    cli->shared->client = NULL;
    return report_if_missing(cli, client);
}

void nl_cli_disconnect(const struct nl_cli *cli) {
    if (cli->shared != NULL) {
        nl_client_free(cli->shared->client);
        nl_rpc_message_free((ProtobufCMessage *)cli->shared->whoami);
        *cli->shared = (struct nl_cli_shared){.target = cli->shared->target};
    }
}

static void *wait_for_reply(const struct nl_cli *cli, struct nl_client *client,
                            struct nl_client_call call, struct nl_client_error *ret_error) {
    ProtobufCMessage *reply = NULL;
    if (client == NULL && (client = open_shared(cli->shared)) == NULL) {
        *ret_error = NO_CLIENT;
        return NULL;
    }
    if (call.timeout_ms == 0) {
        call.timeout_ms = cli->timeout_ms;
    }
    return nl_client_wait(client, &call, &reply, ret_error) ? reply : NULL;
}

// ---- pages -----------------------------------------------------------------

void *nl_cli_next_page(const struct nl_cli *cli, struct nl_pages *pages) {
    ProtobufCMessage *previous = pages->page;
    if (pages->failed || (previous != NULL && !nl_message_has(previous, "next_page_token"))) {
        return NULL;
    }
    struct nl_client_call call = pages->call;
    ProtobufCMessage *request = nl_message_shallow_copy(call.request);
    pages->page = NULL;
    pages->error = NO_MEMORY;
    if (request != NULL) {
        uint32_t *size = nl_message_field(request, "page_size");
        if (size != NULL && *size == 0) {
            *size = PAGE_ITEMS;
        }
        if (previous != NULL) {
            char **token = nl_message_field(request, "page_token");
            assert(token != NULL);
            *token = *(char **)nl_message_field(previous, "next_page_token");
        }
        call.request = request;
        pages->page = wait_for_reply(cli, pages->client, call, &pages->error);
    }
    free(request);
    nl_rpc_message_free(previous);
    pages->failed = pages->page == NULL;
    return pages->page;
}

int nl_cli_end_pages(const struct nl_cli *cli, struct nl_pages *pages, const char *what) {
    nl_rpc_message_free(pages->page);
    pages->page = NULL;
    return pages->failed ? nl_cli_fail_call(cli, &pages->error, what) : NL_EXIT_OK;
}

// The pages of schedules are sorted by name, but the whole list is sorted by due time.
static void *restore_order(ProtobufCMessage *reply) {
    if (reply->descriptor == &nodelink__v1__list_schedules_reply__descriptor) {
        Nodelink__V1__ListSchedulesReply *list = (void *)reply;
        nl_schedules_sort(list->schedules, list->n_schedules);
    }
    return reply;
}

// Packed messages that follow each other unpack as one message, with their lists concatenated.
static void *merge_pages(const struct nl_cli *cli, struct nl_client *client,
                         const struct nl_client_call *call, struct nl_client_error *ret_error) {
    struct nl_pages pages = {.call = *call, .client = client};
    ProtobufCMessage *page = nl_cli_next_page(cli, &pages), *all = NULL;
    if (page != NULL && !nl_message_has(page, "next_page_token")) {
        return restore_order(page);
    }
    const ProtobufCMessageDescriptor *type = NULL;
    struct nl_buf packed = {0};
    while (page != NULL &&
           nl_buf_reserve(&packed, protobuf_c_message_get_packed_size(page)) == NL_OK) {
        type = page->descriptor;
        packed.len += protobuf_c_message_pack(page, packed.data + packed.len);
        page = nl_cli_next_page(cli, &pages);
    }
    nl_rpc_message_free(pages.page);
    if (page == NULL && !pages.failed) {
        all = protobuf_c_message_unpack(type, NULL, packed.len, packed.data);
    }
    nl_buf_close(&packed);
    if (all == NULL) {
        *ret_error = pages.failed ? pages.error : NO_MEMORY;
        return NULL;
    }
    **(char **)nl_message_field(all, "next_page_token") = '\0';
    return restore_order(all);
}

// ---- calls -----------------------------------------------------------------

void *nl_cli_try(const struct nl_cli *cli, struct nl_client *client,
                 const struct nl_client_call *call, struct nl_client_error *ret_error) {
    if (nl_message_field(call->request, "page_size") != NULL &&
        !nl_message_has(call->request, "page_size")) {
        return merge_pages(cli, client, call, ret_error);
    }
    return wait_for_reply(cli, client, *call, ret_error);
}

static void *report_failure(const struct nl_cli *cli, const struct nl_client_error *error,
                            const char *what, int *ret_exit) {
    int rc = nl_cli_fail_call(cli, error, what);
    if (ret_exit != NULL) {
        *ret_exit = rc;
    }
    return NULL;
}

void *nl_cli_call_on(const struct nl_cli *cli, struct nl_client *client,
                     const struct nl_client_call *call, const char *what, int *ret_exit) {
    struct nl_client_error error;
    void *reply = nl_cli_try(cli, client, call, &error);
    return reply != NULL ? reply : report_failure(cli, &error, what, ret_exit);
}

void *nl_cli_call(const struct nl_cli *cli, const struct nl_client_call *call, const char *what,
                  int *ret_exit) {
    return nl_cli_call_on(cli, NULL, call, what, ret_exit);
}

void *nl_cli_read(const struct nl_cli *cli, const char *method, const ProtobufCMessage *request,
                  const char *what, int *ret_exit) {
    const struct nl_client_call call = {.method = method, .request = request};
    return nl_cli_call(cli, &call, what, ret_exit);
}

void *nl_cli_read_all(const struct nl_cli *cli, const char *method, const ProtobufCMessage *request,
                      const char *what, int *ret_exit) {
    const struct nl_client_call call = {.method = method, .request = request};
    struct nl_client_error error;
    void *reply = merge_pages(cli, NULL, &call, &error);
    return reply != NULL ? reply : report_failure(cli, &error, what, ret_exit);
}

void *nl_cli_change(const struct nl_cli *cli, const char *method, const ProtobufCMessage *request,
                    const char *what, int *ret_exit) {
    const struct nl_client_call call = {
        .method = method, .request = request, .repeat = NL_CLIENT_ONCE};
    return nl_cli_call(cli, &call, what, ret_exit);
}

void *nl_cli_change_idempotent(const struct nl_cli *cli, const char *method,
                               const ProtobufCMessage *request, const char *what, int *ret_exit) {
    const struct nl_client_call call = {
        .method = method, .request = request, .repeat = NL_CLIENT_IDEMPOTENT};
    return nl_warnings_send_change(cli, &call, what, ret_exit);
}

const Nodelink__V1__WhoAmIReply *nl_cli_whoami(const struct nl_cli *cli, const char *what,
                                               int *ret_exit) {
    static const Nodelink__V1__WhoAmIRequest REQUEST = NODELINK__V1__WHO_AM_IREQUEST__INIT;
    if (cli->shared->whoami == NULL) {
        cli->shared->whoami = nl_cli_read(cli, "WhoAmI", &REQUEST.base, what, ret_exit);
    }
    return cli->shared->whoami;
}

bool nl_cli_owns(const struct nl_cli *cli, const Nodelink__V1__TaskSpec *work) {
    const Nodelink__V1__WhoAmIReply *me = nl_cli_whoami(cli, NULL, NULL);
    // The id tells a user from a removed one with the same name. Not every user has one.
    return me != NULL && strcmp(me->user, work->submitted_by) == 0 &&
           (me->user_id == 0 || me->user_id == work->submitter_id);
}
