// Writes the log lines of the core, and one line for each change of a task. Loop thread only.
#ifndef NODELINK_AGENT_LINK_LOG_H
#define NODELINK_AGENT_LINK_LOG_H

#include "agent/link/core/core.h"

void nl_link_log_action(const struct nl_link_action *action);  // of the type NL_LINK_LOG
void nl_link_log_request(const Nodelink__V1__TaskRequest *request);
void nl_link_log_response(const Nodelink__V1__TaskResponse *response);

#endif
