#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/config/textfile.h"
#include "common/contexts/conf.h"
#include "common/contexts/contexts.h"
#include "common/tls/node_trust.h"
#include "common/tls/store.h"

enum { CONF_MAX = 1 << 20 };

// Prints gRPC addresses from the `members` setting, whose entries are NAME/ID/RAFT/GRPC. With
// `own`, prints only this node's address, and otherwise only those of the other nodes.
static void print_member_addresses(FILE *out, const char *conf, bool own) {
    char *members = nl_conf_text(conf, "members"), *rest = members, *member;
    while ((member = strsep(&rest, ", \t\"'")) != NULL) {
        const char *id = strchr(member, '/');
        if (id != NULL && (strtoull(id + 1, NULL, 10) == nl_conf_number(conf, "node-id")) == own) {
            fprintf(out, "%s%s", ftell(out) > 0 ? "," : "", strrchr(member, '/') + 1);
        }
    }
    free(members);
}

// Returns the nodes' addresses. This node comes first, because `members` may still list nodes that
// were removed.
static char *list_node_addresses(const char *conf) {
    char *text = NULL, *listen = nl_conf_text(conf, "grpc-address");
    size_t len = 0;
    FILE *out = open_memstream(&text, &len);
    if (out != NULL) {
        print_member_addresses(out, conf, true);
        fputs(ftell(out) == 0 && listen != NULL ? listen : "", out);
        print_member_addresses(out, conf, false);
    }
    free(listen);
    if (out == NULL || fclose(out) != 0 || len == 0) {
        free(text);
        return NULL;
    }
    return text;
}

// Returns the path of the CA file. After a CA rotation, the current file is in the node's
// certificate store.
static char *find_ca_file(const char *conf) {
    char *file = nl_conf_text(conf, "tls-ca-file"), *data = nl_conf_text(conf, "data-dir");
    char stored[NL_TLS_STORED_SIZE];
    if (file != NULL && data != NULL) {
        nl_tls_store_use_beside(data);
    }
    // Without a record, the client saves the time to parse the node's certificates.
    if (file != NULL && data != NULL && nl_tls_trust_has_record(data)) {
        char *cert = nl_conf_text(conf, "tls-cert-file");
        nl_tls_trust_use(data, file, cert);
        free(cert);
    }
    char *current = file != NULL ? strdup(nl_tls_store_path(file, stored)) : NULL;
    free(data);
    free(file);
    return current;
}

bool nl_context_of_local_node(struct nl_context *ret) {
    const char *path = getenv("NODELINKD_CONFIG");
    char *conf = NULL;
    *ret = (struct nl_context){0};
    path = path != NULL && *path != '\0' ? path : "/etc/nodelink/nodelinkd.conf";
    if (nl_fs_is_special(path) || nl_textfile_read(path, CONF_MAX, &conf) != NL_OK) {
        return false;
    }
    ret->addresses = list_node_addresses(conf);
    ret->ca_file = ret->addresses != NULL ? find_ca_file(conf) : NULL;
    free(conf);
    return ret->addresses != NULL;
}
