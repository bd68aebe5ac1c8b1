// Tests how flags, environment variables and the user's configuration select the cluster and the
// credentials.
#include "tools/core/target.h"

#include <ftw.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include <cmocka.h>

#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/tls/generate.h"

static char home[] = "/tmp/test-target-XXXXXX";
static char other_ca[64];
static struct nl_tls_pair authority;

struct row {
    const char *cluster_flag, *address_flag;
    const char *cluster, *addresses, *token;  // values of the environment variables
    bool other_ca;                            // NODELINK_CACERT is set
    const char *want_address;                 // the first address, or NULL if an error is expected
    const char *want_token;
    const char *want_ca;  // the expected suffix of the CA file's path
};

#define PROD_CA "clusters/prod/ca.pem"
static const struct row ROWS[] = {
    // The default cluster is used unless other addresses are given. Such addresses never receive
    // the default cluster's token.
    {.want_address = "p1:7000", .want_token = "of-prod", .want_ca = PROD_CA},
    {.address_flag = "p2", .want_address = "p2:7000", .want_token = "of-prod", .want_ca = PROD_CA},
    {.address_flag = "x", .want_address = "x:7000"},
    {.address_flag = "p2,x", .want_address = "p2:7000"},
    {.addresses = "x:1", .token = "t", .want_address = "x:1", .want_token = "t"},
    {.addresses = "p1:7000",
     .want_address = "p1:7000",
     .want_token = "of-prod",
     .want_ca = PROD_CA},
    {.token = "t", .want_address = "p1:7000", .want_token = "t", .want_ca = PROD_CA},
    {.other_ca = true, .want_address = "p1:7000", .want_token = "of-prod", .want_ca = "other.pem"},
    // If NODELINK_CLUSTER selects the cluster, the other environment variables also apply, unless
    // they conflict with that cluster.
    {.cluster = "lab", .want_address = "l1:9000"},
    {.cluster = "lab", .token = "t", .want_address = "l1:9000", .want_token = "t"},
    {.cluster = "lab", .addresses = "x"},
    {.cluster = "lab", .addresses = "x", .address_flag = "y", .want_address = "y:7000"},
    // A cluster selected on the command line overrides all environment variables.
    {.cluster_flag = "prod",
     .cluster = "lab",
     .addresses = "x",
     .token = "t",
     .other_ca = true,
     .want_address = "p1:7000",
     .want_token = "of-prod",
     .want_ca = PROD_CA},
    {.cluster_flag = "lab",
     .addresses = "x",
     .token = "t",
     .other_ca = true,
     .want_address = "l1:9000",
     .want_token = "t"},
    {.cluster_flag = "prod",
     .address_flag = "tunnel",
     .want_address = "tunnel:7000",
     .want_token = "of-prod",
     .want_ca = PROD_CA},
    {.cluster_flag = "none"},
    {.cluster_flag = "../clusters/prod"},
    {.cluster = "none"},
};

static void set(const char *name, const char *value) {
    assert_int_equal(value != NULL ? setenv(name, value, 1) : unsetenv(name), 0);
}

static void set_all(const struct row *row) {
    set("NODELINK_CLUSTER", row->cluster);
    set("NODELINK_ADDR", row->addresses);
    set("NODELINK_TOKEN", row->token);
    set("NODELINK_CACERT", row->other_ca ? other_ca : NULL);
}

static bool ends_with(const char *text, const char *end) {
    if (text == NULL || end == NULL) {
        return text == NULL && end == NULL;
    }
    size_t len = strlen(text);
    return len >= strlen(end) && strcmp(text + len - strlen(end), end) == 0;
}

static void the_cluster_that_is_meant(void **state) {
    (void)state;
    for (size_t i = 0; i < sizeof ROWS / sizeof *ROWS; i++) {
        const struct row *row = &ROWS[i];
        struct nl_cli cli = {.cluster = row->cluster_flag, .address_flag = row->address_flag};
        set_all(row);
        if (row->want_address != NULL && row->want_ca == NULL) {  // so it needs --insecure
            struct nl_cli plain = cli;
            assert_int_equal(nl_target_load(&plain), NL_EXIT_USAGE);
            assert_null(plain.target.tls.ca_file);
            nl_target_close(&plain);
            cli.insecure = true;
        }
        int rc = nl_target_load(&cli);
        assert_int_equal(rc, row->want_address != NULL ? NL_EXIT_OK : NL_EXIT_USAGE);
        if (row->want_address != NULL) {
            const char *token = cli.target.token != NULL ? cli.target.token : "";
            const char *wanted = row->want_token != NULL ? row->want_token : "";
            if (strcmp(cli.target.addresses[0], row->want_address) != 0 ||
                strcmp(token, wanted) != 0 || !ends_with(cli.target.tls.ca_file, row->want_ca)) {
                fail_msg("row %zu: %s, token '%s', CA %s", i, cli.target.addresses[0], token,
                         cli.target.tls.ca_file);
            }
        }
        nl_target_close(&cli);
    }
}

static struct nl_context_new prod(const char *token) {
    return (struct nl_context_new){
        .name = "prod", .addresses = "p1:7000,p2:7000", .ca = authority.cert, .token = token};
}

static void write_lab(void) {
    static const char text[] = "addresses = l1:9000\n";
    char path[128];
    snprintf(path, sizeof path, "%s/nodelink/clusters/lab", home);
    assert_int_equal(nl_fs_mkdirs(path, 0700), NL_OK);
    snprintf(path, sizeof path, "%s/nodelink/clusters/lab/cluster.conf", home);
    assert_int_equal(nl_fs_write_atomic(path, text, sizeof text - 1, 0600), NL_OK);
}

static void an_entry_is_never_replaced(void **state) {
    char *dir = NULL;
    (void)state;
    struct nl_context_new same = prod("of-prod"), other = prod("of-another");
    assert_int_equal(nl_context_add(&same, &dir), NL_EEXIST);
    free(dir);
    assert_int_equal(nl_context_add(&other, &dir), NL_EBUSY);
    free(dir);
    struct nl_config_list names;
    assert_int_equal(nl_contexts_names(&names), NL_OK);
    assert_int_equal(names.count, 2);
    assert_string_equal(names.items[0], "lab");
    assert_string_equal(names.items[1], "prod");
    nl_contexts_free_names(&names);
}

static int make_all(void **state) {
    char text[400], *dir = NULL;
    const struct nl_tls_order order = {.name = "CA", .is_ca = true, .days = 1};
    (void)state;
    if (mkdtemp(home) == NULL ||
        nl_tls_generate(&order, NULL, &authority, text, sizeof text) != NL_OK) {
        return -1;
    }
    set("XDG_CONFIG_HOME", home);
    snprintf(other_ca, sizeof other_ca, "%s/other.pem", home);
    struct nl_context_new known = prod("of-prod");
    int rv = nl_fs_write_atomic(other_ca, authority.cert, strlen(authority.cert), 0644);
    rv = rv == NL_OK ? nl_context_add(&known, &dir) : rv;
    free(dir);
    write_lab();
    return rv;
}

static int remove_one(const char *path, const struct stat *st, int type, struct FTW *at) {
    (void)st, (void)type, (void)at;
    return remove(path);
}

static int remove_all(void **state) {
    (void)state;
    nl_tls_pair_free(&authority);
    return nftw(home, remove_one, 16, FTW_DEPTH | FTW_PHYS);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_cluster_that_is_meant),
        cmocka_unit_test(an_entry_is_never_replaced),
    };
    return cmocka_run_group_tests(tests, make_all, remove_all);
}
