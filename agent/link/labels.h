// Parses the different forms in which users write the `label` setting.
#ifndef NODELINK_AGENT_LINK_LABELS_H
#define NODELINK_AGENT_LINK_LABELS_H

#include "common/config/config.h"

// Splits each element that consists only of KEY=VALUE pairs separated by semicolons or blanks, and
// removes the quotes around values. *ret_doubtful is the number, counted from 1, of an element that
// was kept whole although it resembles a list, or 0. Returns NL_OK, or NL_ENOMEM with the list
// unchanged.
int nl_link_labels_split(struct nl_config_list *labels, size_t *ret_doubtful);

#endif
