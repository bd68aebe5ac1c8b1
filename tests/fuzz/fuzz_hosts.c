// A file for --hosts-from is either refused with a message, or its groups are valid selectors.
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

static int has_agent(void *user, const char *name, bool *ret_found) {
    (void)user;
    *ret_found = name[0] == 'd' && strlen(name) < 10;
    return NL_OK;
}

static void choose(struct nl_inventory *inventory, const char *group) {
    struct nl_selector *c = nl_selector_new();
    struct nl_selector_error error;
    struct nl_buf names = {0};
    require(c != NULL);
    if (nl_inventory_hosts(inventory, group, &names) == NL_OK && names.len > 1) {
        require(nl_selector_add(c, (const char *)names.data, &error) == NL_OK);
    }
    nl_buf_close(&names);
    nl_selector_free(c);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    struct nl_inventory *inventory =
        nl_inventory_new(&(struct nl_inventory_hooks){.has_agent = has_agent});
    char *text = calloc(1, size + 1);
    require(inventory != NULL && text != NULL);
    memcpy(text, data, size);
    int rv = nl_inventory_parse(inventory, "input", text);
    require(rv == NL_OK || (rv == NL_EINVAL && nl_inventory_error(inventory)[0] != '\0'));
    if (rv == NL_OK) {
        choose(inventory, "all");
        choose(inventory, "ungrouped");
        choose(inventory, "web");
    }
    nl_inventory_free(inventory);
    free(text);
    return 0;
}
