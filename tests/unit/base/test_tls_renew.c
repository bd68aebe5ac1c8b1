#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
// cmocka needs setjmp.h, stdarg.h, stddef.h and stdint.h first
#include <cmocka.h>
#include <fcntl.h>
#include <libgen.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/tls/cross_sign.h"
#include "common/tls/load.h"
#include "common/tls/renew.h"
#include "common/tls/sign.h"
#include "common/tls/store.h"
#include "common/tls/tls_files.h"

enum { DAY_S = 86400 };
static char text[400];

static struct nl_tls_pair make(const struct nl_tls_pair *ca, struct nl_tls_order order) {
    struct nl_tls_pair pair;
    order.days = order.days != 0 ? order.days : 100;
    if (nl_tls_generate(&order, ca, &pair, text, sizeof text) != NL_OK) {
        fail_msg("%s", text);
    }
    return pair;
}

static struct nl_tls_pair make_ca(const char *name) {
    return make(NULL, (struct nl_tls_order){.name = name, .is_ca = true});
}

static struct nl_tls_pair make_node(const struct nl_tls_pair *ca) {
    static const char *const HOSTS[] = {"10.0.0.1", NL_TLS_ANY_NODE};
    return make(ca, (struct nl_tls_order){.name = "n1", .hosts = HOSTS, .n_hosts = 2});
}

static char *again(const char *old, const struct nl_tls_pair *ca, uint32_t days) {
    static char *ret;
    if (nl_tls_renew(old, ca, (uint64_t)time(NULL), days, &ret, text, sizeof text) != NL_OK) {
        fail_msg("%s", text);
    }
    return ret;
}

// Verifies the first certificate in `pem` against `trust` at time `at`, using the other
// certificates as intermediates. Returns the X509 code.
static int verdict(const char *pem, const char *trust, time_t at) {
    enum nl_tls_file bad;
    SSL_CTX *ssl = SSL_CTX_new(TLS_method());
    X509_STORE_CTX *ctx = X509_STORE_CTX_new();
    STACK_OF(X509) *chain = NULL;
    assert_true(nl_tls_load(ssl, (struct nl_tls_pem){.ca = trust, .cert = pem}, &bad));
    SSL_CTX_get0_chain_certs(ssl, &chain);
    X509_STORE_CTX_init(ctx, SSL_CTX_get_cert_store(ssl), SSL_CTX_get0_certificate(ssl), chain);
    X509_VERIFY_PARAM *param = X509_STORE_CTX_get0_param(ctx);
    X509_VERIFY_PARAM_set_time(param, at);
    X509_VERIFY_PARAM_set_flags(param, X509_V_FLAG_X509_STRICT);
    X509_VERIFY_PARAM_set1_ip_asc(param, "10.0.0.1");
    X509_STORE_CTX_set_default(ctx, "ssl_server");
    X509_verify_cert(ctx);
    int code = X509_STORE_CTX_get_error(ctx);
    X509_STORE_CTX_free(ctx);
    SSL_CTX_free(ssl);
    return code;
}

// Without any maintenance, a node has a valid certificate on every day of its CA's lifetime, and no
// certificate exceeds the requested lifetime.
static void they_follow_one_another(void **state) {
    (void)state;
    struct nl_tls_pair ca = make_ca("our CA"), node = make_node(&ca);
    char *all = again(node.cert, &ca, 9);
    time_t now = time(NULL);
    int changes = 0;
    char *before = NULL;
    for (int day = 0; day < 100; day++) {
        uint64_t next_s = 0, from_s, until_s;
        char *turn = nl_tls_turn(all, (uint64_t)(now + day * DAY_S), &next_s);
        assert_non_null(turn);
        assert_int_equal(verdict(turn, ca.cert, now + day * DAY_S), X509_V_OK);
        assert_true(nl_tls_turn_times(turn, (uint64_t)now, &from_s, &until_s));
        assert_true(until_s - from_s <= 9 * DAY_S);
        if (before != NULL && strcmp(before, turn) != 0) {
            changes++;
        }
        free(before);
        before = turn;
    }
    // The certificate changes every six days, at two thirds of its nine-day lifetime.
    assert_in_range(changes, 15, 17);
    free(before);
    free(all);
    nl_tls_pair_free(&node);
    nl_tls_pair_free(&ca);
}

static void certificates_are_valid_for_slow_clocks_until_they_expire(void **state) {
    (void)state;
    enum { BOOTED_IN_1970 = 5 };
    time_t now = time(NULL);
    struct nl_tls_pair ca = make_ca("our CA"), node = make_node(&ca);
    assert_int_equal(verdict(node.cert, ca.cert, BOOTED_IN_1970), X509_V_OK);
    char *all = again(node.cert, &ca, 9);
    for (int day = 0; day < 80; day += 20) {
        uint64_t next_s;
        char *turn = nl_tls_turn(all, (uint64_t)(now + day * DAY_S), &next_s);
        assert_int_equal(verdict(turn, ca.cert, BOOTED_IN_1970), X509_V_OK);
        assert_int_equal(verdict(turn, ca.cert, now + (day + 10) * DAY_S),
                         X509_V_ERR_CERT_HAS_EXPIRED);
        free(turn);
    }
    free(all);
    nl_tls_pair_free(&node);
    nl_tls_pair_free(&ca);
}

static uint64_t not_before_s(const char *pem) {
    X509 *cert = nl_tls_parse_cert(pem);
    uint64_t from_s = nl_tls_unix_seconds(X509_get0_notBefore(cert));
    X509_free(cert);
    return from_s;
}

// Released agents order CAs by notBefore, and renew their own certificate by its dates.
static void dates_stay_usable_for_released_agents(void **state) {
    (void)state;
    uint64_t now_s = (uint64_t)time(NULL), from_s, until_s;
    struct nl_tls_pair first = make_ca("first");
    struct nl_tls_pair client =
        make(&first, (struct nl_tls_order){.name = "agent", .now_s = now_s});
    assert_int_equal(not_before_s(client.cert), now_s - NL_TLS_CLOCKS_DIFFER_S);
    struct nl_tls_order order = {
        .name = "next", .is_ca = true, .now_s = now_s, .replaces = first.cert};
    struct nl_tls_pair second = make(NULL, order);
    assert_int_equal(not_before_s(first.cert), 0);
    assert_int_equal(not_before_s(second.cert), 1);
    assert_true(nl_tls_turn_times(second.cert, now_s, &from_s, &until_s));
    assert_int_equal(from_s, now_s - NL_TLS_CLOCKS_DIFFER_S);
    order.replaces = client.cert;  // not backdated, like the CA of an earlier release
    struct nl_tls_pair third = make(NULL, order);
    assert_int_equal(not_before_s(third.cert), not_before_s(client.cert) + 1);
    nl_tls_pair_free(&third);
    nl_tls_pair_free(&second);
    nl_tls_pair_free(&client);
    nl_tls_pair_free(&first);
}

// Releases 0.4.0 and 0.5.0 follow each certificate of a series with a copy that is not backdated.
static void a_stored_series_with_copies_yields_the_backdated_certificate(void **state) {
    (void)state;
    struct nl_tls_pair ca = make_ca("our CA"), node = make_node(&ca);
    struct nl_tls_signer signer = {0};
    assert_int_equal(nl_tls_signer_open(&ca, &signer, text, sizeof text), NL_OK);
    X509 *copy = nl_tls_parse_cert(node.cert);
    uint64_t start_s = nl_tls_start_s(copy), next_s;
    BIO *out = BIO_new(BIO_s_mem());
    assert_true(PEM_write_bio_X509(out, copy));
    assert_true(nl_tls_backdate(copy, start_s, start_s) && nl_tls_sign(copy, signer.key));
    assert_true(PEM_write_bio_X509(out, copy));
    char *series = nl_tls_take_text(out);
    char *current = nl_tls_turn(series, (uint64_t)time(NULL), &next_s);
    assert_non_null(current);
    assert_int_equal(not_before_s(current), 0);
    free(current);
    free(series);
    X509_free(copy);
    nl_tls_signer_close(&signer);
    nl_tls_pair_free(&node);
    nl_tls_pair_free(&ca);
}

static void hosts_drop_a_ca_that_a_fast_clock_created(void **state) {
    (void)state;
    uint64_t now_s = (uint64_t)time(NULL);
    char *cross = NULL, *key = NULL;
    struct nl_tls_pair old =
        make(NULL, (struct nl_tls_order){.name = "CA", .is_ca = true, .now_s = now_s + 30 * DAY_S});
    struct nl_tls_pair new =
        make(NULL, (struct nl_tls_order){.name = "CA 2", .is_ca = true, .replaces = old.cert});
    struct nl_tls_pair node = make_node(&old);
    assert_int_equal(nl_tls_cross(new.cert, &old, now_s, &cross, text, sizeof text), NL_OK);
    assert_true(asprintf(&key, "%s%s", new.key, cross) > 0);
    char *shown = again(node.cert, &(struct nl_tls_pair){.cert = new.cert, .key = key}, 9);
    char *next = nl_tls_cross_sign_next(old.cert, shown);
    assert_non_null(next);
    assert_string_equal(next, new.cert);
    free(next);
    free(shown);
    free(key);
    free(cross);
    nl_tls_pair_free(&node);
    nl_tls_pair_free(&new);
    nl_tls_pair_free(&old);
}

static void one_stays_as_it_is(void **state) {
    (void)state;
    uint64_t next_s = 7;
    struct nl_tls_pair ca = make_ca("our CA"), node = make_node(&ca);
    assert_null(nl_tls_turn(node.cert, (uint64_t)time(NULL), &next_s));
    assert_int_equal(next_s, 0);
    assert_null(nl_tls_turn("nothing", 1, &next_s));
    nl_tls_pair_free(&node);
    nl_tls_pair_free(&ca);
}

// With cross-signing, a certificate from the new CA is accepted by clients that trust either CA. A
// certificate from the old CA is rejected by clients that trust only the new one.
static void a_new_ca_is_known_by_the_old_one(void **state) {
    (void)state;
    time_t now = time(NULL);
    char *cross = NULL, *both = NULL;
    struct nl_tls_pair old = make_ca("our CA"), new = make_ca("our new CA"), node = make_node(&old);
    assert_int_equal(nl_tls_cross(new.cert, &old, (uint64_t)time(NULL), &cross, text, sizeof text),
                     NL_OK);
    assert_true(asprintf(&both, "%s%s%s", new.cert, old.cert, cross) > 0);
    const struct nl_tls_pair ca = {.cert = both, .key = new.key};
    char *after = again(node.cert, &ca, 9), *alone = again(node.cert, &new, 9);
    assert_int_equal(verdict(after, old.cert, now), X509_V_OK);
    assert_int_equal(verdict(after, new.cert, now), X509_V_OK);
    assert_int_not_equal(verdict(alone, old.cert, now), X509_V_OK);
    assert_int_not_equal(verdict(node.cert, new.cert, now), X509_V_OK);
    assert_true(nl_tls_is_issued_by(node.cert, old.cert) &&
                !nl_tls_is_issued_by(node.cert, new.cert));
    free(after);
    free(alone);
    free(both);
    free(cross);
    nl_tls_pair_free(&node);
    nl_tls_pair_free(&old);
    nl_tls_pair_free(&new);
}

// A client follows the cross-signatures to the newest CA, even if it missed a rotation. A CA
// without a cross-signature is not adopted, and an outdated node cannot undo a rotation.
static void trust_follows(void **state) {
    (void)state;
    char *cross = NULL, *cross2 = NULL, *key = NULL, *both = NULL;
    struct nl_tls_pair ca[3] = {make_ca("CA"), make_ca("CA 2"), make_ca("CA 3")};
    struct nl_tls_pair node = make_node(&ca[0]);
    assert_int_equal(
        nl_tls_cross(ca[1].cert, &ca[0], (uint64_t)time(NULL), &cross, text, sizeof text), NL_OK);
    assert_int_equal(
        nl_tls_cross(ca[2].cert, &ca[1], (uint64_t)time(NULL), &cross2, text, sizeof text), NL_OK);
    assert_true(asprintf(&key, "%s%s%s", ca[2].key, cross2, cross) > 0);
    const struct nl_tls_pair third = {.cert = ca[2].cert, .key = key};
    char *shown = again(node.cert, &third, 9), *next = nl_tls_cross_sign_next(ca[0].cert, shown);
    assert_non_null(next);
    assert_string_equal(next, ca[2].cert);
    assert_true(nl_tls_cross_sign_allows(ca[0].cert, shown, next));
    assert_false(nl_tls_cross_sign_allows(ca[0].cert, node.cert, next));
    assert_true(nl_tls_cross_sign_outdates(ca[0].cert, next, node.cert));
    assert_false(nl_tls_cross_sign_outdates(ca[0].cert, next, shown));
    assert_null(nl_tls_cross_sign_next(next, shown));
    free(next);

    // These chains lack the cross-signature for the third CA, so it is not adopted.
    char *alone = again(node.cert, &ca[2], 9);
    assert_null(nl_tls_cross_sign_next(ca[0].cert, alone));
    assert_true(asprintf(&both, "%s%s%s", node.cert, cross, ca[2].cert) > 0);
    assert_null(nl_tls_cross_sign_next(ca[0].cert, both));
    free(both);
    free(alone);
    free(shown);
    free(key);
    free(cross);
    free(cross2);
    nl_tls_pair_free(&node);
    for (int i = 0; i < 3; i++) {
        nl_tls_pair_free(&ca[i]);
    }
}

static void a_ca_stays_one(void **state) {
    (void)state;
    struct nl_tls_pair old = make_ca("our CA"), new = make_ca("our new CA");
    struct nl_tls_pair issuer =
        make(&old, (struct nl_tls_order){.name = "n1 issuer", .is_ca = true, .clients_only = true});
    char *after = again(issuer.cert, &new, 9);
    X509 *cert = nl_tls_parse_cert(after);
    assert_true(X509_check_ca(cert) != 0 && nl_tls_clients_only(cert));
    assert_int_equal(X509_get_pathlen(cert), 0);
    assert_null(strstr(strstr(after, "BEGIN") + 1, "BEGIN"));  // the root is not included
    X509_free(cert);
    free(after);
    nl_tls_pair_free(&issuer);
    nl_tls_pair_free(&old);
    nl_tls_pair_free(&new);
}

// ---- files -----------------------------------------------------------------------

static void write_at(const char *path, const char *content, time_t at) {
    const struct timespec times[2] = {{.tv_sec = at}, {.tv_sec = at}};
    assert_int_equal(nl_fs_write_atomic(path, content, strlen(content), 0600), NL_OK);
    assert_int_equal(utimensat(AT_FDCWD, path, times, 0), 0);
}

// Runs in a child, because root must give up its privileges.
static void assert_lost_access_is_an_error(const char *store, const char *path) {
    assert_null(nl_tls_store_denied());
    assert_int_equal(chmod(store, 0), 0);
    pid_t child = fork();
    if (child == 0) {
        char stored[NL_TLS_STORED_SIZE];
        bool unprivileged = getuid() != 0 || setuid(65534) == 0;
        _exit(!unprivileged || nl_tls_store_denied() == NULL ||
              nl_tls_store_path(path, stored) == path);
    }
    int status = -1;
    assert_int_equal(waitpid(child, &status, 0), child);
    assert_int_equal(chmod(store, 0700), 0);
    assert_int_equal(status, 0);
}

static void a_newer_and_changed_file_overrides_the_store(void **state) {
    (void)state;
    char dir[] = "/tmp/nl-again-XXXXXX", path[64], store[64], stored[NL_TLS_STORED_SIZE];
    struct nl_tls_pair one = make_ca("one"), two = make_ca("two"), three = make_ca("three");
    struct nl_tls_files *files = NULL;
    bool fresh = false;
    assert_non_null(mkdtemp(dir));
    snprintf(path, sizeof path, "%s/ca.pem", dir);
    snprintf(store, sizeof store, "%s/kept", dir);
    assert_int_equal(nl_tls_store_put(path, two.cert, text, sizeof text), NL_EINVAL);
    nl_tls_store_use(store);
    write_at(path, one.cert, time(NULL) - 100);
    assert_string_equal(nl_tls_store_path(path, stored), path);
    assert_int_equal(nl_tls_files_open(path, NULL, NULL, &files, text, sizeof text), NL_OK);
    assert_int_equal(nl_tls_store_put(path, two.cert, text, sizeof text), NL_OK);
    assert_int_equal(nl_tls_files_reload(files, false, &fresh, text, sizeof text), NL_OK);
    assert_true(fresh);
    assert_string_equal(nl_tls_files_pem(files).ca, two.cert);
    assert_lost_access_is_an_error(store, path);
    write_at(path, one.cert, time(NULL) + 100);
    assert_string_not_equal(nl_tls_store_path(path, stored), path);
    write_at(path, three.cert, time(NULL) + 100);  // a later manual edit takes precedence
    assert_int_equal(nl_tls_files_reload(files, false, &fresh, text, sizeof text), NL_OK);
    assert_string_equal(nl_tls_files_pem(files).ca, three.cert);
    nl_tls_files_close(files);
    assert_int_equal(nl_tls_store_pin(path), NL_OK);
    assert_string_equal(nl_tls_store_path(path, stored), path);
    write_at(path, three.cert, 1);
    assert_string_not_equal(nl_tls_store_path(path, stored), path);
    assert_int_equal(nl_tls_store_pin(path), NL_OK);  // a restart
    write_at(path, three.cert, time(NULL) + 100);
    assert_string_equal(nl_tls_store_path(path, stored), path);
    nl_tls_store_drop(path);
    unlink(path);
    rmdir(store);
    rmdir(dir);
    nl_tls_pair_free(&one);
    nl_tls_pair_free(&two);
    nl_tls_pair_free(&three);
}

// One file is configured as both certificate and key. The stored renewal contains no key, so the
// key must still come from that file.
static void a_file_may_hold_its_key(void **state) {
    (void)state;
    char dir[] = "/tmp/nl-again-XXXXXX", path[64], store[64], stored[NL_TLS_STORED_SIZE];
    char both[8192];
    struct nl_tls_pair ca = make_ca("one"), node = make_node(&ca);
    struct nl_tls_files *files = NULL;
    assert_non_null(mkdtemp(dir));
    snprintf(path, sizeof path, "%s/node.pem", dir);
    snprintf(store, sizeof store, "%s/kept", dir);
    nl_tls_store_use(store);  // has no effect if an earlier test has set a store
    snprintf(both, sizeof both, "%s%s", node.cert, node.key);
    write_at(path, both, time(NULL) - 100);
    char *renewed = again(node.cert, &ca, 60);
    assert_int_equal(nl_tls_store_put(path, renewed, text, sizeof text), NL_OK);
    if (nl_tls_files_open(NULL, path, path, &files, text, sizeof text) != NL_OK) {
        fail_msg("%s", text);
    }
    uint64_t next_s;
    char *current = nl_tls_turn(renewed, (uint64_t)time(NULL), &next_s);
    assert_string_equal(nl_tls_files_pem(files).cert, current);
    free(current);
    nl_tls_files_close(files);
    assert_string_not_equal(nl_tls_store_path(path, stored), path);
    nl_tls_store_drop(path);
    assert_string_equal(nl_tls_store_path(path, stored), path);
    *strrchr(stored, '/') = '\0';
    rmdir(stored);
    unlink(path);
    rmdir(dir);
    rmdir(dirname(stored));
    free(renewed);
    nl_tls_pair_free(&node);
    nl_tls_pair_free(&ca);
}

static void young_files_are_parsed_only_if_they_change(void **state) {
    (void)state;
    char dir[] = "/tmp/nl-again-XXXXXX", cert[64], key[64];
    struct nl_tls_pair ca = make_ca("our CA"), node = make_node(&ca), other = make_node(&ca);
    char *series = again(node.cert, &ca, 9);
    struct nl_tls_files *files = NULL;
    bool fresh = true;
    assert_non_null(mkdtemp(dir));
    snprintf(cert, sizeof cert, "%s/node.pem", dir);
    snprintf(key, sizeof key, "%s/node.key", dir);
    write_at(cert, series, 1);
    write_at(key, node.key, 1);
    assert_int_equal(nl_tls_files_open(NULL, cert, key, &files, text, sizeof text), NL_OK);
    const char *parsed = nl_tls_files_pem(files).cert;
    write_at(cert, series, 2);
    assert_int_equal(nl_tls_files_reload(files, false, &fresh, text, sizeof text), NL_OK);
    assert_false(fresh);
    assert_ptr_equal(nl_tls_files_pem(files).cert, parsed);

    assert_int_equal(chmod(key, 0644), 0);
    assert_int_equal(nl_tls_files_reload(files, false, &fresh, text, sizeof text), NL_EPERM);
    assert_int_equal(chmod(key, 0600), 0);
    assert_int_equal(nl_tls_files_reload(files, false, &fresh, text, sizeof text), NL_OK);
    write_at(cert, other.cert, 2);
    assert_int_equal(nl_tls_files_reload(files, false, &fresh, text, sizeof text), NL_EINVAL);
    write_at(key, other.key, 1);
    assert_int_equal(nl_tls_files_reload(files, false, &fresh, text, sizeof text), NL_OK);
    assert_true(fresh);
    assert_string_equal(nl_tls_files_pem(files).cert, other.cert);

    nl_tls_files_close(files);
    unlink(cert);
    unlink(key);
    rmdir(dir);
    free(series);
    nl_tls_pair_free(&other);
    nl_tls_pair_free(&node);
    nl_tls_pair_free(&ca);
}

static void a_change_is_read_after_a_shortage_of_descriptors(void **state) {
    (void)state;
    char dir[] = "/tmp/nl-again-XXXXXX", path[64];
    struct nl_tls_pair one = make_ca("one"), two = make_ca("two");
    struct nl_tls_files *files = NULL;
    struct rlimit usual;
    bool fresh = false;
    assert_non_null(mkdtemp(dir));
    snprintf(path, sizeof path, "%s/ca.pem", dir);
    write_at(path, one.cert, 1);
    assert_int_equal(nl_tls_files_open(path, NULL, NULL, &files, text, sizeof text), NL_OK);
    write_at(path, two.cert, 2);
    for (int i = 0; nl_tls_files_version(path, path) == 0; i++) {  // a young file is read anyway
        assert_true(i < 600);
        nanosleep(&(struct timespec){.tv_nsec = 50000000}, NULL);
    }
    assert_int_equal(getrlimit(RLIMIT_NOFILE, &usual), 0);
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &(struct rlimit){0, usual.rlim_max}), 0);
    int rc = nl_tls_files_reload(files, false, &fresh, text, sizeof text);
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &usual), 0);
    assert_int_equal(rc, NL_EIO);
    assert_non_null(strstr(text, "too many files are open"));
    assert_int_equal(nl_tls_files_reload(files, false, &fresh, text, sizeof text), NL_OK);
    assert_string_equal(nl_tls_files_pem(files).ca, two.cert);
    nl_tls_files_close(files);
    unlink(path);
    rmdir(dir);
    nl_tls_pair_free(&one);
    nl_tls_pair_free(&two);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(they_follow_one_another),
        cmocka_unit_test(certificates_are_valid_for_slow_clocks_until_they_expire),
        cmocka_unit_test(dates_stay_usable_for_released_agents),
        cmocka_unit_test(a_stored_series_with_copies_yields_the_backdated_certificate),
        cmocka_unit_test(hosts_drop_a_ca_that_a_fast_clock_created),
        cmocka_unit_test(one_stays_as_it_is),
        cmocka_unit_test(a_new_ca_is_known_by_the_old_one),
        cmocka_unit_test(trust_follows),
        cmocka_unit_test(a_ca_stays_one),
        cmocka_unit_test(a_newer_and_changed_file_overrides_the_store),
        cmocka_unit_test(a_file_may_hold_its_key),
        cmocka_unit_test(young_files_are_parsed_only_if_they_change),
        cmocka_unit_test(a_change_is_read_after_a_shortage_of_descriptors),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
