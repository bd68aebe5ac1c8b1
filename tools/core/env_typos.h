// Detects misspelled NODELINK_* environment variables.
#ifndef NODELINK_TOOLS_CORE_ENV_TYPOS_H
#define NODELINK_TOOLS_CORE_ENV_TYPOS_H

// Warns on stderr about a variable whose name is close to a known one that is not set. This is not
// an error, because other programs may also use the NODELINK_ prefix.
void nl_env_typos_warn(void);

#endif
