// Names in the environment that were meant for the command line and are none of its own.
#ifndef NODELINK_TOOLS_CORE_ENV_TYPOS_H
#define NODELINK_TOOLS_CORE_ENV_TYPOS_H

// Says on stderr which name is nearly one that the command line reads and that isn't set. Others
// may have their own names that begin with NODELINK_: no error.
void nl_env_typos_warn(void);

#endif
