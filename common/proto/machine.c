#include "common/proto/machine.h"

#include <assert.h>
#include <string.h>

#include "common/base/buf.h"
#include "common/base/crypto.h"
#include "common/base/err.h"

typedef Nodelink__V1__Machine Machine;

static bool list_ok(ProtobufCBinaryData list) {
    return list.len <= NL_MACHINE_LIST_SIZE && list.len % NL_MACHINE_VALUE_SIZE == 0;
}

bool nl_machine_ok(const Machine *machine) {
    return strlen(machine->hostname) <= NL_MACHINE_HOSTNAME_MAX && list_ok(machine->interfaces) &&
           list_ok(machine->nonces);
}

Machine *nl_machine_from_hex(const char *text) {
    uint8_t packed[NL_MACHINE_PACKED_MAX];
    size_t len = strlen(text) / 2;
    if (len > sizeof packed || nl_hex_decode(text, packed, len) != NL_OK) {
        return NULL;
    }
    Machine *machine = nodelink__v1__machine__unpack(NULL, len, packed);
    if (machine != NULL && !nl_machine_ok(machine)) {
        nodelink__v1__machine__free_unpacked(machine, NULL);
        return NULL;
    }
    return machine;
}

void nl_machine_to_hex(const Machine *machine, char ret[NL_MACHINE_HEADER_SIZE]) {
    uint8_t packed[NL_MACHINE_PACKED_MAX];
    assert(nodelink__v1__machine__get_packed_size(machine) <= sizeof packed);
    nl_hex_encode(packed, nodelink__v1__machine__pack(machine, packed), ret);
}

uint64_t nl_machine_get_value(const uint8_t bytes[NL_MACHINE_VALUE_SIZE]) {
    return nl_get_little_endian(bytes, NL_MACHINE_VALUE_SIZE);
}

void nl_machine_put_value(uint8_t bytes[NL_MACHINE_VALUE_SIZE], uint64_t value) {
    nl_put_little_endian(bytes, value, NL_MACHINE_VALUE_SIZE);
}

bool nl_machine_list_has(ProtobufCBinaryData list, uint64_t value) {
    for (size_t at = 0; at < list.len; at += NL_MACHINE_VALUE_SIZE) {
        if (nl_machine_get_value(list.data + at) == value) {
            return true;
        }
    }
    return false;
}

uint64_t nl_machine_nonce(const Machine *machine) {
    return machine->nonces.len > 0 ? nl_machine_get_value(machine->nonces.data) : 0;
}

bool nl_machine_sent(const Machine *machine, const Machine *earlier) {
    uint64_t nonce = nl_machine_nonce(earlier);
    return nonce != 0 &&
           (machine->welcomed == nonce || nl_machine_list_has(machine->nonces, nonce));
}

// Within one boot, the names were changed on the running host.
static bool has_other_names(const Machine *a, const Machine *b) {
    return a->own_names && b->own_names && a->boot != b->boot && a->machine_id != b->machine_id &&
           strcmp(a->hostname, b->hostname) != 0;
}

static bool has_same_firmware(const Machine *a, const Machine *b) {
    return a->firmware != 0 && a->firmware == b->firmware;
}

bool nl_machine_identical_hardware(const Machine *a, const Machine *b) {
    if (a->firmware != 0 && b->firmware != 0 && a->firmware != b->firmware) {
        return false;
    }
    // One common interface is enough, because interfaces are added and removed.
    for (size_t at = 0; at < a->interfaces.len; at += NL_MACHINE_VALUE_SIZE) {
        if (nl_machine_list_has(b->interfaces, nl_machine_get_value(a->interfaces.data + at))) {
            return true;
        }
    }
    if (a->interfaces.len > 0 && b->interfaces.len > 0) {
        return false;
    }
    return has_same_firmware(a, b) || !has_other_names(a, b);
}

bool nl_machine_same_hardware(const Machine *a, const Machine *b) {
    return has_same_firmware(a, b) || nl_machine_identical_hardware(a, b);
}

bool nl_machine_is_identical(const Machine *a, const Machine *b) {
    return a->storage == b->storage && nl_machine_identical_hardware(a, b);
}

bool nl_machine_same_place(const Machine *a, const Machine *b) {
    return a->storage == b->storage && nl_machine_same_hardware(a, b);
}

static size_t length_without_port(const char *address) {
    const char *colon = strrchr(address, ':');
    return colon != NULL ? (size_t)(colon - address) : strlen(address);
}

bool nl_machine_other_address(const char *a, const char *b) {
    if (a == NULL || a[0] == '\0' || b == NULL || b[0] == '\0') {
        return false;
    }
    size_t len = length_without_port(a);
    return len != length_without_port(b) || memcmp(a, b, len) != 0;
}
