// The body of a submit over HTTP, and cursors: refused with a sentence, or taken; what is taken
// packs, is UTF-8, and a cursor that is read is written as it was.
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/rpc/rpc.h"
#include "server/http/cursor.h"
#include "server/http/spec.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void require(bool condition) {
    if (!condition) {
        abort();
    }
}

static void body(const char *text, size_t size) {
    Nodelink__V1__SubmitTaskRequest *request = NULL;
    char error[256] = "";
    json_t *fields = nl_http_fields_parse(text, size, error, sizeof error);
    int rv = fields != NULL ? nl_http_spec_parse(fields, &request, error, sizeof error) : NL_EINVAL;
    json_decref(fields);
    require(rv == NL_OK || rv == NL_ENOMEM || (rv == NL_EINVAL && error[0] != '\0'));
    if (rv == NL_OK) {
        size_t len = protobuf_c_message_get_packed_size(&request->base);
        uint8_t *packed = malloc(len + 1);
        ProtobufCMessage *again = NULL;
        require(packed != NULL);
        require(protobuf_c_message_pack(&request->base, packed) == len);
        require(nl_rpc_unpack(request->base.descriptor, packed, len, 64 << 20, &again) ==
                NL_OK);  // strings are UTF-8 without NUL
        nl_rpc_message_free(again);
        free(packed);
        protobuf_c_message_free_unpacked(&request->base, NULL);
    }
}

static void cursor(const char *text, bool of_task) {
    struct nl_cursor c;
    char again[NL_CURSOR_TEXT];
    if (nl_cursor_parse(text, of_task, &c)) {
        nl_cursor_format(&c, again);
        require(strcmp(again, text) == 0);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    char *text = calloc(1, size + 1);
    if (text == NULL) {
        return 0;
    }
    memcpy(text, data, size);
    body(text, size);
    cursor(text, false);
    cursor(text, true);
    free(text);
    return 0;
}
