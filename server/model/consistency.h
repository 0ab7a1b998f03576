/* What a copy of a running virtual machine's disks is worth. The API shows these words, and rows store them. Any other
 * copy has "". Pure. */
#ifndef COVEY_SERVER_MODEL_CONSISTENCY_H
#define COVEY_SERVER_MODEL_CONSISTENCY_H

#include "proto/core/core.h"

#define CONSISTENCY_FILE_SYSTEM "filesystem" /* the guest had flushed and frozen its file systems */
#define CONSISTENCY_CRASH "crash"            /* the disks are as after a power loss */

/* Returns the value with this text, or "". */
static inline const char *consistency_named(const char *text)
{
    return str_eq(text, CONSISTENCY_FILE_SYSTEM) ? CONSISTENCY_FILE_SYSTEM
           : str_eq(text, CONSISTENCY_CRASH)     ? CONSISTENCY_CRASH
                                                 : "";
}

enum { CONSISTENCY_SCHEMA_STEP = 42 }; /* gives the rows of backups and replicas their column */

#endif
