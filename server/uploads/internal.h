// What uploads.c, upload_fetch.c, upload_id.c and upload_store.c share.
#ifndef NODELINK_SERVER_UPLOADS_INTERNAL_H
#define NODELINK_SERVER_UPLOADS_INTERNAL_H

#include "server/base/parts.h"
#include "server/uploads/uploads.h"

struct nl_upload_fetch;
struct XXH3_state_s;

enum { NL_UPLOAD_FILE_SIZE = NL_UPLOAD_ID_SIZE + 17 };

struct nl_upload {
    struct nl_uploads *uploads;
    char id[NL_UPLOAD_ID_SIZE];
    int fd;                           // -1 while nothing uses the upload
    char file[NL_UPLOAD_FILE_SIZE];   // its name in the uploads directory; "": it has none
    bool verifying;                   // found at the start; unreadable until its checksum matches
    bool synced;                      // a sync of the file was started
    uint64_t keep_until_ms;           // for the retry of a failed run; monotonic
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
// Takes over a stored file and verifies it in the background. False: out of memory.
bool nl_upload_adopt(struct nl_uploads *uploads, const char *id, const char *file, int fd,
                     uint64_t size);
// Nothing more comes: all readers hear why.
void nl_upload_break(struct nl_upload *upload, const char *why);
struct nl_server *nl_uploads_server(const struct nl_uploads *uploads);
bool nl_uploads_stopping(const struct nl_uploads *uploads);

// A new id; `key` or NULL (upload_id.c).
void nl_upload_id_make(uint64_t node, const char *user, const char *key,
                       char out[NL_UPLOAD_ID_SIZE]);
const char *nl_upload_id_key(const char *id);  // where it begins; NULL: it has none

// upload_store.c
// Returns the descriptor of a new, empty file, or -1 with errno.
int nl_upload_file_create(const struct nl_uploads *uploads, char name[NL_UPLOAD_FILE_SIZE]);
int nl_upload_file_open(struct nl_upload *upload);      // unless it is open; 0 or an errno
void nl_upload_file_close(struct nl_upload *upload);    // if it is open
void nl_upload_file_publish(struct nl_upload *upload);  // renames it, so that it survives a restart
bool nl_upload_file_is_published(const struct nl_upload *upload);
void nl_upload_file_remove(const struct nl_upload *upload);
void nl_upload_files_load(struct nl_uploads *uploads);        // calls nl_upload_adopt for each
bool nl_upload_file_matches(const struct nl_upload *upload);  // upload->sum is that of its name
// These two block, so they run in a worker. The first adds a range of the file to upload->sum.
bool nl_upload_file_hash(const struct nl_upload *upload, uint64_t offset, size_t len);
bool nl_upload_file_sync(const struct nl_upload *upload);

// Begins to copy it from the nodes that may have it: into upload->fetch. NL_ENOMEM.
int nl_upload_fetch_start(struct nl_upload *upload);
void nl_upload_fetch_stop(struct nl_upload *upload);  // also when there is none

#endif
