#include "agent/join/origin.h"

#include <inttypes.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "agent/join/account.h"
#include "agent/link/machine.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/fs.h"

enum { HOSTNAME, MACHINE_ID, FIRMWARE, DIRECTORY, PARTS };
enum { PART = NL_ORIGIN_SIZE / PARTS, HASH_BYTES = 4, FILE_BYTES_MAX = 8192 };

static const char UNKNOWN[PART] = "--------";

static void hash_text(const char *text, char out[PART]) {
    static const char PURPOSE[] = "nodelink join";
    uint8_t digest[NL_SHA256_LEN];
    size_t len = strcspn(text, "\n");
    memcpy(out, UNKNOWN, PART);
    if (len > 0) {
        nl_hmac_sha256(text, len, PURPOSE, sizeof PURPOSE - 1, digest);
        nl_hex_encode(digest, HASH_BYTES, out);
    }
}

static void hash_file(const char *path, char out[PART]) {
    char *text = NULL;
    size_t len = 0;
    hash_text(nl_fs_read(path, FILE_BYTES_MAX, &text, &len) == NL_OK ? text : "", out);
    free(text);
}

void nl_join_origin(const struct nl_join_files *files, char out[NL_ORIGIN_SIZE]) {
    char host[HOST_NAME_MAX + 1] = "", storage[24], parts[PARTS][PART];
    const struct nl_account before = nl_account_switch(NL_ACCOUNT_ROOT);
    hash_text(gethostname(host, sizeof host - 1) == 0 ? host : "", parts[HOSTNAME]);
    hash_file("/etc/machine-id", parts[MACHINE_ID]);
    hash_file("/sys/class/dmi/id/product_uuid", parts[FIRMWARE]);
    snprintf(storage, sizeof storage, "%" PRIu64, nl_link_machine_storage(files->dir));
    hash_text(storage, parts[DIRECTORY]);
    nl_account_switch(before);
    snprintf(out, NL_ORIGIN_SIZE, "%.8s %.8s %.8s %.8s", parts[HOSTNAME], parts[MACHINE_ID],
             parts[FIRMWARE], parts[DIRECTORY]);
}

// Returns 0 for an unknown value.
static uint64_t get_part(const char *note, size_t part) {
    return note[part * PART] != UNKNOWN[0] ? strtoull(note + part * PART, NULL, 16) + 1 : 0;
}

// The result borrows its host name from `note`, which is changed.
static Nodelink__V1__Machine parse_note(char note[NL_ORIGIN_SIZE]) {
    Nodelink__V1__Machine machine = NODELINK__V1__MACHINE__INIT;
    machine.machine_id = get_part(note, MACHINE_ID);
    machine.firmware = get_part(note, FIRMWARE);
    machine.storage = get_part(note, DIRECTORY);
    note[get_part(note, HOSTNAME) != 0 ? PART - 1 : 0] = '\0';
    machine.hostname = note;
    return machine;
}

static bool differs_from_note(const struct nl_join_conf *conf, const struct nl_join_files *files,
                              bool other_name) {
    char then[NL_ORIGIN_SIZE], now[NL_ORIGIN_SIZE];
    nl_join_conf_get(conf, NL_CONF_ORIGIN, then, sizeof then);
    nl_join_origin(files, now);
    if (strlen(then) != strlen(now)) {
        return false;
    }
    Nodelink__V1__Machine original = parse_note(then), machine = parse_note(now);
    return nl_link_machine_is_copy_of(&original, &machine, other_name);
}

bool nl_join_origin_differs(const struct nl_join_conf *conf, const struct nl_join_files *files,
                            const char *state_dir, bool other_name) {
    if (!differs_from_note(conf, files, other_name)) {
        return false;
    }
    Nodelink__V1__Machine *accepted = nl_link_machine_load_accepted(state_dir);
    if (accepted == NULL) {
        return true;
    }
    struct nl_link_machine here = {0};
    bool differs = nl_link_machine_is_copy_of(
        accepted, nl_link_machine_describe(&here, state_dir, ""), other_name);
    nodelink__v1__machine__free_unpacked(accepted, NULL);
    return differs;
}
