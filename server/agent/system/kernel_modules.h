/* linux.kernel_modules: modules of the host's kernel that a container needs. Thread: any; runs modprobe. */
#ifndef COVEY_SERVER_HOST_KERNEL_MODULES_H
#define COVEY_SERVER_HOST_KERNEL_MODULES_H

#include "proto/core/error.h"
#include <stdbool.h>

/* `list` is checked (key_rules.c), NULL is an empty one. With `load` they are there afterwards, else it says only whether they could be. */
int kernel_modules_need(const char *list, bool load, struct error *err);

#endif
