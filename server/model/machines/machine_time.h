/* The time that a virtual machine's memory adds to a limit. Pure. */
#ifndef COVEY_SERVER_MODEL_MACHINE_TIME_H
#define COVEY_SERVER_MODEL_MACHINE_TIME_H

#include <stdint.h>

/* Clearing, pinning and freeing memory each run at several GiB a second on an idle host. This allows one GiB. */
static inline int64_t machine_memory_ms(int64_t bytes)
{
    enum { MIB_BITS = 20 };
    const int64_t ms_max = (int64_t)24 * 60 * 60 * 1000; /* more than any host's memory needs */
    const int64_t ms = bytes > 0 ? bytes >> MIB_BITS : 0;
    return ms < ms_max ? ms : ms_max;
}

#endif
