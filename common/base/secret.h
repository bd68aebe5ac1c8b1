// Memory that holds a token, password or key.
#ifndef NODELINK_COMMON_BASE_SECRET_H
#define NODELINK_COMMON_BASE_SECRET_H

// Overwrites the string and frees it. NULL is allowed.
void nl_free_secret(char *text);

#endif
