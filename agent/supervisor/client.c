#include "agent/supervisor/client.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <unistd.h>

#include "agent/supervisor/disk/calls.h"
#include "agent/supervisor/disk/lock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"

char *nl_sup_socket_path(const char *state_dir) {
    char *path = NULL;
    return asprintf(&path, "%s/supervisor.sock", state_dir) < 0 ? NULL : path;
}

int nl_sup_socket_path_check(const char *state_dir) {
    size_t len = strlen(state_dir) + strlen("/supervisor.sock");
    return len < sizeof((struct sockaddr_un *)0)->sun_path ? NL_OK : NL_ETOOBIG;
}

// ---- frames ----------------------------------------------------------------

int nl_sup_frame_encode(struct nl_buf *out, const ProtobufCMessage *message) {
    size_t len = protobuf_c_message_get_packed_size(message);
    if (len > NL_SUP_FRAME_BYTES_MAX) {
        return NL_ETOOBIG;
    }
    int rv = nl_buf_reserve(out, NL_SUP_FRAME_HEADER + len);
    if (rv != NL_OK) {
        return rv;
    }
    uint8_t *at = out->data + out->len;
    nl_put_little_endian(at, len, NL_SUP_FRAME_HEADER);
    protobuf_c_message_pack(message, at + NL_SUP_FRAME_HEADER);
    out->len += NL_SUP_FRAME_HEADER + len;
    return NL_OK;
}

int nl_sup_frame_decode(const void *data, size_t len, const uint8_t **ret_payload, size_t *ret_len,
                        size_t *ret_used) {
    const uint8_t *at = data;
    if (len < NL_SUP_FRAME_HEADER) {
        return NL_EAGAIN;
    }
    size_t payload = nl_get_little_endian(at, NL_SUP_FRAME_HEADER);
    if (payload > NL_SUP_FRAME_BYTES_MAX) {
        return NL_ETOOBIG;
    }
    if (len - NL_SUP_FRAME_HEADER < payload) {
        return NL_EAGAIN;
    }
    *ret_payload = at + NL_SUP_FRAME_HEADER;
    *ret_len = payload;
    *ret_used = NL_SUP_FRAME_HEADER + payload;
    return NL_OK;
}

static int decode_message(const void *data, size_t len, const ProtobufCMessageDescriptor *type,
                          ProtobufCMessage **ret, size_t *ret_used) {
    const uint8_t *payload = NULL;
    size_t payload_len = 0, used = 0;
    int rv = nl_sup_frame_decode(data, len, &payload, &payload_len, &used);
    if (rv != NL_OK) {
        return rv;
    }
    ProtobufCMessage *m = protobuf_c_message_unpack(type, NULL, payload_len, payload);
    if (m == NULL) {
        return NL_EINVAL;
    }
    *ret = m;
    *ret_used = used;
    return NL_OK;
}

int nl_sup_decode_from(const void *data, size_t len, Nodelink__V1__FromSupervisor **ret,
                       size_t *ret_used) {
    ProtobufCMessage *m = NULL;
    int rv = decode_message(data, len, &nodelink__v1__from_supervisor__descriptor, &m, ret_used);
    if (rv == NL_OK) {
        *ret = (Nodelink__V1__FromSupervisor *)m;
    }
    return rv;
}

int nl_sup_decode_to(const void *data, size_t len, Nodelink__V1__ToSupervisor **ret,
                     size_t *ret_used) {
    ProtobufCMessage *m = NULL;
    int rv = decode_message(data, len, &nodelink__v1__to_supervisor__descriptor, &m, ret_used);
    if (rv == NL_OK) {
        *ret = (Nodelink__V1__ToSupervisor *)m;
    }
    return rv;
}

ssize_t nl_sup_send(int socket, const void *data, size_t len, int fd) {
    alignas(struct cmsghdr) char control[CMSG_SPACE(sizeof fd)] = {0};
    struct iovec part = {(void *)(uintptr_t)data, len};
    struct msghdr m = {.msg_iov = &part, .msg_iovlen = 1};
    if (fd >= 0) {
        m.msg_control = control;
        m.msg_controllen = sizeof control;
        struct cmsghdr *c = CMSG_FIRSTHDR(&m);
        *c = (struct cmsghdr){
            .cmsg_len = CMSG_LEN(sizeof fd), .cmsg_level = SOL_SOCKET, .cmsg_type = SCM_RIGHTS};
        memcpy(CMSG_DATA(c), &fd, sizeof fd);
    }
    return sendmsg(socket, &m, MSG_DONTWAIT | MSG_NOSIGNAL);
}

ssize_t nl_sup_receive(int socket, void *data, size_t len, int flags, int *ret_fd) {
    alignas(struct cmsghdr) char control[CMSG_SPACE(sizeof *ret_fd)];
    struct iovec part = {data, len};
    struct msghdr m = {.msg_iov = &part,
                       .msg_iovlen = 1,
                       .msg_control = control,
                       .msg_controllen = sizeof control};
    ssize_t n = recvmsg(socket, &m, flags | MSG_DONTWAIT | MSG_CMSG_CLOEXEC);
    struct cmsghdr *c = n > 0 ? CMSG_FIRSTHDR(&m) : NULL;
    *ret_fd = -1;
    if (c != NULL && c->cmsg_type == SCM_RIGHTS && c->cmsg_len == CMSG_LEN(sizeof *ret_fd)) {
        memcpy(ret_fd, CMSG_DATA(c), sizeof *ret_fd);
    }
    return n;
}

// ---- starting the supervisor -----------------------------------------------

struct spawn_answer {
    int32_t pid;
    int32_t sys_errno;
};

[[noreturn]] static void exec_supervisor(const char *self_exe, char *const args[], int log_fd,
                                         int answer_fd) {
    sigset_t none;
    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, NULL);
    int null_fd = open("/dev/null", O_RDONLY);
    if (null_fd >= 0 && dup2(null_fd, 0) == 0 && dup2(log_fd, 1) == 1 && dup2(log_fd, 2) == 2 &&
        (answer_fd == 3 || dup3(answer_fd, 3, O_CLOEXEC) == 3)) {
        closefrom(4);  // unlike close_range, it also works before Linux 5.9
        answer_fd = 3;
        execv(self_exe, args);
    }
    struct spawn_answer answer = {.sys_errno = errno};
    ssize_t n = write(answer_fd, &answer, sizeof answer);
    (void)n;
    _exit(127);
}

// The one in the middle: a session of its own, then out of the way, so that the supervisor is
// no child of the link and no process group's leader.
[[noreturn]] static void run_middle(const char *self_exe, char *const args[], int log_fd,
                                    int answer_fd) {
    setsid();
    pid_t pid = fork();
    if (pid == 0) {
        exec_supervisor(self_exe, args, log_fd, answer_fd);
    }
    struct spawn_answer answer = {.pid = pid, .sys_errno = pid < 0 ? errno : 0};
    ssize_t n = write(answer_fd, &answer, sizeof answer);
    _exit(n == (ssize_t)sizeof answer ? 0 : 1);
}

// The pid from the middle process; an error only when the exec failed; the end of the pipe
// means that it worked.
static int read_answers(int fd, pid_t *ret_pid) {
    struct spawn_answer answer;
    pid_t pid = 0;
    int rv = NL_OK;
    for (;;) {
        ssize_t n = read(fd, &answer, sizeof answer);
        if (n < 0 && errno == EINTR) {
            continue;
        }
        if (n != (ssize_t)sizeof answer) {
            break;
        }
        pid = answer.pid > 0 ? answer.pid : pid;
        rv = answer.sys_errno != 0 ? nl_err_from_errno(answer.sys_errno) : rv;
    }
    if (rv == NL_OK && pid == 0) {
        return NL_EIO;
    }
    if (rv == NL_OK && ret_pid != NULL) {
        *ret_pid = pid;
    }
    return rv;
}

int nl_supervisor_open_log(const char *log_file) {
    if (log_file != NULL) {
        int fd = nl_disk_open(AT_FDCWD, log_file, O_WRONLY | O_CREAT | O_APPEND);
        if (fd >= 0 || !nl_disk_is_log_fault(errno)) {
            return fd;
        }
    }
    return fcntl(STDERR_FILENO, F_DUPFD_CLOEXEC, 3);
}

int nl_supervisor_spawn(const char *self_exe, char *const args[], const char *log_file,
                        pid_t *ret_pid) {
    int fds[2];
    int log_fd = nl_supervisor_open_log(log_file);
    if (log_fd < 0) {
        return nl_err_from_errno(errno);
    }
    if (pipe2(fds, O_CLOEXEC) != 0) {
        int rv = nl_err_from_errno(errno);
        close(log_fd);
        return rv;
    }
    pid_t middle = fork();
    if (middle == 0) {
        run_middle(self_exe, args, log_fd, fds[1]);
    }
    int rv = middle < 0 ? nl_err_from_errno(errno) : NL_OK;
    close(fds[1]);
    close(log_fd);
    if (rv == NL_OK) {
        rv = read_answers(fds[0], ret_pid);
        while (waitpid(middle, NULL, 0) < 0 && errno == EINTR) {
        }
    }
    close(fds[0]);
    return rv;
}

static bool format_lock_path(const char *state_dir, char ret[PATH_MAX]) {
    int n = snprintf(ret, PATH_MAX, "%s/lock", state_dir);
    return n > 0 && n < PATH_MAX;
}

int nl_supervisor_running(const char *state_dir, pid_t *ret_pid) {
    char path[PATH_MAX];
    return format_lock_path(state_dir, path) ? nl_lock_holder(path, ret_pid) : NL_EINVAL;
}

int nl_sup_connect_without_file(const char *state_dir) {
    char path[PATH_MAX];
    return format_lock_path(state_dir, path) ? nl_lock_connect(path) : -1;
}

uint32_t nl_supervisor_fits(uint32_t tasks_max) {
    enum {
        TASK_FILES = 5,  // two pipes, two files of its spool, the report of a Docker operation
        OWN_FILES = 48,  // with what a start needs for a moment
    };
    struct rlimit files;
    if (getrlimit(RLIMIT_NOFILE, &files) != 0) {
        return tasks_max;
    }
    uint64_t hard = files.rlim_max;
    uint64_t fit = hard > OWN_FILES + TASK_FILES ? (hard - OWN_FILES) / TASK_FILES : 1;
    return fit < tasks_max ? (uint32_t)fit : tasks_max;
}

// The inode is enough: the file of a running program cannot be written, and its number is not
// reused.
void nl_sup_fingerprint(char *const args[], char ret[NL_SUP_FINGERPRINT_SIZE]) {
    struct stat program = {0};
    uint8_t chain[2 * NL_SHA256_LEN];
    (void)stat("/proc/self/exe", &program);
    const uint64_t file[] = {program.st_dev, program.st_ino};
    nl_sha256_of(file, sizeof file, chain);
    for (; *args != NULL; args++) {
        nl_sha256_of(*args, strlen(*args), chain + NL_SHA256_LEN);
        nl_sha256_of(chain, sizeof chain, chain);
    }
    nl_hex_encode(chain, NL_SHA256_LEN, ret);
}
