#include "common/base/secret.h"

#include <stdlib.h>
#include <string.h>

void nl_free_secret(char *text) {
    if (text != nullptr) {
        explicit_bzero(text, strlen(text));
    }
    free(text);
}
