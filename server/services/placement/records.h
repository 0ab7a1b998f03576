/* Converts API objects to values for scriptlets. Every field appears under its JSON name, even if JSON would omit it.
 * Pure. */
#ifndef COVEY_SERVER_PLACEMENT_RECORDS_H
#define COVEY_SERVER_PLACEMENT_RECORDS_H

#include "proto/core/core.h"
#include "server/core/base/settings.h"

/* Writes an object (server/helpers/scriptlet/values.h), or None for NULL. */
void record_write(struct buf *out, const ProtobufCMessage *message);
/* Like record_write(), but leaves the object open for more fields; value_end() closes it. */
void record_begin(struct buf *out, const ProtobufCMessage *message);

void record_settings(struct buf *out, const struct settings *settings); /* a dict */
void record_devices(struct buf *out, const struct device_set *devices); /* a dict of dicts */

#endif
