/* The commands of covey-instance that act on a container. Each is described where it is defined. */
#ifndef COVEY_HELPERS_INSTANCE_CONTAINER_COMMANDS_H
#define COVEY_HELPERS_INSTANCE_CONTAINER_COMMANDS_H

#include "server/helpers/common/command.h"

int helper__start(const json_t *in, json_t *out, struct error *err);
int helper__stop(const json_t *in, json_t *out, struct error *err);
int helper__halt(const json_t *in, json_t *out, struct error *err);
int helper__freeze(const json_t *in, json_t *out, struct error *err);
int helper__unfreeze(const json_t *in, json_t *out, struct error *err);
int helper__list(const json_t *in, json_t *out, struct error *err);
int helper__settle(const json_t *in, json_t *out, struct error *err);
int helper__guest_socket(const json_t *in, json_t *out, struct error *err);
int helper__disk(const json_t *in, json_t *out, struct error *err);
int helper__proxy(const json_t *in, json_t *out, struct error *err);
int helper__tpm(const json_t *in, json_t *out, struct error *err);
int helper__check_lines(const json_t *in, json_t *out, struct error *err);
int helper__set_limits(const json_t *in, json_t *out, struct error *err);
int helper__state(const json_t *in, json_t *out, struct error *err);
int helper__remove_tree(const json_t *in, json_t *out, struct error *err);
/* Returns the exit code of the process. */
int helper__exec(void);
/* Likewise. mount_disks.c describes the protocol. */
int helper__mount_disks(void);
/* Likewise; see server/helpers/common/pause_protocol.h. */
int helper__pause(const char *lxcpath, const char *name, const char *owner);
/* Resolves the symbolic links on the paths of "mounts" (disks and device nodes) as the container will see them: below
 * the directory "root", with the other mounts in place. With "mounted", the root is that of a running container, so
 * /dev, /proc and /sys are the real ones. Answers "paths" in the same order, with null for a path that needs no change.
 */
int helper__places(const json_t *in, json_t *out, struct error *err);

#endif
