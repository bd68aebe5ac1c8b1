#include "common/proto/users.h"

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
