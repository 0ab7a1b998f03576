/* Fills an empty root directory (helper__make_root) so that a program of the host can run in it. The new root must be
 * the working directory. */
#ifndef COVEY_HELPERS_COMMON_SYSTEM_ROOT_H
#define COVEY_HELPERS_COMMON_SYSTEM_ROOT_H

#include "command.h"

/* Adds the host's programs and libraries and /sys, all read-only, and /proc. */
int helper__add_system(struct error *err);
/* `target` is absolute, and means a path in the new root. */
int helper__bind_read_only(const char *source, const char *target, struct error *err);
/* Creates the directory that will contain `target`, a relative path. */
int helper__make_parent(const char *target, struct error *err);

#endif
