/* Objects of the API as scriptlets see them: every field by its name in JSON, those that JSON would leave out too. Pure. */
#ifndef COVEY_SERVER_PLACEMENT_RECORDS_H
#define COVEY_SERVER_PLACEMENT_RECORDS_H

#include "proto/core/core.h"
#include "server/core/base/settings.h"

/* As a value of server/helpers/scriptlet/values.h: an object; None for NULL. */
void record_write(struct buf *out, const ProtobufCMessage *message);
/* The same, but with its end left open, so that more fields can follow: value_end() closes it. */
void record_begin(struct buf *out, const ProtobufCMessage *message);

void record_settings(struct buf *out, const struct settings *settings); /* a dict */
void record_devices(struct buf *out, const struct device_set *devices); /* a dict of dicts */

#endif
