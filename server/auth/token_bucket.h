// So many a second of each key, and at most a second's worth at once: token buckets, each kept as
// the time at which it is full again.
//
// Pure: the caller gives the time. Bounded: NL_TOKEN_BUCKETS_BUCKETS keys are remembered; the
// fullest of the few that share a place goes first, and somebody who comes back then begins with a
// full one. A look is at eight buckets, and allocates nothing.
#ifndef NODELINK_SERVER_AUTH_TOKEN_BUCKET_H
#define NODELINK_SERVER_AUTH_TOKEN_BUCKET_H

#include <stdbool.h>
#include <stdint.h>

enum { NL_TOKEN_BUCKETS_BUCKETS = 32768 };
#define NL_TOKEN_BUCKETS_SECOND_NS UINT64_C(1000000000)

struct nl_token_buckets;

struct nl_token_buckets *nl_token_buckets_new(void);  // NULL: no memory
void nl_token_buckets_free(struct nl_token_buckets *rates);

// One more of `key`, a hash, of which there may be `rate` a second (1 to a billion). 0: it may be;
// else in how many ns, and it was not counted. `owes`: it is counted in any case, for who can't
// refuse it but can wait before the next one. now_ns: monotonic.
uint64_t nl_token_buckets_step(struct nl_token_buckets *rates, uint64_t now_ns, uint64_t key,
                               uint64_t rate, bool owes);

#endif
