/* What other layers need of an operation's typed fields. */
#ifndef COVEY_SERVER_OPERATIONS_TYPED_H
#define COVEY_SERVER_OPERATIONS_TYPED_H

#include "operations.h"

/* Reports progress that counts bytes: sets the metadata `key`, which ends in "_progress", to `text`, and sends an
 * event. A total of 0 means unknown. Other progress needs only op_set_metadata() with such a key. */
void op_set_progress(struct op *op, const char *key, const char *text, int64_t processed_bytes, int64_t total_bytes);
/* The name of the operation's instance, in `arena`; "" unless its resources have exactly one. */
char *op_instance_name(const Covey__V1__Operation *operation, struct arena *arena);

#endif
