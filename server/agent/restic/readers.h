/* Reads the files in the disk of a backup. A reader is a small virtual machine that takes seconds to start, so it stays
 * for further requests. A member runs few at once. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_RESTIC_READERS_H
#define COVEY_SERVER_AGENT_RESTIC_READERS_H

#include "records.h"

struct restic_reader;
struct rpc_call;

/* Finds or starts the reader for one volume of the record. After success, call restic_reader_close(). */
int restic_reader_open(struct host *host, const struct restic_upload *backup, const json_t *volume,
                       struct rpc_call *call, struct restic_reader **out, struct error *err);
/* Accepts a pointer to NULL. */
void restic_reader_close(struct restic_reader **reader);

/* Takes `request` (server/helpers/common/disk_reader_wire.h). The caller releases *answer, which is untrusted.
 * `data` receives the bytes of a read. The end of `call` cancels the wait. */
int restic_reader_ask(struct restic_reader *reader, struct rpc_call *call, json_t *request, json_t **answer,
                      struct buf *data, struct error *err);

#endif
