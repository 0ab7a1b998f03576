/* The files of an instance, on the member that holds it (ROUTE_HOLDER). */
#include "holder.h"
#include "server/services/instances/handlers.h"
#include "server/services/transfer/file_calls.h"

static void emit_file_event(const struct file_call *in, const char *verb, const char *context)
{
    instance_tell(in->call, in->files.instance, arena_printf(rpc_arena(in->call), "instance-file-%s", verb), context);
}

/* Fails if this member does not hold the instance of the request. */
static int find_files(struct rpc_call *call, struct file_call *out, struct error *err)
{
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    const int status = instance_held_here(call, &spec, err);
    *out = (struct file_call){call, {.instance = spec}, instance_stays, emit_file_event};
    return status;
}

int get_instance_file(struct rpc_call *call, const Covey__V1__InstanceFileRequest *request,
                      Covey__V1__ExportImageResponse **response, struct error *err, void *ud)
{
    struct file_call in;
    if (find_files(call, &in, err) != STATUS_OK) {
        return (int)err->code;
    }
    return file_call_read(&in, request->path, request->attributes_only, err);
}

int write_instance_file(struct rpc_call *call, const Covey__V1__WriteInstanceFileRequest *streamed,
                        Covey__V1__Empty **response, struct error *err, void *ud)
{
    ProtobufCMessage *first = NULL;
    struct file_call in;
    if (rpc_recv(call, &first, rpc_arena(call), err) != STATUS_OK || find_files(call, &in, err) != STATUS_OK) {
        return (int)err->code;
    }
    return file_call_write(&in, first, ((const Covey__V1__WriteInstanceFileRequest *)first)->file, err);
}

int delete_instance_file(struct rpc_call *call, const Covey__V1__InstanceFileRequest *request,
                         Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct file_call in;
    if (find_files(call, &in, err) != STATUS_OK) {
        return (int)err->code;
    }
    return file_call_delete(&in, request->path, err);
}

int serve_instance_files(struct rpc_call *call, const Covey__V1__InstanceSftpRequest *request,
                         Covey__V1__InstanceSftpResponse **response, struct error *err, void *ud)
{
    ProtobufCMessage *first = NULL;
    struct file_call in;
    if (rpc_recv(call, &first, rpc_arena(call), err) != STATUS_OK || find_files(call, &in, err) != STATUS_OK) {
        return (int)err->code;
    }
    return file_call_serve(&in, err);
}
