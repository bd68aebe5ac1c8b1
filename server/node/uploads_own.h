// What uploads.c and upload_fetch.c share.
#ifndef NODELINK_SERVER_NODE_UPLOADS_OWN_H
#define NODELINK_SERVER_NODE_UPLOADS_OWN_H

#include "server/base/parts.h"
#include "server/node/uploads.h"

struct nl_upload_fetch;
struct XXH3_state_s;

struct nl_upload {
    struct nl_uploads *uploads;
    char id[NL_UPLOAD_ID_SIZE];
    int fd;
    uint64_t size;                    // that can be read
    bool finished, broken, original;  // original: a client gave it to this node
    unsigned refs;                    // writer and readers
    unsigned busy;                    // pieces at the pool
    uint64_t idle_since_ms;           // when the last reference went
    bool writing;                     // somebody waits for the end of its write
    bool written_to;                  // a piece is on its way to the disk, wanted or not
    bool has_writer;                  // a client
    struct XXH3_state_s *sum;         // owned; of what is there
    struct nl_upload_reader *readers;
    struct nl_upload_fetch *fetch;  // while it comes from another node
    char error[256];
    struct nl_upload *prev, *next;
};

// NULL, with a sentence: no file can be made.
struct nl_upload *nl_upload_make(struct nl_uploads *uploads, const char *id, char *error,
                                 size_t size);
// Nothing more comes: all readers hear why.
void nl_upload_break(struct nl_upload *upload, const char *why);
struct nl_server *nl_uploads_server(const struct nl_uploads *uploads);
bool nl_uploads_stopping(const struct nl_uploads *uploads);

// A new id; `key` or NULL (upload_id.c).
void nl_upload_id_make(uint64_t node, const char *user, const char *key,
                       char out[NL_UPLOAD_ID_SIZE]);
const char *nl_upload_id_key(const char *id);  // where it begins; NULL: it has none

// Begins to copy it from the nodes that may have it: into upload->fetch. NL_ENOMEM.
int nl_upload_fetch_start(struct nl_upload *upload);
void nl_upload_fetch_stop(struct nl_upload *upload);  // also when there is none

#endif
