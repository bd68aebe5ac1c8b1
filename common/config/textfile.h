// Reads UTF-8 text files with any line endings. Any thread.
#ifndef NODELINK_COMMON_CONFIG_TEXTFILE_H
#define NODELINK_COMMON_CONFIG_TEXTFILE_H

#include <stddef.h>

// Reads the whole file into *ret (owned). Converts CR LF and CR to '\n' and no-break spaces to
// spaces, and removes a byte order mark. Other bytes stay, since a comment may contain them. Errors
// as for nl_fs_read; NL_EINVAL: the file contains a NUL, as one in UTF-16 does.
int nl_textfile_read(const char *path, size_t limit, char **ret);
// Like nl_textfile_read, but keeps no-break spaces.
int nl_textfile_read_verbatim(const char *path, size_t limit, char **ret);
// Like nl_textfile_read, for bytes in memory. Takes ownership of `take_data`.
int nl_textfile_clean(char *take_data, size_t len, char **ret);
// Returns the text for an error of these functions, to be printed after the file's name.
const char *nl_textfile_problem(int err);

// Reads a token file: a private text file with one line, which is returned without the blanks
// around it. Errors as nl_fs_read_secret. Not for the cluster secret, where every byte counts: a
// node that dropped a byte order mark could no longer authenticate to its peers.
int nl_textfile_read_token(const char *path, char **ret);

#endif
