/* covey.v1.Alerts: shows the receivers without their secrets, and tests them. */
#include "alerts.h"

#include "covey/v1/alert.rpc.h"
#include "proto/core/url.h"
#include "server/cluster/members.h"
#include "server/cluster/noun.h"
#include "server/core/base/cluster_calls.h"
#include "server/core/base/settings.h"
#include "server/core/base/timestamp.h"
#include "server/model/keys/spelling.h"
#include <stdcountof.h>

#define SERVICE "covey.v1.Alerts"

enum { FORWARD_MS = 5 * ALERT_SEND_MS }; /* the addresses are tried in four rounds at most */

static int not_found(const char *name, struct error *err)
{
    return error_because(err, CAUSE_NO_ALERT_RECEIVER, STATUS_NOT_FOUND, "Alert receiver \"%.64s\" not found", name);
}

/* ---- showing ---- */

static Covey__V1__AlertReceiver *show_receiver(const struct receiver *receiver, struct arena *arena)
{
    Covey__V1__AlertReceiver *out = arena_alloc(arena, sizeof *out);
    struct settings config = {0};
    covey__v1__alert_receiver__init(out);
    for (enum receiver_field field = 0; field < RECEIVER_FIELDS; field++) {
        const char *name = receiver_field_name(field), *value = receiver->values[field];
        const bool is_secret = spelling_is_secret(arena_printf(arena, RECEIVER_PREFIX "*.%s", name));
        settings_set(&config, name, value != NULL && is_secret ? "(hidden)" : value, arena);
    }
    out->name = (char *)receiver->name;
    out->type = (char *)(receiver->values[RECEIVER_TYPE] != NULL ? receiver->values[RECEIVER_TYPE] : "");
    out->destination = (char *)receiver_destination(receiver, arena);
    out->severity = (char *)(receiver->type != RECEIVER_HEARTBEAT ? warning_severity_name(receiver->severity) : "");
    out->config = settings_to_map(&config, &covey__v1__alert_receiver__config_entry__descriptor, &out->n_config, arena);
    return out;
}

struct listing {
    struct arena *arena;
    const char *name; /* NULL selects all */
    Covey__V1__AlertReceiver **list;
    size_t count;
};

static int read_listing(struct sql *sql, void *ud, struct error *err)
{
    struct listing *listing = ud;
    struct receivers receivers = {.arena = listing->arena};
    if (receivers_read(sql, &receivers, err) != STATUS_OK) {
        return (int)err->code;
    }
    receivers_complete(&receivers, ERROR_IGNORED); /* each problem is a condition */
    listing->list = arena_alloc(listing->arena, (receivers.count + 1) * sizeof(void *));
    listing->count = 0;
    for (size_t i = 0; i < receivers.count; i++) {
        if (listing->name != NULL && !str_eq(listing->name, receivers.list[i].name)) {
            continue;
        }
        Covey__V1__AlertReceiver *shown = show_receiver(&receivers.list[i], listing->arena);
        shown->problem = (char *)delivery_problem(shown->name, listing->arena);
        listing->list[listing->count++] = shown;
        if (queue_count(sql, shown->name, &shown->queued, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int list_receivers(struct rpc_call *call, const Covey__V1__ListAlertReceiversRequest *request,
                          Covey__V1__ListAlertReceiversResponse **response, struct error *err, void *ud)
{
    struct listing listing = {.arena = rpc_arena(call)};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_listing, &listing, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__V1__ListAlertReceiversResponse *out = *response = arena_alloc(listing.arena, sizeof *out);
    covey__v1__list_alert_receivers_response__init(out);
    if (request->recursion != 0) {
        out->receivers = listing.list;
        out->n_receivers = listing.count;
    }
    out->urls = arena_alloc(listing.arena, (listing.count + 1) * sizeof *out->urls);
    for (size_t i = 0; i < listing.count; i++) {
        out->urls[out->n_urls++] = url_format(listing.arena, "/1.0/alert-receivers/%s", listing.list[i]->name);
    }
    return STATUS_OK;
}

static int get_receiver(struct rpc_call *call, const Covey__V1__GetAlertReceiverRequest *request,
                        Covey__V1__AlertReceiver **response, struct error *err, void *ud)
{
    struct listing listing = {.arena = rpc_arena(call), .name = request->name};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_listing, &listing, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (listing.count == 0) {
        return not_found(request->name, err);
    }
    *response = listing.list[0];
    return STATUS_OK;
}

/* ---- testing ---- */

struct trial {
    struct destination destination;
    const Covey__V1__AlertMessage *message;
    bool delivered;
    struct send_failure failure;
};

static Covey__V1__AlertMessage *make_test(const struct receiver *receiver, struct arena *arena)
{
    Covey__V1__Alert *alert = arena_alloc(arena, sizeof *alert);
    covey__v1__alert__init(alert);
    alert->state = ALERT_TEST;
    alert->type = "Alerts arrive here";
    alert->severity = (char *)warning_severity_name(receiver->severity);
    alert->description = arena_printf(arena, "The receiver %s gets the conditions of at least %s severity.",
                                      receiver->name, alert->severity);
    alert->changed_at = timestamp_make(time_unix_ns(), arena);
    return alert_message_here(arena_memdup(arena, &alert, sizeof(void *)), 1, arena);
}

static void run_trial(void *ud, size_t index, struct arena *arena)
{
    struct trial *trial = (struct trial *)ud + index;
    trial->delivered = alert_send(&trial->destination, trial->message, &trial->failure);
}

static int send_test(const struct receiver *receiver, const char **sender, struct arena *arena, struct error *err)
{
    struct trial *trials = arena_alloc(arena, receiver->address_count * sizeof *trials);
    const char *failures = "";
    for (size_t i = 0; i < receiver->address_count; i++) {
        trials[i].destination = (struct destination){.receiver = receiver, .address = receiver->addresses[i]};
        trials[i].message = make_test(receiver, arena);
        *sender = trials[i].message->sender;
    }
    members_each(receiver->address_count, run_trial, trials);
    for (size_t i = 0; i < receiver->address_count; i++) {
        const struct send_failure *failure = &trials[i].failure;
        const char *address = receiver->addresses[i];
        delivery_note_test(&trials[i].destination, trials[i].delivered ? NULL : failure);
        if (!trials[i].delivered) {
            failures = arena_printf(arena, "%s%s%s: %s%s", failures, *failures != '\0' ? ". To " : "",
                                    *address != '\0' ? address : receiver_destination(receiver, arena), failure->reason,
                                    *failure->detail != '\0' ? arena_printf(arena, " (%s)", failure->detail) : "");
        }
    }
    return *failures == '\0'
               ? STATUS_OK
               : error_set(err, STATUS_FAILED_PRECONDITION, "%s could not send the test to %s", *sender, failures);
}

/* Returns the name of another member that leads, or NULL. */
static char *other_leader(struct arena *arena)
{
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *leader = view_member_by_id(view, view->message->leader_id);
    char *name = leader != NULL && leader->id != daemon_id(the_daemon) ? arena_strdup(arena, leader->name) : NULL;
    view_unref(view);
    return name;
}

static int test_receiver(struct rpc_call *call, const Covey__V1__TestAlertReceiverRequest *request,
                         Covey__V1__AlertTest **response, struct error *err, void *ud)
{
    struct receivers receivers = {.arena = rpc_arena(call)};
    Covey__V1__TestAlertReceiverRequest forwarded = *request;
    forwarded.target = str_empty(request->target) ? other_leader(receivers.arena) : NULL;
    if (forwarded.target != NULL) {
        const struct rpc_options options = {.timeout_ms = FORWARD_MS, .on_behalf_of = call};
        ProtobufCMessage *result = NULL;
        const int status =
            call_own_dispatcher(&options, SERVICE, "TestAlertReceiver", &forwarded.base, &result, receivers.arena, err);
        *response = (Covey__V1__AlertTest *)result;
        return status;
    }
    receivers_of_view(&receivers);
    const struct receiver *receiver = receivers_find(&receivers, request->name);
    const char *sender = "";
    if (receiver == NULL) {
        return not_found(request->name, err);
    }
    if (receiver->problem != NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "%s", receiver->problem);
    }
    if (send_test(receiver, &sender, receivers.arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    delivery_restart(); /* the receiver may just have been repaired */
    *response = arena_alloc(receivers.arena, sizeof **response);
    covey__v1__alert_test__init(*response);
    (*response)->sender = (char *)sender;
    return STATUS_OK;
}

static void bind_methods(struct daemon *daemon)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Api_Alerts, ListAlertReceivers, list_receivers),
        RPC_METHOD(Api_Alerts, GetAlertReceiver, get_receiver),
        RPC_METHOD(Api_Alerts, TestAlertReceiver, test_receiver),
    };
    rpc_bind(SERVICE, bindings, countof(bindings), NULL);
    delivery_register();
    outage_alerts_start();
}

static int begin_leadership(struct daemon *daemon, struct error *err)
{
    delivery_restart();
    return STATUS_OK;
}

const struct noun alerts_noun = {.bind = bind_methods, .lead = begin_leadership};
