// The rules about the message Machine that agents, nodes and the state machine share. Pure.
#ifndef NODELINK_COMMON_PROTO_MACHINE_H
#define NODELINK_COMMON_PROTO_MACHINE_H

#include <stddef.h>
#include <stdint.h>

#include <nodelink/v1/task.pb-c.h>

// The metadata of JoinService calls that carries a packed Machine, in hex.
#define NL_METADATA_MACHINE "nodelink-machine"
// Agents recognize the refusal of a copy by PERMISSION_DENIED and this text. Never change it.
#define NL_MACHINE_COPY_TEXT "this machine is a copy of"

enum {
    NL_MACHINE_HOSTNAME_MAX = 64,
    NL_MACHINE_VALUE_SIZE = 8,
    NL_MACHINE_LIST_SIZE = 8 * NL_MACHINE_VALUE_SIZE,
    NL_MACHINE_PACKED_MAX = 512,
    NL_MACHINE_HEADER_SIZE = 2 * NL_MACHINE_PACKED_MAX + 1,
};

// Returns whether the fields are within their limits. The other functions require that.
bool nl_machine_ok(const Nodelink__V1__Machine *machine);
// Returns NULL if the text is malformed. Free the result with free_unpacked.
Nodelink__V1__Machine *nl_machine_from_hex(const char *text);
void nl_machine_to_hex(const Nodelink__V1__Machine *machine, char ret[NL_MACHINE_HEADER_SIZE]);

uint64_t nl_machine_get_value(const uint8_t bytes[NL_MACHINE_VALUE_SIZE]);
void nl_machine_put_value(uint8_t bytes[NL_MACHINE_VALUE_SIZE], uint64_t value);
bool nl_machine_list_has(ProtobufCBinaryData list, uint64_t value);

// Returns the nonce of the Hello that carried `machine`, or 0 if it did not come in a Hello.
uint64_t nl_machine_nonce(const Nodelink__V1__Machine *machine);
// Returns whether the link process of `machine` remembers that it sent the Hello of `earlier`.
bool nl_machine_sent(const Nodelink__V1__Machine *machine, const Nodelink__V1__Machine *earlier);
// The firmware's UUID decides if both have one, and otherwise the network interfaces do. A value
// that is missing on either side proves nothing, because only root can read the UUID. If neither
// can be compared, only a new host name together with a new machine ID means other hardware.
bool nl_machine_same_hardware(const Nodelink__V1__Machine *a, const Nodelink__V1__Machine *b);
// Returns whether both use the same state directory on the same hardware.
bool nl_machine_same_place(const Nodelink__V1__Machine *a, const Nodelink__V1__Machine *b);
// Like the previous two, but the network interfaces must agree even if the UUIDs do.
bool nl_machine_identical_hardware(const Nodelink__V1__Machine *a, const Nodelink__V1__Machine *b);
bool nl_machine_is_identical(const Nodelink__V1__Machine *a, const Nodelink__V1__Machine *b);
// Returns true if both HOST:PORT addresses are known and have different hosts. Either may be NULL.
bool nl_machine_other_address(const char *a, const char *b);

#endif
