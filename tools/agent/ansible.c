#include "tools/agent/ansible.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/json/facts.h"
#include "common/json/view.h"
#include "common/proto/labels.h"
#include "common/term/escape.h"
#include "tools/core/args.h"

enum { GROUP_SIZE = 400 };

struct nl_ansible {
    json_t *inventory;
    json_t *labels;  // for each group's name, an object whose keys are the labels that map to it
};

struct nl_ansible *nl_ansible_new(void) {
    struct nl_ansible *ansible = calloc(1, sizeof *ansible);
    if (ansible == NULL) {
        return NULL;
    }
    // Ansible does not use ansible_ssh_executable for sftp and scp, so the "piped" method sends
    // files through the ssh stream instead.
    ansible->inventory =
        json_pack("{s:{s:{}}, s:{s:[], s:{s:s, s:s, s:b, s:b, s:s}}}", "_meta", "hostvars",
                  "nodelink", "hosts", "vars", "ansible_ssh_executable", "nodelink-ssh",
                  "ansible_ssh_transfer_method", "piped", "ansible_pipelining", 1,
                  "ansible_ssh_use_tty", 0, "ansible_rsync_path", "nodelink-rsync");
    ansible->labels = json_object();
    if (ansible->inventory == NULL || ansible->labels == NULL) {
        nl_ansible_free(ansible);
        return NULL;
    }
    return ansible;
}

void nl_ansible_free(struct nl_ansible *ansible) {
    if (ansible != NULL) {
        json_decref(ansible->inventory);
        json_decref(ansible->labels);
        free(ansible);
    }
}

// ---- groups ------------------------------------------------------------------

static int add_to_group(json_t *inventory, const char *name, const char *host) {
    if (json_object_get(inventory, name) == NULL) {
        json_object_set_new(inventory, name, json_pack("{s:[]}", "hosts"));
    }
    json_t *hosts = json_object_get(json_object_get(inventory, name), "hosts");
    return json_array_append_new(hosts, json_string(host)) == 0 ? NL_OK : NL_ENOMEM;
}

// Ansible group variables are often secrets, so a host must not be able to join a group such as
// `role_db` by declaring the label itself. Such labels get the prefix "declared_".
static void format_group_name(char out[GROUP_SIZE], const Nodelink__V1__Agent *agent,
                              Nodelink__V1__Label *label, bool only_ascii) {
    bool assigned = nl_labels_match(agent->set_labels, agent->n_set_labels, &label, 1);
    const char *prefix = !assigned ? "declared_" : isdigit((unsigned char)label->key[0]) ? "_" : "";
    nl_text_format(out, GROUP_SIZE, "%s%s_%s", prefix, label->key, label->value);
    for (; *out != '\0'; out++) {
        if (isascii((unsigned char)*out) ? !isalnum((unsigned char)*out) : only_ascii) {
            *out = '_';
        }
    }
}

// Returns the object with the labels of the group, or NULL if out of memory.
static json_t *reserve_group(struct nl_ansible *ansible, const char *group) {
    if (json_object_get(ansible->labels, group) == NULL) {
        json_object_set_new(ansible->labels, group, json_object());
    }
    return json_object_get(ansible->labels, group);
}

// A label with other characters than ASCII also has a group with "_" for each of their bytes,
// because playbooks written for version 0.2.0 use that name.
static int add_label(struct nl_ansible *ansible, const Nodelink__V1__Agent *agent,
                     Nodelink__V1__Label *label, bool listed) {
    char group[GROUP_SIZE], ascii[GROUP_SIZE], text[GROUP_SIZE];
    format_group_name(group, agent, label, false);
    format_group_name(ascii, agent, label, true);
    json_t *labels = reserve_group(ansible, group);
    if (labels == NULL || reserve_group(ansible, ascii) == NULL) {
        return NL_ENOMEM;
    }
    if (!listed) {
        return NL_OK;
    }
    nl_text_format(text, sizeof text, "%s=%s", label->key, label->value);
    if (json_object_set_new(labels, text, json_null()) != 0) {
        return NL_ENOMEM;
    }
    int rv = add_to_group(ansible->inventory, group, agent->id);
    if (rv == NL_OK && strcmp(group, ascii) != 0) {
        rv = add_to_group(ansible->inventory, ascii, agent->id);
    }
    return rv;
}

static void warn_of_shared_groups(const struct nl_ansible *ansible, FILE *out) {
    const char *group;
    json_t *labels;
    json_object_foreach(ansible->labels, group, labels) {
        if (json_object_size(labels) < 2) {
            continue;
        }
        void *first = json_object_iter(labels);
        fputs("nodelink: note: the labels '", out);
        nl_print_escaped(out, json_object_iter_key(first), 0);
        fputs("' and '", out);
        nl_print_escaped(out, json_object_iter_key(json_object_iter_next(labels, first)), 0);
        fputs("' share the group ", out);
        nl_print_escaped(out, group, 0);
        fputs(", so its plays run on the hosts of both; rename one of the labels\n", out);
    }
}

// ---- hosts -------------------------------------------------------------------

// Marks text that comes from a host as unsafe. Otherwise, Ansible would evaluate any templates in
// the text on the machine that runs Ansible.
static json_t *mark_unsafe(const char *text) {
    return json_pack("{s:s}", "__ansible_unsafe", text);
}

// Returns the agent's facts. If it reported none, returns an empty object, so that Ansible's
// `default` and `is defined` still work on each fact.
static json_t *facts_to_json(const Nodelink__V1__Agent *agent) {
    json_t *facts = agent->facts != NULL ? nl_json_facts(agent->facts) : json_object(), *value;
    const char *name;
    json_object_foreach(facts, name, value) {
        if (json_is_string(value)) {
            json_object_set_new(facts, name, mark_unsafe(json_string_value(value)));
        }
    }
    return facts;
}

static json_t *get_hostvars(const struct nl_ansible *ansible) {
    return json_object_get(json_object_get(ansible->inventory, "_meta"), "hostvars");
}

int nl_ansible_add(struct nl_ansible *ansible, const Nodelink__V1__Agent *agent, bool listed) {
    int rv = listed ? add_to_group(ansible->inventory, "nodelink", agent->id) : NL_OK;
    for (size_t i = 0; i < agent->n_labels && rv == NL_OK; i++) {
        rv = add_label(ansible, agent, agent->labels[i], listed);
    }
    if (rv != NL_OK || !listed) {
        return rv;
    }
    json_t *labels = json_object();
    for (size_t i = 0; i < agent->n_labels; i++) {
        json_object_set_new(labels, agent->labels[i]->key, mark_unsafe(agent->labels[i]->value));
    }
    json_t *variables =
        json_pack("{s:o, s:o, s:s}", "nodelink_labels", labels, "nodelink_facts",
                  facts_to_json(agent), "nodelink_state", nl_format_connection(agent->connection));
    return json_object_set_new(get_hostvars(ansible), agent->id, variables) == 0 ? NL_OK
                                                                                 : NL_ENOMEM;
}

// Ansible prefers a host to a group of the same name, and to its own machine. A host can choose its
// name when it joins, so it could take the plays and the secrets of others.
static bool is_reserved(const struct nl_ansible *ansible, const char *host) {
    static const char *const NAMES[] = {"all",       "ungrouped", "nodelink", "localhost",
                                        "127.0.0.1", "::1",       NULL};
    return nl_text_is_listed(host, NAMES) || json_object_get(ansible->labels, host) != NULL;
}

// The new name has a character that no agent's name and no group's name has.
static int rename_host(struct nl_ansible *ansible, json_t *entry, FILE *warnings) {
    char alias[GROUP_SIZE];
    const char *host = json_string_value(entry);
    json_t *hostvars = get_hostvars(ansible), *variables = json_object_get(hostvars, host);
    nl_text_format(alias, sizeof alias, "agent@%s", host);
    if (variables != NULL) {
        fprintf(warnings,
                "nodelink: note: agent %s is listed as %s, because Ansible would take it for "
                "the group or machine with that name\n",
                host, alias);
        if (json_object_set_new(variables, "ansible_host", json_string(host)) != 0 ||
            json_object_set(hostvars, alias, variables) != 0) {
            return NL_ENOMEM;
        }
        json_object_del(hostvars, host);
    }
    return json_string_set(entry, alias) == 0 ? NL_OK : NL_ENOMEM;
}

json_t *nl_ansible_finish(struct nl_ansible *ansible, FILE *warnings) {
    const char *name;
    json_t *group;
    warn_of_shared_groups(ansible, warnings);
    json_object_foreach(ansible->inventory, name, group) {
        const json_t *hosts = json_object_get(group, "hosts");
        for (size_t i = 0; i < json_array_size(hosts); i++) {
            json_t *entry = json_array_get(hosts, i);
            if (is_reserved(ansible, json_string_value(entry)) &&
                rename_host(ansible, entry, warnings) != NL_OK) {
                return NULL;
            }
        }
    }
    return json_incref(ansible->inventory);
}
