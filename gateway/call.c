/* Starts the unary call of a request. A list of objects is converted to JSON as it came from the daemon, without
 * unpacking it as a whole. */
#include "proto/rpc/codec_list.h"
#include "proto/rpc/packed.h"
#include "request.h"
#include <stdlib.h>

struct list_call {
    struct request *request;
    const struct field_info *field;
    call_done *done;
    void *ud;
};

static void on_list(int status, struct rpc_packed *response, const struct error *err, void *ud)
{
    const struct list_call call = *(struct list_call *)ud;
    struct error invalid = ERROR_INIT;
    free(ud);
    if (status == STATUS_OK && answer_prepare_list(call.request, call.field, response, &invalid) != STATUS_OK) {
        invalid.code = STATUS_INTERNAL; /* the daemon's fault, not the client's */
        call.done(STATUS_INTERNAL, NULL, &invalid, call.ud);
        return;
    }
    call.done(status, NULL, err, call.ud);
}

bool call_asks_for_page(const ProtobufCMessage *request)
{
    return request != NULL &&
           (codec_get_int(request, "page_size") != 0 || !str_empty(codec_get_string(request, "page_token")));
}

/* The response's field that is the whole answer, if that is a list of objects. */
static const struct field_info *list_field(const struct method *method, const ProtobufCMessage *request)
{
    if (method->reply != RPC_REPLY_LIST || codec_get_int(request, "recursion") == 0 || call_asks_for_page(request)) {
        return NULL;
    }
    const struct message_info *response = registry_message(method->output);
    for (unsigned i = 0; i < method->output->n_fields; i++) {
        if (response->fields[i].header[0] != '\0') {
            return NULL;
        }
    }
    return codec_list_field(method->output, method->metadata_field);
}

struct rpc_unary *call_start(struct request *r, const struct rpc_options *options, call_done *done, void *ud)
{
    const struct method *method = r->match.route->method;
    const struct field_info *field = list_field(method, r->state);
    if (field == NULL) {
        return rpc_unary_start(gateway_channel(), method, r->state, options, done, ud);
    }
    struct list_call *call = xmalloc(sizeof *call);
    *call = (struct list_call){r, field, done, ud};
    return rpc_unary_start_packed(gateway_channel(), method, r->state, options, on_list, call);
}
