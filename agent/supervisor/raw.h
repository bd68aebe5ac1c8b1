// System calls for code that runs in the supervisor's memory, but in another process (child.c,
// keeper.c). That code cannot use the C library, which would write the supervisor's errno.
#ifndef NODELINK_AGENT_SUPERVISOR_RAW_H
#define NODELINK_AGENT_SUPERVISOR_RAW_H

#include <errno.h>
#include <signal.h>
#include <sys/syscall.h>
#include <unistd.h>

// No sanitizer may follow such a process: it would take its stack for the supervisor's.
#define SUP_RAW __attribute__((no_sanitize("address"), no_sanitize("thread")))

// ThreadSanitizer keeps a state for each thread, which it finds through the thread's register. A
// process that shares the memory and the register would write the supervisor's state, so it gets a
// copy of the memory instead. So does a process on an architecture without the assembly below.
#if defined(__SANITIZE_THREAD__) || !(defined(__x86_64__) || defined(__aarch64__))
#define SUP_RAW_FORK 1
#elif defined(__has_feature)
#if __has_feature(thread_sanitizer)
#define SUP_RAW_FORK 1
#endif
#endif

// Returns the result of the system call, or a negative errno.
SUP_RAW static inline long sup_raw(long number, long a, long b, long c, long d) {
#if defined(__x86_64__)
    long result;
    register long r10 __asm__("r10") = d;
    __asm__ volatile("syscall"
                     : "=a"(result)
                     : "a"(number), "D"(a), "S"(b), "d"(c), "r"(r10)
                     : "rcx", "r11", "memory");
    return result;
#elif defined(__aarch64__)
    register long x8 __asm__("x8") = number;
    register long x0 __asm__("x0") = a;
    register long x1 __asm__("x1") = b;
    register long x2 __asm__("x2") = c;
    register long x3 __asm__("x3") = d;
    __asm__ volatile("svc 0" : "+r"(x0) : "r"(x8), "r"(x1), "r"(x2), "r"(x3) : "memory");
    return x0;
#else
    long result = syscall(number, a, b, c, d);
    return result < 0 ? -errno : result;
#endif
}

// Starts a process that calls `run(arg)`, which must not return. `flags` is 0, or CLONE_VM with an
// optional CLONE_VFORK. `stack` is the upper end of its stack. Returns the pid or a negative errno.
SUP_RAW static inline long sup_raw_clone(long flags, void *stack, void (*run)(void *), void *arg) {
#if defined(SUP_RAW_FORK)
    (void)flags;
    (void)stack;
    long pid = fork();
    if (pid == 0) {
        run(arg);
    }
    return pid < 0 ? -errno : pid;
#elif defined(__x86_64__)
    long result;
    register void (*r12)(void *) __asm__("r12") = run;
    register void *r13 __asm__("r13") = arg;
    __asm__ volatile("syscall; test %%rax, %%rax; jnz 1f; mov %%r13, %%rdi; call *%%r12; hlt; 1:"
                     : "=a"(result)
                     : "a"((long)SYS_clone), "D"(flags | SIGCHLD), "S"(stack), "r"(r12), "r"(r13)
                     : "rcx", "r11", "memory", "cc");
    return result;
#else
    register long x8 __asm__("x8") = SYS_clone;
    register long x0 __asm__("x0") = flags | SIGCHLD;
    register void *x1 __asm__("x1") = stack;
    register void (*x9)(void *) __asm__("x9") = run;
    register void *x10 __asm__("x10") = arg;
    __asm__ volatile("svc 0\n cbnz x0, 1f\n mov x0, x10\n blr x9\n brk 0\n1:"
                     : "+r"(x0)
                     : "r"(x8), "r"(x1), "r"(x9), "r"(x10)
                     : "memory");
    return x0;
#endif
}

[[noreturn]] SUP_RAW static inline void sup_raw_exit(int code) {
    for (;;) {
        sup_raw(SYS_exit_group, code, 0, 0, 0);
    }
}

#endif
