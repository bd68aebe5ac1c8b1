// Names of actions, for logs and tests.
#include "agent/supervisor/core/core.h"

const char *sup_action_name(enum sup_action_type type) {
    static const char *const names[] = {
        "journal-intent", "refuse",       "spawn",          "journal-started",
        "report",         "signal",       "scan",           "hang-up",
        "read",           "read-last",    "pause",          "resume",
        "retry",          "cut",          "drop",           "trim",
        "spill",          "close-output", "journal-result", "journal-forgotten",
        "delete-spool",   "clean-docker", "free",           "exit"};
    return names[type];
}
