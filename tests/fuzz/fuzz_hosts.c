// A file of --hosts-from: names, INI, YAML or JSON. Refused with a sentence, or names that can be
// read as a selection is.
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/selector/selector.h"
#include "tools/select/inventory.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void require(bool condition) {
    if (!condition) {
        abort();
    }
}

static void choose(struct nl_inventory *hosts, const char *group) {
    struct nl_selector *c = nl_selector_new();
    struct nl_selector_error error = {.text = ""};
    struct nl_buf names = {0};
    require(c != NULL);
    if (nl_inventory_group(hosts, group, &names) && names.len > 1) {
        int rv = nl_selector_add(c, (const char *)names.data, &error);
        require(rv == NL_OK || (rv == NL_EINVAL && error.text[0] != '\0'));
    }
    nl_buf_close(&names);
    nl_selector_free(c);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    struct nl_inventory hosts = {0};
    char *text = calloc(1, size + 1);
    require(text != NULL);
    memcpy(text, data, size);
    int rv = nl_inventory_parse(&hosts, text);
    require(rv == NL_OK || (rv == NL_EINVAL && hosts.error[0] != '\0'));
    if (rv == NL_OK) {
        choose(&hosts, "all");
        choose(&hosts, "web");
    }
    nl_inventory_close(&hosts);
    free(text);
    return 0;
}
