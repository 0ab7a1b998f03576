/* Serves the guest socket, which instances see as /dev/lxd/sock. Responses are plain text or JSON without envelopes,
 * for any HTTP method. The daemon (covey.internal.v1.Guests) identifies the instance once per connection and provides
 * its data for each request. Nothing here blocks. */
#include "covey/internal/v1/guest.pb-c.h"
#include "request.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

enum { GUEST_SEGMENTS_MAX = 4 };
enum guest_page { PAGE_ROOT, PAGE_API, PAGE_CONFIG, PAGE_KEY, PAGE_DEVICES, PAGE_METADATA, PAGE_EVENTS, PAGE_IMAGE };

static const struct {
    const char *path; /* "{}" matches one path segment */
    enum guest_page page;
} pages[] = {
    {"/", PAGE_ROOT},
    {"/1.0", PAGE_API},
    {"/1.0/config", PAGE_CONFIG},
    {"/1.0/config/{}", PAGE_KEY},
    {"/1.0/devices", PAGE_DEVICES},
    {"/1.0/meta-data", PAGE_METADATA},
    {"/1.0/events", PAGE_EVENTS},
    {"/1.0/images/{}/export", PAGE_IMAGE},
};

/* ---- responses ---- */

static void answer_text(struct request *r, int http, const char *text)
{
    r->http = http;
    r->content_type = http == 200 ? "application/octet-stream" : "text/plain; charset=utf-8";
    buf_puts(&r->out, text);
    if (http != 200)
        buf_puts(&r->out, "\n");
}

static void answer_api(struct request *r, const Covey__Internal__V1__Guest *guest)
{
    buf_puts(&r->out, "{\"state\":");
    buf_json_string(&r->out, guest->state);
    buf_puts(&r->out, ",\"api_version\":\"1.0\",\"instance_type\":");
    buf_json_string(&r->out, str_empty(guest->type) ? "container" : guest->type);
    buf_puts(&r->out, ",\"location\":");
    buf_json_string(&r->out, guest->location);
    buf_puts(&r->out, "}\n");
    r->http = 200;
}

static void answer_keys(struct request *r, const Covey__Internal__V1__Guest *guest)
{
    buf_puts(&r->out, "[");
    for (size_t i = 0; i < guest->n_config; i++) {
        if (i > 0)
            buf_puts(&r->out, ",");
        buf_json_string(&r->out, arena_printf(&r->arena, "/1.0/config/%s", guest->config[i]->key));
    }
    buf_puts(&r->out, "]\n");
    r->http = 200;
}

static void answer_key(struct request *r, const Covey__Internal__V1__Guest *guest)
{
    const char *key = r->match.segments[2];
    for (size_t i = 0; i < guest->n_config; i++) {
        if (strcmp(guest->config[i]->key, key) == 0) {
            answer_text(r, 200, guest->config[i]->value);
            return;
        }
    }
    bool told = str_prefix(key, "user.") || str_prefix(key, "cloud-init.");
    answer_text(r, told ? 404 : 403, told ? "not found" : "not authorized");
}

static void answer_metadata(struct request *r, const Covey__Internal__V1__Guest *guest)
{
    const char *more = "";
    for (size_t i = 0; i < guest->n_config; i++)
        if (strcmp(guest->config[i]->key, "user.meta-data") == 0)
            more = guest->config[i]->value;
    answer_text(r, 200,
                arena_printf(&r->arena, "#cloud-config\ninstance-id: %s\nlocal-hostname: %s\n%s", guest->instance_id,
                             guest->name, more));
}

static void answer_guest(struct request *r, const Covey__Internal__V1__Guest *guest)
{
    switch ((enum guest_page)r->guest_page) {
    case PAGE_ROOT:
        break; /* already answered */
    case PAGE_API:
        answer_api(r, guest);
        break;
    case PAGE_CONFIG:
        answer_keys(r, guest);
        break;
    case PAGE_KEY:
        answer_key(r, guest);
        break;
    case PAGE_DEVICES:
        codec_field_to_json(&guest->base, "devices", &r->out);
        buf_puts(&r->out, "\n");
        r->http = 200;
        break;
    case PAGE_METADATA:
        answer_metadata(r, guest);
        break;
    case PAGE_IMAGE:
        if (!guest->images)
            answer_text(r, 403, "not authorized");
        break;
    case PAGE_EVENTS:
        break;
    }
}

/* ---- calls to the daemon ---- */

static void on_guest(int status, const ProtobufCMessage *response, const struct error *err, void *ud)
{
    struct request *r = ud;
    if (status != STATUS_OK)
        answer_text(r, status == STATUS_PERMISSION_DENIED ? 403 : 500, err->text);
    else
        answer_guest(r, (const Covey__Internal__V1__Guest *)response);
    r->guest_allowed = r->http == 0;
    request_wake(r);
    request_unref(r);
}

static void on_found(int status, const ProtobufCMessage *response, const struct error *err, void *ud)
{
    struct request *r = ud;
    const Covey__Internal__V1__GuestName *name = (const Covey__Internal__V1__GuestName *)response;
    if (status != STATUS_OK) {
        answer_text(r, status == STATUS_PERMISSION_DENIED ? 401 : 500, err->text);
    } else {
        r->peer->guest_project = xstrdup(name->project);
        r->peer->guest_name = xstrdup(name->name);
    }
    request_wake(r);
    request_unref(r);
}

/* Calls the daemon in the gateway's own name, without a client's identity. */
static enum MHD_Result call_daemon(struct request *r, const char *method, const ProtobufCMessage *message,
                                   void (*done)(int status, const ProtobufCMessage *response, const struct error *err,
                                                void *ud))
{
    const struct rpc_options options = {0};
    request_ref(r); /* the call's reference */
    request_suspend(r);
    rpc_unary_async(gateway_channel(), registry_method_by_name("covey.internal.v1.Guests", method), message, &options,
                    done, r);
    return MHD_YES;
}

static enum MHD_Result ask_who(struct request *r)
{
    Covey__Internal__V1__FindGuestRequest message = COVEY__INTERNAL__V1__FIND_GUEST_REQUEST__INIT;
    message.pid_namespace = r->peer->source;
    message.uid = r->peer->uid;
    message.host_pid = r->peer->host_pid;
    return call_daemon(r, "FindGuest", &message.base, on_found);
}

static void fill_name(const struct request *r, Covey__Internal__V1__GuestName *name)
{
    name->project = r->peer->guest_project;
    name->name = r->peer->guest_name;
}

static bool sets_state(const struct request *r)
{
    return r->guest_page == PAGE_API && strcmp(r->verb, "PATCH") == 0;
}

static void on_state_set(int status, const ProtobufCMessage *response, const struct error *err, void *ud)
{
    struct request *r = ud;
    answer_text(r, status == STATUS_OK ? 200 : status_http(err->code), status == STATUS_OK ? "" : err->text);
    request_wake(r);
    request_unref(r);
}

static enum MHD_Result set_state(struct request *r)
{
    Covey__Internal__V1__SetGuestStateRequest message = COVEY__INTERNAL__V1__SET_GUEST_STATE_REQUEST__INIT;
    Covey__Internal__V1__GuestName name = COVEY__INTERNAL__V1__GUEST_NAME__INIT;
    json_error_t where;
    json_t *object = json_loadb(r->body.len > 0 ? r->body.data : "", r->body.len, 0, &where);
    const char *state = json_string_value(json_object_get(object, "state"));
    message.state = state != NULL ? arena_strdup(&r->arena, state) : NULL;
    json_decref(object);
    if (message.state == NULL) {
        answer_text(r, 400, "the request body must be a JSON object with the string \"state\"");
        return answer_send(r);
    }
    fill_name(r, &name);
    message.guest = &name;
    return call_daemon(r, "SetGuestState", &message.base, on_state_set);
}

struct rpc_call *guest_watch(struct request *r, struct error *err)
{
    Covey__Internal__V1__WatchGuestRequest message = COVEY__INTERNAL__V1__WATCH_GUEST_REQUEST__INIT;
    Covey__Internal__V1__GuestName name = COVEY__INTERNAL__V1__GUEST_NAME__INIT;
    const struct rpc_options options = {.timeout_ms = -1};
    const char *type = request_param(r, "type");
    fill_name(r, &name);
    message.guest = &name;
    message.type = type != NULL ? (char *)type : "";
    return rpc_open(gateway_channel(), "covey.internal.v1.Guests", "WatchGuest", &message.base, &options, err);
}

/* ---- requests ---- */

/* Finds the page for an undecoded path, and decodes its segments into r->match. */
static bool find_page(struct request *r, const char *path, size_t len)
{
    for (size_t i = 0; i < countof(pages); i++) {
        const char *p = path, *end = path + len, *wanted = pages[i].path;
        size_t count = 0;
        while (*wanted == '/' && p < end && *p == '/') {
            size_t wants = strcspn(++wanted, "/"), has = 0;
            for (p++; p + has < end && p[has] != '/';)
                has++;
            bool any = strncmp(wanted, "{}", 2) == 0;
            if (any ? has == 0 : has != wants || strncmp(p, wanted, wants) != 0)
                break;
            r->match.segments[count] = text_decode(&r->arena, p, has, false);
            if (r->match.segments[count++] == NULL)
                return false;
            p += has;
            wanted += wants;
        }
        if (*wanted == '\0' && p == end) {
            r->match.segment_count = count;
            r->guest_page = (int)pages[i].page;
            return true;
        }
    }
    return false;
}

void guest_route(struct request *r)
{
    struct error err = ERROR_INIT;
    size_t len = strcspn(r->uri, "?");
    const char *query = r->uri[len] == '?' ? r->uri + len + 1 : "";
    if (!find_page(r, r->uri, len))
        answer_text(r, 404, "404 page not found");
    else if (params_parse(&r->arena, query, r->params, GATEWAY_PARAMS_MAX, &r->param_count, &err) != STATUS_OK)
        answer_text(r, 400, err.text);
    r->discard = r->http != 0 || !sets_state(r);
}

/* Serves a public image with the same path and response as the daemon's API gives an untrusted client. */
static enum MHD_Result export_image(struct request *r)
{
    struct error err = ERROR_INIT;
    size_t len = strcspn(r->uri, "?");
    if (route_find(r->uri, len, &r->arena, &r->match, &err) != STATUS_OK || !route_verb(&r->match, "GET", false)) {
        answer_text(r, 404, "not found");
        return answer_send(r);
    }
    r->handler = &handler_export;
    return r->handler->run(r);
}

static enum MHD_Result serve_page(struct request *r)
{
    if (r->http == 0 && r->peer->guest_name == NULL)
        return ask_who(r);
    if (r->http == 0 && r->guest_page == PAGE_ROOT) {
        buf_puts(&r->out, "[\"/1.0\"]\n");
        r->http = 200;
    }
    if (r->http != 0)
        return answer_send(r);
    if (sets_state(r))
        return set_state(r);
    if (!r->guest_allowed) {
        Covey__Internal__V1__GuestName name = COVEY__INTERNAL__V1__GUEST_NAME__INIT;
        fill_name(r, &name);
        return call_daemon(r, "GetGuest", &name.base, on_guest);
    }
    if (r->guest_page == PAGE_IMAGE)
        return export_image(r);
    r->handler = str_eq(request_header(r, "Upgrade"), "websocket") ? &handler_events : &handler_guest_stream;
    return r->handler->run(r);
}

const struct handler handler_guest = {.name = "guest", .run = serve_page};
