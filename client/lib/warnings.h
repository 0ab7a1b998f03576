/* Collects the warnings that servers return with responses and operations (proto/rpc/response_warnings.h), for all
 * clients of the process. Thread: any. */
#ifndef COVEY_CLIENT_LIB_WARNINGS_H
#define COVEY_CLIENT_LIB_WARNINGS_H

#include "proto/rpc/response_warnings.h"

#include <jansson.h>

void client_warnings_read_response(const ProtobufCMessage *response);
void client_warnings_read_operation(const json_t *operation);
size_t client_warnings_count(void);
/* Returns and forgets what has been collected. The caller clears the result. */
struct warning_texts client_warnings_take(void);

#endif
