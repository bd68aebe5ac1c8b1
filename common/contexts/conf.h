// Texts of settings files. Pure.
#ifndef NODELINK_COMMON_CONTEXTS_CONF_H
#define NODELINK_COMMON_CONTEXTS_CONF_H

// The lines of `text` but for those with a key that `more` has, then `more`. What people wrote
// there themselves stays. Owned; NULL: no memory.
char *nl_conf_with(const char *text, const char *more);
// A number that stands there under this key; 0: none.
unsigned long long nl_conf_number(const char *text, const char *key);

#endif
