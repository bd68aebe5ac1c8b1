#include "server/node/backup_file.h"

#include <errno.h>
#include <fcntl.h>
#include <jansson.h>
#include <nodelink/version.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/outfile.h"

enum { PIECE = 256 * 1024 };

// Lists the cluster's members as JSON. Uses the Raft log, because the configuration file may be
// outdated.
static json_t *members_to_json(const struct nl_server *server) {
    json_t *list = json_array();
    const struct nl_cluster_peer_status *peer = nl_cluster_peer_next(server->cluster, 0);
    for (; peer != NULL; peer = nl_cluster_peer_next(server->cluster, peer->id)) {
        json_array_append_new(
            list, json_pack("{s:I, s:s, s:s, s:s, s:s}", "id", (json_int_t)peer->id, "name",
                            peer->name, "raft_address", peer->raft_address, "grpc_address",
                            peer->grpc_address, "role", peer->role));
    }
    return list;
}

size_t nl_backup_head(const struct nl_server *server, const struct nl_cluster_backup *from,
                      char *out, size_t size) {
    const struct nl_settings *s = server->settings;
    struct stat st;
    if (fstat(from->fd, &st) != 0) {
        return 0;
    }
    json_t *head =
        json_pack("{s:s, s:s, s:s, s:I, s:I, s:I, s:s, s:I, s:I, s:o}", "cluster", s->cluster_name,
                  "node", s->node_name, "version", NL_VERSION, "index", (json_int_t)from->index,
                  "term", (json_int_t)from->term, "current_term", (json_int_t)from->current_term,
                  "incarnation", from->incarnation, "created", (json_int_t)time(NULL), "bytes",
                  (json_int_t)st.st_size, "members", members_to_json(server));
    char *text = json_dumps(head, JSON_COMPACT);
    int n = text != NULL ? snprintf(out, size, "nodelink-backup 1\n%s\n", text) : -1;
    free(text);
    json_decref(head);
    return n > 0 && (size_t)n < size ? (size_t)n : 0;
}

struct writer {
    struct nl_outfile out;
    struct nl_sha256 *sha256;
    char *piece;
};

static int write_and_hash(struct writer *w, const char *data, size_t len) {
    nl_sha256_update(w->sha256, data, len);
    return nl_outfile_write(&w->out, data, len) == NL_OK ? 0 : w->out.error;
}

static int write_backup_contents(struct writer *w, const char *head, size_t head_len, int from) {
    uint8_t digest[NL_SHA256_LEN];
    ssize_t n = 0;
    int rv = write_and_hash(w, head, head_len);
    while (rv == 0 && (n = read(from, w->piece, PIECE)) != 0) {
        rv = n > 0 ? write_and_hash(w, w->piece, (size_t)n) : errno == EINTR ? 0 : errno;
    }
    nl_sha256_peek(w->sha256, digest);
    rv = rv == 0 ? write_and_hash(w, (const char *)digest, sizeof digest) : rv;
    return rv == 0 && nl_outfile_commit(&w->out) != NL_OK ? w->out.error : rv;
}

int nl_backup_write(const char *path, const char *head, size_t head_len, int fd) {
    static const struct nl_outfile_options options = {.kind = NL_OUTFILE_OWN};
    struct writer w = {.sha256 = nl_sha256_new(), .piece = malloc(PIECE)};
    int rv = ENOMEM;
    if (w.sha256 != NULL && w.piece != NULL) {
        rv = nl_outfile_open(&w.out, AT_FDCWD, path, &options) == NL_OK
                 ? write_backup_contents(&w, head, head_len, fd)
                 : w.out.error;
        nl_outfile_close(&w.out);
    }
    free(w.piece);
    nl_sha256_free(w.sha256);
    return rv;
}
