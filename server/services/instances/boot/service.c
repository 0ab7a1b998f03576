/* The handlers of covey.internal.v1.BootAgent. */
#include "boot.h"
#include "private.h"

#include "server/agent/instance/start_needs.h"
#include <stdcountof.h>

static int store_list(struct rpc_call *call, const BootList *request,
                      Covey__Internal__V1__StoreBootListResponse **response, struct error *err, void *ud)
{
    struct error unwritten = ERROR_INIT;
    if (request->member != daemon_id(the_daemon)) {
        return error_invalid(err, "member", "The list is for another member");
    }
    if (boot__store_list(request, rpc_arena(call), &unwritten, err) != STATUS_OK) {
        return (int)err->code;
    }
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    covey__internal__v1__store_boot_list_response__init(*response);
    (*response)->error = arena_strdup(rpc_arena(call), unwritten.text);
    return STATUS_OK;
}

static int get_list(struct rpc_call *call, const Covey__V1__Empty *request, BootList **response, struct error *err,
                    void *ud)
{
    *response = boot__load(BOOT_FILE_LIST, rpc_arena(call));
    for (size_t i = 0; i < (*response)->n_entries; i++) {
        (*response)->entries[i]->spec = NULL;
    }
    return STATUS_OK;
}

static int list_starts(struct rpc_call *call, const Covey__V1__Empty *request, BootList **response, struct error *err,
                       void *ud)
{
    *response = boot__load(BOOT_FILE_STARTS, rpc_arena(call));
    return STATUS_OK;
}

static int find_missing(struct rpc_call *call, const InstanceSpec *request,
                        Covey__Internal__V1__FindMissingResponse **response, struct error *err, void *ud)
{
    struct error why = ERROR_INIT;
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    covey__internal__v1__find_missing_response__init(*response);
    if (host_check_start_needs(the_daemon->host, request, &why) != STATUS_OK) {
        (*response)->missing = arena_strdup(rpc_arena(call), why.text);
    }
    return STATUS_OK;
}

void boot_bind(void)
{
    static const struct rpc_binding on_members[] = {
        RPC_METHOD(Internal_BootAgent, StoreList, store_list),
        RPC_METHOD(Internal_BootAgent, GetList, get_list),
        RPC_METHOD(Internal_BootAgent, ListStarts, list_starts),
        RPC_METHOD(Internal_BootAgent, FindMissing, find_missing),
    };
    static const struct rpc_binding on_leader[] = {RPC_METHOD(Internal_Boot, ReportStart, boot__report_start)};
    rpc_bind("covey.internal.v1.BootAgent", on_members, countof(on_members), NULL);
    rpc_bind("covey.internal.v1.Boot", on_leader, countof(on_leader), NULL);
    boot__register_delivery();
    boot__begin();
}
