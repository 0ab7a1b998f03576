/* Writes that were committed after their callers had received a timeout. Any thread; never blocks. */
#ifndef COVEY_STORAGE_LATE_COMMITS_H
#define COVEY_STORAGE_LATE_COMMITS_H

#include <stdint.h>

/* Counts the log entries of this process that had such a write. Reads see an entry's rows before it is counted. */
uint64_t db_late_commits(void);

#endif
