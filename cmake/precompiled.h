// Parsed once for all files of a build with NL_PRECOMPILE. Each file still includes what it uses;
// scripts/lint and the package build do not see this header, and so check that.
#ifndef NODELINK_CMAKE_PRECOMPILED_H
#define NODELINK_CMAKE_PRECOMPILED_H

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <jansson.h>
#include <limits.h>
#include <nodelink/v1/command.pb-c.h>
#include <nodelink/v1/control.pb-c.h>
#include <nodelink/v1/peer.pb-c.h>
#include <nodelink/v1/snapshot.pb-c.h>
#include <nodelink/v1/supervisor.pb-c.h>
#include <nodelink/v1/task.pb-c.h>
#include <signal.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>
#include <uv.h>

#endif
