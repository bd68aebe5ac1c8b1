#include "agent/link/machine.h"

#include <assert.h>
#include <dirent.h>
#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <sys/utsname.h>
#include <time.h>
#include <unistd.h>

#include "agent/link/incarnation.h"
#include "agent/link/state_dir.h"
#include "agent/supervisor/disk/calls.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/log.h"
#include "common/base/text.h"
#include "common/proto/identity.h"

#define MARK_FILE "copied"
#define ACCEPTED_FILE "machine"
#define MACHINE_ID_FILE "/etc/machine-id"
// Many mainboards leave the factory with this UUID.
#define PLACEHOLDER_UUID "03000200-0400-0500-0006-000700080009"
#define BTRFS_MAGIC 0x9123683Eu
#define OVERLAY_MAGIC 0x794C7630u
#define ZFS_MAGIC 0x2FC12FC1u

enum { LINE_SIZE = 256, SECTOR_SIZE = 512, CONTAINER_ID_LEN = 12 };

// ---- the place -------------------------------------------------------------

// Never returns 0, which means that a value is not known.
static uint64_t hash_of(const void *data, size_t len) {
    uint8_t digest[NL_SHA256_LEN];
    nl_sha256_of(data, len, digest);
    return nl_machine_get_value(digest) | 1;
}

// Reads the first line of DIR/NAME. Returns false if that is empty or can't be read.
static bool read_line(const char *dir, const char *name, char ret[LINE_SIZE]) {
    char path[PATH_MAX];
    int n = snprintf(path, sizeof path, "%s/%s", dir, name);
    int fd = n > 0 && n < PATH_MAX ? open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK) : -1;
    ssize_t len = fd >= 0 ? read(fd, ret, LINE_SIZE - 1) : 0;
    if (fd >= 0) {
        close(fd);
    }
    ret[len > 0 ? len : 0] = '\0';
    ret[strcspn(ret, "\n")] = '\0';
    return ret[0] != '\0';
}

// A copy of the files has another birth time. The inode number is the second choice, because it
// can change when an overlay is mounted again. A snapshot on Btrfs or ZFS keeps both, but gets
// another file system id. Elsewhere that id can change with each boot, so it is not used.
uint64_t nl_link_machine_storage(const char *dir) {
    struct statfs fs = {0};
    struct stat st;
    // Until its first change, a directory on an overlay is the one that all containers of the image
    // share. Setting its time makes it this container's own.
    if (statfs(dir, &fs) == 0 && (uint32_t)fs.f_type == OVERLAY_MAGIC) {
        (void)utimensat(AT_FDCWD, dir, NULL, 0);
    }
    if (stat(dir, &st) != 0) {
        return 0;
    }
    uint64_t parts[3] = {st.st_ino};
    struct statx birth;
    if (statx(AT_FDCWD, dir, 0, STATX_BTIME, &birth) == 0 && (birth.stx_mask & STATX_BTIME) != 0 &&
        birth.stx_btime.tv_sec != 0) {
        parts[0] = (uint64_t)birth.stx_btime.tv_sec;
        parts[1] = birth.stx_btime.tv_nsec;
    }
    if ((uint32_t)fs.f_type == BTRFS_MAGIC || (uint32_t)fs.f_type == ZFS_MAGIC) {
        memcpy(&parts[2], &fs.f_fsid, sizeof parts[2]);
    }
    return hash_of(parts, sizeof parts);
}

// The device tells apart two block-level copies of a volume that one kernel has mounted.
static uint64_t hash_boot(const struct stat *st) {
    char boot_id[LINE_SIZE], text[LINE_SIZE + 32];
    read_line("/proc/sys/kernel/random", "boot_id", boot_id);
    snprintf(text, sizeof text, "%s %" PRIu64, boot_id, (uint64_t)st->st_dev);
    return hash_of(text, strlen(text));
}

// Virtual interfaces have no device. They and randomized addresses change with each start.
static bool read_permanent_address(const char *interface, char ret[LINE_SIZE]) {
    char dir[NAME_MAX + 32], device[NAME_MAX + 48];
    snprintf(dir, sizeof dir, "/sys/class/net/%s", interface);
    snprintf(device, sizeof device, "%s/device", dir);
    return access(device, F_OK) == 0 && read_line(dir, "addr_assign_type", ret) &&
           strcmp(ret, "0") == 0 && read_line(dir, "address", ret);
}

static size_t hash_interfaces(uint8_t ret[NL_MACHINE_LIST_SIZE]) {
    DIR *dir = opendir("/sys/class/net");
    const struct dirent *entry;
    size_t len = 0;
    if (dir == NULL) {
        return 0;
    }
    while (len < NL_MACHINE_LIST_SIZE && (entry = readdir(dir)) != NULL) {
        char address[LINE_SIZE];
        if (read_permanent_address(entry->d_name, address)) {
            nl_machine_put_value(ret + len, hash_of(address, strlen(address)));
            len += NL_MACHINE_VALUE_SIZE;
        }
    }
    closedir(dir);
    return len;
}

// The ID itself must not leave the host (machine-id(5)). It has 32 digits once it is initialized.
static uint64_t hash_machine_id(void) {
    static const char PURPOSE[] = "nodelink machine";
    char id[LINE_SIZE];
    uint8_t digest[NL_SHA256_LEN];
    if (!read_line("/etc", "machine-id", id) || strlen(id) != 32) {
        return 0;
    }
    nl_hmac_sha256(id, strlen(id), PURPOSE, sizeof PURPOSE - 1, digest);
    return nl_machine_get_value(digest) | 1;
}

// A container that is recreated on its old volume gets a new host name, and an upgrade of its image
// can change the machine ID at the same time. Docker and Podman use the container's ID as its host
// name. Other engines are recognized by a machine ID on the overlay of the image.
static bool has_own_names(const Nodelink__V1__Machine *m) {
    struct statfs fs;
    struct statx file;
    bool named_by_engine = strlen(m->hostname) == CONTAINER_ID_LEN &&
                           strspn(m->hostname, "0123456789abcdef") == CONTAINER_ID_LEN;
    bool is_mounted = statx(AT_FDCWD, MACHINE_ID_FILE, 0, 0, &file) == 0 &&
                      (file.stx_attributes & STATX_ATTR_MOUNT_ROOT) != 0;
    bool from_image =
        !is_mounted && statfs(MACHINE_ID_FILE, &fs) == 0 && (uint32_t)fs.f_type == OVERLAY_MAGIC;
    return m->machine_id != 0 && !named_by_engine && !from_image;
}

static void read_place(struct nl_link_machine *machine, const char *state_dir) {
    Nodelink__V1__Machine *m = &machine->message;
    struct stat st = {0};
    char uuid[LINE_SIZE];
    m->storage = nl_link_machine_storage(state_dir);
    (void)stat(state_dir, &st);
    m->boot = hash_boot(&st);
    bool has_uuid =
        read_line("/sys/class/dmi/id", "product_uuid", uuid) && strcmp(uuid, PLACEHOLDER_UUID) != 0;
    m->firmware = has_uuid ? hash_of(uuid, strlen(uuid)) : 0;
    m->interfaces.len = hash_interfaces(machine->interfaces);
}

// ---- the machine that the cluster accepted ---------------------------------

// In place and within one sector, so that it is never torn. After a failure, `join` only has older
// evidence, and the next Welcome tries again.
static void save_accepted(struct nl_link_machine *machine, const char *state_dir) {
    Nodelink__V1__Machine kept = NODELINK__V1__MACHINE__INIT;
    char path[PATH_MAX], text[NL_MACHINE_HEADER_SIZE] = "";
    kept.hostname = machine->hostname;
    kept.machine_id = machine->message.machine_id;
    kept.storage = machine->message.storage;
    kept.firmware = machine->message.firmware;
    kept.interfaces = machine->message.interfaces;
    nl_machine_to_hex(&kept, text);
    assert(strlen(text) < SECTOR_SIZE);
    uint64_t hash = hash_of(text, strlen(text));
    int n = snprintf(path, sizeof path, "%s/" ACCEPTED_FILE, state_dir);
    if (hash != machine->saved_hash && n > 0 && n < PATH_MAX &&
        nl_disk_overwrite(path, O_CREAT, text, SECTOR_SIZE, 0) == 0) {
        machine->saved_hash = hash;
    }
}

Nodelink__V1__Machine *nl_link_machine_load_accepted(const char *state_dir) {
    char path[PATH_MAX], *text = NULL;
    size_t len = 0;
    snprintf(path, sizeof path, "%s/" ACCEPTED_FILE, state_dir);
    if (nl_fs_read(path, NL_MACHINE_HEADER_SIZE, &text, &len) != NL_OK) {
        return NULL;
    }
    Nodelink__V1__Machine *machine = text[0] != '\0' ? nl_machine_from_hex(text) : NULL;
    free(text);
    return machine;
}

// ---- the mark of a copy ----------------------------------------------------

static uint64_t load_mark(const char *state_dir, const char *owner) {
    char line[LINE_SIZE];
    size_t len = strlen(owner);
    bool ours = read_line(state_dir, MARK_FILE, line) && strncmp(line, owner, len) == 0;
    return ours ? strtoull(line + len, NULL, 10) : 0;
}

static bool get_mark_path(const char *state_dir, char ret[PATH_MAX]) {
    int n = snprintf(ret, PATH_MAX, "%s/" MARK_FILE, state_dir);
    return n > 0 && n < PATH_MAX;
}

void nl_link_machine_refused(struct nl_link_machine *machine, const char *state_dir, uint64_t nonce,
                             const char *reason) {
    char path[PATH_MAX], text[LINE_SIZE];
    // The lines about failed connections are rate-limited, and this one must not be dropped.
    if (!machine->logged_refusal) {
        nl_log(NL_LOG_ERROR, "link", "this host gets no tasks", "reason", reason, NULL);
        machine->logged_refusal = true;
    }
    if (machine->message.mark == 0) {
        machine->message.mark = nonce;
    }
    if (load_mark(state_dir, machine->owner) != 0 || !get_mark_path(state_dir, path)) {
        return;
    }
    snprintf(text, sizeof text, "%s %" PRIu64 "\n", machine->owner, machine->message.mark);
    int rv = nl_fs_write_atomic(path, text, strlen(text), 0600);
    if (rv != NL_OK) {
        nl_log(NL_LOG_WARN, "link", "can't record that this machine is a copy; will retry", "path",
               path, "reason", nl_strerror(rv), NULL);
    }
}

void nl_link_machine_welcomed(struct nl_link_machine *machine, const char *state_dir,
                              uint64_t nonce) {
    char path[PATH_MAX];
    if (machine->message.mark != 0 && get_mark_path(state_dir, path)) {
        unlink(path);  // the cluster ignores this mark from now on, so a failure does no harm
    }
    save_accepted(machine, state_dir);
    machine->logged_refusal = false;
    machine->message.mark = 0;
    machine->message.welcomed = nonce;
    machine->message.evicted = false;
}

void nl_link_machine_evicted(struct nl_link_machine *machine, uint64_t nonce) {
    if (nonce != 0 && nonce == machine->message.welcomed) {
        machine->message.evicted = true;
    }
}

// ---- the description -------------------------------------------------------

static void describe(struct nl_link_machine *machine, const char *state_dir, const char *owner,
                     bool keeps_place) {
    Nodelink__V1__Machine *m = &machine->message;
    if (m->base.descriptor == NULL) {
        nodelink__v1__machine__init(m);
        m->hostname = machine->hostname;
        m->interfaces.data = machine->interfaces;
        m->nonces.data = machine->nonces;
        keeps_place = false;
    }
    if (!keeps_place) {
        read_place(machine, state_dir);
    }
    m->machine_id = hash_machine_id();
    struct utsname names;
    if (uname(&names) == 0) {
        snprintf(machine->hostname, sizeof machine->hostname, "%s", names.nodename);
        nl_text_utf8_mend(machine->hostname);
    }
    m->own_names = has_own_names(m);
    struct nl_link_dir dir = {.path = (char *)(uintptr_t)state_dir, .lock_fd = -1};
    uint64_t epoch = 0;
    if (nl_link_dir_load_epoch(&dir, &epoch) == NL_OK) {
        m->saved_epoch = epoch;
    }
    if (strcmp(machine->owner, owner) != 0) {
        snprintf(machine->owner, sizeof machine->owner, "%s", owner);
        m->mark = load_mark(state_dir, owner);
    }
}

// Two copies of one memory image can get the same random bytes, but hardly at the same time.
static uint64_t make_nonce(void) {
    struct timespec now = {0};
    clock_gettime(CLOCK_MONOTONIC, &now);
    uint64_t seed[3] = {0, (uint64_t)now.tv_sec, (uint64_t)now.tv_nsec};
    nl_random_bytes(&seed[0], sizeof seed[0]);
    return hash_of(seed, sizeof seed);
}

Nodelink__V1__Machine *nl_link_machine_hello(struct nl_link_machine *machine, const char *state_dir,
                                             const char *owner, bool has_stream) {
    Nodelink__V1__Machine *m = &machine->message;
    // A process that changed its place while it answers on a stream would be its own copy.
    describe(machine, state_dir, owner, has_stream);
    m->has_stream = has_stream;
    memmove(machine->nonces + NL_MACHINE_VALUE_SIZE, machine->nonces,
            sizeof machine->nonces - NL_MACHINE_VALUE_SIZE);
    nl_machine_put_value(machine->nonces, make_nonce());
    if (m->nonces.len < sizeof machine->nonces) {
        m->nonces.len += NL_MACHINE_VALUE_SIZE;
    }
    return m;
}

Nodelink__V1__Machine *nl_link_machine_describe(struct nl_link_machine *machine,
                                                const char *state_dir, const char *token) {
    char owner[NL_INCARNATION_ID_SIZE];
    nl_link_incarnation_owner(token, owner);
    describe(machine, state_dir, owner, false);
    machine->message.running = nl_link_dir_holder(state_dir) != 0;
    return &machine->message;
}

// ---- judging without the cluster -------------------------------------------

bool nl_link_machine_is_copy_of(Nodelink__V1__Machine *original, Nodelink__V1__Machine *machine,
                                bool other_name) {
    Nodelink__V1__MachineRecord holder = NODELINK__V1__MACHINE_RECORD__INIT;
    Nodelink__V1__AgentMachines machines = NODELINK__V1__AGENT_MACHINES__INIT;
    holder.machine = original;
    machines.holder = &holder;
    machine->other_name = other_name;
    machine->saved_epoch = 1;  // it has the original's files, whether or not that has connected
    machine->mark = 0;         // only the cluster knows whether it was accepted since
    const struct nl_identity name = {
        .machines = &machines, .holder = NL_HOLDER_LOST, .is_own_record = true};
    const struct nl_identity_claim claim = {.call = NL_MACHINE_CHECK, .machine = machine};
    return nl_identity_judge(&name, &claim).verdict == NL_MACHINE_COPY;
}

bool nl_link_machine_is_copy(const char *state_dir) {
    Nodelink__V1__Machine *accepted = nl_link_machine_load_accepted(state_dir);
    if (accepted == NULL) {
        return false;
    }
    struct nl_link_machine here = {0};
    Nodelink__V1__Machine *machine = nl_link_machine_describe(&here, state_dir, "");
    if (!machine->own_names) {
        machine->machine_id = 0;  // a container that is recreated from a new image is no copy
    }
    bool is_copy = nl_link_machine_is_copy_of(accepted, machine, false);
    nodelink__v1__machine__free_unpacked(accepted, NULL);
    return is_copy;
}
