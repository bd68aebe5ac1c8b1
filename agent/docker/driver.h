// Everything with a descriptor: the engine's socket (libcurl), the output, the timer. Private to
// this folder.
#ifndef NODELINK_AGENT_DOCKER_DRIVER_H
#define NODELINK_AGENT_DOCKER_DRIVER_H

#include <nodelink/v1/supervisor.pb-c.h>

#include "agent/docker/op.h"

// Carries the operation out; returns when it is over and its output was written. 0; else nothing
// could be done at all (memory), or nobody reads the output. Unless `start_fd` is -1, it receives a
// byte when the container has started.
int dk_drive(const Nodelink__V1__DockerJob *job, struct dk_op *op, int signal_fd, int start_fd);

#endif
