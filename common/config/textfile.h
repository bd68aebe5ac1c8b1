// Text files as people, editors and other systems save them. Any thread.
#ifndef NODELINK_COMMON_CONFIG_TEXTFILE_H
#define NODELINK_COMMON_CONFIG_TEXTFILE_H

#include <stddef.h>

// The whole file with '\n' at the ends of lines: UTF-16 becomes UTF-8; a byte order mark, CR LF, CR
// alone and no-break spaces are taken. Other bytes stay, since a comment may have them. Owned. As
// nl_fs_read; NL_EINVAL: not text.
int nl_textfile_read(const char *path, size_t limit, char **ret);
// The same of bytes that are there already; they are changed or freed.
int nl_textfile_clean(char *take_data, size_t len, char **ret);

// Reads a token file: a private text file with one line, which is returned without the blanks
// around it. Errors as nl_fs_read_secret. Not for the cluster secret, where every byte counts: a
// node that dropped a byte order mark could no longer authenticate to an older node.
int nl_textfile_read_token(const char *path, char **ret);

#endif
