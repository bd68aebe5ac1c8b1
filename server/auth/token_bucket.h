// Token buckets that allow each key a rate per second, with a burst of one second's worth. A bucket
// is stored as the time at which it is full again.
//
// Pure: the caller supplies the time. The table has a fixed size, and a lookup examines eight
// buckets without allocating. A new key evicts the fullest of them, so an evicted key starts again
// with a full bucket.
#ifndef NODELINK_SERVER_AUTH_TOKEN_BUCKET_H
#define NODELINK_SERVER_AUTH_TOKEN_BUCKET_H

#include <stdint.h>

enum { NL_TOKEN_BUCKETS_BUCKETS = 32768 };
#define NL_TOKEN_BUCKETS_SECOND_NS UINT64_C(1000000000)

struct nl_token_buckets;

struct nl_token_buckets *nl_token_buckets_new(void);  // NULL: no memory
void nl_token_buckets_free(struct nl_token_buckets *rates);

// Takes a token from the bucket of `key`, a hash. The bucket refills at `rate` tokens a second (1
// to a billion). Returns 0 on success. Otherwise takes no token and returns the ns until one is
// available. With `owes` the token is always taken, for callers that cannot refuse a request but
// can wait before the next one. `now_ns` is monotonic.
uint64_t nl_token_buckets_step(struct nl_token_buckets *rates, uint64_t now_ns, uint64_t key,
                               uint64_t rate, bool owes);

#endif
