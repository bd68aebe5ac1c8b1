// Standard input that a client has uploaded for the command of a run. Pure; any thread.
#ifndef NODELINK_COMMON_PROTO_STORED_INPUT_H
#define NODELINK_COMMON_PROTO_STORED_INPUT_H

#include <nodelink/v1/command.pb-c.h>
#include <string.h>

// The task label with the input's digest, by which an idempotency key tells two inputs apart.
#define NL_INPUT_DIGEST_LABEL "input-sha256"

// Returns whether the spec's upload is data for its command, and not a script or files to copy.
static inline bool nl_spec_has_stored_input(const Nodelink__V1__TaskSpec *spec) {
    static const char SCRIPT[] = "(script of ";
    return spec->upload[0] != '\0' && spec->builtin[0] == '\0' &&
           strncmp(spec->cmd, SCRIPT, sizeof SCRIPT - 1) != 0;
}

#endif
