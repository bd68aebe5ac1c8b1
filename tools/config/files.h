// The objects that configuration files declare.
#ifndef NODELINK_TOOLS_CONFIG_FILES_H
#define NODELINK_TOOLS_CONFIG_FILES_H

#include "common/base/buf.h"
#include "common/json/definition.h"
#include "tools/config/yaml_read.h"

struct nl_declared {
    enum nl_kind kind;
    const char *name, *file;
    json_t *lines;  // see nl_yaml_handler
    Nodelink__V1__ConfigChange *change;
};

// Starts zeroed, and is closed in every case.
struct nl_files {
    struct nl_declared *objects;  // in the order of the files
    size_t n;
    json_t *names[NL_KINDS];     // name -> index; NULL: no file has a list of this kind
    const char *file;            // the one that is being read, or has the error
    struct nl_yaml_error error;  // line 0: it is about the whole file
    bool sandboxed;              // read no other file and no environment variable
    // Private.
    struct nl_buf storage;
    json_t *schema, *paths;
    json_t *skipped, *referenced;  // path -> reason; the real paths of all files that were used
    size_t n_lists;
    enum nl_kind kind;
};
void nl_files_close(struct nl_files *files);

// Reads a file, "-" for standard input, or the *.yaml and *.yml files below a directory. Names that
// start with a dot are skipped. NL_EINVAL with files->file and files->error; NL_ENOMEM.
int nl_files_read(struct nl_files *files, const char *path);
// The same for bytes in memory. Takes them; they must be followed by a NUL.
int nl_files_parse(struct nl_files *files, const char *path, char *take_data, size_t len);

// Appends a text to the array for each file that was found but contributed nothing.
void nl_files_warn_of_skipped(const struct nl_files *files, json_t *warnings);

// The line of the object's field, or of the object if it does not have that field.
size_t nl_declared_line(const struct nl_declared *object, const char *field);

#endif
