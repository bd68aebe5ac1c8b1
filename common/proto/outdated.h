// What an agent or supervisor older than 0.5.0 may run. Pure.
//
// Protobuf ignores unknown fields, so such a program would run a task without an option that it
// does not know. It therefore gets only plain commands, whose fields are on a fixed list, and the
// copy that `nodelink agent upgrade` needs. A new field is refused without a change here.
#ifndef NODELINK_COMMON_PROTO_OUTDATED_H
#define NODELINK_COMMON_PROTO_OUTDATED_H

#include <nodelink/v1/command.pb-c.h>
#include <nodelink/v1/task.pb-c.h>

// Whether `version`, from an agent's Hello, names a release before 0.5.0. A stock agent sends no
// Hello, so its version is empty or NULL.
bool nl_version_is_outdated(const char *version);

enum nl_task_kind { NL_TASK_KIND_PLAIN, NL_TASK_KIND_UPGRADE_COPY, NL_TASK_KIND_OTHER };

// Classifies a task as the cluster stores it.
enum nl_task_kind nl_task_kind_of_spec(const Nodelink__V1__TaskSpec *spec);
// Classifies a command as a supervisor gets it. `options` may be NULL.
enum nl_task_kind nl_task_kind_of_options(const Nodelink__V1__ShellOptions *options);

#endif
