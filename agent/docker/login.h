// Finds the registry credentials that `docker login` stored for the agent's user on this host.
#ifndef NODELINK_AGENT_DOCKER_LOGIN_H
#define NODELINK_AGENT_DOCKER_LOGIN_H

#include <stdint.h>

#define DK_WHY_SIZE 224

// Returns the value of X-Registry-Auth, a secret that the caller frees. Returns NULL and fills
// `why` if there is none. May run a credential helper for up to wait_ms, or until stop_fd is
// readable.
char *dk_login(const char *registry, uint64_t wait_ms, int stop_fd, char why[DK_WHY_SIZE]);

#endif
