#include "server/auth/token_bucket.h"

#include <stdlib.h>

enum { WAYS = 8 };

struct bucket {
    uint64_t key;      // 0: free
    uint64_t full_ns;  // when the bucket will be full again
};

struct nl_token_buckets {
    struct bucket buckets[NL_TOKEN_BUCKETS_BUCKETS];
};

struct nl_token_buckets *nl_token_buckets_new(void) {
    return calloc(1, sizeof(struct nl_token_buckets));
}

void nl_token_buckets_free(struct nl_token_buckets *rates) {
    free(rates);
}

// Returns the key's bucket. If the key has none, reuses the fullest of the WAYS buckets that the
// key can map to.
static struct bucket *find_bucket(struct nl_token_buckets *rates, uint64_t key) {
    struct bucket *set = &rates->buckets[key % (NL_TOKEN_BUCKETS_BUCKETS / WAYS) * WAYS],
                  *least = set;
    for (struct bucket *b = set; b < set + WAYS; b++) {
        if (b->key == key) {
            return b;
        }
        least = b->full_ns < least->full_ns ? b : least;
    }
    *least = (struct bucket){.key = key};
    return least;
}

uint64_t nl_token_buckets_step(struct nl_token_buckets *rates, uint64_t now_ns, uint64_t key,
                               uint64_t rate, bool owes) {
    struct bucket *bucket = find_bucket(rates, key != 0 ? key : 1);
    uint64_t from = bucket->full_ns > now_ns ? bucket->full_ns : now_ns;
    uint64_t full = from + NL_TOKEN_BUCKETS_SECOND_NS / rate;
    uint64_t wait =
        full > now_ns + NL_TOKEN_BUCKETS_SECOND_NS ? full - now_ns - NL_TOKEN_BUCKETS_SECOND_NS : 0;
    if (wait == 0 || owes) {
        bucket->full_ns = full;
    }
    return wait;
}
