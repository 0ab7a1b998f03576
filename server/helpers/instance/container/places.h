/* The helper command "places". */
#ifndef COVEY_INSTANCE_PLACES_H
#define COVEY_INSTANCE_PLACES_H

#include "server/helpers/common/helper.h"

/* Resolves the symbolic links on the paths of "mounts" (disks and device nodes) as the container will see them: below
 * the directory "root", with the other mounts in place. "mounted": the root is that of a running container, so /dev,
 * /proc and /sys are the real ones. Answers "paths", in the same order; null for a path that needs no change. */
int helper__places(const json_t *in, json_t *out, struct error *err);

#endif
