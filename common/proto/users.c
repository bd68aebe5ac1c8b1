#include "common/proto/users.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

char *const NL_PERMISSIONS[] = {"view", "output",  "run",    "cancel", "shell", "put",
                                "get",  "forward", "docker", "admin",  NULL};

static size_t permission_index(const char *permission) {
    size_t n = 0;
    while (NL_PERMISSIONS[n] != NULL && strcmp(NL_PERMISSIONS[n], permission) != 0) {
        n++;
    }
    return n;
}

static int compare_permissions(const void *a, const void *b) {
    size_t x = permission_index(*(char *const *)a), y = permission_index(*(char *const *)b);
    return (x > y) - (x < y);
}

void nl_permissions_sort(char **permissions, size_t n) {
    if (n > 1) {
        qsort((void *)permissions, n, sizeof *permissions, compare_permissions);
    }
}

bool nl_is_email_address(const char *name) {
    const char *at = strchr(name, '@');
    return at != NULL && at != name && at[1] != '\0' && strpbrk(name, "|:/") == NULL;
}

static int to_ascii_lower(char c) {
    return c >= 'A' && c <= 'Z' ? c - 'A' + 'a' : c;
}

bool nl_user_names_match(const char *a, const char *b) {
    size_t i = 0;
    while (a[i] != '\0' && to_ascii_lower(a[i]) == to_ascii_lower(b[i])) {
        i++;
    }
    return a[i] == b[i] && (nl_is_email_address(a) || strcmp(a, b) == 0);
}

bool nl_identities_match(const Nodelink__V1__Identity *a, const Nodelink__V1__Identity *b) {
    return a != NULL && b != NULL && strcmp(a->subject, b->subject) == 0 &&
           strcmp(a->issuer, b->issuer) == 0;
}

size_t nl_name_issuer_len(const char *name) {
    const char *end = strchr(name, '#');
    bool is_url = strncmp(name, "https://", strlen("https://")) == 0 ||
                  strncmp(name, "http://", strlen("http://")) == 0;
    return is_url && end != NULL ? (size_t)(end - name) : 0;
}

bool nl_name_with_issuer(const char *issuer, const char *name, char *out, size_t size) {
    return (size_t)snprintf(out, size, "%s#%s", issuer, name) < size;
}
