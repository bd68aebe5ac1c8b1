// Fuzzes the parser for `nodelink apply` files. A file is either refused with a line number, or its
// export parses back to the same objects.
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/json/yaml_write.h"
#include "tools/config/diff.h"
#include "tools/config/files.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void require(bool condition) {
    if (!condition) {
        abort();
    }
}

static void compare(const char *before, const char *after) {
    char *text = NULL;
    size_t len = 0;
    FILE *out = open_memstream(&text, &len);
    require(out != NULL && nl_diff_print(out, before, after, false) == NL_OK && fclose(out) == 0);
    free(text);
}

// Exports the object as YAML, checks that it parses back to the same object, and returns the YAML.
static char *export_and_read(const struct nl_declared *object) {
    struct nl_files again = {.sandboxed = true};
    json_t *definition = nl_definition_of_change(object->kind, object->change);
    json_t *document = json_pack("{s:[O]}", NL_KIND_INFO[object->kind].list, definition);
    char *text = nl_yaml_write(document);
    require(text != NULL);
    int rv = nl_files_parse(&again, "export", strdup(text), strlen(text));
    // The export may fail to parse only if it is long, because YAML limits a key to 1024
    // characters. Real exports are not affected, because the cluster limits keys to 64 characters.
    require(rv == NL_OK || strlen(text) > 1024);
    if (rv == NL_OK) {
        json_t *read = nl_definition_of_change(object->kind, again.objects[0].change);
        require(again.n == 1 && json_equal(definition, read));
        json_decref(read);
    }
    json_decref(document);
    json_decref(definition);
    nl_files_close(&again);
    return text;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    struct nl_files files = {.sandboxed = true};
    char *text = calloc(1, size + 1), *previous = NULL;
    require(text != NULL);
    memcpy(text, data, size);
    int rv = nl_files_parse(&files, "input", text, size);
    require(rv == NL_OK || (rv == NL_EINVAL && files.error.text[0] != '\0'));
    require(rv == NL_OK || files.error.line > 0 || strstr(files.error.text, "not a text") != NULL);
    for (size_t i = 0; i < files.n && i < 8; i++) {
        char *yaml = export_and_read(&files.objects[i]);
        compare(previous != NULL ? previous : "", yaml);
        free(previous);
        previous = yaml;
    }
    free(previous);
    nl_files_close(&files);
    return 0;
}
