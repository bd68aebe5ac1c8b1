#include "common/proto/users.h"

#include <stdio.h>
#include <string.h>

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
