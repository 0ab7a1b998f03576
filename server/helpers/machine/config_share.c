/* See config_share.h. The guest releases the device when it wants to, and QEMU refuses changes during a migration, so
 * requests are repeated until the device is as wanted. */
#include "config_share.h"

#include "parts.h"
#include "server/helpers/common/command.h"

enum {
    RETRY_MS_FIRST = 1000,
    RETRY_MS_MAX = 30 * 1000,
    HOLD_MS = 5 * 1000,    /* from a release until the migration begins, and for an arrived guest's agent to connect */
    LINGER_MS = 60 * 1000, /* after an agent has connected, because an image may have a second loader */
};

static struct {
    json_t *device;  /* NULL until the daemon has handed it over */
    json_t *request; /* owns `device` and the fields of `server` */
    struct share_server server;
    enum { SERVER_UNUSED, SERVER_USED, SERVER_STARTING } server_state;
    bool plugged, adding;
    bool agent_connected;
    bool arriving; /* the guest has not run here yet */
    uint64_t retry_ms;
    uv_timer_t retry, hold, linger;
} share = {.retry_ms = RETRY_MS_FIRST};

static void reconcile(void);

static void on_timer(uv_timer_t *timer)
{
    reconcile();
}

static void on_added(struct supervisor *supervisor, const json_t *result)
{
    share.adding = false;
    share.plugged = result != NULL;
}

static void retry_later(void)
{
    uv_timer_start(&share.retry, on_timer, share.retry_ms, 0);
    share.retry_ms = 2 * share.retry_ms < RETRY_MS_MAX ? 2 * share.retry_ms : RETRY_MS_MAX;
}

static void on_renewed(bool connected)
{
    share.server_state = connected ? SERVER_UNUSED : SERVER_USED;
    if (connected) {
        reconcile();
    } else {
        retry_later();
    }
}

/* Starts the next server before the device is wanted, because a guest's loader does not wait for it.
 * Returns false until the server is ready. */
static bool prepare_server(void)
{
    if (share.plugged || share.adding || share.server.input == NULL) {
        return true;
    }
    if (share.server_state == SERVER_USED && supervisor_guest_runs() && !uv_is_active((uv_handle_t *)&share.hold)) {
        share.server_state = SERVER_STARTING;
        share_server__renew(&share.server, on_renewed);
    }
    return share.server_state == SERVER_UNUSED;
}

static void reconcile(void)
{
    if (!prepare_server()) {
        return;
    }
    const bool lingers = share.plugged && uv_is_active((uv_handle_t *)&share.linger);
    const bool wanted = (!share.agent_connected || lingers) && !uv_is_active((uv_handle_t *)&share.hold);
    if (share.device == NULL || (wanted == share.plugged && !share.adding) || !supervisor_guest_runs()) {
        share.retry_ms = RETRY_MS_FIRST;
        return;
    }
    if (wanted && !share.adding) {
        share.adding = true;
        share.server_state = SERVER_USED;
        monitor__run_with("device_add", json_incref(share.device), on_added);
    } else if (!share.adding) {
        monitor__run_with("device_del", json_pack("{s:s}", "id", helper__text(share.device, "id")), NULL);
    }
    retry_later();
}

void config_share__follow_agent(bool connected)
{
    share.agent_connected = connected;
    uv_timer_start(&share.linger, on_timer, LINGER_MS, 0);
    share.retry_ms = RETRY_MS_FIRST;
    reconcile();
}

static void on_event(struct supervisor *supervisor, const char *name, const json_t *data)
{
    if (share.device == NULL) {
        return;
    }
    if (str_eq(name, "DEVICE_DELETED") && str_eq(helper__text(data, "device"), helper__text(share.device, "id"))) {
        share.plugged = false;
    } else if (str_eq(name, "RESUME") && share.arriving) {
        share.arriving = false;
        uv_timer_start(&share.hold, on_timer, HOLD_MS, 0);
    } else if (str_eq(name, "RESET")) {
        uv_timer_stop(&share.hold);
    } else if (!str_eq(name, "RESUME")) {
        return;
    }
    reconcile();
}

static void handle_manage(struct request *request)
{
    json_decref(share.request);
    share.request = json_incref(request->in.body);
    share.device = json_object_get(share.request, "device");
    share.server = (struct share_server){.chardev = helper__text(share.device, "chardev"),
                                         .helper = helper__text(share.request, "helper"),
                                         .input = json_object_get(share.request, "server")};
    share.plugged = json_is_true(json_object_get(request->in.body, "plugged"));
    share.arriving = !share.plugged;
    share.server_state = share.plugged ? SERVER_USED : SERVER_UNUSED;
    request_answer(request, NULL);
}

static void handle_release(struct request *request)
{
    const bool is_new = !uv_is_active((uv_handle_t *)&share.hold);
    uv_timer_start(&share.hold, on_timer, HOLD_MS, 0);
    if (is_new || share.retry_ms > 4 * (uint64_t)RETRY_MS_FIRST) {
        share.retry_ms = RETRY_MS_FIRST;
        reconcile();
    }
    request_answer(request, json_pack("{s:b}", "plugged", share.plugged || share.adding));
}

static int start(struct supervisor *supervisor, struct error *err)
{
    uv_timer_init(supervisor->loop, &share.retry);
    uv_timer_init(supervisor->loop, &share.hold);
    uv_timer_init(supervisor->loop, &share.linger);
    return STATUS_OK;
}

static const struct supervisor_command commands[] = {
    {CONFIG_SHARE_COMMAND_MANAGE, handle_manage}, {CONFIG_SHARE_COMMAND_RELEASE, handle_release}, {NULL, NULL}};

const struct supervisor_module config_share_module = {.commands = commands, .start = start, .event = on_event};
