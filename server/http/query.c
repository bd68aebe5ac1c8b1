#include "server/http/query.h"

#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/config/value.h"
#include "common/selector/selector.h"
#include "server/http/call.h"
#include "server/http/validate.h"

static const struct nl_query *find_param(const struct nl_query *params, const char *name) {
    for (; params != NULL && params->name != NULL; params++) {
        if (strcmp(params->name, name) == 0) {
            return params;
        }
    }
    return NULL;
}

static bool store_bool(struct nl_http_request *request, const struct nl_query *param,
                       const char *text) {
    bool yes = *text == '\0' || strcmp(text, "true") == 0 || strcmp(text, "1") == 0;
    if (!yes && strcmp(text, "false") != 0 && strcmp(text, "0") != 0) {
        nl_http_refuse(request, "%s: '%.64s' is neither true nor false", param->name, text);
        return false;
    }
    if (param->type == NL_QUERY_BOOL) {
        *(bool *)param->value = yes;
    } else {
        *(protobuf_c_boolean *)param->value = yes;
    }
    return true;
}

static bool store_number(struct nl_http_request *request, const struct nl_query *param,
                         const char *text) {
    uint64_t number;
    if (nl_parse_u64(text, &number) != NL_OK) {
        nl_http_refuse(request, "%s: '%.64s' is not a whole number", param->name, text);
        return false;
    }
    if (param->type == NL_QUERY_U64) {
        *(uint64_t *)param->value = number;
    } else {
        *(uint32_t *)param->value = number < UINT32_MAX ? (uint32_t)number : UINT32_MAX;
    }
    return true;
}

// An empty position is the start, so that a loop needs no special case for its first request.
static bool may_be_empty(const struct nl_query *param, bool bare) {
    bool is_bool = param->type == NL_QUERY_BOOL || param->type == NL_QUERY_PROTOBUF_BOOL;
    return (is_bool && bare) || strcmp(param->name, "page") == 0 ||
           strcmp(param->name, "cursor") == 0;
}

static bool store(struct nl_http_request *request, const struct nl_query *param, const char *text,
                  bool bare) {
    if (text[0] == '\0' && !may_be_empty(param, bare)) {
        nl_http_refuse(request, "%s is empty; %s", param->name,
                       param->if_empty != NULL ? param->if_empty : "give a value, or omit it");
        return false;
    }
    switch (param->type) {
        case NL_QUERY_TEXT:
            *(const char **)param->value = text;
            return true;
        case NL_QUERY_BOOL:
        case NL_QUERY_PROTOBUF_BOOL:
            return store_bool(request, param, text);
        case NL_QUERY_U32:
        case NL_QUERY_U64:
            return store_number(request, param, text);
        default:
            return true;
    }
}

bool nl_http_query_both(struct nl_http_request *request, const struct nl_query *params,
                        const struct nl_query *more) {
    const char *name, *text;
    bool takes_no_warn = (nl_http_request_flags(request) & NL_HTTP_NO_WARN) != 0;
    for (size_t i = 0; nl_http_request_query_at(request, i, &name, &text); i++) {
        if (takes_no_warn && strcmp(name, "no-warn") == 0) {
            continue;  // see validate.h
        }
        const struct nl_query *param = find_param(params, name);
        size_t rest = i + 1;
        if (param == NULL && (param = find_param(more, name)) == NULL) {
            nl_http_refuse(request, "unknown parameter '%.64s'", name);
            return false;
        }
        if (param->type != NL_QUERY_REPEATED && nl_http_query_next(request, name, &rest) != NULL) {
            nl_http_refuse(request, "%s: the parameter is given twice", name);
            return false;
        }
        if (!store(request, param, text, nl_http_request_query_is_bare(request, i))) {
            return false;
        }
    }
    return true;
}

bool nl_http_query(struct nl_http_request *request, const struct nl_query *params) {
    return nl_http_query_both(request, params, NULL);
}

const char *nl_http_query_next(const struct nl_http_request *request, const char *name,
                               size_t *position) {
    const char *key, *value;
    while (nl_http_request_query_at(request, (*position)++, &key, &value)) {
        if (strcmp(key, name) == 0) {
            return value;
        }
    }
    return NULL;
}

bool nl_http_query_agent_names(struct nl_http_request *request) {
    const char *value;
    for (size_t at = 0; (value = nl_http_query_next(request, "agent", &at)) != NULL;) {
        if (nl_selector_is_expression(value)) {
            nl_http_refuse(request, "agent: '%.64s' is a selector; name one agent", value);
            return false;
        }
    }
    return true;
}

bool nl_http_query_labels(struct nl_http_request *request, struct nl_labels *ret) {
    const char *bad = NULL;
    size_t n = 0;
    *ret = (struct nl_labels){0};
    for (size_t at = 0; nl_http_query_next(request, "label", &at) != NULL;) {
        n++;
    }
    const char **texts = calloc(n + 1, sizeof *texts);
    for (size_t i = 0, at = 0; texts != NULL && i < n; i++) {
        texts[i] = nl_http_query_next(request, "label", &at);
    }
    int rv = texts != NULL ? nl_labels_parse(texts, n, ret, &bad) : NL_ENOMEM;
    free((void *)texts);
    if (rv == NL_EINVAL) {
        nl_http_refuse(request, "label: '%.64s' is not KEY=VALUE", bad);
    } else if (rv != NL_OK) {
        nl_http_no_memory(request);
    }
    return rv == NL_OK;
}
