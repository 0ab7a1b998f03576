/* Decodes what an OVSDB server sends. Pure; used by ovsdb.c and its tests. */
#ifndef COVEY_SERVER_LIB_OVSDB_OVSDB_MESSAGES_H
#define COVEY_SERVER_LIB_OVSDB_OVSDB_MESSAGES_H

#include "proto/core/core.h"

#include <jansson.h>

/* Messages are JSON objects without a length or a separator. The reader finds the end of each by counting brackets, so
 * every byte is scanned once and parsed once, however the bytes arrive. Start with zeroes and `bytes_max`. */
struct ovsdb_reader {
    size_t bytes_max; /* of one message */
    struct buf bytes; /* append received bytes here, and free it at the end */
    size_t scanned, depth;
    bool in_string, escaped;
};

/* Sets *out to the next message, which the caller releases, or to NULL if more bytes are needed. After an error the
 * reader cannot continue. */
int ovsdb__next_message(struct ovsdb_reader *reader, json_t **out, struct error *err);

/* Checks the reply to a transaction of these operations, and returns the errors that ovsdb_transact() describes. */
int ovsdb__check_reply(const json_t *reply, const json_t *operations, struct error *err);

#endif
