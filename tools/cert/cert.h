// What the subcommands of `cert` share.
#ifndef NODELINK_TOOLS_CERT_CERT_H
#define NODELINK_TOOLS_CERT_CERT_H

#include <stdbool.h>

#include "common/tls/generate.h"
#include "tools/core/cli.h"

// Where a pair is written to: DIR/NAME.pem, and DIR/NAME.key for its owner only.
struct nl_cert_paths {
    char *cert, *key;  // owned
};

int nl_cert_days(const struct nl_cli *cli, uint64_t days);
// NL_EXIT_FAILED, said, if one of them is there and `replace` is not set, or there is no memory. To
// be closed in every case.
int nl_cert_paths_open(const struct nl_cli *cli, const char *dir, const char *name, bool replace,
                       struct nl_cert_paths *ret);
void nl_cert_paths_close(struct nl_cert_paths *paths);
// Makes what `order` says, writes it and prints where it is. Exit code.
int nl_cert_make(const struct nl_cli *cli, const struct nl_tls_order *order,
                 const struct nl_tls_pair *ca, const struct nl_cert_paths *paths);

#endif
