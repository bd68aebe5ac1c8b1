// What many tasks are to read, or one that goes on without its client: given to the cluster once
// (ControlService.Upload).
#ifndef NODELINK_TOOLS_UPLOAD_UPLOAD_H
#define NODELINK_TOOLS_UPLOAD_UPLOAD_H

#include <stddef.h>
#include <stdint.h>

#include "tools/core/cli.h"
#include "tools/upload/upload_source.h"

struct nl_uploaded;

struct nl_upload_input {
    const char *what;  // "give the cluster ...", for errors
    struct nl_upload_origin supply;
    uint64_t size;  // of all; 0: not known
    char key[65];   // names it, so that it can be gone on with; "": it can't
};

// Gives it to a node. If that one or this program dies, it goes on with what another node, or the
// same one, has of it. NL_EXIT_OK, or it was said on stderr. The cluster keeps it until
// nl_uploaded_free, and beyond that while a task needs it. Runs a client's loop.
int nl_upload_send(struct nl_cli *cli, const struct nl_upload_input *source, uint64_t patience_ms,
                   struct nl_uploaded **ret);
const char *nl_uploaded_id(const struct nl_uploaded *given);
void nl_uploaded_free(struct nl_uploaded *given);  // NULL is allowed

#endif
