#include "common/proto/temporary.h"

#include <string.h>

bool nl_refusal_is_temporary(const char *message) {
    static const char *const PHRASES[] = {"try again", "try another", "out of memory", "no memory"};
    for (size_t i = 0; i < sizeof PHRASES / sizeof *PHRASES; i++) {
        if (strcasestr(message, PHRASES[i]) != NULL) {
            return true;
        }
    }
    return false;
}
