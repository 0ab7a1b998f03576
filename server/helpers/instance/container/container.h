/* Access to a container through liblxc. */
#ifndef COVEY_HELPERS_INSTANCE_CONTAINER_CONTAINER_H
#define COVEY_HELPERS_INSTANCE_CONTAINER_CONTAINER_H

#include "server/helpers/common/command.h"
#include <lxc/lxccontainer.h>

/* Loads the container that the fields "lxcpath" and "name" give, or returns NULL. Free it with lxc_container_put. */
struct lxc_container *helper__container(const json_t *in, struct error *err);
/* Appends the first errors after the offset `from` of liblxc's log to `out`, as one line. */
void helper__log_errors(const char *path, int64_t from, struct buf *out);
int64_t helper__log_size(const char *path);
/* Enters the mount namespace of the running container, whose root becomes this process's root. */
int helper__enter_mounts(struct lxc_container *c, struct error *err);
/* Returns a descriptor of the container's monitor, which is its init's parent, or -1 if it has exited. */
int helper__open_monitor(pid_t init);

#endif
