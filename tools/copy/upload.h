// When files are copied to many agents, these functions upload them to the cluster only once.
#ifndef NODELINK_TOOLS_COPY_UPLOAD_H
#define NODELINK_TOOLS_COPY_UPLOAD_H

#include "tools/copy/copy.h"
#include "tools/upload/upload.h"

// Both functions return the result of nl_upload_send.

// Uploads the files, but omits the content of those that all `agents` already have.
int nl_copy_upload(struct nl_cli *cli, const struct nl_copy *copy, const struct nl_selected *agents,
                   struct nl_uploaded **ret);
// Uploads the digests of the files instead of their content, for a dry run.
int nl_copy_upload_digests(struct nl_cli *cli, const struct nl_copy *copy,
                           struct nl_uploaded **ret);

#endif
