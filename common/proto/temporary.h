// Decides whether waiting can help after a node has refused a request with RESOURCE_EXHAUSTED.
//
// Nodes use this code both for a limit that frees itself, such as the writes in progress, and for
// one that needs a change, such as the number of saved jobs. Only the message tells them apart. A
// message about a temporary limit must say "try again" or "try another", and any other message must
// not.
#ifndef NODELINK_COMMON_PROTO_TEMPORARY_H
#define NODELINK_COMMON_PROTO_TEMPORARY_H

bool nl_refusal_is_temporary(const char *message);

#endif
