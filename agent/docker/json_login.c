// Reads the credentials that `docker login` stores and encodes them for the engine. The formats are
// those of Docker's client: github.com/docker/cli, cli/config/configfile/file.go,
// cli/config/credentials/{file,native}_store.go and cli/command/registry.go. For credential
// helpers, see github.com/docker/docker-credential-helpers, client/client.go.
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "agent/docker/json.h"
#include "common/base/crypto.h"
#include "common/base/err.h"

static const char TOKEN_USER[] = "<token>";  // user name for an identity token

static const char *get_string_field(json_t *object, const char *key) {
    const char *text = json_string_value(json_object_get(object, key));
    return text != NULL ? text : "";
}

// ---- base64 ----------------------------------------------------------------

// The caller frees the result. Returns NULL if the text is not base64. Padding is optional.
static char *decode_base64(const char *text) {
    int len = (int)strcspn(text, "=");
    char *padded = nullptr;
    uint8_t *data = nullptr;
    size_t size;
    if (asprintf(&padded, "%.*s%.*s", len, text, (4 - len % 4) % 4, "===") < 0) {
        return nullptr;
    }
    int rv = nl_base64_decode(padded, &data, &size);
    free(padded);
    return rv == NL_OK ? (char *)data : nullptr;
}

// Encodes `value` as URL-safe base64 and takes ownership of it.
static char *encode_json_base64(json_t *value) {
    char *json = json_dumps(value, JSON_COMPACT);
    char *out = json != NULL ? malloc(NL_BASE64_SIZE(strlen(json))) : NULL;
    if (out != NULL) {
        nl_base64url_encode(json, strlen(json), out);
    }
    free(json);
    json_decref(value);
    return out;
}

// ---- the header ------------------------------------------------------------

struct secrets {
    const char *user, *password, *identity_token, *registry_token;
};

static int make_auth_header(const char *registry, const struct secrets *s, char **ret) {
    const struct {
        const char *key, *value;
    } fields[] = {{"username", s->user},
                  {"password", s->password},
                  {"identitytoken", s->identity_token},
                  {"registrytoken", s->registry_token}};
    json_t *auth = json_object();
    for (size_t i = 0; i < sizeof fields / sizeof fields[0]; i++) {
        if (fields[i].value[0] != '\0' &&
            json_object_set_new(auth, fields[i].key, json_string(fields[i].value)) != 0) {
            json_decref(auth);
            return NL_ECORRUPT;  // not valid UTF-8
        }
    }
    if (json_object_size(auth) == 0) {
        json_decref(auth);
        return NL_ENOTFOUND;
    }
    json_object_set_new(auth, "serveraddress", json_string(registry));
    *ret = encode_json_base64(auth);
    return *ret != NULL ? NL_OK : NL_ENOMEM;
}

// ---- config.json -----------------------------------------------------------

// Returns the entry of `registry`. Old Docker clients use "https://HOST/v1/" as its key, and
// current ones use HOST.
static json_t *find_registry_entry(json_t *auths, const char *registry) {
    json_t *entry = json_object_get(auths, registry), *value;
    const char *key;
    json_object_foreach(auths, key, value) {
        const char *scheme = strstr(key, "://"), *host = scheme != NULL ? scheme + 3 : key;
        size_t len = strcspn(host, "/");
        if (entry == NULL && len == strlen(registry) && strncmp(host, registry, len) == 0) {
            entry = value;
        }
    }
    return entry;
}

static int parse_credentials_entry(json_t *entry, const char *registry, char **ret) {
    const char *auth = get_string_field(entry, "auth");
    char *pair = decode_base64(auth), *colon = pair != NULL ? strchr(pair, ':') : NULL;
    if (auth[0] != '\0' && (colon == NULL || colon == pair)) {
        free(pair);
        return NL_ECORRUPT;
    }
    struct secrets s = {.user = get_string_field(entry, "username"),
                        .password = get_string_field(entry, "password"),
                        .identity_token = get_string_field(entry, "identitytoken"),
                        .registry_token = get_string_field(entry, "registrytoken")};
    if (colon != NULL) {
        *colon = '\0';
        s.user = pair;
        s.password = colon + 1;
    }
    int rv = make_auth_header(registry, &s, ret);
    free(pair);
    return rv;
}

int dk_json_login(const char *config, size_t len, const char *registry, struct dk_login *ret) {
    *ret = (struct dk_login){0};
    json_t *value = json_loadb(config, len, 0, NULL);
    json_t *own = json_object_get(json_object_get(value, "credHelpers"), registry);
    const char *helper =
        own != NULL ? json_string_value(own) : get_string_field(value, "credsStore");
    int rv = NL_OK;
    if (!json_is_object(value) || helper == NULL || strchr(helper, '/') != NULL ||
        strlen(helper) >= sizeof ret->helper) {
        rv = NL_ECORRUPT;
    } else if (helper[0] != '\0') {
        snprintf(ret->helper, sizeof ret->helper, "%s", helper);
    } else {
        rv = parse_credentials_entry(find_registry_entry(json_object_get(value, "auths"), registry),
                                     registry, &ret->header);
    }
    json_decref(value);
    return rv;
}

int dk_json_helper_login(const uint8_t *answer, size_t len, const char *registry, char **ret) {
    json_t *value = len > 0 ? json_loadb((const char *)answer, len, 0, NULL) : NULL;
    const char *user = get_string_field(value, "Username"),
               *secret = get_string_field(value, "Secret");
    bool token = strcmp(user, TOKEN_USER) == 0;
    struct secrets s = {.user = token ? "" : user,
                        .password = token ? "" : secret,
                        .identity_token = token ? secret : "",
                        .registry_token = ""};
    int rv = json_is_object(value) ? make_auth_header(registry, &s, ret) : NL_ECORRUPT;
    json_decref(value);
    return rv;
}
