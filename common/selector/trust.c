#include "common/selector/trust.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/text.h"
#include "common/proto/labels.h"
#include "common/term/columns.h"

// Appends to `why` the self-declared labels that the agent needs in order to match the selector,
// quoted for a shell.
static void append_needed_labels(struct nl_selector *c, const struct nl_selector_agent *agent,
                                 Nodelink__V1__Label *const *assigned, size_t n_assigned,
                                 char why[NL_SELECTOR_TRUST_WHY]) {
    Nodelink__V1__Label **kept = calloc(agent->n_labels + 1, sizeof(Nodelink__V1__Label *));
    struct nl_selector_agent fewer = *agent;
    if (kept == NULL) {
        nl_text_append(why, NL_SELECTOR_TRUST_WHY, " KEY=VALUE");
        return;
    }
    memcpy(kept, agent->labels, agent->n_labels * sizeof(Nodelink__V1__Label *));
    fewer.labels = kept;
    for (size_t i = agent->n_labels; i-- > 0;) {
        Nodelink__V1__Label *label = kept[i];
        if (nl_labels_match(assigned, n_assigned, &label, 1)) {
            continue;
        }
        kept[i] = kept[--fewer.n_labels];
        if (nl_selector_takes(c, &fewer)) {
            continue;
        }
        kept[fewer.n_labels++] = kept[i];
        kept[i] = label;
        char text[NL_SELECTOR_TRUST_WHY], *quoted = nl_text_shell_quote(label->value);
        snprintf(text, sizeof text, " %s=%s", label->key, quoted != NULL ? quoted : "VALUE");
        nl_text_append(why, NL_SELECTOR_TRUST_WHY, text);
        free(quoted);
    }
    free(kept);
}

bool nl_selector_trusts(struct nl_selector *c, const struct nl_selector_agent *agent,
                        Nodelink__V1__Label *const *assigned, size_t n_assigned, const char *what,
                        char why[NL_SELECTOR_TRUST_WHY]) {
    struct nl_selector_agent labelled = *agent;
    labelled.facts = NULL;
    labelled.version = NULL;
    struct nl_selector_agent trusted = labelled;
    trusted.labels = assigned;
    trusted.n_labels = n_assigned;
    if (nl_selector_takes(c, &trusted)) {
        return true;
    }
    if (!nl_selector_takes(c, &labelled)) {
        snprintf(why, NL_SELECTOR_TRUST_WHY,
                 "agent %s matches only by host facts, which it reports itself, and %s need labels "
                 "that the cluster assigned. Select agents by name, or have an administrator label "
                 "those that you trust: nodelink agent label AGENTS KEY=VALUE",
                 agent->id, what);
        return false;
    }
    snprintf(why, NL_SELECTOR_TRUST_WHY,
             "agent %s matches only by labels that it declares itself, and %s need labels that "
             "the cluster assigned. Exclude the agent, or if you trust it, have an administrator "
             "run: nodelink agent label %s",
             agent->id, what, agent->id);
    append_needed_labels(c, &labelled, assigned, n_assigned, why);
    nl_text_utf8_mend(why);  // truncation may have split a character
    return false;
}
