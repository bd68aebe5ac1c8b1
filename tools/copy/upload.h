// What is copied to many agents, given to the cluster once.
#ifndef NODELINK_TOOLS_COPY_UPLOAD_H
#define NODELINK_TOOLS_COPY_UPLOAD_H

#include "tools/copy/copy.h"
#include "tools/upload/upload.h"

// As nl_upload_send, from the copy's paths.
int nl_copy_upload(struct nl_cli *cli, const struct nl_copy *copy, struct nl_uploaded **ret);

#endif
