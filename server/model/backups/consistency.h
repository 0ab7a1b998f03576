/* What a copy of volumes that were in use is worth. The API shows these words, and rows store them. A copy of stopped
 * instances, or of containers at one instant, has "". Pure. */
#ifndef COVEY_SERVER_MODEL_CONSISTENCY_H
#define COVEY_SERVER_MODEL_CONSISTENCY_H

#include "proto/core/core.h"
#include <stdcountof.h>

#define CONSISTENCY_FILE_SYSTEM "filesystem" /* the machine's guest had flushed and frozen its file systems */
#define CONSISTENCY_CRASH "crash"            /* the machine's disks are as after a power loss */
/* The copy shows no single instant: its files were read while an instance could write to them. For an instance, it can
 * also mean that its volumes were copied at different times. */
#define CONSISTENCY_NONE "none"

/* Returns the value with this text, or "". */
static inline const char *consistency_named(const char *text)
{
    return str_eq(text, CONSISTENCY_FILE_SYSTEM) ? CONSISTENCY_FILE_SYSTEM
           : str_eq(text, CONSISTENCY_CRASH)     ? CONSISTENCY_CRASH
           : str_eq(text, CONSISTENCY_NONE)      ? CONSISTENCY_NONE
                                                 : "";
}

/* Returns the value of a copy that consists of two others. */
static inline const char *consistency_combine(const char *a, const char *b)
{
    const char *const worst_first[] = {CONSISTENCY_NONE, CONSISTENCY_CRASH, CONSISTENCY_FILE_SYSTEM};
    for (size_t i = 0; i < countof(worst_first); i++) {
        if (str_eq(a, worst_first[i]) || str_eq(b, worst_first[i])) {
            return worst_first[i];
        }
    }
    return "";
}

/* Returns the remark that lists show for a value, or "". */
static inline const char *consistency_remark(const char *text)
{
    return str_eq(text, CONSISTENCY_CRASH) ? "crash-consistent" : str_eq(text, CONSISTENCY_NONE) ? "inconsistent" : "";
}

#endif
