#include "common/health/node_files.h"

#include <stdlib.h>
#include <string.h>

#include "common/base/text.h"
#include "common/term/columns.h"
#include "common/term/escape.h"

typedef Nodelink__V1__GetStatusReply Reply;

// Adds "NODE WHAT: WHY. Next: NEXT", unless `why` is empty.
static void note(struct nl_overview *o, const char *node, const char *what, const char *why,
                 const char *next) {
    if (why[0] == '\0' || o->n_notes == NL_NOTES_MAX) {
        return;
    }
    char *shown = nl_text_escaped(why);
    nl_text_format(o->notes[o->n_notes++], sizeof o->notes[0], "%s %s: %s. Next: %s", node, what,
                   shown != NULL ? shown : "?", next);
    free(shown);
}

void nl_overview_note_rejected_tls(struct nl_overview *o) {
    for (size_t i = 0; i < o->n_nodes; i++) {
        const struct nl_node_view *node = &o->nodes[i];
        if (node->reply != NULL) {
            note(o, node->name, "rejected its new TLS files and uses the previous ones",
                 node->reply->tls_rejected, "fix the files before you restart that node");
        }
    }
}

// Adds one note for all members that have the same error as the member at index `first`. Adds
// nothing if an earlier member has that error, too.
static void note_tls_error(struct nl_overview *o, const struct nl_node_view *node, size_t first) {
    const Reply *reply = node->reply;
    const char *error = reply->members[first]->tls_error;
    char what[400] = "can't connect with TLS to ";
    for (size_t i = 0; i < reply->n_members; i++) {
        if (strcmp(reply->members[i]->tls_error, error) != 0) {
            continue;
        }
        if (i < first) {
            return;
        }
        nl_text_append(what, sizeof what, i > first ? ", " : "");
        nl_text_append(what, sizeof what, reply->members[i]->name);
    }
    note(o, node->name, what, error, "run nodelinkd validate on these nodes");
}

static bool is_refused_by(const struct nl_node_view *node, const char *name) {
    for (size_t i = 0; node->reply != NULL && i < node->reply->n_members; i++) {
        const Nodelink__V1__Member *member = node->reply->members[i];
        if (member->lost_data && strcmp(member->name, name) == 0) {
            return true;
        }
    }
    return false;
}

static void note_lost_data(struct nl_overview *o, const char *name) {
    for (size_t i = 0; i < o->n_nodes; i++) {
        if (is_refused_by(&o->nodes[i], name)) {
            note(o, name, "is refused", "it has lost its data and started with a new directory",
                 "put its data directory back, or empty the new one and run nodelinkd rejoin "
                 "there. If half of the nodes have lost their data, see \"Recover from a lost "
                 "quorum\" in the manual");
            return;
        }
    }
}

void nl_overview_note_node_files(struct nl_overview *o) {
    for (size_t i = 0; i < o->n_nodes; i++) {
        const struct nl_node_view *node = &o->nodes[i];
        const Reply *reply = node->reply;
        note_lost_data(o, node->name);
        if (reply == NULL) {
            continue;
        }
        if (o->n_nodes > 1) {
            note(o, node->name, "uses a certificate that other nodes reject", reply->tls_warning,
                 "replace the certificate");
        }
        for (size_t k = 0; k < reply->n_members; k++) {
            note_tls_error(o, node, k);
        }
        note(o, node->name, "has an unusable issuer for joining hosts", reply->issuer_error,
             "replace or remove the issuer, and reload that node");
        note(o, node->name, "rejected its configuration file and uses the previous settings",
             reply->config_error,
             "fix the file and reload that node; it cannot restart until then");
    }
}
