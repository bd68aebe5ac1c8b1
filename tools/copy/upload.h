// The files of a copy to many agents, uploaded to the cluster once.
#ifndef NODELINK_TOOLS_COPY_UPLOAD_H
#define NODELINK_TOOLS_COPY_UPLOAD_H

#include "tools/copy/copy.h"
#include "tools/upload/upload.h"

// These two return what nl_upload_send returns.

// Leaves out the content of the files that all these agents already have.
int nl_copy_upload(struct nl_cli *cli, const struct nl_copy *copy, const struct nl_selected *agents,
                   struct nl_uploaded **ret);
// Uploads the digests of the files instead of their content, for a dry run.
int nl_copy_upload_digests(struct nl_cli *cli, const struct nl_copy *copy,
                           struct nl_uploaded **ret);

#endif
