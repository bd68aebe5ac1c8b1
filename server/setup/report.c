#include "server/setup/report.h"

#include <stdarg.h>
#include <stdio.h>

static void print_error(const char *command, const char *fmt, va_list args)
    __attribute__((format(printf, 2, 0)));
static void print_error(const char *command, const char *fmt, va_list args) {
    fprintf(stderr, "nodelinkd %s: ", command);
    vfprintf(stderr, fmt, args);
    fputc('\n', stderr);
}

void nl_setup_report(const char *command, const char *fmt, ...) {
    va_list args;
    va_start(args, fmt);
    print_error(command, fmt, args);
    va_end(args);
}

int nl_setup_fail(const char *command, int exit_code, const char *fmt, ...) {
    va_list args;
    va_start(args, fmt);
    print_error(command, fmt, args);
    va_end(args);
    return exit_code;
}
