/* The progress of backups and restores. */
#ifndef COVEY_SERVER_TRANSFER_PROGRESS_H
#define COVEY_SERVER_TRANSFER_PROGRESS_H

#include "server/core/operations/operations.h"

/* Sets the operation's metadata `key` to the bytes so far and their rate. */
void backup_report_progress(struct op *op, const char *key, int64_t bytes, int64_t since_ms);

#endif
