/* The data streams of operations, which any member relays. Thread: any. */
#ifndef COVEY_SERVER_CORE_OPERATIONS_CONNECT_H
#define COVEY_SERVER_CORE_OPERATIONS_CONNECT_H

/* After op_locate(): whether the streams carry volumes, unlike those of a command or a console. */
bool op_has_bulk_streams(const char *uuid);

#endif
