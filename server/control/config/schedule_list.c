// ControlService: lists schedules. A search first finds the names, a slice in each loop iteration.
#include <stdlib.h>
#include <string.h>

#include "cluster/state/skipped_hosts.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "common/proto/runs.h"
#include "server/control/config/prepare.h"
#include "server/control/control.h"
#include "server/control/paging.h"
#include "server/control/records.h"
#include "server/jobs/saved_job.h"
#include "server/jobs/schedule_job.h"
#include "server/jobs/schedule_turns.h"

// Limits how many schedules of one reply have their recent results, and how many name their skipped
// hosts. With those for all of 20,000 schedules, a reply without pages would be too large.
enum { WITH_RESULTS_MAX = 500, WITH_SKIPPED_MAX = 500 };
enum { PACKED_PER_TURN = 250, REPLY_BYTES_MAX = 4 << 20 };

typedef Nodelink__V1__ListSchedulesRequest Request;
typedef Nodelink__V1__ScheduleRecord Record;

struct found {
    uint64_t order;  // nl_schedule_order
    char name[NL_STATE_ACCESS_NAME_MAX + 1];
};

// ---- records -----------------------------------------------------------------

// A schedule stores its job's command as it was when the schedule was saved, but runs the current
// one. Returns that spec if it differs, or else NULL. The caller frees it.
static Nodelink__V1__TaskSpec *changed_job_spec(const struct nl_state *state,
                                                const Record *record) {
    const Nodelink__V1__TaskSpec *stored = record->schedule->plan->spec;
    const Nodelink__V1__JobSet *job = nl_state_job(state, stored->job);
    const Nodelink__V1__TaskSpec asked = nl_saved_job_asked(stored);
    Nodelink__V1__TaskSpec *current = NULL;
    char why[NL_SAVED_JOB_WHY];
    if (job == NULL || nl_saved_job_fill(job, &asked, &current, why) != NL_OK) {
        return NULL;
    }
    if (nl_spec_same_command(current, stored) && current->timeout_ms == stored->timeout_ms &&
        nl_message_same_field(&current->base, &stored->base, "secrets")) {
        nl_rpc_message_free(&current->base);
        return NULL;
    }
    return current;
}

struct listing {
    const struct nl_control_op *op;
    struct nl_schedule_view *views;
    size_t n_views;
    struct nl_turns_report hosts;                        // for a request that names one schedule
    struct nl_skipped_hosts *skipped[WITH_SKIPPED_MAX];  // owned
    size_t n_skipped;
    size_t earlier_views, earlier_skipped;  // of the same reply
};

// Replaces the stored list of skipped hosts with the current one, which names only the hosts that
// the caller may see. Without memory, it names none.
static void view_skipped_hosts(struct listing *listing, const Record *record, Record *view) {
    const struct nl_state *state = nl_control_state(listing->op);
    struct nl_skipped_hosts all;
    nl_state_skipped_hosts(state, record, &all);
    view->skipped_hosts_count = all.count;
    view->skipped_hosts_since_ms = nl_skipped_since_ms(&all);
    view->n_skipped_hosts = view->unnamed_since_ms = view->skipped_firing = 0;
    bool names =
        all.n_named > 0 && listing->earlier_skipped + listing->n_skipped < WITH_SKIPPED_MAX;
    struct nl_skipped_hosts *shown = names ? malloc(sizeof *shown) : NULL;
    if (shown == NULL) {
        return;
    }
    listing->skipped[listing->n_skipped++] = shown;
    view->skipped_hosts = shown->pointers;
    for (size_t i = 0; i < all.n_named; i++) {
        if (nl_access_shows(state, &listing->op->who, all.named[i].agent, NULL)) {
            shown->named[i] = all.named[i];
            shown->named[i].last_ms = shown->named[i].serial = 0;
            shown->pointers[view->n_skipped_hosts++] = &shown->named[i];
        }
    }
}

static const void *view_schedule(void *user, const void *stored) {
    struct listing *listing = user;
    const Record *record = stored;
    const Request *request = (const void *)listing->op->request;
    const struct nl_state *state = nl_control_state(listing->op);
    struct nl_schedule_view *view = &listing->views[listing->n_views++];
    nl_state_schedule_view(state, record, view);
    view->record.n_results =
        listing->earlier_views + listing->n_views <= WITH_RESULTS_MAX ? record->n_results : 0;
    view->record.current_spec = changed_job_spec(state, record);
    view_skipped_hosts(listing, record, &view->record);
    if (request->name[0] != '\0') {
        view->record.hosts = nl_turns_report(state, record, &listing->op->who, &listing->hosts);
        view->record.warning = nl_message_text(nl_schedule_lock_warning(state, record->schedule));
    }
    return &view->record;
}

static void close_listing(struct listing *listing) {
    for (size_t i = 0; i < listing->n_views; i++) {
        nl_rpc_message_free((ProtobufCMessage *)listing->views[i].record.current_spec);
    }
    for (size_t i = 0; i < listing->n_skipped; i++) {
        free(listing->skipped[i]);
    }
    free(listing->views);
}

// ---- the search --------------------------------------------------------------

static size_t count_found(const struct nl_listing *search) {
    return search->found.len / sizeof(struct found);
}

// Collects the schedules that the caller may see: those of the page and one more, or all of them.
// Returns false if memory runs out.
static bool search_slice(const struct nl_control_op *op, struct nl_listing *search) {
    const Request *request = (const void *)op->request;
    const struct nl_state *state = nl_control_state(op);
    size_t limit =
        request->page_size < NL_PAGE_RECORDS_MAX ? request->page_size : NL_PAGE_RECORDS_MAX;
    bool is_single = request->name[0] != '\0';
    for (int i = 0; i < NL_LISTING_SLICE && !search->has_all; i++) {
        const Record *record = is_single ? nl_state_schedule(state, request->name)
                                         : nl_state_schedule_after(state, search->at);
        if (record == NULL) {
            search->has_all = true;
            break;
        }
        bool visible = nl_viewer_sees_schedule(search->viewer, record->schedule);
        if (nl_viewer_status(search->viewer) != NL_OK) {
            break;
        }
        struct found found = {.order = nl_schedule_order(record)};
        memcpy(found.name, record->name, strlen(record->name) + 1);
        memcpy(search->at, found.name, sizeof found.name);
        if (visible && nl_buf_append(&search->found, &found, sizeof found) != NL_OK) {
            return false;
        }
        search->has_all = is_single || (limit > 0 && count_found(search) > limit);
    }
    return true;
}

// Returns NULL if the schedule has gone or become hidden since the search found it.
static const Record *look_up(const struct nl_control_op *op, const struct nl_listing *search,
                             size_t i) {
    const struct found *found = (const void *)search->found.data;
    const Record *record = nl_state_schedule(nl_control_state(op), found[i].name);
    return record != NULL && nl_viewer_sees_schedule(search->viewer, record->schedule) ? record
                                                                                       : NULL;
}

// ---- a page ------------------------------------------------------------------

// Returns false if the reply must wait for another pass, or the call has been ended.
static bool look_up_page(struct nl_control_op *op, struct nl_listing *search, const Record **ret) {
    struct found *found = (void *)search->found.data;
    size_t n = count_found(search), kept = 0;
    for (size_t i = 0; i < n; i++) {
        ret[i] = look_up(op, search, i);
    }
    if (!nl_listing_end(op)) {
        return false;
    }
    for (size_t i = 0; i < n; i++) {
        found[kept] = found[i];
        kept += ret[i] != NULL;
    }
    // Without its extra record, a full page would look like the last one.
    if (kept < n) {
        search->found.len = kept * sizeof *found;
        search->has_all = false;
        nl_listing_pause(op);
    }
    return kept == n;
}

static void reply_page(struct nl_control_op *op, struct nl_listing *search,
                       Nodelink__V1__ListSchedulesReply *reply) {
    const Request *request = (const void *)op->request;
    size_t n = count_found(search);
    struct listing listing = {.op = op, .views = calloc(n + 1, sizeof *listing.views)};
    struct nl_page page = {.view = view_schedule, .user = &listing};
    const Record **list = calloc(n + 1, sizeof(Record *));
    reply->schedules = (Record **)(uintptr_t)list;
    reply->n_schedules = n;
    if (list == NULL || listing.views == NULL) {
        nl_control_no_memory(op->call);
    } else if (request->name[0] != '\0' && n == 0) {
        nl_control_fail(op->call, NL_RPC_NOT_FOUND, "no schedule is called %s", request->name);
    } else if (look_up_page(op, search, list) && nl_page_cut(op, &reply->base, &page)) {
        nl_rpc_call_reply(op->call, &reply->base);
    }
    close_listing(&listing);
    free((void *)list);
}

// ---- the whole list ----------------------------------------------------------

static int compare_due_times(const void *left, const void *right) {
    const struct found *a = left, *b = right;
    if (a->order != b->order) {
        return a->order < b->order ? -1 : 1;
    }
    return strcmp(a->name, b->name);
}

// Encodes the next records as a reply that has no other field. Encoded replies can be joined.
static int pack_slice(const struct nl_control_op *op, struct nl_listing *search) {
    Nodelink__V1__ListSchedulesReply part = NODELINK__V1__LIST_SCHEDULES_REPLY__INIT;
    struct listing listing = {.op = op,
                              .views = calloc(PACKED_PER_TURN, sizeof *listing.views),
                              .earlier_views = search->n_packed,
                              .earlier_skipped = search->n_detailed};
    Record *records[PACKED_PER_TURN];
    if (listing.views == NULL) {
        return NL_ENOMEM;
    }
    part.schedules = records;
    for (; search->n_packed < count_found(search) && part.n_schedules < PACKED_PER_TURN;
         search->n_packed++) {
        const Record *record = look_up(op, search, search->n_packed);
        if (nl_viewer_status(search->viewer) != NL_OK) {
            break;
        }
        if (record != NULL) {
            records[part.n_schedules++] = (Record *)(uintptr_t)view_schedule(&listing, record);
        }
    }
    search->n_detailed += listing.n_skipped;
    size_t size = protobuf_c_message_get_packed_size(&part.base);
    int rv = search->packed.len + size > REPLY_BYTES_MAX ? NL_ETOOBIG : NL_OK;
    if (rv == NL_OK && size > 0 && (rv = nl_buf_reserve(&search->packed, size)) == NL_OK) {
        search->packed.len +=
            protobuf_c_message_pack(&part.base, search->packed.data + search->packed.len);
    }
    close_listing(&listing);
    return rv;
}

static void reply_whole_list(struct nl_control_op *op, struct nl_listing *search,
                             Nodelink__V1__ListSchedulesReply *reply) {
    if (search->n_packed == 0 && count_found(search) > 0) {
        qsort(search->found.data, count_found(search), sizeof(struct found), compare_due_times);
    }
    int rv = pack_slice(op, search);
    if (rv == NL_ETOOBIG) {
        nl_control_fail(op->call, NL_RPC_RESOURCE_EXHAUSTED,
                        "the reply is over the size limit of 4 MiB; set page_size, or upgrade the "
                        "client");
    } else if (rv != NL_OK) {
        nl_control_no_memory(op->call);
    } else if (search->n_packed < count_found(search)) {
        nl_listing_pause(op);
    } else {
        // protobuf-c writes an unknown field's tag, which is the first byte, and copies the rest.
        const ProtobufCFieldDescriptor *field =
            protobuf_c_message_descriptor_get_field_by_name(reply->base.descriptor, "schedules");
        ProtobufCMessageUnknownField records = {.tag = field->id,
                                                .wire_type = PROTOBUF_C_WIRE_TYPE_LENGTH_PREFIXED};
        if (search->packed.len > 0) {
            records.len = search->packed.len - 1;
            records.data = search->packed.data + 1;
            reply->base.unknown_fields = &records;
            reply->base.n_unknown_fields = 1;
        }
        nl_rpc_call_reply(op->call, &reply->base);
        reply->base.unknown_fields = NULL;
    }
}

// ---- the method --------------------------------------------------------------

static void reply_schedule_list(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const Request *request = (const void *)op->request;
    bool is_first_pass = op->kept == NULL;
    struct nl_listing *search = nl_listing_begin(op);
    if (search == NULL) {
        return;
    }
    if (is_first_pass) {
        nl_text_format(search->at, sizeof search->at, "%s", nl_page_last_name(request->page_token));
    }
    Nodelink__V1__ListSchedulesReply reply = NODELINK__V1__LIST_SCHEDULES_REPLY__INIT;
    reply.header = header;
    reply.now_ms = nl_cluster_wall_ms(op->control->server->cluster);
    if (!search_slice(op, search)) {
        nl_control_no_memory(op->call);
    } else if (!search->has_all) {
        nl_listing_pause(op);
    } else if (request->page_size == 0 && request->page_token[0] == '\0' &&
               request->name[0] == '\0' && !nl_rpc_call_is_local(op->call)) {
        reply_whole_list(op, search, &reply);
    } else {
        reply_page(op, search, &reply);
    }
}

void nl_control_list_schedules(struct nl_control_op *op) {
    nl_list_read(op, reply_schedule_list);
}
