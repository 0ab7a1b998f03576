/* What a viewer is not shown of operations and events: the secrets of streams, and commands with their environment.
 * Results live in the arena and borrow from the input. Pure. */
#ifndef COVEY_SERVER_CORE_EVENTS_REDACT_H
#define COVEY_SERVER_CORE_EVENTS_REDACT_H

#include "covey/v1/event.pb-c.h"
#include "proto/core/core.h"

/* Keeps only the keys that are known to be harmless, so a new key is hidden by default. NULL gives NULL. */
Google__Protobuf__Struct *redact_operation_metadata(const Google__Protobuf__Struct *metadata, struct arena *arena);
/* Returns the metadata of an event of any type. */
Google__Protobuf__Struct *redact_event_metadata(const Covey__V1__Event *event, struct arena *arena);

#endif
