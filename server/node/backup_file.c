#include "server/node/backup_file.h"

#include <errno.h>
#include <fcntl.h>
#include <jansson.h>
#include <nodelink/version.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/outfile.h"
#include "common/tls/renew.h"
#include "server/auth/node_tls.h"
#include "server/base/shared_settings.h"

enum { PIECE = 256 * 1024, PEM_MAX = 32 * 1024 };

void nl_backup_secret_check(const uint8_t proof[NL_SHA256_LEN], char ret[2 * NL_SHA256_LEN + 1]) {
    uint8_t hash[NL_SHA256_LEN];
    nl_sha256_of(proof, NL_SHA256_LEN, hash);
    nl_hex_encode(hash, sizeof hash, ret);
}

// Lists the cluster's members as JSON. Uses the Raft log, because the configuration file may be
// outdated.
static json_t *members_to_json(const struct nl_server *server) {
    json_t *list = json_array();
    const struct nl_cluster_peer_status *peer = nl_cluster_peer_next(server->cluster, 0);
    for (; peer != NULL; peer = nl_cluster_peer_next(server->cluster, peer->id)) {
        json_array_append_new(
            list, json_pack("{s:I, s:s, s:s, s:s, s:s, s:s?}", "id", (json_int_t)peer->id, "name",
                            peer->name, "raft_address", peer->raft_address, "grpc_address",
                            peer->grpc_address, "role", peer->role, "http_url", peer->http_url));
    }
    return list;
}

// Adds the certificates of a small local file to the header, without any key that the file holds.
// Of a renewal series, only the current certificate is added. A file that is unreadable or too
// large is left out, because the backup is useful without it.
static void add_certificates(json_t *head, const char *field, const char *path) {
    char *pem = nl_node_tls_read_certs(path);
    uint64_t next_s;
    if (pem == NULL) {
        return;
    }
    char *current = nl_tls_turn(pem, (uint64_t)time(NULL), &next_s);
    const char *certs = current != NULL ? current : pem;
    if (strlen(certs) <= PEM_MAX) {
        json_object_set_new(head, field, json_string(certs));
    }
    free(current);
    free(pem);
}

// Returns the settings that a restore cannot apply to another server. Owned; NULL: no memory.
static char *list_local_settings(const struct nl_settings *s) {
    char *text = NULL, *of_files = nl_settings_list(s, NL_SETTINGS_LOCAL_VALUES);
    size_t size;
    FILE *out = of_files != NULL ? open_memstream(&text, &size) : NULL;
    if (out == NULL) {
        free(of_files);
        return NULL;
    }
    fputs(of_files, out);
    free(of_files);
    if (s->http_tls_cert_file != NULL && s->http_tls_key_file != NULL) {
        fprintf(out, "http-tls-cert-file = %s\nhttp-tls-key-file = %s\n", s->http_tls_cert_file,
                s->http_tls_key_file);
    }
    if (s->http_advertise_host != NULL) {
        fprintf(out, "http-advertise-host = %s\n", s->http_advertise_host);
    }
    const char *http = s->http_listen != NULL ? s->http_listen : "";
    if (strncmp(http, "0.0.0.0:", 8) == 0 || strncmp(http, "[::]:", 5) == 0) {
        fprintf(out, "http-listen = %s\n", http);
    }
    for (size_t i = 0; i < s->n_members; i++) {
        const struct nl_cluster_member *m = &s->members[i];
        if (m->id == s->node_id && strcmp(m->grpc_address, s->grpc_address) != 0) {
            fprintf(out, "grpc-address = %s\n", s->grpc_address);
        }
        if (m->id == s->node_id && strcmp(m->raft_address, s->raft_address) != 0) {
            fprintf(out, "raft-address = %s\n", s->raft_address);
        }
    }
    return fclose(out) == 0 ? text : NULL;
}

// Adds the node's configuration to the header. Settings that are not valid UTF-8 are left out, and
// a restore then reports them as missing.
static void add_configuration(json_t *head, const struct nl_server *server) {
    const struct nl_settings *s = server->settings;
    char check[2 * NL_SHA256_LEN + 1];
    char *shared = nl_settings_list(s, NL_SETTINGS_VALUES), *local = list_local_settings(s);
    if (json_object_set_new(head, "local_settings", json_string(local)) == 0) {
        json_object_set_new(head, "settings", json_string(shared));
    }
    free(shared);
    free(local);
    nl_backup_secret_check(server->secret_proof, check);
    json_object_set_new(head, "secret_check", json_string(check));
    json_object_set_new(head, "tls", json_boolean(s->tls_cert_file != NULL));
    add_certificates(head, "certificate", s->tls_cert_file);
    add_certificates(head, "ca", s->tls_ca_file);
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
    add_configuration(head, server);
    char *text = json_dumps(head, JSON_COMPACT);
    int n = text != NULL ? snprintf(out, size, NL_BACKUP_MAGIC "%s\n", text) : -1;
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
