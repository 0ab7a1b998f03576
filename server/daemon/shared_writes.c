/* See shared_writes.h. */
#include "shared_writes.h"

#include "proto/rpc/intercept.h"
#include "server/core/base/shared_objects.h"

#include <string.h>

struct guarded_method {
    const struct shared_kind *kind;
    const struct rpc_intercepted *handler;
};

struct guarded_call {
    const struct guarded_method *method;
    const struct caller *caller;
    const ProtobufCMessage *request;
};

static const struct shared_kind *kind_written_by(const struct method *method)
{
    if (!method->write || method->client_streaming || method->route != RPC_ROUTE_LEADER ||
        method->scope != RPC_SCOPE_PROJECT || method->access == RPC_ACCESS_MEMBER) {
        return NULL;
    }
    if (str_eq(method->service, "covey.v1.Images")) { /* these two only export an image */
        return str_eq(method->name, "CreateImageSecret") || str_eq(method->name, "SendImage") ? NULL : &shared_images;
    }
    if (str_eq(method->service, "covey.v1.Profiles")) {
        return &shared_profiles;
    }
    return strstr(method->name, "Volume") != NULL ? &shared_volumes : NULL;
}

static int read_permission(struct sql *sql, void *ud, struct error *err)
{
    const struct guarded_call *in = ud;
    const struct shared_kind *kind = in->method->kind;
    const char *destination = codec_get_string(in->request, "to_project");
    if (*destination != '\0' && shared_objects_check_writer(sql, in->caller, kind, destination, err) != STATUS_OK) {
        return (int)err->code;
    }
    return shared_objects_check_writer(sql, in->caller, kind, codec_get_string(in->request, "project"), err);
}

/* A feature changes only while its project is empty, and only by an administrator. */
static int check_and_run(struct rpc_call *call, void *ud, ProtobufCMessage **response, struct error *err)
{
    const struct guarded_call *in = ud;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_permission, ud, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return rpc_run_intercepted(in->method->handler, call, in->request, response, err);
}

static int guard(struct rpc_call *call, const ProtobufCMessage *request, ProtobufCMessage **response, struct error *err,
                 void *ud)
{
    const struct guarded_call in = {ud, rpc_caller(call), request};
    const char *type = codec_get_string(request, "type");
    const bool is_root_volume = str_prefix(rpc_call_method(call)->name, "UpdateStorageVolume") &&
                                (str_eq(type, "container") || str_eq(type, "virtual-machine"));
    if (shared_objects_are_writable(in.caller) || is_root_volume) {
        return rpc_run_intercepted(in.method->handler, call, request, response, err);
    }
    return rpc_work(call, check_and_run, arena_memdup(rpc_arena(call), &in, sizeof in));
}

void shared_writes_intercept(void)
{
    for (unsigned i = 0; i < registry_method_count(); i++) {
        const struct shared_kind *kind = kind_written_by(registry_method(i));
        if (kind != NULL) {
            struct guarded_method *guarded = xcalloc(1, sizeof *guarded);
            guarded->kind = kind;
            guarded->handler = rpc_intercept(registry_method(i), guard, guarded);
        }
    }
}
