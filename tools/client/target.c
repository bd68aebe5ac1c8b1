// Parses the addresses of a cluster and reads its token file.

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "common/base/err.h"
#include "common/base/secret.h"
#include "common/base/text.h"
#include "common/config/config.h"
#include "common/config/textfile.h"
#include "common/net/proxy.h"
#include "common/net/url.h"
#include "common/proto/names.h"
#include "tools/client/errors.h"
#include "tools/client/internal.h"

enum { TOKEN_FILE_MAX = 64 * 1024 };

bool nl_client_target_has(const struct nl_client_target *target, const char *address) {
    for (size_t i = 0; i < target->n_addresses; i++) {
        if (strcmp(target->addresses[i], address) == 0) {
            return true;
        }
    }
    return false;
}

bool nl_client_is_loopback(const char *address) {
    char text[sizeof "http://" + NL_CLIENT_ADDRESS_SIZE];
    struct nl_url url;
    nl_text_format(text, sizeof text, "http://%s", address);
    return nl_url_parse(text, &url) && url.path[0] == '\0' && nl_url_is_loopback(&url);
}

bool nl_client_may_contact(const struct nl_client_target *target, const char *address,
                           struct nl_client_error *ret_error) {
    const char *proxy = nl_proxy_address();
    bool is_local = nl_client_is_loopback(address);
    if (target->tls.ca_file != NULL || target->insecure ||
        (is_local && (proxy == NULL || nl_client_is_loopback(proxy)))) {
        return true;
    }
    nl_client_not_connected(address, ret_error);
    ret_error->unverified = true;
    nl_text_format(ret_error->text, sizeof ret_error->text,
                   "no CA certificate is set, so your token would be sent unencrypted to %s%s",
                   is_local ? "the proxy " : "", is_local ? proxy : address);
    nl_text_format(ret_error->next, sizeof ret_error->next,
                   "set NODELINK_CACERT to the cluster's ca.pem; for a cluster without TLS, add "
                   "--insecure");
    return false;
}

static int add_address(struct nl_client_target *target, char *address) {
    char **addresses =
        realloc(target->addresses, (target->n_addresses + 1) * sizeof *target->addresses);
    if (addresses == NULL) {
        free(address);
        return NL_ENOMEM;
    }
    target->addresses = addresses;
    addresses[target->n_addresses++] = address;
    return NL_OK;
}

int nl_client_parse_addresses(const char *list, struct nl_client_target *target, char *error,
                              size_t error_size) {
    for (const char *at = list; at != NULL;) {
        const char *comma = strchr(at, ',');
        size_t len = comma != NULL ? (size_t)(comma - at) : strlen(at);
        size_t blanks = strspn(at, " ");
        blanks = blanks < len ? blanks : len;
        const char *text = at + blanks;
        len -= blanks;
        while (len > 0 && text[len - 1] == ' ') {
            len--;
        }
        char *copy = strndup(text, len), *address = NULL;
        int rv = copy != NULL ? nl_complete_address(copy, NL_GRPC_PORT, &address) : NL_ENOMEM;
        free(copy);
        if (rv != NL_OK || strlen(address) >= NL_CLIENT_ADDRESS_SIZE) {
            free(address);
            snprintf(error, error_size, "'%.*s' in '%s' is not HOST:PORT", (int)len, text, list);
            return NL_EINVAL;
        }
        if (add_address(target, address) != NL_OK) {
            snprintf(error, error_size, "out of memory");
            return NL_ENOMEM;
        }
        at = comma != NULL ? comma + 1 : NULL;
    }
    return NL_OK;
}

void nl_client_target_close(struct nl_client_target *target) {
    for (size_t i = 0; i < target->n_addresses; i++) {
        free(target->addresses[i]);
    }
    free(target->addresses);
    free(target->token);
    nl_member_cache_close(&target->learned);
    *target = (struct nl_client_target){0};
}

static bool looks_like_jwt(const char *text) {
    static const char LETTERS[] =
        "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    const char *at = text + strspn(text, LETTERS);
    for (int dots = 0; dots < 2; dots++) {
        if (*at != '.') {
            return false;
        }
        at += 1 + strspn(at + 1, LETTERS);
    }
    return strncmp(text, "eyJ", 3) == 0 && at[strspn(at, " \t\r\n")] == '\0';
}

int nl_client_read_token(const char *path, char **ret) {
    struct stat st;
    char *text = NULL;
    int rv = nl_textfile_read_token(path, ret);
    if (rv != NL_EPERM || stat(path, &st) != 0 || (st.st_mode & (S_IWGRP | S_IWOTH)) != 0 ||
        nl_textfile_read(path, TOKEN_FILE_MAX, &text) != NL_OK) {
        return rv;
    }
    if (!looks_like_jwt(text)) {
        nl_free_secret(text);
        return rv;
    }
    text[strcspn(text, " \t\r\n")] = '\0';
    *ret = text;
    return NL_OK;
}
