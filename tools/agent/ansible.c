#include "tools/agent/ansible.h"

#include <ctype.h>
#include <stdio.h>

#include "common/base/err.h"
#include "common/json/facts.h"
#include "common/json/view.h"
#include "common/proto/labels.h"

json_t *nl_ansible_new(void) {
    // Ansible starts sftp and scp without ssh_executable, so files go through the ssh stream.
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

// Groups get variables, and those are often secrets. So a host cannot join `role_db` by declaring
// the label itself.
static void name_group(char *out, size_t size, const Nodelink__V1__Agent *agent,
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

// Without the mark, Ansible would evaluate a template in a host's text on the controller.
static json_t *as_data(const char *text) {
    return json_pack("{s:s}", "__ansible_unsafe", text);
}

// Empty if the agent reported none, so that `default` and `is defined` work on each fact.
static json_t *facts_of(const Nodelink__V1__Agent *agent) {
    json_t *facts = agent->facts != NULL ? nl_json_facts(agent->facts) : json_object(), *value;
    const char *name;
    json_object_foreach(facts, name, value) {
        if (json_is_string(value)) {
            json_object_set_new(facts, name, as_data(json_string_value(value)));
        }
    }
    return facts;
}

int nl_ansible_add(json_t *inventory, const Nodelink__V1__Agent *agent) {
    json_t *labels = json_object();
    int rv = add_to_group(inventory, "nodelink", agent->id);
    for (size_t i = 0; i < agent->n_labels && rv == NL_OK; i++) {
        char group[400];
        name_group(group, sizeof group, agent, agent->labels[i]);
        rv = add_to_group(inventory, group, agent->id);
        json_object_set_new(labels, agent->labels[i]->key, as_data(agent->labels[i]->value));
    }
    json_t *variables =
        json_pack("{s:o, s:o, s:s}", "nodelink_labels", labels, "nodelink_facts", facts_of(agent),
                  "nodelink_state", nl_format_connection(agent->connection));
    json_t *all = json_object_get(json_object_get(inventory, "_meta"), "hostvars");
    return json_object_set_new(all, agent->id, variables) == 0 ? rv : NL_ENOMEM;
}
