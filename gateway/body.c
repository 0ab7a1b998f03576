/* Limits on request bodies that are kept in memory: who may send a large one, and how many values JSON may have.
 * Thread: the connection's, except for the daemon's answer. */
#include "covey/v1/common.pb-c.h"
#include "request.h"

size_t body_json_values(const char *text, size_t length)
{
    size_t count = 0;
    bool in_string = false;
    bool value_due = true; /* the next character that is not white space begins a value or a member of an object */
    for (size_t i = 0; i < length; i++) {
        char c = text[i];
        if (in_string) {
            i += c == '\\';
            in_string = c != '"';
            continue;
        }
        if (c == ' ' || c == '\t' || c == '\r' || c == '\n') {
            continue;
        }
        count += value_due && c != '}' && c != ']';
        value_due = c == '{' || c == '[' || c == ',';
        in_string = c == '"';
    }
    return count;
}

static void on_trust_checked(int status, const ProtobufCMessage *response, const struct error *err, void *ud)
{
    struct request *r = ud;
    if (status == STATUS_OK) {
        r->may_send_large_body = true;
    } else if (status == STATUS_PERMISSION_DENIED && r->match.route->method->access == RPC_ACCESS_ANYONE) {
        answer_error(r, 413, arena_printf(&r->arena, RPC_UNTRUSTED_SIZE_TEXT, RPC_UNTRUSTED_REQUEST_BYTES_MAX));
    } else {
        answer_status(r, err);
    }
    r->discard = status != STATUS_OK;
    request_wake(r);
    request_unref(r);
}

bool body_sender_checked(struct request *r, size_t total_bytes)
{
    if (r->discard || !r->peer->tls || r->may_send_large_body || total_bytes <= RPC_UNTRUSTED_REQUEST_BYTES_MAX) {
        return true;
    }
    const Covey__V1__Empty message = COVEY__V1__EMPTY__INIT;
    struct call_metadata metadata;
    struct rpc_options options = request_options(r, &metadata);
    options.request_id = NULL;
    request_ref(r);
    request_suspend(r);
    rpc_unary_async(gateway_channel(), registry_method_by_name("covey.internal.v1.Control", "CheckTrust"),
                    &message.base, &options, on_trust_checked, r);
    return false;
}
