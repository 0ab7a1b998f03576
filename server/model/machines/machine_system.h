/* The operating system of a machine. Pure. */
#ifndef COVEY_SERVER_MODEL_MACHINE_SYSTEM_H
#define COVEY_SERVER_MODEL_MACHINE_SYSTEM_H

#include <string.h>
#include <strings.h>

/* `system` is the value of image.os, or NULL. */
static inline bool machine_system_is_windows(const char *system)
{
    return system != NULL && strncasecmp(system, "windows", strlen("windows")) == 0;
}

#endif
