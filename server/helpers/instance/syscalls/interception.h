/* Starts the interception and filtering of system calls. */
#ifndef COVEY_HELPERS_INSTANCE_SYSCALLS_INTERCEPTION_H
#define COVEY_HELPERS_INSTANCE_SYSCALLS_INTERCEPTION_H

#include "server/helpers/common/command.h"

/* Starts the process that serves the socket in the field "syscalls", unless that is empty. Call it before the container
 * starts. "mounts" lists the file system types that it mounts, with shifted IDs if "mounts_shift" is set. */
int helper__begin_syscalls(const json_t *in, struct error *err);
/* The main function of that process. Returns its exit code. */
int helper__serve_syscalls(const char *path);
/* Denies this process and its children the system calls of other architectures, such as 32-bit ones on x86_64. */
int helper__deny_compat(struct error *err);

#endif
