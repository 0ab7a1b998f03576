/* See call_observer.h. Messages are unpacked again into an arena of their own, because a call can be finished while
 * its handler still uses the call's arena and request. */
#include "call_observer.h"

#include "rpc_private.h"
#include <stdlib.h>

static const struct call_observer *installed;

void call_observer_set(const struct call_observer *observer)
{
    installed = observer;
}

static bool is_observed(const struct rpc_call *call, int status)
{
    if (installed == NULL || call->forwarded > 0 || call->method->input == NULL ||
        !installed->wants(call->method, status)) {
        return false;
    }
    return !call->claimed || !md_has(&call->metadata, "covey-caller-class");
}

/* A request that was refused before it was decompressed or its size was checked stays packed. */
static char *describe(const struct rpc_call *call, grpc_byte_buffer *buffer)
{
    if (buffer == NULL || buffer->data.raw.compression != GRPC_COMPRESS_NONE) {
        return NULL;
    }
    struct arena arena;
    arena_init(&arena);
    const ProtobufCMessage *request = server__unpack_first(call, buffer, &arena, ERROR_IGNORED);
    char *description = request != NULL ? installed->describe(call->method, request) : NULL;
    arena_clear(&arena);
    return description;
}

void call_observer__first_message(struct rpc_call *call, grpc_byte_buffer *message)
{
    if (!call->is_server || atomic_exchange(&call->first_observed, true) ||
        !is_observed(call, STATUS_PERMISSION_DENIED)) {
        return;
    }
    char *description = describe(call, message);
    atomic_store(&call->description, description);
    if (call->method->server_streaming && installed->wants(call->method, CALL_OPENED)) {
        installed->report(call, CALL_OPENED, description, NULL);
    }
}

void call_observer__finished(struct rpc_call *call, int status, grpc_byte_buffer *response)
{
    if (!is_observed(call, status)) {
        return;
    }
    const struct method *method = call->method;
    char *description = method->client_streaming ? NULL : describe(call, call->payload);
    const ProtobufCMessage *message = NULL;
    struct arena arena;
    arena_init(&arena);
    if (status == STATUS_OK && response != NULL && installed->wants_response(method)) {
        message = rpc__unpack(method->output, response, true, &arena, ERROR_IGNORED);
    }
    installed->report(call, status, method->client_streaming ? atomic_load(&call->description) : description, message);
    arena_clear(&arena);
    free(description);
}
