// Links ThreadSanitizer's options into each program, because some tests start programs with an
// empty environment.
//
// The sanitizer sees neither the accesses nor the synchronization inside libraries such as gRPC and
// libuv. common/rpc/interpose/hand_over.h marks the data that they pass between threads.
//
// A node that is ended by a second signal leaves threads behind. tests/stop checks that an orderly
// stop leaves none.
#include <poll.h>
#include <stddef.h>

const char *__tsan_default_options(void);

__attribute__((visibility("default"), no_sanitize_thread)) const char *__tsan_default_options(
    void) {
    return "ignore_noninstrumented_modules=1:halt_on_error=1:second_deadlock_stack=1:"
           "report_thread_leaks=0";
}

// GCC 12's runtime allocates a thread's signal state in its first blocking call, and loses a signal
// that arrives meanwhile. Make that call before the program installs a handler.
__attribute__((constructor)) static void allocate_signal_state(void) {
    poll(NULL, 0, 0);
}
