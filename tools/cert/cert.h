// Helpers that the subcommands of `nodelink cert` share.
#ifndef NODELINK_TOOLS_CERT_CERT_H
#define NODELINK_TOOLS_CERT_CERT_H

#include "common/tls/generate.h"
#include "tools/core/cli.h"

// The output paths: DIR/NAME.pem, and DIR/NAME.key, which only its owner can read.
struct nl_cert_paths {
    char *cert, *key;  // owned
};

int nl_cert_days(const struct nl_cli *cli, uint64_t days);
// Prints an error and returns NL_EXIT_FAILED if a file exists and `replace` is not set, or if out
// of memory. Close *ret in every case.
int nl_cert_paths_open(const struct nl_cli *cli, const char *dir, const char *name, bool replace,
                       struct nl_cert_paths *ret);
void nl_cert_paths_close(struct nl_cert_paths *paths);
// Generates the certificate for `order`, writes it and prints the paths. Returns an exit code.
int nl_cert_make(const struct nl_cli *cli, const struct nl_tls_order *order,
                 const struct nl_tls_pair *ca, const struct nl_cert_paths *paths);

#endif
