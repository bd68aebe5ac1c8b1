#include "tools/agent/ansible.h"

#include <ctype.h>
#include <stdio.h>

#include "common/base/err.h"
#include "common/json/facts.h"
#include "common/json/view.h"
#include "common/proto/labels.h"

json_t *nl_ansible_new(void) {
    // Ansible does not use ansible_ssh_executable for sftp and scp, so the "piped" method sends
    // files through the ssh stream instead.
    return json_pack("{s:{s:{}}, s:{s:[], s:{s:s, s:s, s:b, s:b, s:s}}}", "_meta", "hostvars",
                     "nodelink", "hosts", "vars", "ansible_ssh_executable", "nodelink-ssh",
                     "ansible_ssh_transfer_method", "piped", "ansible_pipelining", 1,
                     "ansible_ssh_use_tty", 0, "ansible_rsync_path", "nodelink-rsync");
}

static int add_to_group(json_t *inventory, const char *name, const char *host) {
    if (json_object_get(inventory, name) == NULL) {
        json_object_set_new(inventory, name, json_pack("{s:[]}", "hosts"));
    }
    json_t *hosts = json_object_get(json_object_get(inventory, name), "hosts");
    return json_array_append_new(hosts, json_string(host)) == 0 ? NL_OK : NL_ENOMEM;
}

// Ansible group variables are often secrets, so a host must not be able to join a group such as
// `role_db` by declaring the label itself. Such labels get the prefix "declared_".
static void format_group_name(char *out, size_t size, const Nodelink__V1__Agent *agent,
                              Nodelink__V1__Label *label) {
    bool assigned = nl_labels_match(agent->set_labels, agent->n_set_labels, &label, 1);
    const char *prefix = !assigned ? "declared_" : isdigit((unsigned char)label->key[0]) ? "_" : "";
    snprintf(out, size, "%s%s_%s", prefix, label->key, label->value);
    for (; *out != '\0'; out++) {
        if (!isascii((unsigned char)*out) || !isalnum((unsigned char)*out)) {
            *out = '_';
        }
    }
}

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

int nl_ansible_add(json_t *inventory, const Nodelink__V1__Agent *agent) {
    json_t *labels = json_object();
    int rv = add_to_group(inventory, "nodelink", agent->id);
    for (size_t i = 0; i < agent->n_labels && rv == NL_OK; i++) {
        char group[400];
        format_group_name(group, sizeof group, agent, agent->labels[i]);
        rv = add_to_group(inventory, group, agent->id);
        json_object_set_new(labels, agent->labels[i]->key, mark_unsafe(agent->labels[i]->value));
    }
    json_t *variables =
        json_pack("{s:o, s:o, s:s}", "nodelink_labels", labels, "nodelink_facts",
                  facts_to_json(agent), "nodelink_state", nl_format_connection(agent->connection));
    json_t *all = json_object_get(json_object_get(inventory, "_meta"), "hostvars");
    return json_object_set_new(all, agent->id, variables) == 0 ? rv : NL_ENOMEM;
}
