// Makes allocations fail on demand. Include this header in one file of a test that is linked with
// --wrap=malloc,calloc,realloc. The wrappers catch calls from that file and from nodelink's
// libraries.
#ifndef NODELINK_TESTS_UNIT_NO_MEMORY_H
#define NODELINK_TESTS_UNIT_NO_MEMORY_H

#include <stddef.h>

void *__real_malloc(size_t size);
void *__real_calloc(size_t n, size_t size);
void *__real_realloc(void *block, size_t size);
void *__wrap_malloc(size_t size);
void *__wrap_calloc(size_t n, size_t size);
void *__wrap_realloc(void *block, size_t size);

static long fail_after = -1;  // allocations that succeed before all fail; -1: none fails

static bool only_one;  // fail only one allocation instead of all later ones

static bool fails(void) {
    if (fail_after < 0) {
        return false;
    }
    if (only_one) {
        return fail_after-- == 0;
    }
    return fail_after == 0 || fail_after-- == 0;
}

void *__wrap_malloc(size_t size) {
    return fails() ? NULL : __real_malloc(size);
}
void *__wrap_calloc(size_t n, size_t size) {
    return fails() ? NULL : __real_calloc(n, size);
}
void *__wrap_realloc(void *block, size_t size) {
    return fails() ? NULL : __real_realloc(block, size);
}

#endif
