/* Writes a disk that arrives in a live move. A thread of its own applies the changes in order while the next ones are
 * received, and flushes the file as it goes, so that little is left for the guest's pause. One thread may call it. A
 * call blocks while the queue is full, and reports the failure of any earlier change. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_DISK_WRITER_H
#define COVEY_SERVER_AGENT_TRANSFER_DISK_WRITER_H

#include "server/agent/system/host_context.h"

struct disk_writer;

/* Borrows `file`. Returns NULL with an error. */
struct disk_writer *disk_writer__create(int file, struct error *err);
/* Copies the data. */
int disk_writer__write(struct disk_writer *writer, int64_t offset, const uint8_t *data, size_t length,
                       struct error *err);
/* The range becomes a hole, if the file system has holes. */
int disk_writer__zero(struct disk_writer *writer, int64_t offset, int64_t length, struct error *err);
/* Waits until all changes are on stable storage. No change may follow. */
int disk_writer__finish(struct disk_writer *writer, struct error *err);
/* Drops the changes that are still queued. */
void disk_writer__destroy(struct disk_writer *writer);

#endif
